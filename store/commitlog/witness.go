package commitlog

import (
	"errors"
	"io/fs"
	"path/filepath"

	"helenus/store/vfs"
)

// This file handles the witness file, which proves that the log has existed; see Options.Witness. The witness is
// written after the first catalog, which is written after the first segment header. So if the witness exists and the
// log has no segments, that cannot be the result of a crash: the files have been lost.

func (l *Log) findWitness() error {
	if l.opts.Witness == "" {
		return nil
	}
	_, err := l.fs.Stat(l.opts.Witness)
	if l.witnessed = err == nil; errors.Is(err, fs.ErrNotExist) {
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
	clear(l.covered) // A new log starts again at segment 1, so the old positions would discard new records.
	return nil
}
