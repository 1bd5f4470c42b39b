package measured

import (
	"math"
	"math/bits"
	"math/rand/v2"
	"slices"

	"helenus/balance"
)

// search looks for a target ring by threshold accepting (Dueck and Scheuer 1990), a kind of simulated annealing that
// needs no exponential function, and so gives the same result on every platform.
//
// Each step moves one token. The cost of a ring is the bytes that nodes lack for it, plus a constant for each moved
// token, plus a part of what cleanups rewrite, plus its weighted penalty. The weight starts low, so that only transfers
// from the most loaded nodes to the least loaded ones pay, and grows until all nodes are within the band.
type search struct {
	*state
	rand     *rand.Rand
	tokens   [][]balance.Position // tokens[v][i] replaces start[v][i]
	original map[balance.Position]bool
	bytes    float64 // the sum of received
	rewrites float64 // the sum of problem.rewritten
	moves    int
	// rewriteCost multiplies the rewritten bytes. The first byte that a node gives up costs all its SSTables, so at 1 no
	// step would ever begin. The searches try different values, and solve compares their whole costs.
	rewriteCost float64
	// weight multiplies the penalty, and a step may raise the cost by up to threshold.
	weight, threshold float64
	escapeLocalMinima bool // see stressOutliers
	from, to          [1]balance.Position
}

// The schedule of a search.
const (
	stages        = 32
	penaltyGrowth = 1.25 // per stage
	penaltyLast   = 1000
	cooling       = 0.82 // per stage
)

// stepCount returns the length of one search.
func (p *problem) stepCount() int { return min(max(3000*len(p.movable), 20_000), 1_000_000) }

func (p *problem) newSearch(seed uint64) *search {
	s := &search{
		state:       p.newState(),
		rand:        rand.New(rand.NewPCG(seed, 0)),
		original:    map[balance.Position]bool{},
		weight:      1,
		threshold:   [...]float64{0.1, 0.3, 0.03, 1}[seed%4],
		rewriteCost: [...]float64{0.03, 0.1, 0.01}[seed%3],
	}
	for v := range p.start {
		s.tokens = append(s.tokens, slices.Clone(p.start[v]))
		for _, at := range p.Model.Ring.Nodes[v].Tokens {
			s.original[at] = true
		}
	}
	if p.Vnodes { // there are so many ways to balance the ring that the search need not climb far
		s.threshold /= 16
	}
	for _, a := range p.joinsAndLeaves(p.start) {
		s.try(a)
		s.commit(a)
	}
	for v, bytes := range s.received {
		s.bytes += bytes
		s.rewrites += s.rewritten(int32(v), s.given[v])
	}
	return s
}

func (s *search) run(steps int) {
	for stage := 0; stage < stages && len(s.movable) > 0; stage++ {
		for range steps / stages {
			s.propose()
		}
		for _, v := range s.movable {
			for i, home := range s.start[v] {
				s.step(v, i, home)
			}
		}
		if s.escapeLocalMinima && stage >= stages/4 {
			s.stressOutliers()
		}
		s.weight = min(s.weight*penaltyGrowth, penaltyLast)
		s.threshold = s.threshold * cooling
	}
}

// stressOutliers raises the penalty of the nodes that are beyond the tolerance, and lowers it again for the others. Such
// a node then passes a large partition on, although its neighbors must first get worse (Morris 1993).
func (s *search) stressOutliers() {
	for v, load := range s.loads {
		if math.Abs(s.deviation(v, load)) > s.tolerance {
			s.stress[v] *= 2
		} else {
			s.stress[v] = max(1, s.stress[v]*0.75)
		}
	}
}

// propose tries to move a token, usually by a short distance, and otherwise to a position near a token of a loaded
// node.
func (s *search) propose() {
	v := s.movable[s.rand.IntN(len(s.movable))]
	jump := s.rand.IntN(3) == 0
	for range s.rand.IntN(4) {
		u := s.movable[s.rand.IntN(len(s.movable))]
		if math.Abs(s.deviation(u, s.loads[u])) > math.Abs(s.deviation(v, s.loads[v])) {
			v = u
		}
	}

	i := s.rand.IntN(len(s.tokens[v]))
	if s.rand.IntN(2) == 0 { // prefer a token that moves anyway
		for k := 1; k < len(s.tokens[v]) && s.tokens[v][i] == s.start[v][i]; k++ {
			i = (i + 1) % len(s.tokens[v])
		}
	}

	dc := int(s.Model.DCOf[v])
	points, l := s.points[dc], s.replay.Layout(dc)
	if len(points) == 0 {
		return
	}

	near := s.tokens[v][i]
	if jump {
		near = l.Tokens[(l.HolderOf(points[s.rand.IntN(len(points))])+len(l.Tokens)-s.rand.IntN(2))%len(l.Tokens)]
	}

	// The distance, in samples, is spread evenly over the orders of magnitude.
	farthest := min(len(points), 4*len(points)/l.NodeCount)
	distance := s.rand.IntN(1<<s.rand.IntN(bits.Len(uint(farthest))+1)) % len(points)
	if s.rand.IntN(2) == 0 {
		distance = len(points) - distance
	}

	gap := (countUpTo(points, near) + distance) % len(points)
	left := points[(gap+len(points)-1)%len(points)]
	size := s.Model.Size
	width := balance.Distance(left, points[gap], size)
	to := balance.Advance(left, width.Fraction(1+s.rand.Uint64N(1<<16-1), 1<<16), size)

	// Another token's old position may not be free yet when this one moves, and the smallest token is reserved.
	if !s.original[to] && !to.IsZero() {
		s.step(v, i, to)
	}
}

// step moves token i of node v, unless that costs too much or exceeds a limit.
func (s *search) step(v, i int, to balance.Position) {
	if s.replay.Owner(to) >= 0 {
		return
	}

	s.from[0], s.to[0] = s.tokens[v][i], to
	moves := 0
	if s.original[s.from[0]] {
		moves = 1
	} else if s.original[to] {
		moves = -1
	}
	if s.Goal.MovesMax > 0 && s.moves+moves > s.Goal.MovesMax {
		return
	}

	a := balance.Action{Kind: balance.MoveToken, Node: v, From: s.from[:], To: s.to[:]}
	penalty := s.try(a)
	if s.blocked {
		return
	}

	var bytes, rewrites float64
	for _, c := range s.changes {
		bytes += c.received
		rewrites += s.rewritten(c.node, s.given[c.node]+c.given) - s.rewritten(c.node, s.given[c.node])
		if c.received > 0 && !s.fits(c.node, s.received[c.node]+c.received) {
			return
		}
		if s.byteExcess(int(c.node), c.received-c.given) > s.byteExcess(int(c.node), 0) {
			return
		}
	}

	if bytes > 0 && s.bytes+bytes > s.bytesMax {
		return
	}
	if written := bytes + rewrites; written > 0 && s.bytes+s.rewrites+written > s.writtenMax {
		return
	}

	weighted := bytes + float64(s.rewriteCost*rewrites)
	cost := float64(s.weight*penalty) + weighted/s.nodeBytes + float64(s.moveCost*float64(moves))
	if cost < s.threshold*s.rand.Float64() {
		s.commit(a)
		s.tokens[v][i] = to
		s.bytes += bytes
		s.rewrites += rewrites
		s.moves += moves
	}
}

func (p *problem) fits(node int32, growth float64) bool {
	return p.budgets == nil || growth <= p.budgets[node]
}
