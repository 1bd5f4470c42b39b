package row

import "bytes"

// builtPartition presents the writes that a Builder holds for one partition as a Partition. The Builder must have been
// sorted. builtPartition merges writes to the same row, turns overlapping range deletions into disjoint range
// tombstones, and drops the data that any of the deletions covers.
type builtPartition struct {
	builder      *Builder
	part         *builtPart
	row, rowTo   int // remaining rows, as indexes into b.rows
	rng, rangeTo int // ranges that have not started, as indexes into b.ranges
	static       *Row
	statics      RowMerger

	// active is a heap of the ranges that have started, as indexes into b.ranges, with the newest deletion on top.
	active []int32
	open   Deletion

	item   Unfiltered
	marker Marker
}

func (p *builtPartition) reset(part int32) {
	b := p.builder
	p.part = &b.parts[part]
	p.row, p.rng = p.rowTo, p.rangeTo
	for p.rowTo < len(b.rows) && b.rows[p.rowTo].part == part {
		p.rowTo++
	}
	for p.rangeTo < len(b.ranges) && b.ranges[p.rangeTo].part == part {
		p.rangeTo++
	}
	p.active = p.active[:0]
	p.open = Live()
	p.static = nil
	if p.row < p.rowTo && b.rows[p.row].static {
		p.static = p.mergeGroup(&p.statics, p.part.deletion)
	}
}

// mergeGroup merges the next run of rows with the same clustering.
func (p *builtPartition) mergeGroup(m *RowMerger, active Deletion) *Row {
	b := p.builder
	from := p.row
	for p.row < p.rowTo && b.rows[p.row].static == b.rows[from].static &&
		bytes.Equal(b.rows[p.row].clustering.Order, b.rows[from].clustering.Order) {
		p.row++
	}
	b.views, b.group = b.views[:0], b.group[:0]
	for _, r := range b.rows[from:p.row] {
		b.views = append(b.views,
			Row{
				Static:     r.static,
				Whole:      p.part.table.NeedsMarkers(),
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
func (p *builtPartition) Key() Key { return Key{Bytes: p.part.key} }

func (p *builtPartition) Deletion() Deletion { return p.part.deletion }

func (p *builtPartition) StaticRow() *Row { return p.static }

func (p *builtPartition) Close() error { return nil }

func (p *builtPartition) Next() (*Unfiltered, error) {
	for {
		bound := p.nextBound()
		if p.hasRowBefore(bound) {
			active := p.part.deletion
			if p.open.Supersedes(active) {
				active = p.open
			}
			if r := p.mergeGroup(&p.builder.merge, active); r != nil {
				p.item = Unfiltered{Row: r}
				return &p.item, nil
			}
			continue
		}
		if bound == nil {
			return nil, nil
		}
		if p.applyBound(bound) {
			p.item = Unfiltered{Marker: &p.marker}
			return &p.item, nil
		}
	}
}

// nextBound returns the next position at which the open range deletion may change, or nil if there is none. That is the
// start of the next range, or the end of the newest range that is currently open, whichever comes first.
func (p *builtPartition) nextBound() *builtBound {
	var next *builtBound
	if len(p.active) > 0 {
		next = &p.builder.ranges[p.active[0]].end
	}
	if p.rng < p.rangeTo {
		s := &p.builder.ranges[p.rng].start
		if next == nil || bytes.Compare(s.clustering.Order, next.clustering.Order) <= 0 {
			next = s
		}
	}
	return next
}

// applyBound advances past a bound. If the open deletion changes there, it sets p.marker and returns true.
func (p *builtPartition) applyBound(at *builtBound) bool {
	for p.rng < p.rangeTo && bytes.Equal(p.builder.ranges[p.rng].start.clustering.Order, at.clustering.Order) {
		p.active = pushHeap(p.active, int32(p.rng), p.wins)
		p.rng++
	}
	for len(p.active) > 0 &&
		bytes.Compare(p.builder.ranges[p.active[0]].end.clustering.Order, at.clustering.Order) <= 0 {
		p.active = popHeap(p.active, p.wins)
	}
	now := Live()
	if len(p.active) > 0 {
		if d := p.builder.ranges[p.active[0]].deletion; d.Supersedes(p.part.deletion) {
			now = d
		}
	}
	if now == p.open {
		return false
	}
	p.marker = Marker{Bound: at.clustering, Size: at.size, AfterPrefix: at.after, Before: p.open, After: now}
	p.open = now
	return true
}

func (p *builtPartition) wins(a, b int32) bool {
	return p.builder.ranges[a].deletion.Supersedes(p.builder.ranges[b].deletion)
}

// hasRowBefore reports whether a row is left that sorts before bound. A nil bound stands for the end of the partition.
func (p *builtPartition) hasRowBefore(bound *builtBound) bool {
	if p.row >= p.rowTo {
		return false
	}
	return bound == nil || bytes.Compare(p.builder.rows[p.row].clustering.Order, bound.clustering.Order) < 0
}
