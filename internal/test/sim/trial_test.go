package sim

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
	needDeterminism(t)
	testenv.NeedLong(t)
	eachSeed(t, testenv.SeedList(1), func(t *testing.T, seed uint64) {
		run := func() (s *Sim) {
			x := newTrial(seed, "")
			inCluster(t, seed, x.layout, func(r *testCluster) {
				s = r.Sim
				x.run(r)
			})
			return s
		}
		if first, second := run(), run(); first.Digest() != second.Digest() {
			t.Fatal(difference(first.Trace(), second.Trace()))
		}
	})
}

// runTrials runs some seeds, all of which have the feature named by forced, if any.
func runTrials(t *testing.T, seeds uint64, forced string) {
	eachSeed(t, testenv.SeedList(seeds), func(t *testing.T, seed uint64) {
		x := newTrial(seed, forced)
		t.Log(strings.Join(x.chosen, ", "))
		inCluster(t, seed, x.layout, x.run)
		x.witness.checkAlerts(t)
	})
}

// trial is one seed of TestFeaturesUnderFaults.
type trial struct {
	*testCluster // first the cluster under faults, then the one that restores its backup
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
	kinds    []Kind // of the chosen faults
	layout   Layout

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
	diskStalls map[*Node][]Fault
	crashes    int
	lostDisks  bool         // a member has been destroyed
	behind     atomic.Int64 // the time.Duration by which all clocks are behind until they jump
	skews      map[*Node]time.Duration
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
	x := &trial{seed: seed, forced: forced, layout: Layout{Nodes: 5, Racks: 3, Settings: withSettings(roomyLog,
		"hinted_handoff_enabled", "false")},
		writes:     []history.Kind{history.Plain, history.Plain, history.Truncatable},
		diskStalls: map[*Node][]Fault{}, skews: map[*Node]time.Duration{},
		backups: backups{unreachable: map[*Node]time.Duration{}, weak: map[helenus.HostID]bool{}}}
	x.outage.Store(&lastingOutage{})
	for _, f := range features() {
		if x.choose(f.option) {
			x.features, x.writes = append(x.features, f), append(x.writes, f.writes...)
			x.layout.Settings = withSettings(x.layout.Settings, f.settings...)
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
		x.layout.Thresholds = RandomThresholds((&Sim{seed: seed}).newRand("thresholds"))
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

// roomyLog replaces the tiny default, which makes a node flush all the time and takes most of a test's time.
var roomyLog = map[string]string{"commitlog_segment_size": "128KiB", "commitlog_total_space": "2MiB"}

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
func (x *trial) draw(name string, n int) int { return (&Sim{seed: x.seed}).newRand(name).IntN(n) }

func (x *trial) has(name string) bool { return slices.Contains(x.chosen, name) }

func (x *trial) run(r *testCluster) {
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
	if x.has(backedUp) && (x.forced == "" || x.forced == combinations) && !x.t.Failed() {
		x.checkBackup()
	}
}

func (x *trial) letsDaysPass() bool { return x.isAboutCarelessness() || x.has(liveness) }

// begin creates the tables, and starts the features and the load.
func (x *trial) begin(r *testCluster) {
	x.testCluster, x.calm = r, true
	x.instantReads.Store(true)
	x.timeline = history.NewTimeline("ks", x.now)
	x.Crashed = x.noteCrash
	tables := append(x.timeline.Tables(), "CREATE TABLE ks.empty (k int PRIMARY KEY)")
	if x.letsDaysPass() {
		for i := range tables { // time passes, so all tables can purge by the default rule
			tables[i] = strings.TrimSuffix(tables[i], " WITH gc_grace_seconds = 0")
		}
	}
	for _, n := range x.nodes {
		x.setUp(n)
	}
	if x.has(brieflyFullDisks) { // see fillBriefly
		tables = append(tables, "ALTER TABLE ks.plain WITH memtable_flush_period_in_ms = 4000")
	}
	x.define(tables...)
	x.insist(x.timeline.Fill)
	for _, f := range x.features {
		if f.start != nil && !x.t.Failed() {
			f.start(x)
		}
	}
	if x.has(clocksJumpAhead) && !x.t.Failed() {
		x.purgeByRepairAlone()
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
	x.t.Logf("%.0f seconds, %d events, %d crashes; %s; registers %+v", x.Elapsed().Seconds(), x.Events, x.crashes,
		x.timeline, x.regs.Counts())
}

// startLoad starts the workload. Registers are read all the time, so a wrong answer is found when it is given. The
// timeline's tables are only written, so that no read repair hides a loss.
func (x *trial) startLoad() {
	x.quorums()
	x.regs.Unrepaired = true // while data moves, a read may miss an unacknowledged write that another has seen
	x.load.Timeout = clientTimeout
	x.witness = newWitness(x)
	x.load.Key = func(a *Actor, write bool) string {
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
			func(a *Actor, c *client.Conn, _ *Node) { write(a, c, w, time.Second) })
	}
}

// useRegister reads or writes a register, and checks the result.
func (x *trial) useRegister(a *Actor, c *client.Conn, n *Node) {
	if n.options.Datacenter != "dc1" { // dc2 may lose its replicas
		return
	}
	if err := x.load.request(a, c, n); err != nil {
		x.Errorf("%s at %s: %v", a.Name, n.name, err)
	}
}

// client starts an actor that sends requests to random nodes until the load ends.
func (x *trial) client(name string, pause time.Duration, send func(a *Actor, c *client.Conn, n *Node)) {
	r := x.testCluster
	r.Go(name, func(a *Actor) {
		conns := map[*Node]*client.Conn{}
		defer a.closeAll(conns)
		for a.Pause = pause; !x.over.Load(); a.Turn() {
			a.Pause = x.slowed(pause)
			if n := r.nodes[a.Rand.IntN(len(r.nodes))]; n.Up() {
				if c := r.load.connection(a, conns, n); c != nil {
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
func write(a *Actor, c *client.Conn, w *history.Writer, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_ = w.Write(ctx, c, a.Rand, []helenus.Consistency{helenus.Quorum, helenus.LocalQuorum}[a.Rand.IntN(2)])
}

// burst sends count writes of each writer through one node, and waits for them.
func (x *trial) burst(n *Node, count int, writers ...*history.Writer) {
	var running atomic.Int64
	for i, w := range writers {
		running.Add(1)
		x.Go(fmt.Sprintf("burst %d at %v", i, x.Elapsed()), func(a *Actor) {
			defer running.Add(-1)
			conns := map[*Node]*client.Conn{}
			defer a.closeAll(conns)
			for range count {
				if c := x.load.connection(a, conns, n); c != nil {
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
	if x.t.Failed() {
		return
	}
	clear(x.conns) // their nodes may have restarted
	x.do("reader", x.checkRegisters)
	if x.disaster != nil {
		x.do("reader of surviving writes", x.disaster.checkSurvivors)
	}
	e := history.Expectation{At: x.now(), Copies: history.OneReplica}
	found, err := x.checkTimeline(e)
	// Hints, batches and view updates arrive eventually. A clock that is a month ahead expires them.
	if !x.has(wrongClocks) {
		e.Copies = history.OneHint
	}
	for deadline := x.Elapsed() + convergenceMax; err == nil && !x.t.Failed(); {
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
	if !x.t.Failed() {
		x.verifyOwnership("ks")
	}
	x.awaitEmptyQueues(drainMax)
	x.checkRefuted(e)
}

// checkRefuted checks that a repair, which finishes all open rounds, brings no write that was reported absent.
func (x *trial) checkRefuted(e history.Expectation) {
	if x.t.Failed() || x.timeline.Refuted() == 0 {
		return
	}
	x.t.Logf("%d lightweight transactions were reported absent", x.timeline.Refuted())
	for _, n := range x.nodes {
		x.runJob(n, "/repair", `{"keyspace": "ks", "tables": ["plain"], "primary": true}`, "")
	}
	if _, err := x.checkTimeline(e); err != nil {
		x.Errorf("after a repair, %v", err)
	}
}

// drainMax is how long the queues may take to drain once the faults and the load have ended.
const drainMax = 2 * time.Minute

func (x *trial) checkRegisters(a *Actor) error {
	c, err := x.conn(context.Background(), a, x.nodesIn("dc1")[0])
	if err != nil {
		return err
	}
	for _, key := range x.regs.Keys() {
		for _, l := range x.disaster.guaranteedLevels(key) {
			read := x.regs.Read(key, Level{l, "dc1"})
			number, err := ReadRegister(context.Background(), c, "ks.r", key, l)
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
	x.do("reader", func(a *Actor) error {
		c, err := x.conn(context.Background(), a, x.nodes[0])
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
func (x *trial) setUp(n *Node) {
	x.setClock(n)
	if x.has(liveness) {
		n.disk.SetCapacity(diskBytes)
	}
}

func (x *trial) setClocks() {
	for _, n := range x.nodes {
		x.setClock(n)
	}
}

const skewMax = 1400 * time.Millisecond // too little for the nodes to correct it

func (x *trial) setClock(n *Node) {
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

func (x *trial) anyNode() *Node { return x.anyOf(x.nodes) }

func (x *trial) anyOf(nodes []*Node) *Node { return nodes[x.Rand().IntN(len(nodes))] }

func (x *trial) nodesIn(dc helenus.Datacenter) []*Node {
	return slices.DeleteFunc(slices.Clone(x.nodes), func(n *Node) bool { return n.options.Datacenter != dc })
}

func (x *trial) upTo(d time.Duration) time.Duration { return upTo(d)(x.Rand()) }

// retry repeats a step, once a second, until it succeeds.
func (x *trial) retry(what string, step func() error) {
	err := step()
	for i := 0; i < 60 && err != nil && !x.t.Failed(); i++ {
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
		x.do("operator", func(a *Actor) error {
			ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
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

// addNode starts a new node. Unlike addIn, it works under faults.
func (x *trial) addNode(dc helenus.Datacenter) *Node { return x.enroll(x.newNodeIn(dc), "") }

func (x *trial) addReplacement(lost *Node) *Node {
	return x.enroll(x.newReplacement(lost, false), lost.options.Address)
}

func (x *trial) enroll(n *Node, replaces string) *Node {
	x.setUp(n)
	if x.has(managedCertificates) {
		x.retry("the join of "+n.name, func() error {
			token := tryAdmin[report.JoinToken](x.testCluster, x.anyNode(), "/join-tokens",
				`{"uses": 1, "ttl_seconds": 600}`)
			if token.Token == "" {
				return errors.New("no join token")
			}
			return x.join(n, token, replaces)
		})
	}
	x.Restart(n)
	x.nodes = append(slices.Clone(x.nodes), n)
	return n
}
