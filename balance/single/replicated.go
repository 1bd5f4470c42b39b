package single

import (
	"math/big"
	"slices"

	"helenus/balance"
)

// solveReplicated looks for balanced rings whose tokens are not evenly spaced. Such rings exist in ModeReplicated,
// where only the total that a node stores has to be balanced. It applies only if rackIndependent is true.
//
// Each node then stores RF consecutive ranges, so every run of RF ranges must have the same total width. That is the
// case exactly if the widths repeat with period g, the greatest common divisor of the number of nodes and all
// replication factors. A balanced ring is therefore a union of g evenly spaced rings, each of which can be rotated
// independently. With 6 nodes and RF 3, for example, any three pairs of opposite tokens are balanced.
func (p *problem) solveReplicated() (solution, bool) {
	g := p.period()
	if g < 2 || !p.axis.uniform {
		return solution{}, false
	}
	rings, _ := p.interleaved(g)
	was := p.intervalsOf(p.held)
	best := solution{proof: balance.ProofHeuristic, noBound: true}
	for _, at := range rings[:min(len(rings), 16)] {
		kept, _ := p.keptIn(at)
		t := p.newTarget(at, kept)
		p.matchMovers(&t, &was)
		o := p.planTarget(&t)
		p.annealOutcome(&o, 1)
		if o.less(&best.outcome, p.goal.Objective) {
			best.outcome, best.steps = o, o.acts
		}
	}
	return best, best.found
}

// period returns the g that is described at solveReplicated: the number of independently rotated, evenly spaced rings
// that make up a balanced ring. It returns 0 if rackIndependent is false.
func (p *problem) period() int {
	g := len(p.stay)
	for _, pl := range p.places {
		if pl.Factor < len(p.stay) { // A placement that every node stores in full is balanced on any ring.
			g = gcd(g, pl.Factor)
		}
	}
	if !p.rackIndependent() {
		return 0
	}
	return g
}

func gcd(a, b int) int {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// interleavedMax limits the number of candidate rings.
const interleavedMax = 6000

// interleaved returns candidate rings that are unions of g evenly spaced rings (see solveReplicated). It groups the
// current tokens by the evenly spaced ring on which they lie, and combines g of those rings. If moves have top
// priority, it returns only the combinations that contain the most current tokens. complete reports whether the list is
// certain to include every balanced ring with that many keepers.
func (p *problem) interleaved(g int) (out [][]balance.Position, complete bool) {
	count := uint64(len(p.stay) / g)
	period, rest := p.axis.size.Div(count)
	complete = rest == 0 && p.goal.Tolerance.Rat().Sign() == 0 && p.goal.Slack == 0 &&
		p.goal.Objective[0] == balance.ByMoves

	counts := map[balance.Position]int{}
	for _, h := range p.held {
		counts[p.evenRingStart(h, count)]++
	}
	residues := make([]balance.Position, 0, len(counts))
	for r := range counts {
		residues = append(residues, r)
	}
	slices.SortFunc(residues, func(a, b balance.Position) int {
		if counts[a] != counts[b] {
			return counts[b] - counts[a]
		}
		return a.Compare(b)
	})

	// If the current tokens lie on fewer than g rings, add rings at arbitrary offsets.
	for k := 0; len(residues) < g; k++ {
		complete = false
		r := period.Fraction(uint64(2*k+1), uint64(2*g+1))
		if counts[r] == 0 {
			counts[r] = 0
			residues = append(residues, r)
		}
	}

	most := 0
	for _, r := range residues[:g] {
		most += counts[r]
	}

	var chosen []balance.Position
	var pick func(from, kept int)
	pick = func(from, kept int) {
		if len(out) >= interleavedMax {
			complete = false
			return
		}
		if len(chosen) == g {
			if kept == most || p.goal.Objective[0] != balance.ByMoves {
				out = append(out, p.interleave(chosen, count))
			}
			return
		}
		for i := from; i < len(residues); i++ {
			if left := g - len(chosen); p.goal.Objective[0] == balance.ByMoves && kept+left*counts[residues[i]] < most {
				return
			}
			chosen = append(chosen, residues[i])
			pick(i+1, kept+counts[residues[i]])
			chosen = chosen[:len(chosen)-1]
		}
	}

	pick(0, 0)
	return out, complete
}

// evenRingStart returns the smallest token of the evenly spaced ring of count tokens that passes through the token at.
// The spacing need not be an integer, so it must be rounded exactly as interleave rounds it. Otherwise the ring rebuilt
// from the result would miss the token at by one, and that token's node would have to move.
func (p *problem) evenRingStart(at balance.Position, count uint64) balance.Position {
	k := new(big.Int).Mul(at.Big(), new(big.Int).SetUint64(count))
	slot := k.Div(k, p.axis.size.Big()).Uint64()
	// Slots are rounded down, so at can also be the next slot, whose exact position is just after it.
	if next := p.axis.size.Fraction(slot+1, count); !at.Less(next) {
		slot++
	}
	return at.Sub(p.axis.size.Fraction(slot, count))
}

// interleave returns the sorted union of several evenly spaced rings. Each has count tokens and starts at one of the
// tokens in first.
func (p *problem) interleave(first []balance.Position, count uint64) []balance.Position {
	var at []balance.Position
	for _, r := range first {
		for k := range count {
			at = append(at, balance.Advance(r, p.axis.size.Fraction(k, count), p.axis.size))
		}
	}
	slices.SortFunc(at, balance.Position.Compare)
	return at
}
