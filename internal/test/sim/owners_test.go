package sim

import (
	"testing"
	"time"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/test/testenv"
)

// A new node finds no tables and decides to join without streaming. Its request reaches the leader only after the first
// table has been created and filled.
func TestJoinRacesWithFirstTable(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 2, Replicas: 1}, func(r *testCluster) {
		const rows = 30
		leader, _ := r.leaderAndFollowers()
		r.define("DROP TABLE ks.r")
		joins := r.newNodeIn("dc1")
		r.Network().Cut(joins.Host(), leader.Host(), true)
		r.Restart(joins)
		r.RunFor(4 * time.Second)
		r.define(WorkloadTable("ks.r"))
		r.insertKeys("ks.r", rows)
		r.Network().Cut(joins.Host(), leader.Host(), false)
		r.nodes = append(r.nodes, joins)
		r.awaitStable(time.Minute)
		r.RunFor(5 * time.Second) // until gossip shows the new node as up, even if it has joined at once
		r.wantsRows(rows)
		r.wantsAdvice(joins.Log(), "without its existing rows") // or the race has not happened
	})
}

// A node that is being replaced comes back with the only copies of some writes.
func TestReplacedNodeReturns(t *testing.T) {
	testenv.Slow(t)
	// returned runs a test once the replacement has copied its data, without the old node.
	returned := func(name string, test func(r *testCluster, old, heir *Node, rows int)) {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 1, withoutHints(Layout{Nodes: 3, Racks: 3}), func(r *testCluster) {
				first, old := r.nodes[0], r.nodes[2]
				rows := r.writeAlone(old)
				r.die(old)
				heir := r.newReplacement(old, false)
				heir.Hold(copied)
				r.Restart(heir)
				r.RunFor(20 * time.Second)
				r.restart(old)
				r.RunFor(5 * time.Second)
				heir.Hold()
				r.RunFor(time.Minute)
				r.adminContains(first, "/movement", "", "switched", "is up again", "ctl movement abort", "stop it")
				if !t.Failed() {
					test(r, old, heir, rows)
				}
			})
		})
	}
	returned("abort", func(r *testCluster, old, heir *Node, rows int) {
		r.mustCtl(r.nodes[0], "movement abort")
		r.awaitStable(time.Minute)
		r.die(old) // the replacement must not take a reboot for its death
		r.RunFor(30 * time.Second)
		r.restart(old)
		if !isPaused(heir) || !r.nothingMoves() {
			r.Errorf("the replacement has started again")
		}
		r.wantsRows(rows)
	})
	returned("stop", func(r *testCluster, old, heir *Node, _ int) {
		r.lose(old)
		r.nodes = append(r.nodes, heir)
		r.awaitStable(2 * time.Minute)
	})
}

// With one replica, the ranges of a dead joining node accept no writes until its join is aborted.
func TestDeadJoiningNodeIsDropped(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 3, Replicas: 1}, func(r *testCluster) {
		first := r.nodes[0]
		joins := r.newNodeIn("dc1")
		joins.Hold(copied)
		r.Restart(joins)
		r.RunUntil(time.Minute, func() bool { return first.State().Movement != nil })
		r.die(joins)
		r.RunFor(6 * time.Minute)
		r.Restart(joins) // it is not dead for ten minutes in a row
		r.RunFor(20 * time.Second)
		r.die(joins)
		r.RunFor(9 * time.Minute)
		if first.State().Movement == nil {
			t.Fatal("the join has ended early")
		}
		r.RunFor(time.Minute + 10*time.Second)
		if s := first.State(); s.Movement != nil || len(s.Nodes) != 3 {
			t.Fatalf("the dead node is still joining: %+v", s.Movement)
		}
		r.insertKeys("ks.r", 20)
	})
}

// A replica has purged tombstones by their age. Once it has peers, nothing else rejects an older hint until the first
// repair.
func TestMoreReplicasKeepPurgeHorizon(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 2, Replicas: 1}, func(r *testCluster) {
		r.define("ALTER TABLE ks.r WITH gc_grace_seconds = 60")
		began := r.nodes[0].State().WriteStartAt(r.nodes[0].Now().Add(-5 * time.Minute).UnixMilli())
		r.define(alterTo(map[helenus.Datacenter]int{"dc1": 2}))
		r.awaitStable(time.Minute)
		for _, n := range r.nodes {
			s, now := n.State(), n.Now()
			if !s.PurgePolicy(s.Schema.Find("ks", "r")).Expired(began, now.UnixMilli()) {
				r.Errorf("%s accepts a hint that is older than gc_grace_seconds", n.name)
			}
		}
	})
}

// An abort is planned while a join copies, and reaches the leader after reads have switched. It must be planned again,
// and still take effect.
func TestAbortIsPlannedAgain(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, withoutHints(Layout{Nodes: 4}), func(r *testCluster) {
		f := &forced{testCluster: r}
		f.choose()
		f.mustWrite(f.aside)
		f.copyAll()
		f.switchWithout(f.aside, f.given) // the second keeps the movement from ending
		r.At(time.Second, "release", func() { f.aside.Hold() })
		f.abort()
		f.await(meta.Returning, f.aside)
		f.given.Hold()
		r.forget(f.fresh)
		r.awaitStable(time.Minute)
		f.checkRead(f.aside)
	})
}
