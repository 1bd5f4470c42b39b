package durability

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/ctl"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/pause"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestSteadyState overwrites, deletes and expires data for 40 days on disks that are 70% needed data, and checks that
// the costs stay within fixed multiples of that data. docs/design/simulation.md describes the workload, and
// steady_report_test.go has the bounds.
func TestSteadyState(t *testing.T) {
	testenv.NeedLong(t)
	defer debug.SetGCPercent(debug.SetGCPercent(100)) // the backup grows to several gigabytes

	sim.EachSeed(t, testenv.SeedList(1), func(t *testing.T, seed uint64) {
		runSteadyState(t, seed, fullSteadyScale(40))
	})
}

// TestSteadyStateWithOutage has a fourth member, which is no replica, down from day 12 to day 19. No repair releases
// tombstones meanwhile. The bounds stay the same, and the report shows how much more data is needed.
func TestSteadyStateWithOutage(t *testing.T) {
	testenv.NeedSoak(t)
	defer debug.SetGCPercent(debug.SetGCPercent(100))

	scale := fullSteadyScale(28)
	scale.outageFrom = 12 * stepsPerDay
	scale.outageUntil = 19 * stepsPerDay
	runSteadyState(t, testenv.Seed(0), scale)
}

func fullSteadyScale(days int) steadyScale {
	return steadyScale{
		steps:             days * stepsPerDay,
		stepTime:          65 * time.Second,
		shardBytes:        256 << 10,
		overwrittenRows:   31_000,
		overwritesPerStep: 930,
		jobsPerStep:       1000,
	}
}

// TestSteadyStateShort has the same tables and fill. It ends before any tombstone can be purged, but the disks would be
// full by then if the nodes reclaimed no garbage.
func TestSteadyStateShort(t *testing.T) {
	testenv.Slow(t)
	defer debug.SetGCPercent(debug.SetGCPercent(400))

	runSteadyState(t, testenv.Seed(0), smallSteadyScale(10))
}

func smallSteadyScale(steps int) steadyScale {
	return steadyScale{
		steps:             steps,
		stepTime:          25 * time.Second,
		shardBytes:        128 << 10,
		overwrittenRows:   14_000,
		overwritesPerStep: 420,
		jobsPerStep:       100,
	}
}

// steadyScale is the size of a run.
type steadyScale struct {
	steps             int
	stepTime          time.Duration // the part of a step that is simulated; the clocks jump over the rest
	shardBytes        int64
	overwrittenRows   int
	overwritesPerStep int
	jobsPerStep       int
	// A member that is no replica is down between these steps, unless both are 0.
	outageFrom, outageUntil int
}

const (
	stepsPerDay   = 4
	stepClockTime = harness.Day / stepsPerDay
	// stepLoadTime is the virtual time over which the writes of a step are spread.
	stepLoadTime = 10 * time.Second

	neededPercent = 70
	diskShardsMin = 200
)

// layout scales the sizes of a node down with its disk.
func (s steadyScale) layout() sim.Layout {
	l := sim.Layout{Nodes: 3}
	l.Thresholds.Store.ShardBytes = s.shardBytes
	l.Settings = sim.WithSettings(s.settings(nil), "tombstone_warn_threshold", fmt.Sprint(s.jobsPerStep))
	return l
}

// settings adds the scaled sizes to some settings.
func (s steadyScale) settings(others map[string]string) map[string]string {
	kibibytes := func(bytes int64) string { return fmt.Sprint(bytes>>10, "KiB") }

	return sim.WithSettings(others,
		"commitlog_segment_size", kibibytes(s.shardBytes),
		"commitlog_total_space", kibibytes(6*s.shardBytes),
		"memtable_heap_space", kibibytes(64*s.shardBytes),
		"file_cache_size", kibibytes(32*s.shardBytes),
		"memory_limit", "256MiB",
		"batch_size_warn_threshold", "64KiB")
}

// steadyRun is the workload and the record of one seed of TestSteadyState or TestYear.
type steadyRun struct {
	*harness.Cluster
	model  *steadyModel
	stock  *stock // nil except in TestYear
	record steadyRecord
	// diskBytes has the size of each disk; see growDisks.
	diskBytes      map[*sim.Node]int64
	sizedDiskRatio float64 // see sizedDiskRatio
}

func newSteadyRun(r *harness.Cluster, model *steadyModel) *steadyRun {
	return &steadyRun{Cluster: r, model: model, diskBytes: map[*sim.Node]int64{}}
}

func runSteadyState(t *testing.T, seed uint64, scale steadyScale) {
	sizes := measureRowSizes(t, seed, scale)
	if t.Failed() {
		return
	}

	sized := sizedDiskRatio(t)
	harness.Run(t, seed, scale.layout(), func(r *harness.Cluster) {
		s := newSteadyRun(r, newSteadyModel(seed, scale, sizes))
		s.sizedDiskRatio = sized
		var bystander *sim.Node
		if scale.outageUntil > 0 {
			bystander = addBystander(r)
		}
		s.begin(slices.Concat(spaceQuantities(), readQuantities(), healthyClusterQuantities()))
		s.Operate(s.Nodes[0], "/backup/enable", harness.JSON(report.BackupChange{URL: new(backupURL)}))

		for step := 0; step < scale.steps && !r.T.Failed(); step++ {
			skew := time.Duration(step) * (stepClockTime - scale.stepTime)
			s.SetClocks(skew)
			if bystander != nil {
				s.stepBystander(bystander, step, skew)
			}
			s.runStep(step)
		}

		s.checkReplicas()
		t.Logf("seed %d, %s", seed, s.record.conclude(s))
		if bystander != nil {
			r.Nodes = append(r.Nodes, bystander)
		}
		loseWithoutChecks(r)
	})
}

// addBystander adds a member in a datacenter without replicas. It is left out of r.nodes, so it gets no requests.
func addBystander(r *harness.Cluster) *sim.Node {
	replicas := slices.Clone(r.Nodes)
	bystander := r.AddNodeIn("dc2")
	r.AwaitStable(time.Minute)
	r.Nodes = replicas
	return bystander
}

// stepBystander sets the clock of the bystander, and begins or ends its outage.
func (s *steadyRun) stepBystander(n *sim.Node, step int, skew time.Duration) {
	n.SetSkew(skew)
	switch step {
	case s.model.scale.outageFrom:
		s.Kill(n)
	case s.model.scale.outageUntil:
		s.Restart(n)
	}
}

// sizedDiskRatio returns the disk space that ctl size proposes per byte of a table that is overwritten.
func sizedDiskRatio(t *testing.T) float64 {
	const line = "size ../../../../stress/sizing/testdata/v3.json --data 1TiB --rate 15k --type r8g.2xlarge -o json"
	var out, progress bytes.Buffer
	ctl.Run(t.Context(), ctl.Env{Args: strings.Fields(line), Out: &out, Err: &progress})

	var result struct {
		Answers []struct {
			DataBytes float64 `json:"data_bytes_per_node"`
			Disk      struct {
				GiB float64 `json:"size_gib"`
			}
		}
	}
	if err := json.Unmarshal(out.Bytes(), &result); err != nil || len(result.Answers) == 0 {
		t.Fatalf("ctl %s: %v\n%s", line, err, &progress)
	}
	return result.Answers[0].Disk.GiB * (1 << 30) / result.Answers[0].DataBytes
}

// loseWithoutChecks destroys all nodes, which skips the checks and the repair at the end of harness.Run.
func loseWithoutChecks(r *harness.Cluster) {
	for _, n := range r.Nodes {
		r.Lose(n)
	}
}

// begin creates the tables, and writes their first rows.
func (s *steadyRun) begin(quantities []steadyQuantity) {
	s.SetInstantReads(true)
	s.Define(steadySchema(s.model.scale)...)
	writeAll(s.Cluster, s.model.firstWrites(s.now()))
	s.FlushAll()

	// A few flushes hold the whole table, unlike on a real node. A major compaction divides it into shards.
	for _, n := range s.Nodes {
		s.MustCtl(n, "compact ks overwritten")
	}
	s.checkCalibration("overwritten")

	s.record.begin(s, quantities)
}

// checkCalibration compares the model with a large table while that has no garbage. If the model were far off, the
// disks would not be as full as the test claims.
func (s *steadyRun) checkCalibration(table string) {
	n := s.Nodes[0]
	modeled := s.neededOn(n, s.model.needed(n.State(), s.now()))[table]
	actual := filesOf(n, table).bytes
	if max(modeled-actual, actual-modeled) > actual/25 {
		s.Errorf("%s has %d bytes without garbage, but %d in the model", table, actual, modeled)
	}
}

func (s *steadyRun) now() time.Time { return s.Nodes[0].Now() }

// runStep follows a jump of the clocks. It runs the load, flushes, and leaves the rest of the step to the nodes. It
// never waits for a compaction or a repair.
func (s *steadyRun) runStep(step int) {
	ends := s.Elapsed() + s.model.scale.stepTime
	s.RunFor(2 * time.Second) // a node that sees its clock jump first briefly takes its timestamps from the others

	writes := s.model.stepWrites(step, s.now())
	needed := s.model.needed(s.Nodes[0].State(), s.now())
	s.growDisks(needed)

	writeAtRate(s.Cluster, writes)
	s.checkQueries()
	s.measureReads(step)
	s.FlushAll()
	s.RunFor(ends - s.Elapsed())

	if !s.T.Failed() {
		s.record.endStep(s, step, needed)
	}
}

// growDisks sizes each disk so that the most data that it has ever needed fills neededPercent of it. The finished jobs
// and the snapshots of TRUNCATE accumulate, so disks of a fixed size would be that full only on the last day.
func (s *steadyRun) growDisks(needed tableBytes) {
	for _, n := range s.Nodes {
		neededBytes := s.neededOn(n, needed).total() + unmodeledBytes(n)
		s.setDiskBytes(n, max(s.diskBytes[n], neededBytes*100/neededPercent))
	}
}

func (s *steadyRun) setDiskBytes(n *sim.Node, bytes int64) {
	if shards := bytes / s.model.scale.shardBytes; shards < diskShardsMin {
		s.Errorf("the disk of %s holds only %d shards", n.Name(), shards)
	}

	s.diskBytes[n] = bytes
	n.Disk().SetCapacity(bytes)
}

// neededOn returns a node's part of what a replica of all ranges would need.
func (s *steadyRun) neededOn(n *sim.Node, whole tableBytes) tableBytes {
	needed := s.partOn(n, whole)
	if s.stock != nil {
		needed[stockTable] = s.model.bytesOf(stockTable, s.stock.rowsOn(n), 0)
	}
	return needed
}

// partOn returns the part of each table that a node replicates. That is exact for the table overwritten, whose share
// stands in for those of the other tables with many partitions.
func (s *steadyRun) partOn(n *sim.Node, whole tableBytes) tableBytes {
	replicated := int64(replicatedKeys(n, s.model.scale.overwrittenRows))

	part := tableBytes{}
	for table, bytes := range whole {
		part[table] = bytes * replicated / int64(s.model.scale.overwrittenRows)
	}

	// These tables have all their rows, or nearly all, in one or two partitions.
	for table, keys := range map[string][][]byte{"queue": {{0, 0, 0, 0}}, jobsView: {[]byte("open"), []byte("done")}} {
		part[table] = 0
		if slices.ContainsFunc(keys, func(key []byte) bool { return replicates(n, key) }) {
			part[table] = whole[table]
		}
	}
	return part
}

// replicatedKeys returns how many of the integer keys below count a node replicates.
func replicatedKeys(n *sim.Node, count int) (replicated int) {
	for k := range count {
		if replicates(n, keyValues(k)[0].Bytes) {
			replicated++
		}
	}
	return replicated
}

// replicates reports whether a node is a replica of a partition key in the keyspace ks.
func replicates(n *sim.Node, key []byte) bool {
	s := n.State()
	return s.Placement("ks").Replicates(n.HostID(), s.Partitioner.Token(key))
}

// steadyWrite is a statement with the values of some rows.
type steadyWrite struct {
	statement string
	rows      [][]proto.Value
	// separate sends a request for each row, all at once, instead of one unlogged batch.
	separate bool
}

// writeAll runs writes one after the other. All must succeed.
func writeAll(r *harness.Cluster, writes []steadyWrite) {
	r.Do("writer", func(a *sim.Actor) error { return writeAs(r, a, writes, 0) })
}

// writeAtRate spreads writes over stepLoadTime. The test fails if the cluster does not keep up.
func writeAtRate(r *harness.Cluster, writes []steadyWrite) {
	var done atomic.Bool
	r.Go(fmt.Sprint("writer at ", r.Elapsed()), func(a *sim.Actor) {
		if err := writeAs(r, a, writes, stepLoadTime/time.Duration(len(writes))); err != nil {
			r.Errorf("a write has failed: %v", err)
		}
		done.Store(true)
	})

	if !r.RunUntil(stepLoadTime+time.Second, done.Load) && !r.T.Failed() {
		r.Errorf("the writes of a step were not acknowledged within %v", stepLoadTime+time.Second)
	}
}

// writeAs sends a write every interval, or as soon as the previous one has ended, through one of the nodes.
func writeAs(r *harness.Cluster, a *sim.Actor, writes []steadyWrite, interval time.Duration) error {
	ctx := context.Background()
	n := harness.Pick(a.Rand, r.Nodes...)
	conn, err := client.Connect(ctx, n.Address(), n.ClientConfig(r.Network().Host("client")))
	if err != nil {
		return err
	}
	defer conn.Close()

	began := r.Elapsed()
	prepared := map[string]*client.Prepared{}
	for i, w := range writes {
		pause.For(ctx, began+time.Duration(i)*interval-r.Elapsed())
		a.Turn()

		if prepared[w.statement] == nil {
			if prepared[w.statement], err = conn.Prepare(ctx, w.statement, ""); err != nil {
				return fmt.Errorf("prepare %s: %w", w.statement, err)
			}
		}
		if err := doAll(conn, w.requests(conn, prepared[w.statement])); err != nil {
			return fmt.Errorf("%s: %w", w.statement, err)
		}
	}
	return nil
}

func (w steadyWrite) requests(conn *client.Conn, p *client.Prepared) (requests []*proto.Request) {
	for _, values := range w.rows {
		req := conn.ExecuteRequest(p, values...)
		req.Params.Consistency = helenus.Quorum
		requests = append(requests, req)
	}
	if w.separate {
		return requests
	}

	batch := &proto.Request{Header: requests[0].Header, BatchType: proto.BatchUnlogged}
	batch.Op = proto.OpBatch
	batch.Params.Consistency = helenus.Quorum
	for _, values := range w.rows {
		batch.Batch = append(batch.Batch, proto.BatchItem{ID: p.ID, Values: values})
	}
	return []*proto.Request{batch}
}

// doAll sends requests at once, and returns the first error. They share their syncs and packets, which makes them much
// cheaper to simulate.
func doAll(conn *client.Conn, requests []*proto.Request) error {
	results := make(chan error, len(requests))
	for _, req := range requests {
		call := &client.Call{Request: req, Done: func(c *client.Call) { results <- c.Err }}
		if err := conn.Go(call); err != nil {
			return err
		}
	}

	for range requests {
		if err := <-results; err != nil {
			return err
		}
	}
	return nil
}

// checkQueries runs the reads of a step.
func (s *steadyRun) checkQueries() {
	n := harness.Pick(s.Rand(), s.Nodes...)
	s.Want(n, helenus.Quorum, "SELECT k FROM ks.queue WHERE q = 0 LIMIT 1", fmt.Sprint(s.model.queueHead))

	open := harness.SortLines(s.model.openJobLines())
	got, err := s.Query(n, helenus.Quorum, "SELECT k FROM ks.jobs WHERE state = 'open'")
	if !s.T.Failed() && (err != nil || harness.SortLines(got) != open) {
		s.Errorf("the index finds the open jobs %q, %v; want %q", got, err, open)
	}

	// A view is updated asynchronously, so its rows are compared only at the end.
	_, err = s.Query(n, helenus.Quorum, "SELECT k FROM ks.jobs_by_state WHERE state = 'open'")
	if isTombstoneFailure(err) {
		s.record.failedViewQueries++
	} else if err != nil {
		s.Errorf("query the view: %v", err)
	}
}

func isTombstoneFailure(err error) bool {
	return err != nil && strings.Contains(strings.ToLower(err.Error()), "tombstones")
}

// checkReplicas compares what each replica has with the model. The nodes are cut off from each other, so that no other
// replica can answer for them.
func (s *steadyRun) checkReplicas() {
	if s.T.Failed() {
		return
	}
	for _, n := range s.Nodes {
		s.CutOff(n, true)
	}
	s.RunFor(harness.ConvictionTime)

	for _, n := range s.Nodes {
		s.checkTables(n, helenus.One)
	}
}

// checkTables compares the rows of all tables with the model.
func (s *steadyRun) checkTables(n *sim.Node, level helenus.Consistency) {
	for _, t := range s.model.tables() {
		s.checkRows(n, level, "SELECT k, v FROM ks."+t.name, t.liveRows(s.now()))
	}
	s.checkRows(n, level, "SELECT k, state FROM ks.jobs", s.model.jobRows())
	s.checkRows(n, level, "SELECT k, state FROM ks.jobs_by_state", s.model.jobRows())
}

// checkRows fails the test unless a query for keys and values returns exactly the wanted rows. It empties want.
func (s *steadyRun) checkRows(n *sim.Node, level helenus.Consistency, query string, want map[int][]byte) {
	s.Do("reader", func(a *sim.Actor) error {
		ctx := context.Background()
		conn, err := s.Conn(ctx, a, n)
		if err != nil {
			return err
		}

		req := conn.QueryRequest(query)
		req.Params.Consistency = level
		req.Params.PageSize = 1000
		req.Params.Flags |= proto.ParamPageSize
		for cells, err := range conn.Rows(ctx, req) {
			if err != nil {
				return fmt.Errorf("%s on %s: %w", query, n.Name(), err)
			}

			k := int(sim.DecodeBigint(cells[0]))
			value, ok := want[k]
			if !ok {
				return fmt.Errorf("%s on %s returns row %d, which is deleted or has expired", query, n.Name(), k)
			}
			if !slices.Equal(cells[1], value) {
				return fmt.Errorf("%s on %s returns a wrong value for row %d", query, n.Name(), k)
			}
			delete(want, k)
		}

		if len(want) > 0 {
			return fmt.Errorf("%s on %s misses %d rows", query, n.Name(), len(want))
		}
		return nil
	})
}
