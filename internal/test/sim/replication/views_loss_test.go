package replication

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/types"
	"helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// repairAndCompare repairs the keyspace, and reports whether the views have then been verified after their losses.
func repairAndCompare(r *harness.Cluster) bool {
	r.RunFor(time.Minute)
	for _, n := range r.Nodes {
		r.RunJob(n, "/repair", `{"keyspace": "ks"}`, "")
	}
	return r.RunUntil(5*time.Minute, func() bool { return len(r.Nodes[0].State().UnverifiedViews) == 0 })
}

// TestLargeViewLosesRowsOfLostReplica: writes have reached the view, but only one replica of a table that is too large
// for the routine comparison. That replica is then lost.
func TestLargeViewLosesRowsOfLostReplica(t *testing.T) {
	testenv.NeedLong(t)
	settings := map[string]string{"hinted_handoff_enabled": "false", "commitlog_segment_size": "4MiB",
		"commitlog_total_space": "64MiB", "memtable_heap_space": "32MiB", "memory_limit": "512MiB"}
	harness.Run(t, 1, sim.Layout{Nodes: 3, Replicas: 3, Settings: settings}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.b (k int, c int, v int, filler text, PRIMARY KEY (k, c))", harness.CreateView)
		filler := strings.Repeat("x", 128<<10)
		for k := range 520 {
			// These rows have no v, so the comparison reads them although the view does not store them.
			text := fmt.Sprintf("INSERT INTO ks.b (k, c, filler) VALUES (%d, 1, '%s')", k, filler)
			r.Must(r.Nodes[0], helenus.All, text)
		}
		r.Must(r.Nodes[0], helenus.All, "INSERT INTO ks.b (k, c, v) VALUES (100, 0, 1)")

		repairAndCompare(r) // so that no repair would be due for days

		dead := r.Nodes[2]
		r.WriteOnlyTo(dead, harness.SetValues(1, 1))
		r.RunFor(time.Minute)
		r.LoseAll(dead)
		r.Replace(dead, false)
		r.AwaitStable(10 * time.Minute)
		if got := r.Count(r.Nodes[0], helenus.All, "SELECT k FROM ks.byv"); got != 10 {
			r.T.Fatalf("the view has %d rows before the comparison, want 10", got)
		}

		// No operator takes part. The first leader that begins the comparison is killed.
		isComparing := func(n *sim.Node) bool { return strings.Contains(n.Log(), "comparing a materialized view") }
		if !r.RunUntil(2*time.Hour, func() bool { return slices.ContainsFunc(r.Nodes, isComparing) }) {
			r.T.Fatal("no comparison has begun")
		}
		leader := r.Nodes[slices.IndexFunc(r.Nodes, isComparing)]
		r.KillAndWait(leader)
		r.RestartAndWait(leader)
		clear(r.Conns)
		if !r.RunUntil(5*time.Minute, func() bool { return len(leader.State().UnverifiedViews) == 0 }) {
			r.Errorf("the view was not verified")
		}
		r.WantSameRows("SELECT v, k, c FROM ks.b WHERE c = 0 ALLOW FILTERING", "SELECT v, k, c FROM ks.byv")
	})
}

// TestViewKeepsHintedRowOfLostReplica: a node that is down has a hint for a write that only a lost replica had stored.
// A comparison must not remove its row, which the view would still hide after the hint has arrived.
func TestViewKeepsHintedRowOfLostReplica(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 5, Replicas: 3}, func(r *harness.Cluster) {
		r.Define(harness.CreateBase, harness.CreateView)
		holder := r.Nodes[4]
		k := findKey(r, func(replicas []*sim.Node) bool { return !slices.Contains(replicas, holder) })
		replicas := replicasOf(r, k)
		spare := r.Nodes[slices.IndexFunc(r.Nodes, func(n *sim.Node) bool { return !slices.Contains(replicas, n) })]
		v := findKey(r, func(ofView []*sim.Node) bool {
			return slices.Contains(ofView, spare) && !slices.Contains(ofView, holder)
		})

		r.MustCtl(holder, "pausehandoff")
		r.StopAndWait(replicas[1])
		r.StopAndWait(replicas[2])
		r.Must(holder, helenus.One, fmt.Sprintf("INSERT INTO ks.b (k, c, v) VALUES (%d, 0, %d)", k, v))
		r.RestartAndWait(replicas[1])
		r.RestartAndWait(replicas[2])
		clear(r.Conns)
		r.RunFor(time.Minute)

		r.LoseAll(replicas[0])
		r.Replace(replicas[0], false)
		r.AwaitStable(10 * time.Minute)
		holderID := holder.HostID()
		r.StopAndWait(holder)
		r.RunFor(time.Minute)
		s := spare.State()
		for _, x := range s.Placement("ks").Ranges() {
			if !slices.ContainsFunc(x.Replicas, func(n *ring.Node) bool { return n.HostID == holderID }) {
				coordinator := r.Nodes[slices.IndexFunc(r.Nodes, func(n *sim.Node) bool {
					return n.HostID() == x.Replicas[0].HostID
				})]
				r.RunJob(coordinator, "/repair", fmt.Sprintf(`{"keyspace": "ks", "start_token": %q, "end_token": %q}`,
					s.Partitioner.Format(x.Range.Left), s.Partitioner.Format(x.Range.Right)), "")
			}
		}
		r.RunFor(time.Minute)
		r.Want(spare, helenus.Quorum, "SELECT count(*) FROM ks.b", "0")

		r.RestartAndWait(holder) // this resumes its hints
		clear(r.Conns)
		if !repairAndCompare(r) {
			r.Errorf("the view was not verified")
		}
		r.Want(spare, helenus.All, "SELECT k FROM ks.byv", fmt.Sprint(k))
		r.AwaitSameView()
	})
}

// replicasOf returns the replicas in ks of a partition key of type int.
func replicasOf(r *harness.Cluster, key int32) []*sim.Node {
	s := r.Nodes[0].State()
	at := s.Partitioner.Token(types.AppendInt(nil, key))
	return slices.DeleteFunc(slices.Clone(r.Nodes), func(n *sim.Node) bool {
		return !s.Placement("ks").Replicates(n.HostID(), at)
	})
}

// findKey returns a partition key of type int whose replicas in ks satisfy a condition.
func findKey(r *harness.Cluster, isWanted func(replicas []*sim.Node) bool) int32 {
	for key := range int32(1000) {
		if isWanted(replicasOf(r, key)) {
			return key
		}
	}
	r.T.Fatal("no key has such replicas")
	return 0
}
