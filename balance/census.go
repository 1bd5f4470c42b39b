package balance

import "math"

// ownershipSnapshot records each node's share of the data, and how even the shares are, at one point in a plan.
type ownershipSnapshot struct {
	shares map[string]Share
	stats  Evenness
	mode   string
	bound  float64 // see Model.limits, also for notes
	notes  []string
}

// ownership computes the nodes' shares after the steps replayed so far, and reports whether every circle is balanced.
// It considers only the nodes for which alive returns true.
func (ve *verifier) ownership(alive func(int) bool) (ownershipSnapshot, bool) {
	m, r := ve.model, ve.replay
	circles := m.circles(ve.goal.Mode, alive)
	c := ownershipSnapshot{shares: make(map[string]Share, len(m.Ring.Nodes)), mode: resolved(circles)}
	loads := r.Loads(&ve.goal)

	totals := make([]float64, len(m.DCs)) // of one replica
	for dc := range totals {
		for i, s := range m.spaces {
			// A sampled ring has the same data once for each datacenter.
			if !m.Ring.Sampled() || m.Places[i].Domain == dc || m.Places[i].Domain == AllDatacenters {
				totals[dc] += s.Total.Float()
			}
		}
	}

	if m.Ring.Sampled() {
		c.bound, c.notes = m.limits(&ve.goal, circles, loads)
	}

	primary := ve.primaries()
	for v := range m.Ring.Nodes {
		if alive(v) {
			c.shares[m.Ring.Nodes[v].ID] = Share{
				Primary:   primary[v],
				Effective: Ratio(r.Stored[v].Float(), totals[m.DCOf[v]]),
				Bytes:     m.show(r.Stored[v]),
			}
		}
	}

	balanced := true
	for i := range circles {
		judged := circles[i].Judge(m, &ve.goal, r.Tokens, loads)
		balanced = balanced && judged.Balanced
		c.stats.Worst = max(c.stats.Worst, judged.worst)
		for v, d := range judged.deviation {
			s := c.shares[m.Ring.Nodes[v].ID]
			s.Deviation = d
			c.shares[m.Ring.Nodes[v].ID] = s
		}
	}

	ve.evenness(&c, loads, alive)
	return c, balanced
}

// primaries returns the fraction of its datacenter's token space that each node owns as primary replica.
func (ve *verifier) primaries() []float64 {
	out := make([]float64, len(ve.model.Ring.Nodes))
	size := ve.model.Size.Float()
	for dc := range ve.model.DCs {
		l := ve.replay.Layout(dc)
		for i, p := range l.Tokens {
			w := Distance(l.Tokens[(i+len(l.Tokens)-1)%len(l.Tokens)], p, ve.model.Size).Float()
			if len(l.Tokens) == 1 {
				w = size
			}
			out[l.Owners[i]] += w / size
		}
	}
	return out
}

// evenness fills in c.stats. It divides each node's load by the amount that the node would have if its
// datacenter's load were divided by weight, and records the maximum, minimum and standard deviation of that ratio.
func (ve *verifier) evenness(c *ownershipSnapshot, loads []Bytes, alive func(int) bool) {
	sum, weight := make([]float64, len(ve.model.DCs)), make([]float64, len(ve.model.DCs))
	for v := range ve.model.Ring.Nodes {
		if alive(v) {
			sum[ve.model.DCOf[v]] += loads[v].Float()
			weight[ve.model.DCOf[v]] += float64(ve.model.Ring.Nodes[v].Weight.Value())
		}
	}
	n, squares := 0.0, 0.0
	for v := range ve.model.Ring.Nodes {
		dc := ve.model.DCOf[v]
		if !alive(v) || sum[dc] == 0 {
			continue
		}
		x := loads[v].Float() / (sum[dc] * float64(ve.model.Ring.Nodes[v].Weight.Value()) / weight[dc])
		c.stats.MaxOverMean = max(c.stats.MaxOverMean, x)
		if n == 0 || x < c.stats.MinOverMean {
			c.stats.MinOverMean = x
		}
		n++
		squares += float64((x - 1) * (x - 1))
	}
	if n > 0 {
		c.stats.StdDev = math.Sqrt(squares / n)
	}
}

// Ratio returns a / b, or 0 if b is 0.
func Ratio(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}
