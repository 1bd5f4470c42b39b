package sstable

import (
	"bytes"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// coverage says what the clustering range in Statistics.db covers, as far as Helenus has seen the rows. The range that
// Cassandra stores ignores partition deletions and static rows, and was wrong before version md.
type coverage uint8

const (
	coverageUnknown coverage = iota // there may be a partition deletion, or anything else
	coversAll
	coversAllButStatics
)

func knownCoverage(hasStatic bool) coverage {
	if hasStatic {
		return coversAllButStatics
	}
	return coversAll
}

// coverageSegment marks a known coverage in Statistics.db, so that it stays with every copy and excerpt of the SSTable.
// The mark takes the place of the commit log's lower bound, which Cassandra has ignored since version mc added the
// intervals. Cassandra's own segment IDs are times in milliseconds, and its tools replace the mark if they rewrite the
// file.
const coverageSegment = 0x48656c656e757342 // "HelenusB"

// mark returns the position that records the coverage. For an unknown one, that is the real lower bound.
func (c coverage) mark(lowerBound Position) Position {
	switch c {
	case coversAll:
		return Position{Segment: coverageSegment}
	case coversAllButStatics:
		return Position{Segment: coverageSegment, Offset: 1}
	default:
		return lowerBound
	}
}

func coverageOf(mark Position) coverage {
	if mark.Segment != coverageSegment {
		return coverageUnknown
	}
	return knownCoverage(mark.Offset != 0)
}

// currentStatistics returns the contents of Statistics.db, with the mark for the coverage that Open has found.
func (t *Table) currentStatistics() ([]byte, error) {
	old, err := t.files.statistics()
	if err != nil {
		return nil, err
	}

	m, err := decodeMeta(old, t.opts.Descriptor.Version, t.layout)
	if err != nil {
		return nil, t.files.corrupt(Statistics, -1, err)
	}
	if m.coverage == t.meta.coverage {
		return old, nil
	}

	parts, err := metaParts(slices.Clone(old), t.layout)
	if err != nil {
		return nil, err
	}
	mark := t.meta.coverage.mark(Position{Segment: -1})
	copy(parts[metaStats][m.labels.coverage:], appendPosition(nil, mark))
	return joinMeta(parts), nil
}

// coverageChecker finds the coverage of an SSTable from its rows.
type coverageChecker struct {
	stored    Extent
	isOutside bool
	hasStatic bool
}

func (c *coverageChecker) visitPartition(p *partition) {
	c.hasStatic = c.hasStatic || p.hasStatic
	c.isOutside = c.isOutside || !p.deletion.IsLive()
}

func (c *coverageChecker) visitItem(order []byte) {
	if bytes.Compare(order, c.stored.Start) < 0 || bytes.Compare(order, c.stored.End) > 0 {
		c.isOutside = true
	}
}

func (c *coverageChecker) finish(s *schema.Table) coverage {
	if c.isOutside || len(s.Clustering) == 0 {
		return coverageUnknown
	}
	return knownCoverage(c.hasStatic)
}

// Extent is the part of each partition to which the contents of an SSTable apply. The zero value is unknown: the SSTable
// may have anything, including a partition deletion or a static row.
type Extent struct {
	// Start and End are the Clustering.Order of two bounds. No row or marker is outside them.
	Start, End []byte
}

// Known reports whether the SSTable has only rows and range tombstones, all of them within the extent.
func (e Extent) Known() bool { return e.Start != nil }

// Misses reports whether the SSTable has nothing for a read of these slices.
func (e Extent) Misses(wanted []row.Slice) bool {
	return e.Known() && !slices.ContainsFunc(wanted, func(s row.Slice) bool { return s.Overlaps(e.Start, e.End) })
}

// Extent returns the SSTable's extent. It is unknown if the SSTable has a partition deletion or a static row.
func (t *Table) Extent() Extent { return t.ExtentFor(&row.Filter{}) }

// ExtentFor returns the extent of what a read with the given filter can get from the SSTable.
func (t *Table) ExtentFor(f *row.Filter) Extent {
	c := t.meta.coverage
	if c == coversAll || (c == coversAllButStatics && f.SkipStatic) {
		return t.bound.Load().extent
	}
	return Extent{}
}

// MayHave reports whether the Bloom filter, as far as it is in memory, allows that the SSTable has a key.
func (t *Table) MayHave(hash KeyHash) bool {
	absent, _ := t.filter.probe(hash)
	return !absent
}

// extent returns the clustering range of the statistics, whatever it covers.
func (m *Meta) extent(s *schema.Table) Extent {
	// Any prefix of a bound gives a wider extent, so values that might not sort as they were meant to are left out.
	bound := func(values [][]byte, after bool) []byte {
		size := 0
		for size < min(len(values), len(s.Clustering)) && len(values[size]) > 0 &&
			s.Clustering[size].Type.Validate(values[size]) == nil {
			size++
		}
		_, b := row.AppendBound(nil, s, values[:size], after)
		return b.Order
	}
	return Extent{bound(m.MinClustering, false), bound(m.MaxClustering, true)}
}
