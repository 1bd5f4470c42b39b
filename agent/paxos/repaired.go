package paxos

import (
	"time"

	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// A round includes the previous round's update unless a majority has applied it, however old that update is. A round
// that is newer than a repair can therefore have cells whose tombstones that repair has released. A repair finishes
// every open round with an old cell, so from then on those cells are in the tables or deleted, and are left out.

// MayBeHinted reports whether the commit of an update may be stored as a hint. A repair accepts the hints that are newer
// than its time, but releases the tombstones that are meta.PurgeMargin older, so a hint must have no cell of that age.
// Half of the margin is left for differences between clocks.
func MayBeHinted(s *meta.State, table schema.TableID, update []byte, now time.Time) bool {
	return replica.OldestIn(s, table, update) >= (now.Unix()-meta.PurgeMargin/2)*1e6
}

// unrepairedUpdate returns the record's update without the cells and row markers whose tombstones a repair may have
// released. now is in Unix seconds.
func (r *record) unrepairedUpdate(s *meta.State, table schema.TableID, key []byte, now int64) []byte {
	return replica.WithoutRepairedCells(s, table, key, r.update, r.newest, now)
}
