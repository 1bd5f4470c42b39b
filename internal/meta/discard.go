package meta

import (
	"cmp"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// A successful repair records a time before which all replicas are known to have all writes. If clocks were ahead
// during the repair, that time is in the future, and the record makes a claim about writes that have not happened yet.
// Nodes cannot simply ignore such a time, because it would look valid once the clock has caught up with it.
// DiscardRepairTimes therefore removes it from the metadata. See docs/design/clocks.md.

// Discard records repair times that DiscardRepairTimes has removed after they may have released tombstones. They still
// apply to the Paxos rounds from before their repairs, and to late writes without an epoch. It needs Level3.
type Discard struct {
	Times token.Times // in Unix seconds; 0 for the tokens that have kept their time
	// RepairedIn is RepairWatermark.RepairedIn at the discard. If that was unknown, it is the epoch of the discard.
	RepairedIn Epoch
	At         int64 // DiscardRepairTimes.After
}

// DiscardRepairTimes removes the recorded repair times that are later than After. It also cancels every running repair
// that would record such a time, or that includes a table whose times were removed.
type DiscardRepairTimes struct {
	After int64 // the proposer's time, in seconds since 1970
}

// Kind implements Change.
func (DiscardRepairTimes) Kind() string { return "discard_repair_times" }

func (c DiscardRepairTimes) apply(s *State) (*State, error) {
	if s.LatestRepairTime() <= c.After {
		return s, nil
	}
	n := s.clone()
	if s.Level >= Level3 {
		n.DiscardEpoch = s.Epoch + 1
	}
	n.Watermarks = make([]RepairWatermark, 0, len(s.Watermarks))
	affected := map[schema.TableID]bool{}
	for _, p := range s.Watermarks {
		if p.latest > c.After {
			if s.Level >= Level3 && p.purges() {
				d := Discard{p.Times.LaterThan(c.After), cmp.Or(p.RepairedIn, n.DiscardEpoch), c.After}
				p.Discards = append(slices.Clone(p.Discards), d)
			}
			p, affected[p.Table] = p.discard(c.After), true
		}
		n.Watermarks = append(n.Watermarks, p)
	}
	for _, p := range s.Watermarks {
		if t := s.Schema.Table(p.Table); t != nil && affected[p.Table] && s.Level >= Level3 {
			n.keepLoadRules(s, t, c.After)
		}
	}
	n.Fences = nil
	for _, f := range s.Fences {
		if f.Second <= c.After {
			n.Fences = append(n.Fences, f)
		}
	}
	n.forgetBaseRepairs(func(b BaseRepair) bool { return max(b.Settled, b.Pending) > c.After })
	// Cancel the affected repairs, because the set of purgeable tombstones must not change during a repair.
	n.Repairs = slices.DeleteFunc(slices.Clone(s.Repairs), func(r Repair) bool {
		return max(r.Before, r.Fence.Second) > c.After ||
			slices.ContainsFunc(r.Tables, func(id schema.TableID) bool { return affected[id] })
	})
	return n, nil
}

// keepLoadRules updates the TableLoads of a table that has lost repair times since old. It modifies s, the unpublished
// successor of old.
func (s *State) keepLoadRules(old *State, t *schema.Table, now int64) {
	// Nodes with the wrong clock may have purged up to the removed times, so the age check must not go back with them.
	l := old.loadsAsOf(t, now)
	if old.LoadsOf(t.ID) == nil {
		if l.ImportableFrom == 0 {
			return
		}
		l.Resumed = true
	}
	// A repair that overlapped a load may have resumed purging, because its wrong time was after the grace period.
	if l.Until > 0 && s.GCMode(t) == schema.GCRepair && s.RepairedSince(t.ID, token.Whole()) <= l.Until {
		l.Resumed = false
	}
	s.setLoads(l)
}

// discard returns the watermark with every time later than the argument after replaced by p.Earlier.
//
// Using p.Earlier is safe: the repairs that recorded the wrong times did synchronize the replicas, and they did so
// later than p.Earlier. Using 0 would not be safe. Replicas would then accept very old hints and backups, which may
// contain rows whose tombstones have already been purged.
func (p RepairWatermark) discard(after int64) RepairWatermark {
	if p.Earlier > after {
		p.Earlier = 0
	}
	if p.Since > after {
		p.Since = neverRepaired
	}
	// The replicas may have deleted the Paxos state up to the removed times. If PaxosFloorAt lost those times, they
	// would accept ballots below rounds that they no longer remember.
	p.Discarded = p.Discarded.Max(p.Times.LaterThan(after))
	times := p.Times.Replace(after, p.Earlier)
	// Neither list has a Plus or a limit, so their minimum may be stored.
	p.Released = p.Released.Replace(after, p.Earlier).Min(times)
	if p.Released.Equal(times) {
		p.Released = times // to share the memory
	}
	return p.with(times, p.Since)
}

// purgeHorizon returns the Unix second before which the discarded times may have released tombstones. now is a Unix
// second too.
func (d *Discard) purgeHorizon(now int64) int64 {
	latest := d.Times.Most()
	if latest <= now { // it may have been valid, and discarded by clocks that were behind
		return latest - PurgeMargin
	}
	return min(latest-PurgeMargin, d.At, now)
}

// supersedesDiscarded reports whether there are discarded times, and every token has a valid time that is at least as
// late. Dropping them earlier would lower PaxosFloorAt below rounds whose state the replicas have deleted.
func (p *RepairWatermark) supersedesDiscarded() bool {
	if len(p.Discards) > 0 && !p.purges() {
		return false // PurgeHorizon ignores the valid times so far
	}
	return len(p.Discarded.Steps) > 0 && p.Discarded.Most() <= p.Times.Least(token.Whole())
}

// latestBefore returns the greatest of times that is less than limit, or 0.
func latestBefore(times token.Times, limit int64) (latest int64) {
	for _, s := range times.Steps {
		if s.Time < limit {
			latest = max(latest, s.Time)
		}
	}
	return latest
}

// LatestRepairTime returns the latest time that a finished repair has recorded, a running repair will record, or one of
// Fences has, in seconds since 1970. The result can be in the future only if some node's clock is or was wrong.
func (s *State) LatestRepairTime() (latest int64) {
	for i := range s.Watermarks {
		latest = max(latest, s.Watermarks[i].latest)
	}
	for i := range s.Repairs {
		latest = max(latest, s.Repairs[i].Before)
	}
	for _, f := range s.Fences {
		latest = max(latest, f.Second)
	}
	return latest
}

// PaxosFloorAt returns a time, in seconds, such that all Paxos rounds for the token with an earlier ballot are
// finished. It usually equals RepairedAt, but it does not go back when DiscardRepairTimes removes a time. Even a repair
// with a wrong clock finishes all rounds with ballots before its time, and the replicas then delete the state of those
// rounds.
func (s *State) PaxosFloorAt(table schema.TableID, t token.Token) int64 {
	if i, ok := s.findWatermark(table); ok {
		return max(s.Watermarks[i].Times.At(t), s.Watermarks[i].Discarded.At(t))
	}
	return 0
}

// RepairedAtFor is RepairedAt for a write that was coordinated in an epoch. It includes the discarded times whose repairs
// had not ended by then.
func (s *State) RepairedAtFor(table schema.TableID, t token.Token, coordinated Epoch) int64 {
	i, ok := s.findWatermark(table)
	if !ok {
		return 0
	}
	repaired := s.Watermarks[i].Times.At(t)
	for _, d := range s.Watermarks[i].Discards {
		if coordinated < d.RepairedIn {
			repaired = max(repaired, d.Times.At(t))
		}
	}
	return repaired
}
