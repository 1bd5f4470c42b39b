package durability

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/test/history"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestFeaturesUnderFaults lets every feature meet every fault. The seed chooses some of the features in
// trial_features_test.go and some of the faults in trial_faults_test.go. One workload runs through the faults, and the
// cluster and its backup must then keep what the docs guarantee for that configuration.
func TestFeaturesUnderFaults(t *testing.T) {
	runTrials(t, max(3, 100*testenv.Soak()), "")
}

// TestFeaturesAreDeterministic checks that a seed of TestFeaturesUnderFaults produces the same trace twice.
func TestFeaturesAreDeterministic(t *testing.T) {
	sim.NeedDeterminism(t)
	testenv.NeedLong(t)
	sim.EachSeed(t, testenv.SeedList(1), func(t *testing.T, seed uint64) {
		run := func() (s *sim.Sim) {
			x := newTrial(seed, "")
			harness.Run(t, seed, x.layout, func(r *harness.Cluster) {
				s = r.Sim
				x.run(r)
			})
			return s
		}
		if first, second := run(), run(); first.Digest() != second.Digest() {
			t.Fatal(sim.TraceDifference(first.Trace(), second.Trace()))
		}
	})
}

// runTrials runs some seeds, all of which have the feature named by forced, if any.
func runTrials(t *testing.T, seeds uint64, forced string) {
	sim.EachSeed(t, testenv.SeedList(seeds), func(t *testing.T, seed uint64) {
		x := newTrial(seed, forced)
		t.Log(strings.Join(x.chosen, ", "))
		harness.Run(t, seed, x.layout, x.run)
		x.witness.checkAlerts(t)
	})
}

// trial is one seed of TestFeaturesUnderFaults.
type trial struct {
	*harness.Cluster // first the cluster under faults, then the one that restores its backup
	backups
	disaster *disaster // nil unless one has struck
	consumer *consumer // nil without a changefeed
	ddl      *ddlLoad  // nil without schema changes
	witness  *witness
	// application is nil, and outage has no fault, except in TestLiveness.
	application *application
	outage      atomic.Pointer[lastingOutage]
	outageEnded atomic.Bool // set as soon as the fault is removed, before the nodes have noticed
	normalSince sync.Map    // from a *Node to the time.Duration at which mustServe has first seen that it has joined

	seed     uint64
	forced   string
	chosen   []string // the names of the features and faults
	features []trialFeature
	faults   []faultClass
	kinds    []sim.Kind // of the chosen faults
	layout   sim.Layout

	timeline *history.Timeline
	writes   []history.Kind
	over     atomic.Bool // the load has ended
	// writeOnly is set before the first command that may lose writes. From then on clients read no registers.
	writeOnly atomic.Bool
	// mostlyWaits slows the clients down, whose requests would otherwise be most of the cost of a long wait.
	mostlyWaits atomic.Bool

	calm      bool          // no transient fault starts
	faultsEnd time.Duration // the elapsed time at which the last transient fault so far ends
	// diskStalls has, for each node, the faults that can keep it from syncing its commit log.
	diskStalls map[*sim.Node][]sim.Fault
	crashes    int
	lostDisks  bool         // a member has been destroyed
	behind     atomic.Int64 // the time.Duration by which all clocks are behind until they jump
	skews      map[*sim.Node]time.Duration
}

// option is what features and faults have in common: how a seed chooses them.
type option struct {
	name    string
	percent int // of the seeds that have what it needs
	// needs and excludes name an option that comes earlier in the tables.
	needs, excludes string
}

func (o option) isIncident() bool {
	return slices.ContainsFunc(faultClasses(), func(f faultClass) bool { return f.name == o.name && f.incident != nil })
}

func newTrial(seed uint64, forced string) *trial {
	x := &trial{seed: seed, forced: forced,
		layout: sim.Layout{Nodes: 5, Racks: 3, Settings: sim.WithSettings(harness.RoomyLog,
			"hinted_handoff_enabled", "false")},
		writes:     []history.Kind{history.Plain, history.Plain, history.Truncatable},
		diskStalls: map[*sim.Node][]sim.Fault{}, skews: map[*sim.Node]time.Duration{},
		backups: backups{unreachable: map[*sim.Node]time.Duration{}, weak: map[helenus.HostID]bool{}}}
	x.outage.Store(&lastingOutage{})
	for _, f := range features() {
		if x.choose(f.option) {
			x.features, x.writes = append(x.features, f), append(x.writes, f.writes...)
			x.layout.Settings = sim.WithSettings(x.layout.Settings, f.settings...)
		}
	}
	for _, f := range faultClasses() {
		if x.choose(f.option) {
			x.faults, x.kinds = append(x.faults, f), append(x.kinds, f.kinds...)
		}
	}
	if x.isAboutCarelessness() {
		x.layout.Nodes = 4
	}
	if x.forced == combinations {
		x.combination().adapt(&x.layout)
	}
	x.layout.Managed = x.has(managedCertificates)
	if x.forced == schemaChanges && !x.has("decommission") {
		x.layout.Nodes = 4
	}
	if x.has(smallLimits) {
		x.layout.Thresholds = sim.RandomThresholds(sim.SeededRand(seed, "thresholds"))
	}
	if x.has(liveness) { // smaller ones would fill the disks with the fixed parts of SSTables
		x.layout.Thresholds.Store.ShardBytes = shardBytes
		x.layout.Thresholds.Store.FlushPartBytes = shardBytes
	}
	if x.has(liveness) && x.outageKind().name == fullDisk {
		x.layout.Thresholds.Store.DeleteBytes = deleteShareBytes
	}
	if x.has(wrongClocks) { // they would keep such a row for up to a month
		x.writes = slices.DeleteFunc(x.writes, func(k history.Kind) bool { return k == history.ShortLived })
	}
	return x
}

func (x *trial) choose(o option) bool {
	if x.isAboutCarelessness() {
		o.percent = besideCarelessness[o.name]
	}
	possible := (o.needs == "" || x.has(o.needs)) && !x.has(o.excludes)
	if x.forced == schemaChanges {
		o.percent = besideSchemaChanges[o.name]
	}
	if x.forced == liveness {
		o.percent = percentBesideLiveness(o)
	}
	if x.forced == combinations {
		o.percent = x.combination().percentOf(o)
	}
	if x.forced == yearOfFailures {
		o.percent = percentInYear(o)
	}
	isOnlyIncident := x.forced == deathInMovement || x.forced == hardshipIncident
	if isOnlyIncident && (o.isIncident() || o.name == disasters) {
		o.percent = 0
	}
	if drawn := o.name == x.forced || x.draw(o.name, 100) < o.percent; !possible || !drawn {
		return false
	}
	x.chosen = append(x.chosen, o.name)
	return true
}

// draw returns a number below n that depends only on the seed and the name. A new entry in the tables therefore does
// not change what else a seed chooses.
func (x *trial) draw(name string, n int) int { return sim.SeededRand(x.seed, name).IntN(n) }

func (x *trial) has(name string) bool { return slices.Contains(x.chosen, name) }

func (x *trial) run(r *harness.Cluster) {
	if x.has(clocksJumpAhead) {
		x.behind.Store(int64(2 * time.Hour))
	}
	if x.letsDaysPass() {
		x.behind.Store(int64(max(gracePeriodsMax*pastGrace, livenessSpan)))
	}
	x.begin(r)
	x.suffer()
	if x.has(liveness) {
		x.endure()
	}
	if x.forced == combinations {
		x.combine()
	}
	x.finish()
	if x.has(backedUp) && (x.forced == "" || x.forced == combinations) && !x.T.Failed() {
		x.checkBackup()
	}
}

func (x *trial) letsDaysPass() bool { return x.isAboutCarelessness() || x.has(liveness) }

// begin creates the tables, and starts the features and the load.
func (x *trial) begin(r *harness.Cluster) {
	x.Cluster, x.calm = r, true
	x.SetInstantReads(true)
	x.timeline = history.NewTimeline("ks", x.now)
	x.Crashed = x.noteCrash
	tables := append(x.timeline.Tables(), "CREATE TABLE ks.empty (k int PRIMARY KEY)")
	if x.letsDaysPass() {
		for i := range tables { // time passes, so all tables can purge by the default rule
			tables[i] = strings.TrimSuffix(tables[i], " WITH gc_grace_seconds = 0")
		}
	}
	for _, n := range x.Nodes {
		x.setUp(n)
	}
	if x.has(brieflyFullDisks) { // see fillBriefly
		tables = append(tables, "ALTER TABLE ks.plain WITH memtable_flush_period_in_ms = 4000")
	}
	x.Define(tables...)
	x.insist(x.timeline.Fill)
	for _, f := range x.features {
		if f.start != nil && !x.T.Failed() {
			f.start(x)
		}
	}
	if x.has(clocksJumpAhead) && !x.T.Failed() {
		x.PurgeByRepairAlone()
	}
	x.startLoad()
}

// finish ends the faults and the load, and checks the live cluster.
func (x *trial) finish() {
	x.ddl.stop()
	x.calmDown()
	x.RunFor(archiveSeconds * time.Second)
	// A rollback can leave few writes that are certain to exist, so the load goes on until the checks have enough.
	for i := 0; i < 10 && !x.mayHaveLostAll(); i++ {
		if n, _ := x.timeline.Check(
			nil,
			history.Expectation{At: x.now(), Copies: history.OneReplica},
		); n >= requiredMin*3/2 {
			break
		}
		x.RunFor(5 * time.Second)
	}
	x.over.Store(true)
	// A TTL starts by the writer's clock and ends by the reader's.
	x.RunFor(max(archiveSeconds*time.Second, history.ShortTTL+2*skewMax+time.Second))
	x.checkFeed()
	x.checkCluster()
	x.witness.checkCleared()
	x.T.Logf("%.0f seconds, %d events, %d crashes; %s; registers %+v", x.Elapsed().Seconds(), x.Events, x.crashes,
		x.timeline, x.Registers.Counts())
}

// startLoad starts the workload. Registers are read all the time, so a wrong answer is found when it is given. The
// timeline's tables are only written, so that no read repair hides a loss.
func (x *trial) startLoad() {
	x.UseQuorums()
	x.Registers.Unrepaired = true // while data moves, a read may miss an unacknowledged write that another has seen
	x.Workload.Timeout = sim.ClientTimeout
	x.witness = newWitness(x)
	x.Workload.Key = func(a *sim.Actor, write bool) string {
		if !write && x.writeOnly.Load() {
			return "never written"
		}
		return fmt.Sprint("k", a.Rand.IntN(50))
	}
	pairs := 2
	if x.has(schemaChanges) { // which has clients of its own
		pairs = 1
	}
	for i := range pairs {
		x.client(fmt.Sprint("client", i+1), 600*time.Millisecond, x.useRegister)
		w := x.timeline.Writer(x.writes...)
		x.client(fmt.Sprint("writer", i+1), 500*time.Millisecond,
			func(a *sim.Actor, c *client.Conn, _ *sim.Node) { write(a, c, w, time.Second) })
	}
}

// useRegister reads or writes a register, and checks the result.
func (x *trial) useRegister(a *sim.Actor, c *client.Conn, n *sim.Node) {
	if n.Options.Datacenter != "dc1" { // dc2 may lose its replicas
		return
	}
	if err := x.Workload.SendRequest(a, c, n); err != nil {
		x.Errorf("%s at %s: %v", a.Name, n.Name(), err)
	}
}

// client starts an actor that sends requests to random nodes until the load ends.
func (x *trial) client(name string, pause time.Duration, send func(a *sim.Actor, c *client.Conn, n *sim.Node)) {
	r := x.Cluster
	r.Go(name, func(a *sim.Actor) {
		conns := map[*sim.Node]*client.Conn{}
		defer a.CloseAll(conns)
		for a.Pause = pause; !x.over.Load(); a.Turn() {
			a.Pause = x.slowed(pause)
			if n := r.Nodes[a.Rand.IntN(len(r.Nodes))]; n.Up() {
				if c := r.Workload.Connection(a, conns, n); c != nil {
					send(a, c, n)
				}
			}
		}
	})
}

// slowed returns the pause between a client's requests, which is longer while the trial mostly waits.
func (x *trial) slowed(pause time.Duration) time.Duration {
	switch {
	case x.mostlyWaits.Load():
		return 6 * pause
	case x.writeOnly.Load():
		return 3 * pause
	}
	return pause
}

// write sends one write. A failure says nothing about its effect; the checks fail if too few succeed.
func write(a *sim.Actor, c *client.Conn, w *history.Writer, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_ = w.Write(ctx, c, a.Rand, []helenus.Consistency{helenus.Quorum, helenus.LocalQuorum}[a.Rand.IntN(2)])
}

// burst sends count writes of each writer through one node, and waits for them.
func (x *trial) burst(n *sim.Node, count int, writers ...*history.Writer) {
	var running atomic.Int64
	for i, w := range writers {
		running.Add(1)
		x.Go(fmt.Sprintf("burst %d at %v", i, x.Elapsed()), func(a *sim.Actor) {
			defer running.Add(-1)
			conns := map[*sim.Node]*client.Conn{}
			defer a.CloseAll(conns)
			for range count {
				if c := x.Workload.Connection(a, conns, n); c != nil {
					write(a, c, w, 3*time.Second) // a write at ANY becomes a hint after two seconds
				}
				a.Turn()
			}
		})
	}
	x.RunUntil(10*time.Minute, func() bool { return running.Load() == 0 })
}

// requiredMin is how many partitions a check must have required, so that it proves something.
const requiredMin = 50

func (x *trial) mayHaveLostAll() bool { return x.disaster != nil && len(x.disaster.atRisk) > 0 }

// checkCluster checks the live data, before anything has repaired it.
func (x *trial) checkCluster() {
	if x.T.Failed() {
		return
	}
	clear(x.Conns) // their nodes may have restarted
	x.Do("reader", x.checkRegisters)
	if x.disaster != nil {
		x.Do("reader of surviving writes", x.disaster.checkSurvivors)
	}
	e := history.Expectation{At: x.now(), Copies: history.OneReplica}
	found, err := x.checkTimeline(e)
	// Hints, batches and view updates arrive eventually. A clock that is a month ahead expires them.
	if !x.has(wrongClocks) {
		e.Copies = history.OneHint
	}
	for deadline := x.Elapsed() + harness.ConvergenceMax; err == nil && !x.T.Failed(); {
		if _, err = x.timeline.Check(found, e); err == nil && !x.has(wrongClocks) {
			err = x.timeline.CheckBatches(found, e)
		}
		if err == nil {
			err = x.checkDerived(found)
		}
		if err == nil || x.Elapsed() > deadline {
			break
		}
		x.RunFor(10 * time.Second)
		found, err = x.checkTimeline(history.Expectation{At: e.At, Copies: history.OneReplica})
	}
	if err != nil {
		x.Errorf("in the live cluster, %v", err)
	}
	if !x.T.Failed() {
		x.VerifyOwnership("ks")
	}
	x.AwaitEmptyQueues(drainMax)
	x.checkRefuted(e)
}

// checkRefuted checks that a repair, which finishes all open rounds, brings no write that was reported absent.
func (x *trial) checkRefuted(e history.Expectation) {
	if x.T.Failed() || x.timeline.Refuted() == 0 {
		return
	}
	x.T.Logf("%d lightweight transactions were reported absent", x.timeline.Refuted())
	for _, n := range x.Nodes {
		x.RunJob(n, "/repair", `{"keyspace": "ks", "tables": ["plain"], "primary": true}`, "")
	}
	if _, err := x.checkTimeline(e); err != nil {
		x.Errorf("after a repair, %v", err)
	}
}

// drainMax is how long the queues may take to drain once the faults and the load have ended.
const drainMax = 2 * time.Minute

func (x *trial) checkRegisters(a *sim.Actor) error {
	c, err := x.Conn(context.Background(), a, x.nodesIn("dc1")[0])
	if err != nil {
		return err
	}
	for _, key := range x.Registers.Keys() {
		for _, l := range x.disaster.guaranteedLevels(key) {
			read := x.Registers.Read(key, sim.Level{Consistency: l, Datacenter: "dc1"})
			number, err := sim.ReadRegister(context.Background(), c, "ks.r", key, l)
			if err == nil {
				err = read.Ended(number)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// checkTimeline reads the timeline's tables from all replicas, and checks them.
func (x *trial) checkTimeline(e history.Expectation) (found map[history.Place]history.Value, err error) {
	x.Do("reader", func(a *sim.Actor) error {
		c, err := x.Conn(context.Background(), a, x.Nodes[0])
		if err == nil {
			found, err = x.timeline.Read(context.Background(), c, helenus.All)
		}
		return err
	})
	required, err := x.timeline.Check(found, e)
	if err == nil && required < requiredMin && !x.mayHaveLostAll() {
		err = fmt.Errorf("only %d partitions had to exist", required)
	}
	return found, err
}

// checkDerived runs the checks of the features, given the rows of the timeline's tables.
func (x *trial) checkDerived(found map[history.Place]history.Value) (err error) {
	for _, f := range x.features {
		if f.check != nil && err == nil {
			err = f.check(x, found)
		}
	}
	return err
}

// now returns the time that a correct clock would show.
func (x *trial) now() time.Time { return time.Now().Add(-time.Duration(x.behind.Load())) }

// setUp gives a new machine its clock, and the size of its disk.
func (x *trial) setUp(n *sim.Node) {
	x.setClock(n)
	if x.has(liveness) {
		n.Disk().SetCapacity(diskBytes)
	}
}

func (x *trial) setClocks() {
	for _, n := range x.Nodes {
		x.setClock(n)
	}
}

const skewMax = 1400 * time.Millisecond // too little for the nodes to correct it

func (x *trial) setClock(n *sim.Node) {
	if _, ok := x.skews[n]; !ok && x.has(skewedClocks) {
		switch {
		case x.draw("one slow clock", 2) > 0:
			x.skews[n] = time.Duration(x.Rand().Int64N(int64(2*skewMax))) - skewMax
		case len(x.skews) == 0: // a restore is most likely to have an effect on this node without its cause
			x.skews[n] = time.Millisecond - skewMax
		default:
			x.skews[n] = skewMax - time.Millisecond
		}
	}
	n.SetSkew(x.skews[n] - time.Duration(x.behind.Load()))
}

func (x *trial) anyNode() *sim.Node { return x.anyOf(x.Nodes) }

func (x *trial) anyOf(nodes []*sim.Node) *sim.Node { return nodes[x.Rand().IntN(len(nodes))] }

func (x *trial) nodesIn(dc helenus.Datacenter) []*sim.Node {
	return slices.DeleteFunc(slices.Clone(x.Nodes), func(n *sim.Node) bool { return n.Options.Datacenter != dc })
}

func (x *trial) upTo(d time.Duration) time.Duration { return sim.UpTo(d)(x.Rand()) }

// retry repeats a step, once a second, until it succeeds.
func (x *trial) retry(what string, step func() error) {
	err := step()
	for i := 0; i < 60 && err != nil && !x.T.Failed(); i++ {
		x.RunFor(time.Second)
		err = step()
	}
	if err != nil {
		x.Errorf("%s keeps failing: %v", what, err)
	}
}

// insist repeats a request on random nodes until it succeeds.
func (x *trial) insist(request func(context.Context, *client.Conn) error) {
	x.retry("a request", func() (err error) {
		n := x.anyNode()
		x.Do("operator", func(a *sim.Actor) error {
			ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
			defer cancel()
			var c *client.Conn
			if c, err = a.Connect(ctx, n); err == nil {
				err = errors.Join(request(ctx, c), c.Close())
			}
			return nil
		})
		return err
	})
}

// addNode starts a new node. Unlike AddNodeIn, it works under faults.
func (x *trial) addNode(dc helenus.Datacenter) *sim.Node { return x.enroll(x.NewNodeIn(dc), "") }

func (x *trial) addReplacement(lost *sim.Node) *sim.Node {
	return x.enroll(x.NewReplacement(lost, false), lost.Options.Address)
}

func (x *trial) enroll(n *sim.Node, replaces string) *sim.Node {
	x.setUp(n)
	if x.has(managedCertificates) {
		x.retry("the join of "+n.Name(), func() error {
			token := harness.TryAdmin[report.JoinToken](x.Cluster, x.anyNode(), "/join-tokens",
				`{"uses": 1, "ttl_seconds": 600}`)
			if token.Token == "" {
				return errors.New("no join token")
			}
			return x.Join(n, token, replaces)
		})
	}
	x.Restart(n)
	x.Nodes = append(slices.Clone(x.Nodes), n)
	return n
}
