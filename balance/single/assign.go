package single

import (
	"math"
	"slices"

	"helenus/balance"
)

// intervals describes the data that each node of a ring stores. Under placement k, the node with token i stores the
// interval from begin[k][i] to end[k][i]. Positions are byte offsets, that is, the amount of data between the start of
// the ring and the position, so the length of an interval is its size. total[k] is the size of the whole ring, and
// begin is negative if the interval wraps around the start.
type intervals struct {
	total      []float64
	begin, end [][]float64
}

// byteOffsets returns, for each token in at, how many bytes of one replica of pl lie between the start of the ring and
// that token.
func (p *problem) byteOffsets(pl *balance.Placement, at []balance.Position) []float64 {
	out := make([]float64, len(at))
	for i, x := range at {
		var sum balance.Bytes
		for _, s := range pl.Data {
			sum = sum.Add(s.UpTo(x))
		}
		out[i] = sum.Float()
	}
	return out
}

// intervalsOf returns the intervals that the nodes of a ring store. The tokens in at must be in ring order. It ignores
// racks: with replication factor n, each node stores the n ranges that end at its token.
func (p *problem) intervalsOf(at []balance.Position) intervals {
	var out intervals
	for _, pl := range p.places {
		total := 0.0
		for _, s := range pl.Data {
			total += s.Total.Float()
		}
		g := p.byteOffsets(pl, at)
		begin := make([]float64, len(at))
		for i := range at {
			if pl.Factor >= len(at) {
				begin[i] = g[i] - total
				continue
			}
			k := i - pl.Factor
			if k >= 0 {
				begin[i] = g[k]
			} else {
				begin[i] = g[k+len(at)] - total
			}
		}
		out.total = append(out.total, total)
		out.begin = append(out.begin, begin)
		out.end = append(out.end, g)
	}
	return out
}

// overlap returns how many bytes are stored both by the node at token i of ring a and by the node at token j of ring b,
// summed over all placements. This is the data that a node keeps when it moves from the one token to the other.
func (ivs *intervals) overlap(i int, b *intervals, j int) (sum float64) {
	for k, total := range ivs.total {
		begin := ivs.begin[k][i]
		end := ivs.end[k][i]
		from := b.begin[k][j]
		to := b.end[k][j]
		if begin < 0 { // the interval wraps around the start of the ring
			sum += max(0, min(end, to-total)-max(begin, from-total))
		}
		sum += max(0, min(end, to)-max(begin, from))
		if from < 0 {
			sum += max(0, min(end, to+total)-max(begin, from+total))
		}
	}
	return sum
}

// edge is a possible assignment of a node to a slot, with the amount of data that the node would keep there.
type edge struct {
	slot int
	keep float64
}

// matcher solves the assignment problem between movers and free slots. The problem is a bipartite graph with an edge
// wherever a mover would keep some data in a slot. Matchers are pooled to reuse their buffers, because one plan
// compares hundreds of candidate rings.
type matcher struct {
	all   []edge    // the edges of all movers, concatenated
	first []int     // per mover, the index of its first edge in all; ends with len(all)
	price []float64 // per slot, its current auction price
	owner []int     // per slot, the mover assigned to it
	match []int     // per mover, the slot assigned to it
	queue []int
}

func newMatcher() any { return new(matcher) }

func (m *matcher) clear() { m.all, m.first = m.all[:0], append(m.first[:0], 0) }

// next finishes the edge list of the current mover. Edges that are appended to m.all afterward belong to the next
// mover.
func (m *matcher) next() { m.first = append(m.first, len(m.all)) }

func (m *matcher) edges(mover int) []edge { return m.all[m.first[mover]:m.first[mover+1]] }

// widest returns the index of the placement with the largest replication factor.
func (p *problem) widest() (k int) {
	for i, pl := range p.places {
		if pl.Factor > p.places[k].Factor {
			k = i
		}
	}
	return k
}

// edges builds the graph in m. It adds an edge from each mover to each free slot in which the mover would keep some
// data. was and will are the intervals of the current ring and of the target ring.
func (p *problem) edges(m *matcher, movers []int, free []int, was, will *intervals) {
	m.clear()
	// The placement with the most replicas has the longest intervals, so only it decides where there is an overlap.
	widest := p.widest()
	ends, total := will.end[widest], will.total[widest]

	// Movers and slots are both in ring order, so each mover's search resumes where the previous one began.
	at, last := 0, 0.0
	for _, v := range movers {
		if v >= len(p.held) {
			m.next() // a joining node has no data to keep
			continue
		}

		from := was.begin[widest][v]
		if from < 0 {
			from += total
		}
		if from < last {
			at = 0
		}
		last = from
		for at < len(free) && ends[free[at]] <= from {
			at++
		}

		first := len(m.all)
		k := at
		for n := range free {
			if k == len(free) {
				k = 0
			}
			keep := was.overlap(v, will, free[k])
			if keep > 0 {
				m.all = append(m.all, edge{free[k], keep})
			} else if len(m.all) > first || n > 2*p.places[widest].Factor+2 {
				break
			}
			k++
		}
		m.next()
	}
}

// auction assigns movers to slots so that they keep as much data as possible, using Bertsekas' auction algorithm. Each
// unassigned mover bids for the slot whose kept data minus price is highest, which raises the slot's price and
// displaces its previous owner. The assignment is left in m.match, with -1 for a mover that got no slot. The return
// value is an upper bound on the data that any assignment can keep.
func (m *matcher) auction(slots int) (most float64) {
	movers := len(m.first) - 1
	m.price, m.owner = append(m.price[:0], make([]float64, slots)...), append(m.owner[:0], make([]int, slots)...)
	m.match, m.queue = m.match[:0], m.queue[:0]
	for i := range m.owner {
		m.owner[i] = -1
	}
	for i := range movers {
		m.match, m.queue = append(m.match, -1), append(m.queue, i)
	}

	top := 0.0
	for _, e := range m.all {
		top = max(top, e.keep)
	}
	step := float64(top * auctionStep)

	for bids := 0; len(m.queue) > 0 && bids < auctionBids*movers; bids++ {
		i := m.queue[len(m.queue)-1]
		m.queue = m.queue[:len(m.queue)-1]

		best := 0.0
		second := 0.0
		at := -1
		for _, e := range m.edges(i) {
			if v := e.keep - m.price[e.slot]; v > best {
				second = best
				best = v
				at = e.slot
			} else if v > second {
				second = v
			}
		}
		if at < 0 {
			continue
		}

		m.price[at] += best - second + step
		if was := m.owner[at]; was >= 0 {
			m.match[was] = -1
			m.queue = append(m.queue, was)
		}
		m.owner[at], m.match[i] = i, at
	}

	// By linear programming duality, no assignment keeps more than the sum of all prices plus each mover's best profit
	// at those prices. That holds for any prices, so the bound is valid even if the auction was cut short.
	for _, p := range m.price {
		most += p
	}
	for i := range movers {
		best := 0.0
		for _, e := range m.edges(i) {
			best = max(best, e.keep-m.price[e.slot])
		}
		most += best
	}
	return most
}

// auctionStep is the minimum amount by which a bid raises a price, as a fraction of the largest edge. The result can be
// worse than the optimum by that amount per mover. auctionBids limits the average number of bids per mover.
const (
	auctionStep = 1e-4
	auctionBids = 400
)

// circular pairs n sources with n sinks on a circle of circumference total, so that the sum of the distances is
// minimal. Both lists must be sorted. The result gives the index of each source's sink.
//
// The optimal pairing preserves the order, so it pairs source i with sink i+shift for some shift. To find the shift,
// walk around the circle and track how many more sources than sinks have been passed. The shift is the median of that
// count, weighted by distance (Werman, Peleg, Melter and Kong 1986).
func circular(sources, sinks []float64, total float64) []int {
	n := len(sources)
	out := make([]int, n)
	if n == 0 {
		return out
	}

	type stretch struct {
		excess int
		length float64
	}
	var all []stretch
	i := 0
	j := 0
	excess := 0
	last := 0.0
	for i < n || j < n {
		var x float64
		if j == n || (i < n && sources[i] <= sinks[j]) {
			x = sources[i]
			all = append(all, stretch{excess, x - last})
			excess++
			i++
		} else {
			x = sinks[j]
			all = append(all, stretch{excess, x - last})
			excess--
			j++
		}
		last = x
	}
	all = append(all, stretch{0, total - last})

	slices.SortFunc(all, func(a, b stretch) int { return a.excess - b.excess })
	half, median := total/2, 0
	for _, s := range all {
		half -= s.length
		if half <= 0 {
			median = s.excess
			break
		}
	}

	best := math.Inf(1)
	for _, shift := range []int{median, -median} {
		cost := 0.0
		for i := range sources {
			d := math.Abs(sources[i] - sinks[((i+shift)%n+n)%n])
			cost += min(d, total-d)
		}
		if cost < best {
			best = cost
			for i := range out {
				out[i] = ((i+shift)%n + n) % n
			}
		}
	}
	return out
}
