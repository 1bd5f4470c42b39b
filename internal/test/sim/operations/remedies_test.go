package operations

import (
	"fmt"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// The tests in this file provoke a refusal or a warning, and then do what its message advises.

// wipeAndReplace empties a node's disk, and starts a node on its machine with the given replace_address_first_boot.
func wipeAndReplace(r *harness.Cluster, old *sim.Node, setting string) {
	r.Lose(old)
	r.RunFor(harness.ConvictionTime)
	n := r.NewReplacement(old, true)
	r.SetSetting(n, "replace_address_first_boot", setting)
	r.Restart(n)
	r.Nodes = append(r.Nodes, n)
	r.AwaitStable(2 * time.Minute)
	r.RestartAndWait(n) // waits for its client port
}

func TestJoinWithoutBootstrap(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1}, func(r *harness.Cluster) {
		const rows = 20
		r.InsertKeys("ks.r", rows)

		n := r.NewNodeIn("dc1")
		r.SetSetting(n, "auto_bootstrap", "false")
		r.Restart(n)
		err := r.AwaitExit(n)
		r.WantAdvice(fmt.Sprint(err), "keyspace ks", "remove auto_bootstrap: false")
		if !helenus.IsMisconfigured(err) || len(r.Nodes[0].State().Nodes) != 1 {
			t.Fatalf("the node has joined, or its supervisor would start it again: %v", err)
		}
		r.SetSetting(n, "auto_bootstrap", "true")
		r.Nodes = append(r.Nodes, n)
		r.RestartAndWait(n)
		r.AwaitStable(time.Minute)

		// The setting has no effect on a member.
		r.StopAndWait(n)
		r.SetSetting(n, "auto_bootstrap", "false")
		r.RestartAndWait(n)
		r.WantKeys("ks.r", helenus.All, rows)

		// A node of a new datacenter takes no ranges of ks.
		remote := r.NewNodeIn("dc2")
		r.SetSetting(remote, "auto_bootstrap", "false")
		r.Nodes = append(r.Nodes, remote)
		r.RestartAndWait(remote)
		r.WantKeys("ks.r", helenus.All, rows)
	})
}

// Following a recovered history that lacks a join would hand the new node's ranges back to nodes that have cleaned them
// up.
func TestRecoveredHistoryWithAnotherRingIsRefused(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 3}, func(r *harness.Cluster) {
		const rows = 20
		r.InsertKeys("ks.r", rows)
		recovered := r.Nodes[3]
		joined := r.NewNodeIn("dc1")
		r.CutOff(recovered, true)
		r.RunFor(harness.ConvictionTime)
		r.Operate(recovered, "/metadata/recover", "{}")
		r.Forget(recovered)
		r.Nodes = append(r.Nodes, joined)
		r.RestartAndWait(joined)
		r.AwaitStable(time.Minute)
		r.CutOff(recovered, false)

		for _, n := range r.Nodes {
			stopsDiverged(r, []*sim.Node{n}, "different rings")
			r.WantAdvice(r.Diagnose(n), "stop all nodes that run with the other one")
			wantsObstacle(r, n, "--keep-data", "misread")
		}

		id := recovered.HostID()
		r.Kill(recovered)
		r.RestartAndWait(r.Nodes...)
		wipeAndReplace(r, recovered, id.String())
		r.WantKeys("ks.r", helenus.All, rows)
	})
}

// One replica has rows again that were deleted, and the others have no tombstones to delete them with. A repair would
// spread those rows.
func TestRestoredRowsAreNotRepaired(t *testing.T) {
	const rows = 10
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k text PRIMARY KEY, v int) WITH gc_grace_seconds = 60 AND" + manualCompaction)
		first, victim := r.Nodes[0], r.Nodes[2]
		r.InsertKeys("ks.t", rows)
		r.MustCtl(first, "repair ks t")
		r.MustCtl(victim, "flush ks t")
		inserted := r.LiveFiles(victim, "t")
		for i := range rows {
			r.Must(first, helenus.All, fmt.Sprintf("DELETE FROM ks.t WHERE k = 'k%d'", i))
		}
		r.MustCtl(victim, "flush ks t")
		r.JumpTo(3 * time.Hour)
		r.MustCtl(first, "repair ks t")
		r.RunFor(15 * time.Second)

		for _, n := range r.Nodes {
			r.MustCtl(n, "flush ks t")
			r.MustCtl(n, "compact ks t")
		}
		r.MustCtl(victim, "drain")
		r.StopAndWait(victim)
		r.PutFiles(victim, inserted)
		r.RestartAndWait(victim)
		r.WantAdvice(r.FailingCtl(victim, "refresh ks t"), "deleted rows could come back")
		r.MustCtl(first, "repair ks t -full")
		r.WantKeys("ks.t", helenus.All, 0)

		// Once the rows have been forced in, only a validation finds them.
		r.MustCtl(first, "repair pause")
		r.CopyInto(victim, "/in", inserted)
		r.MustCtl(victim, "import ks t /in --bring-back-deleted")
		r.WantAdvice(r.MustCtl(first, "repair ks t -vd"), "ctl repair pause", "replace the node")
		wipeAndReplace(r, victim, victim.Options.Address)
		r.MustCtl(first, "repair resume")
		r.MustCtl(first, "repair ks t -full")
		r.WantKeys("ks.t", helenus.All, 0)
	})
}
