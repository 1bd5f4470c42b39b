package ring

import (
	"slices"

	"helenus/internal/token"
)

// Handover describes a range whose replicas change in a movement. From are the old replicas and To are the new ones; a
// node may be in both.
type Handover struct {
	Range    token.Range
	From, To []*Node

	fromStrategy, toStrategy Strategy
}

// Handovers lists the ranges whose replicas or quorum sizes differ between two placements. It ignores the OtherRing of
// both placements.
func Handovers(from, to *Placement) (out []Handover) {
	same := sameStrategy(from.Strategy, to.Strategy)
	for _, arc := range rangesBetween(mergeTokens(from.Topology.tokens, to.Topology.tokens)) {
		old := from.Replicas(arc.Right)
		now := to.Replicas(arc.Right)
		if len(old) > 0 && !(same && sameNodes(old, now)) {
			out = append(out, Handover{arc, old, now, from.Strategy, to.Strategy})
		}
	}
	return out
}

// Reverse returns the handover in the opposite direction.
func (h *Handover) Reverse() *Handover {
	return &Handover{h.Range, h.To, h.From, h.toStrategy, h.fromStrategy}
}

// Leaving returns the replicas that give up the range.
func (h *Handover) Leaving() []*Node { return difference(h.From, h.To) }

// Weakened returns the new replicas of each datacenter, and of all together, in which those for which has returns true
// are fewer than a quorum, and further from one than among the old replicas.
func (h *Handover) Weakened(has func(*Node) bool) (groups [][]*Node) {
	scopes := append(quorumScopes(h.toStrategy), quorumScope{all: true, factor: h.toStrategy.Factor()})
	for _, scope := range scopes {
		oldFactor := h.fromStrategy.Factor()
		if !scope.all {
			oldFactor = h.fromStrategy.FactorIn(scope.dc)
		}
		lackedBefore := 0
		if old := scope.nodesIn(h.From); len(old) > 0 {
			lackedBefore = max(0, quorum(oldFactor)-count(old, has))
		}
		if now := scope.nodesIn(h.To); quorum(scope.factor)-count(now, has) > lackedBefore {
			groups = append(groups, now)
		}
	}
	return groups
}

// CoveredBy reports whether a movement can proceed with only some of the old replicas, those for which has returns
// true. It is used when the others are down. The selected replicas must guarantee two things:
//   - Merging their data gives a new replica every write that a quorum read on the new ring must see.
//   - Once they refuse requests that were planned on the old ring, no such request can succeed in a way that
//     contradicts a request on the new ring.
//
// Both hold if the selected replicas intersect every local quorum of every datacenter. A datacenter in which nothing
// moves is a special case. Its local quorums are the same in both rings, so it matters only to QUORUM and SERIAL, which
// count replicas across datacenters. docs/design/movement.md explains when those two levels are safe without that
// datacenter.
func (h *Handover) CoveredBy(has func(*Node) bool) bool {
	// short is set if some unchanged datacenter has too few selected replicas. unreachable counts the replicas in the
	// datacenters that have none at all.
	short, unreachable := false, 0
	for _, g := range quorumGroups(h.fromStrategy, h.From) {
		n := count(g.Nodes, has)
		if n >= g.Count {
			continue
		}
		if !h.unchanged(g) {
			return false
		}
		short = true
		if n == 0 {
			unreachable += len(g.Nodes)
		}
	}

	factor := h.fromStrategy.Factor()
	present := count(h.From, has)
	if !short || present >= quorum(factor) {
		return true
	}
	if !sameStrategy(h.fromStrategy, h.toStrategy) || len(h.From) != len(h.To) {
		return false
	}

	leaving := h.Leaving()
	missing, missingLeavers := len(h.From)-present, len(leaving)-count(leaving, has)
	switch {
	// None of the missing nodes leaves, so any quorum among them is also a quorum of the new replicas.
	case missingLeavers == 0:
		return true
	case len(h.From) < factor:
		return false
	case missing < quorum(factor):
		return true
	}

	// The missing nodes could form a quorum by themselves. That is safe in one case: they are a single leaving replica
	// plus whole datacenters that hold exactly half of the replicas, as when one of two equal datacenters is down.
	// Every quorum then includes a node of those datacenters, and no later movement can drop a write that all their
	// nodes have.
	return missing == unreachable+1 && 2*unreachable == factor
}

// KeptBy reports whether the leaving replicas may delete their data although only some of the new replicas, those for
// which has returns true, are available. The selected replicas must together hold every write that a quorum of the new
// replicas has acknowledged. This is stricter than Reverse().CoveredBy, which allows the only copies of a write to be
// in a datacenter that is down.
func (h *Handover) KeptBy(has func(*Node) bool) bool {
	return h.Reverse().CoveredBy(has) && len(h.To)-count(h.To, has) < quorum(h.toStrategy.Factor())
}

// unchanged reports whether the datacenter of g has the same replicas and replication factor before and after the
// handover. It always reports false if some other datacenter gets its first replicas, because those replicas must copy
// from every existing datacenter.
func (h *Handover) unchanged(g QuorumGroup) bool {
	from, wasNetwork := h.fromStrategy.(*Network)
	to, isNetwork := h.toStrategy.(*Network)
	isFirst := func(n *Node) bool { return len(quorumScope{dc: n.Datacenter}.nodesIn(h.From)) == 0 }
	if !wasNetwork || !isNetwork || slices.ContainsFunc(h.To, isFirst) {
		return false
	}
	dc := g.Nodes[0].Datacenter
	return from.FactorIn(dc) == to.FactorIn(dc) && sameNodes(g.Nodes, quorumScope{dc: dc}.nodesIn(h.To))
}

func count(nodes []*Node, match func(*Node) bool) (n int) {
	for _, node := range nodes {
		if match(node) {
			n++
		}
	}
	return n
}
