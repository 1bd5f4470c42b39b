package measured

import (
	"cmp"
	"math"
	"slices"
	"sort"
	"strings"

	"helenus/balance"
)

// problem is a Task in the form that the search needs. It does not change, so searches can share it.
type problem struct {
	*balance.Task
	curves     map[*balance.Placement]*curve
	points     [][]balance.Position // per datacenter, the tokens of the samples that the goal balances
	start      [][]balance.Position // per node, its tokens once nodes have joined and left
	movable    []int                // the nodes whose tokens may change
	avoided    map[int32]bool       // the nodes of Task.Avoided
	ideal      []float64            // per node, its ideal load; 0 if its load does not matter
	budgets    []float64            // per node, the bytes that it may receive; nil if unknown
	byteLimits []interval           // per node, the bytes that it may end up with; nil unless traffic is balanced
	tolerance  float64
	bytesMax   float64
	writtenMax float64
	depths     []float64 // per node; see balance.Leftovers.Depth
	nodeBytes  float64   // the bytes of an average node, which is the unit of cost
	moveCost   float64
}

// curve is the cumulative load of one Placement. An index i stands for all tokens that have i samples at or before
// them.
type curve struct {
	at          []balance.Position
	bytes, load []float64 // by index
	held        [][]span  // per node, what it replicates before the plan, in ascending order
}

// span is the samples between two indexes of a curve.
type span struct{ from, to int }

// interval is the values from low to high.
type interval struct{ low, high float64 }

// distance returns how far x is outside the interval.
func (i interval) distance(x float64) float64 { return max(0, i.low-x, x-i.high) }

func newProblem(t *balance.Task) *problem {
	m := t.Model
	p := &problem{Task: t, curves: map[*balance.Placement]*curve{}, points: make([][]balance.Position, len(m.DCs)),
		ideal: make([]float64, len(m.Ring.Nodes)), budgets: m.DiskBudgets(&t.Goal), bytesMax: limitOf(t.Goal.BytesMax),
		writtenMax: limitOf(t.Goal.WrittenMax)}
	p.tolerance, _ = t.Goal.Tolerance.Rat().Float64()
	p.tolerance = max(p.tolerance, ToleranceMin)
	p.moveCost = 0.001
	if t.Goal.MovesFirst() {
		p.moveCost = 0.01
	}

	r := balance.NewReplay(m)
	for _, place := range m.Places {
		samples := place.Load.Samples(&t.Goal)
		c := newCurve(place.Load.Bytes, samples)
		c.held, p.curves[place] = c.holdings(m, place, r), c
		for dc := range m.DCs {
			if place.Domain == dc || place.Domain == balance.AllDatacenters {
				p.points[dc] = union(p.points[dc], samples)
			}
		}
	}

	leftovers := balance.NewLeftovers(r, &t.Goal)
	for v, bytes := range r.Stored {
		p.nodeBytes += bytes.Float()
		p.depths = append(p.depths, leftovers.Depth(v))
	}
	p.nodeBytes = max(p.nodeBytes/float64(len(r.Stored)), 1)

	p.changeMembers(r)
	loads := r.Loads(&t.Goal)
	p.avoided = map[int32]bool{}
	for _, id := range t.Avoided() {
		p.avoided[int32(m.ByID[id])] = true
	}

	for _, c := range t.Circles {
		// The load of an avoided node cannot change, so the others share the rest.
		nodes := slices.DeleteFunc(slices.Clone(c.Nodes), func(v int) bool { return p.avoided[int32(v)] })
		var total, weights float64
		for _, v := range nodes {
			total, weights = total+loads[v].Float(), weights+float64(m.Ring.Nodes[v].Weight.Value())
		}
		for _, v := range nodes {
			p.ideal[v] = total * float64(m.Ring.Nodes[v].Weight.Value()) / weights
			if total > 0 {
				p.movable = append(p.movable, v)
			}
		}
	}

	if t.Goal.By == balance.MeasureTraffic {
		p.limitBytes(r)
	}

	// The plan must not depend on the order in which a source lists nodes and tokens.
	slices.SortFunc(p.movable, func(a, b int) int { return strings.Compare(m.Ring.Nodes[a].ID, m.Ring.Nodes[b].ID) })
	for _, tokens := range p.start {
		slices.SortFunc(tokens, balance.Position.Compare)
	}
	return p
}

// byteSkewMax returns Goal.ByteSkewMax or its default.
func (p *problem) byteSkewMax() float64 {
	skew, _ := cmp.Or(p.Goal.ByteSkewMax, balance.DefaultByteSkewMax).Rat().Float64()
	return skew
}

// limitBytes sets p.byteLimits. Without them, the replicas of a hot partition would give up all their other data.
// A node that is already too far from its share in r may stay there, but not go farther.
func (p *problem) limitBytes(r *balance.Replay) {
	nodes, skew := p.Model.Ring.Nodes, p.byteSkewMax()
	p.byteLimits = make([]interval, len(nodes))
	for _, c := range p.Circles {
		var total, weights float64
		for _, v := range c.Nodes {
			total += r.Stored[v].Float()
			weights += float64(nodes[v].Weight.Value())
		}
		for _, v := range c.Nodes {
			share := total * float64(nodes[v].Weight.Value()) / weights
			stored := r.Stored[v].Float()
			p.byteLimits[v] = interval{min(stored, share*(1-skew)), max(stored, share*(1+skew))}
		}
	}
}

func limitOf(a balance.Amount) float64 {
	if a == "" {
		return math.Inf(1)
	}
	return a.Float()
}

// rewritten estimates what a node's cleanup writes if it gives up so many of its bytes.
func (p *problem) rewritten(node int32, given float64) float64 {
	if given == 0 || p.Leaving[node] {
		return 0
	}
	return max(0, p.depths[node]-given)
}

// changeMembers applies the joins and leaves to r, and sets p.start. A new node starts with evenly spaced tokens.
func (p *problem) changeMembers(r *balance.Replay) {
	m := p.Model
	for k, j := range p.Goal.Join {
		v, count := m.ByID[j.ID], 1
		for u := range m.Ring.Nodes {
			if m.DCOf[u] == m.DCOf[v] {
				count = max(count, len(m.Ring.Nodes[u].Tokens))
			}
		}
		slots := len(p.Goal.Join) + 1
		for i := range count {
			at := m.Size.Fraction(uint64(i*slots+k+1), uint64(count*slots))
			for tries := 0; r.Owner(at) >= 0 && tries < len(m.Ring.Nodes); tries++ {
				at = balance.Advance(at, balance.At(1), m.Size)
			}
			r.Apply(balance.Action{Kind: balance.JoinNode, Node: v, To: []balance.Position{at}}, nil)
		}
	}
	for _, a := range p.leaves() {
		r.Apply(a, nil)
	}
	p.start = r.Tokens
}

func (p *problem) leaves() (out []balance.Action) {
	for _, id := range p.Goal.Leave {
		v := p.Model.ByID[id]
		out = append(out, balance.Action{Kind: balance.LeaveNode, Node: v, From: p.Model.Ring.Nodes[v].Tokens})
	}
	return out
}

// joinsAndLeaves returns the actions that change the membership, given the tokens of all nodes.
func (p *problem) joinsAndLeaves(tokens [][]balance.Position) (out []balance.Action) {
	for _, j := range p.Goal.Join {
		v := p.Model.ByID[j.ID]
		out = append(out, balance.Action{Kind: balance.JoinNode, Node: v, To: slices.Clone(tokens[v])})
	}
	return append(out, p.leaves()...)
}

// union adds the tokens of samples to a sorted set.
func union(tokens []balance.Position, samples []balance.Sample) []balance.Position {
	for _, s := range samples {
		tokens = append(tokens, s.At)
	}
	slices.SortFunc(tokens, balance.Position.Compare)
	return slices.Compact(tokens)
}

// countUpTo returns how many of the sorted tokens are at most p.
func countUpTo(tokens []balance.Position, p balance.Position) int {
	return sort.Search(len(tokens), func(i int) bool { return p.Less(tokens[i]) })
}

func newCurve(bytes, load []balance.Sample) *curve {
	c := &curve{at: union(union(nil, bytes), load)}
	cumulate := func(samples []balance.Sample) []float64 {
		sums := make([]float64, len(c.at)+1)
		for i, at := range c.at {
			sums[i+1] = sums[i]
			if len(samples) > 0 && samples[0].At == at {
				sums[i+1], samples = sums[i]+float64(samples[0].Amount), samples[1:]
			}
		}
		return sums
	}
	c.bytes, c.load = cumulate(bytes), cumulate(load)
	return c
}

// spans returns the samples in (left, right]. The second span is empty unless the range wraps.
func (c *curve) spans(left, right balance.Position) [2]span {
	from, to := countUpTo(c.at, left), countUpTo(c.at, right)
	if left.Less(right) {
		return [2]span{{from, to}}
	}
	return [2]span{{0, to}, {from, len(c.at)}}
}

// holdings returns what each node replicates in r.
func (c *curve) holdings(m *balance.Model, place *balance.Placement, r *balance.Replay) [][]span {
	out, l := make([][]span, len(m.Ring.Nodes)), r.Layout(place.Domain)
	var replicas []int32
	for i, from := 0, 0; i <= len(l.Tokens) && len(l.Tokens) > 0; i++ {
		to := len(c.at)
		if i < len(l.Tokens) {
			to = countUpTo(c.at, l.Tokens[i])
		}
		replicas, _ = place.Replicas(m, l, place.Terms(l), i%len(l.Tokens), replicas[:0])
		for _, v := range replicas {
			out[v] = append(out[v], span{from, to})
		}
		from = to
	}
	return out
}

// bytesOutside returns the bytes of s that are in none of the sorted spans.
func (c *curve) bytesOutside(s span, spans []span) float64 {
	bytes := c.bytes[s.to] - c.bytes[s.from]
	i := sort.Search(len(spans), func(i int) bool { return spans[i].to > s.from })
	for ; i < len(spans) && spans[i].from < s.to; i++ {
		bytes -= c.bytes[min(s.to, spans[i].to)] - c.bytes[max(s.from, spans[i].from)]
	}
	return bytes
}

// state is a ring that actions can be tried on.
type state struct {
	*problem
	replay   *balance.Replay
	loads    []float64 // per node
	stress   []float64 // per node, the factor on its penalty in try
	received []float64 // per node, the bytes that it replicates now, but not before the plan
	given    []float64 // per node, the bytes that it replicates before the plan, but not now

	// The effect of the last call of try.
	transfers []transfer
	changes   []change
	blocked   bool // it needs an avoided node
}

// transfer is some samples that a node gains (sign 1) or loses (sign -1).
type transfer struct {
	span
	curve *curve
	node  int32
	sign  float64
}

func (t *transfer) bytes() float64 { return t.curve.bytes[t.to] - t.curve.bytes[t.from] }

// change sums the transfers of one node.
type change struct {
	node                  int32
	load, received, given float64
}

// newState returns the ring before the plan.
func (p *problem) newState() *state {
	s := &state{problem: p, replay: balance.NewReplay(p.Model), received: make([]float64, len(p.ideal)),
		given: make([]float64, len(p.ideal))}
	for _, load := range s.replay.Loads(&p.Goal) {
		s.loads, s.stress = append(s.loads, load.Float()), append(s.stress, 1)
	}
	return s
}

// try computes the effect of an action, and returns by how much it would change the penalty.
func (s *state) try(a balance.Action) (penalty float64) {
	s.transfers, s.changes = s.transfers[:0], s.changes[:0]
	s.blocked = false
	s.replay.Try(a, s.addTransfers)
	for _, t := range s.transfers {
		i := slices.IndexFunc(s.changes, func(c change) bool { return c.node == t.node })
		if i < 0 {
			i = len(s.changes)
			s.changes = append(s.changes, change{node: t.node})
		}
		s.changes[i].load += float64(t.sign * (t.curve.load[t.to] - t.curve.load[t.from]))
		foreign := t.curve.bytesOutside(t.span, t.curve.held[t.node])
		s.changes[i].received += float64(t.sign * foreign)
		s.changes[i].given -= float64(t.sign * (t.bytes() - foreign))
	}
	for _, c := range s.changes {
		v := int(c.node)
		penalty += float64(s.stress[v] * (s.penaltyOf(v, s.loads[v]+c.load) - s.penaltyOf(v, s.loads[v])))
	}
	return penalty
}

// needsAvoided reports whether an avoided node gains or loses a range, however empty, or whether the range changes
// hands although most of its replicas are avoided.
func (p *problem) needsAvoided(r balance.RangeChange) bool {
	down, moves := 0, false
	for _, v := range r.After {
		gains := !slices.Contains(r.Before, v)
		if gains && p.avoided[v] {
			return true
		}
		moves = moves || gains
	}
	for _, v := range r.Before {
		if p.avoided[v] {
			if !slices.Contains(r.After, v) {
				return true
			}
			down++
		}
	}
	return moves && 2*down > len(r.Before)
}

func (s *state) addTransfers(r balance.RangeChange) {
	if len(s.avoided) > 0 && s.needsAvoided(r) {
		s.blocked = true
	}
	c := s.curves[r.Place]
	for _, part := range c.spans(r.Left, r.Right) {
		if part.from == part.to {
			continue
		}
		for _, v := range r.After {
			if !slices.Contains(r.Before, v) {
				s.transfers = append(s.transfers, transfer{part, c, v, 1})
			}
		}
		for _, v := range r.Before {
			if !slices.Contains(r.After, v) {
				s.transfers = append(s.transfers, transfer{part, c, v, -1})
			}
		}
	}
}

// commit applies the action that was tried last.
func (s *state) commit(a balance.Action) {
	s.replay.Apply(a, nil)
	for _, c := range s.changes {
		s.loads[c.node] += c.load
		s.received[c.node] += c.received
		s.given[c.node] += c.given
	}
}

// deviation returns how far a node is above its ideal load, as a fraction of it.
func (p *problem) deviation(node int, load float64) float64 {
	if p.ideal[node] == 0 {
		return 0
	}
	return load/p.ideal[node] - 1
}

func (p *problem) penaltyOf(node int, load float64) float64 {
	outside := max(0, math.Abs(p.deviation(node, load))-float64(aim*p.tolerance))
	return float64(outside * outside)
}

// penalty returns the sum of the squares of how far the nodes are outside the band that the plan aims for.
func (s *state) penalty() (sum float64) {
	for v, load := range s.loads {
		sum += s.penaltyOf(v, load)
	}
	return sum
}

func (s *state) worst() (worst float64) {
	for v, load := range s.loads {
		worst = max(worst, math.Abs(s.deviation(v, load)))
	}
	return worst
}

// busiest returns, for each circle, how far its busiest node is above its share.
func (p *problem) busiest(loads []float64) []float64 {
	out := make([]float64, len(p.Circles))
	for i, c := range p.Circles {
		for _, v := range c.Nodes {
			out[i] = max(out[i], p.deviation(v, loads[v]))
		}
	}
	return out
}

// byteExcess returns how far a node would be outside its limits if it grew by so many bytes.
func (s *state) byteExcess(node int, growth float64) float64 {
	if s.byteLimits == nil {
		return 0
	}
	return s.byteLimits[node].distance(s.replay.Stored[node].Float() + growth)
}
