package durability

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestLiveness is TestFeaturesUnderFaults with an outage that stays in place after the random phase, for days by the
// clocks. Everything that does not need the missing nodes must go on, and the cluster must heal by itself afterwards.
// docs/design/simulation.md lists the requirements. The method is that of TigerBeetle's "Simulation Testing For
// Liveness".
func TestLiveness(t *testing.T) {
	testenv.Slow(t)
	runTrials(t, max(2, 200*testenv.Soak()), liveness)
}

// percentBesideLiveness returns the percentage of the seeds of TestLiveness that have a feature or fault.
func percentBesideLiveness(o option) int {
	switch o.name {
	case twoDatacenters, "hints", deathInMovement:
		return 50
	case wrongClocks, disasters: // they are beyond the fault model
		return 0
	case clocksJumpAhead: // they do so in every seed
		return 0
	}
	if o.isIncident() {
		return o.percent / 4 // the outage makes a seed expensive enough
	}
	if slices.Contains([]string{largeRows, backedUp, changefeed, "tiny commit log"}, o.name) {
		return o.percent / 2
	}
	return o.percent
}

const (
	// diskBytes is the size of each node's disk in TestLiveness. Shards are scaled down with the data.
	diskBytes  = 24 << 20
	shardBytes = 64 << 10

	// hoursInOutage is how many hours the application works through, before days pass.
	hoursInOutage = 4
	// The clocks advance by one of these before each round of repair. The first makes only the tables with an hour of
	// grace due, which is much cheaper.
	shortRepairDue, longRepairDue = 14 * time.Hour, 4 * harness.Day
	// repairRoundsMax is how many rounds of repair may pass before tombstones are released: a table's first round
	// releases nothing, and writes in progress can lower another one.
	repairRoundsMax = 3
	// livenessSpan bounds the time by which the clocks of one seed advance.
	livenessSpan = (3*repairRoundsMax + 1) * longRepairDue

	// noticeMax is how long the nodes may take to adapt to an outage, or to its end.
	noticeMax = 40 * time.Second
)

// endure runs the phases of TestLiveness that follow the random one.
func (x *trial) endure() {
	x.mostlyWaits.Store(true)
	defer x.mostlyWaits.Store(false)
	o := x.newOperator()
	defer o.cancel()
	phases := []func(){o.prepare, o.healBadBlocks, o.beginOutage, o.workThroughOutage, o.maintainFleet,
		o.corruptInOutage, o.endOutage, o.checkHealed, o.fillAndGetOut}
	for _, phase := range phases {
		if !x.T.Failed() {
			phase()
		}
	}
	x.T.Logf(
		"%d requests had to succeed, and %d did not",
		x.application.required.Load(),
		x.application.impossible.Load(),
	)
}

// prepare lets the random phase end, and makes repairs follow each other quickly.
func (o *operator) prepare() {
	o.calmDown()
	o.AwaitStable(5 * time.Minute)
	o.createSideKeyspaces()
	o.MustCtl(o.Nodes[0], "repair schedule --intensity 1")
	o.MustCtl(o.Nodes[0], "repair schedule wide --off")
}

// isAboutSetup reports whether a finding describes how the trial has set up its cluster, or how it uses it.
func isAboutSetup(f report.Finding) bool {
	hasReplacedNode := f.Rule == "certificates" && strings.Contains(f.Problem, "removed without erasing")
	return hasReplacedNode ||
		slices.Contains([]string{"open-port", "handoff", "clock-skew", "racks", "skew", "token-imbalance",
			"few-replicas", "settings"}, f.Rule)
}

// beginOutage starts the outage among transient faults, often during a command, and then ends the transient faults.
func (o *operator) beginOutage() {
	kind := o.outageKind()
	lasting := kind.choose(o.trial)
	lasting.name = kind.name
	o.calm = false
	o.RunFor(o.upTo(8 * time.Second))
	if o.Rand().IntN(2) == 0 {
		o.launch(harness.Pick(o.Rand(), movingCommands()...), o.anyNode())
		o.RunFor(o.upTo(500 * time.Millisecond))
	}
	o.T.Logf("at %v: outage: %s", o.Elapsed().Round(time.Millisecond), lasting.describe(o.Nodes))
	o.outage.Store(&lasting)
	o.outageBegan = o.now()
	lasting.impose(o.trial)
	if kind.name == fullDisk {
		o.keepFull(lasting.full[0])
	}
	o.RunFor(o.upTo(3 * time.Second))
	o.calm = true
	o.RunFor(max(o.faultsEnd-o.Elapsed(), 0) + time.Millisecond)
	o.heal()
	o.RunFor(noticeMax)
	o.application.strict.Store(true)
	o.noticed = o.Elapsed()
	o.RunFor(time.Minute - noticeMax) // until then, a minority would take the passing hours for errors of its clocks
}

func (o *operator) workThroughOutage() {
	if o.outage.Load().name == cutOffDatacenter {
		o.runOnBothSides()
	}
	for range hoursInOutage {
		if o.T.Failed() {
			return
		}
		o.advanceClocks(time.Hour + time.Second)
		o.application.workForAnHour()
		o.loadHourly()
		if o.Rand().IntN(2) == 0 {
			o.application.restart()
		}
		for range 3 {
			o.runAny()
		}
		o.RunFor(3 * time.Second)
	}
	if o.Rand().IntN(4) == 0 {
		o.addMachine()
		o.RunFor(5 * time.Second)
	}
	o.checkOutageIsReported()
	o.checkWaits()
	o.awaitPurging()
	o.checkRefusals()
}

// endOutage ends the outage. What was possible during it must stay so while the nodes return.
func (o *operator) endOutage() {
	o.T.Logf("at %v: the outage ends", o.Elapsed().Round(time.Millisecond))
	replacements := o.replaceDeadMachines()
	o.outageEnded.Store(true)
	o.Heal(o.Nodes)
	o.setClocks()
	o.RunFor(noticeMax)
	o.outage.Store(&lastingOutage{})
	o.acceptDoubleLoss(replacements)
	o.awaitCommands()
	o.AwaitStable(5 * time.Minute)
	o.AwaitEmptyQueues(drainMax)
	o.loadHourly()
	o.abandonLoads()
}

// replaceDeadMachines decides in half of the seeds that a dead node or rack never returns, and supplies empty machines.
// The operator gives no other command, whatever has been waiting for those nodes.
func (o *operator) replaceDeadMachines() (replacements []*sim.Node) {
	lasting := o.outage.Load()
	isOneRack := lasting.name == deadNode || lasting.name == deadRack
	if !isOneRack || o.draw("machines never return", 2) == 0 {
		return nil
	}
	survivor := lasting.running(o.Nodes)[0]
	isSurvivable := o.hasMajority(survivor, o.Newest) && (lasting.down[0].Options.Datacenter == "dc1" ||
		o.factor("dc2") >= 3)
	if !isSurvivable {
		return nil
	}
	o.T.Logf("at %v: the dead machines are replaced", o.Elapsed().Round(time.Millisecond))
	o.lostDisks = true
	o.timeline.LoseDisk(o.outageBegan)
	for _, n := range lasting.down {
		o.Lose(n)
	}
	for _, n := range lasting.down {
		if meta.FindNode(o.Newest, n.Options.Address) != nil { // it may have been decommissioned as it died
			replacements = append(replacements, o.addReplacement(n))
		}
	}
	return replacements
}

// checkHealed checks that the cluster becomes healthy and gives space back, although nobody gives it a command.
func (o *operator) checkHealed() {
	// Hints and repairs have mixed old events into new SSTables, which keep the older ones until they expire too.
	for round := 1; !o.T.Failed(); round++ {
		o.awaitPurging()
		err := o.await(70*time.Second, o.checkSpace) // compaction looks for expired SSTables once a minute
		if err == nil {
			break
		}
		if round == repairRoundsMax {
			o.Errorf("space is not given back: %v", err)
		}
	}
	o.advanceClocks(20 * time.Minute) // the doctor remembers reads of many tombstones for a quarter of an hour
	o.eventually("the cluster is not healthy", func() error {
		for _, f := range o.diagnose(o.anyNode()) {
			if !isAboutSetup(f) {
				return fmt.Errorf("the doctor reports %+v", f)
			}
		}
		return nil
	})
	o.application.strict.Store(false)
	// The low threshold is meant for the queue. The final checks read large rows with more tombstones within grace.
	o.MustCtl(o.anyNode(), "config set --persist tombstone_failure_threshold 100000")
}

// await repeats a check until it passes or some time is over, and returns its last result.
func (x *trial) await(within time.Duration, check func() error) error {
	err := check()
	for deadline := x.Elapsed() + within; err != nil && x.Elapsed() < deadline && !x.T.Failed(); err = check() {
		x.RunFor(5 * time.Second)
	}
	return err
}

// eventually fails the test unless a check passes within five minutes.
func (x *trial) eventually(problem string, check func() error) {
	if err := x.await(5*time.Minute, check); err != nil {
		x.Errorf("%s: %v", problem, err)
	}
}

// advanceClocks moves all clocks ahead, which is much cheaper than simulating that time.
func (x *trial) advanceClocks(by time.Duration) {
	x.behind.Add(-int64(by))
	x.setClocks()
}

// ringsOf returns the ring of a placement, and the other one if data moves.
func ringsOf(p *placement.Placement) []*placement.Placement {
	if p.OtherRing() == nil {
		return []*placement.Placement{p}
	}
	return []*placement.Placement{p, p.OtherRing()}
}

// sparedRanges returns the ranges of a table that the outage is no reason to leave unrepaired: all their replicas can
// count on each other and on a majority of the voters, and stay the same. At the ends of a broken link,
// repairs run but record no new time, because of the hints that cannot be delivered.
func (x *trial) sparedRanges(s *meta.State, t *schema.Table) (spared []placement.RangeReplicas) {
	o, p := x.outage.Load(), s.Placement(t.Keyspace)
	for _, r := range p.Ranges() {
		replicas := x.nodesOf(r.Replicas)
		lacksMajority := func(n *sim.Node) bool { return !x.hasMajority(n, s) }
		if o.spares(replicas) && !slices.ContainsFunc(replicas, lacksMajority) && !moves(p, r) &&
			!slices.ContainsFunc(replicas, x.endsBrokenLink) {
			spared = append(spared, r)
		}
	}
	return spared
}

// moves reports whether any part of a range has other replicas in the second ring of a movement.
func moves(p *placement.Placement, r placement.RangeReplicas) bool {
	if p.OtherRing() == nil {
		return false
	}
	isReplica := func(n *placement.Node) bool {
		return slices.ContainsFunc(r.Replicas, func(old *placement.Node) bool { return old.HostID == n.HostID })
	}
	return slices.ContainsFunc(p.OtherRing().Ranges(), func(other placement.RangeReplicas) bool {
		same := len(other.Replicas) == len(r.Replicas) &&
			!slices.ContainsFunc(other.Replicas, func(n *placement.Node) bool { return !isReplica(n) })
		return other.Range.Intersects(r.Range) && !same
	})
}

// lagging describes a spared range of some keyspaces in which a time is earlier than wanted, or returns "".
func (x *trial) lagging(
	keyspaces []string, lacks func(s *meta.State, t *schema.Table, r placement.RangeReplicas) int64,
) string {
	s := x.Newest
	for _, name := range keyspaces {
		for _, t := range s.Schema.Keyspaces[name].SortedTables() {
			if t.Keyspace != "ks" && t.Options.GCGraceSeconds > 3600 {
				continue
			}
			for _, r := range x.sparedRanges(s, t) {
				if seconds := lacks(s, t, r); seconds > 0 {
					return fmt.Sprintf("%v of %s.%s by %v", r.Range, name, t.Name, time.Duration(seconds)*time.Second)
				}
			}
		}
	}
	return ""
}

// awaitRepair waits until the automatic repair has covered all spared ranges of some keyspaces since the last jump of
// the clocks.
func (x *trial) awaitRepair(keyspaces ...string) {
	since := x.now().Add(-time.Hour).Unix()
	unrepaired := func(s *meta.State, t *schema.Table, r placement.RangeReplicas) int64 {
		return since - s.RepairedSince(t.ID, r.Range)
	}
	// After a session has failed on a replica with a loss, each table is repaired alone, which takes about 47 s.
	deadline := x.Elapsed() + 3*time.Minute
	for _, ks := range x.Newest.Schema.Sorted() {
		if x.Newest.NeedsRepair(ks.Name) {
			deadline += time.Duration(len(ks.Tables)) * time.Minute
		}
	}
	for ; !x.T.Failed(); x.RunFor(time.Second) {
		left := x.lagging(keyspaces, unrepaired)
		if left == "" {
			return
		}
		if x.Elapsed() > deadline {
			x.Errorf("automatic repair lags in %s: %s", left, x.MustCtl(x.anyOf(x.serving()), "repair status"))
			return
		}
	}
}

// awaitPurging lets days pass until the spared ranges may purge the tombstones that the application has written so far.
// That needs every member's report, so during an outage of a member the ranges only have to be repaired.
func (x *trial) awaitPurging() {
	written := x.now().Unix()
	held := func(s *meta.State, t *schema.Table, r placement.RangeReplicas) int64 {
		policy := s.PurgePolicy(t)
		// The cap of a load that has ended is lifted by a repair of the whole table, which an outage prevents.
		isCapped := policy.Wait(written, x.now().Unix()).LoadUntil > 0 && !x.outage.Load().spares(x.Nodes)
		// A view takes up to six rounds even in a healthy cluster; see store/matview/doc.go.
		if t.View != nil || len(policy.RunningLoads()) > 0 || isCapped || !x.allMembersReport() {
			return 0
		}
		return written - policy.Horizon(x.now().Unix()).Least(r.Range)
	}
	for round := 1; !x.T.Failed(); round++ {
		if x.draw("days of outage", 5) == 0 {
			x.advanceClocks(longRepairDue)
			x.awaitRepair("app", "near", "ks")
		} else {
			x.advanceClocks(shortRepairDue)
			x.awaitRepair("app", "near")
		}
		x.RunFor(2 * time.Second) // for the leader to lift the caps of loads
		left := x.lagging([]string{"app", "near"}, held)
		x.T.Logf(
			"at %v: round %d of repair has ended; purging lags in %q",
			x.Elapsed().Round(time.Millisecond),
			round,
			left,
		)
		if left == "" {
			return
		}
		if round == repairRoundsMax {
			x.Errorf("after %d rounds of repair, purging lags in %s", round, left)
			return
		}
	}
}

// allMembersReport reports whether the outage lets every member respond to the repairs of all others. A full disk does.
func (x *trial) allMembersReport() bool {
	o := x.outage.Load()
	for _, a := range x.Nodes {
		if slices.ContainsFunc(x.Nodes, func(b *sim.Node) bool { return !o.canAsk(a, b) }) {
			return false
		}
	}
	return true
}

// checkSpace checks that no node keeps the deleted and expired data of the outage, or more commit log than its limit.
func (o *operator) checkSpace() error {
	for _, n := range o.Nodes {
		// Size-tiered compaction may leave a few SSTables alone for good, but expired time windows must go.
		queue, events := o.TableStats(n, "app", "queue").Retention, o.TableStats(n, "app", "events").Retention
		if max(queue.Retained, events.Retained+events.Purgeable) >= deletedPerHour {
			return fmt.Errorf("%s keeps %+v of the queue, and %+v of the events", n.Name(), queue, events)
		}
		logged, err := n.Metrics().Number("commit_log")
		if err != nil {
			return err
		}
		if limit := n.Config().CommitLogTotalBytes + 2*n.Config().CommitLogSegmentBytes; int64(logged) > limit {
			return fmt.Errorf("%s has %v bytes of commit log, want at most %d", n.Name(), logged, limit)
		}
	}
	return nil
}

// serving returns the nodes that must accept clients.
func (x *trial) serving() []*sim.Node {
	return slices.DeleteFunc(slices.Clone(x.Nodes), func(n *sim.Node) bool { return !x.mustServe(n) })
}
