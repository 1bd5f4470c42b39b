package durability

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// TestCombinations lets one fault hit the nodes that take part in one operation. Every run has all kinds of table:
// plain, indexed, with a view, with counters, with lightweight transactions and with time windows. The operation must
// end and the nodes must heal without a command, except where the docs name one, and the trial's checks must then pass.
//
// Consecutive seeds go through all pairs of an operation and a fault, and each prints its own. The rest is random.
func TestCombinations(t *testing.T) {
	testenv.Slow(t)
	all := uint64(len(combinedOperations()) * len(combinedFaults()))
	sim.EachSeed(t, testenv.ShortSeedList(3, all), func(t *testing.T, seed uint64) {
		x := newTrial(seed, combinations)
		harness.Run(t, seed, x.layout, x.run)
		x.witness.checkAlerts(t)
	})
}

const combinations = "combinations"

// combination is what one seed of TestCombinations covers.
type combination struct {
	*trial
	operation combinedOperation
	fault     combinedFault

	hitsReceivers bool
	victims       []*sim.Node
	job           report.Job // of the operation, if it has one
	actor         *sim.Node  // the node that runs the operation
}

type combinedOperation struct {
	name          string
	needsBackup   bool
	isStatic      bool                 // it changes neither the ring nor ks.scanned
	start, finish func(c *combination) // either may be nil
}

type combinedFault struct {
	name       string
	victimsMax int
	// inject returns when the fault is over, unless only healing can end it.
	inject func(c *combination)
}

func combinedOperations() []combinedOperation {
	return []combinedOperation{
		{name: "decommission", start: (*combination).startDecommission},
		{name: "none", isStatic: true},
		{name: "replacement", start: (*combination).startReplacement, finish: (*combination).finishReplacement},
		{name: "join", start: func(c *combination) { c.actor = c.addNode("dc1") }},
		{name: "move", start: (*combination).startMove},
		{name: "higher factor", start: (*combination).raiseFactor},
		{name: "repair", isStatic: true, start: (*combination).startRepair, finish: (*combination).finishRepair},
		{name: "backup", needsBackup: true, isStatic: true, start: (*combination).startBackup,
			finish: (*combination).finishBackup},
		{name: "restore", needsBackup: true, start: (*combination).startRestore, finish: (*combination).finishRestore},
	}
}

func combinedFaults() []combinedFault {
	return []combinedFault{
		{name: "bad blocks", victimsMax: 2, inject: (*combination).flipBits},
		{name: "absent files", victimsMax: 1, inject: (*combination).moveFilesAway},
		{name: "passing I/O errors", victimsMax: 2, inject: (*combination).failReads},
		{name: "kill", victimsMax: 1, inject: func(c *combination) { c.crash(c.victims[0], 3*time.Second) }},
		{name: "dead node", victimsMax: 1, inject: (*combination).stayDown},
		{name: "full disk", victimsMax: 1, inject: (*combination).fillDisk},
	}
}

// combination returns the seed's pair. The first seeds have different operations and different faults.
func (x *trial) combination() *combination {
	operations, faults := combinedOperations(), combinedFaults()
	n, m := uint64(len(operations)), uint64(len(faults))
	i := x.seed % (n * m)
	return &combination{trial: x, operation: operations[i%n], fault: faults[(i%n+i/n)%m]}
}

// percentOf returns the percentage of the seeds that have a feature or a fault of TestFeaturesUnderFaults.
func (c *combination) percentOf(o option) int {
	if o.name == backedUp && c.operation.needsBackup {
		return 100
	}
	return map[string]int{"indexes": 100, "views": 100, "counters": 100, transactions: 100, "batches": 100, "TTLs": 100,
		"hints": 50, managedCertificates: 15}[o.name]
}

// adapt changes the layout of a trial.
func (c *combination) adapt(l *sim.Layout) {
	switch {
	case c.operation.isStatic:
		l.Nodes = 3 // so that any two victims share all ranges
	case c.operation.name != "move":
		l.Settings = sim.WithSettings(l.Settings, "num_tokens", "4") // so that streams have gaps
	}
}

// scannedRows is the size of ks.scanned, whose SSTables have enough chunks for two nodes to lose different partitions.
const scannedRows = 300

func (x *trial) combine() {
	c := x.combination()
	c.prepare()

	// The streams are slow, so that the fault comes before most of them.
	c.Throttle("1KiB/s")
	c.actor = c.anyNode()
	actorID := c.actor.HostID()
	if c.operation.start != nil {
		c.operation.start(c)
	}
	c.chooseVictims()
	c.Throttle("64MiB/s")
	fmt.Printf("=== NOTE seed %d covers %s with %s on %s\n",
		c.seed, c.operation.name, c.fault.name, c.describeVictims())

	c.fault.inject(c)
	c.RunFor(max(c.faultsEnd-c.Elapsed(), 0) + time.Millisecond)
	c.heal()
	if c.operation.name == "decommission" { // the node may have left, and then never agrees with the others
		c.finishDecommission(c.actor, actorID)
	}
	c.awaitRecovery()

	if c.operation.finish != nil && !c.T.Failed() {
		c.operation.finish(c)
	}
	c.AwaitStable(5 * time.Minute)
	c.checkHealed()
}

func (c *combination) prepare() {
	c.Define("ALTER TABLE ks.r WITH compaction = {'class': 'TimeWindowCompactionStrategy'}",
		"CREATE TABLE ks.scanned (k text PRIMARY KEY, v int) WITH "+
			"compression = {'class': 'LZ4Compressor', 'chunk_length_in_kb': 1}",
		"CREATE MATERIALIZED VIEW ks.scanned_by_value AS SELECT * FROM ks.scanned "+
			"WHERE v IS NOT NULL AND k IS NOT NULL PRIMARY KEY (k, v)")
	c.InsertKeys("ks.scanned", scannedRows)
	c.RunFor(5 * time.Second)

	for _, n := range c.Nodes {
		c.MustCtl(n, "flush")
		c.MustCtl(n, "compact ks scanned")
	}
}

// chooseVictims chooses among the sources or the receivers of the movement, or else among all nodes.
func (c *combination) chooseVictims() {
	candidates := slices.Clone(c.Nodes)
	c.hitsReceivers = c.draw("role", 2) == 0
	isMoving := func() bool { return c.Nodes[0].State().Schema != nil && c.otherRing() != nil }
	if c.RunUntil(10*time.Second, isMoving) {
		c.RunFor(2 * time.Second) // the receivers get some writes
		candidates = c.participants()
	}

	c.Rand().Shuffle(len(candidates), func(i, j int) { candidates[i], candidates[j] = candidates[j], candidates[i] })
	count := c.fault.victimsMax
	if c.draw("one victim", 3) == 0 {
		count = 1
	}
	c.victims = candidates[:min(len(candidates), count)]
	for _, n := range c.victims {
		c.weak[n.HostID()] = true
		c.TryJob(n, "/flush", "{}")
	}
	c.RunFor(500 * time.Millisecond)
}

func (c *combination) otherRing() *placement.Placement {
	return c.Nodes[0].State().Placement("ks").OtherRing()
}

// participants returns the nodes that gain a range of ks, or those that have one which another gains.
func (c *combination) participants() (nodes []*sim.Node) {
	next := c.otherRing()
	if next == nil {
		return slices.Clone(c.Nodes)
	}

	for _, before := range c.Nodes[0].State().Placement("ks").Ranges() {
		for _, after := range next.Ranges() {
			sources := c.nodesOf(before.Replicas)
			receivers := slices.DeleteFunc(c.nodesOf(after.Replicas), func(n *sim.Node) bool {
				return slices.Contains(sources, n)
			})
			switch {
			case !before.Range.Intersects(after.Range) || len(receivers) == 0:
			case c.hitsReceivers:
				nodes = append(nodes, receivers...)
			default:
				nodes = append(nodes, sources...)
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *sim.Node) bool { return !slices.Contains(nodes, n) })
}

func (c *combination) describeVictims() string {
	role := "node"
	switch {
	case c.otherRing() != nil && c.hitsReceivers:
		role = "receiver"
	case c.otherRing() != nil:
		role = "source"
	}
	return fmt.Sprintf("%d %s(s)", len(c.victims), role)
}

// checkHealed has every node read all its SSTables, and waits until none has a loss.
func (c *combination) checkHealed() {
	for _, n := range c.Nodes {
		c.TryJob(n, "/settings", `{"name": "sstable_scan_interval", "value": "3s"}`)
	}
	c.RunFor(8 * time.Second)

	c.awaitPausedHealing()
	c.eventually("the nodes have not healed", func() error {
		if i := slices.IndexFunc(c.Nodes, c.HasLoss); i >= 0 {
			return errors.New(c.Nodes[i].Name() + ": " + sim.Tail(harness.QuietLog(c.Nodes[i].Log())))
		}
		return nil
	})
	for _, n := range c.Nodes {
		c.TryJob(n, "/settings", `{"name": "sstable_scan_interval", "value": "0s"}`)
	}

	c.awaitRecovery()
	c.WantKeys("ks.scanned", helenus.All, scannedRows)
	c.WantKeys("ks.scanned_by_value", helenus.All, scannedRows)
}

// awaitPausedHealing waits for the nodes that have found so many corrupt SSTables that they heal only every ten
// minutes. The doctor must name their disks meanwhile.
func (c *combination) awaitPausedHealing() {
	for _, n := range c.Nodes {
		if !c.HasLoss(n) || !strings.Contains(n.Log(), "so healing pauses") {
			continue
		}

		findings := harness.TryAdmin[report.Diagnosis](c.Cluster, n, "/doctor", "").Findings
		c.WantAdvice(fmt.Sprint(findings), "had I/O or checksum errors within a day", "replace the disk")
		c.RunUntil(11*time.Minute, func() bool { return !c.HasLoss(n) })
	}
}

func (c *combination) startDecommission() { c.TryJob(c.actor, "/decommission", "{}") }

// startMove moves a node that shares its rack, because any other keeps all ranges.
func (c *combination) startMove() {
	c.actor = c.Nodes[0]
	c.TryJob(c.actor, "/move", fmt.Sprintf(`{"to": ["%d"]}`, c.Rand().Int64()-c.Rand().Int64()))
}

func (c *combination) raiseFactor() { c.TryJob(c.actor, "/replication", c.replicationRequest(4)) }

func (c *combination) startReplacement() {
	c.actor = c.destroyAndSupply(c.actor)
	c.RunUntil(2*time.Minute, func() bool { return c.otherRing() != nil })
}

// finishReplacement follows the advice for a range that has lost two of its replicas. No other fault may need it.
func (c *combination) finishReplacement() {
	if c.fault.name != "bad blocks" || c.RunUntil(time.Minute, c.NothingMoves) {
		return
	}

	status := c.MustCtl(c.Nodes[0], "movement")
	c.WantAdvice(status, "First see ctl recover", "ctl bootstrap resume --lose-writes")
	c.MustCtl(c.Nodes[0], "bootstrap resume --lose-writes")
}

func (c *combination) startRepair() { c.job = c.TryJob(c.actor, "/repair", `{"keyspace": "ks"}`) }

// finishRepair repeats the repair, which may have failed, once the nodes have healed.
func (c *combination) finishRepair() {
	c.checkHealed()
	c.RunJob(c.actor, "/repair", `{"keyspace": "ks"}`, "")
}

func (c *combination) startBackup() { c.TryJob(c.actor, "/backup/now", "{}") }

func (c *combination) finishBackup() {
	c.checkHealed()
	c.RunJob(c.actor, "/backup/now", "{}", "")
	c.noteEvent()
}

// startRestore restores ks.scanned in place, after its rows have been deleted.
func (c *combination) startRestore() {
	c.RunJob(c.actor, "/backup/now", "{}", "")
	r := restoring{c.Cluster}
	at := r.point()
	for i := range 10 {
		c.Must(c.actor, helenus.All, fmt.Sprintf("DELETE FROM ks.scanned WHERE k = 'k%d'", i))
	}
	c.RunFor(archiveSeconds * time.Second)

	r.start(report.RestoreRequest{Keyspace: "ks", Table: "scanned", Time: at, Key: c.key})
}

func (c *combination) finishRestore() { restoring{c.Cluster}.ends("/restore", report.Done, "") }

var userSSTableFile = regexp.MustCompile(`^/data/ks/(\w+)-\w+/\w+-\w+-big-[\w.]+$`)

// userFiles returns the files of a node's SSTables in ks.
func (c *combination) userFiles(n *sim.Node) []string {
	return slices.DeleteFunc(harness.EveryFile(c.T.(*testing.T), n.Disk(), "/data/ks"),
		func(name string) bool { return !userSSTableFile.MatchString(name) })
}

// flipBits corrupts all tables. Two victims must not lose the same partitions, so they share the small tables, and
// lose different parts of ks.scanned.
func (c *combination) flipBits() {
	positions := []float64{0, 0.99}
	if c.operation.isStatic { // all nodes have the same SSTable, so the blocks can be in the same range
		positions = []float64{0.4, 0.6}
	}

	for i, n := range c.victims {
		for _, name := range c.userFiles(n) {
			table := userSSTableFile.FindStringSubmatch(name)[1]
			info, err := n.Disk().Stat(name)
			if !strings.HasSuffix(name, "-Data.db") || err != nil || info.Size == 0 {
				continue
			}

			switch {
			case table == "scanned" && len(c.victims) == 1:
				c.FlipBitAt(n, name, 0.5)
			case table == "scanned" && info.Size > 1<<10:
				c.FlipBitAt(n, name, positions[i])
			case table != "scanned" && c.draw(table, len(c.victims)) == i:
				c.FlipBitAt(n, name, c.Rand().Float64())
			}
		}
		c.MustCtl(n, "invalidatecache chunk")
	}

	// Each partition still has a quorum, unless one replica is missing anyway, or the table is being replaced.
	if c.operation.isStatic {
		c.WantKeys("ks.scanned", helenus.Quorum, scannedRows)
	}
}

// moveFilesAway starts a node once without all or some of its SSTables. They return while it runs, or before its next
// start.
func (c *combination) moveFilesAway() {
	n := c.victims[0]
	c.StopAndWait(n)
	away := map[string][]byte{}
	takesAll := c.draw("all files", 2) == 0
	for _, name := range c.userFiles(n) {
		sstable, _, _ := strings.Cut(name, "-big-")
		if takesAll || c.draw(sstable, 2) == 0 {
			away[name], _ = vfs.ReadFile(n.Disk(), name, 1<<30)
			c.RemoveFiles(n, name)
		}
	}

	c.Restart(n)
	c.RunFor(20 * time.Second)
	if c.HasLoss(n) {
		c.WantAdvice(c.FailingCtl(n, "recover"), "put them back")
		for _, f := range harness.TryAdmin[report.Diagnosis](c.Cluster, n, "/doctor", "").Findings {
			if strings.Contains(f.Fix, "TRUNCATE or DROP") {
				c.Errorf("the doctor's advice destroys all replicas: %+v", f)
			}
		}
	}

	isStopped := c.draw("returns at a start", 2) == 0
	if isStopped {
		c.Kill(n)
	}
	for _, name := range slices.Sorted(maps.Keys(away)) {
		_ = vfs.WriteFile(n.Disk(), name, away[name]) // its table may have been dropped by a restore
	}
	if isStopped {
		c.Restart(n)
	}
	c.wantsNothingRefetched()
}

func (c *combination) failReads() {
	for _, n := range c.victims {
		n.FailReads(sim.AllSSTables)
		c.MustCtl(n, "invalidatecache chunk")
		c.TryJob(n, "/verify", `{"keyspace": "ks"}`)
	}
	c.RunFor(3*time.Second + c.upTo(30*time.Second))

	for _, n := range c.victims {
		if c.HasLoss(n) {
			advice := c.FailingCtl(n, "recover")
			if !strings.Contains(advice, "have I/O errors") || strings.Contains(advice, "--") {
				c.Errorf("the advice must name the errors, and no flag: %s", advice)
			}
		}
		n.RestoreReads()
	}
	c.wantsNothingRefetched()
}

// wantsNothingRefetched waits until the victims serve again, which they must do with their own SSTables.
func (c *combination) wantsNothingRefetched() {
	c.RunFor(5 * time.Second)
	c.AwaitHealed(c.victims...)

	for _, n := range c.victims {
		if log := n.Log(); strings.Contains(log, "fetched lost data") || strings.Contains(log, "scrub rewrote") {
			c.Errorf("%s has discarded intact data:\n%s", n.Name(), sim.Tail(log))
		}
	}
}

func (c *combination) stayDown() {
	c.crashes++
	c.KillAndWait(c.victims[0])
	c.RunFor(30 * time.Second)
	c.Restart(c.victims[0])
}

func (c *combination) fillDisk() {
	c.inject(c.victims, sim.Fault{Kind: sim.FullDisk, At: c.Elapsed(), For: 20 * time.Second})
}
