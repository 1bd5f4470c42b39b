package paxos

import (
	"bytes"
	"cmp"
	"slices"

	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/store"
	"helenus/store/row"
)

// markDeletedCells turns the cells of an applied round into tombstones if this replica's table no longer has them, and
// the tombstones of that time may have been purged.
//
// A coordinator repeats the update whenever some respondent lacks the round, as a new replica does at first. In a table
// that purges by age, that would undo a plain delete that every replica had. The rest of the update stays, however old
// it is, because this replica may be the only one to have applied it.
func (po *prepareOp) markDeletedCells(mode store.ReadMode) error {
	o := &po.acceptor.opts
	r := &po.before
	t, key := po.command.Table, po.command.Keys[0]
	state := o.States.State()
	now := o.Clock.Now().Unix()
	hasUpdate := r.ballot() == r.accepted && len(r.update) > 0 && !row.IsEmptyUpdate(r.update)
	if r.open() || !hasUpdate || r.hasCurrentUpdate(state, t.ID, key.Bytes, now) {
		return nil
	}
	// The table of a new replica, or of one that has lost data, does not show what was deleted. Every majority of the
	// current replicas has another one that has accepted the round.
	if !po.acceptor.isVoter(state, t.ID, key.Bytes) {
		r.update = nil
		return nil
	}
	// The response has no update up to the floor. A copy would lose the cells of columns that t does not have.
	hasAllColumns := row.CheckReceived(r.update, t) == nil && !row.HasDataAfterDrop(r.update, t)
	if !hasAllColumns || !r.accepted.After(po.acceptor.floor(state, t.ID, key.Bytes)) {
		return nil
	}
	var err error
	r.update, err = po.withDeletedCells(r.update, mode, now)
	return err
}

// withDeletedCells returns update with each cell and row marker that has no live version in the table replaced by a
// dead one. Leaving them out would uncover the values that they have replaced, on a replica that has missed the round.
func (po *prepareOp) withDeletedCells(update []byte, mode store.ReadMode, now int64) ([]byte, error) {
	stored, err := po.readRowsOf(update, mode)
	if err != nil {
		return nil, err
	}
	return replica.EditRows(update, po.command.Table, po.acceptor.opts.Partitioner, func(written *row.Row) {
		have := rowIn(stored, written)
		if written.Liveness.IsLive(now) && !have.Liveness.IsLive(now) {
			written.Liveness = row.Liveness{Timestamp: written.Liveness.Timestamp, TTL: row.DeadTTL, LocalTime: now}
		}
		for i := range written.Cells {
			if c := &written.Cells[i]; c.IsLive(now) && !hasLiveCell(have, c, now) {
				c.Flags = row.Tombstone
				c.TTL = 0
				c.LocalTime = now
				c.Value = nil
			}
		}
	})
}

// readRowsOf reads the rows of the table that an update writes.
func (po *prepareOp) readRowsOf(update []byte, mode store.ReadMode) (_ *row.Buffered, err error) {
	o := &po.acceptor.opts
	t := po.command.Table
	c := &row.Command{Table: t, Keys: po.command.Keys, Now: po.command.Now, Memory: &po.memory}
	var u row.Update
	if err := u.Reset(update, t, o.Partitioner); err != nil {
		return nil, err
	}
	for item, err := u.Next(); item != nil || err != nil; item, err = u.Next() {
		if err != nil {
			return nil, err
		}
		if item.Row != nil {
			c.Filter.Slices = append(c.Filter.Slices, sliceOf(t, componentsOf(t, item.Row)))
		}
	}
	ps, err := o.Store.Read(c, mode)
	if err != nil {
		return nil, err
	}
	stored, err := bufferFirst(ps)
	return stored, cmp.Or(err, o.Store.Finish(ps, err))
}

// bufferFirst returns a copy of the first partition of ps, or an empty one if there is none.
func bufferFirst(ps row.Partitions) (*row.Buffered, error) {
	p, err := ps.Next()
	if err != nil {
		return nil, err
	}
	if p == nil {
		return new(row.Buffered), nil
	}
	return row.Buffer(p)
}

// componentsOf returns the values of a row's clustering columns.
func componentsOf(t *schema.Table, r *row.Row) (components [][]byte) {
	values := row.ReadValues(t.ClusteringTypes(), len(t.Clustering), r.Clustering.Values)
	for value, ok := values.Next(); ok; value, ok = values.Next() {
		components = append(components, value)
	}
	return components
}

// rowIn returns the row of p that has the key of r, or an empty one.
func rowIn(p *row.Buffered, r *row.Row) *row.Row {
	found := p.Static
	if !r.Static {
		i, _ := slices.BinarySearchFunc(p.Rows, r.Clustering.Order, func(u row.Unfiltered, order []byte) int {
			if u.Row == nil {
				return bytes.Compare(u.Marker.Bound.Order, order)
			}
			return bytes.Compare(u.Row.Clustering.Order, order)
		})
		found = nil
		if i < len(p.Rows) && p.Rows[i].Row != nil && bytes.Equal(p.Rows[i].Row.Clustering.Order, r.Clustering.Order) {
			found = p.Rows[i].Row
		}
	}
	return cmp.Or(found, &row.Row{Liveness: row.NoLiveness()})
}

// hasLiveCell reports whether r has a live value for the column or element of c.
func hasLiveCell(r *row.Row, c *row.Cell, now int64) bool {
	i, ok := slices.BinarySearchFunc(r.Cells, c, func(x row.Cell, c *row.Cell) int {
		return cmp.Or(cmp.Compare(x.Column, c.Column), bytes.Compare(x.PathOrder, c.PathOrder))
	})
	return ok && r.Cells[i].IsLive(now)
}
