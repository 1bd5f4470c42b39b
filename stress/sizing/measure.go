package sizing

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/stress"
	"helenus/stress/campaign"
	"helenus/stress/capacity"
	"helenus/stress/classic"
	"helenus/stress/gen"
	"helenus/stress/profile"
)

// Experiment says what Measure runs.
type Experiment struct {
	Profile            *profile.Profile
	Mix                string // as in ops(...); empty for insert and all queries with equal weights
	Consistency        string
	Goals              capacity.Goals // only checked against the operations
	Replicas           int
	SampleRows         float64
	Trial              time.Duration
	AllowBusy          bool   // a disturbed trial causes a warning instead of an error
	Contact            string // a node's CQL address
	Clients            []string
	Username, Password string
	Env                campaign.Env // progress goes to Env.Err
}

const (
	sampleBytesMax = 1 << 30
	// A trial is disturbed if other processes use this much of a machine, or if other requests are this frequent.
	othersBusyMax, otherRequestsMax = 0.3, 0.05
	// revisit limits the partitions that are incomplete at a time. It affects the keys, so every run needs the same.
	revisit = "-insert revisit=uniform(1..100)"
)

// experiment is the state of Measure.
type experiment struct {
	Experiment
	cluster    *Cluster
	keyspace   string
	partitions int64
	cores      int // per node
	result     Measurement
}

// Measure runs a profile in a keyspace that it creates, and drops again even if ctx is canceled.
func Measure(ctx context.Context, c *Cluster, x Experiment) (_ *Measurement, err error) {
	if len(c.nodes) < x.Replicas {
		return nil, fmt.Errorf("measuring %[1]d replicas takes %[1]d nodes, but %s has %d; ctl up --nodes %[1]d "+
			"starts a local cluster", x.Replicas, c.datacenter, len(c.nodes))
	}
	if x.Mix == "" {
		x.Mix = "insert=1"
		for _, q := range x.Profile.Queries {
			x.Mix += "," + q.Name + "=1"
		}
	}
	e := &experiment{Experiment: x, cluster: c, keyspace: "ctl_size_" + strings.ToLower(rand.Text()[:8])}
	e.Env.Out, e.Env.Terminal = io.Discard, false
	e.result = Measurement{Version: measurementVersion, Time: x.Env.Now().UTC().Truncate(time.Second),
		Profile: x.Profile.File, Mix: x.Mix, Consistency: x.Consistency, Nodes: len(c.nodes), Replicas: x.Replicas}
	if err := e.checkContact(ctx); err != nil {
		return nil, err
	}
	_, err = e.query(ctx, "CREATE KEYSPACE %s WITH replication = {'class': 'NetworkTopologyStrategy', '%s': %d}",
		e.keyspace, strings.ReplaceAll(c.datacenter, "'", "''"), x.Replicas)
	if err != nil && ctx.Err() == nil {
		return nil, fmt.Errorf("create a keyspace for the measurement: %w", err)
	}
	defer func() { err = errors.Join(err, e.drop(ctx)) }()
	for _, phase := range []func(context.Context) error{e.define, e.fill, e.countBlocks, e.climb} {
		if err := phase(ctx); err != nil {
			return nil, err
		}
	}
	if err := e.result.check(); err != nil {
		return nil, fmt.Errorf("the measurement is unusable: %w", err)
	}
	return &e.result, nil
}

// query runs a statement on a new connection, which also works after a node has restarted.
func (e *experiment) query(ctx context.Context, format string, args ...any) ([]client.Record, error) {
	cfg := stress.Config{Dial: e.Env.Dial, Username: e.Username, Password: e.Password}
	conn, err := stress.Connect(ctx, cfg, e.Contact)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }() // never fails
	return conn.QueryRecords(ctx, fmt.Sprintf(format, args...))
}

// checkContact makes sure that the load goes to the cluster that was inspected, and that the user has confirmed.
func (e *experiment) checkContact(ctx context.Context) error {
	rows, err := e.query(ctx, "SELECT CAST(host_id AS text) AS id FROM system.local")
	known := len(rows) == 1 && slices.Contains(e.cluster.hostIDs, rows[0].Text("id"))
	if err == nil && !known {
		err = fmt.Errorf("%s is not a node of the datacenter at --host; give one with --node", e.Contact)
	}
	return err
}

// drop drops the keyspace, without the automatic snapshots that would keep its disk space.
func (e *experiment) drop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	for kind, keyword := range map[string]string{"table": "TABLE", "view": "MATERIALIZED VIEW"} {
		// After an error here, dropping is still better than not dropping.
		rows, _ := e.query(ctx, "SELECT * FROM system_schema.%ss WHERE keyspace_name = '%s'", kind, e.keyspace)
		for _, r := range rows {
			_, _ = e.query(ctx, "ALTER %s %s.%q WITH allow_auto_snapshot = false", keyword, e.keyspace,
				r.Text(kind+"_name"))
		}
	}
	if _, err := e.query(ctx, "DROP KEYSPACE IF EXISTS %s", e.keyspace); err != nil {
		return fmt.Errorf("drop the keyspace %s: %w; drop it by hand", e.keyspace, err)
	}
	return nil
}

// start starts a campaign for a mix, with further options of cassandra-stress.
func (e *experiment) start(ctx context.Context, mix, format string, args ...any) (*campaign.Campaign, error) {
	s, err := classic.Parse([]string{"user", "profile=" + e.Profile.File, "ops(" + mix + ")", "cl=" + e.Consistency,
		fmt.Sprintf(format, args...), "-node", e.Contact})
	if err != nil {
		return nil, err
	}
	s.Mode.User = e.Username
	s.Mode.Password = e.Password
	s.Own.Clients = e.Clients
	s.Scratch = classic.Scratch{Keyspace: e.keyspace, Protected: e.cluster.keyspaces}
	return campaign.Start(ctx, s, e.Env)
}

// define creates the table, and chooses the size of the sample.
func (e *experiment) define(ctx context.Context) error {
	m := &e.result
	c, err := e.start(ctx, e.Mix, revisit)
	if err != nil {
		return err
	}
	defer c.Close()
	if m.Operations, err = c.Operations(); err != nil {
		return err
	}
	if err := e.Goals.Fit(m.Operations); err != nil {
		return err
	}
	rows, bytes, err := c.PartitionSize(ctx)
	if err != nil {
		return err
	}
	e.partitions, m.Visits = int64(max(min(e.SampleRows/rows, sampleBytesMax/bytes), 1)), 1
	insert := &e.Profile.Insert
	if !insert.Visits.IsZero() {
		m.Visits = float64(gen.Average(insert.Visits.New()))
	}
	if !insert.Select.Spec.IsZero() {
		m.Visits /= insert.Select.Share(float64(gen.Average(insert.Select.Spec.New())))
	}
	m.Visits = math.Round(max(min(m.Visits, rows), 1))
	tables, err := e.query(ctx, "SELECT * FROM system_schema.tables WHERE keyspace_name = '%s'", e.keyspace)
	for _, t := range tables {
		if slices.Contains(e.Profile.TableNames(), t.Text("table_name")) {
			class := t.TextMap("compaction")["class"]
			m.Compaction = class[strings.LastIndexByte(class, '.')+1:]
			m.TTLSeconds, _ = t["default_time_to_live"].(int)
		}
	}
	return err
}

// fill writes every row of the sample once, and measures its size. It writes as few rows at a time as the profile does,
// because rows that share a timestamp compress better.
func (e *experiment) fill(ctx context.Context) error {
	m := &e.result
	fmt.Fprintf(e.Env.Err, "Writing %s partitions to the temporary keyspace %s\n", number(float64(e.partitions)),
		e.keyspace)
	c, err := e.start(ctx, "insert=1", "-pop seq=1..%d no-wrap %s visits=fixed(%.0f) select-ratio=fixed(1)/1",
		e.partitions, revisit, m.Visits)
	if err != nil {
		return err
	}
	defer c.Close()
	var res *stress.Result
	written, err := e.cluster.meter(ctx, e.keyspace, func() (err error) {
		if res, _, err = c.Probe(ctx, 64*m.Nodes); err != nil {
			return err
		}
		return e.cluster.flush(ctx, e.keyspace)
	})
	if err != nil {
		return err
	}
	stored, err := e.settle(ctx)
	if err != nil {
		return err
	}
	distinct, err := e.distinctKeys(ctx)
	m.SampleRows = math.Round(float64(res.Rows) * distinct)
	copies := m.SampleRows * float64(m.Replicas)
	m.RowBytes = float64(stored.SSTableBytes) / copies
	m.RowIndexBytes = float64(stored.SSTableBytes-stored.DataBytes) / copies
	m.RowUncompressedBytes = float64(stored.UncompressedBytes) / copies
	m.WriteAmplification = (float64(written.CommitLogBytes)*distinct + float64(written.SSTableBytes)) /
		float64(stored.SSTableBytes)
	m.OneMachine, e.cores = len(stored.machines) == 1, stored.Cores*len(stored.machines)/m.Nodes
	return err
}

// distinctKeys returns the fraction of the sample's partitions that have a key of their own. It is below 1 if the
// profile's key columns have a small population.
func (e *experiment) distinctKeys(ctx context.Context) (float64, error) {
	tables, err := e.cluster.tables(ctx, report.TablesRequest{Keyspace: e.keyspace})
	stored := int64(0)
	for _, t := range tables {
		if slices.Contains(e.Profile.TableNames(), t.Table) {
			stored += t.Partitions
		}
	}
	const estimateError = 0.03 // of a node's count of partitions
	if share := float64(stored) / float64(e.partitions*int64(e.Replicas)); share < 1-estimateError {
		return share, err
	}
	return 1, err
}

// settle flushes and compacts the keyspace, so that every trial starts in the same state, and measures the compaction.
func (e *experiment) settle(ctx context.Context) (spent, error) {
	if err := e.cluster.flush(ctx, e.keyspace); err != nil {
		return spent{}, err
	}
	used, err := e.cluster.meter(ctx, e.keyspace, func() error { return e.cluster.compact(ctx, e.keyspace) })
	if used.CompactedBytes > 0 {
		e.result.CompactionNanos = used.ProcessSeconds * 1e9 / float64(used.CompactedBytes)
	}
	return used, err
}

// trial is one run of a closed loop.
type trial struct {
	*stress.Result
	used   spent
	client campaign.ClientLoad
}

func (e *experiment) try(ctx context.Context, c *campaign.Campaign, inFlight int) (t trial, err error) {
	t.used, err = e.cluster.meter(ctx, e.keyspace, func() (err error) {
		t.Result, t.client, err = c.Probe(ctx, inFlight)
		return err
	})
	return t, err
}

// countBlocks counts the blocks that a replica needs for a read, each of which is a disk read unless it is cached. It
// reads a few partitions twice, because a cache miss causes further lookups.
func (e *experiment) countBlocks(ctx context.Context) error {
	reads := slices.DeleteFunc(strings.Split(strings.ReplaceAll(e.Mix, " ", ""), ","), func(weight string) bool {
		name, _, _ := strings.Cut(weight, "=")
		return !slices.Contains(e.result.Operations, capacity.Operation{Name: name, Reads: true})
	})
	if len(reads) == 0 {
		return nil
	}
	c, err := e.start(ctx, strings.Join(reads, ","), "n=4000 -pop seq=1..%d %s", min(e.partitions, 200), revisit)
	if err != nil {
		return err
	}
	defer c.Close()
	for range 2 {
		t, err := e.try(ctx, c, 32)
		if err != nil {
			return err
		}
		e.result.BlocksPerRead = float64(t.used.BlockLookups) / float64(max(t.used.Reads, 1))
	}
	return nil
}

// climb measures the Steps. It runs each twice, first in ascending and then in descending order, so that a drift shows
// as spread.
func (e *experiment) climb(ctx context.Context) error {
	c, err := e.start(ctx, e.Mix, "clustering=fixed(1) -pop dist=uniform(1..%d) %s", e.partitions, revisit)
	if err != nil {
		return err
	}
	defer c.Close()
	c.Duration = e.Trial
	m, scale := &e.result, min(max(e.cores/2, 1), 4)
	levels := []int{1, 8 * scale, 48 * scale, 256 * scale}
	trials := make([][]trial, len(levels))
	for _, i := range []int{0, 1, 2, 3, 3, 2, 1, 0} {
		t, err := e.try(ctx, c, levels[i]*m.Nodes)
		if err != nil {
			return err
		}
		fmt.Fprintf(e.Env.Err, "%5d in flight per node: %8s op/s, p99 %6.1f ms, %5s µs of CPU per operation\n",
			levels[i], number(t.Rate), t.Latency.P99/1e3, number(t.cpuMicros()))
		if err := e.judge(&t); err != nil {
			return err
		}
		if _, err := e.settle(ctx); err != nil {
			return err
		}
		trials[i] = append(trials[i], t)
	}
	for i, pair := range trials {
		m.Steps = append(m.Steps, newStep(levels[i], &pair[0], &pair[1]))
	}
	m.setTraffic(&trials[2][0])
	return nil
}

func (t *trial) cpuMicros() float64 { return t.used.ProcessSeconds * 1e6 / float64(t.Operations) }

// judge returns an error if a trial says more about the client or about other load than about the nodes.
func (e *experiment) judge(t *trial) error {
	if t.client.Limits() {
		return fmt.Errorf("the measurement was limited by %s", t.client)
	}
	own, _ := e.Env.Read("/proc/sys/kernel/random/boot_id") // as in report.Usage.Machine
	busy := 0.0
	for machine, cpu := range t.used.machines {
		if machine == strings.TrimSpace(string(own)) {
			cpu.others -= t.ClientCPU / 1e6 * float64(t.Operations)
		}
		busy = max(busy, cpu.others/cpu.offered)
	}
	var problem string
	switch {
	case busy > othersBusyMax:
		problem = fmt.Sprintf("other processes or the hypervisor took %s of the CPU of a node's machine", percent(busy))
	case float64(t.used.OtherRequests) > otherRequestsMax*float64(t.Operations):
		problem = fmt.Sprintf("the nodes served %d requests for other keyspaces", t.used.OtherRequests)
	default:
		return nil
	}
	if !e.AllowBusy {
		return fmt.Errorf("the machines are too busy to measure on: %s; use idle ones, or accept unreliable figures "+
			"with --allow-busy", problem)
	}
	e.result.Warnings = []string{"The CPU costs and latencies are unreliable: during a trial, " + problem + "."}
	return nil
}

func newStep(inFlight int, a, b *trial) Step {
	both := stress.Sum([]*stress.Result{a.Result, b.Result})
	x := a.cpuMicros()
	y := b.cpuMicros()
	s := Step{InFlight: float64(inFlight), Rate: both.Rate, CPUMicros: (x + y) / 2, CPUSpread: math.Abs(x-y) / (x + y),
		Latencies: map[string]stress.Latency{"": both.Latency}}
	for _, k := range both.Kinds {
		s.Latencies[k.Kind] = k.Latency
	}
	return s
}

// setTraffic sets the figures that do not depend on the concurrency.
func (m *Measurement) setTraffic(t *trial) {
	each := func(total int64) float64 { return float64(total) / float64(t.Operations) }
	m.ReplicaReads = each(t.used.Reads)
	m.InternodeBytes, m.ClientBytes = each(t.used.InternodeBytes), each(t.used.ClientBytes)
	for i, kind := range m.Operations {
		if !kind.Reads { // a query that writes reports no rows
			m.RowsWritten += each(max(t.Tallies[i].Rows, t.Tallies[i].Operations))
		}
	}
}
