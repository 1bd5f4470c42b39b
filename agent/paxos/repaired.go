package paxos

import (
	"time"

	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// A round can repeat the previous round's update, however old that is, and release 0.4.1 also merges it. A round
// that is newer than a repair can therefore have cells whose tombstones that repair has released. A repair finishes
// every open round with an old cell, so from then on those cells are in the tables or deleted, and are left out.

// IsRecent reports whether an update may be merged into a new round, and its commit be stored as a hint. A repair accepts
// the rounds and hints that are newer than its time, but releases the tombstones that are meta.PurgeMargin older, so
// they must have no data of that age. Half of the margin is left for differences between clocks.
func IsRecent(s *meta.State, table schema.TableID, update []byte, now time.Time) bool {
	return replica.OldestIn(s, table, update) >= (now.Unix()-meta.PurgeMargin/2)*1e6
}

// MayWrite reports whether a round may have the timestamp micros. It may not if that is so far before a repair time that
// its cells would be left out, although the repair has not seen them. Replicas raise a round's timestamp to a valid
// repair time, so this happens only until a time in the future has been discarded.
func MayWrite(s *meta.State, table schema.TableID, key []byte, micros int64) bool {
	at := s.Partitioner.Token(key)
	repaired := max(s.RepairedAt(table, at), s.RepairingBefore(table, at))
	return repaired == 0 || micros >= (repaired-meta.PurgeMargin)*1e6
}

// checkPlanned rejects a request from before the last discard of repair times. Those times would apply to its round, which
// could have or take over a cell that was written after the discard.
func checkPlanned(s *meta.State, planned meta.Epoch) error {
	if planned >= s.DiscardEpoch {
		return nil
	}
	return replica.Failed(replica.ReasonStale,
		"repair times were discarded in epoch %d, and the request was planned in epoch %d", s.DiscardEpoch, planned)
}

// checkRepairs rejects a proposal that could lose a cell which no repair has seen.
func (m *Proposal) checkRepairs(s *meta.State) error {
	if !MayWrite(s, m.Table, m.Key, m.Newest) {
		return replica.Failed(replica.ReasonStale, "the round's timestamp is over an hour before a repair time")
	}
	if m.mayEscapeRepair(s) {
		return replica.Failed(replica.ReasonRepair, "the round has old data, and a running repair must finish it")
	}
	return checkPlanned(s, m.Epoch)
}

// mayEscapeRepair reports whether a proposal has data that a running repair must see. That repair may have scanned this
// replica already, and another round may replace the data at its source before the scan there.
//
// The repair's own proposals are unanimous.
func (m *Proposal) mayEscapeRepair(s *meta.State) bool {
	if m.Unanimous {
		return false
	}
	before := s.RepairingBefore(m.Table, s.Partitioner.Token(m.Key))
	return before > 0 && replica.OldestIn(s, m.Table, m.Update) < (before-meta.PurgeMargin)*1e6
}

// unrepairedUpdate returns the record's update without the cells and row markers whose tombstones a repair may have
// released.
func (r *record) unrepairedUpdate(s *meta.State, table schema.TableID, key []byte) []byte {
	return replica.WithoutRepairedCells(s, table, key, r.update, r.planned)
}
