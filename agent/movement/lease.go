package movement

import (
	"context"
	"slices"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// commitBegin commits a change that begins a movement, unless it has to wait for a maintenance lease.
//
// Leases change all the time while a large cluster is rebooted, and the caller's other checks can take seconds. So the
// leases are checked last, and again whenever they have changed before the commit.
func (m *Mover) commitBegin(ctx context.Context, c meta.Change) (*meta.State, error) {
	for {
		s := m.opts.Metadata.State()
		if err := m.BlockedByLease(s, c); err != nil {
			return nil, err
		}
		begun, err := m.opts.Metadata.Commit(ctx, s.LeasesChecked(c))
		if !meta.LeasesChanged(err) || m.awaitBriefly(ctx, meta.AtLeast(s.Epoch+1)) == nil {
			return begun, err
		}
	}
}

// BlockedByLease returns an error if a change has to wait for a maintenance lease. It ignores other reasons for a
// refusal.
func (m *Mover) BlockedByLease(s *meta.State, c meta.Change) error {
	if len(s.LeaseOwners()) == 0 {
		return nil // without computing the new ring
	}
	next, err := meta.Apply(s, c)
	if err != nil || next.Movement == s.Movement {
		return nil //nolint:nilerr // no movement would begin
	}
	return m.checkLeases(next)
}

// checkLeases returns an error if the movement that has just begun would make a quorum depend on a leased node. The
// lease was checked against the old replicas only, and its node may stop at any moment.
//
// A range that is no further from its quorum than before is no obstacle. A replacement or the removal of a dead node
// therefore never waits, even for a lease that was forgotten.
func (m *Mover) checkLeases(begun *meta.State) error {
	owners := begun.LeaseOwners()
	if len(owners) == 0 {
		return nil
	}
	isLeased := func(n *ring.Node) bool { return owners[n.HostID] != "" }
	remains := func(n *ring.Node) bool {
		works := m.opts.Members.Alive(n.HostID) && !m.opts.Members.Impaired(n.HostID)
		isAvailable := works || isPreviewHost(n.HostID)
		return isAvailable && !isLeased(n)
	}
	seen := map[*ring.Placement]bool{}
	for _, ks := range begun.Schema.Sorted() {
		p := begun.Placement(ks.Name)
		if p.OtherRing() == nil || !hasTables(ks) || seen[p] {
			continue
		}
		seen[p] = true
		for _, h := range ring.Handovers(direction(begun, p)) {
			replicas := slices.Concat(h.Weakened(remains)...)
			if at := slices.IndexFunc(replicas, isLeased); at >= 0 {
				return errLeased(begun.Node(replicas[at].HostID), owners[replicas[at].HostID], ks.Name)
			}
		}
	}
	return nil
}

func errLeased(n *meta.Node, owner, keyspace string) error {
	return helenus.Invalid("node %s is leased to %s and may stop, but a quorum of keyspace %s would depend on it: "+
		"wait for that maintenance, or end it if it was abandoned (ctl maintenance end %[1]s --force)",
		n.Broadcast.Addr(), owner, keyspace)
}
