package single

import (
	"cmp"
	"math"
	"slices"

	"helenus/balance"
)

// small finds the optimal plan for a small circle by exhaustive search. It lists the balanced rings in which at least
// one node keeps its token (smallrings.go). For each ring, it searches all assignments of nodes to slots and all orders
// of moves (smallsearch.go).
//
// The members are numbered as in problem.stay, followed by the leaving nodes.
type small struct {
	problem     *problem
	node        []int              // per member, its index in the model; problem.stay comes first
	at          []balance.Position // per member, its token; unset for joining nodes
	class       []int              // per member, its index in classes, or -1 if it leaves
	classes     []smallClass
	joins       uint32 // bit set of the joining members
	byMoves     bool   // moves take priority over bytes
	states      int    // states visited so far
	statesMax   int    // limit on states
	rackIx      []uint8
	diskBudgets []float64 // per member, the additional bytes that it may store; nil means no limit
}

// smallClass is a group of count nodes with the same rack and weight. It makes no difference to the balance which of
// them takes which slot, so a shape assigns slots to classes, not to nodes.
type smallClass struct {
	rack   int32 // -1 if racks do not matter
	weight uint64
	count  int
}

// Limits on the search. Larger problems fall back to the heuristics.
const (
	smallMembersMax   = 12
	smallShapesMax    = 20000
	smallVisitsMax    = 100000 // shapes generated, including those that are discarded
	smallStatesMax    = 100000
	smallPositionsMax = 63 // distinct tokens in one search; they must fit in a 64-bit set
	exhaustiveTimes   = 50 // factor by which Goal.Exhaustive raises smallStatesMax
	smallDetours      = 2  // extra moves that a plan may use to get nodes out of each other's way
)

// shape is a candidate final ring for the exhaustive search. It fixes the slots (at) and the class of the node in each
// slot (class), and leaves the choice of node within a class to the search. score is its rack score, and bound is a
// lower bound on the bytes streamed to reach it.
type shape struct {
	at    []balance.Position
	class []uint8
	moves int // number of existing nodes that cannot stay
	score int
	bound float64
}

// solveSmall searches the circle. ok is false if it is too large or no plan was found. The proof is exhaustive only if
// the search was complete.
func (p *problem) solveSmall() (_ solution, ok bool) {
	if len(p.held) == 0 || len(p.stay)+len(p.leave) > smallMembersMax {
		return solution{}, false
	}
	s := p.newSmall()
	shapes, complete := s.rings()
	best := s.best(shapes)
	out := solution{outcome: best, steps: best.acts, proof: balance.ProofHeuristic, noBound: true}
	searchedAll := complete && s.states <= s.statesMax
	everyNodeMoves := s.byMoves && best.Moves >= len(p.held) // the shapes cover only rings in which one stays
	if searchedAll && p.exact && !everyNodeMoves {
		out.proof = balance.ProofExhaustive
		out.bound = best.Bytes
		out.noBound = false
	}
	return out, best.found
}

// newSmall numbers the members and groups them into classes. Nodes of different racks share a class if racks affect
// neither the goal nor the placement of data, because fewer classes mean fewer shapes to search.
func (p *problem) newSmall() *small {
	s := &small{problem: p, statesMax: smallStatesMax, byMoves: p.goal.MovesFirst()}
	if p.goal.Exhaustive {
		s.statesMax *= exhaustiveTimes
	}

	byRack := p.racks() > 1 && (p.goal.Racks != balance.RacksIgnore || !p.rackIndependent())
	for k, v := range p.stay {
		c := smallClass{rack: -1, weight: p.weight(k)}
		if byRack {
			c.rack = p.model.RackOf[v]
		}
		at := slices.IndexFunc(s.classes, func(o smallClass) bool { return o.rack == c.rack && o.weight == c.weight })
		if at < 0 {
			at = len(s.classes)
			s.classes = append(s.classes, c)
		}
		s.classes[at].count++
		s.node, s.class = append(s.node, v), append(s.class, at)
		if k < len(p.held) {
			s.at = append(s.at, p.held[k])
		} else {
			s.joins |= 1 << k
			s.at = append(s.at, balance.Position{})
		}
	}

	for i, v := range p.leave {
		s.node = append(s.node, v)
		s.class = append(s.class, -1)
		s.at = append(s.at, p.leaveTokens[i])
	}

	racks := map[int32]uint8{}
	budgets := p.model.DiskBudgets(p.goal)
	for _, v := range s.node {
		r := p.model.RackOf[v]
		if _, ok := racks[r]; !ok {
			racks[r] = uint8(len(racks))
		}
		s.rackIx = append(s.rackIx, racks[r])
		if budgets != nil {
			s.diskBudgets = append(s.diskBudgets, budgets[v])
		}
	}
	return s
}

// best returns the best plan that reaches one of the shapes. It searches the most promising shapes first, so that their
// plans rule out most of the others. If racks have top priority, it considers shapes with a worse rack score only if
// none with a better score can be reached.
func (s *small) best(shapes []shape) (best outcome) {
	for i := range shapes {
		g := s.searchSpace(&shapes[i], false)
		// If bytes rank above moves, the bound must allow for moving a node that is already at a slot.
		g.anyToken = !s.byMoves
		shapes[i].bound = g.bound()
	}

	goal := s.problem.goal
	racksBeforeBytes := slices.Index(goal.Objective, balance.ByRack) < slices.Index(goal.Objective, balance.ByBytes)
	byScore := goal.RacksFirst() || (s.byMoves && racksBeforeBytes)
	slices.SortStableFunc(shapes, func(a, b shape) int {
		if a.score != b.score && byScore {
			return a.score - b.score
		}
		return cmp.Or(cmp.Compare(a.bound, b.bound), a.score-b.score)
	})

	for len(shapes) > 0 {
		n := len(shapes)
		if goal.RacksFirst() {
			if n = slices.IndexFunc(shapes, func(x shape) bool { return x.score > shapes[0].score }); n < 0 {
				n = len(shapes)
			}
		}
		if best = s.bestOf(shapes[:n]); best.found || s.states > s.statesMax {
			return best
		}
		shapes = shapes[n:]
	}
	return best
}

// bestOf returns the best plan that reaches any of the shapes. If moves rank above bytes, it starts with the smallest
// possible number of moves, and allows up to smallDetours more only while it has found no plan.
func (s *small) bestOf(shapes []shape) (best outcome) {
	if !s.byMoves {
		for i := range shapes {
			s.try(&shapes[i], math.MaxInt, &best)
		}
		return best
	}
	least := math.MaxInt
	for i := range shapes {
		least = min(least, shapes[i].moves)
	}
	for moves := least; moves <= least+smallDetours && !best.found; moves++ {
		for i := range shapes {
			if shapes[i].moves <= moves {
				s.try(&shapes[i], moves, &best)
			}
		}
	}
	return best
}

// try searches for a plan that reaches shape x in at most the given number of moves, and stores it in *best if it is
// better. It skips the search if the shape's rack score or lower bound shows that it cannot be better.
func (s *small) try(x *shape, moves int, best *outcome) {
	limit := math.Inf(1)
	if best.found {
		goal := s.problem.goal
		bytesBeforeRacks := slices.Index(goal.Objective, balance.ByBytes) < slices.Index(goal.Objective, balance.ByRack)
		switch {
		case bytesBeforeRacks, goal.RacksFirst(), x.score == best.RackScore:
			limit = best.Bytes
		case x.score > best.RackScore:
			return
		}
	}

	likely := outcome{Figures: balance.Figures{Bytes: x.bound, Moves: x.moves, RackScore: x.score}, found: true}
	if !s.byMoves && best.found && best.less(&likely, s.problem.goal.Objective) {
		return
	}

	// x.bound assumes that no node makes an extra move, so it cannot rule out a search that allows them.
	detour := s.byMoves && moves > x.moves
	if s.states > s.statesMax || (!detour && x.bound > limit*(1+1e-12)) {
		return
	}

	g := s.searchSpace(x, !s.byMoves || detour)
	g.budget = moves
	if o := g.search(limit); o.found {
		o.RackScore = x.score
		if o.less(best, s.problem.goal.Objective) {
			*best = o
		}
	}
}
