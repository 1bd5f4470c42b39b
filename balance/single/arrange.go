package single

import (
	"math"
	"slices"

	"helenus/balance"
)

// arrangement is a balanced ring together with the node that ends up at each of its tokens: the node
// problem.stay[member[i]] gets the token at[i]. score is the ring's rack score, moves is the number of moves needed to
// reach it, and estimate is the result of estimateBytes.
type arrangement struct {
	at       []balance.Position
	member   []int
	score    int
	moves    int
	estimate float64
}

// solveArranged plans a circle in which it matters which node takes which slot, because the nodes have different
// weights or their racks must alternate. It generates candidate arrangements, plans the moves to the best few, and
// returns the best plan.
func (p *problem) solveArranged() solution {
	var all []arrangement
	if p.even {
		all = p.periodic()
	} else {
		all = p.presentOrder()
	}
	var best outcome
	var others [][]balance.Action
	for i := range all {
		o := p.planArrangement(&all[i])
		p.annealOutcome(&o, 1)
		others = append(others, o.acts)
		if o.less(&best, p.goal.Objective) {
			best = o
		}
	}
	best.others = others
	return solution{outcome: best, steps: best.acts, proof: balance.ProofHeuristic, noBound: true}
}

// arrangementsMax is how many of the most promising arrangements are planned in full.
const arrangementsMax = 4

// insertRanked inserts a into all, which holds the best arrangementsMax arrangements so far, best first. Arrangements
// are compared by rack score and by number of moves where the goal gives those priority, and then by estimated bytes.
func (p *problem) insertRanked(all []arrangement, a arrangement) []arrangement {
	p.scoreArrangement(&a)
	compare := func(b *arrangement) int {
		switch {
		case a.score != b.score && p.racksMustAlternate():
			return a.score - b.score
		case a.moves != b.moves && p.goal.MovesFirst():
			return a.moves - b.moves
		}
		return 0
	}
	if len(all) == arrangementsMax && compare(&all[len(all)-1]) > 0 {
		return all
	}
	a.estimate = p.estimateBytes(&a)
	at := len(all)
	for at > 0 {
		c := compare(&all[at-1])
		if c > 0 || (c == 0 && a.estimate >= all[at-1].estimate) {
			break
		}
		at--
	}
	if at >= arrangementsMax {
		return all
	}
	all = slices.Insert(all, at, a)
	return all[:min(len(all), arrangementsMax)]
}

// planArrangement returns the actions that lead to an arrangement, in a cheap order.
func (p *problem) planArrangement(a *arrangement) outcome {
	o := p.planOrder(p.actsOf(a))
	o.RackScore = a.score
	return o
}

func (p *problem) actsOf(a *arrangement) (out []balance.Action) {
	for i, m := range a.member {
		step := balance.Action{Kind: balance.MoveNode, Node: p.stay[m], To: []balance.Position{a.at[i]}}
		if m >= len(p.held) {
			step.Kind = balance.JoinNode
		} else if p.held[m] == a.at[i] {
			continue
		} else {
			step.From = []balance.Position{p.held[m]}
		}
		out = append(out, step)
	}
	for i, v := range p.leave {
		out = append(out, balance.Action{Kind: balance.LeaveNode, Node: v, From: []balance.Position{p.leaveTokens[i]}})
	}
	return out
}

// estimateBytes returns a value by which arrangements can be ranked for the bytes that they stream. The bytes streamed
// are at least the data stored at the end minus the data that nodes keep. The first term is the same for all
// arrangements, so the result is just the kept data, negated. It ignores racks, and so is accurate only if
// rackIndependent is true.
func (p *problem) estimateBytes(a *arrangement) (sum float64) {
	was, will := p.intervalsOf(p.held), p.intervalsOf(a.at)
	for i, m := range a.member {
		if m < len(p.held) {
			sum -= was.overlap(m, &will, i)
		}
	}
	return sum
}

// plainMoves counts the nodes that change their token, ignoring temporary moves.
func (p *problem) plainMoves(a *arrangement) (n int) {
	for i, m := range a.member {
		if m < len(p.held) && p.held[m] != a.at[i] {
			n++
		}
	}
	return n
}

// scoreArrangement sets a.score and a.moves. If nodes form a cycle in which each one's target is the current token of
// the next, one of them must first move to a temporary token, so each such cycle counts as an extra move.
func (p *problem) scoreArrangement(a *arrangement) {
	a.moves = p.plainMoves(a)
	if p.goal.Racks != balance.RacksIgnore && p.circle.Rack < 0 {
		own := make([]int32, len(a.member))
		for i, m := range a.member {
			own[i] = int32(p.stay[m])
		}
		a.score = p.score(own)
	}

	waits := make([]int, len(p.held)) // the node that holds each node's target, or -1
	for i := range waits {
		waits[i] = -1
	}
	for i, m := range a.member {
		if k, ok := slices.BinarySearchFunc(p.held, a.at[i], balance.Position.Compare); ok && m < len(p.held) &&
			k != m {
			waits[m] = k
		}
	}

	// Find the cycles by following waits from each node m. state[k] is m+1 for the first walk that visited node k, so a
	// walk that meets its own mark has found a cycle.
	state := make([]int, len(waits))
	for m := range waits {
		for k := m; k >= 0; k = waits[k] {
			if state[k] == m+1 {
				a.moves++
			}
			if state[k] != 0 {
				break
			}
			state[k] = m + 1
		}
	}
}

func permute(perm []int, k int, visit func()) {
	if k == len(perm) {
		visit()
		return
	}
	for i := k; i < len(perm); i++ {
		perm[k], perm[i] = perm[i], perm[k]
		permute(perm, k+1, visit)
		perm[k], perm[i] = perm[i], perm[k]
	}
}

func (p *problem) sortArrangement(a *arrangement) {
	order := make([]int, len(a.at))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(x, y int) int { return a.at[x].Compare(a.at[y]) })
	at, member := make([]balance.Position, len(order)), make([]int, len(order))
	for i, k := range order {
		at[i], member[i] = a.at[k], a.member[k]
	}
	a.at, a.member = at, member
}

func (p *problem) weight(member int) uint64 { return p.model.Ring.Nodes[p.stay[member]].Weight.Value() }

// presentOrder returns candidate arrangements for nodes with different weights. Each candidate keeps the nodes in their
// current order around the ring, and is anchored at the current token of a different node. Large rings use only a
// sample of the nodes as anchors.
func (p *problem) presentOrder() []arrangement {
	order := make([]int, len(p.stay))
	for i := range order {
		order[i] = i // joining nodes come last
	}
	var out []arrangement
	starts := len(p.held)
	if starts > sizeMany {
		starts = sizeMany
	}
	for k := range starts {
		from := k * len(p.held) / starts
		rotated := append(slices.Clone(order[from:]), order[:from]...)
		a := arrangement{at: p.stretched(rotated, p.held[from]), member: rotated}
		p.sortArrangement(&a)
		out = p.insertRanked(out, a)
	}
	return out
}

// stretched returns the tokens of a balanced ring for nodes with different weights. order lists the members in ring
// order, and the first one gets the token start. Each range is proportional to its node's weight, but is stretched or
// shrunk within the tolerance so that as many members as possible keep their current tokens. Those members are found by
// the same method as in chainFrom.
func (p *problem) stretched(order []int, start balance.Position) []balance.Position {
	total := uint64(0)
	for _, m := range order {
		total += p.weight(m)
	}

	first := p.axis.coordinate(start)
	var scratch chainScratch
	sums := make([]uint64, len(order)+1)
	topLow, topHigh := p.offsetRange(total, total)
	topRising := p.axis.size.Sub(topLow)
	topFalling := topHigh.Sub(p.axis.size)
	scratch.clear(topRising)

	for i, m := range order {
		if i > 0 {
			sums[i] = sums[i-1] + p.weight(m)
		}
		if i == 0 || m >= len(p.held) {
			continue
		}
		d := balance.Distance(first, p.axis.coordinate(p.held[m]), p.axis.size)
		low, high := p.offsetRange(sums[i], total)
		if d.Less(low) || high.Less(d) {
			continue
		}
		rising := d.Sub(low)
		falling := high.Sub(d)
		if topRising.Less(rising) || topFalling.Less(falling) {
			continue
		}
		scratch.tokens = append(scratch.tokens, chainToken{rising, falling, int32(i), int32(i)})
	}

	slices.SortFunc(scratch.tokens, chainToken.cmp)
	for i := range scratch.tokens {
		scratch.add(&scratch.tokens[i])
	}
	keep := append(scratch.longest(0), keeper{0, len(order)})
	sums[len(order)] = total

	at := make([]balance.Position, len(order))
	for k := range len(keep) - 1 {
		from, to := start, start
		if keep[k].slot > 0 {
			from = p.held[order[keep[k].slot]]
		}
		if keep[k+1].slot < len(order) {
			to = p.held[order[keep[k+1].slot]]
		}
		at[keep[k].slot] = from
		for i := keep[k].slot + 1; i < keep[k+1].slot; i++ {
			at[i] = p.axis.split(from, to, sums[i]-sums[keep[k].slot], sums[keep[k+1].slot]-sums[keep[k].slot])
		}
	}
	return at
}

// offsetRange returns the smallest and largest distance from the first token at which the tolerance allows another
// token to lie. sum is the weight of the nodes whose ranges lie between the two tokens, and total is the weight of all
// nodes.
func (p *problem) offsetRange(sum, total uint64) (low, high balance.Position) {
	mid := p.axis.size.Fraction(sum, total)
	tol, _ := p.goal.Tolerance.Rat().Float64()
	off := balance.PositionOfFloat(mid.Float() * tol)
	return mid.Sub(off), mid.Add(off)
}

// racksPermuted is the largest number of racks for which all orders are tried.
const racksPermuted = 6

// periodic returns candidate arrangements in which the racks alternate around the ring. It combines each rotation of
// the evenly spaced ring with each order of racks, and keeps the best combinations.
func (p *problem) periodic() []arrangement {
	labels := p.rackOrders()
	var out []arrangement
	for _, r := range p.anchoredRotations() {
		at, kept := p.ring(r)
		for _, label := range labels {
			a, ok := p.assignByRack(at, kept, label)
			if ok {
				out = p.insertRanked(out, a)
			}
		}
	}
	return out
}

// anchoredRotations returns, for each current token, the rotation of the evenly spaced ring that passes through that
// token and has the most keepers. Duplicates are removed, and large rings use only a sample of the tokens.
func (p *problem) anchoredRotations() []rotation {
	if len(p.held) == 0 {
		return nil
	}
	y := make([]balance.Position, len(p.held))
	for i, h := range p.held {
		y[i] = p.axis.coordinate(h)
	}
	limit := len(y)
	if p.slots() > sizeMany {
		limit = sizeMany
	}
	var out []rotation
	for k := range limit {
		out = append(out, rotation{p.chainFrom(y, k*len(y)/limit, nil)})
	}
	return distinct(out)
}

// rackOrders returns candidate ways to alternate the racks around the ring. Each candidate lists the rack of every
// slot.
func (p *problem) rackOrders() (out [][]int32) {
	sizes := map[int32]int{}
	for _, v := range p.stay {
		sizes[p.model.RackOf[v]]++
	}

	var racks []int32
	equal := true
	for r := range p.model.Racks {
		if sizes[int32(r)] > 0 {
			racks = append(racks, int32(r))
			equal = equal && sizes[int32(r)] == sizes[racks[0]]
		}
	}

	n := len(p.stay)
	if equal && len(racks) <= racksPermuted {
		perm := make([]int, len(racks))
		for i := range perm {
			perm[i] = i
		}
		permute(perm, 0, func() {
			label := make([]int32, n)
			for i := range label {
				label[i] = racks[perm[i%len(perm)]]
			}
			out = append(out, label)
		})
		return out
	}

	// The racks differ in size, or there are too many to try every order. Build a single sequence by giving each slot
	// to the rack that is furthest behind its share of the slots so far, and return rotations of that sequence.
	base := make([]int32, n)
	given := map[int32]int{}
	for i := range base {
		best, lack := racks[0], math.Inf(-1)
		for _, r := range racks {
			l := float64((i+1)*sizes[r])/float64(n) - float64(given[r])
			repeatsRack := i > 0 && r == base[i-1]
			allowed := !repeatsRack || lack == math.Inf(-1)
			if given[r] < sizes[r] && l > lack && allowed {
				best, lack = r, l
			}
		}
		base[i] = best
		given[best]++
	}

	for k := range min(n, 64) {
		shift := k * n / min(n, 64)
		out = append(out, append(slices.Clone(base[shift:]), base[:shift]...))
	}
	return out
}

// assignByRack assigns the members to the slots in at, so that slot i gets a node of the rack label[i]. kept[i] is the
// node that is already at slot i, or -1; that node stays if it is in the right rack. The other nodes are assigned so
// that they move the shortest total distance. It returns false if a rack does not have as many slots as nodes.
func (p *problem) assignByRack(at []balance.Position, kept []int, label []int32) (arrangement, bool) {
	a := arrangement{at: slices.Clone(at), member: make([]int, len(at))}
	stays := make([]bool, len(p.stay))
	slots := map[int32][]int{}
	for i := range at {
		a.member[i] = -1
		if k := kept[i]; k >= 0 && p.model.RackOf[p.stay[k]] == label[i] {
			a.member[i] = k
			stays[k] = true
		} else {
			slots[label[i]] = append(slots[label[i]], i)
		}
	}

	movers := map[int32][]int{}
	for m, v := range p.stay {
		if !stays[m] {
			movers[p.model.RackOf[v]] = append(movers[p.model.RackOf[v]], m)
		}
	}

	for rack, list := range slots {
		who := movers[rack]
		if len(who) != len(list) {
			return a, false
		}
		slices.SortFunc(list, func(x, y int) int { return at[x].Compare(at[y]) })

		have := 0
		for have < len(who) && who[have] < len(p.held) {
			have++
		}
		from, to := make([]float64, have), make([]float64, have)
		for i := range have {
			from[i], to[i] = p.held[who[i]].Float(), at[list[i]].Float()
		}

		for i, k := range circular(from, to, p.model.Size.Float()) {
			a.member[list[k]] = who[i]
		}
		for i := have; i < len(who); i++ {
			a.member[list[i]] = who[i]
		}
	}

	p.sortArrangement(&a)
	return a, true
}
