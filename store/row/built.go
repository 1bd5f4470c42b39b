package row

import "bytes"

// builtPartition presents the writes that a Builder holds for one partition as a Partition. The Builder must have been
// sorted. builtPartition merges writes to the same row, turns overlapping range deletions into disjoint range
// tombstones, and drops the data that any of the deletions covers.
type builtPartition struct {
	b            *Builder
	part         *builtPart
	row, rowTo   int // remaining rows, as indexes into b.rows
	rng, rangeTo int // ranges that have not started, as indexes into b.ranges
	static       *Row
	statics      RowMerger

	// active is a heap of the ranges that have started, as indexes into b.ranges, with the newest deletion on top.
	active []int32
	open   Deletion

	u      Unfiltered
	marker Marker
}

func (v *builtPartition) reset(part int32) {
	b := v.b
	v.part = &b.parts[part]
	v.row, v.rng = v.rowTo, v.rangeTo
	for v.rowTo < len(b.rows) && b.rows[v.rowTo].part == part {
		v.rowTo++
	}
	for v.rangeTo < len(b.ranges) && b.ranges[v.rangeTo].part == part {
		v.rangeTo++
	}
	v.active = v.active[:0]
	v.open = Live()
	v.static = nil
	if v.row < v.rowTo && b.rows[v.row].static {
		v.static = v.mergeGroup(&v.statics, v.part.deletion)
	}
}

// mergeGroup merges the next run of rows with the same clustering.
func (v *builtPartition) mergeGroup(m *RowMerger, active Deletion) *Row {
	b := v.b
	from := v.row
	for v.row < v.rowTo && b.rows[v.row].static == b.rows[from].static &&
		bytes.Equal(b.rows[v.row].clustering.Order, b.rows[from].clustering.Order) {
		v.row++
	}
	b.views, b.group = b.views[:0], b.group[:0]
	for _, r := range b.rows[from:v.row] {
		b.views = append(b.views,
			Row{
				Static:     r.static,
				Whole:      v.part.table.NeedsMarkers(),
				Clustering: r.clustering,
				Liveness:   r.liveness,
				Deletion:   r.deletion,
				Cells:      b.cells[r.cellFrom:r.cellTo],
				Complex:    b.complex[r.complexFrom:r.complexTo],
			})
	}
	for i := range b.views {
		b.group = append(b.group, &b.views[i])
	}
	return m.Merge(b.group, active)
}

// Key implements Partition. The token prefix is left unset, since AppendUpdate does not use it.
func (v *builtPartition) Key() Key { return Key{Bytes: v.part.key} }

func (v *builtPartition) Deletion() Deletion { return v.part.deletion }

func (v *builtPartition) StaticRow() *Row { return v.static }

func (v *builtPartition) Close() error { return nil }

func (v *builtPartition) Next() (*Unfiltered, error) {
	for {
		bound := v.nextBound()
		if v.row < v.rowTo && (bound == nil ||
			bytes.Compare(v.b.rows[v.row].clustering.Order, bound.clustering.Order) < 0) {
			active := v.part.deletion
			if v.open.Supersedes(active) {
				active = v.open
			}
			if r := v.mergeGroup(&v.b.merge, active); r != nil {
				v.u = Unfiltered{Row: r}
				return &v.u, nil
			}
			continue
		}
		if bound == nil {
			return nil, nil
		}
		if v.applyBound(bound) {
			v.u = Unfiltered{Marker: &v.marker}
			return &v.u, nil
		}
	}
}

// nextBound returns the next position at which the open range deletion may change, or nil if there is none. That is the
// start of the next range, or the end of the newest range that is currently open, whichever comes first.
func (v *builtPartition) nextBound() *builtBound {
	var next *builtBound
	if len(v.active) > 0 {
		next = &v.b.ranges[v.active[0]].end
	}
	if v.rng < v.rangeTo {
		if s := &v.b.ranges[v.rng].start; next == nil || bytes.Compare(s.clustering.Order, next.clustering.Order) <= 0 {
			next = s
		}
	}
	return next
}

// applyBound advances past a bound. If the open deletion changes there, it sets v.marker and returns true.
func (v *builtPartition) applyBound(at *builtBound) bool {
	for v.rng < v.rangeTo && bytes.Equal(v.b.ranges[v.rng].start.clustering.Order, at.clustering.Order) {
		v.active = pushHeap(v.active, int32(v.rng), v.wins)
		v.rng++
	}
	for len(v.active) > 0 && bytes.Compare(v.b.ranges[v.active[0]].end.clustering.Order, at.clustering.Order) <= 0 {
		v.active = popHeap(v.active, v.wins)
	}
	now := Live()
	if len(v.active) > 0 {
		if d := v.b.ranges[v.active[0]].deletion; d.Supersedes(v.part.deletion) {
			now = d
		}
	}
	if now == v.open {
		return false
	}
	v.marker = Marker{Bound: at.clustering, Size: at.size, AfterPrefix: at.after, Before: v.open, After: now}
	v.open = now
	return true
}

func (v *builtPartition) wins(a, b int32) bool {
	return v.b.ranges[a].deletion.Supersedes(v.b.ranges[b].deletion)
}
