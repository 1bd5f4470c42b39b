package sstable

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"helenus/internal/vfs"
)

// Label is the mutable part of an SSTable's metadata: its compaction level and repair state.
type Label struct {
	Level         int32
	RepairedAt    int64 // Unix milliseconds; 0 if unrepaired
	PendingRepair [16]byte
}

// Label returns the label stored in m.
func (m *Meta) Label() Label { return Label{m.Level, m.RepairedAt, m.PendingRepair} }

// Level returns the SSTable's current level in leveled compaction. The value in Meta is not updated after Open.
func (t *Table) Level() int32 { return t.level.Load() }

// RepairedAt returns the start time, in Unix milliseconds, of a repair that has put the SSTable's data on all replicas,
// or 0 if the SSTable is unrepaired. The value in Meta is not updated after Open.
func (t *Table) RepairedAt() int64 { return t.repaired.Load() }

// PendingRepair returns the Cassandra incremental repair session that the SSTable belongs to, or zero. The value in
// Meta is not updated after Open.
func (t *Table) PendingRepair() (session [16]byte) {
	if t.pending.Load() {
		session = t.meta.PendingRepair
	}
	return session
}

// SetLevel changes the level, durably.
func (t *Table) SetLevel(level int32) error {
	return t.relabel(func(l *Label) { l.Level = level })
}

// SetRepairedAt durably sets the repair time and clears any pending repair session.
func (t *Table) SetRepairedAt(millis int64) error {
	return t.relabel(func(l *Label) { l.RepairedAt, l.PendingRepair = millis, [16]byte{} })
}

func (t *Table) relabel(change func(*Label)) error {
	t.labelMutex.Lock()
	defer t.labelMutex.Unlock()
	if t.fs.isDetached() { // its files are deleted, and their names may be another SSTable's
		return nil
	}
	to := Label{t.Level(), t.RepairedAt(), t.PendingRepair()}
	change(&to)
	if err := Relabel(t.opts.FS, t.opts.Dir, t.opts.Descriptor, to); err != nil {
		return err
	}
	t.level.Store(to.Level)
	t.repaired.Store(to.RepairedAt)
	t.pending.Store(to.PendingRepair != [16]byte{})
	return nil
}

// Relabel replaces the label in Statistics.db. After a crash the SSTable has either the old label or the new one.
func Relabel(fsys vfs.FS, dir string, d Descriptor, to Label) error {
	if err := relabel(fsys, dir, d, to); err != nil {
		return fmt.Errorf("sstable: relabel %v: %w", d, err)
	}
	return nil
}

func relabel(fsys vfs.FS, dir string, d Descriptor, to Label) error {
	name := path(dir, d, Statistics)
	old, err := vfs.ReadFile(fsys, name, componentBytesMax)
	if err != nil {
		return err
	}
	text, was, err := withLabel(old, d, to)
	if err != nil || was == to {
		return err
	}
	if err := vfs.WriteFile(fsys, name, text); err != nil {
		return err
	}
	// Update the checksum and the backup copy in Checksums.db. A crash before that is harmless, because Open verifies
	// Statistics.db by its internal checksums.
	name = path(dir, d, Checksums)
	b, err := vfs.ReadFile(fsys, name, componentBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		b, err = withStatistics(b, d, text)
	}
	if err != nil {
		return err
	}
	return vfs.WriteFile(fsys, name, b)
}

// withLabel returns the contents of a Statistics.db with another label, and the label that it had.
func withLabel(old []byte, d Descriptor, to Label) (text []byte, was Label, err error) {
	l, err := d.Version.layout()
	if err != nil {
		return nil, was, err
	}
	m, err := decodeMeta(old, d.Version, l)
	if err != nil {
		return nil, was, &corruptError{d.File(Statistics), -1, err}
	}
	parts, err := metaParts(old, l)
	if err != nil {
		return nil, was, err
	}
	stats, at := parts[metaStats], m.labels
	const levelSize = 4 + 8 // the level and the repair time
	next := appendU64(appendU32(slices.Clone(stats[:at.level]), uint32(to.Level)), uint64(to.RepairedAt))
	next = appendOptionalID(append(next, stats[at.level+levelSize:at.pending]...), to.PendingRepair)
	parts[metaStats] = append(next, stats[at.transient:]...)
	return joinMeta(parts), m.Label(), nil
}

// withStatistics returns the contents of a Checksums.db with the checksum and the copy of another Statistics.db.
func withStatistics(old []byte, d Descriptor, statistics []byte) ([]byte, error) {
	sums, copied, err := decodeChecksums(old)
	if err != nil {
		return nil, &corruptError{d.File(Checksums), -1, err}
	}
	w := newSumWriter(Statistics)
	w.add(statistics)
	sums[Statistics] = w.finish()
	copied[Statistics] = statistics
	return sums.encode(copied), nil
}
