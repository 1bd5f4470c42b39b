package single

import (
	"container/heap"
	"math"
	"math/bits"
	"slices"
	"sort"

	"helenus/balance"
)

// searchSpace is the graph that the A* search explores to reach one shape. A state says which token each node holds,
// and an edge is one move, join or leave.
//
// The field at lists, in ring order, all tokens that a node may hold at any time. There are at most smallPositionsMax
// of them, so a set of the ranges between them fits in a uint64, in which bit i stands for the range that ends at
// at[i].
type searchSpace struct {
	small    *small
	shape    *shape
	anyToken bool // nodes may move to any token in at, not only to their class's slots
	budget   int  // maximum number of moves
	at       []balance.Position
	width    [][]float64 // width[k][i] is the size in bytes of range i under placement k
	slots    [][]int     // per class, its slots as indexes into at
	final    [][]uint64  // final[i][k] is the set of ranges that slot i stores under placement k
	start    smallState
	held     []uint64 // the ranges that the members store at the start; see holdings
}

// smallState holds the token of each member, as its index in searchSpace.at plus one. Zero means that the member has no
// token, because it has not joined yet or has left.
type smallState [smallMembersMax]uint8

// smallNode is a state that the search has reached, with the path that led to it.
type smallNode struct {
	state smallState
	holds []uint64 // the ranges that the members store in this state; see holdings
	bytes float64
	rest  float64 // lower bound on the remaining bytes
	moves int
	from  *smallNode
	index int
}

type smallKey struct {
	state smallState
	moves int
}

type smallHeap []*smallNode

func (h smallHeap) Len() int { return len(h) }
func (h smallHeap) Less(i, j int) bool {
	a, b := h[i].bytes+h[i].rest, h[j].bytes+h[j].rest
	if a != b {
		return a < b
	}
	if h[i].moves != h[j].moves {
		return h[i].moves < h[j].moves
	}
	return h[i].index < h[j].index
}
func (h smallHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *smallHeap) Push(x any)   { *h = append(*h, x.(*smallNode)) }
func (h *smallHeap) Pop() any {
	x := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return x
}

// searchSpace builds the search graph for shape x. If anyToken is true, nodes may also move to tokens other than their
// slots, to wait there temporarily.
func (s *small) searchSpace(x *shape, anyToken bool) *searchSpace {
	g := &searchSpace{small: s, shape: x, anyToken: anyToken}
	for i, p := range s.at {
		if s.joins&(1<<i) == 0 {
			g.at = append(g.at, p)
		}
	}
	g.at = append(g.at, x.at...)
	if anyToken {
		g.at = s.waitingPositions(g.at)
	}
	slices.SortFunc(g.at, balance.Position.Compare)
	g.at = slices.Compact(g.at)

	for i, p := range s.at {
		if s.joins&(1<<i) == 0 {
			g.start[i] = uint8(g.find(p) + 1)
		}
	}
	if g.tooLarge() {
		return g // search will skip it
	}

	for _, pl := range s.problem.places {
		var w []float64
		for i, right := range g.at {
			w = append(w, pl.Between(g.at[(i+len(g.at)-1)%len(g.at)], right).Float())
		}
		g.width = append(g.width, w)
	}

	g.slots = make([][]int, len(s.classes))
	for i, c := range x.class {
		g.slots[c] = append(g.slots[c], g.find(x.at[i]))
	}

	var end smallState
	s.assign(x, func(member, slot int) { end[member] = uint8(g.find(x.at[slot]) + 1) })
	holds := make([]uint64, len(g.width)*len(s.node))
	g.holdings(&end, holds)
	g.final = make([][]uint64, len(g.at))
	for i := range s.node {
		if end[i] > 0 {
			for k := range g.width {
				g.final[end[i]-1] = append(g.final[end[i]-1], holds[k*len(s.node)+i])
			}
		}
	}
	return g
}

// tooLarge reports whether there are more tokens than a state can encode.
func (ss *searchSpace) tooLarge() bool { return len(ss.at) > smallPositionsMax }

// waitingPositions extends at with the positions just before and just after each of its tokens, as places where a node
// can wait temporarily. No other positions are needed: the cost of waiting between two tokens is linear in the
// position, so it is lowest at one end.
func (s *small) waitingPositions(at []balance.Position) []balance.Position {
	size := s.problem.model.Size
	full := !slices.ContainsFunc(at, func(p balance.Position) bool { return !slices.Contains(s.at, p) })
	// Waiting positions enlarge the search, so they are added only if the caller is trying extra moves, or if all slots
	// are occupied and no node could move without them.
	if s.byMoves || full {
		for _, p := range slices.Clone(at) {
			at = append(at, balance.Advance(p, balance.At(1), size), balance.Retreat(p, balance.At(1), size))
		}
	}
	return at
}

func (ss *searchSpace) find(p balance.Position) int {
	return sort.Search(len(ss.at), func(i int) bool { return !ss.at[i].Less(p) })
}

// holdings computes which ranges each member stores in a state, following Cassandra's replica placement. It stores the
// bit set for placement k and member i in out[k*n+i], where n is the number of members.
func (ss *searchSpace) holdings(state *smallState, out []uint64) {
	s, m := ss.small, ss.small.problem.model
	var at [smallPositionsMax]uint8
	for i := range s.node {
		if state[i] > 0 {
			at[state[i]-1] = uint8(i + 1)
		}
	}

	n := len(s.node)
	for k, pl := range s.problem.places {
		holds := out[k*n : k*n+n]
		clear(holds)
		var seq, end [smallMembersMax]uint8
		count := 0
		racks := uint32(0)
		for i := range ss.at {
			if at[i] > 0 && m.InDomain(s.node[at[i]-1], pl.Domain) {
				seq[count], end[count] = at[i]-1, uint8(i)
				racks |= 1 << s.rackIx[seq[count]]
				count++
			}
		}

		want, rackCount := min(pl.Factor, count), bits.OnesCount32(racks)
		for i := range count {
			// Set the bits of the ranges from the previous node's token up to this node's token.
			arc := uint64(2)<<end[i] - 1
			if i > 0 {
				arc &^= uint64(2)<<end[i-1] - 1
			} else {
				arc |= (uint64(1)<<len(ss.at) - 1) &^ (uint64(2)<<end[count-1] - 1)
			}

			used := uint32(0)
			again := pl.Factor - rackCount
			got := 0
			for j := 0; j < count && got < want; j++ {
				v := seq[(i+j)%count]
				if pl.RackAware && rackCount > 1 {
					r := uint32(1) << s.rackIx[v]
					if used&r != 0 {
						if again <= 0 {
							continue
						}
						again--
					}
					used |= r
				}
				holds[v] |= arc
				got++
			}
		}
	}
}

// bytesOf returns the total size of the ranges in the bit set arcs, under the placement with index place.
func (ss *searchSpace) bytesOf(place int, arcs uint64) (sum float64) {
	w := ss.width[place]
	for ; arcs != 0; arcs &= arcs - 1 {
		sum += w[bits.TrailingZeros64(arcs)]
	}
	return sum
}

// bound returns a lower bound on the bytes needed to reach the shape.
func (ss *searchSpace) bound() float64 {
	holds := make([]uint64, len(ss.width)*len(ss.small.node))
	ss.holdings(&ss.start, holds)
	return ss.remainingBound(&ss.start, holds)
}

// remainingBound is the A* heuristic: a lower bound on the bytes that must still be streamed from a state. Every member
// must at least receive the data of its final slot that it does not have yet. The slots are not yet decided, so the
// function assumes the assignment within each class that makes this amount smallest.
func (ss *searchSpace) remainingBound(state *smallState, holds []uint64) (sum float64) {
	for c, slots := range ss.slots {
		if len(slots) == 0 {
			continue // the class has no slots
		}
		var members, free []int
		taken := uint64(0)
		for i := range ss.small.node {
			switch {
			case ss.small.class[i] != c:
			case !ss.anyToken && state[i] > 0 && slices.Contains(slots, int(state[i]-1)):
				taken |= 1 << (state[i] - 1)
				sum += ss.missingBytes(i, int(state[i]-1), holds)
			default:
				members = append(members, i)
			}
		}
		for _, t := range slots {
			if taken&(1<<t) == 0 {
				free = append(free, t)
			}
		}
		if len(members) > 0 {
			sum += ss.match(members, free, holds)
		}
	}
	return sum
}

// match assigns the members to the free slots so that the sum of their missingBytes is smallest, and returns that sum.
// It uses the Hungarian algorithm with shortest augmenting paths (Kuhn, Munkres).
func (ss *searchSpace) match(members, free []int, holds []uint64) (sum float64) {
	const most = smallMembersMax + 1
	var lacks [most][most]float64
	for i, member := range members {
		for j, t := range free {
			lacks[i+1][j+1] = ss.missingBytes(member, t, holds)
		}
	}

	n := len(members)
	var row, col [most]float64
	var owner, way [most]int
	for i := 1; i <= n; i++ {
		var least [most]float64
		var used [most]bool
		for j := range n + 1 {
			least[j] = math.Inf(1)
		}
		owner[0] = i
		at := 0
		for owner[at] != 0 {
			used[at] = true
			next := 0
			delta := math.Inf(1)
			for j := 1; j <= n; j++ {
				if used[j] {
					continue
				}
				if d := lacks[owner[at]][j] - row[owner[at]] - col[j]; d < least[j] {
					least[j], way[j] = d, at
				}
				if least[j] < delta {
					delta, next = least[j], j
				}
			}

			for j := range n + 1 {
				if used[j] {
					row[owner[j]] += delta
					col[j] -= delta
				} else {
					least[j] -= delta
				}
			}
			at = next
		}

		for at != 0 {
			owner[at] = owner[way[at]]
			at = way[at]
		}
	}

	for j := 1; j <= n; j++ {
		sum += lacks[owner[j]][j]
	}
	return sum
}

// missingBytes returns how many bytes a member would have to receive to take a slot, given the ranges that it stores
// according to holds.
func (ss *searchSpace) missingBytes(member, slot int, holds []uint64) (sum float64) {
	n := len(ss.small.node)
	for k := range ss.width {
		sum += ss.bytesOf(k, ss.final[slot][k]&^holds[k*n+member])
	}
	return sum
}

// search uses A* to find the plan that streams least, breaking ties by fewer moves. It prunes plans above limit.
func (ss *searchSpace) search(limit float64) (best outcome) {
	if ss.tooLarge() {
		ss.small.states = ss.small.statesMax + 1 // marks the search as incomplete
		return best
	}

	first := &smallNode{state: ss.start, holds: make([]uint64, len(ss.width)*len(ss.small.node))}
	ss.holdings(&ss.start, first.holds)
	ss.held = first.holds
	first.rest = ss.remainingBound(&ss.start, first.holds)
	open := smallHeap{first}
	reached := map[smallKey]*smallNode{ss.key(first): first}

	for len(open) > 0 && ss.small.states <= ss.small.statesMax {
		node := heap.Pop(&open).(*smallNode)
		if reached[ss.key(node)] != node {
			continue
		}
		if ss.isFinal(&node.state) {
			return outcome{
				Figures: balance.Figures{Bytes: node.bytes, Moves: node.moves},
				found:   true,
				acts:    ss.acts(node),
			}
		}

		ss.expand(node, func(next *smallNode) {
			if next.bytes+next.rest > limit*(1+1e-12) {
				return
			}
			k := ss.key(next)
			if old := reached[k]; old != nil {
				oldIsAsGood := old.bytes < next.bytes || (old.bytes == next.bytes && old.moves <= next.moves)
				if oldIsAsGood {
					return
				}
			}
			reached[k] = next
			next.index = len(reached)
			heap.Push(&open, next)
		})
	}
	return best
}

func (ss *searchSpace) key(n *smallNode) smallKey {
	if ss.small.byMoves && ss.anyToken {
		return smallKey{n.state, n.moves}
	}
	return smallKey{state: n.state}
}

// isPlaced reports whether a member needs no further step: it is at one of its class's slots or, if it is a leaving
// node, has left.
func (ss *searchSpace) isPlaced(member int, state *smallState) bool {
	if ss.small.class[member] < 0 {
		return state[member] == 0
	}
	return state[member] > 0 && slices.Contains(ss.slots[ss.small.class[member]], int(state[member]-1))
}

func (ss *searchSpace) isFinal(state *smallState) bool {
	for i := range ss.small.node {
		if !ss.isPlaced(i, state) {
			return false
		}
	}
	return true
}

// expand visits the states that are one step from n.
func (ss *searchSpace) expand(n *smallNode, visit func(*smallNode)) {
	taken := uint64(0)
	for i := range ss.small.node {
		if n.state[i] > 0 {
			taken |= 1 << (n.state[i] - 1)
		}
	}
	for i := range ss.small.node {
		c := ss.small.class[i]
		switch {
		case c < 0:
			if n.state[i] > 0 && ss.mayLeave(i, &n.state) {
				ss.step(n, i, 0, visit)
			}
		case ss.anyToken:
			for t := range ss.at {
				if taken&(1<<t) == 0 {
					ss.step(n, i, t+1, visit)
				}
			}
		case !ss.isPlaced(i, &n.state):
			for _, t := range ss.slots[c] {
				if taken&(1<<t) == 0 {
					ss.step(n, i, t+1, visit)
				}
			}
		}
	}
}

// step calls visit with the state that results from n if a member takes the token to, which is encoded as in
// smallState. It does not call visit if the plan could no longer finish within the budget of moves, or if the step
// would fill a disk.
func (ss *searchSpace) step(n *smallNode, member, to int, visit func(*smallNode)) {
	next := &smallNode{state: n.state, from: n, moves: n.moves}
	if n.state[member] > 0 && to > 0 {
		next.moves++
	}
	next.state[member] = uint8(to)

	left := 0
	for i := range ss.small.node {
		if ss.small.class[i] >= 0 && next.state[i] > 0 && !ss.isPlaced(i, &next.state) {
			left++
		}
	}
	if next.moves+left > ss.budget {
		return
	}

	ss.small.states++
	next.holds = make([]uint64, len(n.holds))
	ss.holdings(&next.state, next.holds)
	if !ss.fits(n.holds, next.holds) {
		return
	}

	next.bytes = n.bytes
	for k := range n.holds {
		if came := next.holds[k] &^ n.holds[k]; came != 0 {
			next.bytes += ss.bytesOf(k/len(ss.small.node), came)
		}
	}
	next.rest = ss.remainingBound(&next.state, next.holds)
	visit(next)
}

// fits reports whether every member stays within its disk budget during a step, when it has both the ranges from before
// the step (was) and the ranges from after it (will). It assumes that each step is followed by a cleanup.
func (ss *searchSpace) fits(was, will []uint64) bool {
	n := len(ss.small.node)
	for i, budget := range ss.small.diskBudgets {
		more := 0.0
		for k := range ss.width {
			at := k*n + i
			more += ss.bytesOf(k, was[at]|will[at]) - ss.bytesOf(k, ss.held[at])
		}
		if more > budget {
			return false
		}
	}
	return true
}

// mayLeave reports whether member can leave in the given state without leaving fewer nodes than a keyspace has
// replicas.
func (ss *searchSpace) mayLeave(member int, state *smallState) bool {
	m := ss.small.problem.model
	for _, pl := range ss.small.problem.places {
		if !m.InDomain(ss.small.node[member], pl.Domain) {
			continue
		}
		nodes := 0
		for i, v := range ss.small.node {
			if state[i] > 0 && m.InDomain(v, pl.Domain) {
				nodes++
			}
		}
		if nodes-1 < pl.Factor {
			return false
		}
	}
	return true
}

// acts returns the actions that lead to n.
func (ss *searchSpace) acts(n *smallNode) (out []balance.Action) {
	for ; n.from != nil; n = n.from {
		for i, v := range ss.small.node {
			was, now := n.from.state[i], n.state[i]
			if was == now {
				continue
			}
			a := balance.Action{Kind: balance.MoveNode, Node: v}
			if was > 0 {
				a.From = []balance.Position{ss.at[was-1]}
			} else {
				a.Kind = balance.JoinNode
			}
			if now > 0 {
				a.To = []balance.Position{ss.at[now-1]}
			} else {
				a.Kind = balance.LeaveNode
			}
			out = append(out, a)
		}
	}
	slices.Reverse(out)
	return out
}
