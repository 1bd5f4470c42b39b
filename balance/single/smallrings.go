package single

import (
	"encoding/binary"
	"math"
	"math/big"
	"slices"

	"helenus/balance"
)

// rings returns the shapes to search. There is one for each combination of a current token that the ring passes through
// and an order of the classes around the ring. complete reports whether the list is certain to include the final ring
// of the optimal plan, provided that at least one node keeps its token in that plan. The list is empty if it would
// exceed smallShapesMax.
func (s *small) rings() (out []shape, complete bool) {
	p := s.problem
	even, complete := s.evenRings()

	seen, visits := map[string]bool{}, 0
	add := func(at []balance.Position, class []uint8) {
		visits++
		x := s.shapeOf(at, class)
		if s.byMoves && x.moves == len(p.held) {
			return // Every node would move, so the shapes in which a node keeps its token are better.
		}
		if key := keyOf(x.at) + string(x.class); !seen[key] {
			seen[key] = true
			x.score = s.score(&x)
			out = append(out, x)
		}
	}

	s.sequences(func(class []uint8) bool {
		for _, at := range even {
			add(at, class)
		}
		for k := range p.held {
			if !p.even && (!s.byMoves || s.class[k] == int(class[0])) {
				add(p.stretched(s.members(class, k), p.held[k]), class)
			}
		}
		return len(out) <= smallShapesMax && visits <= smallVisitsMax
	})
	if len(out) > smallShapesMax || visits > smallVisitsMax {
		return nil, false
	}

	if p.circle.Mode == balance.ModeReplicated && !p.rackIndependent() {
		// Racks determine what the nodes store here, so only the shapes whose racks alternate best can be balanced.
		least := math.MaxInt
		for i := range out {
			least = min(least, out[i].score)
		}
		out = slices.DeleteFunc(out, func(x shape) bool { return x.score > least })
	}
	return out, complete
}

// evenRings returns the tokens of the candidate rings if all nodes have the same weight, and no rings otherwise. It
// also decides the result complete of rings, which is false for goals and rings whose optimum may lie outside the
// candidates.
func (s *small) evenRings() (out [][]balance.Position, complete bool) {
	p := s.problem
	replicated := p.circle.Mode == balance.ModeReplicated
	if g := p.period(); p.even && replicated && g > 1 && p.axis.uniform {
		out, complete = p.interleaved(g)
		return out, complete && len(p.leave) == 0
	}
	if p.even {
		for _, r := range p.anchoredRotations() {
			at, _ := p.ring(r)
			out = append(out, at)
		}
	}
	switch {
	case p.freeTargets() && p.goal.Tolerance != roundingTolerance,
		replicated && (p.goal.Racks == balance.RacksRequire || !p.rackIndependent() || !p.circle.Divides(p.model)),
		!s.byMoves && (!p.axis.uniform || len(p.leave) > 0),
		slices.ContainsFunc(p.axis.rates, func(rate *big.Int) bool { return rate.Sign() == 0 }):
		return out, false
	}
	return out, true
}

// members chooses a member for each slot, given the class of each slot. Within a class, it takes the nodes in their
// current ring order, beginning with the member start.
func (s *small) members(class []uint8, start int) (out []int) {
	used := make([]bool, len(s.problem.stay))
	for _, c := range class {
		for k := range used {
			if k < len(s.problem.held) {
				k = (start + k) % len(s.problem.held)
			}
			if !used[k] && s.class[k] == int(c) {
				used[k] = true
				out = append(out, k)
				break
			}
		}
	}
	return out
}

// sequences calls visit with every distinct way to assign classes to the slots, in which each class gets as many slots
// as it has nodes. It stops when visit returns false.
func (s *small) sequences(visit func([]uint8) bool) {
	left := make([]int, len(s.classes))
	for c := range s.classes {
		left[c] = s.classes[c].count
	}
	class := make([]uint8, 0, len(s.problem.stay))
	var next func() bool
	next = func() bool {
		if len(class) == len(s.problem.stay) {
			return visit(class)
		}
		for c := range left {
			if left[c] == 0 {
				continue
			}
			left[c]--
			class = append(class, uint8(c))
			on := next()
			class = class[:len(class)-1]
			left[c]++
			if !on {
				return false
			}
		}
		return true
	}
	next()
}

// shapeOf returns the shape with the given slots and classes. The shape lists them starting from the smallest token, so
// that equal shapes compare equal.
func (s *small) shapeOf(at []balance.Position, class []uint8) shape {
	from := 0
	for i := range at {
		if at[i].Less(at[from]) {
			from = i
		}
	}
	x := shape{
		at:    slices.Concat(at[from:], at[:from]),
		class: slices.Concat(class[from:], class[:from]),
		moves: len(s.problem.held),
	}
	for i, at := range x.at {
		if k, ok := slices.BinarySearchFunc(s.problem.held, at, balance.Position.Compare); ok &&
			s.class[k] == int(x.class[i]) {
			x.moves--
		}
	}
	return x
}

// keyOf encodes tokens as a map key.
func keyOf(at []balance.Position) string {
	b := make([]byte, 0, 16*len(at))
	for _, p := range at {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, p.Hi), p.Lo)
	}
	return string(b)
}

// score returns the rack score of a shape.
func (s *small) score(x *shape) int {
	if s.problem.goal.Racks == balance.RacksIgnore && s.problem.circle.Mode != balance.ModeReplicated {
		return 0
	}
	own := make([]int32, len(x.at))
	s.assign(x, func(member, slot int) { own[slot] = int32(s.node[member]) })
	return s.problem.score(own)
}

// assign pairs each slot of x with the first unused member of the slot's class, and calls visit for each pair.
func (s *small) assign(x *shape, visit func(member, slot int)) {
	var used uint32
	for i, c := range x.class {
		for k := range s.node {
			if used&(1<<k) == 0 && s.class[k] == int(c) {
				used |= 1 << k
				visit(k, i)
				break
			}
		}
	}
}
