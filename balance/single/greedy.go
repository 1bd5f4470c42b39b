package single

import (
	"cmp"
	"math"
	"slices"

	"helenus/balance"
)

// arcEnd is a token during the greedy search, together with the range that ends at it.
type arcEnd struct {
	at    balance.Position
	y     balance.Position // the token's coordinate on the circle's axis
	node  int
	ideal float64 // the width that the range should have, in axis coordinates
}

// proposal is the best next move in one circle: the token with index end moves to the position to. gain is the amount
// by which the move reduces the sum of the weighted deviations.
type proposal struct {
	end  int
	to   balance.Position
	gain float64
}

// Greedy is for goals that allow too few moves for full balance. It chooses up to limit moves, each time the one that
// brings the ranges closest to their ideal sizes. A move either centers a token between its neighbors, or takes a token
// from between two small ranges and uses it to split a large one. The moves minimize the sum of the ranges' relative
// deviations, each raised to the power norm.
func (pl *Planner) Greedy(limit, norm int) (out []balance.Action) {
	circles := pl.planCircles()
	axes := make([]axis, len(circles))
	ends, next := make([][]arcEnd, len(circles)), make([]proposal, len(circles))
	for i := range circles {
		c, a := &circles[i], &axes[i]
		*a = newAxis(pl.Model, c)
		weights := 0.0
		for _, v := range c.Nodes {
			weights += float64(pl.Model.Ring.Nodes[v].Weight.Value())
		}
		for _, v := range c.Nodes {
			n := &pl.Model.Ring.Nodes[v]
			ideal := a.size.Float() * float64(n.Weight.Value()) / weights / float64(len(n.Tokens))
			for _, t := range n.Tokens {
				ends[i] = append(ends[i], arcEnd{t, a.coordinate(t), v, ideal})
			}
		}
		next[i] = propose(a, ends[i], norm)
	}

	op := balance.MoveNode
	if pl.Vnodes {
		op = balance.MoveToken
	}

	for len(out) < limit {
		best := 0
		for i := range next {
			if next[i].gain > next[best].gain {
				best = i
			}
		}

		move := next[best]
		if move.gain <= 0 {
			break
		}
		if pl.taken(move.to, out) {
			next[best].gain = 0
			continue
		}

		e := &ends[best][move.end]
		out = append(out, balance.Action{
			Kind: op,
			Node: e.node,
			From: []balance.Position{e.at},
			To:   []balance.Position{move.to},
		})
		e.at, e.y = move.to, axes[best].coordinate(move.to)
		next[best] = propose(&axes[best], ends[best], norm)
	}
	return out
}

func (pl *Planner) taken(p balance.Position, acts []balance.Action) bool {
	held := false
	for v := range pl.Model.Ring.Nodes {
		held = held || slices.Contains(pl.Model.Ring.Nodes[v].Tokens, p)
	}
	for _, a := range acts {
		if a.From[0] == p {
			held = false
		}
		if a.To[0] == p {
			held = true
		}
	}
	return held
}

// greedyWidth limits the search for a move across the ring. propose tries this many of the tokens with the closest
// neighbors, each in this many of the largest ranges.
const greedyWidth = 8

// propose sorts a circle's tokens and returns the best move.
func propose(a *axis, ends []arcEnd, norm int) (best proposal) {
	n := len(ends)
	if n < 2 {
		return best
	}

	slices.SortFunc(ends, func(a, b arcEnd) int { return a.at.Compare(b.at) })
	arc := func(i int) float64 {
		return balance.Distance(ends[(i+n-1)%n].y, ends[i%n].y, a.size).Float()
	}
	off := func(width float64, i int) float64 { return balance.Power(math.Abs(width/ends[i%n].ideal-1), norm) }

	byMerged, byWidth := make([]int, n), make([]int, n)
	for i := range n {
		byMerged[i], byWidth[i] = i, i
	}
	slices.SortFunc(byMerged, func(a, b int) int { return cmp.Compare(arc(a)+arc(a+1), arc(b)+arc(b+1)) })
	slices.SortFunc(byWidth, func(a, b int) int { return cmp.Compare(arc(b), arc(a)) })

	least := balance.Power(1e-9, norm/2) // smaller gains are rounding error
	consider := func(i, left int, way, gain float64) {
		if gain <= max(least, best.gain) {
			return
		}
		if to := a.tokenAt(balance.Advance(ends[left].y, balance.PositionOfFloat(way), a.size)); to != ends[i].at {
			best = proposal{i, to, gain}
		}
	}

	for i := range n { // center each token between its neighbors
		both := arc(i) + arc(i+1)
		share := ends[i].ideal / (ends[i].ideal + ends[(i+1)%n].ideal)
		gain := off(arc(i), i) + off(arc(i+1), i+1) - off(both*share, i) - off(both*(1-share), i+1)
		consider(i, (i+n-1)%n, float64(both*share), gain)
	}

	for _, i := range byMerged[:min(n, greedyWidth)] {
		for _, j := range byWidth[:min(n, greedyWidth)] {
			if j == i || j == (i+1)%n {
				continue
			}
			share := ends[i].ideal / (ends[i].ideal + ends[j].ideal)
			gain := off(arc(i), i) + off(arc(i+1), i+1) - off(arc(i)+arc(i+1), i+1) +
				off(arc(j), j) - off(arc(j)*share, i) - off(arc(j)*(1-share), j)
			consider(i, (j+n-1)%n, float64(arc(j)*share), gain)
		}
	}
	return best
}
