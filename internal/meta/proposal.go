package meta

import "helenus"

// Proposal wraps a Change with facts that only its proposer knows. KeepingPurgeHorizon and the methods of State that
// are named like its fields create it. It is always the outermost wrapper.
type Proposal struct {
	Change
	// Planned is the epoch of the State on which the proposer has based its checks and copies, or 0. The change fails
	// if State.PlanOutdated.
	Planned Epoch
	// Second is the proposer's time in seconds since 1970, or 0. Apply computes purge horizons from it.
	Second int64
	// NameChecked is the epoch up to which the proposer has waited for the DROPs of a new table's name, or 0. The change
	// fails if a later one may have freed the name; see NameReuse.
	NameChecked Epoch
	// Authorized is the epoch of the State on which the proposer has checked a statement's permissions, or 0. The change
	// fails if State.AccessEpoch is later.
	Authorized Epoch
	// LeasesChecked is the epoch of the maintenance leases that the proposer has checked, or 0. The change fails if
	// they have changed later.
	LeasesChecked Epoch
	// VotersChecked is the group of the voters that the proposer has checked, or nil. The change fails in any other.
	VotersChecked *GroupID
}

func (p Proposal) minLevel() Level { return minLevel(p.Change) }

// proposalOf returns c if it is a Proposal, and otherwise a Proposal of c without any facts.
func proposalOf(c Change) Proposal {
	if p, ok := c.(Proposal); ok {
		return p
	}
	return Proposal{Change: c}
}

// Planned returns c as a change that relies on the replicas and the movement in s, and fails once those have changed.
func (s *State) Planned(c Change) Change {
	p := proposalOf(c)
	p.Planned = s.Epoch
	return p
}

// PlanOutdated reports whether the replicas, the phase of a movement or its lost nodes have changed since an epoch.
func (s *State) PlanOutdated(planned Epoch) bool {
	changed := max(s.ReadersEpoch, s.WritersEpoch)
	if s.Movement != nil {
		changed = max(changed, s.Movement.LostEpoch)
	}
	return changed > planned
}

var errPlanOutdated = helenus.Invalid("the topology has changed since this step was planned: check ctl movement, and " +
	"repeat the command")
