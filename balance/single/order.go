package single

import (
	"slices"

	"helenus/balance"
)

// orderer chooses the order of a circle's moves. Whatever the order, each node must receive the data that it lacks for
// the final ring. Anything streamed beyond that is waste: data that a node receives and later loses, or loses and later
// regains. At each step, the orderer greedily takes the least wasteful move whose target is free. The
// annealer improves the order afterward.
type orderer struct {
	problem  *problem
	replay   *balance.Replay
	now      *balance.Layout // the current layout
	final    *balance.Layout
	todo     []balance.Action
	done     []bool
	parked   []bool
	blocked  []bool // the move's target is occupied
	waste    []float64
	cost     []float64   // bytes that the move streams
	ofNode   map[int]int // maps a node to its index in todo
	byTarget []int       // indexes into todo, sorted by the action's target token
	buf      []int32
}

// newLocalReplay starts a replay that contains only this circle's nodes, at their current tokens.
func (p *problem) newLocalReplay() *balance.Replay {
	tokens := make([][]balance.Position, len(p.model.Ring.Nodes))
	for i, h := range p.held {
		tokens[p.stay[i]] = []balance.Position{h}
	}
	for i, h := range p.leaveTokens {
		tokens[p.leave[i]] = []balance.Position{h}
	}
	return balance.NewPartReplay(p.model, p.circle.Domain, p.places, tokens)
}

// order returns the actions in a cheap order, and the bytes that they stream. If nodes block each other because each
// holds the target of another, one of them first moves to a temporary token, so the result can be longer than acts. It
// is shorter than acts if no valid order was found.
func (p *problem) order(acts []balance.Action) (out []balance.Action, bytes float64) {
	n := len(acts)
	r := p.newLocalReplay()
	o := &orderer{
		problem: p,
		replay:  r,
		now:     r.Layout(p.circle.Domain),
		todo:    acts,
		done:    make([]bool, n),
		parked:  make([]bool, n),
		blocked: make([]bool, n),
		waste:   make([]float64, n),
		cost:    make([]float64, n),
		ofNode:  map[int]int{},
	}

	o.computeFinalLayout()
	for i, a := range o.todo {
		o.ofNode[a.Node] = i
		o.evaluate(i)
		if len(a.To) > 0 {
			o.byTarget = append(o.byTarget, i)
			_, o.blocked[i] = o.now.Index(a.To[0])
		}
	}
	slices.SortFunc(o.byTarget, func(a, b int) int { return o.todo[a].To[0].Compare(o.todo[b].To[0]) })

	for range acts {
		i := o.next()
		if i < 0 {
			if i = o.park(&out, &bytes); i < 0 {
				break // No move is possible. The caller detects this from the length of the result.
			}
		}

		o.done[i] = true
		out = append(out, o.todo[i])
		e := o.replay.Apply(o.todo[i], nil)
		o.block(o.todo[i])
		bytes += e.Bytes.Float()
		o.refresh(o.todo[i])
	}
	return out, bytes
}

// computeFinalLayout sets o.final to the layout after all actions.
func (o *orderer) computeFinalLayout() {
	tokens := make([][]balance.Position, len(o.replay.Tokens))
	copy(tokens, o.replay.Tokens)
	for _, a := range o.todo {
		tokens[a.Node] = a.To
	}
	o.final = o.problem.model.NewLayout(o.problem.circle.Domain, tokens)
}

// evaluate sets o.waste[i] and o.cost[i] to what move i would waste and stream if it ran next.
func (o *orderer) evaluate(i int) {
	o.waste[i], o.cost[i] = 0, 0
	o.replay.Try(o.todo[i], func(c balance.RangeChange) {
		waste, cost := o.rangeCost(c)
		o.waste[i], o.cost[i] = o.waste[i]+waste, o.cost[i]+cost
	})
}

// rangeCost returns the bytes wasted and the bytes streamed by the change c. Whether a change is waste depends on the
// final replicas, which can differ within the range, so the range is split at the tokens of the final ring and each
// piece is counted separately.
func (o *orderer) rangeCost(c balance.RangeChange) (waste, cost float64) {
	terms := c.Place.Terms(o.final)
	size := o.problem.model.Size
	width := balance.Distance(c.Left, c.Right, size)
	left := c.Left
	if width.IsZero() {
		width = size
	}
	at, done := -1, balance.Position{} // done is the offset from the range's left end
	if len(o.final.Tokens) > 0 {
		at = o.final.HolderOf(balance.Advance(left, balance.At(1), size))
	}

	for last := false; !last; {
		right := c.Right
		last = true
		o.buf = o.buf[:0]
		if at >= 0 {
			end := o.final.Tokens[at]
			if d := balance.Distance(c.Left, end, size); done.Less(d) && d.Less(width) {
				right = end
				last = false
				done = d
			}
			o.buf, _ = c.Place.Replicas(o.problem.model, o.final, terms, at, o.buf)
			at++
			if at == len(o.final.Tokens) {
				at = 0
			}
		}

		kept, came := o.countReplicas(c)
		w := c.Place.Between(left, right).Float()
		waste = waste + float64(w*float64(kept))
		cost = cost + float64(w*float64(came))
		left = right
	}
	return waste, cost
}

// countReplicas counts, for one piece of the changed range c, the nodes that receive it (came) and the changes that a
// later move must undo (wasted). The latter are nodes that receive the piece but are not among its final replicas, and
// nodes that lose it but are. o.buf must hold the final replicas.
func (o *orderer) countReplicas(c balance.RangeChange) (wasted, came int) {
	for _, v := range c.After {
		if !slices.Contains(c.Before, v) {
			came++
			if !slices.Contains(o.buf, v) {
				wasted++
			}
		}
	}
	for _, v := range c.Before {
		if !slices.Contains(c.After, v) && slices.Contains(o.buf, v) {
			wasted++
		}
	}
	return wasted, came
}

// next returns the index of the least wasteful move that can run now, or -1 if none can.
func (o *orderer) next() int {
	best := -1
	for i := range o.todo {
		if o.done[i] || !o.possible(i) {
			continue
		}
		if best < 0 || (o.waste[i] < o.waste[best] && !balance.NearlyEqual(o.waste[i], o.waste[best])) {
			best = i
		}
	}
	return best
}

func (o *orderer) possible(i int) bool {
	a := &o.todo[i]
	if len(a.To) == 0 {
		for _, pl := range o.problem.places {
			if o.now.NodeCount-1 < pl.Factor {
				return false
			}
		}
		return true
	}
	return !o.blocked[i]
}

// block updates o.blocked after action a, which has freed its source token and occupied its target.
func (o *orderer) block(a balance.Action) {
	set := func(p balance.Position, taken bool) {
		k, ok := slices.BinarySearchFunc(o.byTarget, p,
			func(i int, p balance.Position) int { return o.todo[i].To[0].Compare(p) })
		if ok {
			o.blocked[o.byTarget[k]] = taken
		}
	}
	for _, p := range a.From {
		set(p, false)
	}
	for _, p := range a.To {
		set(p, true)
	}
}

// park resolves a deadlock in which the target of every remaining move is occupied. It moves a node that is in
// another's way to a temporary token just after its own target, and repeats this until some move can run. It appends
// the extra moves to *out and adds their cost to *bytes. It returns the index of the move that can now run, or -1 if
// there is none.
func (o *orderer) park(out *[]balance.Action, bytes *float64) int {
	for {
		best := -1
		for i, a := range o.todo {
			if o.done[i] || o.parked[i] || len(a.To) == 0 || len(a.From) == 0 {
				continue
			}
			if _, wanted := o.final.Index(a.From[0]); wanted && (best < 0 || o.cost[i] < o.cost[best]) {
				best = i
			}
		}
		if best < 0 {
			return -1
		}

		a := o.todo[best]
		spot := a.To[0]
		for range len(o.now.Tokens) + len(o.final.Tokens) + 1 {
			spot = balance.Advance(spot, balance.At(1), o.problem.model.Size)
			_, taken := o.now.Index(spot)
			if _, wanted := o.final.Index(spot); !taken && !wanted {
				break
			}
		}
		if _, taken := o.now.Index(spot); taken {
			return -1
		}

		o.parked[best] = true
		step := balance.Action{Kind: balance.MoveNode, Node: a.Node, From: a.From, To: []balance.Position{spot}}
		*out = append(*out, step)
		*bytes += o.replay.Apply(step, nil).Bytes.Float()
		o.block(step)
		o.todo[best].From = step.To
		o.evaluate(best)
		o.refresh(step)

		if i := o.next(); i >= 0 {
			return i
		}
	}
}

// refresh re-evaluates the remaining moves whose source or target is near the source or target of action a. Action a is
// unlikely to have changed the cost of more distant moves.
func (o *orderer) refresh(a balance.Action) {
	for i := range o.around(a) {
		o.evaluate(i)
	}
}

func (o *orderer) around(a balance.Action) map[int]bool {
	again := map[int]bool{}
	reach := 1
	for _, pl := range o.problem.places {
		reach = max(reach, pl.Factor)
	}
	l := o.now
	if len(l.Tokens) == 0 {
		return again
	}
	for _, p := range append(slices.Clone(a.From), a.To...) {
		at := l.HolderOf(p)
		span := min(reach, (len(l.Tokens)-1)/2)
		for k := -span; k <= span; k++ {
			if i, ok := o.ofNode[int(l.Owners[(at+k+len(l.Tokens))%len(l.Tokens)])]; ok && !o.done[i] {
				again[i] = true
			}
		}
		first, last := l.Tokens[(at-span-1+2*len(l.Tokens))%len(l.Tokens)], l.Tokens[(at+span)%len(l.Tokens)]
		o.targets(first, last, again)
	}
	return again
}

// targets adds to the set into the remaining moves whose target lies between the tokens first and last.
func (o *orderer) targets(first, last balance.Position, into map[int]bool) {
	if len(o.byTarget) == 0 {
		return
	}
	at, _ := slices.BinarySearchFunc(o.byTarget, first,
		func(i int, p balance.Position) int { return o.todo[i].To[0].Compare(p) })
	width := balance.Distance(first, last, o.problem.model.Size)
	for n := range o.byTarget {
		i := o.byTarget[(at+n)%len(o.byTarget)]
		if width.Less(balance.Distance(first, o.todo[i].To[0], o.problem.model.Size)) {
			break
		}
		if !o.done[i] {
			into[i] = true
		}
	}
}
