package sstable

import "helenus/store/row"

// deadPartition returns only what deletes data in a partition: its tombstones, and the cells and row markers that have
// expired by the Unix second now. Those hide the older values that they have overwritten.
type deadPartition struct {
	row.Partition
	now          int64
	static, rows deadRow
	item         row.Unfiltered
}

// StaticRow implements row.Partition.
func (p *deadPartition) StaticRow() *row.Row {
	r := p.Partition.StaticRow()
	if r == nil {
		return nil
	}
	return p.static.of(r, p.now)
}

// Next implements row.Partition.
func (p *deadPartition) Next() (*row.Unfiltered, error) {
	for {
		u, err := p.Partition.Next()
		if u == nil || err != nil || u.Marker != nil {
			return u, err
		}
		p.item.Row = p.rows.of(u.Row, p.now)
		if p.item.Row != nil {
			return &p.item, nil
		}
	}
}

// deadRow holds a row of a deadPartition. If that is large, the deadRow is also its row.Pieces.
type deadRow struct {
	row.Pieces
	now   int64
	out   row.Row
	cells []row.Cell
}

// of returns the dead part of r, or nil if it has none. The result is valid until the next call.
func (d *deadRow) of(r *row.Row, now int64) *row.Row {
	d.now = now
	d.Pieces = r.Pieces
	d.out = *r
	if r.Liveness.IsLive(now) {
		d.out.Liveness = row.NoLiveness()
	}
	d.out.Cells = d.filter(r.Cells)
	hasCells := len(d.out.Cells) > 0
	if r.Pieces != nil {
		d.out.Pieces = d
		d.Rewind()
		cells, err := d.Next()
		hasCells = len(cells) > 0 || err != nil // the row's reader gets the error again
	}
	hasDeletions := !r.Deletion.IsLive() || len(r.Complex) > 0
	if !hasCells && !hasDeletions && d.out.Liveness.IsEmpty() {
		return nil
	}
	return &d.out
}

func (d *deadRow) filter(cells []row.Cell) []row.Cell {
	d.cells = d.cells[:0]
	for i := range cells {
		if !cells[i].IsLive(d.now) {
			d.cells = append(d.cells, cells[i])
		}
	}
	return d.cells
}

// Next implements row.Pieces.
func (d *deadRow) Next() ([]row.Cell, error) {
	for {
		cells, err := d.Pieces.Next()
		if len(cells) == 0 || err != nil {
			return nil, err
		}
		if dead := d.filter(cells); len(dead) > 0 {
			return dead, nil
		}
	}
}
