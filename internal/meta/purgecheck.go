package meta

import (
	"fmt"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// CheckGCBefore verifies that a purge horizon, as returned by GCBefore for the same arguments, allows no more than the
// table's options and its repair times do. It does not use GCMode or the derived repair times, on purpose; see
// docs/design/safety.md.
func (s *State) CheckGCBefore(t *schema.Table, now int64, horizon token.Times) error {
	mode, grace := t.Options.GCMode(), int64(t.Options.GCGraceSeconds)
	latest := now - grace
	loads := s.LoadsOf(t.ID)
	isLoading := loads != nil && (len(loads.Running) > 0 || !loads.Resumed)
	switch {
	case isLoading, t.Staged, mode == schema.GCLoading, mode == schema.GCDisabled:
		latest = 0
	case mode == schema.GCImmediate:
		latest = now
	}
	waitsForRepair := mode == schema.GCRepair || (mode == "" && grace > 0)
	needsRepair := waitsForRepair && !IsSystemKeyspace(t.Keyspace) && s.hasSeveralCopies(t.Keyspace)
	repaired := s.RepairedTimes(t.ID)
	for part, time := range horizon.Parts(token.Whole()) {
		switch {
		case time <= 0: // nothing is that old
		case time > latest:
			return fmt.Errorf("the purge horizon is %d, but the table's options and loads allow only %d", time, latest)
		case needsRepair && time > repaired.Least(part)-PurgeMargin:
			return fmt.Errorf("the purge horizon is %d, but the repair time is %d", time, repaired.Least(part))
		}
	}
	return nil
}

// hasSeveralCopies reports whether a keyspace has a replication factor above 1, and enough nodes for a second replica.
// Every token has as many replicas as any other.
func (s *State) hasSeveralCopies(keyspace string) bool {
	p := s.Placement(keyspace)
	return p != nil && p.Strategy.Factor() > 1 && len(p.Replicas(token.Token{})) > 1
}
