package row

import (
	"errors"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
)

// SplitOptions say how EachMutation cuts partitions into mutations.
type SplitOptions struct {
	Table      *schema.Table
	CompareTie func(a, b []byte) int // the partitioner's
	// Bytes is the size at which a mutation ends. It can exceed that by one cell, or by a row that is kept whole.
	Bytes         int
	WholeRowBytes int              // see RepairDiff.WholeRowBytes
	Refusals      *assert.Refusals // may be nil
}

// EachMutation calls visit with mutations that together hold all of ps, and closes ps. They are what a repair would
// send to a replica that has none of these rows. It stops at the first error, including one of visit.
func EachMutation(ps Partitions, o SplitOptions, visit func(mutation []byte) error) error {
	s := &splitter{visit: visit}
	s.diff = RepairDiff{SplitBytes: o.Bytes, WholeRowBytes: o.WholeRowBytes, Sink: s, Refusals: o.Refusals}
	s.diff.Reset(o.Table, &Filter{Slices: AllRows()}, 2)

	merged := Resolve(o.CompareTie, false, &s.diff, NoPartitions(), ps)
	err := s.readPartitions(merged)
	if err = errors.Join(err, merged.Close()); err != nil {
		return err
	}
	return s.TakeDiff()
}

// splitter is a call of EachMutation.
type splitter struct {
	diff  RepairDiff // source 0 is empty, and so lacks everything
	visit func(mutation []byte) error
}

func (s *splitter) readPartitions(ps Partitions) error {
	for {
		p, err := ps.Next()
		if p == nil || err != nil {
			return err
		}
		if err := s.readRows(p); err != nil {
			return err
		}
	}
}

func (s *splitter) readRows(p Partition) error {
	for {
		if s.diff.SizeBytes() > s.diff.SplitBytes {
			if err := s.TakeDiff(); err != nil {
				return err
			}
		}
		if u, err := p.Next(); u == nil || err != nil {
			return err
		}
	}
}

// TakeDiff implements DiffSink. It passes on the rows that have been read so far.
func (s *splitter) TakeDiff() error {
	// The mutations would lack a deletion, and bring back the rows that it hides.
	if err := s.diff.Refused(); err != nil {
		return err
	}

	defer s.diff.ReleaseMemory()
	for _, mutation := range s.diff.TakeAll(0) {
		if err := s.visit(mutation); err != nil {
			return err
		}
	}
	return nil
}
