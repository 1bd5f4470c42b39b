package durability

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/ring"
	"helenus/internal/test/history"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/vfs/vfstest"
)

// faultClass is something that may happen to a trial's cluster. Transient faults recur in the background. Incidents
// happen once each, in a random order.
type faultClass struct {
	option
	kinds     []sim.Kind                          // transient faults
	transient func(x *trial, lasts time.Duration) // starts one that has no Kind
	incident  func(x *trial)
}

// The faults that other code asks for.
const (
	skewedClocks     = "skewed clocks"
	wrongClocks      = "wrong clocks"
	clocksJumpAhead  = "all clocks jump ahead"
	failingRequests  = "failures and crashes at requests to the bucket"
	disasters        = "disaster"
	brieflyFullDisks = "briefly full disks"
	strandedRepair   = "repair without the holder of hints"
	carelessness     = "careless operator"
)

func faultClasses() []faultClass {
	return []faultClass{
		{option: option{name: "partitions", percent: 70},
			kinds: []sim.Kind{sim.CutOneWay, sim.CutBoth, sim.Isolate, sim.Split, sim.Mute, sim.Deaf}},
		{option: option{name: "bad links", percent: 50}, kinds: []sim.Kind{sim.Slow, sim.Lossy, sim.Narrow, sim.Break}},
		{option: option{name: "pauses", percent: 50}, kinds: []sim.Kind{sim.Pause, sim.SlowDisk}},
		{option: option{name: "crashes", percent: 70}, kinds: []sim.Kind{sim.Kill, sim.Power}},
		{option: option{name: "crashes of all nodes", percent: 30}, kinds: []sim.Kind{sim.KillAll, sim.PowerAll}},
		{option: option{name: "full and failing disks", percent: 30}, kinds: []sim.Kind{sim.FullDisk, sim.BadDisk}},
		{option: option{name: brieflyFullDisks, percent: 30}, transient: (*trial).fillBriefly},
		// A restore is only as accurate as the clocks, so with an error of a month it would guarantee nothing.
		{option: option{name: wrongClocks, percent: 40, excludes: backedUp},
			kinds: []sim.Kind{sim.Skew, sim.ClockJump}},
		{option: option{name: skewedClocks, percent: 40, excludes: wrongClocks}},
		{option: option{name: "bucket outages", percent: 60, needs: backedUp}, transient: (*trial).bucketOutage},
		{option: option{name: failingRequests, percent: 70, needs: backedUp}},

		{option: option{name: clocksJumpAhead, percent: 20, excludes: wrongClocks}, incident: (*trial).jumpAhead},
		{option: option{name: "absent node", percent: 50}, incident: (*trial).missWrites},
		{option: option{name: "node behind the metadata", percent: 10}, incident: (*trial).stayBehind},
		{option: option{name: "kill after a burst", percent: 60, needs: periodicSync}, incident: (*trial).killBusyNode},
		{option: option{name: "interrupted coordinator", percent: 70, needs: transactions},
			incident: (*trial).interruptTransactions},
		{option: option{name: "join", percent: 25}, incident: (*trial).joinNode},
		{option: option{name: "replacement", percent: 25}, incident: (*trial).replaceNode},
		{option: option{name: deathInMovement, percent: 20}, incident: (*trial).loseMachinesInMovement},
		{option: option{name: "decommission", percent: 30}, incident: (*trial).decommissionNodes},
		{option: option{name: "lower replication", percent: 25}, incident: (*trial).lowerReplication},
		{option: option{name: "automatic balancing", percent: 15}, incident: (*trial).balanceAutomatically},
		{option: option{name: "deferred cleanup", percent: 20, excludes: "automatic balancing"},
			incident: (*trial).regainUncleanRange},
		{option: option{name: "truncation", percent: 30}, incident: func(x *trial) { x.insist(x.timeline.Truncate) }},
		{option: option{name: "repair", percent: 30}, incident: (*trial).repairAndCompact},
		{option: option{name: strandedRepair, percent: 40, needs: weakWrites}, incident: (*trial).repairWithoutHolder},
		{option: option{name: carelessness, percent: 30}, incident: (*trial).beCareless},
		{option: option{name: "purge", percent: 40}, incident: (*trial).purge},
		{option: option{name: "rollback of all nodes", percent: 20}, incident: (*trial).rollBackCluster},
		{option: option{name: "staging copy", percent: 20, needs: backedUp}, incident: (*trial).runStagingCopy},
		{option: option{name: "import", percent: 30, needs: changefeed}, incident: (*trial).importRows},
		{option: option{name: "restore in place", percent: 50, needs: changefeed}, incident: (*trial).restoreInPlace},
		{option: option{name: "another key", percent: 40, needs: changefeed}, incident: (*trial).recreateRekeyed},
		{option: option{name: "feed update", percent: 30, needs: changefeed}, incident: (*trial).updateFeed},
		{
			option:    option{name: "sink outages", percent: 50, needs: changefeed, excludes: backedUp},
			transient: (*trial).bucketOutage,
		},
		{option: option{name: "lagging nodes", needs: schemaChanges}, transient: (*trial).lag},
		{option: option{name: "hot partition", needs: schemaChanges}, transient: (*trial).heatPartition},
		{option: option{name: "congested leader", needs: schemaChanges}, transient: (*trial).congestLeader},
		{option: option{name: "more schema changes", needs: schemaChanges}, incident: (*trial).letSchemaChange},
		{option: option{name: "sick replica", needs: schemaChanges}, incident: (*trial).truncateBesideSickReplica},
		{option: option{name: "cut-off quorum", needs: schemaChanges}, incident: (*trial).renewBesideCutOffQuorum},
		{option: option{name: "restore of contended keys", needs: backedUp}, incident: (*trial).restoreContended},
		{option: option{name: hardshipIncident}, incident: (*trial).sufferHardship},
		{option: option{name: disasters, percent: 25}}, // comes last; see suffer
	}
}

// suffer takes the cluster through its faults.
func (x *trial) suffer() {
	incidents := slices.DeleteFunc(slices.Clone(x.faults), func(f faultClass) bool { return f.incident == nil })
	x.Rand().Shuffle(len(incidents), func(i, j int) { incidents[i], incidents[j] = incidents[j], incidents[i] })
	x.calm = false
	x.disturb()
	x.RunFor(5 * time.Second)
	x.noteEvent()
	for _, f := range incidents {
		if x.T.Failed() {
			return
		}
		x.T.Logf("at %v: %s", x.Elapsed().Round(time.Millisecond), f.name)
		f.incident(x)
		x.calm = false
		x.noteEvent()
	}
	if x.has(disasters) && !x.T.Failed() {
		x.sufferDisaster()
		x.noteEvent()
	}
}

// disturb starts a random transient fault every few seconds, unless the trial is calm.
func (x *trial) disturb() {
	choices := slices.DeleteFunc(slices.Clone(x.faults),
		func(f faultClass) bool { return f.kinds == nil && f.transient == nil })
	x.At(x.upTo(8*time.Second), "fault", func() {
		if x.over.Load() || len(choices) == 0 {
			return
		}
		x.disturb()
		switch class, lasts := choices[x.Rand().IntN(len(choices))], x.upTo(6*time.Second); {
		case x.calm:
		case class.transient != nil:
			class.transient(x, lasts)
		default:
			f := sim.ChooseFault(x.Rand(), len(x.Nodes), class.kinds)
			f.At, f.For = x.Elapsed(), lasts
			x.inject(slices.Clone(x.Nodes), f)
		}
	})
}

func (x *trial) inject(nodes []*sim.Node, faults ...sim.Fault) {
	for _, f := range faults {
		x.faultsEnd = max(x.faultsEnd, f.At+f.For)
		switch f.Kind {
		case sim.Pause, sim.SlowDisk, sim.FullDisk, sim.BadDisk:
			x.diskStalls[nodes[f.A]] = append(x.diskStalls[nodes[f.A]], f)
		case sim.Kill, sim.Power, sim.KillAll, sim.PowerAll:
			x.crashes++
		}
	}
	x.Inject(nodes, faults)
}

// fillBriefly lets a few writes of a flush find no space, as if another program had filled the disk and then removed
// its file. Unlike after a BadDisk, nobody restarts the node. The flush is an operator's or a periodic one. Only the
// failure of the latter makes the node refuse writes.
func (x *trial) fillBriefly(lasts time.Duration) {
	n := x.anyNode()
	if !n.Up() || n.IsDiskFailing() {
		return
	}
	x.diskStalls[n] = append(x.diskStalls[n], sim.Fault{At: x.Elapsed(), For: lasts})
	x.faultsEnd = max(x.faultsEnd, x.Elapsed()+lasts)
	n.FailDisk(1+x.Rand().IntN(3), fmt.Errorf("%w: %w", sim.ErrInjected, syscall.ENOSPC))
	n.FailsOnly = "Data.db"
	if x.Rand().IntN(4) == 0 {
		x.Go(fmt.Sprint("flush at ", x.Elapsed()), func(*sim.Actor) {
			ctx, cancel := context.WithTimeout(context.Background(), lasts)
			defer cancel()
			_, _ = n.Operate(ctx, "/flush", "{}") // it should fail
		})
	}
	x.At(lasts, "space on "+n.Name(), func() {
		n.FailsOnly = ""
		n.FailDisk(0, nil)
	})
}

// crash kills a node or cuts its power, and restarts it within the given time.
func (x *trial) crash(n *sim.Node, within time.Duration) {
	if !n.Up() {
		return
	}
	x.Note("%s crashes", n.Name())
	x.crashes++
	if x.Rand().IntN(2) == 0 {
		x.Kill(n)
	} else {
		x.CutPower(n)
	}
	r, down := x.Cluster, x.upTo(within)
	x.faultsEnd = max(x.faultsEnd, r.Elapsed()+down)
	r.At(down, "restart of "+n.Name(), func() { r.Restart(n) })
}

// calmDown suspends the transient faults until the end of the incident, and waits until the nodes have recovered.
func (x *trial) calmDown() {
	x.calm = true
	x.RunFor(max(x.faultsEnd-x.Elapsed(), 0) + time.Millisecond)
	x.heal()
	x.awaitRecovery()
}

// heal ends all faults but the lasting outage.
func (x *trial) heal() {
	x.Heal(x.outage.Load().running(x.Nodes))
	x.outage.Load().impose(x)
	x.Objects.Full = false
	clear(x.unreachable)
	x.setClocks()
}

// awaitRecovery waits until the nodes have the same metadata, and each of them can use all replicas.
func (x *trial) awaitRecovery() {
	if !x.RunUntil(time.Minute, x.Agreed) {
		x.Errorf("the nodes have not recovered")
	}
	clear(x.Conns) // their nodes may have restarted
	for _, n := range x.Nodes {
		x.retry("a read through "+n.Name(), func() error {
			_, err := x.Query(n, helenus.All, "SELECT * FROM ks.empty")
			return err
		})
	}
}

// everywhere sends a request to all nodes. It may fail.
func (x *trial) everywhere(path, body string) {
	for _, n := range x.Nodes {
		x.TryJob(n, path, body)
	}
	x.RunFor(time.Second)
}

// missWrites stops a node. Without hints, the writes that it misses depend on the other two replicas and their backups.
func (x *trial) missWrites() {
	x.calmDown()
	x.missWritesOn(x.anyNode())
}

func (x *trial) missWritesOn(absent *sim.Node) {
	x.weak[absent.HostID()] = true
	x.StopAndWait(absent)
	x.RunFor(4 * time.Second)
	x.Restart(absent)
}

// stayBehind keeps a node from storing a schema change, until it has stopped serving clients. It must resume by itself.
func (x *trial) stayBehind() {
	x.calmDown()
	nodes := x.nodesIn("dc1")
	i := x.Rand().IntN(len(nodes))
	stuck, other := nodes[i], nodes[(i+1)%len(nodes)]
	stuck.Hold(harness.MetadataLogFiles)
	x.retry("a schema change", func() error {
		_, err := x.Query(other, helenus.One, "CREATE TABLE IF NOT EXISTS ks.later (k int PRIMARY KEY)")
		return err
	})
	x.RunFor(harness.SuspendedWithin)
	x.WantServing(stuck, false)
	stuck.Hold()
	x.awaitRecovery()
}

// killBusyNode kills a node that has not synced its last writes, and then continues the same writes through it.
func (x *trial) killBusyNode() {
	x.calmDown()
	n := x.anyNode()
	// The last writes are of one kind, because a kind that syncs the log would save those before it.
	kind := x.writes[x.Rand().IntN(len(x.writes))]
	if slices.Contains(x.writes, history.Increment) && x.Rand().IntN(2) == 0 {
		kind = history.Increment
	}
	writers := []*history.Writer{x.timeline.Writer(kind), x.timeline.Writer(kind), x.timeline.Writer(kind)}
	x.burst(n, 6, writers...)
	x.crash(n, time.Second)
	x.calmDown()
	x.burst(n, 3, writers...)
}

// interruptTransactions mutes a node between the two phases of some rounds, so that only its own replica accepts them.
// Their clients then ask another node for the outcome.
func (x *trial) interruptTransactions() {
	x.calmDown()
	n := x.anyNode()
	var writers []*history.Writer
	for range 8 {
		writers = append(writers, x.timeline.Writer(history.Conditional))
	}
	x.burst(n, 1, writers...)
	const delay = 200 * time.Millisecond
	x.DelayTo(n, delay)
	x.At(delay*3/4, "interruption of "+n.Name(), func() { x.Mute(n) })
	if x.Rand().IntN(3) == 0 {
		x.At(2*delay, "crash of "+n.Name(), func() { x.crash(n, time.Second) })
	}
	x.burst(n, 1, writers...)
	x.DelayTo(n, 0)
	x.burst(x.anyOf(x.Others(n)), 1, writers...)
	x.Unmute(n, x.Rand().IntN(3) > 0)
}

// strandWrites cuts a node off while it coordinates writes at ONE and ANY. It then has their only copies: as a replica,
// or in hints whose delivery stays paused.
func (x *trial) strandWrites(n *sim.Node) {
	if !x.has(weakWrites) {
		return
	}
	x.Operate(n, "/hints/settings", `{"paused": true}`)
	var writers []*history.Writer
	for range 10 {
		writers = append(writers, x.timeline.Writer(weakKinds...))
	}
	isolation := sim.Fault{Kind: sim.Isolate, A: slices.Index(x.Nodes, n)}
	x.CutLinks(x.Nodes, isolation, true)
	x.burst(n, 2, writers...)
	for _, other := range x.Nodes {
		if other != n {
			x.Network().DropConnections(n.Host(), other.Host()) // or the writes would merely be late
		}
	}
	x.CutLinks(x.Nodes, isolation, false)
	x.RunFor(syncPeriod * 3 / 2) // so that a crash does not excuse their loss
}

// repairWithoutHolder repairs all ranges that it can while a node is down that has the only copies of some writes.
func (x *trial) repairWithoutHolder() {
	x.calmDown()
	holder := x.anyOf(x.nodesIn("dc1"))
	x.strandWrites(holder)
	x.weak[holder.HostID()] = true
	x.StopAndWait(holder)
	x.RunFor(2 * time.Second)

	s := x.Others(holder)[0].State()
	for _, arc := range s.Placement("ks").Ranges() {
		isHolder := func(n *ring.Node) bool { return n.Endpoint.Addr() == holder.Host().Addr() }
		if slices.ContainsFunc(arc.Replicas, isHolder) {
			continue
		}
		isRunner := func(n *sim.Node) bool { return n.Host().Addr() == arc.Replicas[0].Endpoint.Addr() }
		x.TryJob(x.Nodes[slices.IndexFunc(x.Nodes, isRunner)], "/repair", fmt.Sprintf(`{"keyspace": "ks", "tables": `+
			`["plain"], "start_token": %q, "end_token": %q}`, s.Partitioner.Format(arc.Range.Left),
			s.Partitioner.Format(arc.Range.Right)))
	}
	x.RunFor(15 * time.Second) // a repair ends with a pause of the longest request timeout
	x.Restart(holder)          // which also resumes its hints
	x.calmDown()
}

// awaitMovement waits for the end of a movement to n. Often n's base backups are late, so its archive alone must not
// count.
func (x *trial) awaitMovement(n *sim.Node) {
	if x.stalled == nil && x.Rand().IntN(2) == 0 {
		x.stalled = n
	}
	x.AwaitStable(5 * time.Minute)
}

func (x *trial) joinNode() { x.awaitMovement(x.addNode("dc1")) }

func (x *trial) replaceNode() {
	n := x.anyNode()
	if x.factor("dc2") < 3 { // fewer replicas cannot lose one
		n = x.anyOf(x.nodesIn("dc1"))
	}
	x.replace(n)
}

func (x *trial) replace(n *sim.Node) { x.awaitMovement(x.destroyAndSupply(n)) }

// destroyAndSupply loses a machine, and starts an empty one as its replacement.
func (x *trial) destroyAndSupply(n *sim.Node) *sim.Node {
	x.noteLostDisk()
	x.Lose(n)
	return x.addReplacement(n)
}

// noteLostDisk excuses the writes that only one node had.
func (x *trial) noteLostDisk() {
	x.events = append(x.events, x.now().Unix())
	x.lostDisks = true
	x.timeline.LoseDisk(x.now())
}

// decommissionNodes decommissions a node that has the only copies of some writes. Sometimes a second node follows,
// which may have received its hints.
func (x *trial) decommissionNodes() {
	x.calmDown()
	n := x.anyOf(x.nodesIn("dc1"))
	if x.Rand().IntN(2) == 0 { // it gets its hints while it is leaving
		x.TryJob(n, "/decommission", "{}")
		x.RunUntil(5*time.Second, func() bool { return n.State().Movement != nil })
	}
	x.strandWrites(n)
	x.calm = false
	x.decommission(n)
	if x.Rand().IntN(3) == 0 && !x.has(disasters) { // which needs nodes to lose
		x.decommission(x.anyOf(x.nodesIn("dc1")))
	}
	x.awaitMovement(x.anyNode())
}

// decommission repeats the command until the node has left, and then destroys the node.
func (x *trial) decommission(n *sim.Node) { x.finishDecommission(n, n.Agent().HostID()) }

// finishDecommission is like decommission, for a node that may be down or have left already.
func (x *trial) finishDecommission(n *sim.Node, id helenus.HostID) {
	gone := func() bool {
		return slices.ContainsFunc(x.Nodes, func(n *sim.Node) bool { return n.Up() && n.State().Node(id) == nil })
	}
	for i := 0; i < 60 && !gone() && !x.T.Failed(); i++ {
		x.TryJob(n, "/decommission", "{}")
		if !x.RunUntil(5*time.Second, gone) {
			x.TryJob(n, "/hints/settings", `{"paused": false, "throttle_kib_per_sec": 1}`) // they outlast the streaming
		}
	}
	if !gone() {
		x.Errorf("%s has not left: %s", n.Name(), harness.QuietLog(n.Log()))
	}
	x.RunFor(x.upTo(2 * time.Second))
	x.discard(n)
}

// factor returns the replication factor of keyspace ks in a datacenter.
func (x *trial) factor(dc string) (factor int) {
	for _, n := range x.Nodes {
		if s := n.Agent(); s != nil && s.State().Schema.Keyspaces["ks"] != nil {
			_, _ = fmt.Sscan(s.State().Schema.Keyspaces["ks"].Replication.Options[dc], &factor) // empty is 0
			break
		}
	}
	return factor
}

// replicationRequest returns the request that sets the replication factor of keyspace ks in dc1.
func (x *trial) replicationRequest(factor int) string {
	text := fmt.Sprint("dc1:", factor)
	if far := x.factor("dc2"); far > 0 {
		text += fmt.Sprint(",dc2:", far)
	}
	return fmt.Sprintf(`{"keyspace": "ks", "factors": %q}`, text)
}

// lowerReplication lowers the replication factor while one replica has the only copies of some writes, and raises it
// again.
func (x *trial) lowerReplication() {
	x.calmDown()
	n := x.anyOf(x.nodesIn("dc1"))
	x.strandWrites(n)
	x.awaitRecovery()
	x.calm = false
	for _, factor := range []int{1 + x.Rand().IntN(2), 3} {
		x.retry("the change of replication", func() error {
			j := x.TryJob(x.anyNode(), "/replication", x.replicationRequest(factor))
			if j.ID != "" {
				x.RunFor(time.Second)
			}
			x.AwaitStable(5 * time.Minute)
			if x.factor("dc1") != factor {
				return fmt.Errorf("%+v", j)
			}
			return nil
		})
		x.events = append(x.events, x.now().Unix())
	}
	x.retry("resuming hints", func() error {
		if harness.TryAdmin[report.HintSettings](x.Cluster, n, "/hints/settings",
			`{"paused": false}`).WindowMillis == 0 {
			return errors.New("no response")
		}
		return nil
	})
}

// balanceAutomatically gives a node a smaller share, and waits for the cluster to act on that while faults go on.
// Measuring needs all nodes, so the faults pause until the run has started.
func (x *trial) balanceAutomatically() {
	x.calmDown()
	n := x.lowerShare()
	// The lowered share is only a few rows, and no automatic run starts for a tolerance that cannot be reached.
	x.Operate(n, "/balance/goal",
		`{"automatic": true, "after_seconds": 1, "budget_bytes": 1000000000, "tolerance": 0.5}`)
	for i := 0; i < 15 && harness.BalanceRun(n).State == ""; i++ {
		x.everywhere("/flush", `{"keyspace": "ks"}`)
	}
	x.calm = false
	x.RunFor(15 * time.Second)
	x.calmDown()
	x.Operate(n, "/balance/goal", `{"automatic": false}`)
	x.RunUntil(time.Minute, func() bool {
		return harness.BalanceRun(n).State == "" || harness.BalanceRun(n).State.Over()
	})
	x.AwaitStable(5 * time.Minute)
	x.T.Logf("automatic balancing made %d moves", harness.BalanceRun(n).Moves)
}

// lowerShare adds data to measure, gives a node a smaller share of it, and returns that node.
func (x *trial) lowerShare() *sim.Node {
	x.Define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob)")
	x.InsertBlobs("ks.bulk", 0, 150, 2<<10)
	// The racks have a copy each, so the node needs a neighbor in its own.
	n := x.Nodes[0]
	for _, a := range x.nodesIn("dc1") {
		isNeighbor := func(b *sim.Node) bool { return a != b && a.Options.Rack == b.Options.Rack }
		if slices.ContainsFunc(x.nodesIn("dc1"), isNeighbor) {
			n = a
		}
	}
	x.Operate(n, "/balance/goal", fmt.Sprintf(`{"bytes_min": 1, "weights": {%q: "0.05"}}`, n.Options.Address))
	return n
}

// regainUncleanRange holds a balancing run after its first move, so that nodes keep the rows that they have given up.
// It purges those rows, and moves the token back while faults go on.
func (x *trial) regainUncleanRange() {
	x.calmDown()
	n := x.lowerShare()
	x.everywhere("/flush", `{"keyspace": "ks"}`)
	const request = `{"goal": "{}", "delay_seconds": 86400}`
	if harness.TryAdmin[report.Balancing](x.Cluster, n, "/balance/run", request).State == "" {
		x.T.Log("the ring has no plan")
		return
	}
	x.RunUntil(5*time.Minute, func() bool {
		return len(harness.BalanceRun(n).Done) > 0 || harness.BalanceRun(n).State.Over()
	})
	if run := harness.BalanceRun(n); len(run.Done) > 0 {
		x.deleteForGood()
		x.T.Logf("%d nodes have put off their cleanup", len(n.State().Leftovers))
		x.calm = false
		first := run.Done[0]
		moved := x.Nodes[slices.IndexFunc(x.Nodes, func(n *sim.Node) bool { return n.Options.Address == first.Node })]
		x.TryJob(moved, "/move", fmt.Sprintf(`{"to": [%q]}`, first.From))
		x.RunFor(10 * time.Second)
		x.calmDown()
	}
	x.TryJob(n, "/balance/order", `{"order": "abort"}`)
	if !x.RunUntil(5*time.Minute, func() bool { return harness.BalanceRun(n).State.Over() }) {
		x.Errorf("the aborted run has not ended: %+v", harness.BalanceRun(n))
	}
	x.RunFor(3 * time.Second) // the move may have waited for the last cleanup
	x.AwaitStable(5 * time.Minute)
}

func (x *trial) compactAll() {
	x.everywhere("/flush", `{"keyspace": "ks"}`)
	x.everywhere("/compact", `{"keyspace": "ks"}`)
}

func (x *trial) repairAndCompact() {
	tables := `"plain"`
	if x.has(largeRows) {
		tables += `, "large"`
	}
	x.TryJob(x.anyNode(), "/repair", `{"keyspace": "ks", "tables": [`+tables+`]}`)
	x.RunFor(3 * time.Second)
	x.compactAll()
}

// purge deletes rows for good. All nodes but one then make base backups that have neither the rows nor tombstones.
// Often a join has just taken ranges from that one, so that its old base backup has rows whose deletion it never sees.
func (x *trial) purge() {
	x.stalled = x.anyOf(x.nodesIn("dc1"))
	if x.has(backedUp) && x.Rand().IntN(3) > 0 {
		x.stalled = x.joinAndFindDonor()
	}
	x.deleteForGood()
}

// deleteForGood deletes rows, compacts their tombstones away, and makes base backups.
func (x *trial) deleteForGood() {
	// With periodic sync, a crash may lose the deletions on some replicas. Repair would not restore them, because it
	// skips purgeable tombstones.
	for maybeLost := true; maybeLost && !x.T.Failed(); {
		crashes := x.crashes
		x.insist(x.timeline.Thin)
		x.RunFor(2 * skewMax)
		maybeLost = x.has(periodicSync) && x.crashes > crashes
	}
	x.compactAll()
	if x.has(backedUp) {
		x.TryJob(x.anyNode(), "/backup/now", "{}")
		x.RunFor(archiveSeconds * time.Second)
		x.purged = x.now().Unix() + 2
	}
}

// joinAndFindDonor adds a node, and returns one that has given up some of the rows that purge deletes.
func (x *trial) joinAndFindDonor() *sim.Node {
	x.calmDown()
	donor, before := x.anyNode(), x.Nodes[0].State()
	x.addNode("dc1")
	x.AwaitStable(5 * time.Minute)
	if x.T.Failed() {
		return donor
	}
	x.calm = false
	for k := range 20 {
		at := before.Partitioner.Token(binary.BigEndian.AppendUint32(nil, uint32(k)))
		for _, n := range x.Nodes {
			if before.Placement("ks").Replicates(n.HostID(), at) &&
				!n.State().Placement("ks").Replicates(n.HostID(), at) {
				donor = n
			}
		}
	}
	return donor
}

// jumpAhead makes all tombstones so far old enough to be purged after the next repair.
func (x *trial) jumpAhead() {
	x.behind.Store(0)
	x.setClocks()
	x.repairAndCompact()
}

// takeImages copies the disks of all nodes at the same moment. It also returns how long ago the oldest write that they
// may lack was acknowledged.
func (x *trial) takeImages() (images []*vfstest.Mem, unsynced time.Duration) {
	x.calmDown()
	for _, n := range x.Nodes {
		unsynced = max(unsynced, x.unsynced(n))
	}
	x.checkHistory(false)
	return diskImages(x.Nodes), unsynced
}

// outgrowImages runs until the nodes, and their backup, are well ahead of their images.
func (x *trial) outgrowImages() {
	for _, n := range x.Nodes {
		if x.Rand().IntN(2) == 0 { // a restart begins a new segment of the commit log
			x.crash(n, time.Second)
		}
	}
	x.RunFor(3 * time.Second)
	x.events = append(x.events, x.now().Unix())
	x.RunFor((archiveSeconds + 2) * time.Second)
	x.calmDown()
	if x.has(backedUp) {
		x.copyBackup()
	}
}

// rollBackCluster boots all nodes from earlier images of their disks.
func (x *trial) rollBackCluster() {
	images, unsynced := x.takeImages()
	taken, takenByClock := time.Now(), x.now()
	x.outgrowImages()
	for i, n := range x.Nodes {
		n.CutPower(images[i])
	}
	x.Ledger.Forget()
	x.ForgetEpochs()
	x.consumer.excuse(taken.Add(-unsynced))
	x.Registers.RollBack(taken, taken.Add(-unsynced))
	x.timeline.RollBack(takenByClock, takenByClock.Add(-unsynced))
	x.RunFor(3 * skewMax) // so that no second belongs to both histories
	x.calmDown()
	if x.has(backedUp) && !x.T.Failed() {
		x.RunUntil(30*time.Second, func() bool { return hasDiverged(x.Cluster) })
		x.checkHistory(true)
	}
	x.continueFeed()
}

// runStagingCopy boots images of all disks as a second cluster, which reaches the bucket but not the first cluster.
func (x *trial) runStagingCopy() {
	images, _ := x.takeImages()
	x.outgrowImages()
	staging := stagingCluster(x.Cluster, images)
	for _, n := range staging.Nodes {
		x.setClock(n)
		x.Restart(n)
	}
	// No restore of the first cluster may have this row. Its key belongs to no writer.
	x.retry("a write to the staging copy", func() error {
		_, err := staging.Query(x.anyOf(staging.Nodes), helenus.Quorum, "INSERT INTO ks.plain (k, v) VALUES (-1, 1)")
		return err
	})
	x.events = append(x.events, x.now().Unix()+2)
	x.RunFor((archiveSeconds + 2) * time.Second)
	x.discard(staging.Nodes...)
}

// discard destroys nodes that are no members of the cluster, so that no write may depend on them.
func (x *trial) discard(nodes ...*sim.Node) {
	crashed := x.Crashed
	x.Crashed = nil
	for _, n := range nodes {
		x.Lose(n)
	}
	x.Crashed = crashed
}
