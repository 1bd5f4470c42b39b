package replica

import (
	"bytes"
	"math"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/row"
)

// OldestIn returns the earliest timestamp of the cells and row markers in an update. It returns math.MaxInt64 if there
// are none, or if s cannot decode them.
func OldestIn(s *meta.State, table schema.TableID, update []byte) int64 {
	oldest, t := int64(math.MaxInt64), s.Schema.Table(table)
	var u row.Update
	if t == nil || len(update) == 0 || u.Reset(update, t, s.Partitioner) != nil {
		return oldest
	}
	note := func(r *row.Row) {
		if r == nil {
			return
		}
		if !r.Liveness.IsEmpty() {
			oldest = min(oldest, r.Liveness.Timestamp)
		}
		for i := range r.Cells {
			oldest = min(oldest, r.Cells[i].Timestamp)
		}
	}
	note(u.StaticRow())
	for {
		item, err := u.Next()
		if item == nil || err != nil {
			return oldest
		}
		note(item.Row)
	}
}

// WithoutRepairedCells returns the update of a Paxos round without the cells and row markers whose tombstones a repair
// may have released. newest is the round's timestamp in microseconds, and now is in Unix seconds.
func WithoutRepairedCells(s *meta.State, table schema.TableID, key, update []byte, newest, now int64) []byte {
	before := s.PaxosRepairedBefore(table, s.Partitioner.Token(key), newest/1e6, now) * 1e6
	if before == 0 || OldestIn(s, table, update) >= before {
		return update
	}
	// A copy would lose the cells of columns that this node does not know yet.
	t := s.Schema.Table(table)
	if row.CheckReceived(update, t) != nil || row.HasDataAfterDrop(update, t) {
		return update
	}
	edited, err := EditRows(update, t, s.Partitioner, func(r *row.Row) {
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

// filterCommit applies WithoutRepairedCells to the commit of a Paxos round. The acceptors have done so too, but a repair
// may have ended since they responded.
func filterCommit(s *meta.State, mutation []byte, newest, now int64) []byte {
	var updates [][]byte
	changed := false
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		id, key, err := row.PeekUpdate(update)
		if err != nil {
			return mutation // the store reports it
		}
		kept := WithoutRepairedCells(s, id, key, update, newest, now)
		changed = changed || !bytes.Equal(kept, update)
		updates = append(updates, kept)
	}
	if !changed || m.Err() != nil {
		return mutation
	}
	return row.AppendMutation(nil, updates...)
}
