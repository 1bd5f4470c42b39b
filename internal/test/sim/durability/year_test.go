package durability

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// TestYear takes twelve nodes in two datacenters through the failures of a year, with the workload and the checks of
// TestLiveness and of TestSteadyState. The operator only supplies machines and starts planned work, so the test fails
// if the cluster needs a rescue. docs/design/simulation.md describes the year.
func TestYear(t *testing.T) {
	testenv.NeedSoak(t)
	defer debug.SetGCPercent(debug.SetGCPercent(100)) // the disks and the backup take gigabytes
	sim.EachSeed(t, testenv.SeedList(3), func(t *testing.T, seed uint64) {
		sizes := measureRowSizes(t, seed, yearScale)
		sizes.live[stockTable] = sizes.live["overwritten"] - largeValueBytes + stockRowBytes

		y := newYear(seed, sizes)
		harness.Run(t, seed, y.layout, y.run)
		y.witness.checkAlerts(t)
	})
}

// yearScale is the size of the tables of TestSteadyState in TestYear. A step follows each jump of the clocks. There are
// fewer steps than in that test, so each overwrites more rows, and the table is written over as often.
var yearScale = steadyScale{
	stepTime:          65 * time.Second,
	shardBytes:        192 << 10,
	overwrittenRows:   18_000,
	overwritesPerStep: 2400,
	jobsPerStep:       100,
}

const yearOfFailures = "year of failures"

// percentInYear returns whether TestYear has a feature. Its faults follow a calendar, and its backup the defaults.
func percentInYear(o option) int {
	if slices.Contains([]string{twoDatacenters, managedCertificates, "hints", "counters", "batches", transactions,
		changefeed, liveness, skewedClocks}, o.name) {
		return 100
	}
	return 0
}

const (
	months = 12
	// jumpsPerMonth keeps a jump of the clocks below half of a certificate's lifetime, after which it is renewed.
	jumpsPerMonth     = 3
	badBlocksPerMonth = 2
	// healingMax is how long the cluster may take to heal, before it counts as needing a rescue.
	healingMax = 15 * time.Minute
)

// year is one seed of TestYear.
type year struct {
	*trial
	stock  *stock
	model  *steadyModel
	steady *steadyRun
	steps  int // of the steady workload, so far
	// extra has the nodes of the expansion, until they leave again.
	extra []*sim.Node
	// slow is the node that may be reported as slow, if any, and unreadable the one whose reads of SSTables fail. Both
	// may refuse writes: the first reclaims garbage more slowly than it arrives, and the second cannot open what it
	// flushes.
	slow, unreadable atomic.Pointer[sim.Node]

	record yearRecord
}

func newYear(seed uint64, sizes rowSizes) *year {
	x := newTrial(seed, yearOfFailures)
	x.layout.Nodes = 12
	x.layout.Datacenters = 2
	x.layout.Secured = true
	x.layout.Tokens = interleavedTokens(x.layout.Nodes, 4)
	x.layout.Thresholds.Store.ShardBytes = yearScale.shardBytes
	x.layout.Thresholds.Store.FlushPartBytes = yearScale.shardBytes
	x.layout.Thresholds.StreamUnitBytes = 4 * yearScale.shardBytes
	x.layout.Thresholds.MetadataSnapshotEntries = 128
	x.layout.Settings = sim.WithSettings(yearScale.settings(x.layout.Settings), "num_tokens", "4",
		"max_hint_window", "1m", "sstable_scan_interval", "3m")
	return &year{trial: x, model: newSteadyModel(seed, yearScale, sizes)}
}

// interleavedTokens returns the initial_token of each node in an even ring. With so few tokens, the nodes' own choice
// can differ from their share by more than the disks have free.
func interleavedTokens(nodes, perNode int) (settings []string) {
	step := math.MaxUint64 / uint64(nodes*perNode)
	for i := range nodes {
		var tokens []string
		for j := range perNode {
			tokens = append(tokens, fmt.Sprint(int64(uint64(1+i+j*nodes)*step)))
		}
		settings = append(settings, strings.Join(tokens, ","))
	}
	return settings
}

func (y *year) run(r *harness.Cluster) {
	y.prepare(r)

	for month, event := range y.calendar() {
		for _, step := range []func(){y.rebootAll, y.flipBits, event, y.letMonthPass, y.checkHealth} {
			if !y.T.Failed() {
				step()
			}
		}

		y.record.endMonth(y)
		y.T.Logf("at %v: month %d ends: %+v", y.Elapsed().Round(time.Second), month+1, y.record.usage[month])
		if y.T.Failed() {
			y.T.Log(y.steady.record.conclude(y.steady))
			y.logFullestDisk()
			return
		}
	}

	y.record.checkLevels(y)
	y.application.strict.Store(false)
	y.finish()
	y.checkTables()
	y.CheckConserved()
	summary := y.record.format(y)
	bounds := y.steady.record.conclude(y.steady)

	y.restoreElsewhere()
	fmt.Printf("Seed %d%s\n\n%s\n", y.seed, summary, bounds) // unlike the log, it is shown without -v
}

// prepare loads the tables, sizes the disks for them, and starts the backup and the clients.
func (y *year) prepare(r *harness.Cluster) {
	for _, n := range r.Nodes {
		delete(n.Options.Settings, "initial_token") // new machines copy these settings
	}
	y.mostlyWaits.Store(true)
	y.begin(r)

	leaveHeadroom(y.Cluster, y.Nodes...) // the first compactions need the space of a whole table
	y.stock = y.newStock()
	y.steady = newSteadyRun(r, y.model)
	y.steady.stock = y.stock
	y.steady.begin(append(spaceQuantities(stockTable), readQuantities()...))
	y.steady.checkCalibration(stockTable)
	y.runStep()

	y.Operate(y.Nodes[0], "/backup/enable", harness.JSON(report.BackupChange{
		URL:              new(backupURL),
		ArchiveSeconds:   new(int64(yearArchiveSeconds)),
		RetentionSeconds: new(int64(yearRetentionSeconds)),
	}))
	y.MustCtl(y.Nodes[0], "repair schedule --intensity 1") // a month's repairs have to fit into minutes

	y.stock.startCustomers()
	y.watchNodes()
	y.record.begin(y)
}

// runStep runs the next step of the workload of TestSteadyState.
func (y *year) runStep() {
	y.steady.runStep(y.steps)
	y.steps++
}

// checkTables compares the stock and the tables of TestSteadyState with what was written.
func (y *year) checkTables() {
	y.stock.checkAll()
	y.steady.checkTables(y.Nodes[0], helenus.All)
}

// watchNodes fails the test if a healthy node is reported as slow, or if it refuses a write although the cluster was
// not filled. A write at QUORUM would succeed without that node.
func (y *year) watchNodes() {
	y.Go("monitoring", func(a *sim.Actor) {
		for a.Pause = 2 * time.Second; !y.over.Load(); a.Turn() {
			for _, n := range y.Nodes {
				if !isServing(n) {
					continue
				}

				if isReportedSlow(n) && n != y.slow.Load() {
					y.Errorf("%s is reported as slow:\n%s", n.Name(), harness.QuietLog(n.Log()))
				}

				refuses, _ := n.Metrics().Number("writes_refused") // TestSteadyState checks that it exists
				switch {
				case refuses == 0 || y.stock.mayBeFull.Load():
				case n == y.slow.Load() || n == y.unreadable.Load():
					y.T.Logf(
						"at %v: %s refuses writes while its disk is faulty",
						y.Elapsed().Round(time.Second),
						n.Name(),
					)
				default:
					y.Errorf("%s refuses writes:\n%s", n.Name(), harness.QuietLog(n.Log()))
				}
			}
		}
	})
}

func isReportedSlow(n *sim.Node) bool {
	resources, _ := n.Metrics().Number("slow_node") // slowDown checks that it exists
	return resources > 0
}

// logFullestDisk shows what takes the space, because that is the likeliest cause of a failure.
func (y *year) logFullestDisk() {
	n := slices.MaxFunc(y.Nodes, func(a, b *sim.Node) int { return fillPercent(a) - fillPercent(b) })
	y.T.Logf("%s is %d%% full, %s\n%s", n.Name(), fillPercent(n), largeDirectories(y.T.(*testing.T), n),
		harness.QuietLog(n.Log()))
}

// calendar returns each month's main event, in an order that the seed chooses.
func (y *year) calendar() (events []func()) {
	runs := [][]func(){
		{y.loseMachine}, {y.loseMachine}, {y.expand, y.shrink}, {y.cutPower}, {y.loseZone}, {y.loseDatacenter},
		{y.fillCluster}, {y.failReads}, {y.slowDown},
	}
	for len(slices.Concat(runs...)) < months {
		runs = append(runs, []func(){func() {}})
	}
	y.Rand().Shuffle(len(runs), func(i, j int) { runs[i], runs[j] = runs[j], runs[i] })
	return slices.Concat(runs...)
}

// disturbance runs a fault until it has healed, and records how long a replica was missing. Meanwhile the application's
// requests may fail, because some need all replicas. Those of the customers must go on.
func (y *year) disturbance(name string, count int, faultAndHealing func()) {
	y.T.Logf("at %v: %s", y.Elapsed().Round(time.Second), name)
	y.application.strict.Store(false)
	began := y.Elapsed()
	faultAndHealing()
	y.record.noteFault(name, count, y.Elapsed()-began)
	y.RunFor(noticeMax)
	y.application.strict.Store(true)
}

// awaitHealing waits until a check passes, and gives no command that could help.
func (y *year) awaitHealing(what string, check func() error) {
	err := check()
	for deadline := y.Elapsed() + healingMax; err != nil && y.Elapsed() < deadline && !y.T.Failed(); err = check() {
		y.RunFor(time.Second)
	}
	if err != nil && !y.T.Failed() {
		y.Errorf("the cluster needs a rescue after %s: %v\nthe doctor reports %+v", what, err,
			harness.Admin[report.Diagnosis](y.Cluster, y.anyOf(y.serving()), "/doctor", "").Findings)
	}
}

// checkWhole returns an error unless the machines are exactly the members, and each serves all its ranges.
func (y *year) checkWhole() error {
	for _, n := range y.Nodes {
		if !isServing(n) || y.HasLoss(n) {
			return fmt.Errorf("%s does not serve all its ranges:\n%s", n.Name(), harness.QuietLog(n.Log()))
		}
		s := n.State()
		isChanging := func(member *meta.Node) bool { return member.State != placement.Normal }
		if s.Movement != nil || len(s.Nodes) != len(y.Nodes) || slices.ContainsFunc(s.Nodes, isChanging) {
			return fmt.Errorf("%s knows %d members, and the movement %+v", n.Name(), len(s.Nodes), s.Movement)
		}
	}
	return nil
}

// checkRepairedSince returns a check that the automatic repair has covered some tables since a time.
func (y *year) checkRepairedSince(since time.Time, includes func(*schema.Table) bool) func() error {
	lag := func(s *meta.State, t *schema.Table, r placement.RangeReplicas) int64 {
		if !includes(t) {
			return 0
		}
		return since.Unix() - s.RepairedSince(t.ID, r.Range)
	}
	return func() error {
		if left := y.lagging([]string{"app", "ks"}, lag); left != "" {
			return errors.New("repair lags in " + left)
		}
		return nil
	}
}

// startPlannedWork runs a command that must succeed.
func (y *year) startPlannedWork(m terminal, line string) {
	y.record.plannedCommands++
	result := make(chan error, 1)
	y.Go(fmt.Sprint("operator at ", y.Elapsed()), func(*sim.Actor) {
		if code, out := m.ctl(context.Background(), line); code != 0 {
			result <- fmt.Errorf("exit code %d: %s", code, out)
		}
		close(result)
	})
	y.awaitHealing("ctl "+line, func() error {
		select {
		case err := <-result:
			if err != nil {
				y.Errorf("ctl %s: %v", line, err)
			}
			return nil
		default:
			return errors.New("it does not end")
		}
	})
}

func (y *year) rebootAll() { y.disturbance("rolling reboot", 1, y.restartAll) }

func (y *year) restartAll() {
	f := newFleet(y.Cluster)
	y.startPlannedWork(f.newTerminal(y.anyNode()), "rolling restart --all")
	f.ended = true
	y.awaitHealing("a rolling restart", y.checkWhole)
}

// flipBits corrupts SSTables of one node, so that the other replicas are intact. Reads, compactions or the background
// scan have to find the bad blocks.
func (y *year) flipBits() {
	y.disturbance("bad block", badBlocksPerMonth, func() {
		n := y.anyNode()
		corrupt := map[string][]byte{}
		for len(corrupt) < badBlocksPerMonth {
			name := y.flipBitIn(n, harness.Pick(y.Rand(), "ks", "(ks|app)"),
				harness.Pick(y.Rand(), "Data", "Data", "Data", "Index"))
			if name != "" {
				corrupt[name], _ = vfs.ReadFile(n.Disk(), name, diskBytes) // it has just been written
			}
		}
		y.awaitHealing("bad blocks on "+n.Name(), func() error {
			for name, content := range corrupt {
				if now, err := vfs.ReadFile(n.Disk(), name, diskBytes); err == nil && bytes.Equal(now, content) {
					return fmt.Errorf("%s is still corrupt:\n%s", name, harness.QuietLog(n.Log()))
				}
			}
			return y.checkWhole()
		})
	})
}

// supplyMachine destroys a machine, and starts its replacement. It takes the operator a while to notice.
func (y *year) supplyMachine(dead *sim.Node) *sim.Node {
	y.T.Logf("at %v: %s dies", y.Elapsed().Round(time.Second), dead.Name())
	y.timeline.LoseDisk(y.now())
	y.lostDisks = true
	y.Lose(dead)
	y.RunFor(y.upTo(time.Minute))
	y.record.suppliedMachines++

	fresh := y.addReplacement(dead)
	y.steady.setDiskBytes(fresh, y.steady.diskBytes[dead])
	return fresh
}

func (y *year) loseMachine() {
	y.disturbance("dead machine", 1, func() {
		y.supplyMachine(y.anyNode())
		y.awaitHealing("a dead machine", y.checkWhole)
	})
}

// expand adds a node to each zone of dc1. A machine of that datacenter dies while they copy their data.
func (y *year) expand() {
	y.disturbance("dead machine during an expansion", 1, func() {
		for _, n := range y.Nodes {
			n.Hold(harness.CopyReportFile)
		}
		for range 3 {
			y.record.suppliedMachines++
			n := y.addNode("dc1")
			y.steady.setDiskBytes(n, y.steady.diskBytes[y.Nodes[0]])
			n.Hold(harness.CopyReportFile)
			y.extra = append(y.extra, n)
		}
		y.awaitHealing("the start of new machines", func() error {
			if len(y.Newest.Nodes) < len(y.Nodes) || y.Newest.Movement == nil {
				return errors.New("they do not join")
			}
			return nil
		})
		y.RunFor(y.upTo(3 * time.Second))
		dead := y.anyOf(y.nodesIn("dc1"))
		held := y.Others(dead)
		fresh := y.supplyMachine(dead)
		if i := slices.Index(y.extra, dead); i >= 0 {
			y.extra[i] = fresh
		}
		harness.ReleaseHolds(held)
		y.awaitHealing("a death during an expansion", y.checkWhole)
	})
}

// shrink returns the machines of the expansion, so that the disks are as full as before.
func (y *year) shrink() {
	y.application.strict.Store(false)
	for _, n := range y.extra {
		if y.T.Failed() {
			return
		}
		y.T.Logf("at %v: %s leaves", y.Elapsed().Round(time.Second), n.Name())

		// Its roomy disk has half as much garbage as data. The receivers would have to take that too, and a margin.
		y.MustCtl(n, "garbagecollect -g CELL ks")
		y.startPlannedWork(terminal{fleet: &fleet{Cluster: y.Cluster}, host: n}, "decommission")
		y.discard(n)
		y.awaitHealing("a decommission", y.checkWhole)
	}
	y.RunFor(noticeMax)
	y.application.strict.Store(true)
}

// failReads makes all reads of SSTables fail on one node for a while. It must serve again with the SSTables that it
// has.
func (y *year) failReads() {
	y.disturbance("passing I/O errors", 1, func() {
		n := y.anyNode()
		refetches := func() int { return strings.Count(n.Log(), "fetched lost data") }
		before := refetches()

		y.unreadable.Store(n)
		n.FailReads(sim.AllSSTables)
		y.MustCtl(n, "invalidatecache chunk")
		y.awaitHealing("the start of I/O errors", func() error {
			if !y.HasLoss(n) {
				return fmt.Errorf("%s does not notice them", n.Name())
			}
			return nil
		})
		y.RunFor(y.upTo(30 * time.Second))

		n.RestoreReads()
		y.awaitHealing("I/O errors on "+n.Name(), y.checkWhole)
		if refetches() > before {
			y.Errorf("%s has discarded intact data:\n%s", n.Name(), sim.Tail(n.Log()))
		}

		y.RunFor(noticeMax) // it retries its flush
		y.unreadable.Store(nil)
	})
}

// slowDown gives one node a slow disk. The doctor must name that node, and all nodes are restarted beside it.
func (y *year) slowDown() {
	y.disturbance("slow node", 1, func() {
		n := y.anyNode()
		y.slow.Store(n)
		n.SetDiskDelay(80 * time.Millisecond)
		y.T.Logf("%s gets a slow disk, which is %d%% full", n.Name(), fillPercent(n))
		if !y.RunUntil(2*time.Minute, func() bool { return isReportedSlow(n) }) {
			y.Errorf("%s is not reported as slow", n.Name())
		}

		y.RunFor(5 * time.Second) // for gossip
		if found := y.SlowNodes(); !strings.HasPrefix(found, "["+n.Options.Address+"]") {
			y.Errorf("%s is slow, but the doctor reports %q", n.Name(), found)
		}
		y.restartAll()

		n.SetDiskDelay(0)
		y.RunFor(time.Minute)
		y.slow.Store(nil)
	})
}

const floodTTL = 6 * time.Hour

// fillCluster lets a faulty application insert rows until the cluster refuses them. They are then deleted, or expire,
// and the cluster must become writable by itself.
func (y *year) fillCluster() {
	y.disturbance("full cluster", 1, func() {
		y.Define(ballastTable("ks"))
		y.stock.mayBeFull.Store(true)
		rows := y.flood()
		y.RunFor(time.Minute)
		if len(fullDiskFindings(y.Cluster)) == 0 {
			y.Errorf("the doctor reports no full disk after %d rows", rows)
		}

		if y.draw("flood expires", 2) == 0 {
			y.advanceClocks(floodTTL + time.Hour)
		} else {
			for k := range rows {
				y.Must(y.anyNode(), helenus.LocalQuorum, fmt.Sprint("DELETE FROM ks.ballast WHERE k = ", k))
			}
		}

		y.awaitHealing("a full cluster", func() error {
			y.RunFor(10 * time.Second) // a diagnosis of twelve nodes is expensive
			if findings := fullDiskFindings(y.Cluster); len(findings) > 0 {
				return fmt.Errorf("%d nodes are full: %+v", len(findings[0].Nodes), findings[0])
			}
			return nil
		})

		// Hints and repairs now bring the writes that only some replicas have accepted.
		y.RunFor(time.Minute)
		y.stock.mayBeFull.Store(false)
		y.Define("DROP TABLE ks.ballast")
	})
}

// flood inserts rows until all that it sends in a minute are refused, and returns the number of their keys.
func (y *year) flood() (rows int) {
	for accepted := y.Elapsed(); y.Elapsed() < accepted+time.Minute && !y.T.Failed(); rows++ {
		insert := fmt.Sprintf("INSERT INTO ks.ballast (k, v) VALUES (%d, 0x%x) USING TTL %d", rows, stockValue(rows, 0),
			floodTTL/time.Second)
		_, err := y.Query(y.anyNode(), helenus.LocalQuorum, insert)
		if err == nil {
			accepted = y.Elapsed()
			y.RunFor(50 * time.Millisecond)
			continue
		}

		if !strings.Contains(err.Error(), "DISK_FULL") {
			y.Errorf("an insert fails for another reason than a full disk: %v", err)
		}
		y.RunFor(time.Second)
	}
	return rows
}

func (y *year) cutPower() {
	y.disturbance("power cut of all nodes", 1, func() {
		y.outage.Store(&lastingOutage{down: slices.Clone(y.Nodes)})
		for _, n := range y.Nodes {
			y.crashes++
			y.CutPower(n)
		}
		y.RunFor(y.upTo(20 * time.Second))
		y.bootAll()
		y.awaitHealing("a power cut", y.checkWhole)
	})
}

// bootAll ends the outage.
func (y *year) bootAll() {
	y.outage.Store(&lastingOutage{})
	y.heal()
}

func (y *year) loseZone() { y.endureDay("day without a zone", y.deadRack()) }

func (y *year) loseDatacenter() {
	kind := harness.Pick(y.Rand(), deadDatacenter, cutOffDatacenter)
	kinds := outageKinds()
	i := slices.IndexFunc(kinds, func(k outageKind) bool { return k.name == kind })
	y.endureDay("day without a datacenter", kinds[i].choose(y.trial))
}

// endureDay keeps an outage in place for longer than the hint window, and for a day by the clocks. The replicas count
// as missing until the automatic repair has brought them the writes that have no hints.
func (y *year) endureDay(name string, lasting lastingOutage) {
	y.disturbance(name, 1, func() {
		y.T.Log("outage:", lasting.describe(y.Nodes))
		y.outage.Store(&lasting)
		lasting.impose(y.trial)
		y.RunFor(noticeMax)
		y.application.strict.Store(true)
		y.RunFor(time.Minute - noticeMax) // see beginOutage
		for range 4 {
			y.advanceClocks(harness.Day / 4)
			y.application.workForAnHour()
			y.RunFor(30 * time.Second)
		}
		y.application.strict.Store(false)
		ended := y.now()
		y.bootAll()
		y.awaitHealing("a "+name, y.checkWhole)
		y.awaitHealing("a "+name, y.checkRepairedSince(ended.Add(-time.Hour), isStock))
	})
}

// letMonthPass advances the clocks. All tables become due for repair, certificates are renewed, and backups expire.
func (y *year) letMonthPass() {
	for range jumpsPerMonth {
		y.advanceClocks(365 * harness.Day / (months * jumpsPerMonth))
		y.application.workForAnHour()
		y.runStep()
	}
	anyTable := func(*schema.Table) bool { return true }
	y.awaitHealing("a month", y.checkRepairedSince(y.now().Add(-time.Hour), anyTable))
}

// checkHealth waits until the doctor finds nothing but the way in which the cluster was set up.
func (y *year) checkHealth() {
	y.advanceClocks(20 * time.Minute) // see checkHealed
	y.awaitHealing("a month", func() error {
		for _, f := range harness.Admin[report.Diagnosis](y.Cluster, y.anyNode(), "/doctor", "").Findings {
			isAboutFill := f.Rule == "disk-space" && f.Severity != report.Critical
			if !isAboutSetup(f) && !isAboutFill {
				y.RunFor(10 * time.Second) // a diagnosis of twelve nodes is expensive
				return fmt.Errorf("the doctor reports %+v", f)
			}
		}
		return nil
	})
}

const (
	yearArchiveSeconds = 20
	// yearRetentionSeconds also sets how often the backup is pruned. The default of an hour would be half of the run.
	yearRetentionSeconds = 300
)

// restoreElsewhere destroys the cluster, and restores its backup onto three nodes.
func (y *year) restoreElsewhere() {
	y.RunFor(2 * yearArchiveSeconds * time.Second)
	y.copyBackup()
	y.discard(y.Nodes...)
	if y.T.Failed() {
		return
	}
	harness.RunInBubble(y.T, y.seed, sim.Layout{Nodes: 3, Racks: 3, Settings: harness.RoomyLog},
		func(target *harness.Cluster) {
			target.Objects = y.Objects
			target.SetInstantReads(true)
			y.Cluster = target
			y.steady.Cluster = target
			y.setClocks()
			if required := y.restoreTo(y.copies[len(y.copies)-1], 0); required < requiredMin {
				y.Errorf("the restore had to have only %d partitions", required)
			}
			y.checkTables()
			y.discard(y.Nodes...) // skips the final repair, which would have nothing to find
		})
}

var datacentersOfYear = []helenus.Datacenter{"dc1", "dc2"}
