package meta

import (
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// Refetch announces that a member is about to replace its data in some ranges of a table with the data of the other
// replicas. It changes no replica, but rejects earlier writes to the table as the start of a movement does. A write
// that the member has already acknowledged is then either on its other replicas before they stream, or rejected there
// and sent again. See docs/design/recovery.md.
type Refetch struct {
	Host   helenus.HostID
	Table  schema.TableID
	Ranges []token.Range // they may be wider than what is replaced
}

// TableRefetch is the epoch of a table's last Refetch.
type TableRefetch struct {
	Table schema.TableID
	Epoch Epoch
}

// RefetchEpoch returns the epoch of a table's last Refetch, or 0 if that precedes WritersEpoch. A replica refuses the
// table's writes from before it, unless they belong to a repair.
func (s *State) RefetchEpoch(table schema.TableID) Epoch {
	for _, r := range s.Refetches {
		if r.Table == table && r.Epoch > s.WritersEpoch {
			return r.Epoch
		}
	}
	return 0
}

// HasRefetchSince reports whether any table may have a RefetchEpoch after the given epoch.
func (s *State) HasRefetchSince(e Epoch) bool {
	return len(s.Refetches) > 0 && s.Refetches[len(s.Refetches)-1].Epoch > e
}

// ErrRefetchWhileMoving rejects a Refetch during a movement.
var ErrRefetchWhileMoving = helenus.Invalid("a node cannot recover while data moves: wait for the movement, or " +
	"abort it with ctl movement abort")

// Kind implements Change.
func (Refetch) Kind() string { return "refetch" }

func (re Refetch) apply(s *State) (*State, error) {
	switch {
	case s.Node(re.Host) == nil:
		return nil, fmt.Errorf("meta: node %s is not a member", re.Host)
	case s.Movement != nil:
		return nil, ErrRefetchWhileMoving
	}
	n := s.clone()
	n.Refetches = slices.DeleteFunc(slices.Clone(s.Refetches), func(r TableRefetch) bool {
		return r.Table == re.Table || r.Epoch < s.WritersEpoch || s.Retired(r.Table)
	})
	n.Refetches = append(n.Refetches, TableRefetch{re.Table, s.Epoch + 1})
	// A running repair may have read a write from the data that the member is about to discard. Its success would claim
	// that the member has that write.
	n.Repairs = slices.DeleteFunc(slices.Clone(s.Repairs), func(r Repair) bool {
		return slices.Contains(r.Tables, re.Table) && len(token.Intersection(r.Ranges, re.Ranges)) > 0
	})
	n.noteLostReplica(s.Schema.Table(re.Table))
	return n, nil
}

// LatestRepair returns the latest repair time of a table that is recorded, or that a running repair may record, in
// seconds since 1970. A later one can only come from a repair that has not begun yet.
func (s *State) LatestRepair(table schema.TableID) int64 {
	latest := s.repairRecord(table).latest
	for _, r := range s.Repairs {
		if slices.Contains(r.Tables, table) {
			latest = max(latest, r.Before)
		}
	}
	return latest
}
