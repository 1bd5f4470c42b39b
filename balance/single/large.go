package single

import (
	"cmp"
	"math"
	"slices"

	"helenus/balance"
)

// target is a candidate for the final, balanced ring. It records which nodes stay and which slots the others should
// take, but not the order of the moves.
type target struct {
	at       []balance.Position // the slots, in ring order
	kept     []int              // per slot, its keeper as an index into problem.stay, or -1
	movers   []int              // the nodes that need a slot, as indexes into problem.stay
	free     []int              // the slots without a keeper, as indexes into at
	match    []int              // per mover, its slot, or -1 if the auction gave it none
	minBytes float64            // lower bound on the bytes streamed to reach this ring
}

// solveLarge chooses the most promising balanced rings, matches nodes to their slots, orders the moves, and computes a
// lower bound on the bytes.
func (p *problem) solveLarge() solution {
	rotations := p.rotations(p.rotationsLimit())
	all := len(rotations) < p.rotationsLimit()
	was := p.intervalsOf(p.held)
	targets := p.ringsOf(rotations, &was, all)

	tries := min(len(targets), p.tries())
	found := make([]outcome, tries)
	p.each(tries, func(i int) { found[i] = p.planTarget(&targets[i]) })
	for _, round := range [...]struct{ rings, part int }{{tries, firstPassDivisor}, {secondPassRings, 1}} {
		if round.part > 1 && tries <= secondPassRings {
			continue
		}
		slices.SortStableFunc(found, func(a, b outcome) int { return cmp.Compare(a.Bytes, b.Bytes) })
		p.each(min(tries, round.rings), func(i int) { p.annealOutcome(&found[i], round.part) })
	}

	var best outcome
	for i := range found {
		if found[i].less(&best, p.goal.Objective) {
			best = found[i]
		}
	}
	for i := range found { // in order of increasing bytes
		if found[i].found {
			best.others = append(best.others, found[i].acts)
		}
	}

	s := solution{outcome: best, steps: best.acts, proof: balance.ProofHeuristic, noBound: !p.rackIndependent() ||
		!p.exact}
	if !s.noBound {
		once := p.goal.MovesFirst() && best.Moves <= p.movesTo(&targets[0])
		s.bound = p.bound(targets, &was, all, once)
		if s.Bytes <= s.bound*(1+1e-9) {
			s.proof = balance.ProofBound
		}
	}
	return s
}

// bound returns a lower bound on the bytes streamed by any plan that meets the goal. If the goal ranks moves above
// bytes, the bound covers only the plans with as few moves as the one found.
//
// The tightest bound is the minBytes of the best target, so targets must be sorted by minBytes. That bound is valid
// only if targets includes every ring that so few moves can reach (all is true), and no node moves twice (once is
// true). Otherwise the function falls back to weaker bounds that hold for any ring.
func (p *problem) bound(targets []target, was *intervals, all, once bool) float64 {
	lacking := 0.0
	drift := float64(3 * p.drift(was))
	switch {
	case !p.axis.uniform && len(p.places) > 1:
		return p.deficitBound(was)
	case p.freeTargets():
		// If the tolerance lets slots stray far from even spacing, the bounds below, which assume it, are useless.
		if lacking = p.deficitBound(was); drift > lacking*driftMax {
			return lacking
		}
	case all && once && p.axis.uniform:
		return max(0, targets[0].minBytes-drift)
	}
	every := 1
	if n := len(p.held); n > offsetsMax {
		every = (n + offsetsSampled - 1) / offsetsSampled
	}
	return max(lacking, p.boundOverRotations(was, every)-drift)
}

// driftMax is the largest value of drift, as a fraction of deficitBound, for which bound still treats the slots as
// evenly spaced.
const driftMax = 0.01

// ringsOf converts rotations to targets, sorted by minBytes. all means that rotations was not cut off by a limit. If it
// was cut off, the result cannot be proven optimal anyway, so a large ring may evaluate only some of the rotations.
func (p *problem) ringsOf(rotations []rotation, was *intervals, all bool) []target {
	if len(rotations) == 0 {
		at := p.evenFrom(balance.Position{})
		kept, _ := p.keptIn(at)
		t := p.newTarget(at, kept)
		p.matchMovers(&t, was)
		return []target{t}
	}

	targets := make([]target, len(rotations))
	look := func(i int) {
		targets[i] = p.newTarget(p.ring(rotations[i]))
		p.matchMovers(&targets[i], was)
	}
	if !all && p.tries() == 1 && p.goal.MovesFirst() && !p.freeTargets() {
		// Adjacent rotations stream similar amounts, so sample them and then refine around the best.
		p.each((len(targets)+ringsApart-1)/ringsApart, func(i int) { look(i * ringsApart) })
		best := 0
		for i := range targets {
			if targets[i].at != nil && targets[i].minBytes < targets[best].minBytes {
				best = i
			}
		}
		p.each(2*ringsApart-1, func(i int) { look((best + i + 1 + len(targets) - ringsApart) % len(targets)) })
		targets = slices.DeleteFunc(targets, func(t target) bool { return t.at == nil })
	} else {
		p.each(len(targets), look)
	}

	slices.SortStableFunc(targets, func(a, b target) int { return cmp.Compare(a.minBytes, b.minBytes) })
	return targets
}

// ringsApart is the sampling interval of ringsOf: on a large ring, it first evaluates one in every ringsApart
// rotations.
const ringsApart = 8

// Sampling limits for boundOverRotations, which has one rotation to evaluate per token. It evaluates all of them on a
// ring of up to offsetsMax tokens, and a sample of about offsetsSampled on a larger ring.
const (
	offsetsMax     = 200
	offsetsSampled = 48
)

// movesTo counts the moves to a target, assuming that no node moves twice.
func (p *problem) movesTo(t *target) (n int) {
	for _, v := range t.movers {
		if v < len(p.held) {
			n++
		}
	}
	return n
}

// rotations returns up to limit candidates for the balanced ring. If the goal ranks moves above bytes, they are the
// rings with the most keepers. Otherwise they are the rings whose slots are nearest to the current tokens.
func (p *problem) rotations(limit int) []rotation {
	if p.goal.MovesFirst() {
		return p.chains(limit)
	}
	return p.nearest(limit)
}

// Annealing runs in two passes. Every candidate first gets 1/firstPassDivisor of the usual trials, and the best
// candidates then get the full number. secondPassRings is how many candidates reach the second pass.
const (
	firstPassDivisor = 8
	secondPassRings  = 2
)

// Numbers of nodes above which the search is cut back, first moderately and then severely. They are chosen so that a
// ring of 10,000 nodes is planned in seconds.
const (
	sizeMany = 300
	sizeHuge = 2000
)

func (p *problem) rotationsLimit() int {
	if n := p.slots(); n > sizeHuge || (n > sizeMany && !p.axis.uniform) {
		return 64
	}
	return 400
}

func (p *problem) tries() int {
	if p.slots() > sizeMany {
		return 1
	}
	return 16
}

// rackIndependent reports whether the data that a node stores is determined by its slot alone. It is not if a keyspace
// places several replicas by rack, because the data then also depends on the racks of the nodes in the nearby slots.
// The estimates and bounds that are based on intervals are accurate only if it returns true.
func (p *problem) rackIndependent() bool {
	for _, pl := range p.places {
		everybody := pl.Factor >= max(len(p.stay), len(p.held)+len(p.leave))
		if pl.RackAware && pl.Factor > 1 && p.racks() > 1 && !everybody {
			return false
		}
	}
	return true
}

// freeTargets reports whether the goal has a tolerance or slack. If so, the free slots do not have to be exactly evenly
// spaced, and there are more balanced rings than a search can list.
func (p *problem) freeTargets() bool {
	return p.goal.Tolerance.Rat().Sign() > 0 || p.goal.Slack > 0
}

func (p *problem) newTarget(at []balance.Position, kept []int) target {
	t := target{}
	byPlace := func(a, b int) int { return at[a].Compare(at[b]) }
	order := make([]int, len(at))
	for i := range order {
		order[i] = i
	}
	// The tokens are in ring order, but usually do not start with the smallest. Rotating them is cheaper than sorting.
	if wrap := slices.IndexFunc(order[1:], func(i int) bool { return at[i].Less(at[i-1]) }); wrap >= 0 {
		order = append(order[wrap+1:], order[:wrap+1]...)
	}
	if !slices.IsSortedFunc(order, byPlace) {
		slices.SortFunc(order, byPlace)
	}

	stays := make([]bool, len(p.stay))
	for i, k := range order {
		t.at, t.kept = append(t.at, at[k]), append(t.kept, kept[k])
		if kept[k] >= 0 {
			stays[kept[k]] = true
		} else {
			t.free = append(t.free, i)
		}
	}

	for i := range p.stay {
		if !stays[i] {
			t.movers = append(t.movers, i)
		}
	}
	return t
}

// matchMovers assigns the movers of t to free slots so that they keep as much data as possible, and stores the
// assignment in t.match. It also sets t.minBytes to the data stored in the final ring minus the most that the nodes can
// keep, which is a lower bound on the bytes streamed.
func (p *problem) matchMovers(t *target, was *intervals) {
	will := p.intervalsOf(t.at)
	p.matchMoversIn(t, was, &will)
}

func (p *problem) matchMoversIn(t *target, was, will *intervals) {
	m := p.matchers.Get().(*matcher)
	defer p.matchers.Put(m)
	p.edges(m, t.movers, t.free, was, will)
	most := m.auction(len(t.at))
	t.match = slices.Clone(m.match)
	t.minBytes = 0
	for k, pl := range p.places {
		t.minBytes += float64(will.total[k] * float64(min(pl.Factor, len(t.at))))
	}
	for slot, member := range t.kept {
		if member >= 0 {
			t.minBytes -= was.overlap(member, will, slot)
		}
	}
	t.minBytes = max(0, t.minBytes-most)
}

// planTarget returns the actions that lead to t, in a cheap order. The assignment in t.match can make nodes pass each
// other, which streams extra data. Annealing corrects that later.
func (p *problem) planTarget(t *target) outcome { return p.planOrder(p.acts(t, p.complete(t))) }

// planOrder returns the outcome of running acts in a cheap order.
func (p *problem) planOrder(acts []balance.Action) outcome {
	ordered, bytes := p.order(acts)
	return outcome{
		Figures: balance.Figures{Bytes: bytes, Moves: countMoves(ordered), RackScore: p.scoreAfter(ordered)},
		acts:    ordered,
		found:   len(ordered) >= len(acts),
	}
}

// complete returns a copy of t.match in which every mover has a slot. The movers that have -1 there get the remaining
// free slots: joining nodes are spread evenly over them, and the other nodes are assigned so that they move the
// shortest total distance.
func (p *problem) complete(t *target) []int {
	match := t.match
	out := make([]int, len(t.movers))
	taken := make([]bool, len(t.at))
	var rest, joins []int
	for i, v := range t.movers {
		out[i] = -1
		if match[i] >= 0 {
			out[i] = match[i]
			taken[match[i]] = true
		} else if v < len(p.held) {
			rest = append(rest, i)
		} else {
			joins = append(joins, i)
		}
	}

	var slots []int
	for _, slot := range t.free {
		if !taken[slot] {
			slots = append(slots, slot)
		}
	}

	// Spread the joining nodes evenly over the remaining slots.
	if extra := len(slots) - len(rest); len(joins) > 0 && extra > 0 {
		var left []int
		k := 0
		for i, f := range slots {
			if k < len(joins) && k < extra && i == k*len(slots)/extra {
				out[joins[k]] = f
				k++
			} else {
				left = append(left, f)
			}
		}
		slots = left
	}

	size := p.model.Size.Float()
	from, to := make([]float64, len(rest)), make([]float64, len(rest))
	for i, r := range rest {
		from[i], to[i] = p.held[t.movers[r]].Float(), t.at[slots[i]].Float()
	}
	for i, k := range circular(from, to, size) {
		out[rest[i]] = slots[k]
	}
	return out
}

// acts returns the moves and joins that take each mover to its slot in match, followed by the leaves. The actions still
// have to be ordered.
func (p *problem) acts(t *target, match []int) (out []balance.Action) {
	for i, v := range t.movers {
		a := balance.Action{Kind: balance.MoveNode, Node: p.stay[v], To: []balance.Position{t.at[match[i]]}}
		if v < len(p.held) {
			a.From = []balance.Position{p.held[v]}
		} else {
			a.Kind = balance.JoinNode
		}
		out = append(out, a)
	}
	for i, v := range p.leave {
		out = append(out, balance.Action{Kind: balance.LeaveNode, Node: v, From: []balance.Position{p.leaveTokens[i]}})
	}
	return out
}

// scoreAfter returns the rack score after acts.
func (p *problem) scoreAfter(acts []balance.Action) int {
	if p.goal.Racks == balance.RacksIgnore || p.circle.Rack >= 0 || p.racks() < 2 {
		return 0
	}
	tokens := make([][]balance.Position, len(p.model.Ring.Nodes))
	for i, h := range p.held {
		tokens[p.stay[i]] = []balance.Position{h}
	}
	for _, a := range acts {
		tokens[a.Node] = a.To
	}
	return p.score(p.model.NewLayout(p.circle.Domain, tokens).Owners)
}

func countMoves(acts []balance.Action) (n int) {
	for _, a := range acts {
		if a.Kind == balance.MoveNode {
			n++
		}
	}
	return n
}

// drift returns an upper limit on how much the bytes streamed can change because slots are not exactly evenly spaced,
// whether through rounding to whole tokens or through the tolerance. Lower bounds that assume even spacing subtract it.
// Without a tolerance, it is significant only on rings with few possible tokens.
func (p *problem) drift(was *intervals) (sum float64) {
	n := float64(p.slots())
	off := p.hi.Sub(p.lo).Float() / p.axis.size.Float()
	if !p.axis.uniform {
		off += 2 * p.tokenShare()
	}
	for _, total := range was.total {
		sum += float64(n * n * total * off)
	}
	return sum
}

// boundOverRotations returns a lower bound on the bytes streamed to reach an evenly spaced ring, whatever its rotation.
//
// There are infinitely many rotations, but only a few have to be evaluated. For a fixed assignment of nodes to slots,
// the data kept is a piecewise linear function of the rotation, and its slope decreases only where a slot passes a
// current token. The maximum is therefore at a rotation in which a slot coincides with a token.
//
// If every is greater than 1, only one in every such rotations is evaluated. Each skipped one lowers the slope by a
// limited amount, since it affects only the two nodes whose intervals begin or end at the token. The data kept between
// two samples can thus exceed that at the better sample by at most half the distance between the samples for each
// skipped rotation. The function subtracts this margin, which it calls between.
func (p *problem) boundOverRotations(was *intervals, every int) float64 {
	n := p.slots()
	var offsets []float64
	for _, end := range was.end[0] {
		arcs := float64(end / was.total[0] * float64(n))
		offsets = append(offsets, arcs-math.Floor(arcs))
	}
	if len(offsets) == 0 {
		offsets = append(offsets, 0) // with no tokens, all rotations are equivalent
	}
	slices.Sort(offsets)

	widest := 0.0
	last := offsets[(len(offsets)-1)/every*every] - 1
	for i := 0; i < len(offsets); i += every {
		widest = max(widest, offsets[i]-last)
		last = offsets[i]
	}
	between := 0.0
	for _, total := range was.total {
		between += float64(total / float64(n) * widest * float64(every-1) / 2)
	}

	t := target{at: make([]balance.Position, n)}
	for k := range n {
		t.kept = append(t.kept, -1)
		t.free = append(t.free, k)
		t.movers = append(t.movers, k)
	}

	least := make([]float64, (len(offsets)+every-1)/every)
	p.each(len(least), func(i int) {
		t, will := t, p.rotatedIntervals(was, offsets[i*every])
		p.matchMoversIn(&t, was, &will)
		least[i] = t.minBytes - between
	})
	return max(0, slices.Min(least))
}

// deficitBound returns a lower bound on the bytes streamed that holds for every balanced ring. A node that stores less
// than the smallest balanced share must receive at least the difference, and the bound is the sum of those differences.
// If data is spread unevenly, a node's ranges might contain only the keyspace with the fewest replicas, so the smallest
// replication factor is assumed for all data.
func (p *problem) deficitBound(was *intervals) (sum float64) {
	arc := p.leastArc()
	few := math.MaxInt
	for _, pl := range p.places {
		few = min(few, pl.Factor)
	}
	for v := range p.stay {
		need := 0.0
		for k, pl := range p.places {
			factor := pl.Factor
			if !p.axis.uniform {
				factor = few
			}
			need += float64(was.total[k] * min(1, arc*float64(factor)))
			if v < len(p.held) {
				need -= was.end[k][v] - was.begin[k][v]
			}
		}
		sum += max(0, need)
	}
	return sum
}

// leastArc returns the size of the smallest range that counts as balanced, as a fraction of the whole circle.
func (p *problem) leastArc() float64 {
	arc := p.lo.Float() / p.axis.size.Float()
	if !p.axis.uniform { // Circle.Judge also accepts an error of one token's data, which p.lo does not include.
		arc -= p.tokenShare()
	}
	return max(0, arc)
}

// tokenShare returns the largest fraction of the circle's data that one token can hold.
func (p *problem) tokenShare() float64 {
	return float64(p.circle.SlackUnit(p.model)) / p.axis.total.Float()
}

// rotatedIntervals returns the intervals of an exactly evenly spaced ring whose first slot is arcs range widths after
// the start of the ring. The result is meaningful only if the slots are evenly spaced under every placement, which
// requires a single placement or evenly spread data.
func (p *problem) rotatedIntervals(was *intervals, arcs float64) (out intervals) {
	n := p.slots()
	for k, pl := range p.places {
		arc := was.total[k] / float64(n)
		begin, end := make([]float64, n), make([]float64, n)
		for i := range n {
			end[i] = float64(arc * (float64(i) + arcs))
			begin[i] = end[i] - float64(arc*float64(min(pl.Factor, n)))
		}
		out.total = append(out.total, was.total[k])
		out.begin = append(out.begin, begin)
		out.end = append(out.end, end)
	}
	return out
}
