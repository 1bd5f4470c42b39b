package meta

import (
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// BaseRepair limits the purging of a materialized view. A replica of the base table that has missed a write can send
// the replaced row to the view at any time, until the table is repaired. The view must keep its tombstone until then,
// and until those updates have arrived. See store/matview/doc.go.
//
// All times are in seconds since 1970.
type BaseRepair struct {
	View schema.TableID
	// Settled is a repair time of the whole base table. The view accepts no update that was derived before those
	// repairs had ended.
	Settled int64
	// Pending is a later such time, or 0. Its repairs had ended by NotedAt, so it is settled once the repair times of
	// the view have passed that.
	Pending, NotedAt int64
}

func (s *State) findBaseRepair(view schema.TableID) (int, bool) {
	return slices.BinarySearchFunc(s.BaseRepairs, view,
		func(b BaseRepair, id schema.TableID) int { return compareTables(b.View, id) })
}

// baseRepairedBefore returns the Unix second before which the repairs of its base table allow a view to purge
// tombstones. It is Never for other tables.
func (p PurgePolicy) baseRepairedBefore() int64 {
	if p.table.View == nil {
		return Never
	}
	var settled int64
	if i, ok := p.state.findBaseRepair(p.id); ok {
		settled = p.state.BaseRepairs[i].Settled
	}
	return settled - PurgeMargin
}

// noteBaseRepair records how far the base table has been repaired when a repair of t begins, if t is a view. now is the
// time of that repair. It modifies s, which must be unpublished.
func (s *State) noteBaseRepair(t *schema.Table, now int64) {
	if t.View == nil {
		return
	}
	var was BaseRepair
	i, found := s.findBaseRepair(t.ID)
	if found {
		was = s.BaseRepairs[i]
	}
	// A time that is replaced at every repair would never be settled. Nor would one that a wrong clock has noted.
	if was.Pending != 0 && was.NotedAt <= now+PurgeMargin {
		return
	}
	repaired := s.RepairedSince(t.View.Base, token.Whole())
	// A repair with a silent member leaves late writes to the base table possible. A replica that misses such a write
	// could send the replaced row after the view has purged its tombstone.
	if s.Level >= Level5 {
		repaired = min(repaired, s.ReleasedTimes(t.View.Base).Least(token.Whole()))
	}
	if repaired <= was.Settled {
		return
	}
	s.BaseRepairs = slices.Clone(s.BaseRepairs)
	if !found {
		s.BaseRepairs = slices.Insert(s.BaseRepairs, i, was)
	}
	s.BaseRepairs[i] = BaseRepair{View: t.ID, Settled: was.Settled, Pending: repaired, NotedAt: now}
}

// settleBaseRepair is called when a table has got new released times. It modifies s, which must be unpublished.
func (s *State) settleBaseRepair(id schema.TableID, times token.Times) {
	i, ok := s.findBaseRepair(id)
	if !ok {
		return
	}
	// Without the margin, a stale update from a node whose clock is ahead would still be accepted.
	if b := s.BaseRepairs[i]; b.Pending != 0 && times.Least(token.Whole()) > b.NotedAt+PurgeMargin {
		s.BaseRepairs = slices.Clone(s.BaseRepairs)
		s.BaseRepairs[i] = BaseRepair{View: id, Settled: b.Pending}
	}
}

// forgetBaseRepairs removes the matching records. It modifies s, which must be unpublished.
func (s *State) forgetBaseRepairs(match func(BaseRepair) bool) {
	if slices.ContainsFunc(s.BaseRepairs, match) {
		s.BaseRepairs = without(s.BaseRepairs, match)
	}
}
