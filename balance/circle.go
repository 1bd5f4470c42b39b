package balance

import (
	"math"
	"math/big"
	"slices"
)

// Circle is a group of nodes whose shares of the data are balanced against each other. Normally each datacenter is one
// circle. If a datacenter has as many racks as replicas, however, every rack stores one full copy of the data and
// behaves like an independent ring, so each rack is a circle of its own.
type Circle struct {
	Mode   string // ModePrimary, ModeRack or ModeReplicated
	Domain int
	Rack   int32 // -1 means all racks of the domain
	Nodes  []int // the nodes that own tokens at the end of the plan
}

// circles divides the nodes for which alive returns true into circles. mode is the goal's mode, and may be ModeAuto.
func (m *Model) circles(mode string, alive func(node int) bool) []Circle {
	var out []Circle
	domains := []int{AllDatacenters}
	if len(m.DCs) == 1 || slices.ContainsFunc(m.Places, func(p *Placement) bool { return p.Domain != AllDatacenters }) {
		domains = domains[:0]
		for dc := range m.DCs {
			domains = append(domains, dc)
		}
	}

	for _, d := range domains {
		members := map[int32][]int{}
		var all []int
		vnodes := false
		for node := range m.Ring.Nodes {
			if m.InDomain(node, d) && alive(node) {
				members[m.RackOf[node]] = append(members[m.RackOf[node]], node)
				all = append(all, node)
				vnodes = vnodes || len(m.Ring.Nodes[node].Tokens) > 1
			}
		}
		if len(all) == 0 {
			continue
		}

		how := mode
		if how == ModeAuto {
			how = m.ModeOf(d, len(members), vnodes)
		}
		if how != ModeRack {
			out = append(out, Circle{how, d, -1, all})
			continue
		}
		for rack := range m.Racks {
			if nodes := members[int32(rack)]; len(nodes) > 0 {
				out = append(out, Circle{how, d, int32(rack), nodes})
			}
		}
	}
	return out
}

// ModeOf returns the mode that ModeAuto stands for in a domain with the given number of racks. The result is ModeRack
// if every keyspace has as many replicas as there are racks, because each rack then acts as a separate ring that holds
// one replica of all data. Otherwise it is ModeReplicated for vnodes and for measured load, and ModePrimary for single
// tokens.
func (m *Model) ModeOf(domain, racks int, vnodes bool) string {
	perRack, any := racks > 1, false
	for _, p := range m.Places {
		if p.Domain == domain || p.Domain == AllDatacenters {
			any = true
			perRack = perRack && p.RackAware && p.Factor == racks
		}
	}
	switch {
	case any && perRack:
		return ModeRack
	case vnodes || m.Ring.Sampled():
		return ModeReplicated
	}
	return ModePrimary
}

// resolved returns the mode that all circles share, or ModeAuto if they differ.
func resolved(circles []Circle) string {
	for _, c := range circles {
		if c.Mode != circles[0].Mode {
			return ModeAuto
		}
	}
	if len(circles) == 0 {
		return ModeAuto
	}
	return circles[0].Mode
}

// Measure returns how much the token range (left, right] adds to the share of the node that owns it. That is the number
// of bytes in the range, counting one replica of every keyspace. If no keyspace is replicated to the circle's domain,
// it is the number of tokens in the range.
func (c *Circle) Measure(m *Model, left, right Position) (sum Bytes) {
	any := false
	for _, p := range m.Places {
		if p.Domain == c.Domain || p.Domain == AllDatacenters {
			sum = sum.Add(p.Between(left, right))
			any = true
		}
	}
	if !any {
		w := Distance(left, right, m.Size)
		if w.IsZero() {
			w = m.Size
		}
		return bytesIn(w, 1)
	}
	return sum
}

// owned returns the share of each node of the circle, and the sum of the shares. In ModeReplicated, a node's share is
// everything that it stores. In the other modes, it is the ranges between each of the node's tokens and the preceding
// token of the circle.
func (c *Circle) owned(m *Model, tokens [][]Position, stored []Bytes) (own map[int]Bytes, total Bytes) {
	own = make(map[int]Bytes, len(c.Nodes))
	if c.Mode == ModeReplicated || m.Ring.Sampled() {
		for _, v := range c.Nodes {
			own[v] = stored[v]
			total = total.Add(stored[v])
		}
		return own, total
	}
	type claim struct {
		at   Position
		node int
	}
	var claims []claim
	for _, v := range c.Nodes {
		own[v] = Bytes{}
		for _, p := range tokens[v] {
			claims = append(claims, claim{p, v})
		}
	}
	slices.SortFunc(claims, func(a, b claim) int { return a.at.Compare(b.at) })
	for i, k := range claims {
		w := c.Measure(m, claims[(i+len(claims)-1)%len(claims)].at, k.at)
		own[k.node] = own[k.node].Add(w)
		total = total.Add(w)
	}
	return own, total
}

// SlackUnit returns the most that a node's share can change, in bytes, when a range boundary moves by one token.
// Goal.Slack is given in tokens, and this is the factor that converts it to bytes.
func (c *Circle) SlackUnit(m *Model) uint64 {
	if m.Ring.Sampled() { // a large partition is no rounding error
		return 1
	}
	n := uint64(0)
	for _, p := range m.Places {
		inDomain := p.Domain == c.Domain || p.Domain == AllDatacenters
		onEveryNode := c.Mode == ModeReplicated && p.Factor >= len(c.Nodes)
		if inDomain && !onEveryNode {
			for _, s := range p.Data {
				n += slices.Max(s.density)
			}
		}
	}
	return max(n, 1)
}

// Divides reports whether the ring can be divided into exactly equal shares: the nodes have equal weights, data is
// spread evenly, and the number of possible tokens is a multiple of the number of nodes.
func (c *Circle) Divides(m *Model) bool {
	for _, v := range c.Nodes {
		if m.Ring.Nodes[v].Weight.Value() != m.Ring.Nodes[c.Nodes[0]].Weight.Value() {
			return false
		}
	}
	_, rest := m.Size.Div(uint64(len(c.Nodes)))
	return rest == 0 && m.uniform()
}

// Judgement is the result of Circle.Judge: how far the nodes are from their ideal shares, and whether that is close
// enough.
type Judgement struct {
	deviation map[int]float64 // per node, relative to its ideal share
	worst     float64
	worstNode int
	Balanced  bool
}

// Judge compares each node's share with its ideal share, which is proportional to its weight. The circle is balanced if
// no node deviates by more than the goal's tolerance plus its slack. A deviation of less than one token's data is also
// accepted as rounding error, except in ModeReplicated on a ring that can be divided exactly. The comparison uses exact
// arithmetic.
func (c *Circle) Judge(m *Model, g *Goal, tokens [][]Position, stored []Bytes) Judgement {
	own, total := c.owned(m, tokens, stored)
	j := Judgement{deviation: make(map[int]float64, len(c.Nodes)), Balanced: true, worstNode: -1}
	weights := uint64(0)
	for _, v := range c.Nodes {
		weights += m.Ring.Nodes[v].Weight.Value()
	}

	tol := g.Tolerance.Rat()
	whole := c.Mode == ModeReplicated && c.Divides(m)
	unit := new(big.Int).SetUint64(c.SlackUnit(m))
	w := new(big.Int).SetUint64(weights)
	token := new(big.Int).Mul(unit, w)
	t := total.Big()

	for _, v := range c.Nodes {
		weight := new(big.Int).SetUint64(m.Ring.Nodes[v].Weight.Value())
		// Shares are multiplied by the total weight w, which avoids a division and its rounding error.
		ideal := new(big.Int).Mul(t, weight)
		off := new(big.Int).Mul(own[v].Big(), w)
		off.Sub(off, ideal)
		if ideal.Sign() > 0 {
			f, _ := new(big.Float).Quo(new(big.Float).SetInt(off), new(big.Float).SetInt(ideal)).Float64()
			j.deviation[v] = f
			if math.Abs(f) > j.worst || j.worstNode < 0 {
				j.worst = math.Abs(f)
				j.worstNode = v
			}
		}

		off.Abs(off)
		if off.Sign() == 0 || (!whole && off.Cmp(token) < 0) {
			continue
		}

		limit := new(big.Int).Mul(ideal, tol.Num())
		extra := new(big.Int).Mul(token, new(big.Int).SetUint64(g.Slack))
		limit.Add(limit, extra.Mul(extra, tol.Denom()))
		if off.Mul(off, tol.Denom()).Cmp(limit) > 0 {
			j.Balanced = false
		}
	}
	return j
}

// rackScore measures how well racks alternate around the ring, as the sum of RackRepeats over all datacenters. Lower is
// better, and 0 means that racks alternate perfectly.
func (m *Model) rackScore(r *Replay) int {
	score := 0
	for dc := range m.DCs {
		l := r.Layout(dc)
		score += RackRepeats(m, l.Owners, m.RackWindow(dc, l.RackCount))
	}
	return score
}

// RackWindow returns how many consecutive tokens of a datacenter should belong to different racks. That is the largest
// replication factor, but at least 2 and at most the number of racks.
func (m *Model) RackWindow(dc, racks int) int {
	rf := 2
	for _, p := range m.Places {
		if p.Domain == dc || p.Domain == AllDatacenters {
			rf = max(rf, p.Factor)
		}
	}
	return min(racks, rf)
}

// RackRepeats counts the windows of k consecutive tokens in which some rack occurs twice. own lists the owners of the
// tokens in ring order. A result of 0 means that the racks alternate perfectly.
func RackRepeats(m *Model, own []int32, k int) (score int) {
	if k < 2 {
		return 0
	}
	for i := range own {
		if repeats(m, own, i, k) {
			score++
		}
	}
	return score
}

func repeats(m *Model, own []int32, i, k int) bool {
	for a := 1; a < k; a++ {
		for b := range a {
			if m.RackOf[own[(i+a)%len(own)]] == m.RackOf[own[(i+b)%len(own)]] {
				return true
			}
		}
	}
	return false
}
