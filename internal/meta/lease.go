package meta

import (
	"encoding/json"

	"helenus"
)

// LeasesJob is the kind of the job whose Cursor lists the maintenance leases. agent/lifecycle/lease writes it.
const LeasesJob = "maintenance"

// LeaseOwners returns the members that may stop at any moment because they have a maintenance lease, and an owner of
// each. It decodes the leases in every call.
func (s *State) LeaseOwners() map[helenus.HostID]string {
	j := s.Job(LeasesJob)
	if j == nil {
		return nil
	}
	var leases []struct{ Host, Owner string }
	_ = json.Unmarshal([]byte(j.Cursor), &leases) // the maintenance commands report the error, and grant nothing
	byText := map[string]string{}
	for _, l := range leases {
		byText[l.Host] = l.Owner
	}
	owners := map[helenus.HostID]string{}
	for _, n := range s.Nodes {
		if owner, ok := byText[n.HostID.String()]; ok {
			owners[n.HostID] = owner
		}
	}
	return owners
}

// leasesEpoch returns the epoch of the last change of the leases. It is never 0, which a Proposal takes for no check.
func (s *State) leasesEpoch() Epoch {
	if j := s.Job(LeasesJob); j != nil {
		return j.Changed
	}
	return 1
}

// LeasesChecked returns c as a change that relies on the maintenance leases in s, and fails once those have changed.
func (s *State) LeasesChecked(c Change) Change {
	p := proposalOf(c)
	p.LeasesChecked = s.leasesEpoch()
	return p
}

// LeasesChanged reports whether a commit has failed only because of LeasesChecked. It compares texts, because the error
// may have come from another node.
func LeasesChanged(err error) bool { return err != nil && err.Error() == errLeasesUnchecked.Error() }

// VotersChecked returns c as a change that relies on the voters in s, and fails once those have changed.
func (s *State) VotersChecked(c Change) Change {
	p := proposalOf(c)
	p.VotersChecked = new(s.Group)
	return p
}

var (
	errLeasesUnchecked = helenus.Invalid("a maintenance lease has begun or ended since this change was checked: " +
		"repeat the command")
	errVotersUnchecked = helenus.Invalid("the metadata voters have changed since this change was checked: repeat the " +
		"command")
)
