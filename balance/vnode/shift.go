package vnode

import (
	"math"
	"slices"

	"helenus/balance"
)

// shifter balances nodes by shifting tokens. A shift moves a token without passing either of its neighbors on the ring.
// Every range then keeps its replicas and only changes in width, so the data transferred is proportional to the length
// of the shift, and no byte is streamed twice.
//
// Each node has a lower and an upper limit on its size, which follow from its ideal share and the tolerance. The
// shifter's aim is to bring all nodes within their limits.
type shifter struct {
	model  *balance.Model
	at     []balance.Position // tokens of the domain in ring order, as shifted
	start  []balance.Position
	own    []int32
	effect [][]share // per token, how the nodes' sizes change if it moves forward by one
	held   []float64 // per node, the bytes that it stores
	lo, hi []float64 // per node, the lower and upper limit on held
	margin []float64 // per node, by how much lo and hi were tightened to allow for rounding
	// fewMoves makes the shifter skip very small shifts, because each shift is a step of the plan.
	fewMoves bool
	least    []balance.Position // per token, the smallest allowed distance from the previous token
}

// share is the effect of a token shift on one node. The node gains rate bytes for each position that the token moves
// forward, or loses data if rate is negative.
type share struct {
	node int32
	rate float64
}

// newShifter prepares shifts in one domain. places determine what each node stores.
func newShifter(m *balance.Model, domain int, places []*balance.Placement, tokens [][]balance.Position) *shifter {
	l := m.NewLayout(domain, tokens)
	s := &shifter{
		model:  m,
		at:     slices.Clone(l.Tokens),
		start:  slices.Clone(l.Tokens),
		own:    l.Owners,
		margin: make([]float64, len(tokens)),
		held:   make([]float64, len(tokens)),
		lo:     make([]float64, len(tokens)),
		hi:     make([]float64, len(tokens)),
	}

	s.effect = make([][]share, len(l.Tokens))
	for _, p := range places {
		t := p.Terms(l)
		var here, next []int32
		for i := range l.Tokens {
			left := l.Tokens[(i+len(l.Tokens)-1)%len(l.Tokens)]
			here, _ = p.Replicas(m, l, t, i, here[:0])
			next, _ = p.Replicas(m, l, t, (i+1)%len(l.Tokens), next[:0])
			w := p.Between(left, l.Tokens[i]).Float()
			rate := p.DensityAt(l.Tokens[i])
			for _, v := range here {
				s.held[v] += w
				if !slices.Contains(next, v) {
					s.add(i, v, rate)
				}
			}
			for _, v := range next {
				if !slices.Contains(here, v) {
					s.add(i, v, -rate)
				}
			}
		}
	}

	usual, _ := m.Size.Div(uint64(arcShare * max(1, len(l.Tokens))))
	for i := range l.Tokens {
		arc := balance.Distance(l.Tokens[(i+len(l.Tokens)-1)%len(l.Tokens)], l.Tokens[i], m.Size).Sub(balance.At(1))
		if usual.Less(arc) {
			arc = usual
		}
		s.least = append(s.least, arc)
	}
	return s
}

func (s *shifter) add(i int, v int32, rate float64) {
	for k := range s.effect[i] {
		if s.effect[i][k].node == v {
			s.effect[i][k].rate += rate
			return
		}
	}
	s.effect[i] = append(s.effect[i], share{v, rate})
}

// arcShare limits how narrow a shift may make a range: no less than 1/arcShare of the average width. Without the limit,
// tokens would bunch together, which leaves no space for shifts when the ring is next balanced.
const arcShare = 8

// maxShift returns how far token i can move in the given direction before it comes too close to its neighbor.
func (s *shifter) maxShift(i int, forward bool) float64 {
	n := len(s.at)
	if n < 2 {
		return 0
	}
	left, right := (i+n-1)%n, i
	if forward {
		left, right = i, (i+1)%n
	}
	d := balance.Distance(s.at[left], s.at[right], s.model.Size)
	if !s.least[right].Less(d) {
		return 0
	}
	return max(0, float64(d.Sub(s.least[right]).Float()*(1-1e-9))-1)
}

// gain evaluates a shift of token i in the given direction. way is the longest useful distance that takes no node
// beyond its limits. worth is the number of bytes by which that shift reduces the nodes' excess and deficit, and bytes
// is the amount that it streams. All three are 0 if the shift is useless.
func (s *shifter) gain(i int, forward bool) (way, worth, bytes float64) {
	sign := 1.0
	if !forward {
		sign = -1
	}

	limit := s.maxShift(i, forward)
	want := 0.0
	for _, e := range s.effect[i] {
		rate := e.rate * sign
		held := s.held[e.node]
		switch {
		case rate == 0:
		case rate > 0:
			if held >= s.hi[e.node] {
				return 0, 0, 0
			}
			limit = min(limit, (s.hi[e.node]-held)/rate)
			if held < s.lo[e.node] && s.outside(e.node, held) > 0 {
				want = max(want, (s.lo[e.node]-held)/rate)
			}
		default:
			if held <= s.lo[e.node] {
				return 0, 0, 0
			}
			limit = min(limit, (held-s.lo[e.node])/-rate)
			if held > s.hi[e.node] && s.outside(e.node, held) > 0 {
				want = max(want, (held-s.hi[e.node])/-rate)
			}
		}
	}

	way = min(limit, want)
	if way <= 0 {
		return 0, 0, 0
	}

	for _, e := range s.effect[i] {
		change := float64(e.rate * sign * way)
		worth += s.outside(e.node, s.held[e.node]) - s.outside(e.node, s.held[e.node]+change)
		bytes += max(0, change)
	}
	if s.fewMoves && limit < want && bytes < smallShiftMargins*s.margin[s.own[i]] {
		return 0, 0, 0 // The shift is cut short after so few bytes that it is not worth a step of the plan.
	}
	return way, worth, bytes
}

// smallShiftMargins defines which shifts are too small when shifter.fewMoves is set. A shift that is cut short must
// stream at least this many times shifter.margin, which amounts to 1/1000 of the allowed deviation.
const smallShiftMargins = 1000

// outside returns how many bytes a node is above or below its limits. It ignores up to half the margin, which is
// rounding error and not worth a move.
func (s *shifter) outside(v int32, held float64) float64 {
	off := max(held-s.hi[v], s.lo[v]-held)
	if off <= s.margin[v]/2 {
		return 0
	}
	return off
}

// apply shifts token i.
func (s *shifter) apply(i int, forward bool, way float64) {
	d := balance.PositionOfFloat(way)
	sign := 1.0
	if forward {
		s.at[i] = balance.Advance(s.at[i], d, s.model.Size)
	} else {
		s.at[i], sign = balance.Retreat(s.at[i], d, s.model.Size), -1
	}
	for _, e := range s.effect[i] {
		s.held[e.node] += float64(e.rate * sign * d.Float())
	}
}

// shiftsMax limits the number of shifts per token.
const shiftsMax = 4

// run shifts tokens until all nodes are within their limits, and reports whether it succeeded. It always takes the
// shift that helps most per byte streamed, and so prefers shifts from an overloaded node to an underloaded one. If no
// single shift helps and detours is true, it tries detour.
func (s *shifter) run(detours bool) bool {
	for range shiftsMax * len(s.at) {
		best := -1
		forward := false
		way := 0.0
		top, most := 0.0, 0.0
		for i := range s.at {
			for _, f := range []bool{true, false} {
				w, worth, bytes := s.gain(i, f)
				if worth <= 0 || bytes <= 0 {
					continue
				}
				// The ratio is rounded so that similar shifts tie, and the one that helps more wins.
				per := math.Round(worth / bytes * 4)
				if per > top || (per == top && worth > most) {
					best = i
					forward = f
					way = w
					top = per
					most = worth
				}
			}
		}

		if best < 0 || way < 1 {
			if s.withinLimits() {
				return true
			}
			if !detours || !s.detour() {
				return false
			}
			continue
		}
		s.apply(best, forward, way)
	}
	return s.withinLimits()
}

func (s *shifter) withinLimits() bool {
	for _, v := range s.own {
		if s.outside(v, s.held[v]) > 0 {
			return false
		}
	}
	return true
}

// detour helps the node that is farthest outside its limits when no single shift can. It searches breadth-first for a
// sequence of shifts that passes data along a path of nodes, between that node and one that can still give or take
// data. The nodes in between do not change in size. It reports whether it found and applied such a path.
func (s *shifter) detour() bool {
	worst := int32(-1)
	for _, v := range s.own {
		if worst < 0 || s.outside(v, s.held[v]) > s.outside(worst, s.held[worst]) {
			worst = v
		}
	}
	if worst < 0 || s.outside(worst, s.held[worst]) <= 0 {
		return false
	}

	giving := s.held[worst] > s.hi[worst]
	type hop struct {
		from    int32
		token   int
		forward bool
		amount  float64
	}
	seen := map[int32]hop{worst: {from: -1}}
	queue := []int32{worst}

	for len(queue) > 0 {
		v := queue[0]
		queue = queue[1:]
		spare := s.held[v] - s.lo[v]
		if giving {
			spare = s.hi[v] - s.held[v]
		}
		if v != worst && spare > 0 {
			amount := min(spare, s.outside(worst, s.held[worst]))
			for u := v; u != worst; u = seen[u].from {
				amount = min(amount, seen[u].amount)
			}
			if amount <= 0 {
				return false
			}
			for u := v; u != worst; u = seen[u].from {
				h := seen[u]
				s.apply(h.token, h.forward, amount/s.rate(h.token))
			}
			return true
		}

		for i := range s.at {
			if len(s.effect[i]) != 2 {
				continue
			}
			a, b := s.effect[i][0], s.effect[i][1]
			if b.node == v {
				a, b = b, a
			}
			if a.node != v {
				continue
			}
			if _, ok := seen[b.node]; ok {
				continue
			}
			forward := (a.rate < 0) == giving
			if way := s.maxShift(i, forward) / 4; way > 1 {
				seen[b.node] = hop{v, i, forward, way * s.rate(i)}
				queue = append(queue, b.node)
			}
		}
	}
	return false
}

// rate returns the bytes transferred by shifting token i by one.
func (s *shifter) rate(i int) (r float64) {
	for _, e := range s.effect[i] {
		r = max(r, math.Abs(e.rate))
	}
	return r
}

// acts returns the shifts as token moves, ordered so that no token passes another.
func (s *shifter) acts() []balance.Action {
	n := len(s.at)
	var out []balance.Action
	done := make([]bool, n)
	var visit func(i int)
	visit = func(i int) {
		if done[i] || s.at[i] == s.start[i] {
			return
		}
		done[i] = true

		ahead, back := (i+1)%n, (i+n-1)%n
		way := balance.Distance(s.start[i], s.at[i], s.model.Size)
		if balance.Distance(s.start[i], s.start[ahead], s.model.Size).Less(way) && way.Less(s.model.Size.Half()) {
			visit(ahead)
		}
		if wayBack := balance.Distance(s.at[i], s.start[i],
			s.model.Size); balance.Distance(s.start[back], s.start[i], s.model.Size).Less(wayBack) &&
			wayBack.Less(s.model.Size.Half()) {
			visit(back)
		}

		out = append(out, balance.Action{
			Kind: balance.MoveToken,
			Node: int(s.own[i]),
			From: []balance.Position{s.start[i]},
			To:   []balance.Position{s.at[i]},
		})
	}

	for i := range n {
		visit(i)
	}
	return out
}
