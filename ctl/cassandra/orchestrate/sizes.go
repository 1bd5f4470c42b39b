package orchestrate

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"helenus/balance"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

const (
	// A fitted load has at least this many samples.
	samplesPerNode, samplesMin = 64, 2048
	// fitRounds ends the fit before it follows every difference between replicas that compaction has caused.
	fitRounds = 100
)

// Measure sets the Loads of a single-token Cassandra ring, or leaves them nil if there is too little data. n is any
// node of the cluster.
//
// JMX offers the current size of each table on each node, but nothing by token. Measure therefore fits a distribution
// to those sizes. It starts from the ring's previous Loads, so each move reveals more about where the data is.
func Measure(ctx context.Context, n operation.Node, r *balance.Ring) error {
	sizes, total := make([]map[string]int64, len(r.Nodes)), int64(0) // by node and keyspace
	for i, node := range r.Nodes {
		sizes[i] = map[string]int64{}
		for _, k := range r.Keyspaces {
			list, err := ask(ctx, cli.Member(n, node.HostID), operation.TableStats,
				report.TablesRequest{Keyspace: k.Name})
			if err != nil {
				return fmt.Errorf("read the size of %s on %s: %w", k.Name, node.ID, err)
			}
			for _, t := range list.Tables {
				sizes[i][k.Name] += t.LiveBytes
				total += t.LiveBytes
			}
		}
	}

	if !r.Sampled() && total < int64(len(r.Nodes))*(report.BalanceGoal{}).WithDefaults().BytesMin {
		return nil
	}

	stored := storedByReplication(r, sizes)
	m, err := balance.NewModel(r)
	if err != nil {
		return err
	}
	for _, p := range m.Places {
		key := replication{p.Load.DC, p.Factor}
		r.Loads[slices.IndexFunc(r.Loads, key.matches)].Bytes = fit(m, p, stored[key])
	}
	return nil
}

// replication identifies a balance.Load.
type replication struct {
	dc     string
	factor int
}

func (r replication) matches(l balance.Load) bool { return r == replication{l.DC, l.Factor} }

// storedByReplication sums each node's keyspaces, and adds the Loads that r lacks.
func storedByReplication(r *balance.Ring, sizes []map[string]int64) map[replication][]float64 {
	stored := map[replication][]float64{}
	for _, k := range r.Keyspaces {
		factors := map[string]int{"": k.RF}
		maps.Copy(factors, k.DCs)
		for _, dc := range slices.Sorted(maps.Keys(factors)) {
			key := replication{dc, factors[dc]}
			if key.factor > 0 && !slices.ContainsFunc(r.Loads, key.matches) {
				r.Loads = append(r.Loads, balance.Load{Name: k.Name, DC: dc, Factor: key.factor})
			}
			if stored[key] == nil {
				stored[key] = make([]float64, len(sizes))
			}
			for i := range sizes {
				stored[key][i] += float64(sizes[i][k.Name])
			}
		}
	}
	return stored
}

// cell holds bytes that are spread evenly over the tokens (left, right].
type cell struct {
	left, right balance.Position
	bytes       float64
}

func (c cell) width() float64 { return c.right.Sub(c.left).Float() }

func (c cell) split(at balance.Position) (cell, cell) {
	first, second := cell{left: c.left, right: at}, cell{left: at, right: c.right}
	first.bytes, second.bytes = c.bytes*first.width()/c.width(), c.bytes*second.width()/c.width()
	return first, second
}

// appendSamples halves c until its parts have at most grain bytes.
func (c cell) appendSamples(out []balance.Sample, grain float64) []balance.Sample {
	if c.bytes <= grain || c.width() < 2 {
		return append(out, balance.Sample{At: c.right, Amount: uint64(math.Round(c.bytes))})
	}
	first, second := c.split(c.left.Add(c.right.Sub(c.left).Half()))
	return second.appendSamples(first.appendSamples(out, grain), grain)
}

// cellsOf spreads each sample over the tokens since the previous one, and cuts the result at the ascending tokens.
func cellsOf(samples []balance.Sample, tokens []balance.Position) (cells []cell) {
	var left balance.Position
	for _, s := range samples {
		c := cell{left, s.At, max(float64(s.Amount), 0.1)} // an empty cell could never be scaled up
		for ; len(tokens) > 0 && tokens[0].Less(c.right); tokens = tokens[1:] {
			if c.left.Less(tokens[0]) {
				first, rest := c.split(tokens[0])
				cells = append(cells, first)
				c = rest
			}
		}
		cells = append(cells, c)
		left = s.At
	}
	return cells
}

// fit scales the samples in each token range until they add up to what each node has stored, as nearly as possible.
// This is Richardson-Lucy deconvolution, which converges even if the nodes' sizes contradict each other.
func fit(m *balance.Model, p *balance.Placement, stored []float64) (out []balance.Sample) {
	l := m.NewLayout(p.Domain, balance.NewReplay(m).Tokens)
	prior := p.Load.Bytes
	if len(l.Tokens) == 0 {
		return nil
	}
	if len(prior) == 0 {
		prior = []balance.Sample{{At: m.Ring.Size().Sub(balance.At(1))}}
	}

	cells := cellsOf(prior, l.Tokens)
	before := make([]float64, len(l.Tokens))
	replicas := make([][]int32, len(l.Tokens))
	for _, c := range cells {
		before[l.HolderOf(c.right)] += c.bytes
	}
	for i := range replicas {
		replicas[i], _ = p.Replicas(m, l, p.Terms(l), i, nil)
	}

	after := slices.Clone(before)
	total := 0.0
	for range fitRounds {
		fitted := make([]float64, len(stored))
		for i, nodes := range replicas {
			for _, v := range nodes {
				fitted[v] += after[i]
			}
		}
		total = 0
		for i, nodes := range replicas {
			sum := 0.0
			for _, v := range nodes {
				sum += stored[v] * balance.Ratio(after[i], fitted[v])
			}
			after[i] = sum / float64(len(nodes))
			total += after[i]
		}
	}

	for _, c := range cells {
		i := l.HolderOf(c.right)
		c.bytes *= after[i] / before[i]
		out = c.appendSamples(out, max(64, total/float64(max(samplesMin, samplesPerNode*len(l.Tokens)))))
	}
	return out
}
