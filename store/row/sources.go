package row

import (
	"fmt"
	"slices"
	"strings"
)

// Sources says where a read on one replica found its data, for a trace. A read of several partitions by key counts a
// memtable or SSTable once for each partition. A range read counts all that it may need, even if it ends early.
type Sources struct {
	Memtables, SSTables int
	// Skipped counts the SSTables whose token range includes the key, but which were ruled out by their Bloom filter,
	// their partition index, their timestamps or their range of clusterings.
	Skipped int
	Cached  int      // partitions that were read through the row cache
	Indexes []string // the secondary index that led, and then the indexes that were intersected with it
	Queued  bool     // the read needed the disk or was long, and so waited for a reader goroutine
}

// AddIndex records the use of a secondary index. s may be nil.
func (s *Sources) AddIndex(name string) {
	if s != nil && !slices.Contains(s.Indexes, name) {
		s.Indexes = append(s.Indexes, name)
	}
}

// String describes the sources as an event of a trace.
func (s *Sources) String() string {
	parts := []string{fmt.Sprintf("Merged data from %d memtables and %d SSTables", s.Memtables, s.SSTables)}
	if s.Skipped > 0 {
		parts = append(parts, fmt.Sprintf("skipped %d SSTables", s.Skipped))
	}
	if s.Cached > 0 {
		parts = append(parts, fmt.Sprintf("%d partitions through the row cache", s.Cached))
	}
	if len(s.Indexes) > 0 {
		parts = append(parts, "followed the index "+s.Indexes[0])
	}
	if len(s.Indexes) > 1 {
		parts = append(parts, "intersected it with "+strings.Join(s.Indexes[1:], ", "))
	}
	if s.Queued {
		parts = append(parts, "ran in ReadStage")
	}
	return strings.Join(parts, "; ")
}
