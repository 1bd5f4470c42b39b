package store

import (
	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// Estimate is the approximate amount of a table's data in a range. As in Cassandra, memtables are not counted, and a
// partition counts once for each SSTable that contains it.
type Estimate struct {
	Partitions int64
	MeanBytes  int64 // mean partition size of the SSTables that overlap the range
}

// Estimates returns an Estimate for each range, without disk I/O. No range may wrap around the ring.
func (s *Store) Estimates(id schema.TableID, ranges []token.Range) []Estimate {
	out := make([]Estimate, len(ranges))
	t := s.table(id)
	if t == nil {
		return out
	}
	v := t.acquireVersion()
	if v == nil {
		return out
	}
	defer v.release()

	for i, r := range ranges {
		var sizes, counted int64
		// Only the sum is rounded. A range with less than half a partition in each SSTable would otherwise look empty,
		// however many SSTables there are.
		var partitions float64
		for _, f := range v.files {
			if !f.Overlaps(r) {
				continue
			}
			partitions += f.ExpectedKeys(r)
			h := &f.Meta().PartitionSizes
			sizes += h.Mean() * h.Total()
			counted += h.Total()
		}

		out[i].Partitions = int64(partitions + 0.5)
		if counted > 0 {
			out[i].MeanBytes = sizes / counted
		}
	}
	return out
}
