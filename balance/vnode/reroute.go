package vnode

import (
	"math"
	"slices"

	"helenus/balance"
)

// rerouter replaces the shifts that a shifter has chosen with ones that achieve the same balance but stream less. It
// treats this as a minimum-cost flow problem in which the vertices are nodes and the flow is data.
//
// A token whose shift transfers data between two nodes gives an arc in each direction. The capacity of the arc is the
// data that can move before the token gets too close to its neighbor. Its cost is 1 per byte, or -1 if it undoes an
// earlier shift. One extra vertex is connected to every node at no cost, and stands for the amount by which the node
// may grow or shrink within its limits. The rerouter pushes flow around cycles of negative cost until there are none
// (Klein 1967).
type rerouter struct {
	shifter  *shifter
	arcs     []route
	of       [][]int // per token, its arcs
	minBytes float64 // the smallest number of bytes that is worth a shift
	dist     []float64
	via      []int // per node, the arc by which it was reached
}

// route is an arc of the flow graph. It stands for shifting a token in one direction, which transfers rate bytes for
// each position that the token moves. If token is -1, the arc instead connects a node with the extra vertex; see
// rerouter.
type route struct {
	from, to int
	token    int
	forward  bool
	rate     float64
	capacity float64 // bytes that can still flow along the arc
	cost     float64 // per byte
}

// reroutesMax limits the number of cycles that reroute cancels, per node of the ring.
const reroutesMax = 60

// reroute changes the shifts so that they stream fewer bytes. It never takes a node outside its limits.
func (s *shifter) reroute() {
	r := &rerouter{shifter: s, of: make([][]int, len(s.at))}
	extra := len(s.held)
	r.dist, r.via = make([]float64, extra+1), make([]int, extra+1)

	total := 0.0
	for v, held := range s.held {
		total += held
		r.arcs = append(r.arcs, route{from: v, to: extra, token: -1},
			route{from: extra, to: v, token: -1, forward: true})
	}
	r.minBytes = total / float64(max(1, len(s.at))) * 1e-5

	for i, e := range s.effect {
		if len(e) != 2 || !balance.NearlyEqual(e[0].rate, -e[1].rate) || e[0].rate == 0 {
			continue
		}
		a, b := int(e[0].node), int(e[1].node)
		if e[0].rate < 0 {
			a, b = b, a
		}
		r.of[i] = []int{len(r.arcs), len(r.arcs) + 1}
		rate := math.Abs(e[0].rate)
		r.arcs = append(r.arcs, route{from: b, to: a, token: i, forward: true, rate: rate},
			route{from: a, to: b, token: i, rate: rate})
	}

	for k := range r.arcs {
		r.measure(k)
	}
	for range reroutesMax * (extra + 1) {
		cycle := r.negative()
		if cycle == nil {
			return
		}
		r.cancel(cycle)
	}
}

// measure updates an arc's residual capacity and cost.
func (r *rerouter) measure(k int) {
	a, s := &r.arcs[k], r.shifter
	switch {
	case a.token >= 0:
		back := s.shifted(a.token, !a.forward)
		a.capacity = s.maxShift(a.token, a.forward) * a.rate
		a.cost = 1
		if back > 0 {
			a.capacity = min(a.capacity, back*a.rate)
			a.cost = -1
		}
	case a.forward: // the node gives data away
		a.capacity = s.held[a.to] - s.lo[a.to]
	default:
		a.capacity = s.hi[a.from] - s.held[a.from]
	}
}

// shifted returns how far token i is from its starting position in the given direction. It returns 0 if the token has
// moved in the opposite direction.
func (s *shifter) shifted(i int, forward bool) float64 {
	from, to := s.start[i], s.at[i]
	if !forward {
		from, to = to, from
	}
	d := balance.Distance(from, to, s.model.Size)
	if s.model.Size.Half().Less(d) {
		return 0
	}
	return d.Float()
}

// negative returns the arcs of a negative cycle, or nil. It uses the Bellman-Ford algorithm.
func (r *rerouter) negative() []int {
	for v := range r.dist {
		r.dist[v], r.via[v] = 0, -1
	}
	for range r.dist {
		changed := false
		for k := range r.arcs {
			a := &r.arcs[k]
			if a.capacity > r.minBytes && r.dist[a.from]+a.cost < r.dist[a.to]-0.5 {
				r.dist[a.to] = r.dist[a.from] + a.cost
				r.via[a.to] = k
				changed = true
			}
		}
		if !changed {
			return nil
		}
		if cycle := r.cycle(); cycle != nil {
			return cycle
		}
	}
	return nil
}

// cycle returns the arcs of a cycle in r.via, or nil if there is none. During the Bellman-Ford algorithm, any such
// cycle has negative cost.
func (r *rerouter) cycle() (out []int) {
	seen := make([]int, len(r.via)) // seen[u] is v+1 if u was first visited by the walk that started at v.
	for v := range r.via {
		u := v
		for seen[u] == 0 && r.via[u] >= 0 {
			seen[u] = v + 1
			u = r.arcs[r.via[u]].from
		}
		if seen[u] != v+1 {
			continue
		}
		for at := u; ; {
			out = append(out, r.via[at])
			if at = r.arcs[r.via[at]].from; at == u {
				return out
			}
		}
	}
	return nil
}

// cancel pushes as much flow as possible around a cycle.
func (r *rerouter) cancel(cycle []int) {
	amount := r.arcs[cycle[0]].capacity
	var tokens []int
	for _, k := range cycle {
		amount = min(amount, r.arcs[k].capacity)
		if t := r.arcs[k].token; t >= 0 {
			tokens = append(tokens, t)
		}
	}
	n := len(r.shifter.at)
	if slices.ContainsFunc(tokens, func(t int) bool { return slices.Contains(tokens, (t+1)%n) }) {
		// Two adjacent tokens may move toward each other, so each may use only half of the gap between them.
		amount /= 2
	}

	for _, k := range cycle {
		if a := &r.arcs[k]; a.token >= 0 {
			r.shifter.apply(a.token, a.forward, amount/a.rate)
			// If the token is now almost back at its start, put it there exactly. Even a tiny shift would add a step to
			// the plan.
			for _, forward := range []bool{true, false} {
				if left := r.shifter.shifted(a.token, !forward); left > 0 && left*a.rate < r.minBytes/100 {
					r.shifter.apply(a.token, forward, left)
					r.shifter.at[a.token] = r.shifter.start[a.token]
				}
			}
		}
	}

	for _, k := range cycle {
		a := &r.arcs[k]
		if a.token < 0 {
			continue
		}
		for _, t := range []int{(a.token + n - 1) % n, a.token, (a.token + 1) % n} {
			for _, k := range r.of[t] {
				r.measure(k)
			}
		}
		for _, v := range []int{a.from, a.to} {
			r.measure(2 * v)
			r.measure(2*v + 1)
		}
	}
}
