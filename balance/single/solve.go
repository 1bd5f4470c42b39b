package single

import (
	"slices"

	"helenus/balance"
)

// solution is the best plan found for one circle, with what is known about its distance from the optimum.
type solution struct {
	outcome
	bound   float64 // lower bound on the bytes of any plan with as few moves
	noBound bool    // bound is not valid
	proof   string
	steps   []balance.Action
}

// outcome is the result of one attempt to plan a circle. If found is true, acts balances the circle, and Figures holds
// the bytes, moves and rack score by which outcomes are compared.
type outcome struct {
	balance.Figures
	acts  []balance.Action
	found bool
	// others are worse alternatives, which are tried if the best one fills a disk.
	others [][]balance.Action
}

// less reports whether o is better than b, with the criteria ranked as in objective. Any outcome that was found is
// better than one that was not.
func (o *outcome) less(b *outcome, objective []string) bool {
	if o.found != b.found {
		return o.found
	}
	return o.Figures.Less(b.Figures, objective)
}

// solve balances the circle, by exhaustive search if it is small enough and otherwise with solveByHeuristics.
func (p *problem) solve() solution {
	small, ok := p.solveSmall()
	if ok && small.proof == balance.ProofExhaustive {
		return small
	}
	s := p.solveByHeuristics()
	// If the incomplete exhaustive search found a plan that is at least as good, use that plan. The lower bound from
	// solveByHeuristics applies to it too.
	if ok && !s.less(&small.outcome, p.goal.Objective) {
		small.others = s.others
		s.outcome, s.steps = small.outcome, small.steps
	}
	return s
}

// solveByHeuristics applies the heuristics for large circles.
func (p *problem) solveByHeuristics() solution {
	if !p.even || p.racksMustAlternate() {
		return p.solveArranged()
	}
	s := p.solveLarge()
	if p.circle.Mode == balance.ModeReplicated {
		r, ok := p.solveReplicated()
		switch {
		case ok && r.less(&s.outcome, p.goal.Objective):
			return r
		case ok: // The lower bound of solveLarge assumes evenly spaced tokens, but other balanced rings exist.
			s.proof, s.noBound = balance.ProofHeuristic, true
		}
	}
	return s
}

// racksMustAlternate reports whether the plan must make the circle's racks alternate around the ring. That is so if the
// goal requires it, or if the goal balances stored data and the order of racks affects what each node stores.
func (p *problem) racksMustAlternate() bool {
	spansRacks := p.circle.Rack < 0 && p.racks() > 1
	if !spansRacks {
		return false
	}
	return p.goal.RacksFirst() || (p.circle.Mode == balance.ModeReplicated && !p.rackIndependent())
}

// keptIn finds the keepers of the ring with the slots at. kept[i] is the member that currently holds the token at[i],
// or -1, and stays is the number of keepers.
func (p *problem) keptIn(at []balance.Position) (kept []int, stays int) {
	kept = make([]int, len(at))
	for i, slot := range at {
		kept[i] = -1
		if k, ok := slices.BinarySearchFunc(p.held, slot, balance.Position.Compare); ok {
			kept[i] = k
			stays++
		}
	}
	return kept, stays
}

// evenFrom returns the balanced ring that has a token at first.
func (p *problem) evenFrom(first balance.Position) []balance.Position {
	n := p.slots()
	at := make([]balance.Position, n)
	for i := range at {
		at[i] = p.axis.split(first, first, uint64(i), uint64(n))
	}
	slices.SortFunc(at, balance.Position.Compare)
	return at
}

// score returns the rack score (see balance.RackRepeats) of a ring whose tokens belong, in order, to the nodes in own.
// If the circle spans several datacenters, their scores are added.
func (p *problem) score(own []int32) (score int) {
	if p.circle.Domain != balance.AllDatacenters {
		return balance.RackRepeats(p.model, own, p.model.RackWindow(p.circle.Domain, p.racks()))
	}
	for dc := range p.model.DCs {
		var part []int32
		racks := map[int32]bool{}
		for _, v := range own {
			if int(p.model.DCOf[v]) == dc {
				part = append(part, v)
				racks[p.model.RackOf[v]] = true
			}
		}
		score += balance.RackRepeats(p.model, part, p.model.RackWindow(dc, len(racks)))
	}
	return score
}

// racks returns the number of racks in the balanced circle.
func (p *problem) racks() int {
	racks := map[int32]bool{}
	for _, v := range p.stay {
		racks[p.model.RackOf[v]] = true
	}
	return len(racks)
}
