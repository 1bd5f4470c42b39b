package replica

import (
	"bytes"
	"math"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// OldestIn returns the earliest timestamp of the cells, row markers and deletions in an update. It returns
// math.MaxInt64 if there are none, or if s cannot decode them. Cells that are newer than the DROP of their column are
// included, because they become visible if the column is added again.
func OldestIn(s *meta.State, table schema.TableID, update []byte) int64 {
	oldest, t := int64(math.MaxInt64), s.Schema.Table(table)
	var u row.Update
	if t == nil || len(update) == 0 || u.Reset(update, t.WithDropped(), s.Partitioner) != nil {
		return oldest
	}

	noteDeletion := func(d row.Deletion) {
		if !d.IsLive() {
			oldest = min(oldest, d.Timestamp)
		}
	}
	note := func(r *row.Row) {
		if r == nil {
			return
		}
		noteDeletion(r.Deletion)
		for _, c := range r.Complex {
			noteDeletion(c.Deletion)
		}
		if !r.Liveness.IsEmpty() {
			oldest = min(oldest, r.Liveness.Timestamp)
		}
		for i := range r.Cells {
			oldest = min(oldest, r.Cells[i].Timestamp)
		}
	}

	noteDeletion(u.Deletion())
	note(u.StaticRow())
	for {
		item, err := u.Next()
		if item == nil || err != nil {
			return oldest
		}
		if item.Row == nil {
			noteDeletion(item.Marker.After)
		}
		note(item.Row)
	}
}

// ObsoleteCells returns which cells of a partition's Paxos rounds repairs have made obsolete.
func ObsoleteCells(s *meta.State, table schema.TableID, key []byte) meta.ObsoleteCells {
	return s.PurgePolicyOf(table).Obsolete(s.Partitioner.Token(key))
}

// HasPendingObsoleteCells reports whether a running repair may release the tombstones of some cell in an update.
func HasPendingObsoleteCells(s *meta.State, table schema.TableID, key, update []byte) bool {
	before := ObsoleteCells(s, table, key).PendingBefore
	return before > 0 && OldestIn(s, table, update) < before
}

// WithoutRepairedCells returns the update of a Paxos round without the cells and row markers whose tombstones a repair
// may have released.
//
// A repair has put every such cell into the tables, whatever the clocks show; see paxos.MayWrite.
func WithoutRepairedCells(s *meta.State, table schema.TableID, key, update []byte) []byte {
	before := ObsoleteCells(s, table, key).Before
	if before <= 0 || OldestIn(s, table, update) >= before {
		return update
	}
	// A copy would lose the cells of columns that this node does not know yet.
	t := s.Schema.Table(table)
	if row.CheckReceived(update, t) != nil {
		return update
	}
	// Without the dropped columns, the copy would lose newer cells that are visible once their column is added again.
	edited, err := EditRows(update, t.WithDropped(), s.Partitioner, func(r *row.Row) {
		if r.Liveness.Timestamp < before {
			r.Liveness = row.NoLiveness()
		}
		r.Cells = slices.DeleteFunc(r.Cells, func(c row.Cell) bool { return c.Timestamp < before })
	})
	if err != nil {
		return update // whoever reads it next reports the error
	}
	return edited
}

// FilterCommit applies WithoutRepairedCells to the commit of a Paxos round. The acceptors have done so too, but a repair
// may have ended since they responded.
func FilterCommit(s *meta.State, mutation []byte) []byte {
	var updates [][]byte
	changed := false
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		id, key, err := row.PeekUpdate(update)
		if err != nil {
			return mutation // the store reports it
		}
		kept := WithoutRepairedCells(s, id, key, update)
		changed = changed || !bytes.Equal(kept, update)
		updates = append(updates, kept)
	}
	if !changed || m.Err() != nil {
		return mutation
	}
	return row.AppendMutation(nil, updates...)
}

// holdPurging keeps the tombstones that a running repair may release until a commit with old cells has been stored. The
// repair could otherwise end, and a compaction purge them, while the commit waits for the commit log or a view's lock.
// A repair that this node does not know of yet waits for the commit, which is inside the barrier.
func (r *Replica) holdPurging(w *LocalWrite) {
	s := r.opts.States.State()
	m := row.ReadMutation(w.Mutation)
	for update, ok := m.Next(); ok && len(s.Repairs) > 0; update, ok = m.Next() {
		id, key, err := row.PeekUpdate(update)
		if err != nil {
			return // the store reports it
		}
		if HasPendingObsoleteCells(s, id, key, update) {
			r.holdTable(w, id)
		}
	}
}

// holdAllTables calls holdTable for the tables that a write updates.
func (r *Replica) holdAllTables(w *LocalWrite) {
	var last schema.TableID
	eachPartition(w.Mutation, func(id schema.TableID, _ []byte) {
		if id != last {
			r.holdTable(w, id)
		}
		last = id
	})
}

// holdTable keeps the purge horizon of a table from advancing until a write has ended.
func (r *Replica) holdTable(w *LocalWrite, id schema.TableID) {
	if hold := r.opts.Store.HoldPurging(id); hold != nil {
		w.Owner = &holdingOwner{w.Owner, hold}
	}
}

// holdingOwner stands in for the owner of a write, and releases a hold when the write has ended.
type holdingOwner struct {
	owner WriteOwner
	hold  *store.PurgeHold
}

// WriteDone implements WriteOwner.
func (h *holdingOwner) WriteDone(w *LocalWrite) {
	h.hold.Release()
	w.Owner = h.owner
	w.Owner.WriteDone(w)
}
