package live

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strings"

	"helenus/balance"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// Measure returns the load of n's cluster, for a plan that balances the given measure. It returns nil if the cluster is
// Cassandra.
func Measure(ctx context.Context, n operation.Node, by string) (*report.RingLoad, error) {
	load, err := operation.BalanceLoad.Ask(ctx, n, report.RingLoadRequest{Traffic: by == balance.MeasureTraffic})
	if report.KindOf(err) == report.Unsupported {
		return nil, nil
	}
	return &load, err
}

const (
	// requestsMin is the average number of recent requests per node below which traffic is mostly noise.
	requestsMin = 1000
	// trafficHeadroom is the part of each disk that balancing by traffic keeps free, unless the goal has a Headroom.
	trafficHeadroom = 0.2
	// likeMachines is the ratio of sizes up to which machines get the same weight.
	likeMachines = 1.1
)

// Apply gives r the measured load and the nodes' weights, and completes g from the cluster's stored goal. g.By becomes
// "tokens" if there is too little data. If a measurement is needed but missing, the error is a *balance.Impossible.
func Apply(r *balance.Ring, load *report.RingLoad, g *balance.Goal) error {
	stored := load.Goal.WithDefaults()
	g.By = cmp.Or(g.By, stored.By)
	r.CleansBeforeReceiving = true
	r.MovesWhileDown = true
	g.Cleanup = cmp.Or(g.Cleanup, balance.CleanupDeferred)

	var bytes, unflushed, requests int64
	for _, n := range load.Nodes {
		bytes += n.Bytes
		unflushed += n.UnflushedBytes
		requests += n.Requests
	}

	count := int64(max(1, len(load.Nodes)))
	hasLittleData := bytes/count < stored.BytesMin
	switch {
	case g.By == balance.MeasureTokens:
	case load.Problem != "":
		return &balance.Impossible{Reason: "cannot measure the load: " + load.Problem}
	case g.By == balance.MeasureTraffic && requests/count < requestsMin:
		return &balance.Impossible{Reason: fmt.Sprintf("too little traffic to measure: %d recent requests per node, "+
			"and %d are needed; try again under load, or use --by bytes", requests/count, requestsMin)}
	case g.By == balance.MeasureBytes && hasLittleData:
		g.By = balance.MeasureTokens
		r.Notes = append(r.Notes, fmt.Sprintf("too little data to measure (less than %s of SSTables per node), "+
			"so token shares are balanced", bytesize.Format(stored.BytesMin)))
	case hasLittleData:
		r.Notes = append(r.Notes, "too little data to measure, so it is assumed to be spread evenly over the tokens")
	case unflushed > bytes/10:
		r.Notes = append(r.Notes, fmt.Sprintf("%s in memtables are not counted; ctl flush --all includes them",
			bytesize.Format(unflushed)))
	}

	if g.By != balance.MeasureTokens || load.Goal.Tolerance > 0 {
		g.Tolerance = cmp.Or(g.Tolerance, balance.DecimalOf(stored.Tolerance))
	}
	if err := describeMachines(r, load, g); err != nil || g.By == balance.MeasureTokens {
		return err
	}

	for _, d := range load.Densities {
		l := balance.Load{Name: strings.Join(d.Keyspaces, ","), DC: d.Datacenter, Factor: d.Factor}
		var bytesErr, trafficErr, filesErr error
		l.Bytes, bytesErr = parseSamples(r, d.Bytes)
		l.Traffic, trafficErr = parseSamples(r, d.Traffic)
		l.Files, filesErr = parseFiles(r, d.Files)
		if err := cmp.Or(bytesErr, trafficErr, filesErr); err != nil {
			return fmt.Errorf("the measured load of %s: %w", l.Name, err)
		}
		if hasLittleData { // the limits on bytes then protect the token shares, which later data will follow
			l.Bytes = evenSamples(r, (bytes+unflushed)/int64(max(1, d.Factor)*len(load.Densities)))
			l.Files = nil
		}
		r.Loads = append(r.Loads, l)
	}
	return nil
}

// evenSamples spreads about so many bytes evenly over the ring.
func evenSamples(r *balance.Ring, bytes int64) []balance.Sample {
	const samplesPerNode = 64
	count := uint64(samplesPerNode * len(r.Nodes))
	out := make([]balance.Sample, count)
	for i := range count {
		out[i] = balance.Sample{At: r.Size().Fraction(2*i+1, 2*count), Amount: max(1, uint64(bytes)/count)}
	}
	return out
}

// describeMachines sets the weight and the free space of each node.
func describeMachines(r *balance.Ring, load *report.RingLoad, g *balance.Goal) (err error) {
	machines, sizes := map[string]report.MachineLoad{}, map[string][]float64{}
	for _, m := range load.Nodes {
		machines[m.HostID] = m
	}
	size := func(m report.MachineLoad) float64 {
		if g.By == balance.MeasureTraffic {
			return float64(max(1, m.Cores))
		}
		return float64(max(1, m.CapacityBytes))
	}

	for _, n := range r.Nodes {
		if m, ok := machines[n.HostID]; ok {
			sizes[n.DC] = append(sizes[n.DC], size(m))
		}
	}

	for i := range r.Nodes {
		n := &r.Nodes[i]
		if m, ok := machines[n.HostID]; ok {
			if g.By == balance.MeasureTraffic && g.Headroom == "" {
				m.FreeBytes -= int64(trafficHeadroom * float64(m.CapacityBytes))
			}
			n.DiskFree = big.NewInt(max(0, m.FreeBytes))
			if g.By != balance.MeasureTokens {
				n.Weight = weightAmong(sizes[n.DC], size(m))
			}
		}
		if weight, ok := load.Goal.Weights[n.HostID]; ok && err == nil {
			n.Weight, err = balance.ParseWeight(balance.Decimal(weight))
		}
	}
	return err
}

// weightAmong returns the weight of a machine relative to the median one. Sizes that differ little from their neighbors
// form one class, and count as its median.
func weightAmong(sizes []float64, size float64) balance.Weight {
	slices.Sort(sizes)
	class := func(i int) float64 {
		from, to := i, i+1
		for from > 0 && sizes[from] <= likeMachines*sizes[from-1] {
			from--
		}
		for to < len(sizes) && sizes[to] <= likeMachines*sizes[to-1] {
			to++
		}
		return sizes[(from+to)/2]
	}
	ratio := class(slices.Index(sizes, size)) / class(len(sizes)/2)
	return balance.Weight(min(max(ratio, 0.001), 1000) * float64(balance.WeightOne))
}

func parseSamples(r *balance.Ring, in report.TokenSamples) (out []balance.Sample, _ error) {
	if len(in.Tokens) != len(in.Amounts) {
		return nil, fmt.Errorf("%d tokens have %d amounts", len(in.Tokens), len(in.Amounts))
	}
	for i, text := range in.Tokens {
		at, err := r.SamplePosition(text)
		if err != nil {
			return nil, err
		}
		if len(out) == 0 || out[len(out)-1].At != at {
			out = append(out, balance.Sample{At: at})
		}
		last := &out[len(out)-1]
		last.Amount, last.Table = last.Amount+uint64(max(0, in.Amounts[i])), cmp.Or(last.Table, in.Tables[text])
	}
	return out, nil
}

// parseFiles converts the extents that the nodes reported. It returns nil if there are none.
func parseFiles(r *balance.Ring, in map[string][]report.Extent) (map[string][]balance.Extent, error) {
	if len(in) == 0 {
		return nil, nil
	}
	out := map[string][]balance.Extent{}
	for host, extents := range in {
		for _, e := range extents {
			first, firstErr := r.SamplePosition(e.First)
			last, lastErr := r.SamplePosition(e.Last)
			if err := cmp.Or(firstErr, lastErr); err != nil {
				return nil, err
			}
			out[host] = append(out[host], balance.Extent{First: first, Last: last, Bytes: uint64(max(0, e.Bytes))})
		}
	}
	return out, nil
}

// Deviations returns how far each node is above its share, as a fraction of it, by its ID.
func Deviations(r *balance.Ring, g balance.Goal) (map[string]float64, error) {
	v, err := balance.Verify(&balance.Plan{Goal: g}, r)
	if err != nil {
		return nil, err
	}
	out := map[string]float64{}
	for id, share := range v.Ownership.Before {
		out[id] = share.Deviation
	}
	return out, nil
}

// Farthest returns the ID of the node whose deviation has the largest magnitude.
func Farthest(r *balance.Ring, deviations map[string]float64) string {
	return slices.MaxFunc(r.Nodes, func(a, b balance.Node) int {
		return cmp.Compare(math.Abs(deviations[a.ID]), math.Abs(deviations[b.ID]))
	}).ID
}

// Resolution returns by how much a node's measured deviation may be wrong, as a fraction of its share. r must be
// sampled, and have been completed by Apply.
//
// Requests are counted, so their error is statistical. Bytes change without any change of the data: when a memtable is
// flushed, and when a compaction merges overwritten rows. The second effect shows in how much replicas disagree.
func Resolution(r *balance.Ring, load *report.RingLoad, by string) (float64, error) {
	m, err := balance.NewModel(r)
	if err != nil {
		return 0, err
	}
	expected := map[string]float64{}
	for v, bytes := range balance.NewReplay(m).Stored {
		expected[r.Nodes[v].HostID] = bytes.Float()
	}
	var bytes, unflushed, requests float64
	var disagreements []float64
	for _, n := range load.Nodes {
		bytes += float64(n.Bytes)
		requests += float64(n.Requests)
		unflushed = max(unflushed, float64(n.UnflushedBytes))
		disagreements = append(disagreements, math.Abs(float64(n.Bytes)-expected[n.HostID]))
	}
	count := float64(len(load.Nodes))
	if by == balance.MeasureTraffic {
		return 2 / math.Sqrt(requests/count), nil // two standard deviations
	}
	// The upper quartile ignores the few nodes that lack data or are far behind on compaction, as the samples do. It is
	// doubled because a ring is judged by its farthest node.
	slices.Sort(disagreements)
	quartile := disagreements[3*(len(disagreements)-1)/4]
	return (unflushed + 2*quartile) / (bytes / count), nil
}

// PlannedMoves returns the steps that a run should follow. It returns nil for token shares, whose plans do not change
// from one moment to the next.
func PlannedMoves(r *balance.Ring, steps []balance.Step) (out []report.PlannedMove) {
	if r.Sampled() {
		for _, s := range steps {
			out = append(out, report.PlannedMove{Node: s.Node, From: s.From, To: s.To})
		}
	}
	return out
}
