package single

import (
	"helenus/balance"
)

// roundingTolerance covers the rounding error of the usual token formulas: i * (2^64 // n) - 2^63, or its
// floating-point equivalent.
const roundingTolerance = "0.000000001"

// allowRounding relaxes a goal of exact balance to roundingTolerance if fewer nodes then have to move. Tokens that were
// computed with the usual formulas are slightly off their exact positions, and it would be pointless to move nodes to
// correct that.
func (pl *Planner) allowRounding() {
	if pl.Vnodes || pl.Goal.Tolerance.Rat().Sign() > 0 || pl.Goal.Slack > 0 {
		return
	}
	exact, rounded := pl.Goal, pl.Goal
	rounded.Tolerance = roundingTolerance
	for _, c := range pl.planCircles() {
		if mostKept(pl.Model, &rounded, c, pl.Leaving) > mostKept(pl.Model, &exact, c, pl.Leaving) {
			pl.Goal = rounded
			return
		}
	}
}

// mostKept returns the largest number of nodes of circle c that can keep their tokens under goal g.
func mostKept(m *balance.Model, g *balance.Goal, c balance.Circle, leaving []bool) int {
	chains := newProblem(m, g, c, leaving).chains(1)
	if len(chains) == 0 {
		return 0
	}
	return len(chains[0].keep)
}
