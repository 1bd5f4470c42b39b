package sizing

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/types"
	"helenus/internal/escape"
	"helenus/internal/pause"
	"helenus/stress"
	"helenus/stress/campaign"
	"helenus/stress/capacity"
	"helenus/stress/classic"
	"helenus/stress/gen"
	"helenus/stress/ops"
	"helenus/stress/profile"
)

// Workload is what a Measurement depends on, besides the machines.
type Workload struct {
	Profile     *profile.Profile
	Text        []byte // of the profile
	Mix         string // as in ops(...); empty for insert and all queries with equal weights
	Consistency string
	// Distribution chooses among the partitions; only its shape matters. If it is zero, it is the population of the
	// partition key in the profile.
	Distribution gen.Spec
	Replicas     int
}

// evenDistribution chooses the partitions of a workload that has no skew.
const evenDistribution = "uniform(1..1b)"

// Fingerprint identifies the workload. It includes the skew that comes from the profile, so that a measurement which
// ignored that skew is not taken for one of this workload.
func (w *Workload) Fingerprint() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %d %s", w.Mix, w.Consistency, w.skew(), w.Replicas, w.Text))
	return fmt.Sprintf("%x", sum[:8])
}

// skew returns Distribution or else the skew of the profile's partition key. It is zero if there is neither.
func (w *Workload) skew() gen.Spec {
	if w.Distribution.IsZero() {
		return w.Profile.KeySkew()
	}
	return w.Distribution
}

// withDefaults returns the workload with a Mix and a Distribution.
func (w *Workload) withDefaults() Workload {
	out := *w
	if w.Mix == "" {
		out.Mix = "insert=1"
		for _, q := range w.Profile.Queries {
			out.Mix += "," + q.Name + "=1"
		}
	}
	out.Distribution = w.skew()
	if out.Distribution.IsZero() {
		out.Distribution = gen.MustSpec(evenDistribution)
	}
	return out
}

// weights returns the operations of the mix.
func (w *Workload) weights() ([]classic.Weight, error) {
	s, err := classic.Workload{
		Profile:     w.Profile.File,
		Mix:         w.withDefaults().Mix,
		Consistency: w.Consistency,
	}.Settings()
	if err != nil {
		return nil, err
	}
	return s.Mix, nil
}

// Experiment says how Measure and Verify run a workload.
type Experiment struct {
	Sample             Amount // bytes are those of the values
	Trial              time.Duration
	AllowBusy          bool   // a disturbed trial causes a warning instead of an error
	Contact            string // a node's CQL address
	Clients            []string
	Username, Password string
	Env                campaign.Env // progress goes to Env.Err
}

const (
	// flushesPerSample shrinks the memtables along with the data: they are flushed whenever the load has written this
	// part of the sample. That is the ratio on a node that holds about three times its memory. It is no power of
	// four, at which size-tiered compaction would just have merged everything into one SSTable.
	flushesPerSample = 86
	// A sample of large partitions grows to this many of them, unless it would exceed sampleBytesMax.
	samplePartitionsMin, sampleBytesMax = 300, 384 << 20
	rowOverheadBytes                    = 30 // for choosing the size of the sample
)

// experiment runs a workload in a keyspace of its own.
type experiment struct {
	Experiment
	Workload
	cluster  *Cluster
	keyspace string
	began    time.Time
	cores    int // per node

	partitions    int64
	filledBytes   float64 // the sample on all nodes, uncompressed
	reads, writes string  // the parts of Mix
	writeShare    float64 // of the operations

	result Measurement
}

func newExperiment(c *Cluster, x Experiment, w Workload, keyspace string) (*experiment, error) {
	if len(c.nodes) < w.Replicas {
		return nil, fmt.Errorf("measuring %[1]d replicas takes %[1]d nodes, but %s has %d; ctl up --nodes %[1]d "+
			"starts a local cluster", w.Replicas, c.datacenter, len(c.nodes))
	}

	fingerprint := w.Fingerprint()
	w = w.withDefaults()

	e := &experiment{Experiment: x, Workload: w, cluster: c, began: x.Env.Now(), keyspace: keyspace}
	e.Env.Out, e.Env.Terminal = io.Discard, false
	e.Env.Read = func(name string) ([]byte, error) {
		if name == w.Profile.File {
			return w.Text, nil
		}
		return x.Env.Read(name)
	}

	e.result = Measurement{Version: measurementVersion, Time: e.began.UTC().Truncate(time.Second),
		Profile: w.Profile.File, ProfileText: string(w.Text), Fingerprint: fingerprint, Mix: w.Mix,
		Consistency: w.Consistency, Distribution: w.Distribution.String(), Nodes: len(c.nodes), Replicas: w.Replicas,
		BlockMicros: blockLoadMicros, DiskReadMicros: deviceReadMicros}
	return e, nil
}

// Check tries each operation of a workload once, in a temporary keyspace, and returns the operations.
func Check(ctx context.Context, c *Cluster, x Experiment, w Workload) ([]capacity.Operation, error) {
	var operations []capacity.Operation
	err := inTemporaryKeyspace(ctx, c, x, w, func(e *experiment) (err error) {
		operations, err = e.check(ctx)
		return err
	})
	return operations, err
}

// Measure runs a workload in a temporary keyspace. Check finds an invalid workload sooner.
func Measure(ctx context.Context, c *Cluster, x Experiment, w Workload) (m *Measurement, _ error) {
	err := inTemporaryKeyspace(ctx, c, x, w, func(e *experiment) error {
		m = &e.result
		if err := e.measureIdle(ctx); err != nil {
			return err
		}
		if err := e.define(ctx); err != nil {
			return err
		}
		return e.run(ctx)
	})
	if err != nil {
		return nil, err
	}
	if err := m.check(); err != nil {
		return nil, fmt.Errorf("the measurement is unusable: %w", err)
	}
	return m, nil
}

// inTemporaryKeyspace creates a keyspace for work, and drops it again even if ctx is canceled.
func inTemporaryKeyspace(
	ctx context.Context, c *Cluster, x Experiment, w Workload, work func(*experiment) error,
) (err error) {
	e, err := newExperiment(c, x, w, "ctl_size_"+strings.ToLower(rand.Text()[:8]))
	if err != nil {
		return err
	}
	if err := e.checkContact(ctx); err != nil {
		return err
	}
	// An interrupted statement may have created the keyspace.
	if err := e.createKeyspace(ctx); err != nil && ctx.Err() == nil {
		return err
	}
	defer func() { err = errors.Join(err, e.drop(ctx)) }()
	return work(e)
}

func (e *experiment) createKeyspace(ctx context.Context) error {
	_, err := e.query(ctx, "CREATE KEYSPACE IF NOT EXISTS %s WITH replication = {'class': 'NetworkTopologyStrategy', "+
		"%s: %d}", e.keyspace, quoted(e.cluster.datacenter), e.Replicas)
	if err != nil {
		return fmt.Errorf("create the keyspace %s: %w", e.keyspace, err)
	}
	return nil
}

// check creates the table, and runs each operation once. That includes insert, which loads the data for any mix.
func (e *experiment) check(ctx context.Context) (operations []capacity.Operation, _ error) {
	for _, mix := range []string{"insert=1", e.Mix} {
		s, err := e.settings(classic.Workload{Mix: mix})
		if err != nil {
			return nil, err
		}
		s.Own.Clients = nil
		c, err := campaign.Start(ctx, s, e.Env)
		if err != nil {
			return nil, err
		}
		operations, err = c.Operations()
		if err == nil {
			err = c.Check(ctx)
		}
		c.Close()
		if err != nil {
			return nil, err
		}
	}
	return operations, nil
}

// run writes the sample, and takes all measurements on it.
func (e *experiment) run(ctx context.Context) error {
	m := &e.result
	var rows int64
	filled, err := e.cluster.meter(ctx, e.keyspace, func() (err error) { rows, err = e.fill(ctx); return err })
	if err != nil {
		return err
	}
	m.SampleRows = float64(rows) // until the duplicates are known
	e.filledBytes = float64(filled.UncompressedBytes)

	// The counts come before the trials, whose writes depend on the speed of the machines.
	m.Warmup, err = e.warmUp(ctx)
	if err != nil {
		return err
	}
	m.OverwrittenWarmup, err = e.warmUpOverwritten(ctx)
	if err != nil {
		return err
	}
	if err := e.runTrials(ctx); err != nil {
		return err
	}

	// The size of a row is that of the table divided by the sample's rows, so none of them may be missing.
	if m.Deletes > 0 {
		if _, err := e.fill(ctx); err != nil {
			return err
		}
	}

	e.progress("Compacting the sample")
	stored, err := e.cluster.meter(ctx, e.keyspace, func() error { return e.cluster.compact(ctx, e.keyspace) })
	if err != nil {
		return err
	}
	distinct, err := e.distinctKeys(ctx)
	if err != nil {
		return err
	}
	if distinct < 0.5 {
		m.warn(sentence("The key columns of %v have only about %v different values, so the measured partitions were "+
			"hotter than real ones; increase their population.", m.Profile, distinct*float64(e.partitions)))
	}

	m.SampleRows = math.Round(m.SampleRows * distinct)
	m.IndexBytes = float64(stored.IndexBytes) / (m.SampleRows * float64(m.Replicas))
	m.RowBytes = float64(stored.SSTableBytes) / (m.SampleRows * float64(m.Replicas))
	m.WriteAmplification = float64(filled.CommitLogBytes+filled.FlushedBytes) * distinct / float64(stored.SSTableBytes)
	m.Rewrites = float64(filled.CompactedBytes) / float64(max(filled.FlushedBytes, 1))
	m.CompactionNanos = (filled.MaintenanceSeconds + stored.MaintenanceSeconds) * 1e9 /
		float64(max(filled.CompactedBytes+stored.CompactedBytes, 1))
	m.Warmup = m.finishWarmup(m.Warmup, &stored)
	m.OverwrittenWarmup = m.finishWarmup(m.OverwrittenWarmup, &stored)

	return e.measureTombstones(ctx)
}

// measureTombstones replaces the sample with rows that expire at once, and measures what they leave.
func (e *experiment) measureTombstones(ctx context.Context) error {
	if err := e.disableSnapshots(ctx); err != nil {
		return err
	}

	m := &e.result
	for _, table := range e.Profile.TableNames() {
		name := e.keyspace + "." + types.QuoteName(table)
		_, err := e.query(ctx, "ALTER TABLE %s WITH default_time_to_live = 1 AND gc_grace_seconds = 3600", name)
		if err != nil {
			m.TombstoneBytes = m.RowBytes // counters cannot expire, and are about as small as their tombstones
			return ctx.Err()
		}
		if _, err := e.query(ctx, "TRUNCATE %s", name); err != nil {
			return err
		}
	}

	e.progress("Measuring expired rows")
	c, err := e.start(ctx, classic.Workload{Mix: "insert=1", First: 1, Last: max(e.partitions/8, 1), Visits: 1})
	if err != nil {
		return err
	}
	defer c.Close()
	written, _, err := c.Probe(ctx, campaign.Probe{InFlight: warmupInFlight * m.Nodes})
	if err != nil {
		return err
	}

	pause.For(ctx, 2*time.Second)
	if err := e.quiesce(ctx); err != nil {
		return err
	}
	stored, err := e.cluster.meter(ctx, e.keyspace, func() error { return e.cluster.compact(ctx, e.keyspace) })
	m.TombstoneBytes = min(float64(stored.SSTableBytes)/float64(max(written.Rows, 1)*int64(m.Replicas)), m.RowBytes)
	return err
}

func (e *experiment) progress(format string, args ...any) {
	e.progressSince(e.began, fmt.Sprintf(format, args...))
}

func (e *Experiment) progressSince(began time.Time, text string) {
	elapsed := int(e.Env.Now().Sub(began).Seconds())
	fmt.Fprintf(e.Env.Err, "%2d:%02d %s\n", elapsed/60, elapsed%60, escape.Line(text))
}

func (m *Measurement) warn(text string) {
	if !slices.Contains(m.Warnings, text) {
		m.Warnings = append(m.Warnings, text)
	}
}

func quoted(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

// measureIdle measures the CPU that a node takes without load, and fails early if the machines are busy.
func (e *experiment) measureIdle(ctx context.Context) error {
	const long = 2 * time.Second
	used, err := e.cluster.meter(ctx, e.keyspace, func() error { pause.For(ctx, long); return ctx.Err() })
	if err != nil {
		return err
	}
	m := &e.result
	m.IdleCores = (used.ProcessSeconds - used.MaintenanceSeconds) / long.Seconds() / float64(m.Nodes)
	m.IdleCores = max(m.IdleCores, 0)
	m.OneMachine = len(used.machines) == 1
	e.cores = used.Cores * len(used.machines) / m.Nodes
	return e.disturbed(e.busyMachines(&used, 0))
}

// query runs a statement on a new connection, which also works after a node has restarted.
func (e *experiment) query(ctx context.Context, format string, args ...any) ([]client.Record, error) {
	conn, err := stress.Connect(ctx, e.connection(), e.Contact)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }() // never fails
	return conn.QueryRecords(ctx, fmt.Sprintf(format, args...))
}

func (e *experiment) connection() stress.Config {
	return stress.Config{Dial: e.Env.Dial, Username: e.Username, Password: e.Password}
}

// awaitSchema waits until all reachable nodes have applied the latest schema change.
func (e *experiment) awaitSchema(ctx context.Context) error {
	cfg := e.connection()
	conn, err := stress.Connect(ctx, cfg, e.Contact)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }() // never fails

	nodes, err := ops.Members(ctx, conn)
	if err != nil {
		return err
	}
	for _, n := range nodes {
		cfg.Addresses = append(cfg.Addresses, n.Address)
	}
	cfg.Reconnect = true
	_, err = stress.AwaitSchemaAgreement(ctx, cfg, conn)
	return err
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

// alterAll changes the options of the keyspace's tables and views. options gets a row of system_schema.
func (e *experiment) alterAll(ctx context.Context, options func(client.Record) string) (err error) {
	for kind, keyword := range map[string]string{"table": "TABLE", "view": "MATERIALIZED VIEW"} {
		rows, listErr := e.query(ctx, "SELECT * FROM system_schema.%ss WHERE keyspace_name = '%s'", kind, e.keyspace)
		err = errors.Join(err, listErr)
		for _, r := range rows {
			_, alterErr := e.query(ctx, "ALTER %s %s.%s WITH %s", keyword, e.keyspace,
				types.QuoteName(r.Text(kind+"_name")), options(r))
			err = errors.Join(err, alterErr)
		}
	}
	return err
}

// disableSnapshots keeps TRUNCATE and DROP from leaving snapshots of the tables and views, which would keep their
// space.
func (e *experiment) disableSnapshots(ctx context.Context) error {
	err := e.alterAll(ctx, func(client.Record) string { return "allow_auto_snapshot = false" })
	// A node that is behind goes straight to the latest schema. It would never see this option on a table that has
	// been dropped since, and would take a snapshot.
	return errors.Join(err, e.awaitSchema(ctx))
}

// drop drops the keyspace, and leaves no snapshot.
func (e *experiment) drop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	// After an error here, dropping is still better than not dropping.
	_ = e.disableSnapshots(ctx)
	if _, err := e.query(ctx, "DROP KEYSPACE IF EXISTS %s", e.keyspace); err != nil {
		return fmt.Errorf("drop the keyspace %s: %w; drop it by hand", e.keyspace, err)
	}
	return nil
}

// settings returns those of a campaign for a workload, which it completes with the profile and the consistency level.
func (e *experiment) settings(w classic.Workload) (*classic.Settings, error) {
	w.Profile = e.Profile.File
	w.Consistency = e.Consistency
	s, err := w.Settings()
	if err != nil {
		return nil, err
	}

	s.Nodes.Addresses = []string{e.Contact}
	s.Mode.User = e.Username
	s.Mode.Password = e.Password
	s.Own.Clients = e.Clients
	s.Scratch = classic.Scratch{Keyspace: e.keyspace, Protected: e.cluster.keyspaces, Partitions: e.partitions}
	return s, nil
}

// start starts a campaign for a workload.
func (e *experiment) start(ctx context.Context, w classic.Workload) (*campaign.Campaign, error) {
	s, err := e.settings(w)
	if err != nil {
		return nil, err
	}
	return campaign.Start(ctx, s, e.Env)
}

// measured returns the workload of a mix that chooses among the loaded partitions with the table's distribution.
func (e *experiment) measured(mix string) classic.Workload {
	return classic.Workload{Mix: mix, Alternates: true, Dist: e.Distribution.String()}
}

func (e *experiment) startMix(ctx context.Context, mix string) (*campaign.Campaign, error) {
	return e.start(ctx, e.measured(mix))
}

// define creates the table, and chooses the size of the sample.
func (e *experiment) define(ctx context.Context) error {
	m := &e.result
	c, err := e.start(ctx, classic.Workload{Mix: e.Mix})
	if err != nil {
		return err
	}
	defer c.Close()

	m.Operations, err = c.Operations()
	if err != nil {
		return err
	}
	e.splitMix(c.Mix)

	shape, err := c.Shape(ctx)
	if err != nil {
		return err
	}
	if shape.Warning != "" {
		e.progress("WARNING: %s", shape.Warning)
		m.warn("In " + m.Profile + ", " + shape.Warning + ".")
	}

	m.PartitionRows = shape.Rows
	bytes := shape.Bytes + shape.Rows*rowOverheadBytes
	wanted := e.Sample.Rows/shape.Rows + e.Sample.Bytes/bytes
	e.partitions = int64(max(wanted, min(samplePartitionsMin, sampleBytesMax/bytes), 1))
	m.Visits = insertsPerPartition(&e.Profile.Insert, shape.Rows)

	return e.alterAll(ctx, func(t client.Record) string {
		options := t.TextMap("compaction")
		class := options["class"][strings.LastIndexByte(options["class"], '.')+1:]
		if slices.Contains(e.Profile.TableNames(), t.Text("table_name")) {
			m.Compaction = class
			m.TTLSeconds, _ = t["default_time_to_live"].(int)
			m.GraceSeconds, _ = t["gc_grace_seconds"].(int)
			if class == timeWindowStrategy {
				m.WindowSeconds = windowSeconds(options)
			}
		}
		return shrinkCompaction(class, options)
	})
}

// windowSeconds returns the time window of compaction options that a node has accepted.
func windowSeconds(options map[string]string) int {
	unit := map[string]time.Duration{"MINUTES": time.Minute, "HOURS": time.Hour}[options["compaction_window_unit"]]
	count, _ := strconv.Atoi(options["compaction_window_size"]) // 0 if it is absent
	return min(max(count, 1)*int(cmp.Or(unit, day).Seconds()), math.MaxInt32)
}

// splitMix divides the mix into the operations that read and those that write.
func (e *experiment) splitMix(mix []classic.Weight) {
	var reads, writes []string
	var written, deletes, transactions, all float64
	for _, w := range mix {
		text := weightText(w.Name, w.Share)
		all += w.Share
		switch {
		case w.Share == 0:
		case e.result.isRead(w.Name):
			reads = append(reads, text)
		default:
			writes = append(writes, text)
			written += w.Share
			isDelete, isTransaction := e.classify(w.Name)
			if isDelete {
				deletes += w.Share
			}
			if isTransaction {
				transactions += w.Share
			}
		}
	}

	e.result.Deletes, e.result.Transactions = deletes/all, transactions/all
	e.reads = strings.Join(reads, ",")
	e.writes = strings.Join(writes, ",")
	e.writeShare = written / all
}

// classify reports whether an operation of the profile is a DELETE, and whether it is a lightweight transaction.
func (e *experiment) classify(operation string) (isDelete, isTransaction bool) {
	at := slices.IndexFunc(e.Profile.Queries, func(q profile.Query) bool { return q.Name == operation })
	if at < 0 {
		return false, operation == "insert" && e.Profile.Insert.Condition != ""
	}

	statement, _ := parse.Parse(e.Profile.Queries[at].CQL) // the nodes have prepared it
	switch s := statement.(type) {
	case *parse.Insert:
		return false, s.IfNotExists
	case *parse.Update:
		return false, s.IfExists || len(s.Conditions) > 0
	case *parse.Delete:
		return true, s.IfExists || len(s.Conditions) > 0
	}
	return false, false
}

func weightText(operation string, weight float64) string {
	return operation + "=" + strconv.FormatFloat(weight, 'f', -1, 64)
}

func (m *Measurement) isRead(operation string) bool {
	return slices.Contains(m.Operations, capacity.Operation{Name: operation, Reads: true})
}

// insertsPerPartition returns how many of a profile's inserts it takes to write a partition of so many rows.
func insertsPerPartition(insert *profile.Insert, rows float64) float64 {
	visits := 1.0
	if !insert.Visits.IsZero() {
		visits = float64(gen.Average(insert.Visits.New()))
	}
	if !insert.Select.Spec.IsZero() {
		visits /= insert.Select.Share(float64(gen.Average(insert.Select.Spec.New())))
	}
	return math.Round(max(min(visits, rows), 1))
}

// shrinkCompaction returns a table's compaction option with its sizes reduced, so that the strategy treats the sample's
// small SSTables as it does those of a real node.
func shrinkCompaction(class string, options map[string]string) string {
	switch class {
	case "LeveledCompactionStrategy":
		options["sstable_size_in_mb"] = "1"
	case "UnifiedCompactionStrategy":
		options["min_sstable_size"] = "0B"
	default:
		options["min_sstable_size"] = "0"
	}
	var entries []string
	for _, name := range slices.Sorted(maps.Keys(options)) {
		entries = append(entries, quoted(name)+": "+quoted(options[name]))
	}
	return "compaction = {" + strings.Join(entries, ", ") + "}"
}

// fill writes every row of the sample once, and returns their number. It writes as few rows at a time as the profile
// does, because that decides over how many SSTables a partition is spread, and how well its timestamps compress.
func (e *experiment) fill(ctx context.Context) (rows int64, err error) {
	e.progress("Writing %s partitions to the temporary keyspace %s", number(float64(e.partitions)), e.keyspace)
	visits := max(int64(math.RoundToEven(e.result.Visits)), 1)
	c, err := e.start(ctx, classic.Workload{Mix: "insert=1", First: 1, Last: e.partitions, Visits: visits})
	if err != nil {
		return 0, err
	}
	defer c.Close()

	for flushes := 1; ; flushes++ {
		res, _, err := c.Probe(ctx, e.flushPiece())
		if err != nil {
			return 0, err
		}
		if res.Rows == 0 {
			return rows, e.quiesce(ctx)
		}
		rows += res.Rows
		// Compactions that fell behind would merge more SSTables at once than on a real node, and rewrite less.
		if err := e.quiesce(ctx); err != nil {
			return 0, err
		}
		if flushes%(flushesPerSample/4) == 0 && flushes < flushesPerSample {
			e.progress("  %s rows", number(float64(rows)))
		}
	}
}

// flushPiece returns the writes between two flushes of the sample.
func (e *experiment) flushPiece() campaign.Probe {
	return campaign.Probe{
		InFlight:   64 * e.result.Nodes,
		Partitions: int64(math.Ceil(float64(e.partitions) * e.result.Visits / flushesPerSample)),
	}
}

// quiesce flushes the keyspace, and waits for the compactions that are due.
func (e *experiment) quiesce(ctx context.Context) error {
	if err := e.cluster.flush(ctx, e.keyspace); err != nil {
		return err
	}
	return e.cluster.awaitCompactions(ctx, e.keyspace)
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
