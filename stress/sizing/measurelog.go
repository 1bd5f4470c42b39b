package sizing

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/parse"
	"helenus/stress/campaign"
	"helenus/stress/classic"
	"helenus/stress/profile"
	"helenus/stress/replay"
)

const (
	// ringShareMin is the smallest part of the token ring whose reads stand for those of all of it.
	ringShareMin = 1.0 / 16
	// stripesPerNode spreads that part over the nodes, in ranges that are still much larger than a block.
	stripesPerNode = 4

	// loggedPassesMax limits the reads of a log to this multiple of those that a sample of the copy's size would get.
	loggedPassesMax = 4
	// A warm-up is disturbed if compactions write this share of the bytes that the nodes read.
	compactedShareMax = 0.05
	// progressReads is the length of a step from which it is followed by a line of progress.
	progressReads = 50_000
)

// LoggedTable returns the name that a profile's table has in a log.
func LoggedTable(p *profile.Profile, plan *replay.Plan) parse.QualifiedName {
	traffic := plan.Traffic()
	var name parse.QualifiedName
	for _, keyspace := range p.KeyspaceNames() {
		for _, table := range p.TableNames() {
			name = parse.QualifiedName{Keyspace: keyspace, Name: table}
			if _, ok := traffic[name]; ok {
				return name
			}
		}
	}
	return name
}

// UnsizedTables describes the tables that have at least 1% of a log's requests, but are not among the sized ones.
func UnsizedTables(plan *replay.Plan, sized []parse.QualifiedName) (all []string) {
	traffic := plan.Traffic()
	rateOf := func(t *replay.Traffic) float64 { return t.ReadRate + t.WriteRate }
	total := sum(slices.Collect(maps.Values(traffic)), rateOf)
	for name, t := range traffic {
		if !slices.Contains(sized, name) && rateOf(&t) >= 0.01*total {
			all = append(all, sentence("%v (%v op/s)", name, rateOf(&t)))
		}
	}
	slices.Sort(all)
	return all
}

// logExperiment runs the logged reads of a table on a copy of its data.
type logExperiment struct {
	experiment
	plan  *replay.Plan
	table parse.QualifiedName

	cacheBytes float64 // of all nodes
	logged     Logged
}

// MeasureLog measures the cache misses of a log's reads of the table of m. The cluster must have a copy of that table.
// It is flushed and read, but not written.
func MeasureLog(ctx context.Context, c *Cluster, x Experiment, m *Measurement, plan *replay.Plan) (*Logged, error) {
	w, err := m.Workload()
	if err != nil {
		return nil, err
	}
	e := &logExperiment{plan: plan, table: LoggedTable(w.Profile, plan)}
	e.experiment = experiment{Experiment: x, Workload: w, cluster: c, keyspace: e.table.Keyspace, began: x.Env.Now()}
	e.Env.Out, e.Env.Terminal = io.Discard, false

	traffic := plan.Traffic()[e.table]
	e.logged = Logged{Reads: traffic.Reads, ReadRate: traffic.ReadRate, WriteRate: traffic.WriteRate}
	e.logged.ReadShare, err = m.readShare(&w)
	if err != nil {
		return nil, err
	}
	if traffic.Reads < 2*warmupFirst || e.logged.ReadShare == 0 {
		return &e.logged, nil
	}

	if err := e.inspect(ctx); err != nil {
		return nil, err
	}
	canSample, err := e.warmUpShare(ctx, 1)
	if err != nil {
		return nil, err
	}
	share := max(e.cacheBytes/e.logged.StoredBytes, ringShareMin)
	if e.logged.EndedBy == EndOfCache && canSample && share < 1 {
		if _, err := e.warmUpShare(ctx, share); err != nil {
			return nil, err
		}
	}
	return &e.logged, e.logged.check()
}

func (m *Measurement) readShare(w *Workload) (float64, error) {
	weights, err := w.weights()
	if err != nil {
		return 0, err
	}
	var reads, all float64
	for _, operation := range weights {
		all += operation.Share
		if m.isRead(operation.Name) {
			reads += operation.Share
		}
	}
	return reads / all, nil
}

// inspect lets the copy settle, and finds its size, its replicas and the size of its caches.
func (e *logExperiment) inspect(ctx context.Context) error {
	if err := e.checkContact(ctx); err != nil {
		return err
	}
	described, err := operation.DescribeCluster.Ask(ctx, e.cluster.nodes[0], report.Empty{})
	if err != nil {
		return err
	}
	for _, k := range described.Keyspaces {
		if k.Name == e.keyspace {
			// Without replicas in this datacenter, there is neither option.
			factor, _ := strconv.Atoi(cmp.Or(k.Options[e.cluster.datacenter], k.Options["replication_factor"]))
			e.logged.Replicas = min(factor, len(e.cluster.nodes))
		}
	}
	noCopy := fmt.Errorf("%s has no data of %s; a log needs a cluster with a copy of the data at --host",
		e.cluster.datacenter, e.table)
	if e.logged.Replicas == 0 {
		return noCopy
	}

	e.progress("Flushing %s, and waiting for its compactions", e.keyspace)
	if err := e.quiesce(ctx); err != nil {
		return err
	}
	if err := e.cluster.awaitIdleDisks(ctx, e.keyspace); err != nil {
		return err
	}
	tables, err := e.cluster.tables(ctx, report.TablesRequest{Keyspace: e.keyspace})
	if err != nil {
		return err
	}
	for _, t := range tables {
		if t.Table == e.table.Name {
			e.logged.StoredBytes += float64(t.LiveBytes)
		}
	}
	if e.logged.StoredBytes == 0 {
		return noCopy
	}

	hosts, err := askAll(e.cluster, func(n operation.Node) (report.Host, error) {
		return operation.Host.Ask(ctx, n, report.Empty{})
	})
	e.cacheBytes = cmp.Or(cacheShare*sum(hosts, func(h *report.Host) float64 { return float64(h.MemoryBytes) }),
		math.Inf(1))
	return err
}

// warmUpShare continues the warm-up with the reads in a share of the token ring. It reports whether a smaller share would
// be representative, which needs a token for every read.
func (e *logExperiment) warmUpShare(ctx context.Context, share float64) (canSample bool, _ error) {
	e.progress("Emptying the caches, and counting the disk reads of the log in %s of the token ring", percent(share))
	s := classic.Replay()
	s.Nodes.Addresses = []string{e.Contact}
	s.Mode.User = e.Username
	s.Mode.Password = e.Password
	nodes := len(e.cluster.nodes)
	reads, err := campaign.StartReads(ctx, s, e.Env, e.plan,
		replay.Selection{Table: e.table, Share: share, Stripes: uint64(stripesPerNode * nodes)})
	if err != nil {
		return false, err
	}
	defer reads.Close()

	var last spent
	var passed, diskBytes, compacted float64
	w, end, err := e.fillCaches(ctx, func(count int64) (step warmupStep, err error) {
		var covered int64
		last, err = e.cluster.meter(ctx, e.keyspace, func() (err error) {
			step.sent, covered, err = reads.Send(ctx, count, warmupInFlight*nodes)
			return err
		})
		if err != nil {
			return step, err
		}
		step.WarmupPoint = WarmupPoint{}.plus(1/share, last.misses())
		step.Operations = float64(covered)

		passed += step.Operations
		diskBytes += float64(last.DiskReadBytes)
		compacted += float64(last.CompactedBytes)
		// A step without misses does not end the warm-up, because real reads come in bursts for a few partitions.
		switch {
		case diskBytes > e.cacheBytes: // from here on, a miss need not be the first read of its block
			step.end = EndOfCache
		case step.sent < count:
			step.end = EndOfLog
		case passed*warmupBytesPerRead > loggedPassesMax*e.logged.StoredBytes:
			step.end = EndComplete
		}
		if step.sent >= progressReads {
			e.progress("  %s of %s reads", number(passed), number(float64(e.logged.Reads)))
		}
		return step, nil
	})
	if err != nil {
		return false, err
	}
	if len(w) < 2 {
		return false, nil
	}

	l := &e.logged
	if w.fillInDiskReads(&last) {
		l.Warnings = append(l.Warnings, uncountedDiskReads)
	}
	if compacted > compactedShareMax*diskBytes {
		l.Warnings = append(l.Warnings, "Compactions ran during the logged reads of "+e.Profile.File+", and what "+
			"they read was counted as misses. Measure again while the copy gets fewer writes.")
	}
	slices.Sort(l.Warnings)
	l.Warnings = slices.Compact(l.Warnings)
	l.Warmup, l.EndedBy = l.Warmup.continuedBy(w), end
	return reads.HaveTokens(), nil
}
