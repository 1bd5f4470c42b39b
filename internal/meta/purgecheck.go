package meta

import (
	"fmt"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// The checks in this file share no logic with the decisions that they verify, on purpose; see internal/assert/doc.go.

// CheckHorizon verifies that a purge horizon, as returned by Horizon for the same time, allows no more than the table's
// options, loads and repair times do.
func (p PurgePolicy) CheckHorizon(now int64, horizon token.Times) error {
	s, t := p.state, p.table
	mode := t.Options.GCMode()
	grace := int64(t.Options.GCGraceSeconds)
	latest := now - grace
	switch {
	case t.Staged, mode == schema.GCLoading, mode == schema.GCDisabled:
		latest = 0
	case mode == schema.GCImmediate:
		latest = now
	}

	for _, l := range p.record().Running {
		latest = min(latest, l.Cap)
	}
	for _, c := range p.record().Caps {
		latest = min(latest, c.Before)
	}

	waitsForRepair := mode == schema.GCRepair || (mode == "" && grace > 0)
	needsRepair := waitsForRepair && !IsSystemKeyspace(t.Keyspace) && s.hasSeveralCopies(t.Keyspace)
	repaired := s.RepairedTimes(t.ID)
	if discarded := s.repairRecord(t.ID).Discarded; len(discarded.Steps) > 0 {
		repaired = repaired.Max(discarded) // a time that was only slightly ahead still allows purging
	}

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

// IsDispensable reports whether there is a reason to drop a late write to a token: a repair or a horizon has passed it,
// or it is older than the table's gc_grace_seconds or the lifetime, in seconds, with which it was stored.
func (p PurgePolicy) IsDispensable(at token.Token, began WriteStart, lifetime, nowMillis int64) bool {
	if int64(began.Epoch) < p.state.repairRecord(p.id).Cutoffs.At(at) {
		return true
	}
	for _, a := range p.record().Earlier {
		if a.ByAge && began.Millis < 1000*a.Limit {
			return true
		}
	}
	return !p.WaitsForRepair() && began.Millis+1000*min(lifetime, p.grace()) <= nowMillis
}

// hasSeveralCopies reports whether a keyspace has a replication factor above 1, and enough nodes for a second replica.
// Every token has as many replicas as any other.
func (s *State) hasSeveralCopies(keyspace string) bool {
	p := s.Placement(keyspace)
	return p != nil && p.Strategy.Factor() > 1 && len(p.Replicas(token.Token{})) > 1
}
