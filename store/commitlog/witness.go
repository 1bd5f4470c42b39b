package commitlog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync/atomic"

	"helenus/internal/lock"
	"helenus/internal/vfs"
)

// This file handles the witness file, which proves that the log has existed; see Options.Witness. The witness is
// written after the first catalog, which is written after the first segment header. So if the witness exists and the
// log has no segments, that cannot be the result of a crash: the files have been lost.

var witnessEnvelope = vfs.Envelope{Kind: "witness", Version: 1, MaxBytes: 1 << 10}

const witnessSize = 12 // a segment id and an offset

// witness is the state of the file Options.Witness.
type witness struct {
	exists atomic.Bool

	mu      lock.Mutex // guards reached; held while Witness writes the file
	reached Position   // of a record that was durable; zero if the file names none
}

func (l *Log) findWitness() error {
	if l.opts.Witness == "" {
		return nil
	}
	body, err := witnessEnvelope.Read(l.fs, l.opts.Witness)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil && !errors.Is(err, vfs.ErrCorrupt): // a new witness is empty, which reads as corrupt
		return err
	case err == nil && len(body) == witnessSize:
		l.witness.reached = Position{binary.LittleEndian.Uint64(body), binary.LittleEndian.Uint32(body[8:])}
	}
	l.witness.exists.Store(true)
	return nil
}

func (l *Log) writeWitness() error {
	if l.witness.exists.Load() || l.opts.Witness == "" {
		return nil
	}
	err := vfs.WriteFile(l.fs, l.opts.Witness, nil)
	l.witness.exists.Store(err == nil)
	return err
}

// Witness records in Options.Witness how far the log is durable. Replay then notices if the log has been rolled back to
// an earlier state, which would otherwise look like a crash at that time.
func (l *Log) Witness() error {
	w := &l.witness
	w.mu.Lock()
	defer w.mu.Unlock()
	synced := l.Synced()
	if !w.exists.Load() || synced.Compare(w.reached) <= 0 {
		return nil
	}
	body := binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint64(nil, synced.Segment), synced.Offset)
	if err := witnessEnvelope.Write(l.fs, l.opts.Witness, body); err != nil {
		return fmt.Errorf("commitlog: record how far the log is durable: %w", err)
	}
	w.reached = synced
	return nil
}

// checkReached adds a Corruption to stats if the log ends before the record that the witness names. ends are the ends
// of the live segments.
func (l *Log) checkReached(ends []uint32, stats *ReplayStats) error {
	if len(ends) == 0 {
		return nil
	}
	if err := l.checkNotRolledBack(); err != nil && !l.opts.AcceptRollback {
		return err
	}

	newest := l.found.live[len(ends)-1]
	reached := l.witness.reached
	end := Position{newest.id, ends[len(ends)-1]}
	isReported := func(d Corruption) bool { return d.Segment == newest.id && d.To >= end.Offset && d.LosesWrites() }
	if reached.Compare(end) >= 0 && !slices.ContainsFunc(stats.Corruptions, isReported) {
		stats.Corruptions = append(stats.Corruptions, Corruption{Segment: newest.id, From: end.Offset,
			To: newest.segmentSize, Reason: fmt.Sprintf("the log ends before %s, which was durable", reached)})
	}
	return nil
}

// ErrRolledBack means that the log lacks whole segments that were durable, and cannot be replayed.
var ErrRolledBack = errors.New("older than the data directories")

// checkNotRolledBack returns an error with ErrRolledBack if the catalog is as old as the segments. Its markers are then
// gone too, so replay would bring back rows that have since been truncated or purged.
func (l *Log) checkNotRolledBack() error {
	live, reached := l.found.live, l.witness.reached
	if len(live) == 0 || reached.Segment <= live[len(live)-1].id || !l.catalog.exists || l.catalog.bad > 0 {
		return nil
	}
	return fmt.Errorf("commitlog: %s ends in segment %d instead of %d, so it is %w", l.dir, live[len(live)-1].id,
		reached.Segment, ErrRolledBack)
}

// Check returns the error with which Open would fail, or one with ErrRolledBack. It writes nothing, and succeeds if the
// directory does not exist.
func Check(fsys vfs.FS, dir string, opts Options) error {
	if !vfs.IsDir(fsys, dir) {
		return nil
	}

	l, err := Open(fsys, dir, opts) // it only reads, and starts nothing before Replay
	if err != nil {
		return err
	}
	return l.checkNotRolledBack()
}

// Discard removes the files of a log that is not open. The next Replay reports all its records as lost.
func Discard(fsys vfs.FS, dir string) error {
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}
	segments := slices.DeleteFunc(names, func(name string) bool { return slotNamed(name) == nil })

	// The catalog goes last. Segments without it would not look rolled back, and would be replayed.
	for _, group := range [][]string{segments, {continuityName, catalogName}} {
		for _, name := range group {
			if err := fsys.Remove(vfs.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		if err := fsys.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// lowerWitness clears a position that lies in a lost segment. The log is about to use that segment's id again, so the
// next start would take it for rolled back.
func (l *Log) lowerWitness() error {
	live := l.found.live
	if len(live) == 0 || l.witness.reached.Segment <= live[len(live)-1].id {
		return nil
	}
	l.witness.reached = Position{}
	return vfs.WriteFile(l.fs, l.opts.Witness, nil)
}

// isWiped reports whether the log once had segments but Open found none.
func (l *Log) isWiped() bool {
	return len(l.found.live) == 0 && (l.witness.exists.Load() || l.catalog.exists)
}

// resetWiped removes the catalog and the witness of a log that has lost all its segments. The log then counts as new,
// so the loss is reported only once.
func (l *Log) resetWiped() error {
	var names []string
	if l.catalog.exists {
		names = append(names, l.catalogPath())
	}
	if l.witness.exists.Load() {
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
	l.catalog = catalog{}
	l.witness.exists.Store(false)
	l.witness.reached = Position{}
	clear(l.covered) // A log without a witness starts again at segment 1, where they would discard new records.
	return nil
}

// The restarts file lies beside the witness. It counts how often a new log has replaced a lost or emptied one.
const restartsName = "commitlog.restarts"

var restartsEnvelope = vfs.Envelope{Kind: "restarts", Version: 1, MaxBytes: 1 << 10}

// firstSegment returns the id of the first segment if the log has none. Each replacement starts 2^32 segments after
// the last, so that positions keep growing: an archive still has the positions of the lost log.
func (l *Log) firstSegment() (uint64, error) {
	if len(l.found.live) > 0 || l.opts.Witness == "" {
		return 1, nil
	}
	name := vfs.Join(filepath.Dir(l.opts.Witness), restartsName)
	restarts := uint32(1)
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
