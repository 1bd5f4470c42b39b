package meta

import (
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// A successful repair records a time before which all replicas are known to have all writes. If clocks were ahead during
// the repair, that time is in the future, and the record makes a claim about writes that have not happened yet. Nodes
// cannot simply ignore such a time, because it would look valid once the clock has caught up with it.
// DiscardRepairTimes therefore removes it from the metadata. See agent/clock/doc.go.

// latestPlausible returns the latest time that another node's clock may show while this node's shows now.
func latestPlausible(now int64) int64 { return now + PurgeMargin }

// DiscardRepairTimes removes the recorded repair times that are after Now. It also cancels every running repair that
// would record such a time, or that includes a table whose times were removed. A discarded time is forgotten, except by
// PaxosFloorAt.
//
// The tombstones that a time has released stay released unless it is more than PurgeMargin ahead. That margin makes them
// safe to purge, so within the fault model a discard never lowers the purge horizon.
type DiscardRepairTimes struct {
	Now int64 // the proposer's time, in seconds since 1970
}

// Kind implements Change.
func (DiscardRepairTimes) Kind() string { return "discard_repair_times" }

// FutureRepairTime returns the latest time that DiscardRepairTimes would remove at the Unix second now, or 0.
func (s *State) FutureRepairTime(now int64) (latest int64) {
	note := func(time, limit int64) {
		if time > limit {
			latest = max(latest, time)
		}
	}
	for i := range s.RepairRecords {
		note(s.RepairRecords[i].latest, now)
		note(s.RepairRecords[i].latestReleased, latestPlausible(now))
	}
	for i := range s.Repairs {
		note(s.Repairs[i].Before, now)
	}
	for _, c := range s.Cutoffs {
		note(c.Second, latestPlausible(now))
	}
	return latest
}

func (t DiscardRepairTimes) apply(s *State) (*State, error) {
	if s.FutureRepairTime(t.Now) == 0 {
		return s, nil
	}
	plausible := latestPlausible(t.Now)
	n := s.clone()
	n.RepairRecords = slices.Clone(s.RepairRecords)
	affected := map[schema.TableID]bool{}
	for i, r := range s.RepairRecords {
		if r.latest <= t.Now && r.latestReleased <= plausible {
			continue
		}
		affected[r.Table] = true
		n.RepairRecords[i] = r.discard(t.Now)
		if r.latestReleased > plausible { // the horizon falls back, but the age check of loads must not
			n.setPurgeRecord(s.PurgePolicyOf(r.Table).recordWithAllowance(t.Now))
		}
	}
	n.Cutoffs = without(s.Cutoffs, func(c Cutoff) bool { return c.Second > plausible })
	n.forgetBaseRepairs(func(b BaseRepair) bool { return max(b.Settled, b.Pending) > plausible })
	// Cancel the affected repairs, because the set of purgeable tombstones must not change during a repair.
	n.Repairs = slices.DeleteFunc(slices.Clone(s.Repairs), func(r Repair) bool {
		return r.Before > t.Now || r.Cutoff.Second > plausible ||
			slices.ContainsFunc(r.Tables, func(id schema.TableID) bool { return affected[id] })
	})
	return n, nil
}

// discard returns the record with the times in the future replaced by r.Earlier. That is safe: the repairs that recorded
// the wrong times did synchronize the replicas, and they did so later than r.Earlier.
func (r RepairRecord) discard(now int64) RepairRecord {
	if r.Earlier > now {
		r.Earlier = 0
	}
	if r.Since > latestPlausible(now) {
		r.Since = neverRepaired
	}
	// The replicas may have deleted the Paxos state up to the removed times. If PaxosFloorAt lost those times, they
	// would accept ballots below rounds that they no longer remember.
	r.Discarded = r.Discarded.Max(r.Times.LaterThan(now))
	times := r.Times.Replace(now, r.Earlier)
	r.Released = r.Released.Replace(latestPlausible(now), r.Earlier)
	if r.Released.Equal(times) {
		r.Released = times // to share the memory
	}
	return r.with(times, r.Since)
}

// supersedesDiscarded reports whether there are discarded times, and every token has a valid time that is at least as
// late. Dropping them earlier would lower PaxosFloorAt below rounds whose state the replicas have deleted.
func (r *RepairRecord) supersedesDiscarded() bool {
	return len(r.Discarded.Steps) > 0 && r.Discarded.Most() <= r.Times.Least(token.Whole())
}

// PaxosFloorAt returns a time, in seconds, such that all Paxos rounds for the token with an earlier ballot are
// finished. It usually equals RepairedAt, but it does not go back when DiscardRepairTimes removes a time. Even a repair
// with a wrong clock finishes all rounds with ballots before its time, and the replicas then delete the state of those
// rounds.
func (s *State) PaxosFloorAt(table schema.TableID, t token.Token) int64 {
	r := s.repairRecord(table)
	return max(r.Times.At(t), r.Discarded.At(t))
}
