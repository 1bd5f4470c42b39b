package row

import (
	"bytes"
	"errors"
	"slices"
	"sort"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// This file verifies the deletions that a RepairDiff is about to send. It looks only at what the sources returned and
// at the slices that were read, and not at the state of the merge or of the diff.

var (
	errDeletionInvented = errors.New("no replica has returned the deletion")
	errDeletionOutside  = errors.New("the deletion reaches outside the slices that were read")
)

// checkPartitionDeletion verifies that some source has the deletion d of the partition with the given key.
func checkPartitionDeletion(sources []Partition, key []byte, d Deletion) error {
	for _, p := range sources {
		if p.Deletion() == d && bytes.Equal(p.Key().Bytes, key) {
			return nil
		}
	}
	return errDeletionInvented
}

// checkRowDeletion verifies that r was read, and that one of its versions, which may be nil, has its deletion.
func checkRowDeletion(versions []*Row, read []Slice, r *Row) error {
	// A static row, and the row of a table without clustering columns, have no position that a slice could exclude.
	if order := r.Clustering.Order; len(order) > 0 && !slicesCover(read, order, order) {
		return errDeletionOutside
	}
	// Clusterings that sort as equal may differ in their values, so the deletion and the values can come from different
	// versions.
	var hasDeletion, hasValues bool
	for _, v := range versions {
		if v != nil && bytes.Equal(v.Clustering.Order, r.Clustering.Order) {
			hasDeletion = hasDeletion || v.Deletion == r.Deletion
			hasValues = hasValues || bytes.Equal(v.Clustering.Values, r.Clustering.Values)
		}
	}
	if !hasDeletion || !hasValues {
		return errDeletionInvented
	}
	return nil
}

// slicesCover reports whether the slices include everything between two Orders.
func slicesCover(read []Slice, start, end []byte) bool {
	first := sort.Search(len(read), func(i int) bool {
		return len(read[i].End) == 0 || bytes.Compare(read[i].End, start) > 0
	})
	for _, s := range read[first:] {
		if bytes.Compare(s.Start, start) > 0 {
			return false
		}
		if len(s.End) == 0 || bytes.Compare(s.End, end) >= 0 {
			return true
		}
		start = s.End // the next slice may be adjacent
	}
	return false
}

// deletionEvidence follows the range tombstones of the sources through one partition. It uses the Orders of their
// markers, whereas the diff builds its ranges from their values.
type deletionEvidence struct {
	reversed bool
	open     []Deletion  // for each source
	seen     []seenRange // the deletions that are open in some source, or that end at position
	position []byte      // how far the sources have been read; valid only while seen is not empty
	bounds   []byte      // a buffer for checkRange
}

// seenRange is a deletion that some source or other has had open without a gap since a position.
type seenRange struct {
	deletion Deletion
	since    []byte
}

func (e *deletionEvidence) reset(sources int, reversed bool) {
	e.reversed = reversed
	e.seen = e.seen[:0]
	e.open = slices.Grow(e.open[:0], sources)
	for range sources {
		e.open = append(e.open, Live())
	}
}

// moveTo advances the position, and forgets the deletions that have ended before it.
func (e *deletionEvidence) moveTo(order []byte) {
	e.seen = slices.DeleteFunc(e.seen, func(r seenRange) bool { return !slices.Contains(e.open, r.deletion) })
	e.position = append(e.position[:0], order...)
}

// passRow moves to the bound just beyond a row.
func (e *deletionEvidence) passRow(r *Row) {
	if len(e.seen) == 0 {
		return
	}
	e.moveTo(r.Clustering.Order)
	side := byte(OrderAfter)
	if e.reversed {
		side = OrderBefore
	}
	e.position[len(e.position)-1] = side
}

// passMarker notes a source's marker at the current position.
func (e *deletionEvidence) passMarker(source int, m *Marker) {
	d := m.After
	if e.reversed {
		d = m.Before
	}
	e.open[source] = d
	if !d.IsLive() && e.find(d) == nil {
		e.seen = append(e.seen, seenRange{deletion: d, since: bytes.Clone(e.position)})
	}
}

func (e *deletionEvidence) find(d Deletion) *seenRange {
	for i := range e.seen {
		if e.seen[i].deletion == d {
			return &e.seen[i]
		}
	}
	return nil
}

// checkRange verifies that the range which Builder.DeleteRange makes of the same arguments lies within the slices that
// were read, and that the sources have returned d for all of it.
func (e *deletionEvidence) checkRange(
	t *schema.Table, read []Slice, start [][]byte, startInclusive bool, end [][]byte, endInclusive bool, d Deletion,
) error {
	ts := t.ClusteringTypes()
	descending := t.ClusteringReversed()
	e.bounds = slices.Grow(e.bounds[:0], 2*len(e.position))
	e.bounds = types.AppendBound(e.bounds, ts, descending, start, len(start) > 0 && !startInclusive)
	split := len(e.bounds)
	e.bounds = types.AppendBound(e.bounds, ts, descending, end, len(end) == 0 || endInclusive)
	from, to := e.bounds[:split], e.bounds[split:]
	if bytes.Compare(from, to) >= 0 {
		return nil // the range is empty
	}
	if !slicesCover(read, from, to) {
		return errDeletionOutside
	}
	seen := e.find(d)
	if seen == nil {
		return errDeletionInvented
	}
	first, last := seen.since, e.position
	if e.reversed {
		first, last = last, first
	}
	if bytes.Compare(from, first) < 0 || bytes.Compare(to, last) > 0 {
		return errDeletionInvented
	}
	return nil
}
