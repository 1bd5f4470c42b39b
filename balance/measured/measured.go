package measured

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"helenus/balance"
)

// aim is the part of the tolerance that a plan aims for. The rest absorbs the error of the measurement, and the growth
// of the data during the run.
const aim = 0.7

// nearAim is the part of the tolerance up to which a plan may miss its aim, if that makes it cheaper.
const nearAim = 0.8

// ToleranceMin is about the error of a measurement. A tighter goal is treated as this one.
const ToleranceMin = 0.01

// Plan returns the plan for a task whose ring is sampled.
func Plan(t *balance.Task) (*balance.Plan, error) {
	p := newProblem(t)
	var best outcome
	if !t.Settled() {
		best = p.solve()
	}

	plan, err := t.Finish(best.acts, balance.Quality{Proof: balance.ProofHeuristic, Bound: best.bound, Known: true})
	if err != nil {
		return nil, err
	}

	if worst := plan.Ownership.Stats.After.Worst; worst > p.tolerance {
		limits := ""
		if p.isLimited() {
			limits = " within the limits on moves and bytes"
		} else if p.diskLimited() {
			limits = " that fits on the disks"
		}
		reason := fmt.Sprintf("in the best ring that was found%s, a node is %.1f%% from its share", limits, 100*worst)
		if len(plan.Steps) == 0 {
			reason = fmt.Sprintf("no ring was found%s that relieves the busiest node enough to be worth its moves",
				limits)
		}
		plan.Warnings = append(plan.Warnings,
			fmt.Sprintf("the tolerance of %.4g%% is not reached: %s", 100*p.tolerance, reason))

		if p.byteLimits != nil {
			plan.Warnings = append(plan.Warnings, fmt.Sprintf("no node is taken more than %.4g%% from its share of "+
				"bytes; ctl balance plan --max-byte-skew changes that", 100*p.byteSkewMax()))
		}
	}

	return plan, nil
}

// IsReachable reports whether moves can bring a sampled ring within the goal's tolerance, given enough time. It ignores
// the obstacles that pass: the limits on moves and bytes, the free space, and the nodes that are down.
func IsReachable(r *balance.Ring, g balance.Goal) (bool, error) {
	g.NodesDown = true
	t, err := balance.NewTask(r, g)
	if err != nil {
		return false, err
	}
	if t.Settled() {
		return true, nil
	}
	p := newUnlimitedProblem(*t)
	best := p.solve()
	return len(best.acts) > 0 && best.worst <= p.tolerance, nil
}

// newUnlimitedProblem returns the problem for a task without its limits on moves, bytes and free space.
func newUnlimitedProblem(t balance.Task) *problem {
	t.Goal.MovesMax = 0
	t.Goal.BytesMax, t.Goal.WrittenMax = "", ""
	t.Goal.OneWay = false
	p := newProblem(&t)
	p.budgets = nil
	return p
}

// JoinTokens improves the tokens of a node that joins a sampled ring. It keeps those that already suit the measured
// load, and moves no other node.
func JoinTokens(
	r *balance.Ring,
	g balance.Goal,
	j balance.Join,
	tokens []balance.Position,
) ([]balance.Position, error) {
	g.Join, g.NodesDown = []balance.Join{j}, true
	t, err := balance.NewTask(r, g)
	if err != nil {
		return nil, err
	}
	p := newProblem(t)
	node := t.Model.ByID[j.ID]
	p.start[node], p.movable = tokens, []int{node}
	s := p.newSearch(0)
	if s.worst() <= p.tolerance || s.followsTokenShares(node) {
		return tokens, nil
	}
	for _, at := range tokens {
		s.original[at] = true
	}
	s.run(p.stepCount())
	return s.tokens[node], nil
}

// followsTokenShares reports whether the nodes in the datacenter of a node are alike, and have about the load that the
// widths of their ranges suggest. Allocated tokens are then better, because they also suit later keyspaces and nodes.
func (s *state) followsTokenShares(node int) bool {
	m := s.Model
	expected := make([]float64, len(s.loads))
	for _, place := range m.Places {
		l := s.replay.Layout(place.Domain)
		sums := s.curves[place].load
		for i, right := range l.Tokens {
			width := balance.Distance(l.Tokens[(i+len(l.Tokens)-1)%len(l.Tokens)], right, m.Size)
			replicas, _ := place.Replicas(m, l, place.Terms(l), i, nil)
			for _, v := range replicas {
				expected[v] += sums[len(sums)-1] * width.Float() / m.Size.Float()
			}
		}
	}
	for v, n := range m.Ring.Nodes {
		skewed := math.Abs(s.loads[v]-expected[v]) > s.ideal[v]*s.tolerance
		differs := n.Weight.Value() != m.Ring.Nodes[node].Weight.Value()
		if m.DCOf[v] == m.DCOf[node] && (skewed || differs) {
			return false
		}
	}
	return true
}

// outcome is a list of actions with its result.
type outcome struct {
	balance.Figures
	acts      []balance.Action
	loads     []float64
	rewritten float64 // by cleanups
	penalty   float64 // see state.penalty
	worst     float64 // the largest relative deviation of a node
	bound     float64 // no plan that leaves at most that deviation streams fewer bytes
}

// effort is the number of steps that all searches of a small ring share.
const effort = 270_000

// solve runs independent searches, and returns the best outcome.
func (p *problem) solve() outcome {
	count := max(1, effort/p.stepCount())
	all := p.searchAll(count, false)
	if !slices.ContainsFunc(all, func(o outcome) bool { return o.worst <= p.tolerance }) {
		all = append(all, p.searchAll(min(count, 4), true)...)
	}
	best := slices.MinFunc(all, p.compare)
	if len(p.Goal.Join)+len(p.Goal.Leave) == 0 && !p.isWorthwhile(best) {
		return outcome{}
	}
	best.bound = p.bytesBound(best.worst)
	return best
}

func (p *problem) searchAll(count int, escapeLocalMinima bool) []outcome {
	all := make([]outcome, count)
	try := func(i int) {
		s := p.newSearch(uint64(i))
		s.escapeLocalMinima = escapeLocalMinima
		s.run(p.stepCount())
		all[i] = p.order(s)
	}
	if p.Goal.For != nil {
		p.Goal.For(count, try)
		return all
	}
	for i := range all {
		try(i)
	}
	return all
}

// compare orders outcomes from best to worst. Among the outcomes that are near the aim, the best writes least. Among
// the others, the balance counts far more than the bytes, or no plan would clean up a node to gain a few percent.
func (p *problem) compare(a, b outcome) int {
	rank := func(o outcome) (class int, cost float64) {
		cost = o.Bytes/p.nodeBytes + float64(p.moveCost*float64(o.Moves))
		if o.worst <= nearAim*p.tolerance {
			return 0, cost + o.rewritten/p.nodeBytes
		}
		return 1, cost + o.rewritten/p.nodeBytes/20 + float64(penaltyLast*o.penalty)
	}
	classA, costA := rank(a)
	classB, costB := rank(b)
	return cmp.Or(cmp.Compare(classA, classB), cmp.Compare(costA, costB))
}

func (p *problem) isLimited() bool {
	return p.Goal.MovesMax > 0 || p.Goal.BytesMax != "" || p.Goal.WrittenMax != ""
}

// gainMin is the part of the busiest node's excess that a plan must remove if it cannot reach the tolerance.
const gainMin = 1.0 / 3

// isWorthwhile reports whether an outcome reaches the goal, or brings the busiest node of some circle much closer to
// its share. That node limits the cluster, so evening out the others would only stream data.
func (p *problem) isWorthwhile(o outcome) bool {
	now := p.newState()
	switch {
	case now.worst() <= p.tolerance:
		return false
	case o.worst <= p.tolerance:
		return true
	case o.penalty >= now.penalty():
		return false
	}
	before, after := p.busiest(now.loads), p.busiest(o.loads)
	aboveNoise := false
	for i, excess := range before {
		gain := excess - after[i]
		if excess <= p.tolerance || gain <= p.tolerance/2 {
			continue
		}
		if gain > gainMin*excess {
			return true
		}
		aboveNoise = true
	}
	if limited := p.isLimited() || (aboveNoise && p.diskLimited()); !limited {
		return false
	}
	// A small gain is worthwhile if only the limits keep it small.
	return len(newUnlimitedProblem(*p.Task).solve().acts) > 0
}

// bytesBound returns a lower bound on the bytes that bring all nodes within a deviation. Overloaded nodes must give up
// their excess and underloaded ones must receive their deficit, and one transfer can serve both.
func (p *problem) bytesBound(deviation float64) (bytes float64) {
	if p.Goal.By == balance.MeasureTraffic { // any amount of traffic may belong to very few bytes
		return 0
	}
	loads := p.newState().loads
	for _, c := range p.Circles {
		var excess, deficit float64
		for _, v := range c.Nodes {
			if p.avoided[int32(v)] {
				continue
			}
			excess += max(0, loads[v]-float64(p.ideal[v]*(1+deviation)))
			deficit += max(0, float64(p.ideal[v]*(1-deviation))-loads[v])
		}
		bytes += max(excess, deficit)
	}
	return bytes
}

// diskLimited reports whether some node has less free space than an average node stores.
func (p *problem) diskLimited() bool {
	return slices.ContainsFunc(p.budgets, func(free float64) bool { return free < p.nodeBytes })
}
