package single

import (
	"math/big"
	"slices"
	"sync"

	"helenus/balance"
)

// problem is the input for planning one circle: its nodes, their current tokens, and how wide a range may be in the
// balanced ring.
type problem struct {
	model  *balance.Model
	goal   *balance.Goal
	circle balance.Circle
	// stay lists the nodes that are in the circle at the end, whether or not they move. The nodes that already have a
	// token come first, in ring order, followed by the joining nodes. An index into stay is called a member.
	stay        []int
	held        []balance.Position // held[i] is the current token of stay[i]; joining nodes have none
	leave       []int
	leaveTokens []balance.Position // tokens of the nodes in leave
	lo, hi      balance.Position   // smallest and largest width of a balanced range, on the axis
	axis        axis
	even        bool // all weights are equal
	// exact is set if the circle is independent of the rest of the ring: its moves do not change what other nodes
	// stream, and vice versa. Only then does an optimal plan for the circle prove anything about the plan for the whole
	// ring.
	exact  bool
	places []*balance.Placement // the placements as seen from inside the circle; see localPlaces
	// scratch is a pool of *chainScratch, and matchers is a pool of *matcher.
	scratch, matchers *sync.Pool
}

// axis maps tokens to coordinates in which equal distances hold equal amounts of data. This lets the planner look for
// evenly spaced coordinates even if some parts of the ring hold more data than others. If data is spread evenly,
// uniform is true and the coordinate is the token itself.
type axis struct {
	size    balance.Position
	model   *balance.Model
	circle  *balance.Circle
	total   balance.Bytes
	uniform bool
	cuts    []balance.Position // tokens at which the density changes, starting at 0
	sums    []*big.Int         // cumulative data up to each cut
	rates   []*big.Int         // data per token after each cut
}

// axisBits sets the length of a non-uniform axis to 2^axisBits. That is finer than one token except on the largest
// rings, and the sum of two coordinates still fits in a Position.
const axisBits = 126

func newAxis(m *balance.Model, c *balance.Circle) axis {
	a := axis{size: m.Size, model: m, circle: c, uniform: true}
	var spaces []*balance.KeyspaceData
	for _, p := range m.Places {
		if p.Domain == c.Domain || p.Domain == balance.AllDatacenters {
			spaces = append(spaces, p.Data...)
		}
	}

	if !slices.ContainsFunc(spaces, func(s *balance.KeyspaceData) bool { return len(s.Cuts) > 1 }) {
		return a
	}
	a.total = c.Measure(m, balance.Position{}, balance.Position{})
	if a.total.IsZero() {
		return a
	}

	a.uniform, a.size = false, balance.Position{Hi: 1 << (axisBits - 64), Lo: 0}
	for _, s := range spaces {
		a.cuts = append(a.cuts, s.Cuts...)
	}
	slices.SortFunc(a.cuts, balance.Position.Compare)
	a.cuts = slices.Compact(a.cuts)

	for _, cut := range a.cuts {
		rate := new(big.Int)
		for _, s := range spaces {
			rate.Add(rate, new(big.Int).SetUint64(s.DensityAt(cut)))
		}
		a.sums, a.rates = append(a.sums, a.upTo(cut)), append(a.rates, rate)
	}
	return a
}

// upTo returns how much data there is up to a token.
func (a *axis) upTo(p balance.Position) *big.Int {
	if p.IsZero() {
		return new(big.Int)
	}
	return a.circle.Measure(a.model, balance.Position{}, p).Big()
}

// coordinate returns the position of token p on the axis.
func (a *axis) coordinate(p balance.Position) balance.Position {
	if a.uniform {
		return p
	}
	n := a.upTo(p)
	return balance.PositionOf(n.Quo(n.Lsh(n, axisBits), a.total.Big()))
}

// tokenAt is the inverse of coordinate. It returns the last token whose coordinate is at most y.
func (a *axis) tokenAt(y balance.Position) balance.Position {
	if a.uniform {
		return y
	}
	below := y.Add(balance.At(1)).Big() // the first coordinate above y
	below.Mul(below, a.total.Big()).Sub(below, big.NewInt(1))
	return a.last(below.Rsh(below, axisBits))
}

// last returns the last token for which the amount of data from the start of the ring up to that token is at most data.
func (a *axis) last(data *big.Int) balance.Position {
	i, found := slices.BinarySearchFunc(a.sums, data, (*big.Int).Cmp)
	if !found {
		i--
	}
	for i+1 < len(a.sums) && a.sums[i+1].Cmp(data) <= 0 { // skip stretches without data
		i++
	}
	end := a.model.Size
	if i+1 < len(a.cuts) {
		end = a.cuts[i+1]
	}
	end = end.Sub(balance.At(1))
	if a.rates[i].Sign() == 0 {
		return end
	}
	way := new(big.Int).Sub(data, a.sums[i])
	way.Quo(way, a.rates[i])
	if way.Cmp(end.Sub(a.cuts[i]).Big()) >= 0 {
		return end
	}
	return a.cuts[i].Add(balance.PositionOf(way))
}

// split returns the token that divides the range (from, to] so that the fraction num/den of its data lies before the
// token. If from equals to, the range is the whole ring. The computation is exact: it avoids axis coordinates, which
// can be coarser than a token.
func (a *axis) split(from, to balance.Position, num, den uint64) balance.Position {
	if a.uniform {
		d := balance.Distance(from, to, a.size)
		if d.IsZero() {
			d = a.size
		}
		return balance.Advance(from, d.Fraction(num, den), a.size)
	}
	d := a.circle.Measure(a.model, from, to).Big()
	total := a.total.Big()
	d.Mul(d, new(big.Int).SetUint64(num)).Quo(d, new(big.Int).SetUint64(den))
	d.Add(d, a.upTo(from))
	if d.Cmp(total) >= 0 {
		d.Sub(d, total)
	}
	return a.last(d)
}

func newProblem(m *balance.Model, g *balance.Goal, c balance.Circle, leaving []bool) *problem {
	p := &problem{
		model:    m,
		goal:     g,
		circle:   c,
		scratch:  &sync.Pool{New: newChainScratch},
		matchers: &sync.Pool{New: newMatcher},
	}
	p.axis = newAxis(m, &p.circle)

	inside := func(v int) bool {
		return m.InDomain(v, c.Domain) && (c.Rack < 0 || m.RackOf[v] == c.Rack)
	}
	for v := range m.Ring.Nodes {
		if leaving[v] && inside(v) {
			p.leave, p.leaveTokens = append(p.leave, v), append(p.leaveTokens, m.Ring.Nodes[v].Tokens[0])
		}
	}

	var joins []int
	for _, v := range c.Nodes {
		if len(m.Ring.Nodes[v].Tokens) == 0 {
			joins = append(joins, v)
		} else {
			p.stay = append(p.stay, v)
		}
	}

	token := func(v int) balance.Position { return m.Ring.Nodes[v].Tokens[0] }
	slices.SortFunc(p.stay, func(a, b int) int { return token(a).Compare(token(b)) })
	for _, v := range p.stay {
		p.held = append(p.held, token(v))
	}
	p.stay = append(p.stay, joins...)

	p.even = true
	for _, v := range p.stay {
		p.even = p.even && m.Ring.Nodes[v].Weight.Value() == m.Ring.Nodes[p.stay[0]].Weight.Value()
	}

	p.localPlaces()
	p.lo, p.hi = p.bounds(1, uint64(len(p.stay)))
	return p
}

// localPlaces sets p.places to the placements that apply to this circle, and sets p.exact. In ModeRack, each rack
// stores one replica of all data, so the circle is planned as a ring of its own with a replication factor of 1.
func (p *problem) localPlaces() {
	p.exact = true
	for _, pl := range p.model.Places {
		switch {
		case pl.Domain != p.circle.Domain && pl.Domain != balance.AllDatacenters:
			continue
		case p.circle.Mode == balance.ModeRack:
			p.places = append(p.places,
				&balance.Placement{Domain: p.circle.Domain, Factor: 1, RackAware: false, Data: pl.Data})
			p.exact = p.exact && pl.RackAware && pl.Factor == p.model.RacksIn(p.circle.Domain)
		default:
			p.places = append(p.places,
				&balance.Placement{Domain: p.circle.Domain, Factor: pl.Factor, RackAware: pl.RackAware, Data: pl.Data})
			p.exact = p.exact && (pl.Domain == p.circle.Domain || len(p.model.DCs) == 1)
		}
	}
	if len(p.places) == 0 { // this circle stores no data, so balance the tokens
		p.places = append(p.places, p.model.TokensAsData(p.circle.Domain))
		p.exact = false
	}
}

// bounds returns the smallest and the largest range that is balanced for a node whose share
// is num/den of the circle.
func (p *problem) bounds(num, den uint64) (lo, hi balance.Position) {
	share := new(big.Rat).SetInt(p.axis.size.Big())
	share.Mul(share, new(big.Rat).SetFrac(new(big.Int).SetUint64(num), new(big.Int).SetUint64(den)))
	off := new(big.Rat).Mul(share, p.goal.Tolerance.Rat())
	unit := big.NewRat(1, 1)
	if !p.axis.uniform { // one token's data, in axis units
		unit.SetFrac(new(big.Int).SetUint64(p.circle.SlackUnit(p.model)), p.axis.total.Big())
		unit.Mul(unit, new(big.Rat).SetInt(p.axis.size.Big()))
	}
	off.Add(off, new(big.Rat).Mul(unit, new(big.Rat).SetInt(new(big.Int).SetUint64(p.goal.Slack))))
	floor := func(r *big.Rat) *big.Int { return new(big.Int).Div(r.Num(), r.Denom()) }
	low, high := new(big.Rat).Sub(share, off), new(big.Rat).Add(share, off)
	least := new(big.Int).Neg(floor(new(big.Rat).Neg(low)))
	most := floor(high)
	if f := floor(share); least.Cmp(f) > 0 {
		least = f
	}
	if c := new(big.Int).Neg(floor(new(big.Rat).Neg(share))); most.Cmp(c) < 0 {
		most = c
	}
	if least.Sign() < 1 {
		least.SetInt64(1)
	}
	return balance.PositionOf(least), balance.PositionOf(most)
}

// slots returns the number of tokens in the balanced circle.
func (p *problem) slots() int { return len(p.stay) }
