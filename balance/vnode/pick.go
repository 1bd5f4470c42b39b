package vnode

import (
	"math"
	"slices"

	"helenus/balance"
)

// picker holds the state of Pick, which chooses the most useful moves of a full plan when the goal allows only some of
// them.
type picker struct {
	planner *Planner
	acts    []balance.Action
	norm    int
	circles []*objective // per circle, the current and ideal sizes of its nodes
	circle  []int        // per action, its circle
	taken   map[balance.Position]bool
	gain    []float64 // per action, by how much it would reduce the weighted deviations
	// at and changed tell when an entry of gain is out of date. at[i] is the number of moves that had been picked when
	// gain[i] was computed, or -1 if it never was.
	at    []int
	nodes [][]int32 // per action, the nodes that it affects
	// changed[v] is the number of moves that had been picked when the size of node v last changed.
	changed []int
}

// pickEffort limits the work of Pick, which grows with the number of actions times the number of tokens in the ring. If
// that product is larger, Pick simply takes the first moves of the plan.
const pickEffort = 1 << 28

// Pick greedily chooses up to limit of the moves in acts, each time the one that brings nodes closest to their ideal
// shares. It minimizes the sum of the nodes' relative deviations, each raised to the power norm.
func (pl *Planner) Pick(acts []balance.Action, limit, norm int) (out []balance.Action) {
	tokens := make([][]balance.Position, len(pl.Model.Ring.Nodes))
	p := &picker{
		planner: pl,
		acts:    acts,
		norm:    norm,
		taken:   map[balance.Position]bool{},
		changed: make([]int, len(tokens)),
	}
	for v := range tokens {
		tokens[v] = pl.Model.Ring.Nodes[v].Tokens
		for _, t := range tokens[v] {
			p.taken[t] = true
		}
	}
	if len(acts)*len(p.taken) > pickEffort {
		return acts[:min(len(acts), limit)]
	}

	group := make([]int, len(tokens))
	for i := range pl.Circles {
		for _, v := range pl.Circles[i].Nodes {
			group[v] = i
		}
		p.circles = append(p.circles, pl.newObjective(&pl.Circles[i], tokens, pl.Circles[i].Nodes[0], 1))
	}
	for _, a := range acts {
		p.circle = append(p.circle, group[a.Node])
	}

	p.gain = make([]float64, len(acts))
	p.at = make([]int, len(acts))
	p.nodes = make([][]int32, len(acts))
	for i := range p.at {
		p.at[i] = -1
	}

	done := make([]bool, len(acts))
	for len(out) < min(limit, len(acts)) {
		best := -1
		for i := range acts {
			if !done[i] && p.possible(i) {
				p.updateGain(i, len(out))
				if p.gain[i] > 0 && (best < 0 || p.gain[i] > p.gain[best]) {
					best = i
				}
			}
		}
		if best < 0 {
			break
		}

		done[best] = true
		out = append(out, acts[best])
		p.circles[p.circle[best]].replay.Apply(acts[best], nil)
		delete(p.taken, acts[best].From[0])
		p.taken[acts[best].To[0]] = true
		for _, v := range p.nodes[best] {
			p.changed[v] = len(out)
		}
	}
	return out
}

// possible reports whether the action's node holds the source token and the target is free.
func (p *picker) possible(i int) bool {
	a := &p.acts[i]
	return !p.taken[a.To[0]] && slices.Contains(p.circles[p.circle[i]].replay.Tokens[a.Node], a.From[0])
}

// updateGain computes p.gain[i], unless none of the nodes that action i affects has changed since it was last computed.
// picked is the number of moves chosen so far.
func (p *picker) updateGain(i, picked int) {
	fresh := p.at[i] >= 0
	for _, v := range p.nodes[i] {
		fresh = fresh && p.changed[v] <= p.at[i]
	}
	if fresh {
		return
	}
	c, a := p.circles[p.circle[i]], p.acts[i]
	c.replay.Apply(a, nil)
	p.at[i] = picked
	p.gain[i] = 0
	p.nodes[i] = p.nodes[i][:0]
	for _, v := range c.replay.Touched {
		now := c.replay.Stored[v]
		after := now.Add(c.replay.Loss[v]).Sub(c.replay.Gain[v])
		p.gain[i] += p.deviation(c, v, after.Float()) - p.deviation(c, v, now.Float())
		p.nodes[i] = append(p.nodes[i], v)
	}
	c.replay.Apply(a.Reverse(), nil)
}

// deviation returns the relative deviation that node v would have if it stored held bytes, raised to the power p.norm.
func (p *picker) deviation(c *objective, v int32, held float64) float64 {
	if c.ideal[v] == 0 {
		return 0
	}
	return balance.Power(math.Abs(held/c.ideal[v]-1), p.norm)
}
