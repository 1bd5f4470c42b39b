package sstable

import (
	"bytes"
	"math"

	"helenus/internal/token"
	"helenus/store/row"
)

// Corruption returns the first corruption or I/O error found in the SSTable, or nil. The SSTable stays readable: only
// reads that need the affected blocks fail.
func (t *Table) Corruption() error {
	if p := t.corruption.Load(); p != nil {
		return *p
	}
	return nil
}

// Faults returns how many errors have been reported. Repetitions count, because a weak sector can be readable between
// two identical errors.
func (t *Table) Faults() int64 { return t.faults.Load() }

// ReportCorruption records an error that shows the SSTable to be corrupt, and calls OpenOptions.OnCorruption.
func (t *Table) ReportCorruption(err error) {
	t.faults.Add(1)
	isFirst := t.corruption.CompareAndSwap(nil, &err)
	if t.opts.OnCorruption != nil {
		t.opts.OnCorruption(t, isFirst)
	}
}

// OpenUnreadable returns a placeholder for an SSTable that Open rejected. Every read that may need it fails with cause.
// It claims to cover all timestamps and all keys in span, so that compaction never purges a tombstone that may shadow
// its data. It can be removed like any other Table.
//
// span must not wrap around the ring. The token prefixes of all keys must lie strictly between the prefixes of the
// span's ends, except where the span reaches an end of the ring.
func OpenUnreadable(o OpenOptions, span token.Range, cause error) *Table {
	t := newOpener(o)
	t.openErr = cause
	t.unreadableSpan = span
	t.summary = &summary{}
	t.meta = &Meta{
		MinTimestamp:   math.MinInt64,
		MaxTimestamp:   math.MaxInt64,
		MinLocalTime:   0,
		MaxLocalTime:   row.NoDeletionTime,
		PartitionSizes: newHistogram(sizeOffsets),
		PartitionCells: newHistogram(cellOffsets),
	}
	if t.files.openChecksums() == nil && t.files.sums != nil {
		_, _ = t.openLookup(Filter, nil) // without a filter, all reads fail
	}
	t.readSizes()
	t.files.countBytes()
	t.ReportCorruption(cause)
	return t.Table
}

// readSizes tries to read the partition sizes and the timestamp bases from the Statistics.db of an unreadable SSTable.
// A scrub uses them to size the bloom filter of its output and to encode timestamps compactly.
func (op opener) readSizes() {
	if m, err := readStatistics(op.opts.FS, op.opts.Dir, op.opts.Descriptor, op.opts.Limits); err == nil {
		op.meta.PartitionSizes, op.meta.header.bases = m.PartitionSizes, m.header.bases
	}
}

// Rebuilt returns the components that Open found missing or corrupt and rebuilt, in memory only if the SSTable
// is read-only.
func (t *Table) Rebuilt() []Component { return t.rebuilt }

// greatestKey returns a key that sorts after every key under all supported partitioners.
func greatestKey() row.Key {
	return row.Key{Prefix: math.MaxUint64, Bytes: bytes.Repeat([]byte{0xff}, math.MaxUint16)}
}
