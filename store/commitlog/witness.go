package commitlog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"helenus/internal/vfs"
)

// This file handles the witness file, which proves that the log has existed; see Options.Witness. The witness is
// written after the first catalog, which is written after the first segment header. So if the witness exists and the
// log has no segments, that cannot be the result of a crash: the files have been lost.

func (l *Log) findWitness() error {
	if l.opts.Witness == "" {
		return nil
	}
	_, err := l.fs.Stat(l.opts.Witness)
	l.witnessed = err == nil
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (l *Log) writeWitness() error {
	if l.witnessed || l.opts.Witness == "" {
		return nil
	}
	err := vfs.WriteFile(l.fs, l.opts.Witness, nil)
	l.witnessed = err == nil
	return err
}

// isWiped reports whether the log once had segments but Open found none.
func (l *Log) isWiped() bool { return len(l.found.live) == 0 && (l.witnessed || l.catalog.exists) }

// resetWiped removes the catalog and the witness of a log that has lost all its segments. The log then counts as new,
// so the loss is reported only once.
func (l *Log) resetWiped() error {
	var names []string
	if l.catalog.exists {
		names = append(names, l.catalogPath())
	}
	if l.witnessed {
		names = append(names, l.opts.Witness)
	}
	for _, name := range names {
		if err := l.fs.Remove(name); err != nil {
			return err
		}
		if err := l.fs.SyncDir(filepath.Dir(name)); err != nil {
			return err
		}
	}
	l.catalog, l.witnessed = catalog{}, false
	clear(l.covered) // A log without a witness starts again at segment 1, where they would discard new records.
	return nil
}

// The restarts file lies beside the witness. It counts how often a new log has replaced a lost or emptied one.
const restartsName = "commitlog.restarts"

var restartsEnvelope = vfs.Envelope{Kind: "restarts", Version: 1, MaxBytes: 1 << 10}

// firstSegment returns the id of the first segment if the log has none. Each replacement starts 2^32 segments after
// the last, so that positions keep growing: an archive has those of the lost log.
func (l *Log) firstSegment() (uint64, error) {
	if len(l.found.live) > 0 || l.opts.Witness == "" {
		return 1, nil
	}
	name, restarts := vfs.Join(filepath.Dir(l.opts.Witness), restartsName), uint32(1)
	b, err := restartsEnvelope.Read(l.fs, name)
	switch {
	case err == nil && len(b) == 4:
		restarts += binary.LittleEndian.Uint32(b)
	case !errors.Is(err, fs.ErrNotExist):
		return 0, fmt.Errorf("read %s: %w; remove it to start, and then back up to a new location", name,
			cmp.Or(err, vfs.ErrCorrupt))
	case !l.isWiped():
		return 1, nil
	}
	return uint64(restarts)<<32 + 1, restartsEnvelope.Write(l.fs, name, binary.LittleEndian.AppendUint32(nil, restarts))
}
