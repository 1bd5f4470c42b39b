package meta

import (
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// UnverifiedView is a materialized view whose table has lost a replica's data. A write that only that replica had may
// still be in the view, and no later write or repair would remove it. The record stays until agent/views has compared
// the view with its table.
type UnverifiedView struct {
	View schema.TableID
	Lost Epoch // of the latest loss
}

// ViewVerified records that a view was compared with its table after the loss in epoch Lost. It has no effect after
// another loss, whose rows the comparison may have passed.
type ViewVerified UnverifiedView

// Kind implements Change.
func (ViewVerified) Kind() string { return "view_verified" }

func (ViewVerified) minLevel() Level { return Level5 }

func (v ViewVerified) apply(s *State) (*State, error) {
	i := slices.Index(s.UnverifiedViews, UnverifiedView(v))
	if i < 0 {
		return s, nil
	}
	n := s.clone()
	n.UnverifiedViews = slices.Concat(s.UnverifiedViews[:i], s.UnverifiedViews[i+1:])
	return n, nil
}

// UnverifiedLoss returns the epoch of the latest loss after which a view has not been verified, or 0.
func (s *State) UnverifiedLoss(view schema.TableID) Epoch {
	if i := slices.IndexFunc(s.UnverifiedViews, func(u UnverifiedView) bool { return u.View == view }); i >= 0 {
		return s.UnverifiedViews[i].Lost
	}
	return 0
}

// AwaitsRepairAfterLoss reports whether the comparison of an unverified view waits for repairs of t, which is that view
// or its table.
//
// A hint may still bring a write of the lost replica to the table, and the view would hide that write for good if the
// comparison had removed its row before. So the cutoffs must have passed the loss: no earlier write can arrive then.
func (s *State) AwaitsRepairAfterLoss(t *schema.Table) bool {
	if len(s.UnverifiedViews) == 0 {
		return false
	}
	lost := s.UnverifiedLoss(t.ID)
	for _, view := range s.Schema.ViewsOf(t) {
		lost = max(lost, s.UnverifiedLoss(view.ID))
	}

	// A table with one replica is not repaired. The writes that this replica has stored have no hints.
	hasSeveral := func(r ring.RangeReplicas) bool { return len(r.Replicas) > 1 }
	return Epoch(s.repairRecord(t.ID).Cutoffs.Least(token.Whole())) < lost &&
		slices.ContainsFunc(s.Placement(t.Keyspace).Ranges(), hasSeveral)
}

// noteLostReplica adds the views of a table to UnverifiedViews. It modifies s, which must be unpublished.
func (s *State) noteLostReplica(base *schema.Table) {
	if base == nil || s.Level < Level5 {
		return
	}
	for _, view := range s.Schema.ViewsOf(base) {
		isObsolete := func(u UnverifiedView) bool { return u.View == view.ID || s.Schema.Table(u.View) == nil }
		others := slices.DeleteFunc(slices.Clone(s.UnverifiedViews), isObsolete)
		s.UnverifiedViews = append(others, UnverifiedView{View: view.ID, Lost: s.Epoch + 1})
	}
}

// noteLostMember is noteLostReplica for all tables.
func (s *State) noteLostMember() {
	for _, ks := range s.Schema.Sorted() {
		for _, t := range ks.SortedTables() { // all members must get the same list
			s.noteLostReplica(t)
		}
	}
}

// losesData reports whether the movement ends without the data of some member, because that member is dead.
func (m *Movement) losesData() bool {
	isRemoved := func(r Relocation) bool { return len(r.Tokens) == 0 && !slices.Contains(m.Voluntary, r.Host) }
	return len(m.Lost) > 0 || slices.ContainsFunc(m.Nodes, isRemoved)
}
