package single

import (
	"cmp"
	"math"
	"slices"
	"sort"
)

// aligner assigns nodes to slots so that the assigned nodes keep their order around the ring. Such an assignment is
// easier to order into cheap moves, because a node that passes another causes extra streaming.
//
// The method is sequence alignment by dynamic programming, as in a diff. The two sequences are the current tokens and
// the slots, both in ring order. Pairing a token with a slot scores the bytes that the token's node would keep there.
// Leaving a token or slot unpaired has a penalty if a paired node would have to move past it.
type aligner struct {
	p         *problem
	was, will *intervals
	tokens    []aligned // the current tokens in ring order, starting at the first keeper
	slots     []aligned
	// from and to limit the table to a band. For slot j, it has cells only for from[j] to to[j] consumed tokens.
	from, to []int
	back     [][]uint8
}

// aligned is an element of either sequence that aligner aligns: a current token or a slot.
type aligned struct {
	at    float64 // distance from the first keeper, in bytes of data
	index int     // index in problem.held or target.at; -1 for a leaving node's token
	fixed int     // for a keeper's token, its slot, and vice versa; otherwise -1
}

// The entries of the traceback table. They record whether the best path to a cell skipped a token, skipped a slot, or
// paired the two.
const (
	stepNone uint8 = iota
	stepToken
	stepSlot
	stepMatch
)

// alignCellsMax limits the number of cells in the alignment table. The table is normally a narrow band, but becomes
// quadratic in the number of nodes if most tokens are bunched together.
const alignCellsMax = 1 << 26

// align returns a slot for each of t.movers, or -1 for a mover that the alignment leaves unpaired. was and will are the
// intervals of the current ring and of the target. The result is nil if the table would exceed alignCellsMax.
func (p *problem) align(t *target, was, will *intervals) []int {
	a := aligner{p: p, was: was, will: will}
	a.buildSequences(t)
	if !a.bands() {
		return nil
	}
	bySlot := a.trace(a.fill())
	match := make([]int, len(t.movers))
	mover := make(map[int]int, len(t.movers))
	for i, v := range t.movers {
		match[i] = -1
		mover[v] = i
	}
	for _, slot := range t.free {
		if v := bySlot[slot]; v >= 0 {
			match[mover[v]] = slot
		}
	}
	return match
}

// buildSequences fills in a.tokens and a.slots, both sorted by their distance from the first keeper.
func (a *aligner) buildSequences(t *target) {
	p, widest := a.p, a.p.widest()
	total := a.was.total[widest]
	gone := p.byteOffsets(p.places[widest], p.leaveTokens)
	first := slices.IndexFunc(t.kept, func(k int) bool { return k >= 0 })
	origin := a.will.end[widest][max(first, 0)]
	offset := func(x float64) float64 {
		if x -= origin; x < 0 {
			x += total
		}
		return x
	}
	fixed := make(map[int]int)
	for slot, k := range t.kept {
		f := -1
		if k >= 0 {
			f = k
			fixed[k] = slot
		}
		a.slots = append(a.slots, aligned{offset(a.will.end[widest][slot]), slot, f})
	}
	for i := range p.held {
		f := -1
		if slot, ok := fixed[i]; ok {
			f = slot
		}
		a.tokens = append(a.tokens, aligned{offset(a.was.end[widest][i]), i, f})
	}
	for _, x := range gone {
		a.tokens = append(a.tokens, aligned{offset(x), -1, -1})
	}
	byPlace := func(x, y aligned) int { return cmp.Compare(x.at, y.at) }
	slices.SortStableFunc(a.slots, byPlace)
	slices.SortStableFunc(a.tokens, byPlace)
}

// widest returns the index of the placement with the largest replication factor.
func (p *problem) widest() (k int) {
	for i, pl := range p.places {
		if pl.Factor > p.places[k].Factor {
			k = i
		}
	}
	return k
}

// bands chooses, for each slot, the range of nearby tokens that may be paired with it. Distant tokens need not be
// considered, because their nodes would keep none of their data in that slot. It reports whether the resulting table
// fits in alignCellsMax.
func (a *aligner) bands() bool {
	widest := a.p.widest()
	reach := a.was.total[widest] / float64(len(a.slots)) * float64(a.p.places[widest].Factor+1)
	for j := 1; j < len(a.slots); j++ {
		reach = max(reach, a.slots[j].at-a.slots[j-1].at)
	}
	cells := 0
	for j := range a.slots {
		behind := func(x float64) int {
			return sort.Search(len(a.tokens), func(i int) bool { return a.tokens[i].at > x })
		}
		from, to := behind(a.slots[j].at-reach), behind(a.slots[j].at+reach)
		if j == 0 {
			from = 0
		}
		if j == len(a.slots)-1 {
			to = len(a.tokens)
		}
		a.from, a.to = append(a.from, from), append(a.to, to)
		cells += to - from + 1
	}
	return cells <= alignCellsMax
}

// fill runs the dynamic program and returns the traceback table. The table has a row for each slot j, and cell i of
// that row stands for the best alignment of the first i tokens with the slots up to j. Only the scores of the previous
// row are kept.
func (a *aligner) fill() [][]uint8 {
	none := math.Inf(-1)
	prev, prevFrom := make([]float64, len(a.tokens)+1), 0
	for i := range prev { // In the row before the first slot, tokens can only be skipped.
		if i > 0 {
			prev[i] = prev[i-1] - a.skipToken(i-1, -1)
		}
	}
	if len(a.slots) > 0 {
		prev = prev[:a.to[0]+1]
	}
	for j := range a.slots {
		from, to := a.from[j], a.to[j]
		cur, back := make([]float64, to-from+1), make([]uint8, to-from+1)
		for i := from; i <= to; i++ {
			best, way := none, stepNone
			if k := i - prevFrom; k >= 0 && k < len(prev) {
				if v := prev[k] - a.skipSlot(j, i); v > best {
					best, way = v, stepSlot
				}
			}
			if k := i - 1 - prevFrom; k >= 0 && k < len(prev) {
				if v := prev[k] + a.match(i-1, j); v > best {
					best, way = v, stepMatch
				}
			}
			if i > from {
				if v := cur[i-1-from] - a.skipToken(i-1, j); v > best {
					best, way = v, stepToken
				}
			}
			cur[i-from], back[i-from] = best, way
		}
		a.back = append(a.back, back)
		prev, prevFrom = cur, from
	}
	return a.back
}

// match returns the score for pairing a token with a slot: the bytes that the token's node would keep there. A keeper
// scores 0 in its own slot. The score is -Inf if the pair is not allowed or would keep nothing.
func (a *aligner) match(token, slot int) float64 {
	x, s := &a.tokens[token], &a.slots[slot]
	switch {
	case x.index < 0 || (x.fixed >= 0 || s.fixed >= 0) && x.fixed != s.index:
		return math.Inf(-1)
	case x.fixed >= 0:
		return 0
	}
	if keep := a.was.overlap(x.index, a.will, s.index); keep > 0 {
		return keep
	}
	return math.Inf(-1)
}

// skipToken returns the penalty for leaving a token unpaired between the slots last and last+1. The penalty is zero if
// the token really lies between those slots. Otherwise another node has to move past the token, and the penalty is the
// size of the token's range. A keeper's token cannot be skipped.
func (a *aligner) skipToken(token, last int) float64 {
	x := &a.tokens[token]
	if x.fixed >= 0 {
		return math.Inf(1)
	}
	if !(last >= 0 && a.slots[last].at > x.at || last+1 < len(a.slots) && a.slots[last+1].at < x.at) {
		return 0
	}
	arc := x.at
	if token > 0 {
		arc -= a.tokens[token-1].at
	}
	return arc
}

// skipSlot returns the penalty for leaving a slot unpaired after the first behind tokens. As in skipToken, the penalty
// is zero if that is the slot's real position among the tokens, and otherwise the size of the slot's range.
func (a *aligner) skipSlot(slot, behind int) float64 {
	s := &a.slots[slot]
	if s.fixed >= 0 {
		return math.Inf(1)
	}
	if !(behind > 0 && a.tokens[behind-1].at > s.at || behind < len(a.tokens) && a.tokens[behind].at < s.at) {
		return 0
	}
	if slot > 0 {
		return (s.at - a.slots[slot-1].at)
	}
	return a.was.total[a.p.widest()]
}

// trace reads the best alignment from the traceback table. For each slot, it returns the node paired with it, as an
// index into problem.held, or -1.
func (a *aligner) trace(back [][]uint8) []int {
	out := make([]int, len(a.slots))
	for i := range out {
		out[i] = -1
	}
	i := len(a.tokens)
	for j := len(a.slots) - 1; j >= 0; {
		switch back[j][i-a.from[j]] {
		case stepToken:
			i--
		case stepMatch:
			i--
			out[a.slots[j].index] = a.tokens[i].index
			j--
		default:
			j--
		}
	}
	return out
}
