package planner

import (
	"fmt"
	"strings"

	"helenus/balance"
)

// Growth is one stage of a growing ring.
type Growth struct {
	Nodes       int            `json:"nodes"`
	Joined      int            `json:"joined"`
	Moves       int            `json:"moves"`
	Bytes       balance.Amount `json:"bytes"`
	Worst       float64        `json:"worst_deviation"`
	MaxOverMean float64        `json:"max_over_mean"`
	Proof       string         `json:"proof"`
	Ring        *balance.Ring  `json:"-"`
}

// Simulate grows a ring to each of the sizes, and makes a plan for each stage. New nodes
// join the rack that has the fewest nodes.
func Simulate(r *balance.Ring, g balance.Goal, sizes []int) ([]Growth, error) {
	var out []Growth
	for _, size := range sizes {
		if size <= len(r.Nodes) || size > balance.NodesMax {
			return out, fmt.Errorf("balance: simulate: cannot grow to %d nodes from %d: the size must be larger, "+
				"and at most %d", size, len(r.Nodes), balance.NodesMax)
		}
		goal := g
		goal.Join = joiners(r, size-len(r.Nodes))
		goal.Leave = nil
		p, err := MakePlan(r, goal)
		if err != nil {
			return out, fmt.Errorf("balance: simulate %d nodes: %w", size, err)
		}
		for i := range p.Steps {
			if r, err = balance.Apply(r, &p.Goal, &p.Steps[i]); err != nil {
				return out, err
			}
		}
		out = append(out, Growth{len(r.Nodes), len(goal.Join), p.Summary.Moves, p.Summary.Bytes,
			p.Ownership.Stats.After.Worst, p.Ownership.Stats.After.MaxOverMean, p.Summary.Proof, r})
	}
	return out, nil
}

func joiners(r *balance.Ring, count int) (out []balance.Join) {
	type place struct{ dc, rack string }
	var order []place
	nodes := map[place]int{}
	for i := range r.Nodes {
		p := place{r.Nodes[i].DC, r.Nodes[i].Rack}
		if nodes[p] == 0 {
			order = append(order, p)
		}
		nodes[p]++
	}

	used := func(id string) bool { return r.NodeIndex(id) >= 0 }
	n := len(r.Nodes)
	for len(out) < count {
		best := order[0]
		for _, p := range order {
			if nodes[p] < nodes[best] {
				best = p
			}
		}

		nodes[best]++
		n++
		id := fmt.Sprint("node-", n)
		for used(id) {
			id = strings.Replace(id, "node-", "node-x", 1)
		}
		out = append(out, balance.Join{ID: id, DC: best.dc, Rack: best.rack})
	}
	return out
}
