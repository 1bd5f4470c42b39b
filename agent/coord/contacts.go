package coord

import (
	"bytes"
	"slices"

	"helenus"
	"helenus/internal/ring"
)

// contacts are the live replicas that a read may use, in order of preference. The read starts with the first blockFor
// of them, and keeps the others as spares for failures and speculative retries.
type contacts struct {
	nodes    []*ring.Node
	blockFor int // how many must respond
}

// chooseContacts selects and orders the replicas for a consistency level. It returns Unavailable if too few are alive.
func (c *Coordinator) chooseContacts(
	to *contacts, p *ring.Placement, replicas []*ring.Node, cl helenus.Consistency,
) error {
	local := c.opts.Datacenter
	to.nodes, to.blockFor = to.nodes[:0], ring.BlockFor(cl, p.Strategy, local)
	if err := ring.CheckLive(cl, p.Strategy, local, replicas, to.blockFor, c.alive); err != nil {
		return err
	}
	for _, n := range replicas {
		// A read counts responses without regard to their datacenter. At a local level, a remote spare would complete a
		// quorum that need not overlap with the local quorum of a write.
		if c.alive(n) && (!cl.IsLocal() || n.Datacenter == local) {
			to.nodes = append(to.nodes, n)
		}
	}
	c.sortByProximity(to.nodes)
	// The nearest blockFor replicas may all be in a few datacenters, and would then not include a quorum of each.
	if network, ok := p.Strategy.(*ring.Network); ok && cl == helenus.EachQuorum {
		to.nodes = quorumOfEach(to.nodes, network)
	}
	return nil
}

// preferOthersTo moves the given replicas to the end, where they remain as spares. The others keep their order.
func (c *contacts) preferOthersTo(slow []*ring.Node) {
	for _, n := range slow {
		if i := slices.Index(c.nodes, n); i >= 0 {
			c.nodes = append(slices.Delete(c.nodes, i, i+1), n)
		}
	}
}

// sortByProximity sorts nodes so that the nearest come first. Unhealthy nodes come last among the local nodes, and
// among the remote ones: they may not respond, or may reject the write of a read repair.
func (c *Coordinator) sortByProximity(nodes []*ring.Node) {
	if len(nodes) < 2 {
		return
	}
	c.sortByDistance(nodes)
	if !slices.ContainsFunc(nodes, func(n *ring.Node) bool { return !c.healthy(n) }) {
		return
	}
	rank := func(n *ring.Node) (rank int) {
		if n.Datacenter != c.opts.Datacenter {
			rank += 2
		}
		if !c.healthy(n) {
			rank++
		}
		return rank
	}
	slices.SortStableFunc(nodes, func(a, b *ring.Node) int { return rank(a) - rank(b) })
}

func (c *Coordinator) sortByDistance(nodes []*ring.Node) {
	if c.opts.Proximity != nil {
		c.opts.Proximity.Sort(nodes)
		return
	}
	self, local := c.opts.Self, c.opts.Datacenter
	slices.SortFunc(nodes, func(a, b *ring.Node) int {
		for _, better := range [...][2]bool{{a.HostID == self, b.HostID == self},
			{a.Datacenter == local, b.Datacenter == local}} {
			if better[0] != better[1] {
				if better[0] {
					return -1
				}
				return 1
			}
		}
		return bytes.Compare(a.HostID[:], b.HostID[:])
	})
}

// contains reports whether the nodes include one with this id.
func contains(nodes []*ring.Node, id helenus.HostID) bool {
	for _, n := range nodes {
		if n.HostID == id {
			return true
		}
	}
	return false
}

// quorumOfEach chooses the replicas for EACH_QUORUM. From each datacenter it keeps just enough nodes for a quorum, in
// order of preference. No spares remain, so every returned node must respond.
func quorumOfEach(nodes []*ring.Node, s *ring.Network) []*ring.Node {
	kept := nodes[:0]
	for _, n := range nodes {
		have := 0
		for _, k := range kept {
			if k.Datacenter == n.Datacenter {
				have++
			}
		}
		if have < s.FactorIn(n.Datacenter)/2+1 {
			kept = append(kept, n)
		}
	}
	return kept
}

// intersect finds the replicas that a and b, the contacts of two adjacent ranges, have in common. It stores them in its
// first argument. It reports whether those replicas should serve both ranges in one request. They should not if they
// are too few for the consistency level, or if the merged request would go to another datacenter although separate
// requests would not.
func (c *Coordinator) intersect(to, a, b *contacts, p *ring.Placement, cl helenus.Consistency) bool {
	to.nodes, to.blockFor = to.nodes[:0], a.blockFor
	for _, n := range a.nodes {
		if slices.Contains(b.nodes, n) {
			to.nodes = append(to.nodes, n)
		}
	}
	if ring.CheckLive(cl, p.Strategy, c.opts.Datacenter, to.nodes, to.blockFor, c.alive) != nil {
		return false
	}
	return !c.usesRemoteDatacenter(to) || c.usesRemoteDatacenter(a) || c.usesRemoteDatacenter(b)
}

// usesRemoteDatacenter reports whether the initial requests would include another datacenter.
func (c *Coordinator) usesRemoteDatacenter(who *contacts) bool {
	for _, n := range who.nodes[:min(who.blockFor, len(who.nodes))] {
		if n.Datacenter != c.opts.Datacenter {
			return true
		}
	}
	return false
}

// isOnlySelf reports whether the read needs just one replica, and the preferred replica is this node.
func (c *Coordinator) isOnlySelf(who *contacts) bool {
	return who.blockFor == 1 && len(who.nodes) > 0 && who.nodes[0].HostID == c.opts.Self
}
