package meta

import (
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// A successful repair records a time before which all replicas are known to have all writes. If clocks were ahead
// during the repair, that time is in the future, and the record makes a claim about writes that have not happened yet.
// Nodes cannot simply ignore such a time, because it would look valid once the clock has caught up with it.
// DiscardRepairTimes therefore removes it from the metadata. See docs/design/clocks.md.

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
	n.Watermarks = make([]RepairWatermark, 0, len(s.Watermarks))
	affected := map[schema.TableID]bool{}
	for _, p := range s.Watermarks {
		if p.latest > c.After {
			if s.Level >= Level3 {
				p.noteDiscard(c.After)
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
	n.forgetBaseRepairs(func(b BaseRepair) bool { return max(b.Settled, b.Pending) > c.After })
	// Cancel the affected repairs, because the set of purgeable tombstones must not change during a repair.
	n.Repairs = slices.DeleteFunc(slices.Clone(s.Repairs), func(r Repair) bool {
		return r.Before > c.After || slices.ContainsFunc(r.Tables, func(id schema.TableID) bool { return affected[id] })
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
	return p.with(p.Times.Replace(after, p.Earlier), p.Since)
}

// discardDelay is the seconds that a discard may follow the correction of the clocks without costing the hints of the
// writes in between. A repair takes longer, so the writes from before a wrong repair time are older still.
const discardDelay = 10

// noteDiscard records that the times after now are about to be discarded. now is a Unix second.
func (p *RepairWatermark) noteDiscard(now int64) {
	// An earlier discard may have reset Since, although the table has purged.
	if p.purges() || len(p.DiscardedAt.Steps) > 0 {
		p.DiscardedAt = p.DiscardedAt.Max(p.Times.LaterThan(now).Replace(0, max(1, now-discardDelay)))
		p.DiscardedLatest = append(slices.Clone(p.DiscardedLatest), p.latest)
	}
}

// discardedHorizon returns the Unix second before which a discarded repair time may have released tombstones of t, as
// far as that second has passed. discarded and at are entries of Discarded and DiscardedAt.
//
// If clocks were ahead, they may have purged any tombstone from before the discard. If they were behind, the time was
// valid, and has released tombstones as usual. Nothing tells the two apart, so the result allows for both.
func (p *RepairWatermark) discardedHorizon(t *schema.Table, discarded, at, now int64) int64 {
	if at == 0 {
		return 0
	}
	horizon := now - purgeDelay(t)
	if at <= now { // otherwise clocks are behind now, and all new writes would be before the horizon
		horizon = max(horizon, at)
	}
	// A time that the clock has reached may have been valid all along. The grace period does not cover all that it has
	// released, because that option may have been lower, or clocks ahead. A view needs no such rule: all members report
	// to its repairs, so none has an update from before a valid time.
	for _, time := range p.DiscardedLatest {
		if time <= now && t.View == nil {
			horizon = max(horizon, time-PurgeMargin)
		}
	}
	return min(horizon, discarded-PurgeMargin)
}

// mayPrecedeDiscarded reports whether a discarded repair time may have released a tombstone that deletes a late write.
// began and now are in seconds since 1970.
func (p *RepairWatermark) mayPrecedeDiscarded(t *schema.Table, tok token.Token, began, now int64) bool {
	discarded, at := p.Discarded.At(tok), p.DiscardedAt.At(tok)
	if at != 0 && began > now+PurgeMargin { // the write has the same clock as the discarded time
		return began < discarded-PurgeMargin
	}
	return at != 0 && began < p.discardedHorizon(t, discarded, at, now)
}

// supersedesDiscarded reports whether there are discarded times, and every token has a valid time that is at least as
// late. Dropping them earlier would lower PaxosFloorAt below rounds whose state the replicas have deleted.
func (p *RepairWatermark) supersedesDiscarded() bool {
	if len(p.DiscardedAt.Steps) > 0 && !p.purges() {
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

// LatestRepairTime returns the latest time that any finished repair has recorded or any running repair will record, in
// seconds since 1970. The result can be in the future only if some node's clock is or was wrong.
func (s *State) LatestRepairTime() (latest int64) {
	for i := range s.Watermarks {
		latest = max(latest, s.Watermarks[i].latest)
	}
	for i := range s.Repairs {
		latest = max(latest, s.Repairs[i].Before)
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

// PaxosRepairedBefore returns a time such that a repair has seen the earlier cells of a Paxos round, and may have
// released their tombstones. It returns 0 if there is none. written is the time of the round's own write. All times are
// in Unix seconds.
//
// A discarded time counts too, and so does one that is about to be discarded. They cover only the cells from before the
// discard, because the clocks may show earlier times again afterwards.
func (s *State) PaxosRepairedBefore(table schema.TableID, t token.Token, written, now int64) int64 {
	i, ok := s.findWatermark(table)
	if !ok {
		return 0
	}
	covered := func(repaired, limit int64) int64 {
		// If the round's own write is that old, it has another clock than the repair, which may not have seen it.
		if written < repaired-PurgeMargin {
			return 0
		}
		return min(repaired-PurgeMargin, limit)
	}
	p := &s.Watermarks[i]
	return max(0, covered(p.Times.At(t), now-discardDelay), covered(p.Discarded.At(t), p.DiscardedAt.At(t)))
}
