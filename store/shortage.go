package store

import (
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/sstable"
)

// Shortage describes a store whose disk is full, and what an operator could free. Sizes are estimates.
type Shortage struct {
	MissingBytes int64 // how much more free space it takes for writes to resume
	UnownedBytes int64 // what a cleanup would remove
	// PinnedBytes is the size of the live SSTables that a snapshot, backup or stream keeps on the disk, and
	// PinnedGarbageBytes their garbage.
	PinnedBytes, PinnedGarbageBytes int64
	// DisabledGarbageBytes is the garbage of the tables whose automatic compaction is disabled.
	DisabledGarbageBytes int64
}

// Shortage returns nil unless all data volumes are full. It examines the links of each SSTable.
func (s *Store) Shortage() *Shortage {
	now := s.admission.current.Load()
	if !now.isFull {
		return nil
	}

	out := &Shortage{MissingBytes: now.best.resumeBytes() - now.best.SpareBytes()}
	if s.Failure() != nil && s.opts.Reserve != nil {
		out.MissingBytes += s.opts.Reserve.BaseBytes() // it may have to be refilled
	}
	for _, t := range s.liveTables() {
		out.add(t)
	}
	return out
}

func (x *Shortage) add(t *table) {
	files, err := t.acquireFiles()
	if err != nil {
		return // the table has just been dropped
	}
	defer t.releaseFiles(files)

	for _, r := range t.store.unownedRanges(t.def.Load()) {
		x.UnownedBytes += sstable.EstimateBytes(files, r)
	}

	isDisabled := !t.store.Compactor.Enabled(t.id)
	for _, f := range files {
		garbage := int64(t.garbage.of(f.Descriptor()).Garbage * float64(f.Bytes()))
		isPinned := f.IsPinned()
		if isPinned {
			x.PinnedBytes += f.Bytes()
		}

		switch {
		case isDisabled:
			x.DisabledGarbageBytes += garbage
		case isPinned:
			x.PinnedGarbageBytes += garbage
		}
	}
}

func (s *Store) unownedRanges(def *schema.Table) []token.Range {
	owned := s.opts.Cluster.Owned(def)
	if owned == nil { // the whole ring
		return nil
	}
	return token.Subtract([]token.Range{token.Whole()}, owned)
}
