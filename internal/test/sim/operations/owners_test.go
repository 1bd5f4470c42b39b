package operations

import (
	"testing"
	"time"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// A new node finds no tables and decides to join without streaming. Its request reaches the leader only after the first
// table has been created and filled.
func TestJoinRacesWithFirstTable(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 2, Replicas: 1}, func(r *harness.Cluster) {
		const rows = 30
		leader, _ := r.LeaderAndFollowers()
		r.Define("DROP TABLE ks.r")
		joins := r.NewNodeIn("dc1")
		r.Network().Cut(joins.Host(), leader.Host(), true)
		r.Restart(joins)
		r.RunFor(4 * time.Second)
		r.Define(sim.WorkloadTable("ks.r"))
		r.InsertKeys("ks.r", rows)
		r.Network().Cut(joins.Host(), leader.Host(), false)
		r.Nodes = append(r.Nodes, joins)
		r.AwaitStable(time.Minute)
		r.RunFor(5 * time.Second) // until gossip shows the new node as up, even if it has joined at once
		wantsRows(r, rows)
		r.WantAdvice(joins.Log(), "without its existing rows") // or the race has not happened
	})
}

// A node that is being replaced comes back with the only copies of some writes.
func TestReplacedNodeReturns(t *testing.T) {
	testenv.Slow(t)
	// returned runs a test once the replacement has copied its data, without the old node.
	returned := func(name string, test func(r *harness.Cluster, old, heir *sim.Node, rows int)) {
		t.Run(name, func(t *testing.T) {
			harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 3, Racks: 3}), func(r *harness.Cluster) {
				first, old := r.Nodes[0], r.Nodes[2]
				rows := writeAlone(r, old)
				r.KillAndWait(old)
				heir := r.NewReplacement(old, false)
				heir.Hold(harness.CopyReportFile)
				r.Restart(heir)
				r.RunFor(20 * time.Second)
				r.RestartAndWait(old)
				r.RunFor(5 * time.Second)
				heir.Hold()
				r.RunFor(time.Minute)
				r.AdminContains(first, "/movement", "", "switched", "is up again", "ctl movement abort", "stop it")
				if !t.Failed() {
					test(r, old, heir, rows)
				}
			})
		})
	}
	returned("abort", func(r *harness.Cluster, old, heir *sim.Node, rows int) {
		r.MustCtl(r.Nodes[0], "movement abort")
		r.AwaitStable(time.Minute)
		r.KillAndWait(old) // the replacement must not take a reboot for its death
		r.RunFor(30 * time.Second)
		r.RestartAndWait(old)
		if !harness.IsPaused(heir) || !r.NothingMoves() {
			r.Errorf("the replacement has started again")
		}
		wantsRows(r, rows)
	})
	returned("stop", func(r *harness.Cluster, old, heir *sim.Node, _ int) {
		r.Lose(old)
		r.Nodes = append(r.Nodes, heir)
		r.AwaitStable(2 * time.Minute)
	})
}

// With one replica, the ranges of a dead joining node accept no writes until its join is aborted.
func TestDeadJoiningNodeIsDropped(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Replicas: 1}, func(r *harness.Cluster) {
		first := r.Nodes[0]
		joins := r.NewNodeIn("dc1")
		joins.Hold(harness.CopyReportFile)
		r.Restart(joins)
		r.RunUntil(time.Minute, func() bool { return first.State().Movement != nil })
		r.KillAndWait(joins)
		r.RunFor(6 * time.Minute)
		r.Restart(joins) // it is not dead for ten minutes in a row
		r.RunFor(20 * time.Second)
		r.KillAndWait(joins)
		r.RunFor(9 * time.Minute)
		if first.State().Movement == nil {
			t.Fatal("the join has ended early")
		}
		r.RunFor(time.Minute + 10*time.Second)
		if s := first.State(); s.Movement != nil || len(s.Nodes) != 3 {
			t.Fatalf("the dead node is still joining: %+v", s.Movement)
		}
		r.InsertKeys("ks.r", 20)
	})
}

// A replica has purged tombstones by their age. Once it has peers, nothing else rejects an older hint until the first
// repair.
func TestMoreReplicasKeepPurgeHorizon(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 2, Replicas: 1}, func(r *harness.Cluster) {
		r.Define("ALTER TABLE ks.r WITH gc_grace_seconds = 60")
		began := r.Nodes[0].State().WriteStartAt(r.Nodes[0].Now().Add(-5 * time.Minute).UnixMilli())
		r.Define(harness.AlterReplication(map[helenus.Datacenter]int{"dc1": 2}))
		r.AwaitStable(time.Minute)
		for _, n := range r.Nodes {
			s, now := n.State(), n.Now()
			if !s.PurgePolicy(s.Schema.Find("ks", "r")).Expired(began, now.UnixMilli()) {
				r.Errorf("%s accepts a hint that is older than gc_grace_seconds", n.Name())
			}
		}
	})
}

// An abort is planned while a join copies, and reaches the leader after reads have switched. It must be planned again,
// and still take effect.
func TestAbortIsPlannedAgain(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 4}), func(r *harness.Cluster) {
		f := &forced{Cluster: r}
		f.choose()
		f.mustWrite(f.aside)
		f.copyAll()
		f.switchWithout(f.aside, f.given) // the second keeps the movement from ending
		r.At(time.Second, "release", func() { f.aside.Hold() })
		f.abort()
		f.await(meta.Returning, f.aside)
		f.given.Hold()
		r.Forget(f.fresh)
		r.AwaitStable(time.Minute)
		f.checkRead(f.aside)
	})
}
