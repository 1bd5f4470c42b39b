package row

import (
	"bytes"
	"errors"
	"math"
	"slices"
)

// This file lets a conditional write (LWT) take effect even if the partition contains timestamps from the future, which
// a client or a wrong clock can produce. Giving the whole write a timestamp above those would work, but later ordinary
// writes to any of its cells would then be lost until that time has come. So a cell's timestamp is raised only if the
// cell it overwrites, or a tombstone that covers it, has a future timestamp.

// FutureParts returns the cells, row markers and tombstones of p whose timestamps are above
// horizon, without values. p must not be reversed.
func FutureParts(p Partition, horizon int64) Partition {
	f := &futureParts{Partition: p, horizon: horizon}
	if s := p.StaticRow(); s != nil {
		f.filter(&f.static, s)
	}
	return f
}

type futureParts struct {
	Partition
	horizon     int64
	static, row Row
	marker      Marker
	next        Unfiltered
}

func (f *futureParts) future(d Deletion) Deletion {
	if d.Timestamp > f.horizon {
		return d
	}
	return Live()
}

func (f *futureParts) filter(dst, r *Row) {
	*dst = Row{Static: r.Static, Clustering: r.Clustering, Liveness: NoLiveness(), Deletion: f.future(r.Deletion),
		Complex: dst.Complex[:0], Cells: dst.Cells[:0]}
	if r.Liveness.Timestamp > f.horizon {
		dst.Liveness = r.Liveness
	}
	for _, d := range r.Complex {
		if d.Deletion.Timestamp > f.horizon {
			dst.Complex = append(dst.Complex, d)
		}
	}
	for _, c := range r.Cells {
		if c.Timestamp > f.horizon {
			c.Value = c.Value[:0]
			dst.Cells = append(dst.Cells, c)
		}
	}
}

// Deletion implements Partition.
func (f *futureParts) Deletion() Deletion { return f.future(f.Partition.Deletion()) }

// StaticRow implements Partition.
func (f *futureParts) StaticRow() *Row {
	if !f.static.Static || f.static.IsEmpty() {
		return nil
	}
	return &f.static
}

// Next implements Partition.
func (f *futureParts) Next() (*Unfiltered, error) {
	for {
		u, err := f.Partition.Next()
		if u == nil || err != nil {
			return nil, err
		}
		if u.Row != nil {
			f.filter(&f.row, u.Row)
			if !f.row.IsEmpty() {
				f.next = Unfiltered{Row: &f.row}
				return &f.next, nil
			}
			continue
		}
		f.marker = *u.Marker
		f.marker.Before, f.marker.After = f.future(u.Marker.Before), f.future(u.Marker.After)
		if f.marker.Before != f.marker.After {
			f.next = Unfiltered{Marker: &f.marker}
			return &f.next, nil
		}
	}
}

// ErrGreatestTimestamp means that a write would need a timestamp above math.MaxInt64.
var ErrGreatestTimestamp = errors.New("row: no timestamp is greater than the existing one")

// Supersede adjusts the timestamps in an update, so that the update wins over the existing partition wherever the two
// overlap. It modifies update, which must not contain cells that its own deletions cover.
//
// Each cell and row marker gets a timestamp just above the timestamp of the existing cell or deletion that would
// otherwise win over it. Deletions of collections, rows, ranges and the partition keep their timestamps, because
// raising them would also delete cells that are written later. Instead, each existing cell that is too new for such a
// deletion gets a tombstone of its own.
func Supersede(update, existing *Buffered) (Partition, error) {
	missed := &Buffered{PartitionKey: update.PartitionKey, Deleted: Live()}
	if existing.Static != nil {
		missed.Static = tombstonesForNewer(update.Static, update.Deleted, existing.Static)
	}
	at := bufferedCursor{buffered: update, open: Live()}
	for _, u := range existing.Rows {
		if u.Row == nil {
			continue
		}
		own, active := at.seek(u.Row.Clustering.Order)
		if r := tombstonesForNewer(own, active, u.Row); r != nil {
			missed.Rows = append(missed.Rows, Unfiltered{Row: r})
		}
	}
	ok := update.Static == nil || update.Static.raiseAbove(existing.Static, existing.Deleted)
	at = bufferedCursor{buffered: existing, open: Live()}
	for _, u := range update.Rows {
		if u.Row != nil {
			ok = u.Row.raiseAbove(at.seek(u.Row.Clustering.Order)) && ok
		}
	}
	if !ok {
		return nil, ErrGreatestTimestamp
	}
	return Merge(false, update.Partition(false), missed.Partition(false)), nil
}

// bufferedCursor finds rows of a partition in ascending order.
type bufferedCursor struct {
	buffered *Buffered
	next     int
	open     Deletion
}

// seek advances to the given Clustering.Order. It returns the row there, or nil if there is none, and the newest
// partition or range deletion that covers the position.
func (c *bufferedCursor) seek(order []byte) (*Row, Deletion) {
	for ; c.next < len(c.buffered.Rows); c.next++ {
		u := &c.buffered.Rows[c.next]
		d := bytes.Compare(u.Order(), order)
		if d == 0 && u.Row != nil {
			return u.Row, laterDeletion(c.buffered.Deleted, c.open)
		}
		if d > 0 {
			break
		}
		if u.Marker != nil {
			c.open = u.Marker.After
		}
	}
	return nil, laterDeletion(c.buffered.Deleted, c.open)
}

func laterDeletion(a, b Deletion) Deletion {
	if b.Supersedes(a) {
		return b
	}
	return a
}

// deletionOf returns the latest deletion that applies to a column of r. r may be nil.
func (r *Row) deletionOf(column int32, active Deletion) Deletion {
	if r == nil {
		return active
	}
	active = laterDeletion(active, r.Deletion)
	for _, d := range r.Complex {
		if d.Column == column {
			return laterDeletion(active, d.Deletion)
		}
	}
	return active
}

// noColumn makes deletionOf return the deletion that applies to the row marker.
const noColumn = -1

// tombstonesForNewer finds the parts of an existing row (old) that a write is meant to delete, but whose timestamps are
// too high for the write's deletions. The argument write is the row as written, or nil, and active is the partition or
// range deletion with which the write covers the row. The result is a row with a tombstone for each such part, or nil
// if there are none. Each tombstone has the same timestamp as the cell that it deletes, which is enough because a
// tombstone wins a tie.
func tombstonesForNewer(write *Row, active Deletion, old *Row) *Row {
	out := &Row{Static: old.Static, Clustering: old.Clustering, Liveness: NoLiveness(), Deletion: Live()}
	if d := write.deletionOf(noColumn, active); !d.IsLive() && old.Liveness.Timestamp > d.Timestamp {
		out.Liveness = Liveness{Timestamp: old.Liveness.Timestamp, TTL: DeadTTL, LocalTime: d.LocalTime}
	}
	for _, c := range old.Cells {
		if d := write.deletionOf(c.Column, active); !d.IsLive() && c.Timestamp > d.Timestamp && c.Flags&Tombstone == 0 {
			c.Flags = Tombstone
			c.TTL = 0
			c.LocalTime = d.LocalTime
			c.Value = nil
			out.Cells = append(out.Cells, c)
		}
	}
	if out.IsEmpty() {
		return nil
	}
	return out
}

// raiseAbove raises the timestamps of r's marker and cells until they win over the existing data. That data is the
// existing row (old, which may be nil) and the partition or range deletion that covers it (active). It returns false if
// a timestamp would overflow.
func (r *Row) raiseAbove(old *Row, active Deletion) bool {
	if old == nil {
		old = &Row{Liveness: NoLiveness(), Deletion: Live()}
	}
	ok := true
	raise := func(t *int64, above int64) {
		if ok = ok && above != math.MaxInt64; ok {
			*t = max(*t, above+1)
		}
	}
	if !r.Liveness.IsEmpty() {
		raise(&r.Liveness.Timestamp, max(old.Liveness.Timestamp, old.deletionOf(noColumn, active).Timestamp))
	}
	for i := range r.Cells {
		c := &r.Cells[i]
		replaced := int64(NoTimestamp)
		if j, found := slices.BinarySearchFunc(old.Cells, c,
			func(a Cell, b *Cell) int { return compareCells(&a, b) }); found {
			replaced = old.Cells[j].Timestamp
		}
		if c.Flags&Tombstone != 0 {
			c.Timestamp = max(c.Timestamp, replaced)
			continue
		}
		raise(&c.Timestamp, max(replaced, old.deletionOf(c.Column, active).Timestamp))
	}
	return ok
}
