package rebalance

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/agent/movement"
	"helenus/agent/query/system"
	"helenus/balance"
	"helenus/balance/live"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/diskbudget"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
)

const (
	measureTimeout     = 20 * time.Second
	measureConcurrency = 32
	// largeGrains is the size, in samples of the usual size, from which a sample is reported as a large partition.
	largeGrains = 8
)

// samplesPerNode returns into how many parts a node divides its load. It keeps the reports of a large cluster small.
func samplesPerNode(s *meta.State) float64 { return float64(min(max(32768/len(s.Nodes), 256), 1024)) }

// group is the keyspaces that have the same replicas in a datacenter, with their samples.
type group struct {
	report.Density
	placement      *ring.Placement
	bytes, traffic []token.Sample
	files          []extent // of one node
}

// extent is the part of some SSTables that a node replicates.
type extent struct {
	first, last token.Token
	bytes       float64
}

func (g *group) matches(d *report.Density) bool {
	return g.Datacenter == d.Datacenter && g.Factor == d.Factor
}

func (g *group) includes(dc helenus.Datacenter) bool {
	return g.Datacenter == "" || g.Datacenter == string(dc)
}

// groupsOf returns the groups of the user keyspaces whose replicas depend on tokens.
func groupsOf(s *meta.State) (out []*group) {
	for _, ks := range s.Schema.Sorted() {
		p := s.Placement(ks.Name)
		if p == nil || meta.IsSystemKeyspace(ks.Name) {
			continue
		}
		var settings []report.Density
		switch p.Strategy.(type) {
		case ring.Local, ring.Everywhere:
		case *ring.Network:
			for _, dc := range p.Topology.Datacenters() {
				settings = append(settings, report.Density{Datacenter: string(dc), Factor: p.Strategy.FactorIn(dc)})
			}
		default:
			settings = []report.Density{{Factor: p.Strategy.Factor()}}
		}
		for _, d := range slices.DeleteFunc(settings, func(d report.Density) bool { return d.Factor == 0 }) {
			i := slices.IndexFunc(out, func(g *group) bool { return g.matches(&d) })
			if i < 0 {
				d.KeyspaceBytes = map[string]int64{}
				i = len(out)
				out = append(out, &group{Density: d, placement: p})
			}
			out[i].Keyspaces = append(out[i].Keyspaces, ks.Name)
		}
	}
	return out
}

// checkFounded returns an error if this node has not found its cluster, and so knows no ring to measure.
func checkFounded(s *meta.State) error {
	if !s.Founded() {
		return report.Errorf(report.Overloaded, "the node is not a member of a cluster yet")
	}
	return nil
}

// checkCaller protects partition keys.
func checkCaller(ctx context.Context, s *meta.State) error {
	if !movement.MayMeasure(ctx, s.Partitioner) {
		return report.Errorf(report.Forbidden, "measuring the load needs the administer level, because the tokens of "+
			"ByteOrderedPartitioner are partition keys")
	}
	return nil
}

// measureNode returns this node's load.
func (re *Rebalancer) measureNode(ctx context.Context, q report.NodeLoadRequest) (out report.RingLoad, err error) {
	s, err := meta.Await(ctx, re.opts.Metadata, meta.AtLeast(meta.Epoch(q.Epoch)))
	if err != nil {
		return out, err
	}
	me := s.Node(re.opts.Self)
	meter := re.opts.Store.UsageMeter
	if changed := q.Epoch != 0 && s.ReadersEpoch > meta.Epoch(q.Epoch); me == nil || changed {
		return out, report.Errorf(report.Conflict, "the ring has changed since epoch %d; try again", q.Epoch)
	}
	machine := report.MachineLoad{HostID: me.HostID.String(), Cores: re.opts.Cores}
	free, reserve, spaceErr := re.opts.Store.Space()
	machine.CapacityBytes, err = meter.Capacity()
	if err = cmp.Or(checkCaller(ctx, s), spaceErr, err); err != nil {
		return out, err
	}

	// The headroom grows with what the node receives. A move that took all of the spare space would wait for ever.
	spare := free + re.opts.Store.ReclaimableBytes() - reserve
	machine.FreeBytes = spare - diskbudget.DeleteShare(max(spare, 0)) - diskbudget.MarginBytes(max(spare, 0))

	var actual report.ActualLoad
	groups := slices.DeleteFunc(groupsOf(s), func(g *group) bool { return !g.includes(me.Datacenter) })
	for _, g := range groups {
		for _, name := range g.Keyspaces {
			for _, t := range s.Schema.Keyspaces[name].SortedTables() {
				files, unflushed, err := meter.Bytes(ctx, t.ID)
				if err != nil {
					return out, report.Errorf(report.Conflict, "%v", err)
				}
				for _, samples := range files {
					actual.LeftoverBytes += int64(g.addFile(me.HostID, name, samples))
				}
				machine.UnflushedBytes += unflushed
			}
			// The traffic of ranges that have moved away still counts, because their new replicas have not seen it.
			if q.Traffic {
				samples, requests := meter.Traffic(name)
				g.traffic = append(g.traffic, qualify(name, samples)...)
				machine.Requests += int64(requests)
				requests, perSecond := meter.Rate(name)
				actual.Requests += int64(requests)
				actual.RequestsPerSecond += perSecond
			}
		}
		machine.Bytes += int64(token.Total(g.bytes))
		g.Files = map[string][]report.Extent{machine.HostID: encodeFiles(s, g.files)}
	}
	actual.DiskBytes, actual.SnapshotBytes = meter.DiskBytes(
		func(keyspace string) bool { return !meta.IsSystemKeyspace(keyspace) })
	machine.Actual = &actual
	return report.RingLoad{Nodes: []report.MachineLoad{machine}, Densities: encode(s, groups, samplesPerNode(s))}, nil
}

// addFile adds the samples of an SSTable that are in the ranges from which a node serves reads. It returns the bytes that
// a cleanup would remove, which do not include a range that is moving to or from the node.
func (g *group) addFile(self helenus.HostID, keyspace string, samples []token.Sample) (leftover float64) {
	for _, x := range samples {
		if !g.placement.Replicates(self, x.Token) {
			leftover += x.Amount
		}
	}
	samples = slices.DeleteFunc(samples, func(x token.Sample) bool {
		return !slices.ContainsFunc(g.placement.Replicas(x.Token), func(n *ring.Node) bool { return n.HostID == self })
	})
	if len(samples) == 0 {
		return leftover
	}
	bytes := token.Total(samples)
	g.KeyspaceBytes[keyspace] += int64(bytes)
	g.bytes = append(g.bytes, qualify(keyspace, samples)...)
	g.files = append(g.files, extent{samples[0].Token, samples[len(samples)-1].Token, bytes})
	return leftover
}

// restartRate restarts the measurement of the node's traffic when the ring has changed, so that the rate describes the
// current ring.
func (re *Rebalancer) restartRate(_ context.Context, s *meta.State) error {
	if re.rateEpoch != s.WritersEpoch {
		re.rateEpoch = s.WritersEpoch
		re.opts.Store.UsageMeter.RestartRate()
	}
	return nil
}

// explain returns the actual and the expected load of all nodes.
func (re *Rebalancer) explain(ctx context.Context, _ report.Empty) (report.NodeLoads, error) {
	v, err := re.viewWithoutTokens(ctx, balance.Goal{})
	if err != nil {
		return report.NodeLoads{}, err
	}
	return live.Explain(v.ring, v.load, v.goal)
}

// encodeFiles limits the size of a report by merging the extents that begin and end close to each other.
func encodeFiles(s *meta.State, files []extent) (out []report.Extent) {
	var ends []token.Token
	for _, f := range files {
		ends = append(ends, f.first, f.last)
	}
	slices.SortFunc(ends, token.Token.Compare)

	for shift := 1; len(files) > int(samplesPerNode(s))/2; shift++ {
		var merged []extent
		indexes := map[[2]int]int{}
		for _, f := range files {
			first, _ := slices.BinarySearchFunc(ends, f.first, token.Token.Compare)
			last, _ := slices.BinarySearchFunc(ends, f.last, token.Token.Compare)
			key := [2]int{first >> shift, last >> shift}
			i, known := indexes[key]
			if !known {
				indexes[key] = len(merged)
				merged = append(merged, f)
				continue
			}
			bounds := []token.Token{merged[i].first, merged[i].last, f.first, f.last}
			slices.SortFunc(bounds, token.Token.Compare)
			merged[i] = extent{bounds[0], bounds[3], merged[i].bytes + f.bytes}
		}
		files = merged
	}

	for _, f := range files {
		out = append(out, report.Extent{First: blur(s, f.first), Last: blur(s, f.last), Bytes: int64(f.bytes)})
	}
	return out
}

// blur formats a token for a report.
func blur(s *meta.State, at token.Token) string {
	return s.Partitioner.Format(movement.Blur(s.Partitioner, at))
}

func qualify(keyspace string, samples []token.Sample) []token.Sample {
	for i := range samples {
		samples[i].Table = keyspace + "." + samples[i].Table
	}
	return samples
}

// encode condenses the samples of all groups together to about count.
func encode(s *meta.State, groups []*group, count float64) (out []report.Density) {
	var bytes, traffic float64
	for _, g := range groups {
		bytes, traffic = bytes+token.Total(g.bytes), traffic+token.Total(g.traffic)
	}
	for _, g := range groups {
		condense := func(samples []token.Sample, grain float64) (out report.TokenSamples) {
			out.Tables = map[string]string{}
			for _, x := range token.Condense(samples, grain, g.placement.Topology.Tokens()) {
				text := blur(s, x.Token)
				out.Tokens, out.Amounts = append(out.Tokens, text), append(out.Amounts, int64(math.Round(x.Amount)))
				if x.Amount >= largeGrains*grain && x.Table != "" {
					out.Tables[text] = x.Table
				}
			}
			return out
		}
		g.Bytes, g.Traffic = condense(g.bytes, bytes/count), condense(g.traffic, traffic/count)
		out = append(out, g.Density)
	}
	return out
}

func parseSamples(s *meta.State, in report.TokenSamples) (out []token.Sample, _ error) {
	for i := range min(len(in.Tokens), len(in.Amounts)) {
		at, err := s.Partitioner.Parse(in.Tokens[i])
		if err != nil {
			return nil, err
		}
		out = append(out, token.Sample{Token: at, Amount: float64(in.Amounts[i]), Table: in.Tables[in.Tokens[i]]})
	}
	return out, nil
}

// replicasOf returns the replicas of a token in the group's datacenter, as a key and as their number. It leaves out
// the nodes in down.
func (g *group) replicasOf(at token.Token, down map[helenus.HostID]bool) (key string, count int) {
	var ids []string
	for _, n := range g.placement.Replicas(at) {
		if g.includes(n.Datacenter) && !down[n.HostID] {
			ids = append(ids, string(n.HostID[:]))
		}
	}
	slices.Sort(ids)
	return strings.Join(ids, ""), len(ids)
}

// merge gives the group the load of one replica, from the reports of all nodes. Its traffic is the average of the
// replicas. Its bytes are their median, so that one node that lacks data or is behind on compaction makes no range look
// light or heavy. Moves would not cure that. The nodes in down have sent no report, so the median omits them.
func (g *group) merge(s *meta.State, reports []report.Density, down map[helenus.HostID]bool) error {
	_, replicas := g.replicasOf(token.Token{}, nil)
	reporting := map[string]int{}   // by key, the number of those replicas
	var keys []string               // of g.bytes
	sizes := map[string][]float64{} // by key, what each of those replicas stores of the ranges that they share
	g.Files = map[string][]report.Extent{}

	for _, d := range reports {
		bytes, bytesErr := parseSamples(s, d.Bytes)
		traffic, trafficErr := parseSamples(s, d.Traffic)
		if err := cmp.Or(bytesErr, trafficErr); err != nil {
			return err
		}
		g.bytes = append(g.bytes, bytes...)
		g.traffic = append(g.traffic, traffic...)

		own := map[string]float64{}
		for _, x := range bytes {
			key, count := g.replicasOf(x.Token, down)
			reporting[key] = count
			keys = append(keys, key)
			own[key] += x.Amount
		}
		for key, size := range own {
			sizes[key] = append(sizes[key], size)
		}

		for name, bytes := range d.KeyspaceBytes {
			g.KeyspaceBytes[name] += bytes
		}
		maps.Copy(g.Files, d.Files)
	}

	for i := range g.traffic {
		g.traffic[i].Amount /= float64(max(1, replicas))
	}
	for i := range g.bytes {
		g.bytes[i].Amount *= medianPart(sizes[keys[i]], max(1, reporting[keys[i]]))
	}
	return nil
}

// medianPart returns the median size of some replicas as a part of their sum. Replicas that are not in sizes have
// nothing. If most have nothing, they have probably not flushed yet, and the average counts instead.
func medianPart(sizes []float64, replicas int) float64 {
	all := append(make([]float64, max(0, replicas-len(sizes))), sizes...)
	slices.Sort(all)
	sum := 0.0
	for _, size := range all {
		sum += size
	}
	median := (all[(len(all)-1)/2] + all[len(all)/2]) / 2
	if median == 0 {
		return 1 / float64(replicas)
	}
	return median / sum
}

// measure merges the loads of all nodes that are up. They are taken on request, so none is stale.
func (re *Rebalancer) measure(ctx context.Context, q report.RingLoadRequest) (out report.RingLoad, err error) {
	s := re.opts.Metadata.State()
	out.Goal, _, err = re.goal.Load(s)
	if err = cmp.Or(checkFounded(s), checkCaller(ctx, s), err); err != nil {
		return out, err
	}
	down := map[helenus.HostID]bool{}
	for _, n := range s.Nodes {
		down[n.HostID] = !re.opts.Members.Alive(n.HostID)
	}
	parts, err := re.collect(ctx, s, down, q.Traffic || out.Goal.By == balance.MeasureTraffic)
	if err != nil {
		out.Problem = err.Error()
		return out, ctx.Err()
	}
	var reports []report.Density
	for _, part := range parts {
		out.Nodes = append(out.Nodes, part.Nodes...)
		reports = append(reports, part.Densities...)
	}
	groups := groupsOf(s)
	for _, g := range groups {
		own := slices.DeleteFunc(slices.Clone(reports), func(d report.Density) bool { return !g.matches(&d) })
		err = cmp.Or(err, g.merge(s, own, down))
	}
	out.Densities = encode(s, groups, samplesPerNode(s)*float64(len(parts)))
	return out, err
}

// collect asks the nodes that are not down for their loads. It adds the nodes that it cannot reach to down.
func (re *Rebalancer) collect(
	ctx context.Context, s *meta.State, down map[helenus.HostID]bool, traffic bool,
) ([]report.RingLoad, error) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()

	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(measureConcurrency)
	parts := make([]report.RingLoad, len(s.Nodes))
	unreachable := make([]bool, len(s.Nodes))
	for i, n := range s.Nodes {
		if down[n.HostID] {
			continue
		}
		g.Go(func() error {
			node, err := re.opts.Members.Node(n.HostID.String())
			if err == nil {
				parts[i], err = operation.BalanceNodeLoad.Ask(ctx, node,
					report.NodeLoadRequest{Epoch: int64(s.Epoch), Traffic: traffic})
			}
			unreachable[i] = report.KindOf(err) == report.Unreachable
			if err != nil && !unreachable[i] {
				return fmt.Errorf("%s has sent no report: %w", n.Broadcast.Addr(), err)
			}
			return nil
		})
	}

	err := g.Wait()
	for i, n := range s.Nodes {
		down[n.HostID] = down[n.HostID] || unreachable[i]
	}
	return parts, err
}

// ringLoadRow is a measurement for system_views.ring_load.
type ringLoadRow struct {
	text  string
	taken time.Time
}

const viewRowAgeMax = 5 * time.Second

// VirtualTables returns system_views.ring_load, through which ctl balance --contact reads the load. A query must not
// wait for other nodes, so the first one starts a measurement and gets no row, and a later one takes the result.
func (re *Rebalancer) VirtualTables() map[string]func() []system.Record {
	return map[string]func() []system.Record{"system_views.ring_load": func() []system.Record {
		if row := re.ringLoadRow.Swap(nil); row != nil && time.Since(row.taken) < viewRowAgeMax {
			return []system.Record{{"key": "cluster", "json": row.text}}
		}
		if !re.viewWanted.Swap(true) {
			select {
			case re.viewWake <- struct{}{}:
			default:
			}
		}
		return nil
	}}
}

func (re *Rebalancer) measureForTable(ctx context.Context, _ *meta.State) error {
	if !re.viewWanted.Load() {
		return nil
	}
	defer re.viewWanted.Store(false)
	reader := operation.CallerOf(ctx)
	if re.opts.Authenticates { // otherwise every client can read all keys anyway
		reader.Level = operation.View // the row goes to any role that may read the table; see checkCaller
	}
	load, err := live.Measure(operation.WithCaller(ctx, reader), re.opts.Node, balance.MeasureTraffic)
	if err != nil {
		load = &report.RingLoad{Problem: err.Error()}
	}
	text, err := json.Marshal(load)
	re.ringLoadRow.Store(&ringLoadRow{string(text), time.Now()})
	return err
}
