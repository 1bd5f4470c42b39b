package store

import (
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/compact"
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

// Shortage returns nil unless all data volumes are full. It examines the links and the index of each SSTable.
func (s *Store) Shortage() *Shortage {
	now := s.admission.current.Load()
	if !now.isFull() {
		return nil
	}

	out := &Shortage{MissingBytes: now.best.ResumeBytes() - now.best.SpareBytes()}
	if s.Failure() != nil && s.opts.Reserve != nil {
		out.MissingBytes += s.opts.Reserve.BaseBytes() // it may have to be refilled
	}
	for _, t := range s.liveTables() {
		out.add(t)
	}
	return out
}

func (s *Shortage) add(t *table) {
	files, err := t.acquireFiles(anyFile)
	if err != nil {
		return // the table has just been dropped
	}
	defer t.releaseFiles(files)

	owned := t.store.opts.Cluster.Owned(t.def.Load())
	isDisabled := !t.store.Compactor.Enabled(t.id)
	for _, f := range files {
		s.UnownedBytes += unownedBytes(f, owned)

		garbage := int64(t.garbage.Of(f.Descriptor()).Garbage * float64(f.Bytes()))
		isPinned := f.IsPinned()
		if isPinned {
			s.PinnedBytes += f.Bytes()
		}

		switch {
		case isDisabled:
			s.DisabledGarbageBytes += garbage
		case isPinned:
			s.PinnedGarbageBytes += garbage
		}
	}
}

// ReclaimableBytes estimates the garbage that the store would free for a stream or a restore that waits for space. A plan
// that counted only the free space would find too little on any node whose rows are overwritten, because garbage may take
// half of the space that the needed data leaves. It examines the links of the SSTables that have garbage.
func (s *Store) ReclaimableBytes() (bytes int64) {
	for _, t := range s.liveTables() {
		if s.Compactor.Enabled(t.id) {
			bytes += t.reclaimableBytes()
		}
	}
	return bytes
}

// DuplicateBytes estimates how much of a stream of some ranges would become garbage, because the table already has those
// rows. The receiver of a movement gets all writes to its new ranges from the start, and its source has them too.
func (s *Store) DuplicateBytes(id schema.TableID, ranges []token.Range) (bytes int64) {
	t := s.table(id)
	if t == nil || !s.Compactor.Enabled(id) {
		return 0
	}
	files, err := t.acquireFiles(anyFile)
	if err != nil {
		return 0 // the table has just been dropped
	}
	defer t.releaseFiles(files)

	for i, f := range files {
		neededShare := 1 - t.garbage.Of(f.Descriptor()).Garbage // ReclaimableBytes has the rest
		bytes += int64(neededShare * float64(sstable.ExcerptBytes(files[i:i+1], ranges)))
	}
	return bytes
}

func (t *table) reclaimableBytes() (bytes int64) {
	files, err := t.acquireFiles(anyFile)
	if err != nil {
		return 0 // the table has just been dropped
	}
	defer t.releaseFiles(files)

	for _, f := range files {
		share := t.garbage.Of(f.Descriptor()).Garbage
		if share < compact.GainMin {
			continue
		}

		// A backup or a stream releases its SSTables by itself, but a snapshot does not.
		if f.IsBeingSent() || !f.IsPinned() {
			bytes += int64(share * float64(f.Bytes()))
		}
	}
	return bytes
}

// unownedBytes returns what a cleanup would remove from an SSTable; nil owns the whole ring. Like a cleanup, it asks the
// index. An estimate from the summary would spread partitions over the gaps between the node's ranges.
func unownedBytes(f *sstable.Table, owned []token.Range) int64 {
	if owned == nil || f.Corruption() != nil {
		return 0
	}

	inside, err := f.BytesInRanges(owned)
	if err != nil || inside == f.DataBytes() { // a cleanup would fail with the same error
		return 0
	}
	return int64(float64(f.Bytes()) * (1 - float64(inside)/float64(f.DataBytes())))
}
