package garbage

import (
	"helenus/internal/diskbudget"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// Footprint divides the disk space of some SSTables, including their index entries, into garbage and needed data. The
// division is estimated from samples.
type Footprint struct {
	Bytes int64
	// GarbageBytes is what a compaction could free now: overwritten and deleted cells, expired values, dropped columns,
	// and tombstones that may be purged.
	GarbageBytes int64
	// TombstoneBytes is the part of the needed data that consists of tombstones and expired cells which must be kept.
	TombstoneBytes int64
}

// NeededBytes returns the space that no compaction could free now.
func (f Footprint) NeededBytes() int64 { return f.Bytes - f.GarbageBytes }

// Add adds other SSTables to the footprint.
func (f *Footprint) Add(other Footprint) {
	f.Bytes += other.Bytes
	f.GarbageBytes += other.GarbageBytes
	f.TombstoneBytes += other.TombstoneBytes
}

// ExceedsTableBudget reports whether the garbage of a table exceeds its needed data.
func (f Footprint) ExceedsTableBudget() bool {
	return f.GarbageBytes > diskbudget.TableGarbageMax(f.NeededBytes())
}

// FootprintOf returns the Footprint of an SSTable of some size.
func FootprintOf(bytes int64, e compact.Estimate) Footprint {
	return Footprint{
		Bytes:          bytes,
		GarbageBytes:   int64(e.Garbage * float64(bytes)),
		TombstoneBytes: int64(e.Tombstones * float64(bytes)),
	}
}

// File describes an SSTable.
type File struct {
	ID    sstable.Descriptor
	Bytes int64
	// DeadSteps is the result of DeadCounter.Steps. Only Estimates.BeginSample needs it.
	DeadSteps int64
}

func totalBytes(files []File) (n int64) {
	for _, f := range files {
		n += f.Bytes
	}
	return n
}
