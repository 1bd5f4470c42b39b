package thrift

import (
	"bytes"

	"helenus/store/row"
)

// undeclaredDeletions wraps a partition, and notes the tombstones that its rows have at the names of declared columns.
// One from before a column was declared has no counterpart in the static row, but must still hide older writes.
type undeclaredDeletions struct {
	row.Partition
	reader *reader
	open   row.Deletion
	newest []int64 // timestamps, for the elements of r.statics that the read has passed
}

func (d *undeclaredDeletions) watch(p row.Partition, r *reader) row.Partition {
	*d = undeclaredDeletions{p, r, row.Live(), d.newest[:0]}
	return d
}

// Next implements row.Partition.
func (d *undeclaredDeletions) Next() (*row.Unfiltered, error) {
	u, err := d.Partition.Next()
	switch {
	case u == nil || err != nil:
	case u.Marker != nil:
		d.advance(u.Marker.Bound.Order)
		d.open = u.Marker.After
		if d.reader.reversed {
			d.open = u.Marker.Before
		}
	case d.advance(u.Row.Clustering.Order):
		newest := max(d.open.Timestamp, u.Row.Deletion.Timestamp)
		if cells := u.Row.Cells; len(cells) > 0 && !cells[0].IsLive(d.reader.command.Now) {
			newest = max(newest, cells[0].Timestamp)
		}
		d.newest = append(d.newest, newest)
	}
	return u, err
}

// advance passes the declared columns before a position, and reports whether the next one is at that position.
func (d *undeclaredDeletions) advance(order []byte) bool {
	for _, c := range d.reader.statics[len(d.newest):] {
		if side := bytes.Compare(c.order, order); side == 0 || (side > 0) != d.reader.reversed {
			return side == 0
		}
		d.newest = append(d.newest, d.open.Timestamp)
	}
	return false
}

// cover reports whether a declared cell is deleted. The read must have reached its name, or its end.
func (d *undeclaredDeletions) cover(c *declaredCell) bool {
	if c.index >= len(d.newest) {
		return false
	}
	if c.cell.Flags&row.Expiring != 0 { // it comes with a tombstone of its own timestamp
		return c.cell.Timestamp < d.newest[c.index]
	}
	return c.cell.Timestamp <= d.newest[c.index]
}
