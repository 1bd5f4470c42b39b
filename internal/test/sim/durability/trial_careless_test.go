package durability

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent"
	"helenus/agent/recovery/offline"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
)

// TestCarelessOperator is TestFeaturesUnderFaults with a careless operator in every seed, and little else, so that
// seeds are cheap. In return, gc_grace_seconds pass before and after his mistake, and data moves at the end.
func TestCarelessOperator(t *testing.T) {
	testenv.Slow(t)
	runTrials(t, max(4, 500*testenv.Soak()), carelessness)
}

// TestCarelessOperatorKeepsData runs some seeds in which he keeps the data of a node that was rolled back, and then
// tries to let another node rejoin. They are too rare for the few seeds of the gate.
func TestCarelessOperatorKeepsData(t *testing.T) {
	testenv.Slow(t)
	sim.EachSeed(t, testenv.SeedList(3), func(t *testing.T, from uint64) {
		seed := 100 * from
		for !newTrial(seed, carelessness).drawsKeptData() {
			seed++
		}
		x := newTrial(seed, carelessness)
		harness.Run(t, seed, x.layout, x.run)
		x.witness.checkAlerts(t)
	})
}

func (x *trial) drawsKeptData() bool {
	return x.mistake().name == restoresMachine && x.isAboutCarelessness() && x.draw("keeps data", 3) > 0
}

// besideCarelessness has the percentages of the features and faults in TestCarelessOperator. The others are off.
var besideCarelessness = map[string]int{
	"hints": 40, weakWrites: 40, "counters": 70, "batches": 25, transactions: 40, "TTLs": 15,
	"views": 5, "indexes": 5, "partitions": 10, "crashes": 15, "truncation": 5, "node behind the metadata": 3,
	"interrupted coordinator": 50,
}

func (x *trial) isAboutCarelessness() bool { return x.forced == carelessness }

// carelessOperator makes a mistake on one node under load, runs some commands that he has not thought about, and then
// does what the errors and the doctor advise. docs/operations/guarantees.md says what that may lose.
type carelessOperator struct {
	*trial
	ctx     context.Context // of the commands in the background
	node    *sim.Node
	tag     string       // of a snapshot on all nodes, from before the latest writes
	image   *vfstest.Mem // the node's disk at that time
	drained bool
	path    string // the last result of anyPath

	// keepsData is set if he answers a rollback with --keep-data. His image is then too recent to have purged rows.
	keepsData  bool
	holdsLease bool // ctl maintenance end has failed
	// undoSetting, if set, takes back the setting that he has changed.
	undoSetting func()
}

// mistake is a habit from Cassandra, or a fault of a disk.
type mistake struct {
	name   string
	weight int
	// bringsOldFiles is set if SSTables from the past appear.
	bringsOldFiles bool
	needsDrain     bool
	// One of these is set. Only damage may lose writes below QUORUM.
	damage, whileDown, whileUp func(o *carelessOperator)
	// inspections are commands that find a corrupt SSTable, of which the operator runs one.
	inspections []string
}

func mistakes() []mistake {
	return []mistake{
		{name: "deletes SSTables", weight: 2, damage: (*carelessOperator).deleteSSTables},
		{name: "flips a bit", weight: 2, damage: (*carelessOperator).flipBit, inspections: []string{"verify", "scrub"}},
		{name: "copies an old SSTable in", weight: 2, damage: (*carelessOperator).copyOldSSTable, bringsOldFiles: true},
		{name: "restores a snapshot", weight: 2, damage: (*carelessOperator).restoreSnapshot, bringsOldFiles: true,
			needsDrain: true},
		{name: restoresMachine, weight: 1, damage: (*carelessOperator).restoreMachine},
		{name: "loses a path", weight: 6, damage: (*carelessOperator).losePath},
		{name: "rolls a path back", weight: 6, damage: (*carelessOperator).rollBackPath, bringsOldFiles: true},
		{name: "has a failing path", weight: 2, whileUp: (*carelessOperator).failPath},
		{name: "has a full path", weight: 2, whileUp: (*carelessOperator).fillPath},
		{name: "has a hung path", weight: 2, whileUp: (*carelessOperator).hangPath},
		{name: "changes a setting", weight: 2, whileDown: (*carelessOperator).changeSetting},
		{name: "adds a node without data", weight: 1, whileUp: (*carelessOperator).addNodeWithoutData},
		{name: "loads old snapshots", weight: 3, whileUp: (*carelessOperator).loadOldSnapshots, bringsOldFiles: true},
		{name: "truncates and restores", weight: 1, whileUp: (*carelessOperator).truncateAndRestore},
	}
}

const restoresMachine = "restores the machine"

// mistake returns the one that the seed has drawn.
func (x *trial) mistake() mistake {
	var all []mistake
	for _, m := range mistakes() {
		all = append(all, slices.Repeat([]mistake{m}, m.weight)...)
	}
	return all[x.draw("mistake", len(all))]
}

func (x *trial) beCareless() {
	x.calmDown()
	x.AwaitStable(5 * time.Minute)
	if x.T.Failed() {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	o := &carelessOperator{trial: x, ctx: ctx, node: x.anyOf(x.nodesIn("dc1")), tag: fmt.Sprint("careless", x.Events)}
	o.make(x.mistake())
	if x.isAboutCarelessness() && !x.T.Failed() {
		x.outlastGrace(x.Nodes...)
		x.moveData()
	}
}

func (o *carelessOperator) make(m mistake) {
	n := o.node
	o.drained = m.whileUp == nil && (m.needsDrain || o.Rand().IntN(3) == 0)
	o.keepsData = m.name == restoresMachine && o.drawsKeptData()
	o.prepare(m)
	if o.T.Failed() {
		return
	}
	o.T.Logf("at %v: the operator %s on %s; drained: %t", o.Elapsed().Round(time.Millisecond), m.name, n.Name(),
		o.drained)
	o.weak[n.HostID()] = true
	began := o.now()
	switch {
	case m.whileUp != nil:
		m.whileUp(o)
	case m.whileDown != nil:
		o.takeDown()
		m.whileDown(o)
	default:
		o.takeDown()
		began = o.now()
		n.Tamper()
		m.damage(o)
		if o.node == n {
			o.sync()
		}
	}
	o.start()
	o.readRegisters(o.node)
	if m.inspections != nil {
		_, _ = o.ctl(harness.Pick(o.Rand(), m.inspections...)) // ctl recover reports what it finds
	}
	// This comes after the inspection, because no node can refuse a rejoin for damage that nobody has read yet.
	if o.keepsData || (m.damage != nil && o.isAboutCarelessness() && o.draw("rejoins another", 5) == 0) {
		o.rejoinAnother()
	}
	for range o.Rand().IntN(7) {
		o.runAnyCommand()
	}
	// The node serves with its loss for a while, and its backup must not count for more than it has.
	o.RunFor(o.upTo(archiveSeconds * time.Second))
	o.events = append(o.events, o.now().Unix())
	o.calm = o.Rand().IntN(2) == 0
	o.followAdvice()
	if n.Tampered() {
		o.loseWeakWrites(began)
	}
	o.awaitRing()
	o.calmDown()
	o.endMaintenance()
	o.continueBackup()
}

// endMaintenance runs the doctor's remedy for an old lease. A lease is not ended while its node does not serve, so the
// operator's own attempt fails if it comes before the recovery.
func (o *carelessOperator) endMaintenance() {
	if !o.holdsLease || o.T.Failed() {
		return
	}

	o.retry("the end of the maintenance", func() error {
		_, err := o.ctlOn(o.other(), "maintenance end --all --owner patch")
		return err
	})
}

// continueBackup starts a new history if the node has lost its record of claims. It then cannot know that the last
// claims in the bucket are its own, and stops the backup as a clone would.
func (o *carelessOperator) continueBackup() {
	if !o.has(backedUp) || path.Base(o.path) != "claims" || o.T.Failed() {
		return
	}
	if o.RunUntil(30*time.Second, func() bool { return hasDiverged(o.Cluster) }) {
		o.checkHistory(true)
	}
}

// loseWeakWrites tells the checkers that the writes so far which only one node had may be lost since the given time.
func (o *carelessOperator) loseWeakWrites(since time.Time) {
	o.lostDisks = true
	o.timeline.LoseDisk(since)
}

// prepare gives the node a snapshot with rows that are deleted afterwards, later SSTables, writes that are only in its
// commit log, and writes that only one other replica has.
func (o *carelessOperator) prepare(m mistake) {
	n := o.node
	if o.Rand().IntN(3) == 0 && !slices.Contains(n.Config().DataDirectories, harness.SecondDir) {
		o.StopAndWait(n)
		o.SetSetting(n, "data_file_directories", "/data,"+harness.SecondDir)
		o.RestartAndWait(n)
		o.MustCtl(n, "flush")
	}
	purges := o.isAboutCarelessness() && o.Rand().IntN(3) > 0
	if purges {
		o.outlastGrace() // a table's first repair releases nothing
	}
	for _, each := range o.Nodes {
		o.MustCtl(each, "snapshot -t "+o.tag+" ks system")
	}
	o.image = n.Disk().Kill()
	if o.isAboutCarelessness() || (!m.bringsOldFiles && o.Rand().IntN(2) == 0) {
		o.insist(o.timeline.Thin)
	}
	o.RunFor(2 * time.Second)
	others := slices.DeleteFunc(slices.Clone(o.Nodes), func(other *sim.Node) bool { return other == n })
	if purges {
		o.outlastGrace(others...)
	} else {
		o.everywhere("/flush", "{}")
		for _, other := range others {
			o.MustCtl(other, "compact ks purged")
		}
	}
	if m.bringsOldFiles && o.Rand().IntN(2) == 0 {
		o.MustCtl(n, "compact ks plain purged")
	}
	if o.keepsData {
		o.image = n.Disk().Kill()
	}
	if o.Rand().IntN(3) > 0 || o.keepsData {
		o.missWritesOn(o.anyOf(others))
		o.awaitRecovery()
	}
	if o.Rand().IntN(2) == 0 {
		o.MustCtl(n, "flush")
	}
	o.RunFor(2 * time.Second)
}

// isAgeChecked reports whether the age check protects the table of a file. It cannot tell that a table without a grace
// period has purged tombstones in its first hour (docs/design/tombstones.md).
func (o *carelessOperator) isAgeChecked(name string) bool {
	return o.isAboutCarelessness() || !strings.Contains(name, "/purged-")
}

const (
	pastGrace       = 11 * harness.Day // more than the default gc_grace_seconds
	gracePeriodsMax = 3                // calls of outlastGrace in one trial
)

// outlastGrace lets gc_grace_seconds pass, waits for the automatic repair, and purges tombstones on some nodes.
func (x *trial) outlastGrace(purging ...*sim.Node) {
	x.advanceClocks(pastGrace)
	x.mostlyWaits.Store(true)
	x.awaitRepair("ks")
	x.mostlyWaits.Store(false)
	x.RunUntil(time.Minute, x.Agreed)
	x.T.Logf("at %v: gc_grace_seconds have passed, and all tables are repaired", x.Elapsed().Round(time.Millisecond))
	x.everywhere("/flush", `{"keyspace": "ks"}`)
	for _, n := range purging {
		x.TryJob(n, "/compact", `{"keyspace": "ks"}`)
	}
	x.RunFor(time.Second)
}

// moveData makes some ranges depend on what their replicas stream.
func (x *trial) moveData() {
	x.calm = false
	if len(x.Nodes) > 3 && x.Rand().IntN(3) > 0 {
		x.decommission(x.anyNode())
	} else {
		x.addNode("dc1")
	}
	x.AwaitStable(5 * time.Minute)
}

// other returns another node that is up. After a crash of all nodes, it waits until one has restarted.
func (o *carelessOperator) other() *sim.Node {
	isOther := func(n *sim.Node) bool { return n != o.node && n.Up() }
	hasOther := func() bool { return slices.ContainsFunc(o.Nodes, isOther) }
	if !hasOther() && !o.RunUntil(10*time.Minute, hasOther) {
		o.T.Fatalf("no node other than %s is up", o.node.Name())
	}
	return o.Nodes[slices.IndexFunc(o.Nodes, isOther)]
}

func (o *carelessOperator) takeDown() {
	if o.drained {
		o.drain(o.node)
	}
	if o.Rand().IntN(2) == 0 {
		o.StopAndWait(o.node)
	} else {
		o.crashes++
		o.Kill(o.node)
	}
}

// drain drains a node, after a restart if the error asks for one.
func (o *carelessOperator) drain(n *sim.Node) {
	out, err := o.ctlOn(n, "drain")
	if err == nil {
		return
	}
	o.WantAdvice(out, "restart the node")
	o.Kill(n)
	o.RestartAndWait(n)
	o.MustCtl(n, "drain")
}

// readRegisters reads registers through a node, which prefers its own data, until a read fails.
func (o *carelessOperator) readRegisters(n *sim.Node) {
	if o.writeOnly.Load() {
		return
	}
	o.Do("reader", func(a *sim.Actor) error {
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		c, err := a.Connect(ctx, n)
		if err != nil {
			return nil
		}
		defer c.Close()
		for _, key := range o.Registers.Keys() {
			err = o.Workload.SendRead(ctx, a, c, n,
				o.Registers.Read(key, sim.Level{Consistency: helenus.LocalQuorum, Datacenter: "dc1"}))
			if err != nil || ctx.Err() != nil {
				return err
			}
			a.Turn()
		}
		return nil
	})
}

// start starts the node unless it is running, and does what the errors advise.
func (o *carelessOperator) start() {
	o.retry("the start of "+o.node.Name(), func() (err error) {
		n := o.node
		if n.Exited() {
			o.T.Logf("%s has exited: %v", n.Name(), o.AwaitExit(n))
		}
		if !n.Alive() {
			o.Do("operator", func(*sim.Actor) error {
				err = n.Start()
				return nil
			})
		}
		if err != nil {
			o.followStartError(err)
			return err
		}
		o.RunFor(4 * time.Second) // its peers may yet tell it to exit
		if !n.Up() || n.Exited() {
			return fmt.Errorf("%s is down: %s", n.Name(), harness.QuietLog(n.Log()))
		}
		return nil
	})
	if o.undoSetting != nil { // or new nodes would inherit it
		o.undoSetting()
		o.undoSetting = nil
	}
}

func (o *carelessOperator) followStartError(err error) {
	n := o.node
	o.T.Logf("%v", err)
	broken := regexp.MustCompile(`but (\S+) is incomplete or corrupt.*or remove them`).FindStringSubmatch(err.Error())
	switch {
	case o.undoSetting != nil:
		o.undoSetting()
		o.undoSetting = nil
	case broken != nil:
		o.RemoveFiles(n, o.components(broken[1])...)
	case n.Tampered() && strings.Contains(err.Error(), "helenus-agent recover"):
		o.followDiagnosis(err)
	default:
		o.T.Fatalf("%s does not start, and gives no advice: %v", n.Name(), err)
	}
}

// followDiagnosis keeps the data if a directory is missing or the commit log is old, and otherwise replaces the node.
func (o *carelessOperator) followDiagnosis(err error) {
	o.WantRemedy(err)
	diagnosis := o.Diagnose(o.node)
	o.T.Logf("%s", diagnosis)

	if flags := harness.AdvisedFlags(diagnosis, offline.KeepData); flags != "" && !agent.IsStale(err) {
		o.MustRecover(o.node, flags)
		return
	}
	if o.keepsData {
		o.MustRecover(o.node, "--keep-data")
		return
	}
	o.replaceIt()
}

// replaceIt lets the node rejoin. If that is refused, the operator gives up its machine.
func (o *carelessOperator) replaceIt() {
	n := o.node
	if n.Up() {
		o.Kill(n)
	}

	flags := harness.AdvisedFlags(o.Diagnose(n), offline.Rejoin)
	if flags == "" {
		o.replace(n)
		o.node = o.Nodes[len(o.Nodes)-1]
		return
	}
	o.rejoinWith(n, flags)
}

// rejoinAnother stops a node that has nothing wrong, and lets it rejoin unless that is refused. The node that he has
// just recovered may lack writes of which that one has the last copy.
func (o *carelessOperator) rejoinAnother() {
	if o.T.Failed() {
		return
	}

	other := o.anyOf(slices.DeleteFunc(o.serving(), func(n *sim.Node) bool { return n == o.node }))
	o.weak[other.HostID()] = true
	o.StopAndWait(other)
	diagnosis := o.Diagnose(other)
	o.T.Logf("the operator tries to let %s rejoin: %s", other.Name(), diagnosis)
	if flags := harness.AdvisedFlags(diagnosis, offline.Rejoin); flags != "" {
		o.rejoinWith(other, flags)
		return
	}
	o.RestartAndWait(other)
}

func (o *carelessOperator) rejoinWith(n *sim.Node, flags string) {
	o.noteLostDisk()
	out := o.MustRecover(n, flags)
	o.WantEmptied(n)
	o.Epochs.RolledBack(n.Name())
	delete(o.Conns, n)
	o.FollowJoin(n, out)
	o.Restart(n)
	o.awaitMovement(n)
}

func (o *carelessOperator) ctl(line string) (string, error) { return o.ctlOn(o.node, line) }

func (o *carelessOperator) ctlOn(n *sim.Node, line string) (string, error) {
	run := o.NewCtlSession(o.ctx)
	err := run.RunCtl(n, strings.Fields(line))
	o.T.Logf("at %v: %s: ctl %s: %.400s", o.Elapsed().Round(time.Millisecond), n.Name(), line,
		strings.TrimSpace(run.Out))
	return run.Out, err
}

// followAdvice runs what the doctor and ctl recover name, until the latter finds nothing. The first attempts may meet
// transient faults.
func (o *carelessOperator) followAdvice() {
	const disturbedAttempts, attemptsMax = 3, 8
	for attempt := 0; !o.T.Failed(); attempt++ {
		if attempt == disturbedAttempts {
			o.calm = true
			o.RunFor(max(o.faultsEnd-o.Elapsed(), 0) + time.Millisecond)
			o.heal()
			o.RunFor(harness.ConvictionTime)
		}
		if o.hasLeft(o.node) {
			return
		}
		if o.node.Exited() {
			o.start()
		}
		o.followDoctor()
		advice, err := o.ctl("recover")
		// The node forgets in a restart that an SSTable is corrupt, and the operator must find it again.
		if err == nil {
			if _, err = o.ctl("verify"); err == nil {
				return
			}
		}
		outcome := "" // the next attempt shows whether the remedy has worked
		switch {
		case attempt == attemptsMax:
			o.Errorf("%s has not recovered: %s\n%s", o.node.Name(), advice, harness.QuietLog(o.node.Log()))
		case strings.Contains(advice, "helenus-agent recover --rejoin"):
			o.abortMovement()
			o.replaceIt()
			return
		case strings.Contains(advice, "ctl recover --lose-writes"):
			began := o.now()
			outcome, _ = o.ctl("recover --lose-writes")
			o.Ledger.Forget()
			o.loseWeakWrites(began)
		case strings.Contains(advice, "ctl repair"):
			o.RunFor(15 * time.Second) // as docs/operations/runbook.md says
			outcome, _ = o.ctl("repair")
			o.RunFor(15 * time.Second)
		default:
			o.RunFor(time.Second)
		}
		if strings.Contains(outcome, "ctl movement abort") {
			o.abortMovement()
		}
	}
}

func (o *carelessOperator) abortMovement() {
	if s := o.node.State(); s != nil && s.Movement != nil {
		_, _ = o.ctl("movement abort") // it may have ended meanwhile
		o.RunFor(2 * time.Second)
	}
}

// followDoctor runs the commands that the doctor's fixes name, whatever their conditions are. Those that need
// arguments, or that scripts cannot run, fail.
func (o *carelessOperator) followDoctor() {
	command := regexp.MustCompile(`ctl ([a-z][\w -]*)`)
	restart := regexp.MustCompile(`(?i)restart (it|the node)|until (a )?restart`)
	for _, f := range harness.TryAdmin[report.Diagnosis](o.Cluster, o.other(), "/doctor", "").Findings {
		isIntended := strings.Contains(f.Problem, "without authentication") || (f.Rule == "handoff" && !o.has("hints"))
		for _, n := range o.Nodes {
			if isIntended || !slices.Contains(f.Nodes, n.Options.Address) {
				continue
			}
			o.T.Logf("doctor: %s: %s %s", n.Name(), f.Problem, f.Fix)
			if n == o.node && restart.MatchString(f.Problem+f.Fix) {
				o.restartNode()
			}
			for _, match := range command.FindAllStringSubmatch(f.Fix, -1) {
				_, _ = o.ctlOn(n, match[1])
			}
		}
	}
}

func (o *carelessOperator) restartNode() {
	o.Do("operator", func(*sim.Actor) error {
		_ = o.node.Stop() // it reports the faults of its disk
		return nil
	})
	o.start()
}

// hasLeft reports whether a node has been decommissioned.
func (o *carelessOperator) hasLeft(n *sim.Node) bool {
	return slices.ContainsFunc(o.Nodes, func(other *sim.Node) bool {
		return other.Up() && n.Agent() != nil && other.State().Node(n.Agent().HostID()) == nil
	})
}

// awaitRing waits for the end of the movements that he has started.
func (o *carelessOperator) awaitRing() {
	o.RunUntil(5*time.Minute, func() bool {
		return !slices.ContainsFunc(o.Nodes, func(n *sim.Node) bool {
			return n != o.node && (!n.Up() || n.State().Movement != nil)
		})
	})
	if o.hasLeft(o.node) {
		o.discard(o.node)
	}
	o.AwaitStable(5 * time.Minute)
}
