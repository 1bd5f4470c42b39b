package paxos

import (
	"time"

	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/row"
)

// A round can repeat the previous round's update, however old that is. A round that is newer than a repair can
// therefore have cells whose tombstones that repair has released. A repair finishes every open round with an old cell,
// so from then on those cells are in the tables or deleted, and are left out; see meta.ObsoleteCells.

// IsRecent reports whether an update may be merged into a new round, and its commit be stored as a hint. A repair
// accepts the rounds and hints that are newer than itself, so they must have no data whose tombstones it releases.
func IsRecent(s *meta.State, table schema.TableID, key, update []byte, now time.Time) bool {
	return replica.ObsoleteCells(s, table, key).IsRecent(replica.OldestIn(s, table, update), now.Unix())
}

// MayWrite reports whether a round may have the timestamp micros. It may not if that is so far before a repair time
// that its cells would be left out, although the repair has not seen them. That happens only until a time in the future
// has been discarded.
func MayWrite(s *meta.State, table schema.TableID, key []byte, micros int64) bool {
	return replica.ObsoleteCells(s, table, key).Admits(micros)
}

// checkRepairs rejects a proposal that could lose a cell which no repair has seen.
func (p *Proposal) checkRepairs(s *meta.State) error {
	if row.IsEmptyUpdate(p.Update) {
		return nil
	}
	if !MayWrite(s, p.Table, p.Key, p.Newest) {
		return replica.Failed(replica.ReasonOutdated, "the round's timestamp is over an hour before a repair time")
	}
	// A running repair must see the data that it makes obsolete. It may have scanned this replica already, and another
	// round may replace the data at its source before the scan there. The repair's own proposals are unanimous.
	if !p.Unanimous && replica.HasPendingObsoleteCells(s, p.Table, p.Key, p.Update) {
		return replica.Failed(replica.ReasonRepair, "the round has old data, and a running repair must finish it")
	}
	return nil
}
