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
func (w *Planner) allowRounding() {
	if w.Vnodes || w.Goal.Tolerance.Rat().Sign() > 0 || w.Goal.Slack > 0 {
		return
	}
	exact, rounded := w.Goal, w.Goal
	rounded.Tolerance = roundingTolerance
	for _, c := range w.planCircles() {
		if mostKept(w.Model, &rounded, c, w.Leaving) > mostKept(w.Model, &exact, c, w.Leaving) {
			w.Goal = rounded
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
