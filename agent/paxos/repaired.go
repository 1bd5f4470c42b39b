package paxos

import (
	"math"
	"slices"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/row"
)

// A round includes the previous round's update unless a majority has applied it, however old that update is. A round
// that is newer than a repair can therefore have cells whose tombstones that repair has released. A repair finishes
// every open round with an old cell, so from then on those cells are in the tables or deleted, and are left out.

// MayBeHinted reports whether the commit of an update may be stored as a hint. A repair accepts the hints that are newer
// than its time, but releases the tombstones that are meta.PurgeMargin older, so a hint must have no cell of that age.
// Half of the margin is left for differences between clocks.
func MayBeHinted(s *meta.State, table schema.TableID, update []byte, now time.Time) bool {
	return oldestIn(s, table, update) >= (now.Unix()-meta.PurgeMargin/2)*1e6
}

// oldestIn returns the earliest timestamp of the cells and row markers in an update. It returns math.MaxInt64 if there
// are none, or if s cannot decode them.
func oldestIn(s *meta.State, table schema.TableID, update []byte) int64 {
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

// unrepairedUpdate returns the record's update without the cells and row markers whose tombstones a repair may have
// released. now is in Unix seconds.
func (r *record) unrepairedUpdate(s *meta.State, table schema.TableID, key []byte, now int64) []byte {
	before := s.PaxosRepairedBefore(table, s.Partitioner.Token(key), r.newest/1e6, now) * 1e6
	if before == 0 || oldestIn(s, table, r.update) >= before {
		return r.update
	}
	// A copy would lose the cells of columns that this node does not know yet.
	t := s.Schema.Table(table)
	if row.CheckReceived(r.update, t) != nil || row.HasDataAfterDrop(r.update, t) {
		return r.update
	}
	update, err := editRows(r.update, t, s.Partitioner, func(r *row.Row) {
		if r.Liveness.Timestamp < before {
			r.Liveness = row.NoLiveness()
		}
		r.Cells = slices.DeleteFunc(r.Cells, func(c row.Cell) bool { return c.Timestamp < before })
	})
	if err != nil {
		return r.update // the coordinator reports the error
	}
	return update
}
