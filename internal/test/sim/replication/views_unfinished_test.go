package replication

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

const countView = "SELECT count(*) FROM ks.byv"

// wantsUnfinishedView checks that a read of ks.byv fails with an error that has some words.
func wantsUnfinishedView(r *harness.Cluster, n *sim.Node, words ...string) {
	got, err := r.Query(n, helenus.One, countView)
	if err == nil {
		r.Errorf("the unfinished view has %s rows", got)
		return
	}
	r.WantAdvice(err.Error(), append(words, "ks.byv is not built yet")...)
}

func TestUnfinishedViewIsNotServed(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Replicas: 1}, func(r *harness.Cluster) {
		n, slow := r.Nodes[0], r.Nodes[2]
		r.Define(harness.CreateBase)
		r.Must(n, helenus.All, harness.SetValues(1, 1))
		want, _ := r.Query(n, helenus.All, "SELECT count(*) FROM ks.b")

		slow.Hold("jobs.journal")
		r.Define(harness.CreateView)
		wantsUnfinishedView(r, n, "the rows of "+slow.Options.Address+":")

		r.KillAndWait(slow)
		slow.Hold()
		wantsUnfinishedView(r, n, "start or reconnect "+slow.Options.Address, "ctl removenode")

		slow.Hold("jobs.journal")
		r.RestartAndWait(slow)
		r.At(time.Second, "the build goes on", func() { slow.Hold() })
		r.Want(n, helenus.One, countView, want)
	})
}

func TestViewIsNotServedWhileDataMoves(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 2, Replicas: 1}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define(harness.CreateBase)
		r.Must(n, helenus.All, harness.SetValues(1, 1))
		for _, n := range r.Nodes {
			n.Hold("_txn_stream_")
		}
		r.Define(harness.AlterReplication(map[helenus.Datacenter]int{"dc1": 2}))
		if !r.RunUntil(time.Minute, func() bool { return n.State().Movement != nil }) {
			r.T.Fatal("no movement begins")
		}
		r.Define(harness.CreateView)
		wantsUnfinishedView(r, n, "ctl movement")
		for _, n := range r.Nodes {
			n.Hold()
		}
		r.AwaitSameView()
	})
}

// A replica of the view that has missed rows of the build must have them before the view is served.
func TestBuiltViewIsOnEveryReplica(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Replicas: 1}, func(r *harness.Cluster) {
		n, sick := r.Nodes[0], r.Nodes[2]
		r.Define(harness.CreateBase)
		for k := range 30 {
			r.Must(n, helenus.All, fmt.Sprintf("INSERT INTO ks.b (k, c, v) VALUES (%d, 0, %d)", k, 100+k))
		}
		r.MustCtl(n, "pausehandoff")
		n.Hold("jobs.journal")
		r.Define(harness.CreateView)

		// The build of n is past its confirmation when it reaches the commit log of the replica, which then crashes.
		sick.Hold(harness.CommitLogFiles)
		n.Hold()
		r.RunFor(time.Second)
		r.KillAndWait(sick)
		sick.Hold()
		r.RestartAndWait(sick)
		r.RunFor(10 * time.Second)
		r.Want(n, helenus.One, countView, "30")
	})
}

// Neither a long build nor one that keeps failing delays the view of an empty table.
func TestViewOfEmptyTableIsServedAtOnce(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: largerMutations()}, func(r *harness.Cluster) {
		const view = "CREATE MATERIALIZED VIEW ks.%s_v AS SELECT * FROM ks.%[1]s WHERE k IS NOT NULL AND " +
			"v IS NOT NULL PRIMARY KEY (v, k)"
		n, long := r.Nodes[0], strings.Repeat("x", 70_000)
		r.Define(harness.CreateBase, "CREATE TABLE ks.unfit (k int PRIMARY KEY, v text)",
			"CREATE TABLE ks.large (k int PRIMARY KEY, v int, w text)")
		r.Must(n, helenus.All, "INSERT INTO ks.unfit (k, v) VALUES (1, '"+long+"')")
		for k := range 150 {
			r.Must(n, helenus.All, fmt.Sprintf("INSERT INTO ks.large (k, v, w) VALUES (%d, 1, '%s')", k, long))
		}
		r.Flush(r.Nodes...)
		for _, n := range r.Nodes {
			n.SetDiskDelay(5 * time.Millisecond)
		}
		r.Must(n, helenus.One, fmt.Sprintf(view, "unfit"), fmt.Sprintf(view, "large"))

		began := r.Elapsed()
		r.Must(n, helenus.One, harness.CreateView)
		r.Want(n, helenus.One, countView, "0")
		if took := r.Elapsed() - began; took > 2*time.Second {
			r.Errorf("the view was served after %v of virtual time", took)
		}
		if got := len(n.State().ViewBuilds); got != 2 {
			r.Errorf("%d other builds are unfinished, want 2", got)
		}
	})
}

// A coordinator that has missed the CREATE accepts a row whose key the view cannot have. The build must meet that row.
func TestViewBuildWaitsForLaggingCoordinator(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Replicas: 1, Settings: largerMutations()}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.b (k text PRIMARY KEY, v text)")
		leader, followers := r.LeaderAndFollowers()
		lagging := followers[0]
		lagging.Hold(harness.MetadataLogFiles)
		r.Must(leader, helenus.One, "CREATE MATERIALIZED VIEW ks.byv AS SELECT * FROM ks.b WHERE k IS NOT NULL AND "+
			"v IS NOT NULL PRIMARY KEY (v, k)")
		r.RunFor(5 * time.Second)
		r.Must(lagging, helenus.One, fmt.Sprintf("INSERT INTO ks.b (k, v) VALUES ('%s', '%s')",
			r.KeysOf(1, leader)[0], strings.Repeat("x", 70_000)))
		lagging.Hold()
		r.RunFor(10 * time.Second)
		wantsUnfinishedView(r, leader, "the rows of "+leader.Options.Address+":", "ctl doctor")
	})
}
