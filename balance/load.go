package balance

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
)

// Load is the measured distribution of the data of all keyspaces with one replication setting, counting one replica. A
// Ring that has Loads takes its sizes from them instead of its Keyspaces, and is planned by balance/measured.
type Load struct {
	Name    string // lists the keyspaces
	DC      string // empty for SimpleStrategy
	Factor  int
	Bytes   []Sample // on disk
	Traffic []Sample // reads and writes per day
	// Files says how the bytes are divided into SSTables, by host ID. It is nil if that is unknown.
	Files map[string][]Extent
}

// Sample stands for the partitions around a token. The samples of a Load have ascending, distinct tokens.
type Sample struct {
	At     Position
	Amount uint64
	Table  string // set if most of the amount belongs to a single partition of this table
}

// Sampled reports whether the ring has Loads.
func (r *Ring) Sampled() bool { return len(r.Loads) > 0 }

func (l *Load) check(r *Ring) error {
	if l.DC != "" && !slices.ContainsFunc(r.Nodes, func(n Node) bool { return n.DC == l.DC }) {
		return fmt.Errorf("datacenter %q has no node", l.DC)
	}
	size := r.Size()
	if l.Factor < 1 || l.Factor > FactorMax {
		return fmt.Errorf("replication factor %d is not between 1 and %d", l.Factor, FactorMax)
	}
	for _, samples := range [][]Sample{l.Bytes, l.Traffic} {
		var last Position
		for _, s := range samples {
			if !last.Less(s.At) || !s.At.Less(size) {
				return errors.New("the tokens of samples must ascend, and be above the ring's smallest token")
			}
			last = s.At
		}
	}
	return nil
}

// addLoads gives the model one Placement for each Load.
func (m *Model) addLoads() {
	for _, l := range m.Ring.Loads {
		domain := AllDatacenters
		if l.DC != "" {
			domain = slices.Index(m.DCs, l.DC)
		}
		data := sampledData(l.Name, l.Bytes)
		m.spaces = append(m.spaces, data)
		m.Places = append(m.Places, &Placement{Domain: domain, Factor: l.Factor, RackAware: l.DC != "",
			Data: []*KeyspaceData{data}, Load: &l, traffic: sampledData(l.Name, l.Traffic)})
	}
}

// sampledData gives each sample a segment that is one token wide.
func sampledData(name string, samples []Sample) *KeyspaceData {
	s := &KeyspaceData{name: name}
	cut := func(at Position, density uint64) {
		if n := len(s.Cuts); n > 0 && s.Cuts[n-1] == at {
			s.density[n-1] = density
			return
		}
		s.Cuts = append(s.Cuts, at)
		s.density = append(s.density, density)
		s.cum = append(s.cum, s.Total)
	}
	cut(Position{}, 0)
	for _, x := range samples {
		cut(x.At.Sub(At(1)), x.Amount)
		s.Total = s.Total.Add(Bytes{x.Amount})
		cut(x.At, 0)
	}
	return s
}

// Samples returns what the goal balances.
func (l *Load) Samples(g *Goal) []Sample {
	if g.By == MeasureTraffic {
		return l.Traffic
	}
	return l.Bytes
}

// Loads returns, for each node, the amount that the goal balances.
func (r *Replay) Loads(g *Goal) []Bytes {
	if g.By != MeasureTraffic {
		return r.Stored
	}
	out := make([]Bytes, len(r.Stored))
	for _, p := range r.places {
		r.fill(out, &Placement{Domain: p.Domain, Factor: p.Factor, RackAware: p.RackAware,
			Data: []*KeyspaceData{p.traffic}})
	}
	return out
}

// LargePartitions returns what the goal balances in those partitions of a node that are a large part of its share.
func (r *Replay) LargePartitions(g *Goal, node int, share float64) (sum float64) {
	for _, p := range r.places {
		l := r.Layout(p.Domain)
		for _, s := range p.Load.Samples(g) {
			if s.Table == "" || float64(s.Amount) < largeShare*share {
				continue
			}
			replicas, _ := p.Replicas(r.model, l, p.Terms(l), l.HolderOf(s.At), nil)
			if slices.Contains(replicas, int32(node)) {
				sum += float64(s.Amount)
			}
		}
	}
	return sum
}

// checkMeasure rejects the parts of a goal that do not apply to the ring.
func (g *Goal) checkMeasure(r *Ring) error {
	hasSamples := func(l Load) bool { return len(l.Samples(g)) > 0 }
	switch {
	case !slices.Contains([]string{"", MeasureBytes, MeasureTraffic, MeasureTokens}, g.By):
		return fmt.Errorf("balance: goal: by is %q, not one of bytes, traffic, tokens", g.By)
	case (r.Sampled() || g.By == MeasureTraffic) && !slices.ContainsFunc(r.Loads, hasSamples):
		return fmt.Errorf("balance: goal: the ring has no measured %s; choose another measure with --by",
			cmp.Or(g.By, MeasureBytes))
	case r.Sampled() && g.NeedsTokenShares():
		return errors.New("balance: goal: mode primary, slack, exhaustive search and alternating racks apply to " +
			"token shares, not to measured load; add --by tokens")
	}
	return nil
}

// NeedsTokenShares reports whether the goal has a setting that makes no sense for measured load.
func (g *Goal) NeedsTokenShares() bool {
	racks := g.Racks == RacksRequire || (len(g.Objective) > 0 && g.Objective[0] == ByRack)
	return racks || g.Mode == ModePrimary || g.Slack > 0 || g.Exhaustive
}

// largeShare is the part of a node's ideal share from which a partition is named.
const largeShare = 0.25

// limit is a lower bound on the worst deviation of any ring, with its cause.
type limit struct {
	deviation float64
	cause     string
}

func (l *limit) raise(deviation float64, format string, args ...any) {
	if deviation > l.deviation {
		*l = limit{deviation, fmt.Sprintf(format, args...)}
	}
}

// limits explains why a sampled ring may not reach its goal. It returns a lower bound on the worst deviation, and notes
// that name its cause and the partitions that are too large to split. loads is the result of Replay.Loads.
func (m *Model) limits(g *Goal, circles []Circle, loads []Bytes) (bound float64, notes []string) {
	var worst limit
	now := NewReplay(m)
	for i := range circles {
		c := &circles[i]
		total, weights := 0.0, 0.0
		for _, v := range c.Nodes {
			total, weights = total+loads[v].Float(), weights+m.weight(v)
		}
		if total == 0 {
			continue
		}
		if c.Rack < 0 {
			m.limitByReplicas(g, c, total/weights, &worst)
		}
		for _, note := range m.limitByPartitions(g, c, now, total/weights, &worst) {
			if !slices.Contains(notes, note) {
				notes = append(notes, note)
			}
		}
	}
	if tolerance, _ := g.Tolerance.Rat().Float64(); worst.deviation > max(tolerance, 0.001) {
		notes = append(notes, fmt.Sprintf("no ring brings all nodes within %.1f%% of their shares: %s",
			100*worst.deviation, worst.cause))
	}
	return worst.deviation, append(notes, m.unequalRacks(circles)...)
}

func (m *Model) weight(node int) float64 { return float64(m.Ring.Nodes[node].Weight.Value()) }

// limitByReplicas compares the ideal share of each node and rack with the fewest and the most copies that it can store.
func (m *Model) limitByReplicas(g *Goal, c *Circle, perWeight float64, worst *limit) {
	racks := make([][]int, len(m.Racks))
	for _, v := range c.Nodes {
		racks[m.RackOf[v]] = append(racks[m.RackOf[v]], v)
	}
	racks = slices.DeleteFunc(racks, func(nodes []int) bool { return len(nodes) == 0 })

	check := func(name string, nodes []int, wholeRack bool) {
		var ideal, least, most float64
		for _, v := range nodes {
			ideal += float64(perWeight * m.weight(v))
		}
		for _, p := range m.Places {
			if !m.InDomain(nodes[0], p.Domain) {
				continue
			}

			fewest := 0
			highest := min(p.Factor, len(nodes))
			if m.spans(c, p) {
				fewest = max(0, min(p.Factor, len(c.Nodes))-len(c.Nodes)+len(nodes))
			}
			if p.RackAware && wholeRack {
				highest = min(highest, max(1, p.Factor-len(racks)+1))
				if p.Factor >= len(racks) {
					fewest = max(fewest, 1)
				}
			}

			size := p.Data[0].Total.Float()
			if g.By == MeasureTraffic {
				size = p.traffic.Total.Float()
			}
			least, most = least+float64(size*float64(fewest)), most+float64(size*float64(highest))
		}
		worst.raise(least/ideal-1, "replication gives %s at least %.2f times its share", name, least/ideal)
		worst.raise(1-most/ideal, "replication gives %s at most %.2f times its share", name, most/ideal)
	}

	for _, v := range c.Nodes {
		check(m.Ring.Nodes[v].ID, []int{v}, false)
	}
	for _, nodes := range racks {
		check("rack "+m.Racks[m.RackOf[nodes[0]]], nodes, true)
	}
}

// spans reports whether all replicas of p are in the domain of c.
func (m *Model) spans(c *Circle, p *Placement) bool { return p.Domain == c.Domain || len(m.DCs) == 1 }

// limitByPartitions names the large partitions, and applies the pigeonhole principle to their copies.
func (m *Model) limitByPartitions(g *Goal, c *Circle, now *Replay, perWeight float64, worst *limit) (notes []string) {
	smallest := math.Inf(1)
	largest := 0.0
	rest := 0.0
	for _, v := range c.Nodes {
		ideal := float64(perWeight * m.weight(v))
		smallest = min(smallest, ideal)
		largest = max(largest, ideal)
		rest += ideal
	}

	var copies []float64
	for _, p := range m.Places {
		for _, s := range p.Load.Samples(g) {
			if s.Table == "" || float64(s.Amount) < largeShare*smallest || !m.InDomain(c.Nodes[0], p.Domain) {
				continue
			}
			notes = append(notes, now.describeLarge(g, p, s))
			count := min(p.Factor, len(c.Nodes))
			if c.Rack >= 0 {
				count = 1
			}
			if m.spans(c, p) {
				copies = append(copies, slices.Repeat([]float64{float64(s.Amount)}, count)...)
			}
		}
	}
	slices.Sort(copies)
	slices.Reverse(copies)

	const cause = "a partition cannot be split"
	for i, amount := range copies {
		// Some node must hold several of the largest copies, and the nodes that hold none or few must share the
		// remaining load.
		n := len(c.Nodes)
		worst.raise(float64(i/n+1)*amount/largest-1, cause)
		rest -= amount
		if i+1 < n {
			worst.raise(1-rest/float64(n-i-1)/smallest, cause)
		}
	}
	return notes
}

// describeLarge names a partition of p. Samples have no keys, so it gives the command that prints a hot one.
func (r *Replay) describeLarge(g *Goal, p *Placement, s Sample) string {
	ring := r.model.Ring
	size := fmt.Sprintf("holds %.1f MiB", float64(s.Amount)/(1<<20))
	command := "see ctl tablestats " + s.Table
	if g.By == MeasureTraffic {
		size = fmt.Sprintf("gets %.1f requests per second and replica", float64(s.Amount)/(24*60*60))
		command = fmt.Sprintf("print its key with ctl -h %s toppartitions %s 10000", r.liveReplica(p, s.At),
			strings.Replace(s.Table, ".", " ", 1))
	}
	if ring.Partitioner == ByteOrdered {
		size += fmt.Sprintf(" (keys with the same first %d bytes count as one partition)", byteOrderedBytes)
	}
	return fmt.Sprintf("a partition of %s near token %s %s, and cannot be split; %s", s.Table, ring.FormatToken(s.At),
		size, command)
}

// liveReplica returns the ID of a replica of a token that is not down, or a placeholder if there is none.
func (r *Replay) liveReplica(p *Placement, at Position) string {
	if l := r.Layout(p.Domain); len(l.Tokens) > 0 {
		replicas, _ := p.Replicas(r.model, l, p.Terms(l), l.HolderOf(at), nil)
		for _, v := range replicas {
			if n := &r.model.Ring.Nodes[v]; !n.isDown() {
				return n.ID
			}
		}
	}
	return "REPLICA"
}

// unequalRacks notes the datacenters whose racks each store a full copy, but differ in their total weight.
func (m *Model) unequalRacks(circles []Circle) (notes []string) {
	for dc, name := range m.DCs {
		var sizes []float64
		for _, c := range circles {
			if c.Domain == dc && c.Rack >= 0 {
				sizes = append(sizes, 0)
				for _, v := range c.Nodes {
					sizes[len(sizes)-1] += m.weight(v)
				}
			}
		}
		if len(sizes) > 0 && slices.Max(sizes) > 1.01*slices.Min(sizes) {
			notes = append(notes, fmt.Sprintf("each rack of %s stores a full copy, so nodes are balanced within their "+
				"racks, and those of the smallest have %.2f times the load of those of the largest", name,
				slices.Max(sizes)/slices.Min(sizes)))
		}
	}
	return notes
}

// SamplePosition returns the first position that is not before a partition's token. It differs from ParseToken for
// ByteOrdered keys that a Position cannot represent.
func (r *Ring) SamplePosition(token string) (Position, error) {
	prefix := token
	if r.Partitioner == ByteOrdered {
		prefix = token[:min(len(token), 2*byteOrderedBytes)]
	}
	at, err := r.ParseToken(prefix)
	inexact := r.Partitioner == ByteOrdered && r.FormatToken(at) < token
	if next := at.Add(At(1)); (inexact || at.IsZero()) && next.Less(r.Size()) {
		at = next
	}
	return at, err
}
