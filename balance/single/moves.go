// Package single plans token moves that balance a ring of single-token nodes. balance/planner calls it.
//
// Each circle (a group of nodes that are balanced against each other) is planned as a separate problem; see problem.go.
// A balanced ring has evenly spaced tokens, but can be rotated freely, and any node can take any of its tokens. These
// choices decide how many nodes move and how much data they stream. The package uses these terms:
//
//   - A slot is a token of the balanced ring.
//   - A member is a node of the circle, identified by its index in problem.stay.
//   - A keeper is a node whose current token is a slot, so that it does not have to move.
//   - A mover is a node that needs a new token. It is assigned to a free slot, which is a slot without a keeper.
//   - A node "keeps" the data that it stores both before and after the plan. All other data must be streamed to it.
//   - A placement (balance.Placement) is a replication setting together with the keyspaces that use it.
//
// For up to twelve nodes, small.go finds the optimal plan by searching all balanced rings and all orders of moves.
// Larger circles are planned in three stages:
//
//  1. Choose the keepers. chain.go finds the largest sets of tokens that fit one evenly spaced ring; arrange.go handles
//     weights and racks.
//  2. Assign the movers to the free slots. assign.go maximizes the data that nodes keep.
//  3. Order the moves. The order matters because a node can receive data in one step and lose it in a later one.
//     order.go chooses a cheap order greedily, and anneal.go improves it.
//
// Each stage pays. On 41 rings of 18 to 1,002 nodes, plans streamed 14% more on average without annealing, 2% more
// without the auction of assign.go (up to 16%), and 2% more without the greedy order (up to 77% with weights).
//
// large.go drives these stages and computes a lower bound on the bytes streamed. combine.go merges the plans of all
// circles.
package single

import (
	"fmt"
	"slices"

	"helenus/balance"
)

// Planner makes plans for one Task.
type Planner struct{ *balance.Task }

// New returns a Planner for t. It may add a tiny tolerance to t.Goal; see allowRounding.
func New(t *balance.Task) *Planner {
	w := &Planner{t}
	w.allowRounding()
	return w
}

// Plan finds the moves that balance the ring.
func (pl *Planner) Plan() (*balance.Plan, error) {
	if pl.Settled() {
		return pl.finish(nil, solution{proof: balance.ProofExhaustive})
	}
	return pl.singleMoves()
}

// finish builds the Plan and records its proof and lower bound.
func (pl *Planner) finish(acts []balance.Action, s solution) (*balance.Plan, error) {
	p, err := pl.Task.Finish(acts, balance.Quality{Proof: s.proof, Bound: s.bound, Known: !s.noBound})
	if err == nil && s.proof == balance.ProofHeuristic && pl.Goal.Tolerance.Rat().Sign() > 0 &&
		len(pl.Model.Ring.Nodes) > sizeHuge {
		p.Warnings = append(p.Warnings, "the search was limited on this large ring: a plan with fewer moves may exist")
	}
	return p, err
}

// singleMoves plans each circle separately and merges the results.
func (pl *Planner) singleMoves() (*balance.Plan, error) {
	var ways []solution
	total := solution{proof: balance.ProofExhaustive}
	for _, c := range pl.planCircles() {
		p := newProblem(pl.Model, &pl.Goal, c, pl.Leaving)
		s := p.solve()
		if !s.found {
			return nil, &balance.Impossible{Reason: "no order of moves leads to balance in " + pl.circleName(c)}
		}
		ways = append(ways, s)
		total.bound += s.bound
		total.noBound = total.noBound || s.noBound
		total.proof = weaker(total.proof, s.proof)
	}

	group := pl.groups()
	for v, leaves := range pl.Leaving {
		// If all nodes of a rack leave, the rack is not a circle, so no circle's plan removes them.
		if leaves && group[v] < 0 {
			gone := []balance.Action{{Kind: balance.LeaveNode, Node: v, From: pl.Model.Ring.Nodes[v].Tokens}}
			ways = append(ways, solution{outcome: outcome{found: true}, steps: gone})
			total.proof, total.noBound = balance.ProofHeuristic, true
		}
	}

	lists := make([][]balance.Action, len(ways))
	for i := range ways {
		lists[i] = ways[i].steps
	}
	acts, shifted := pl.interleave(lists)
	if shifted {
		total.proof = balance.ProofHeuristic
	}

	plan, err := pl.finish(acts, total)
	if isDiskFull(err) && !shifted {
		return pl.planWithinDisks(ways, total, err)
	}

	if shifted && err == nil {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("targets are held by nodes of other datacenters or racks: "+
			"nodes move up to %d tokens past them, which counts as balanced", pl.Goal.Slack))
	}
	if err == nil && len(ways) > 1 && pl.Goal.Racks != balance.RacksIgnore && plan.Summary.RackScore > 0 {
		// The circles were planned separately, so no search has covered the way their racks alternate with each other.
		// Only the number of bytes can still be claimed to be optimal.
		plan.Summary.Proof = weaker(plan.Summary.Proof, balance.ProofBound)
	}
	return plan, err
}

// planCircles returns the circles to plan separately. These are the task's circles, with one exception: a circle in
// ModeReplicated whose racks each store one full copy of the data is split into one circle per rack, because balancing
// each rack balances the whole.
func (pl *Planner) planCircles() []balance.Circle {
	var out []balance.Circle
	for _, c := range pl.Circles {
		racks := map[int32][]int{}
		for _, v := range c.Nodes {
			racks[pl.Model.RackOf[v]] = append(racks[pl.Model.RackOf[v]], v)
		}
		if c.Mode != balance.ModeReplicated || pl.Model.ModeOf(c.Domain, len(racks), false) != balance.ModeRack {
			out = append(out, c)
			continue
		}
		for rack := range pl.Model.Racks {
			if nodes := racks[int32(rack)]; len(nodes) > 0 {
				out = append(out, balance.Circle{
					Mode:   balance.ModeRack,
					Domain: c.Domain,
					Rack:   int32(rack),
					Nodes:  nodes,
				})
			}
		}
	}
	return out
}

func (pl *Planner) circleName(c balance.Circle) string {
	name := "the ring"
	if c.Domain != balance.AllDatacenters {
		name = "datacenter " + pl.Model.DCs[c.Domain]
	}
	if c.Rack >= 0 {
		name += " rack " + pl.Model.Racks[c.Rack]
	}
	return name
}

// weaker returns whichever of two values of Summary.Proof claims less.
func weaker(a, b string) string {
	order := []string{balance.ProofExhaustive, balance.ProofBound, balance.ProofHeuristic}
	return order[max(slices.Index(order, a), slices.Index(order, b))]
}

// groups returns, for each node, the index of its circle in planCircles, or -1.
func (pl *Planner) groups() []int {
	out := make([]int, len(pl.Model.Ring.Nodes))
	for i := range out {
		out[i] = -1
	}
	for i, c := range pl.planCircles() {
		for v := range out {
			if pl.Model.InDomain(v, c.Domain) && (c.Rack < 0 || pl.Model.RackOf[v] == c.Rack) {
				out[v] = i
			}
		}
	}
	return out
}
