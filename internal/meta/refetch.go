package meta

import (
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
)

// Refetch announces that a member is about to replace its data of some tables with that of the other replicas. It
// changes no replica, but rejects earlier writes as the start of a movement does. A write that the member has already
// acknowledged is then either on its other replicas before they stream, or rejected there and sent again. See
// docs/design/recovery.md.
type Refetch struct {
	Host   helenus.HostID
	Tables []schema.TableID
}

// Kind implements Change.
func (Refetch) Kind() string { return "refetch" }

func (c Refetch) apply(s *State) (*State, error) {
	switch {
	case s.Node(c.Host) == nil:
		return nil, fmt.Errorf("meta: node %s is not a member", c.Host)
	case s.Movement != nil:
		return nil, helenus.Invalid("a node cannot recover while data moves: wait for the movement, or abort it with " +
			"ctl movement abort if it waits for this node")
	}
	n := s.clone()
	n.writersChange = true
	// A running repair may have read a write from the data that the member is about to discard. Its success would claim
	// that the member has that write.
	n.Repairs = slices.DeleteFunc(slices.Clone(s.Repairs), func(r Repair) bool {
		return slices.ContainsFunc(r.Tables, func(id schema.TableID) bool { return slices.Contains(c.Tables, id) })
	})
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
