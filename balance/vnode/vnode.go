// Package vnode plans for nodes with several tokens (vnodes): which tokens to move to balance the ring, and which
// tokens to give a new node. balance/planner calls Planner, and the agent calls JoinTokens when a node joins.
//
// Shifting a token between its neighbors transfers data from one node to another. shift.go chooses such shifts, and
// reroute.go looks for cheaper ones. allocate.go chooses the tokens of new nodes, and moves a token elsewhere on the
// ring when shifts are not enough.
package vnode

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"

	"helenus/balance"
)

// bandParts returns the fractions of the tolerance that Plan aims for if its first attempt fails. The search is
// heuristic, and aiming for a tighter tolerance leads to different shifts, which may meet the real tolerance.
func bandParts() []float64 { return []float64{0.8, 0.5, 0.2} }

// reachTries is how many wider tolerances Plan tries when it cannot meet the goal, so that its error can suggest a
// tolerance that works.
const reachTries = 4

// Planner makes plans for one Task.
type Planner struct {
	*balance.Task
	shifts shifts
	band   float64 // fraction of the tolerance to aim for
}

// shifts selects the kinds of shifts that a plan may use. Direct shifts, from an overloaded node or to an underloaded
// one, are always allowed.
type shifts struct {
	detours bool // also route data through nodes that are within their limits
	reroute bool // look for other shifts that stream less
}

// waysToShift returns the variants to try. The best one differs from ring to ring.
func waysToShift() []shifts { return []shifts{{}, {detours: true}, {detours: true, reroute: true}} }

// New returns a Planner for t.
func New(t *balance.Task) *Planner { return &Planner{Task: t} }

// Plan returns the token moves that balance the ring. If it cannot reach the tolerance, the error suggests a reachable
// one where possible.
func (pl *Planner) Plan() (*balance.Plan, error) {
	plan, err := pl.bestMovesTo(1)
	if err == nil || pl.Missed == 0 {
		return plan, err
	}
	least := pl.Missed
	for _, part := range bandParts() {
		if closer, failed := pl.bestMovesTo(part); failed == nil {
			return closer, nil
		}
		least = min(least, pl.Missed)
	}
	goal := pl.Goal
	defer func() { pl.Goal = goal }()
	for range reachTries {
		least = math.Ceil(least*1.01*1e4) / 1e4
		if least >= 1 {
			break
		}
		pl.Goal.Tolerance = balance.Decimal(strconv.FormatFloat(least, 'f', 4, 64))
		if _, failed := pl.tokenMovesTo(1); failed == nil {
			return nil, &balance.Impossible{
				Reason: fmt.Sprintf("found no token moves that reach tolerance %s; %s (%.2f%%) can be reached",
					goal.Tolerance, pl.Goal.Tolerance, 100*least),
			}
		}
	}
	return nil, err
}

// bestMovesTo calls tokenMovesTo(part) once for each variant in waysToShift, and returns the plan that is best by the
// goal's objective.
func (pl *Planner) bestMovesTo(part float64) (best *balance.Plan, err error) {
	for _, pl.shifts = range waysToShift() {
		plan, failed := pl.tokenMovesTo(part)
		switch {
		case failed != nil:
			err = failed
		case best == nil || plan.Figures().Less(best.Figures(), pl.Goal.Objective):
			best = plan
		}
		if best != nil && best.Summary.Moves == 0 {
			break
		}
	}
	if best != nil {
		return best, nil
	}
	return nil, err
}

// tokenMovesTo allocates tokens to joining nodes, removes leaving nodes, and then moves tokens until every node's
// deviation is at most part times the tolerance.
func (pl *Planner) tokenMovesTo(part float64) (*balance.Plan, error) {
	pl.Missed, pl.band = 0, 1
	var acts []balance.Action
	tokens := make([][]balance.Position, len(pl.Model.Ring.Nodes))
	for v := range tokens {
		tokens[v] = slices.Clone(pl.Model.Ring.Nodes[v].Tokens)
	}

	for _, j := range pl.Goal.Join {
		v := pl.Model.ByID[j.ID]
		at, err := pl.newAllocator(tokens, v).allocate(pl.usualTokens(v))
		if err != nil {
			return nil, err
		}
		tokens[v] = at
		acts = append(acts, balance.Action{Kind: balance.JoinNode, Node: v, To: slices.Clone(at)})
	}

	for _, id := range pl.Goal.Leave {
		v := pl.Model.ByID[id]
		acts = append(acts, balance.Action{Kind: balance.LeaveNode, Node: v, From: tokens[v]})
		tokens[v] = nil
	}

	bound := 0.0
	known := len(pl.Goal.Join)+len(pl.Goal.Leave) == 0
	for i := range pl.Circles {
		known = known && pl.countsStored(&pl.Circles[i])
		pl.band = 1
		bound += pl.shifterFor(&pl.Circles[i], tokens).bytesBound()
		pl.band = part
		acts = append(acts, pl.evenOut(&pl.Circles[i], tokens)...)
	}

	acts = pl.fold(acts)
	q := balance.Quality{Proof: balance.ProofHeuristic, Bound: bound, Known: known && bound > 0}
	if len(acts) == 0 && pl.Settled() {
		q.Proof = balance.ProofExhaustive
	}
	return pl.Finish(acts, q)
}

// countsStored reports whether the shares that are balanced in circle c equal the bytes that its nodes really store.
// Only then is bytesBound a valid lower bound for the plan.
func (pl *Planner) countsStored(c *balance.Circle) bool {
	for _, p := range pl.Model.Places {
		switch {
		case p.Domain != c.Domain && p.Domain != balance.AllDatacenters:
		case p.Domain != c.Domain && len(pl.Model.DCs) > 1,
			c.Mode == balance.ModePrimary && p.Factor > 1,
			c.Mode == balance.ModeRack && (!p.RackAware || p.Factor != pl.Model.RacksIn(c.Domain)):
			return false
		}
	}
	return true
}

// fold shortens a plan in which a node joins and later moves one of its tokens. Where possible, it drops the move and
// lets the node join with the final token instead.
func (pl *Planner) fold(acts []balance.Action) (out []balance.Action) {
	joined := make(map[int]int) // node to the index of its join in out
	held := make(map[balance.Position]bool)
	for v := range pl.Model.Ring.Nodes {
		for _, p := range pl.Model.Ring.Nodes[v].Tokens {
			held[p] = true
		}
	}
	for _, a := range acts {
		at, joins := joined[a.Node]
		switch {
		case a.Kind == balance.JoinNode:
			joined[a.Node] = len(out)
		case a.Kind == balance.MoveToken && joins && !held[a.To[0]]:
			came := out[at].To
			came[slices.Index(came, a.From[0])] = a.To[0]
			continue
		}
		// The join runs earlier than the move that it replaces, so it must avoid every token that was held in between.
		for _, p := range a.To {
			held[p] = true
		}
		out = append(out, a)
	}
	return out
}

// Limits on the search when shifts are not enough.
const (
	shiftRounds   = 4       // consecutive rounds of shifts; uneven data needs several
	jumpsPerNode  = 2       // moves of a token to another part of the ring, per node
	jumpTries     = 8       // nodes considered per jump
	jumpTokensMax = 1 << 17 // largest ring that is searched for jumps
)

// evenOut returns token moves that bring every node of circle c within its limits, or as close as it can. It prefers
// shifts, which stream the least. When shifts no longer help, it makes one jump, which moves a token to another part of
// the ring, and then tries shifts again. It applies the moves to tokens.
func (pl *Planner) evenOut(c *balance.Circle, tokens [][]balance.Position) (acts []balance.Action) {
	shifts := 0
	for jumps := 0; ; {
		s := pl.shifterFor(c, tokens)
		if s.countOutside() == 0 {
			return acts
		}
		shifts++
		if shifts <= shiftRounds {
			s.run(pl.shifts.detours)
			if pl.shifts.reroute {
				s.reroute()
			}
			if now := s.acts(); len(now) > 0 {
				acts = pl.appendMoves(acts, now, tokens)
				continue
			}
		}
		a, ok := pl.jumpOf(s, tokens)
		jumps++
		if !ok || jumps > jumpsPerNode*len(c.Nodes) {
			return acts
		}
		acts = pl.appendMoves(acts, []balance.Action{a}, tokens)
		shifts = 0
	}
}

// appendMoves applies the moves in now to tokens, and appends them to acts. If a node of another datacenter holds the
// target of a move, the move goes to the next free token instead.
func (pl *Planner) appendMoves(acts, now []balance.Action, tokens [][]balance.Position) []balance.Action {
	for _, a := range now {
		if len(pl.Model.DCs) > 1 {
			a.To = avoidTaken(a.To, tokens, pl.Model.Size)
		}
		at := tokens[a.Node]
		at[slices.Index(at, a.From[0])] = a.To[0]
		acts = append(acts, a)
	}
	return acts
}

// jumpOf finds a useful move of one token to another part of the ring. It tries the tokens of the nodes that are
// farthest outside their limits.
func (pl *Planner) jumpOf(s *shifter, tokens [][]balance.Position) (a balance.Action, ok bool) {
	if len(s.at) > jumpTokensMax {
		return a, false
	}
	var order []int
	for v := range s.held {
		if s.outside(int32(v), s.held[v]) > 0 {
			order = append(order, v)
		}
	}
	slices.SortStableFunc(order, func(a, b int) int {
		return cmp.Compare(s.outside(int32(b), s.held[b]), s.outside(int32(a), s.held[a]))
	})
	for _, v := range order[:min(len(order), jumpTries)] {
		if a, ok = pl.jump(tokens, v); ok {
			return a, true
		}
	}
	return a, false
}

// shifterFor returns a shifter for circle c. The limits of each node are its ideal share plus and minus the allowed
// deviation. Nodes outside the circle have no limits.
func (pl *Planner) shifterFor(c *balance.Circle, tokens [][]balance.Position) *shifter {
	places, seen := pl.counted(c, tokens)
	s := newShifter(pl.Model, c.Domain, places, seen)
	s.fewMoves = pl.Goal.MovesFirst()
	total, weights := 0.0, 0.0
	for _, v := range c.Nodes {
		total += s.held[v]
		weights += float64(pl.Model.Ring.Nodes[v].Weight.Value())
	}
	tol, _ := pl.Goal.Tolerance.Rat().Float64()
	tol *= pl.band
	slack := float64(float64(pl.Goal.Slack) * float64(c.SlackUnit(pl.Model)))
	for v := range s.held {
		s.lo[v], s.hi[v] = math.Inf(-1), math.Inf(1)
	}
	for _, v := range c.Nodes {
		ideal := total * float64(pl.Model.Ring.Nodes[v].Weight.Value()) / weights
		off := float64(tol*ideal) + slack
		s.margin[v] = float64(off * 1e-6)
		s.lo[v], s.hi[v] = ideal-off+s.margin[v], ideal+off-s.margin[v]
	}
	return s
}

// countOutside returns how many nodes are outside their limits.
func (s *shifter) countOutside() (n int) {
	for v := range s.held {
		if s.outside(int32(v), s.held[v]) > 0 {
			n++
		}
	}
	return n
}

// bytesBound returns a lower bound on the bytes that must be streamed to bring all nodes within their limits.
// Overloaded nodes must give up their excess, and underloaded nodes must receive their deficit. One transfer can serve
// both, so the bound is the larger of the two totals.
func (s *shifter) bytesBound() float64 {
	much, little := 0.0, 0.0
	for v, held := range s.held {
		much += max(0, held-s.hi[v]-s.margin[v])
		little += max(0, s.lo[v]-s.margin[v]-held)
	}
	return max(much, little)
}
