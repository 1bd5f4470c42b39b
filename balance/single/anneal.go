package single

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"

	"helenus/balance"
)

// annealer reduces the bytes that a list of moves streams, by simulated annealing (Kirkpatrick, Gelatt and Vecchi
// 1983). Each move has a time at which it runs. A trial makes one random change: it gives a move another time, or swaps
// the targets of two moves. The change is kept if it streams less, and sometimes also if it streams slightly more,
// which lets the search escape from local minima.
//
// The annealer works on spots: the positions on the ring that hold a token at any time during the plan. The data of a
// node is always one interval that ends at its token, even with rack-aware placement. The cost of a move therefore
// depends only on which of the few spots before its source and its target are occupied when it runs. As a result, a
// trial has to recompute the cost of only a few moves, however large the ring is.
type annealer struct {
	places []annealPlace
	spots  []annealSpot       // all tokens, old and new, in ring order
	at     []balance.Position // position of each spot
	// moves has one entry per action, and a final entry that owns the spots of the nodes that do not move. The time of
	// the final entry is -Inf, so its spots are always occupied.
	moves    []annealMove
	span     int32        // the largest number of preceding spots that any move's cost depended on
	affected []int32      // the moves that the current trial affects
	trial    []annealCost // the new cost of each move in affected
	racks    []int32      // scratch space for storedInterval
	round    int32
	rnd      *rand.Rand
}

// annealPlace describes one placement to the annealer. at[i] is the number of bytes between the start of the ring and
// spot i, and total is the number of bytes in the whole ring, both for one replica.
type annealPlace struct {
	factor  int
	repeats int // how many replicas may be in a rack that already has one
	total   float64
	at      []float64
}

// annealSpot is a position on the ring that is the source or the target of a move. A source is occupied until the move
// runs, and a target from then on.
type annealSpot struct {
	move     int32
	rack     int32
	isTarget bool
	reach    int32 // how many of the preceding spots the move's cost depends on
}

// annealMove is a move, join or leave. Moves run in the order of when, and cost is the number of bytes that the move
// streams.
type annealMove struct {
	when     float64
	cost     float64
	from, to int32 // indexes into annealer.spots; -1 for a join or leave
	round    int32 // the last trial that affected it
	far      bool  // the node keeps none of its data
	class    annealClass
}

// annealClass holds the properties that two nodes must share for their targets to be swapped without unbalancing the
// ring.
type annealClass struct {
	weight uint64
	rack   int32 // -1 if racks do not matter
}

// annealCost is the result of moveCost. bytes is the amount that the move streams. from and to are the numbers of
// spots, before the move's source and before its target, that were examined to compute it. far means that the node
// keeps none of its data.
type annealCost struct {
	bytes    float64
	from, to int32
	far      bool
}

// Annealing parameters. On a ring of 1,000 nodes, 100 times as many trials saved only another 0.5%.
const (
	annealTries           = 300000 // trials for the whole ring, divided evenly among its nodes
	annealTriesPerMoveMax = 5000   // upper limit on one move's share of annealTries
	annealTriesPerMoveMin = 100    // trials that every move gets in addition to its share
	annealHot             = 0.1    // initial temperature, as a fraction of the average range
	annealStages          = 1024
	annealCool            = 0.9962 // cooling factor per stage; 1/50 over all stages
	annealNear            = 3      // how many spots apart two moves can be to swap targets
)

// anneal returns the actions in an order that is likely to stream less, possibly with their targets swapped. It returns
// nil if newAnnealer cannot handle them. The usual number of trials is divided by part, so a larger part gives a
// quicker, rougher result.
func (p *problem) anneal(acts []balance.Action, part int) (out []balance.Action) {
	a := p.newAnnealer(acts)
	if a == nil {
		return nil
	}
	a.run(p.annealTries(len(acts)) / part)
	order := make([]int, len(acts))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(i, j int) int { return cmp.Compare(a.moves[i].when, a.moves[j].when) })
	for _, i := range order {
		x := acts[i]
		if to := a.moves[i].to; to >= 0 {
			x.To = []balance.Position{a.at[to]}
		}
		out = append(out, x)
	}
	return out
}

func (p *problem) annealTries(moves int) int {
	return moves * (annealTriesPerMoveMin + min(annealTriesPerMoveMax, annealTries/len(p.model.Ring.Nodes)))
}

// newAnnealer prepares to anneal acts. It returns nil if there is nothing to reorder, or if the annealer's simplified
// cost model would be wrong. The model assumes that the number of racks and the number of replicas of each range stay
// the same throughout the plan.
func (p *problem) newAnnealer(acts []balance.Action) *annealer {
	if len(acts) < 2 || !p.racksStay() {
		return nil
	}

	a := &annealer{rnd: rand.New(rand.NewPCG(1, 1)), moves: make([]annealMove, len(acts)+1)}
	a.moves[len(acts)].when = math.Inf(-1)
	a.buildSpots(p, acts)

	for _, pl := range p.places {
		if pl.Factor >= len(p.held) {
			if len(p.leave) > 0 || len(p.held) < len(p.stay) {
				return nil
			}
			continue // Every node stores all data of this placement throughout, so no move streams any of it.
		}

		repeats := pl.Factor
		if pl.RackAware && p.racks() > 1 {
			repeats = max(0, pl.Factor-p.racks())
		}
		a.places = append(a.places,
			annealPlace{pl.Factor, repeats, pl.Between(balance.Position{}, balance.Position{}).Float(),
				p.byteOffsets(pl, a.at)})
	}
	if len(a.places) == 0 {
		return nil
	}

	byRack := p.racksMustAlternate()
	for i := range acts {
		c := annealClass{p.model.Ring.Nodes[acts[i].Node].Weight.Value(), -1}
		if byRack {
			c.rack = p.model.RackOf[acts[i].Node]
		}
		a.moves[i].class = c
		a.setCost(int32(i), a.moveCost(int32(i)))
	}

	a.trial = make([]annealCost, len(a.moves))
	return a
}

// racksStay reports whether the set of non-empty racks is the same throughout the plan.
func (p *problem) racksStay() bool {
	stays := map[int32]bool{}
	for _, v := range p.stay[:len(p.held)] {
		stays[p.model.RackOf[v]] = true
	}
	return !slices.ContainsFunc(slices.Concat(p.stay[len(p.held):], p.leave),
		func(v int) bool { return !stays[p.model.RackOf[v]] })
}

// buildSpots creates the spots in ring order, and gives the moves initial times that reflect their order in acts.
func (a *annealer) buildSpots(p *problem, acts []balance.Action) {
	type token struct {
		at   balance.Position
		spot annealSpot
	}
	var all []token
	moves := make(map[balance.Position]bool, len(acts))
	for i, x := range acts {
		m, rack := &a.moves[i], p.model.RackOf[x.Node]
		m.when = (float64(i) + 0.5) / float64(len(acts))
		m.from = -1
		m.to = -1
		for _, at := range x.From {
			all = append(all, token{at, annealSpot{move: int32(i), rack: rack}})
			moves[at] = true
		}
		for _, at := range x.To {
			all = append(all, token{at, annealSpot{move: int32(i), rack: rack, isTarget: true}})
		}
	}

	for i, at := range p.held {
		if !moves[at] {
			all = append(all, token{at,
				annealSpot{move: int32(len(acts)), rack: p.model.RackOf[p.stay[i]], isTarget: true}})
		}
	}

	slices.SortStableFunc(all, func(x, y token) int { return x.at.Compare(y.at) })
	for k, t := range all {
		a.at = append(a.at, t.at)
		m := &a.moves[t.spot.move]
		switch {
		case int(t.spot.move) == len(acts):
		case t.spot.isTarget:
			m.to = int32(k)
		default:
			m.from = int32(k)
		}
		a.spots = append(a.spots, t.spot)
	}
}

// storedInterval returns the interval of the ring, in byte offsets, that the node of a move would store if its token
// were at the given spot at the time of the move. The interval ends at the spot. To find its start, the function walks
// backward over the occupied spots until the nodes that it has passed would take the place of this node as a replica.
// It raises *seen to the number of spots examined. left is negative if the interval wraps around the start of the ring.
func (a *annealer) storedInterval(pl *annealPlace, move, spot int32, seen *int32) (left, right float64) {
	now := a.moves[move].when
	rack := a.spots[spot].rack
	wrap := 0.0
	others, repeats := 0, 0
	a.racks = a.racks[:0]
	at := spot

	for back := int32(1); int(back) < len(a.spots); back++ {
		at--
		if at < 0 {
			at = int32(len(a.spots) - 1)
			wrap = pl.total
		}
		s := &a.spots[at]
		if s.move == move || (a.moves[s.move].when < now) != s.isTarget {
			continue
		}

		switch {
		case pl.repeats == pl.factor:
			others++
		case !slices.Contains(a.racks, s.rack):
			a.racks = append(a.racks, s.rack)
			others++
		default:
			repeats++
			if repeats <= pl.repeats {
				others++
			}
		}

		if others == pl.factor || (repeats >= pl.repeats && slices.Contains(a.racks, rack)) {
			*seen = max(*seen, back)
			return pl.at[at] - wrap, pl.at[spot]
		}
	}

	*seen = int32(len(a.spots) - 1)
	return pl.at[spot] - pl.total, pl.at[spot]
}

// moveCost returns the bytes that a move streams. The node receives the data that it stores only after the move, and
// other nodes receive the data that it stores only before, so the cost is the symmetric difference of the two
// intervals.
func (a *annealer) moveCost(move int32) (c annealCost) {
	m := &a.moves[move]
	c.far = true
	for k := range a.places {
		pl := &a.places[k]
		var l1, r1, l2, r2 float64
		if m.from >= 0 {
			l1, r1 = a.storedInterval(pl, move, m.from, &c.from)
		}
		if m.to >= 0 {
			l2, r2 = a.storedInterval(pl, move, m.to, &c.to)
		}
		c.bytes += r1 - l1 + r2 - l2
		for _, wrap := range [...]float64{0, pl.total, -pl.total} {
			if both := min(r1, r2+wrap) - max(l1, l2+wrap); both > 0 {
				c.bytes -= both + both
				c.far = false
			}
		}
	}
	return c
}

func (a *annealer) setCost(move int32, c annealCost) {
	m := &a.moves[move]
	m.cost, m.far = c.bytes, c.far
	if m.from >= 0 {
		a.spots[m.from].reach = c.from
	}
	if m.to >= 0 {
		a.spots[m.to].reach = c.to
	}
	a.span = max(a.span, c.from, c.to)
}

func (a *annealer) run(tries int) {
	arc := 0.0
	n := len(a.moves) - 1
	for _, pl := range a.places {
		arc += pl.total / float64(len(a.spots)-n)
	}
	heat := float64(annealHot * arc)
	for i := range tries {
		if i*annealStages/tries > (i-1)*annealStages/tries {
			heat *= annealCool
		}
		// Allowing an exponentially distributed increase is equivalent to the usual Metropolis rule, which accepts an
		// increase d with probability exp(-d/heat).
		allowance := float64(heat * a.exponential())
		a.round++
		a.affected = a.affected[:0]
		move := int32(a.rnd.IntN(n))
		if a.rnd.IntN(3) > 0 {
			a.tryReschedule(move, allowance)
		} else {
			a.trySwap(move, allowance)
		}
	}
}

// exponential returns an exponentially distributed number with mean 1. It uses only comparisons (von Neumann 1951),
// because logarithms can differ between platforms and plans must not.
func (a *annealer) exponential() float64 {
	for whole := 0.0; ; whole++ {
		first := float64(a.rnd.Float64()) // the conversion prevents a fused multiply-add
		last, odd := first, true
		for {
			next := a.rnd.Float64()
			if next >= last {
				break
			}
			last, odd = next, !odd
		}
		if odd {
			return whole + first
		}
	}
}

// near picks a random spot at most far spots away from the move's source or target, and returns the move that the spot
// belongs to. ok is false if the spot belongs to no other move.
func (a *annealer) near(move, far int32) (other int32, ok bool) {
	m := &a.moves[move]
	spot := m.from
	if spot < 0 || (m.to >= 0 && a.rnd.IntN(2) == 0) {
		spot = m.to
	}
	n := int32(len(a.spots))
	far = min(far, n-1)
	other = a.spots[(spot+int32(a.rnd.IntN(int(2*far+1)))-far+n)%n].move
	return other, other != move && int(other) < len(a.moves)-1
}

// tryReschedule runs a trial that reschedules a move to shortly before or after another move that is nearby on the
// ring. It undoes the change if the cost rises by more than allowance.
func (a *annealer) tryReschedule(move int32, allowance float64) {
	other, ok := a.near(move, a.span)
	if !ok {
		return
	}
	m := &a.moves[move]
	was := m.when
	m.when = a.moves[other].when + float64((float64(a.rnd.Float64())-0.5)/float64(len(a.moves)))
	a.markAffected(move)
	a.markAffectedAt(m.from, was, m.when)
	a.markAffectedAt(m.to, was, m.when)
	if !a.accept(allowance) {
		m.when = was
	}
}

// trySwap runs a trial that swaps the targets of the given move and another move of the same class. The other move is
// usually nearby on the ring. If the given move's node keeps none of its data, the other may instead be any move for
// which that is also true, since neither has anything to lose. The swap is undone if the cost rises by more than
// allowance.
func (a *annealer) trySwap(move int32, allowance float64) {
	m := &a.moves[move]
	other, ok := a.near(move, annealNear)
	if m.far && a.rnd.IntN(3) == 0 {
		for range 8 {
			if other = int32(a.rnd.IntN(len(a.moves) - 1)); a.moves[other].far {
				break
			}
		}
		ok = other != move
	}

	o := &a.moves[other]
	if !ok || m.to < 0 || o.to < 0 || m.class != o.class {
		return
	}

	a.markAffected(move)
	a.markAffected(other)
	first, last := min(m.when, o.when), max(m.when, o.when)
	toM, toO := &a.spots[m.to], &a.spots[o.to]
	if toM.rack != toO.rack {
		last = math.Inf(1) // The two spots end up with different racks, which affects all later moves too.
	}
	a.markAffectedAt(m.to, first, last)
	a.markAffectedAt(o.to, first, last)

	swap := func() {
		m.to, o.to = o.to, m.to
		toM.move, toO.move = toO.move, toM.move
		toM.rack, toO.rack = toO.rack, toM.rack
	}
	swap()
	if !a.accept(allowance) {
		swap()
	}
}

// markAffected adds a move to a.affected, unless the current trial has already added it.
func (a *annealer) markAffected(move int32) {
	if m := &a.moves[move]; m.round != a.round {
		m.round = a.round
		a.affected = append(a.affected, move)
	}
}

// markAffectedAt is called when a trial changes the state of a spot during the period between the times from and to. It
// marks the moves that run in that period and whose cost depends on the spot.
func (a *annealer) markAffectedAt(spot int32, from, to float64) {
	if spot < 0 {
		return
	}
	if to < from {
		from, to = to, from
	}
	for d := int32(1); d <= a.span; d++ {
		spot++
		if int(spot) == len(a.spots) {
			spot = 0
		}
		if s := &a.spots[spot]; s.reach >= d {
			if when := a.moves[s.move].when; from <= when && when <= to {
				a.markAffected(s.move)
			}
		}
	}
}

// accept recomputes the cost of the affected moves. If their total rises by no more than allowance, it stores the new
// costs and returns true. Otherwise the caller must undo the trial.
func (a *annealer) accept(allowance float64) bool {
	left := allowance
	for _, i := range a.affected {
		left += a.moves[i].cost
	}
	for k, i := range a.affected {
		a.trial[k] = a.moveCost(i)
		left -= a.trial[k].bytes
		if left < 0 {
			return false
		}
	}
	for k, i := range a.affected {
		a.setCost(i, a.trial[k])
	}
	return true
}

// annealOutcome anneals the actions of o, and replaces them with the result if an exact replay confirms that it streams
// less. The usual number of trials is divided by part.
func (p *problem) annealOutcome(o *outcome, part int) {
	if len(p.held) == 0 || !o.found {
		return
	}
	nodes := map[int]bool{}
	for _, a := range o.acts {
		if nodes[a.Node] { // the annealer cannot handle a node that moves twice
			return
		}
		nodes[a.Node] = true
	}
	acts := p.anneal(o.acts, part)
	if acts == nil {
		return
	}
	if bytes, ok := p.streamed(acts); ok && bytes < o.Bytes {
		o.acts = acts
		o.Bytes = bytes
		o.RackScore = p.scoreAfter(acts)
	}
}

// streamed returns the bytes that acts stream according to an exact replay. ok is false if a target is occupied when
// its move runs.
func (p *problem) streamed(acts []balance.Action) (sum float64, ok bool) {
	r := p.newLocalReplay()
	for _, a := range acts {
		if len(a.To) > 0 && r.Owner(a.To[0]) >= 0 {
			return 0, false
		}
		sum += r.Apply(a, nil).Bytes.Float()
	}
	return sum, true
}
