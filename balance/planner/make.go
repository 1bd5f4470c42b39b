// Package planner creates plans that balance a ring. MakePlan creates one plan, and Simulate a series for a growing
// ring.
//
// It delegates to balance/measured if the ring's load was measured, and otherwise to balance/single for single-token
// nodes and to balance/vnode for vnodes. If the goal limits moves or bytes, it chooses the moves that help most. Like
// those packages, it does no I/O and reads no clock.
package planner

import (
	"math"

	"helenus/balance"
	"helenus/balance/measured"
	"helenus/balance/single"
	"helenus/balance/vnode"
)

// work holds the planners for one task.
type work struct {
	*balance.Task
	nodes  *single.Planner
	tokens *vnode.Planner
}

// MakePlan returns a plan that takes ring r to goal g. If it finds none, the error is a *balance.Impossible.
func MakePlan(r *balance.Ring, g balance.Goal) (*balance.Plan, error) {
	t, err := balance.NewTask(r, g)
	if err != nil {
		return nil, err
	}
	if even := storesEvenly(t); even != nil {
		t = even
	}
	p, err := makePlan(t)
	if err != nil {
		return nil, err
	}
	p.Warnings = append(p.Warnings, t.DownWarnings()...)
	if r.Estimated && len(p.Steps) > 0 {
		p.Summary.Proof = balance.ProofHeuristic
		p.Summary.LowerBound = "0"
		p.Summary.Gap = -1
	}
	return p, nil
}

// storesEvenly returns a task that needs no moves if the goal leaves the mode open, and each node already stores
// exactly its share although its own ranges differ. Three nodes with three replicas are an example. Otherwise it
// returns nil.
func storesEvenly(t *balance.Task) *balance.Task {
	if t.Goal.Mode != balance.ModeAuto || t.Vnodes || t.Ring.Sampled() || t.Settled() {
		return nil
	}
	g := t.Goal
	g.Mode = balance.ModeReplicated
	g.Tolerance, g.Slack = "0", 0
	even, err := balance.NewTask(t.Ring, g)
	if err != nil || !even.Settled() {
		return nil
	}
	// A datacenter without replicas looks even with any tokens, but will need good ones when it gets its data.
	stored := balance.NewReplay(even.Model).Stored
	for _, c := range even.Circles {
		if stored[c.Nodes[0]].Float() == 0 {
			return nil
		}
	}
	even.Goal.Tolerance, even.Goal.Slack = t.Goal.Tolerance, t.Goal.Slack
	return even
}

func makePlan(t *balance.Task) (*balance.Plan, error) {
	if t.Ring.Sampled() {
		return planMeasured(t)
	}
	w := &work{Task: t, nodes: single.New(t), tokens: vnode.New(t)}
	plan := w.full
	if w.Goal.MovesMax > 0 || w.Goal.BytesMax != "" {
		plan = w.partial
	}
	p, err := plan()
	if err != nil {
		return nil, err
	}
	if w.Goal.Frontier > 0 {
		w.frontier(p)
	}
	return p, nil
}

// MissesGoal reports whether a plan for measured load leaves the ring beyond the tolerance. Its warnings say why.
func MissesGoal(r *balance.Ring, p *balance.Plan) bool {
	tolerance, _ := p.Goal.Tolerance.Rat().Float64()
	return r.Sampled() && p.Ownership.Stats.After.Worst > max(tolerance, measured.ToleranceMin)
}

// IsUnreachable reports whether a plan misses its goal, and has no moves.
func IsUnreachable(r *balance.Ring, p *balance.Plan) bool {
	return len(p.Steps) == 0 && MissesGoal(r, p)
}

// Resume returns the remaining moves of an earlier plan, with their current sizes and cleanups. It returns nil if they
// are no longer possible on the sampled ring r, or no longer make it more even. It ignores the goal's limits.
func Resume(r *balance.Ring, g balance.Goal, steps []balance.Step) []balance.Step {
	g.MovesMax, g.BytesMax = 0, ""
	t, err := balance.NewTask(r, g)
	if err != nil || len(steps) == 0 {
		return nil
	}
	p, err := t.Finish(t.Actions(&balance.Plan{Steps: steps}), balance.Quality{})
	if err != nil || len(p.Steps) != len(steps) {
		return nil
	}
	if s := p.Ownership.Stats; s.After.Worst >= s.Before.Worst && s.After.StdDev >= s.Before.StdDev {
		return nil
	}
	return p.Steps
}

// planMeasured plans for a sampled ring. Each point of its frontier is a plan of its own.
func planMeasured(t *balance.Task) (*balance.Plan, error) {
	p, err := measured.Plan(t)
	if err != nil || t.Goal.Frontier == 0 {
		return p, err
	}
	p.Frontier = []balance.Point{{Bytes: "0", Worst: p.Ownership.Stats.Before.Worst}}
	for t.Goal.MovesMax = 1; t.Goal.MovesMax <= min(t.Goal.Frontier, p.Summary.Moves-1); t.Goal.MovesMax++ {
		if part, err := measured.Plan(t); err == nil && part.Summary.Moves == t.Goal.MovesMax {
			p.Frontier = append(p.Frontier, pointOf(part))
		}
	}
	if p.Summary.Moves > 0 {
		p.Frontier = append(p.Frontier, pointOf(p))
	}
	knee(p.Frontier)
	return p, nil
}

func pointOf(p *balance.Plan) balance.Point {
	s := &p.Summary
	return balance.Point{Moves: s.Moves, Bytes: s.Bytes, Worst: p.Ownership.Stats.After.Worst, RackScore: s.RackScore}
}

// full plans all the moves needed for balance.
func (w *work) full() (*balance.Plan, error) {
	if w.Vnodes {
		return w.tokens.Plan()
	}
	return w.nodes.Plan()
}

// partial plans within the goal's limits on moves and bytes. If they are too low for full balance, it chooses the moves
// that help most.
func (w *work) partial() (*balance.Plan, error) {
	// Try without the limits first, because the full plan may already fit within them.
	goal := w.Goal
	w.Goal.MovesMax, w.Goal.BytesMax = 0, ""
	p, err := w.full()
	w.Goal = goal
	if err == nil {
		movesFit := goal.MovesMax == 0 || p.Summary.Moves <= goal.MovesMax
		bytesFit := goal.BytesMax == "" || p.Summary.Bytes.Float() <= goal.BytesMax.Float()
		if movesFit && bytesFit {
			p.Goal.MovesMax, p.Goal.BytesMax = goal.MovesMax, goal.BytesMax
			return p, nil
		}
	}

	if len(goal.Join)+len(goal.Leave) > 0 {
		return nil, &balance.Impossible{Reason: "joins and leaves need more moves or bytes than are allowed"}
	}

	var acts []balance.Action
	switch {
	case w.Vnodes && err == nil:
		all := w.Actions(p)
		limit := len(all)
		if goal.MovesMax > 0 {
			limit = goal.MovesMax
		}
		ways := w.fewMoves(limit, func(limit, norm int) []balance.Action { return w.tokens.Pick(all, limit, norm) })
		acts = ways[len(ways)-1]
	case goal.MovesMax > 0:
		ways := w.fewMoves(goal.MovesMax, w.nodes.Greedy)
		acts = ways[len(ways)-1]
	default:
		acts = w.nodes.Greedy(len(w.Model.Ring.Nodes), norms()[0])
	}

	if acts = w.within(acts); len(acts) == 0 {
		return nil, &balance.Impossible{
			Reason: "balance needs more moves or bytes than are allowed, and no allowed move helps",
		}
	}
	return w.Finish(acts, balance.Quality{Proof: balance.ProofHeuristic})
}

// within returns the longest prefix of acts that stays within the byte limit.
func (w *work) within(acts []balance.Action) []balance.Action {
	if w.Goal.BytesMax == "" {
		return acts
	}
	r := balance.NewReplay(w.Model)
	sum := 0.0
	unit := math.Pow10(w.Model.Scale)
	for i, a := range acts {
		sum += r.Apply(a, nil).Bytes.Float() / unit
		if sum > w.Goal.BytesMax.Float() {
			return acts[:i]
		}
	}
	return acts
}

// norms returns the exponents to try when choosing a limited number of moves. The moves are chosen to minimize the sum
// of the nodes' deviations, each raised to the exponent, so a high exponent concentrates on the worst nodes. Which
// exponent works best depends on the number of moves, so all are tried.
func norms() []int { return []int{2, 8, 32} }

// fewMoves finds the best short plans. ways[k] is the list of at most k moves that leaves the smallest worst deviation,
// for k from 0 up to at most limit. The candidates are the prefixes of the lists that choose returns for each exponent
// in norms.
func (w *work) fewMoves(limit int, choose func(limit, norm int) []balance.Action) (ways [][]balance.Action) {
	ways = append(ways, nil)
	best := []float64{w.WorstDeviation(balance.NewReplay(w.Model))}
	for _, norm := range norms() {
		acts := choose(limit, norm)
		r := balance.NewReplay(w.Model)
		for i, a := range acts {
			r.Apply(a, nil)
			worst := w.WorstDeviation(r)
			if k := i + 1; k == len(ways) {
				ways, best = append(ways, acts[:k]), append(best, worst)
			} else if worst < best[k] {
				ways[k], best[k] = acts[:k], worst
			}
		}
	}
	for k := 1; k < len(ways); k++ { // If k moves are no better than k-1 moves, use the shorter list.
		if best[k] >= best[k-1] {
			ways[k], best[k] = ways[k-1], best[k-1]
		}
	}
	return ways
}

// frontier fills in p.Frontier, which shows the balance that 0, 1, 2 or more moves would achieve. The last point is the
// full plan.
func (w *work) frontier(p *balance.Plan) {
	full := pointOf(p)
	ways := [][]balance.Action{nil}
	switch {
	case len(w.Goal.Join)+len(w.Goal.Leave) > 0:
	case w.Vnodes:
		all := w.Actions(p)
		ways = w.fewMoves(w.Goal.Frontier,
			func(limit, norm int) []balance.Action { return w.tokens.Pick(all, limit, norm) })
	default:
		ways = w.fewMoves(w.Goal.Frontier, w.nodes.Greedy)
	}

	for k := 0; k < len(ways) && k <= w.Goal.Frontier && k < full.Moves; k++ {
		if len(ways[k]) < k {
			continue // the extra move gains nothing
		}

		g := w.Goal
		g.MovesMax = max(1, k)
		part, v, err := balance.BuildPlan(w.Ring, g, ways[k], w.Model)
		if err != nil || !v.Valid {
			break
		}

		point := balance.Point{
			Moves:     v.Moves,
			Bytes:     v.Bytes,
			Worst:     v.Ownership.Stats.After.Worst,
			RackScore: v.RackScore,
		}
		for i := range part.Steps {
			part.Steps[i].Streams, part.Steps[i].Ranges = nil, nil
		}
		point.Steps = part.Steps
		p.Frontier = append(p.Frontier, point)
	}

	p.Frontier = append(p.Frontier, full)
	knee(p.Frontier)
}

// knee marks the point of diminishing returns. In a plot of deviation against moves, it is the point that lies farthest
// below the straight line from the first point to the last.
func knee(all []balance.Point) {
	first, last := all[0], all[len(all)-1]
	best, most := -1, 0.0
	for i, p := range all {
		x := balance.Ratio(float64(p.Moves-first.Moves), float64(last.Moves-first.Moves))
		y := balance.Ratio(first.Worst-p.Worst, first.Worst-last.Worst)
		if y-x > most {
			best, most = i, y-x
		}
	}
	if best >= 0 {
		all[best].Knee = true
	}
}
