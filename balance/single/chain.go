package single

import (
	"cmp"
	"math"
	"math/big"
	"math/bits"
	"slices"

	"helenus/balance"
)

// keeper is a node that does not have to move, because its current token can serve as a slot of the balanced ring.
type keeper struct {
	index int // index into problem.held
	slot  int // the slot's number, counting from the first keeper's slot
}

// rotation defines one balanced ring by its keepers, in ring order. The keepers fix how the ring is rotated, and the
// remaining slots are spaced evenly between them; see problem.ring.
type rotation struct {
	keep []keeper
}

// chains finds the balanced rings that need the fewest moves, and returns at most limit of them. A chain is a sequence
// of nodes, in ring order, that can all be keepers of the same balanced ring. The longer the chain, the fewer nodes
// move, so only the longest chains are returned.
func (p *problem) chains(limit int) []rotation {
	n := p.slots()
	if len(p.held) == 0 {
		return nil
	}

	y := make([]balance.Position, len(p.held))
	for i, h := range p.held {
		y[i] = p.axis.coordinate(h)
	}
	if p.hi.Sub(p.lo).Times(uint64(n)).Less(p.lo) {
		return p.tightChains(y, limit)
	}

	best := make([][]keeper, len(y))
	done := make([]bool, len(y))
	most := 0

	// It is not necessary to start a search from every token. If the longest chain so far has k of the n tokens, a
	// chain that is at least as long omits at most n-k tokens. Any n-k+1 start tokens therefore include one of its
	// keepers.
	batch := batchStarts
	if n > sizeHuge {
		batch = hugeStarts // Huge rings get a single small batch, so a longer chain may be missed.
	}
	for from := 0; from < len(y); from += batch {
		triedEnough := from > len(y)-most || n > sizeHuge
		if most > 0 && triedEnough {
			break
		}
		p.each(min(batch, len(y)-from), func(i int) { best[from+i] = p.chainFrom(y, from+i, nil /* among */) })
		for i := from; i < min(from+batch, len(y)); i++ {
			done[i] = true
			most = max(most, len(best[i]))
		}
	}

	var out []rotation
	for i := range best {
		if done[i] && len(best[i]) == most && len(out) < limit {
			out = append(out, rotation{best[i]})
		}
	}
	return distinct(out)
}

// nearest is used instead of chains if the goal ranks bytes above moves. The best ring is then one whose slots are
// close to the current tokens, even if few coincide with them. nearest computes how far each token is from its place in
// an evenly spaced ring, and selects up to limit tokens whose offset is closest to the median. It returns the longest
// chain that starts at each of them.
func (p *problem) nearest(limit int) []rotation {
	if len(p.held) == 0 {
		return nil
	}
	if p.freeTargets() && p.slots() > sizeHuge {
		limit = min(limit, hugeStarts)
	}
	y := make([]balance.Position, len(p.held))
	off, order := make([]float64, len(y)), make([]int, len(y))
	step := p.axis.size.Float() / float64(len(y))
	for i, h := range p.held {
		y[i] = p.axis.coordinate(h)
		off[i], order[i] = y[i].Float()-float64(step*float64(i)), i
	}
	median := slices.Sorted(slices.Values(off))[len(off)/2]
	slices.SortStableFunc(order, func(a, b int) int {
		return cmp.Compare(math.Abs(off[a]-median), math.Abs(off[b]-median))
	})
	out := make([]rotation, min(len(order), limit))
	p.each(len(out), func(i int) { out[i] = rotation{p.chainFrom(y, order[i], nil /* among */)} })
	return distinct(out)
}

// batchStarts is how many start tokens chains searches in parallel before it checks whether it has tried enough.
const batchStarts = 32

// hugeStarts is the total number of start tokens tried on rings above sizeHuge.
const hugeStarts = 4

// each calls f(0) to f(n-1), concurrently if the goal provides a parallel loop.
func (p *problem) each(n int, f func(int)) {
	if p.goal.For != nil && n > 1 {
		p.goal.For(n, f)
		return
	}
	for i := range n {
		f(i)
	}
}

// tightChains implements chains for a tolerance that adds up to less than one range over the whole ring. Two tokens can
// then be in the same chain only if their distance is almost a multiple of the range width, which means that their
// remainders modulo that width are almost equal. Grouping the tokens by remainder and searching each group separately
// is much faster than a search over all tokens. y holds the tokens' axis coordinates.
func (p *problem) tightChains(y []balance.Position, limit int) []rotation {
	n := p.slots()
	step := p.lo.Big()
	rest := make([]balance.Position, len(y))
	order := make([]int, len(y))
	for i := range y {
		rest[i] = balance.PositionOf(new(big.Int).Rem(y[i].Big(), step))
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return rest[a].Compare(rest[b]) })

	// The remainders of two keepers differ by at most this much, modulo the slot width.
	reach := p.hi.Sub(p.lo).Times(uint64(n)).Add(p.axis.size.Sub(p.lo.Times(uint64(n))))
	var out []rotation
	most := 0

	for from := 0; from < len(order); {
		to := from + 1
		for to < len(order) && !reach.Less(rest[order[to]].Sub(rest[order[to-1]])) {
			to++
		}
		group := order[from:to]

		// Remainders wrap around, so the first group also includes the remainders just below the range width.
		if from == 0 {
			k := len(order)
			for k > to && !reach.Less(rest[order[0]].Add(p.lo).Sub(rest[order[k-1]])) {
				k--
			}
			if k < len(order) {
				group = append(slices.Clone(group), order[k:]...)
			}
		}

		from = to
		if len(group) < most {
			continue
		}

		slices.Sort(group)
		tried := 0
		for _, start := range group {
			tried++
			if most > 0 && tried > len(group)-most+1 {
				break
			}
			keep := p.chainFrom(y, start, group)
			if len(keep) > most {
				most = len(keep)
				out = out[:0]
			}
			if len(keep) == most {
				out = append(out, rotation{keep})
			}
		}
	}

	out = distinct(out)
	if len(out) > limit { // keep an evenly spaced sample
		for i := range limit {
			out[i] = out[i*len(out)/limit]
		}
		out = out[:limit]
	}
	return out
}

// distinct removes the rotations that have the same set of keepers as an earlier one. It compares the sets by their FNV
// hash.
func distinct(all []rotation) (out []rotation) {
	if len(all) < 2 {
		return all
	}
	const fnvOffset, fnvPrime = 14695981039346656037, 1099511628211
	seen := make(map[uint64]bool)
	for _, r := range all {
		kept := make([]int, len(r.keep))
		for i, k := range r.keep {
			kept[i] = k.index
		}
		slices.Sort(kept)
		h := uint64(fnvOffset)
		for _, k := range kept {
			h = (h ^ uint64(k)) * fnvPrime
		}
		if !seen[h] {
			seen[h] = true
			out = append(out, r)
		}
	}
	return out
}

// chainFrom returns a longest chain whose first keeper is the token with index start. y holds the axis coordinates of
// all tokens. If among is not nil, only the tokens that it lists are considered.
//
// Every range of a balanced ring is between p.lo and p.hi wide, so slot k must lie between k*p.lo and k*p.hi after the
// start. For a token at distance d that serves as slot k, define
//
//	rising  = d - k*p.lo   (how far the token is beyond the earliest position of the slot)
//	falling = k*p.hi - d   (how far the token is short of the latest position of the slot)
//
// One keeper can follow another exactly if neither value decreases between them: a smaller rising would make the ranges
// between them too narrow, and a smaller falling too wide. So if all (token, slot) pairs are ordered by falling, the
// longest chain is the longest non-decreasing subsequence of their rising values. The chain must also close the ring,
// which limits both values to the values that the start token has when it is taken as slot n (topRising and
// topFalling).
//
// There are many more pairs than tokens, but only the tokens have to be sorted. Each token starts in the first slot
// that it could occupy, where falling is below p.hi. Advancing every token by one slot adds p.hi to every falling
// value, so repeated passes over the sorted tokens visit all pairs in order.
func (p *problem) chainFrom(y []balance.Position, start int, among []int) []keeper {
	n := uint64(p.slots())
	topRising := p.axis.size.Sub(p.lo.Times(n))
	topFalling := p.hi.Times(n).Sub(p.axis.size)
	scratch := p.scratch.Get().(*chainScratch)
	defer p.scratch.Put(scratch)
	scratch.clear(topRising)

	tokens := len(y)
	if among != nil {
		tokens = len(among)
	}
	for i := range tokens {
		if among != nil {
			i = among[i]
		}
		d := balance.Distance(y[start], y[i], p.axis.size)
		if i == start || d.IsZero() || d == p.axis.size { // no data lies between the two tokens
			continue
		}
		slot := p.firstSlot(d)
		scratch.tokens = append(scratch.tokens, chainToken{
			rising:  d.Sub(p.lo.Times(slot)),
			falling: p.hi.Times(slot).Sub(d),
			index:   int32(i),
			slot:    int32(slot),
		})
	}
	slices.SortFunc(scratch.tokens, chainToken.cmp)

	for rest := topFalling; ; rest = rest.Sub(p.hi) {
		for i := range scratch.tokens {
			t := &scratch.tokens[i]
			if rest.Less(t.falling) {
				break
			}
			if !topRising.Less(t.rising) { // a negative value wraps around and also fails this test
				scratch.add(t)
			}
			t.rising = t.rising.Sub(p.lo)
			t.slot++
		}
		if rest.Less(p.hi) {
			return scratch.longest(start)
		}
	}
}

// firstSlot returns the lowest slot number that a token at distance d from the start could have, which is d/p.hi
// rounded up.
func (p *problem) firstSlot(d balance.Position) uint64 {
	if p.hi.Hi == 0 {
		q, rest := d.Div(p.hi.Lo)
		if rest > 0 {
			q.Lo++
		}
		return q.Lo
	}
	q, rest := new(big.Int).QuoRem(d.Big(), p.hi.Big(), new(big.Int))
	return q.Uint64() + uint64(rest.Sign())
}

// chainToken is a token considered for one slot. index is the token's index, and rising and falling are defined at
// chainFrom.
type chainToken struct {
	rising, falling balance.Position
	index, slot     int32
}

func (t chainToken) cmp(u chainToken) int {
	return cmp.Or(t.falling.Compare(u.falling), t.rising.Compare(u.rising), int(t.slot-u.slot))
}

// chainScratch computes the longest non-decreasing subsequence of rising values for chainFrom, by patience sorting. It
// is pooled to reuse its buffers, because a plan with a tolerance runs hundreds of searches with tens of thousands of
// links each.
type chainScratch struct {
	tokens []chainToken
	links  []link
	// tails[i] is the index in links of the last link of the best chain with i+1 links. The best chain is the one that
	// ends with the lowest rising value, since it is the easiest to extend.
	tails []int32
	// tops[i] is the rising value of the link tails[i], reduced to 64 bits. It is sorted in ascending order.
	tops []uint64
	// heads replaces a binary search in tops. The rising values are divided into chainCells buckets, and heads[b] is an
	// index in tops at which the search for a value in bucket b can safely begin. Entries of tops only ever decrease,
	// so the index stays valid, and a linear search from it takes a step or two.
	heads  [chainCells + 2]int32
	coarse int // right shift that converts a rising value to an entry of tops
	cell   int // right shift that converts an entry of tops to an index into heads
}

const chainCells = 512

// link is one keeper of a chain under construction. before is the index in chainScratch.links of the previous keeper,
// or -1.
type link struct{ index, slot, before int32 }

func newChainScratch() any { return new(chainScratch) }

// clear resets the state for a new search in which no rising value exceeds top.
func (s *chainScratch) clear(top balance.Position) {
	s.tokens = s.tokens[:0]
	s.links = s.links[:0]
	s.tails = s.tails[:0]
	s.tops = s.tops[:0]
	clear(s.heads[:])
	s.coarse = bits.Len64(top.Hi)
	s.cell = max(0, bits.Len64(s.top(top))-bits.Len(chainCells-1))
}

func (s *chainScratch) top(rising balance.Position) uint64 {
	if s.coarse == 0 {
		return rising.Lo
	}
	return rising.Hi<<(64-s.coarse) | rising.Lo>>s.coarse
}

// add appends t to the longest chain that it can extend. Calls must be in ascending order of t.falling.
func (s *chainScratch) add(t *chainToken) {
	top := s.top(t.rising)
	head := s.heads[top>>s.cell:]
	at := head[0]
	for int(at) < len(s.tops) && s.tops[at] <= top {
		at++
	}
	head[1] = max(head[1], at)
	l := link{index: t.index, slot: t.slot, before: -1}
	if at > 0 {
		l.before = s.tails[at-1]
	}
	if int(at) == len(s.tops) {
		s.tails, s.tops = append(s.tails, 0), append(s.tops, 0)
	}
	s.tails[at], s.tops[at] = int32(len(s.links)), top
	s.links = append(s.links, l)
}

// longest returns the keepers of the longest chain found. The token with index start is prepended as slot 0.
func (s *chainScratch) longest(start int) []keeper {
	out := make([]keeper, len(s.tails)+1)
	out[0] = keeper{index: start, slot: 0}
	if k := len(s.tails); k > 0 {
		for i := s.tails[k-1]; i >= 0; i, k = s.links[i].before, k-1 {
			out[k] = keeper{int(s.links[i].index), int(s.links[i].slot)}
		}
	}
	return out
}

// ring returns all slots of the balanced ring that r defines, in ring order from the first keeper. kept[i] is the
// keeper of slot i, as an index into p.held, or -1 if the slot is free.
func (p *problem) ring(r rotation) (at []balance.Position, kept []int) {
	n := p.slots()
	at, kept = make([]balance.Position, n), make([]int, n)
	for i := range kept {
		kept[i] = -1
	}
	for i, k := range r.keep {
		next := keeper{index: r.keep[0].index, slot: n}
		if i+1 < len(r.keep) {
			next = r.keep[i+1]
		}
		from, to := p.held[k.index], p.held[next.index]
		at[k.slot], kept[k.slot] = p.held[k.index], k.index
		gaps := next.slot - k.slot
		for f := 1; f < gaps; f++ {
			at[k.slot+f] = p.axis.split(from, to, uint64(f), uint64(gaps))
		}
	}
	return at, kept
}
