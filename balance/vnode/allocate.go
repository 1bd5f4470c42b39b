package vnode

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"helenus/balance"
)

// allocate chooses count tokens for a joining node. It adds the tokens one at a time, each at the position that brings
// the new node, and the nodes that it takes data from, closest to their ideal shares. It then improves the result by
// removing each token in turn and choosing its position again.
func allocate(r *balance.Ring, j balance.Join, count int, g balance.Goal) ([]balance.Position, error) {
	a, err := allocatorFor(r, j, count, g)
	if err != nil {
		return nil, err
	}
	return a.allocate(count)
}

func allocatorFor(r *balance.Ring, j balance.Join, count int, g balance.Goal) (*allocator, error) {
	g.Join = append(slices.Clone(g.Join), j)
	task, err := balance.NewTask(r, g)
	if err != nil {
		return nil, err
	}
	w := New(task)
	if count < 1 || count > balance.TokensMax/len(w.Model.Ring.Nodes) {
		return nil, fmt.Errorf("balance: invalid number of tokens for a node: %d", count)
	}
	tokens := make([][]balance.Position, len(w.Model.Ring.Nodes))
	for v := range tokens {
		tokens[v] = slices.Clone(w.Model.Ring.Nodes[v].Tokens)
	}
	return w.newAllocator(tokens, w.Model.ByID[j.ID]), nil
}

// allocator places the tokens of one node.
type allocator struct {
	planner    *Planner
	tokens     [][]balance.Position // of all nodes, before the allocation
	node       int
	objectives []*objective       // the first objective is for the node's circle
	now        *balance.Layout    // the current layout of the first objective
	arcs       []balance.Position // the ranges in which a token may be placed, by their end tokens
}

// objective is one way to count the nodes' shares. An allocator minimizes the sum of the costs of its objectives.
type objective struct {
	replay *balance.Replay
	node   int
	weight float64   // multiplies the costs
	ideal  []float64 // ideal share of each node in bytes; 0 outside the circle
	// target is the size that the joining node should have once the current token is placed. With k of n tokens placed,
	// it is k/n of the node's ideal share.
	target float64
	gains  [2][]float64
	seen   []int32
	marked []bool
}

// Limits on the search.
const (
	allocateArcs   = 256     // most ranges that are tried for each new token
	allocateEffort = 1 << 23 // limits ranges tried times tokens in the ring, for large rings
	allocateRounds = 2       // most passes that choose the position of every token again
)

// rackWeight is the weight of the shares within a rack that do not count yet; see JoinTokens.
const rackWeight = 0.1

// allocate chooses count tokens for the node.
func (a *allocator) allocate(count int) ([]balance.Position, error) {
	w, v := a.planner, a.node
	own := a.objectives[0].replay
	a.candidates()
	for k := range count {
		a.aimAt(k+1, count)
		if !a.place() {
			return nil, fmt.Errorf("balance: the ring has no free positions for %d more tokens of %s", count-k,
				w.Model.Ring.Nodes[v].ID)
		}
	}
	for range allocateRounds {
		before := a.total()
		for range count {
			first := own.Tokens[v][0]
			a.apply(balance.Action{Kind: balance.MoveToken, Node: v, From: []balance.Position{first}})
			a.place()
		}
		if a.total() > before*(1-1e-3) {
			break
		}
	}
	return avoidTaken(own.Tokens[v], a.tokens, w.Model.Size), nil
}

func (pl *Planner) newAllocator(tokens [][]balance.Position, v int) *allocator {
	c := pl.circleOf(v)
	own := pl.newObjective(c, tokens, v, 1)
	return &allocator{
		planner:    pl,
		tokens:     tokens,
		node:       v,
		objectives: []*objective{own},
		now:        own.replay.Layout(c.Domain),
	}
}

// evenOutRack makes the allocator also even out the ranges that the nodes of its rack would have if each rack stored
// one replica.
func (a *allocator) evenOutRack() {
	c := a.planner.circleOf(a.node)
	nodes := a.planner.Model.Ring.Nodes
	rack := &balance.Circle{
		Domain: c.Domain,
		Mode:   balance.ModeRack,
		Nodes: slices.DeleteFunc(
			slices.Clone(c.Nodes),
			func(v int) bool { return nodes[v].Rack != nodes[a.node].Rack },
		),
	}
	a.objectives = append(a.objectives, a.planner.newObjective(rack, a.tokens, a.node, rackWeight))
}

// aimAt sets the targets for the k-th of n tokens.
func (a *allocator) aimAt(k, n int) {
	for _, x := range a.objectives {
		x.target = x.ideal[a.node] * float64(k) / float64(n)
	}
}

func (a *allocator) apply(step balance.Action) {
	for _, x := range a.objectives {
		x.replay.Apply(step, nil)
	}
}

func (pl *Planner) newObjective(c *balance.Circle, tokens [][]balance.Position, v int, weight float64) *objective {
	places, seen := pl.counted(c, tokens)
	n := len(tokens)
	own := make([][]balance.Position, len(tokens))
	for u := range seen {
		own[u] = slices.Clone(seen[u])
	}
	r := balance.NewPartReplay(pl.Model, c.Domain, places, own)
	for _, p := range places {
		r.Fill(p)
	}
	x := &objective{replay: r, node: v, weight: weight, ideal: make([]float64, n), marked: make([]bool, n)}
	for i := range x.gains {
		x.gains[i] = make([]float64, n)
	}
	total, weights := 0.0, 0.0
	for _, p := range places {
		for _, s := range p.Data {
			total += float64(s.Total.Float() * float64(min(p.Factor, len(c.Nodes))))
		}
	}
	for _, u := range c.Nodes {
		weights += float64(pl.Model.Ring.Nodes[u].Weight.Value())
	}
	for _, u := range c.Nodes {
		x.ideal[u] = total * float64(pl.Model.Ring.Nodes[u].Weight.Value()) / weights
	}
	return x
}

// counted returns the placements and tokens from which the shares in circle c are computed. In ModeReplicated, these
// are the real ones. The other modes count only primary ranges within the circle, which is modeled by a replication
// factor of 1 and by omitting the tokens of all other nodes.
func (pl *Planner) counted(
	c *balance.Circle, tokens [][]balance.Position,
) (places []*balance.Placement, seen [][]balance.Position) {
	for _, p := range pl.Model.Places {
		if p.Domain == c.Domain || p.Domain == balance.AllDatacenters {
			places = append(places,
				&balance.Placement{Domain: c.Domain, Factor: p.Factor, RackAware: p.RackAware, Data: p.Data})
		}
	}
	if c.Mode == balance.ModeReplicated {
		return places, tokens
	}
	for i, p := range places {
		places[i] = &balance.Placement{Domain: c.Domain, Factor: 1, RackAware: false, Data: p.Data}
	}
	seen = make([][]balance.Position, len(tokens))
	for _, v := range c.Nodes {
		seen[v] = tokens[v]
	}
	return places, seen
}

// candidates fills a.arcs with the ranges in which a new token is most likely to help: wide ranges of overloaded nodes.
func (a *allocator) candidates() {
	pos := a.now.Tokens
	type arc struct {
		end  balance.Position
		cost float64
	}
	most := max(2, min(allocateArcs, allocateEffort/(len(pos)+1)))
	all := make([]arc, len(pos))
	for i, p := range pos { // rank by width and by the owner's load
		own := a.now.Owners[i]
		held := 1.0
		if x := a.objectives[0]; x.ideal[own] > 0 {
			held = x.replay.Stored[own].Float() / x.ideal[own]
		}
		all[i] = arc{p, -a.width(i).Float() * held * held}
	}
	slices.SortFunc(all, func(x, y arc) int { return cmp.Compare(x.cost, y.cost) })
	for _, x := range all[:min(len(all), most)] {
		a.arcs = append(a.arcs, x.end)
	}
}

// width returns the width of the range that ends at token i.
func (a *allocator) width(i int) balance.Position {
	pos := a.now.Tokens
	width := balance.Distance(pos[(i+len(pos)-1)%len(pos)], pos[i], a.planner.Model.Size)
	if width.IsZero() {
		return a.planner.Model.Size
	}
	return width
}

// place adds one token where it helps most, and reports whether it found a position.
func (a *allocator) place() bool {
	if len(a.now.Tokens) == 0 {
		a.arcs = append(a.arcs, balance.Position{})
		a.apply(balance.Action{Kind: balance.JoinNode, Node: a.node, To: []balance.Position{{}}})
		return true
	}
	best, _, found := a.find()
	if found {
		a.apply(balance.Action{Kind: balance.MoveToken, Node: a.node, To: []balance.Position{best}})
	}
	return found
}

// find returns the best position for one more token among the candidate ranges, and the amount by which a token there
// would change the total cost. The cost is the sum of the nodes' squared deviations, so a negative change is an
// improvement.
func (a *allocator) find() (best balance.Position, least float64, found bool) {
	least = math.Inf(1)
	for _, end := range a.arcs {
		if at, cost, ok := a.within(end); ok && cost < least {
			best = at
			least = cost
			found = true
		}
	}
	return best, least, found
}

// jump finds the best move of one of node v's tokens to anywhere on the ring. ok is false if no move helps.
func (pl *Planner) jump(tokens [][]balance.Position, v int) (out balance.Action, ok bool) {
	a := pl.newAllocator(tokens, v)
	a.candidates()
	a.aimAt(1, 1)
	least := a.total() * (1 - 1e-3)
	for _, p := range tokens[v] {
		a.apply(balance.Action{Kind: balance.MoveToken, Node: v, From: []balance.Position{p}})
		at, cost, found := a.find()
		cost += a.total()
		if found && cost < least && at != p {
			least, ok = cost, true
			out = balance.Action{
				Kind: balance.MoveToken,
				Node: v,
				From: []balance.Position{p},
				To:   avoidTaken([]balance.Position{at}, tokens, pl.Model.Size),
			}
		}
		a.apply(balance.Action{Kind: balance.MoveToken, Node: v, To: []balance.Position{p}})
	}
	return out, ok
}

// within returns the best position for a new token in the range that ends at the token end, and the resulting change in
// cost. While the new token stays within one range, the size of each node is a linear function of its position. Probing
// two positions, at one quarter and three quarters of the range, is therefore enough to predict all others.
func (a *allocator) within(end balance.Position) (at balance.Position, cost float64, ok bool) {
	i, there := a.now.Index(end)
	if !there {
		return at, 0, false
	}
	left, width := a.now.Tokens[(i+len(a.now.Tokens)-1)%len(a.now.Tokens)], a.width(i)
	if width.Less(balance.At(8)) {
		return at, 0, false
	}
	for _, x := range a.objectives {
		x.forgetProbes()
		for k, quarter := range []uint64{1, 3} {
			x.probe(balance.Advance(left, width.Fraction(quarter, 4), a.planner.Model.Size), x.gains[k])
		}
	}
	f, cost := a.lowest()
	return balance.Advance(left, width.Fraction(uint64(f*(1<<20)), 1<<20), a.planner.Model.Size), cost, true
}

func (ob *objective) forgetProbes() {
	for _, v := range ob.seen {
		ob.gains[0][v] = 0
		ob.gains[1][v] = 0
		ob.marked[v] = false
	}
	ob.seen = ob.seen[:0]
}

// probe adds to into[v] the bytes that each node v would gain if the new token were at p. Losses are negative.
func (ob *objective) probe(p balance.Position, into []float64) {
	step := balance.Action{Kind: balance.MoveToken, Node: ob.node, To: []balance.Position{p}}
	ob.replay.Try(step, func(c balance.RangeChange) {
		w := c.Place.Between(c.Left, c.Right).Float()
		for _, v := range c.After {
			if !slices.Contains(c.Before, v) {
				ob.note(v, into, w)
			}
		}
		for _, v := range c.Before {
			if !slices.Contains(c.After, v) {
				ob.note(v, into, -w)
			}
		}
	})
}

func (ob *objective) note(v int32, into []float64, w float64) {
	if !ob.marked[v] {
		ob.marked[v] = true
		ob.seen = append(ob.seen, v)
	}
	into[v] += w
}

// lowest returns the position in the probed range at which a new token has the lowest cost, as a fraction f of the
// range's width, and the change in cost that the token causes. The cost is a convex function of the position, so a
// ternary search finds its minimum.
func (a *allocator) lowest() (f, cost float64) {
	at := func(f float64) (sum float64) {
		for _, x := range a.objectives {
			for _, v := range x.seen {
				g0, g1 := x.gains[0][v], x.gains[1][v]
				sum += x.cost(v, x.replay.Stored[v].Float()+g0+float64(float64((g1-g0)*(f-0.25))*2))
			}
		}
		return sum
	}

	lo, hi := 1.0/16, 15.0/16
	for range 20 {
		x, y := lo+(hi-lo)/3, hi-(hi-lo)/3
		if at(x) <= at(y) {
			hi = y
		} else {
			lo = x
		}
	}
	f = float64((lo + hi) / 2)
	if at(0.5) <= at(f) {
		f = 0.5
	}

	cost = at(f)
	for _, x := range a.objectives {
		for _, v := range x.seen {
			cost -= x.cost(v, x.replay.Stored[v].Float())
		}
	}
	return f, cost
}

// cost returns the weighted, squared relative deviation that node v would have if it stored held bytes.
func (ob *objective) cost(v int32, held float64) float64 {
	ideal := ob.ideal[v]
	if ideal == 0 {
		return 0
	}
	off := held/ideal - 1
	if int(v) == ob.node {
		off = (held - ob.target) / ideal
	}
	return float64(ob.weight * float64(off*off))
}

func (a *allocator) total() (sum float64) {
	for _, x := range a.objectives {
		for v := range x.ideal {
			sum += x.cost(int32(v), x.replay.Stored[v].Float())
		}
	}
	return sum
}

func (pl *Planner) circleOf(v int) *balance.Circle {
	for i := range pl.Circles {
		if slices.Contains(pl.Circles[i].Nodes, v) {
			return &pl.Circles[i]
		}
	}
	return &pl.Circles[0]
}

// usualTokens returns the largest token count among the nodes of v's datacenter.
func (pl *Planner) usualTokens(v int) int {
	n := 1
	for u := range pl.Model.Ring.Nodes {
		if pl.Model.DCOf[u] == pl.Model.DCOf[v] {
			n = max(n, len(pl.Model.Ring.Nodes[u].Tokens))
		}
	}
	return n
}
