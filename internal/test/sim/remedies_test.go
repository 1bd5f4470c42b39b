package sim

import (
	"fmt"
	"testing"
	"time"

	"helenus"
)

// The tests in this file provoke a refusal or a warning, and then do what its message advises.

// wipeAndReplace empties a node's disk, and starts a node on its machine with the given replace_address_first_boot.
func (r *testCluster) wipeAndReplace(old *Node, setting string) {
	r.lose(old)
	r.RunFor(convicted)
	n := r.newReplacement(old, true)
	r.set(n, "replace_address_first_boot", setting)
	r.Restart(n)
	r.nodes = append(r.nodes, n)
	r.awaitStable(2 * time.Minute)
	r.restart(n) // waits for its client port
}

func TestJoinWithoutBootstrap(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 1}, func(r *testCluster) {
		const rows = 20
		r.insertKeys("ks.r", rows)

		n := r.newNodeIn("dc1")
		r.set(n, "auto_bootstrap", "false")
		r.Restart(n)
		err := r.exits(n)
		r.wantsAdvice(fmt.Sprint(err), "keyspace ks", "remove auto_bootstrap: false")
		if !helenus.IsMisconfigured(err) || len(r.nodes[0].State().Nodes) != 1 {
			t.Fatalf("the node has joined, or its supervisor would start it again: %v", err)
		}
		r.set(n, "auto_bootstrap", "true")
		r.nodes = append(r.nodes, n)
		r.restart(n)
		r.awaitStable(time.Minute)

		// The setting has no effect on a member.
		r.stop(n)
		r.set(n, "auto_bootstrap", "false")
		r.restart(n)
		r.wantsKeys("ks.r", helenus.All, rows)

		// A node of a new datacenter takes no ranges of ks.
		remote := r.newNodeIn("dc2")
		r.set(remote, "auto_bootstrap", "false")
		r.nodes = append(r.nodes, remote)
		r.restart(remote)
		r.wantsKeys("ks.r", helenus.All, rows)
	})
}

// Following a recovered history that lacks a join would hand the new node's ranges back to nodes that have cleaned them
// up.
func TestRecoveredHistoryWithAnotherRingIsRefused(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 4, Racks: 3}, func(r *testCluster) {
		const rows = 20
		r.insertKeys("ks.r", rows)
		recovered := r.nodes[3]
		joined := r.newNodeIn("dc1")
		r.cutOff(recovered, true)
		r.RunFor(convicted)
		r.operate(recovered, "/metadata/recover", "{}")
		r.forget(recovered)
		r.nodes = append(r.nodes, joined)
		r.restart(joined)
		r.awaitStable(time.Minute)
		r.cutOff(recovered, false)

		for _, n := range r.nodes {
			r.stopsDiverged([]*Node{n}, "different rings")
			r.wantsAdvice(r.diagnose(n), "stop all nodes that run with the other one")
			r.wantsObstacle(n, "--keep-data", "misread")
		}

		id := recovered.HostID()
		r.kill(recovered)
		r.restart(r.nodes...)
		r.wipeAndReplace(recovered, id.String())
		r.wantsKeys("ks.r", helenus.All, rows)
	})
}

// One replica has rows again that were deleted, and the others have no tombstones to delete them with. A repair would
// spread those rows.
func TestRestoredRowsAreNotRepaired(t *testing.T) {
	const rows = 10
	inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
		r.define("CREATE TABLE ks.t (k text PRIMARY KEY, v int) WITH gc_grace_seconds = 60 AND" + manualCompaction)
		first, victim := r.nodes[0], r.nodes[2]
		r.insertKeys("ks.t", rows)
		r.mustCtl(first, "repair ks t")
		r.mustCtl(victim, "flush ks t")
		inserted := r.liveFiles(victim, "t")
		for i := range rows {
			r.must(first, helenus.All, fmt.Sprintf("DELETE FROM ks.t WHERE k = 'k%d'", i))
		}
		r.mustCtl(victim, "flush ks t")
		r.jumpTo(3 * time.Hour)
		r.mustCtl(first, "repair ks t")
		r.RunFor(15 * time.Second)

		for _, n := range r.nodes {
			r.mustCtl(n, "flush ks t")
			r.mustCtl(n, "compact ks t")
		}
		r.mustCtl(victim, "drain")
		r.stop(victim)
		r.putFiles(victim, inserted)
		r.restart(victim)
		r.wantsAdvice(r.failingCtl(victim, "refresh ks t"), "deleted rows could come back")
		r.mustCtl(first, "repair ks t -full")
		r.wantsKeys("ks.t", helenus.All, 0)

		// Once the rows have been forced in, only a validation finds them.
		r.mustCtl(first, "repair pause")
		r.copyInto(victim, "/in", inserted)
		r.mustCtl(victim, "import ks t /in --bring-back-deleted")
		r.wantsAdvice(r.mustCtl(first, "repair ks t -vd"), "ctl repair pause", "replace the node")
		r.wipeAndReplace(victim, victim.options.Address)
		r.mustCtl(first, "repair resume")
		r.mustCtl(first, "repair ks t -full")
		r.wantsKeys("ks.t", helenus.All, 0)
	})
}
