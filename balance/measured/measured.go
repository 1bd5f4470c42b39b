// Package measured plans for rings whose load has been measured (balance.Ring.Loads), with any number of tokens per
// node.
//
// The other planners derive a balanced ring from the width of its ranges. That fails if a whole node's load lies within
// one token, or if each replication setting has its own density. This one searches instead: search.go looks for the
// target ring that is within the tolerance and differs least from the current one, and order.go for the order of the
// moves. If no ring is within the tolerance, the plan gets as close as it can. See docs/design/balance.md.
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
		if t.Goal.MovesMax > 0 || t.Goal.BytesMax != "" {
			limits = " within the limits on moves and bytes"
		} else if p.diskLimited() {
			limits = " that fits on the disks"
		}
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("the tolerance of %.4g%% is not reached: in the best ring "+
			"that was found%s, a node is %.1f%% from its share", 100*p.tolerance, limits, 100*worst))
	}
	return plan, nil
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
	p, node := newProblem(t), t.Model.ByID[j.ID]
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
		l, sums := s.replay.Layout(place.Domain), s.curves[place].load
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
	acts    []balance.Action
	loads   []float64
	penalty float64 // see state.penalty
	worst   float64 // the largest relative deviation of a node
	bound   float64 // no plan that leaves at most that deviation streams fewer bytes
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
	best := slices.MinFunc(all, func(a, b outcome) int { return cmp.Compare(p.cost(a), p.cost(b)) })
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

func (p *problem) cost(o outcome) float64 {
	return float64(penaltyLast*o.penalty) + o.Bytes/p.nodeBytes + float64(p.moveCost*float64(o.Moves))
}

// isWorthwhile reports whether an outcome reaches the goal, or gains more than the noise of the measurement. Otherwise
// a ring that cannot be balanced would never be left alone.
func (p *problem) isWorthwhile(o outcome) bool {
	now, change := p.newState(), 0.0
	for v, ideal := range p.ideal {
		if ideal > 0 {
			change = max(change, math.Abs(o.loads[v]-now.loads[v])/ideal)
		}
	}
	gain := now.penalty() - o.penalty
	switch {
	case now.worst() <= p.tolerance:
		return false
	case o.worst <= p.tolerance:
		return true
	case p.Goal.BytesMax != "" && o.Bytes > p.bytesMax/2, p.Goal.MovesMax > 0 && o.Moves == p.Goal.MovesMax:
		return gain > 0 // it is the limit that keeps the gain small
	default:
		return gain > p.tolerance*p.tolerance/2 && change > p.tolerance/2
	}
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
