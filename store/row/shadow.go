package row

import "bytes"

// Shadow removes from one version of a partition the data that another version makes unreachable. Unlike Merge, it
// takes nothing from the other version, so the result is a subset of the first. Merging the result with the other
// version gives the same as merging the two originals. Only data that loses outright is removed, so that also holds if
// the other version is filtered by the first at the same time.
//
// Range tombstones and the partition deletion are always kept. A reused Shadow does not allocate.
type Shadow struct {
	// Cells extends the removal from deleted partitions and rows to cells that are overwritten or deleted.
	Cells bool

	Partition           // the version that is filtered
	other     Partition // read in step with it
	ahead     *Unfiltered
	open      Deletion // the range tombstone of other that is open before ahead
	static    RowMerger
	staticRow *Row
	rows      RowMerger
	item      Unfiltered
}

// Reset returns p without the data that other shadows. Both must be in clustering order. The result is valid until the
// next Reset. Closing it closes only p.
func (s *Shadow) Reset(p, other Partition) (_ Partition, err error) {
	s.Partition = p
	s.other = other
	s.open = Live()
	s.staticRow = p.StaticRow()
	if s.staticRow != nil {
		s.staticRow = s.under(&s.static, s.staticRow, other.StaticRow())
	}
	s.ahead, err = other.Next()
	return s, err
}

// StaticRow implements Partition.
func (s *Shadow) StaticRow() *Row { return s.staticRow }

// Next implements Partition.
func (s *Shadow) Next() (*Unfiltered, error) {
	for {
		u, err := s.Partition.Next()
		if u == nil || err != nil || u.Marker != nil {
			return u, err
		}
		same, err := s.seek(u.Order())
		if err != nil {
			return nil, err
		}
		s.item.Row = s.under(&s.rows, u.Row, same)
		if s.item.Row != nil {
			return &s.item, nil
		}
	}
}

// seek advances the other version to a clustering, and returns its row there, or nil.
func (s *Shadow) seek(order []byte) (same *Row, err error) {
	for s.ahead != nil {
		switch d := bytes.Compare(s.ahead.Order(), order); {
		case d > 0:
			return nil, nil
		case d == 0:
			return s.ahead.Row, nil
		case s.ahead.Marker != nil:
			s.open = s.ahead.Marker.After
		}
		s.ahead, err = s.other.Next()
		if err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// under returns what is left of r, or nil. same is the other version of the row, and may be nil.
func (s *Shadow) under(m *RowMerger, r, same *Row) *Row {
	if r.Whole {
		return r // its marker decides which version counts, even when the marker is deleted; see Row.Whole
	}

	active := s.other.Deletion()
	if s.open.Supersedes(active) {
		active = s.open
	}
	// A row deletion that both versions have must not count. Otherwise, if each version is filtered by the other at the
	// same time, the deletion would be removed from both.
	if same != nil && same.Deletion != r.Deletion && same.Deletion.Supersedes(active) {
		active = same.Deletion
	}

	out := m.Under(r, active)
	if out == nil || same == nil || !s.Cells {
		return out
	}

	// The comparison is strict. With equal timestamps this marker may be the one that wins the merge.
	if same.Liveness.Timestamp > out.Liveness.Timestamp {
		out.Liveness = NoLiveness()
	}
	if out.Pieces == nil && same.Pieces == nil {
		out.Cells = withoutOverwritten(out.Cells, same)
	} else {
		p := &shadowedPieces{own: *out}
		p.reset(&p.own, same)
		p.windows[1].Complex, out.Cells = same.Complex, nil
		out.setPieces(p)
	}

	if out.IsEmpty() {
		return nil
	}
	return out
}

// shadowedPieces applies withoutOverwritten to two versions of a large row.
type shadowedPieces struct {
	alignedPieces // own and the other version
	own           Row
	cells         []Cell
}

// Next implements Pieces.
func (p *shadowedPieces) Next() ([]Cell, error) {
	for {
		if some, err := p.advance(); !some || err != nil {
			return nil, err
		}
		p.cells = withoutOverwritten(append(p.cells[:0], p.windows[0].Cells...), &p.windows[1])
		if len(p.cells) > 0 {
			return p.cells, nil
		}
	}
}

// withoutOverwritten removes, in place, the cells that other deletes or has a later version of. Counter cells stay,
// because their versions add up.
func withoutOverwritten(cells []Cell, other *Row) []Cell {
	kept := cells[:0]
	later := other.Cells
	deletions := other.Complex
	for i := range cells {
		c := &cells[i]
		for len(later) > 0 && compareCells(&later[0], c) < 0 {
			later = later[1:]
		}
		for len(deletions) > 0 && deletions[0].Column < c.Column {
			deletions = deletions[1:]
		}
		// A cell with the same timestamp stays. Such a tie is decided by kind and value, and this cell may be the
		// winner.
		overwritten := len(later) > 0 && compareCells(&later[0], c) == 0 && later[0].Timestamp > c.Timestamp &&
			(c.Flags|later[0].Flags)&CounterCell == 0
		deleted := len(deletions) > 0 && deletions[0].Column == c.Column && deletions[0].Deletion.Covers(c.Timestamp)
		if !overwritten && !deleted {
			kept = append(kept, *c)
		}
	}
	return kept
}
