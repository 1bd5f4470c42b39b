package replication

import (
	"fmt"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// These tests check what survives a kill with commitlog_sync: periodic; see store/doc.go.

// neverSynced returns a layout whose commit logs are synced only when a write asks for it.
func neverSynced(nodes, replicas int) sim.Layout {
	return sim.Layout{Nodes: nodes, Replicas: replicas, Settings: map[string]string{"commitlog_sync": "periodic",
		"commitlog_sync_period": "10m", "commitlog_segment_size": "1MiB", "commitlog_total_space": "8MiB"}}
}

// killAndRestart kills nodes at the same moment, and waits until they serve again.
func killAndRestart(r *harness.Cluster, nodes ...*sim.Node) {
	for _, n := range nodes {
		r.Kill(n)
		delete(r.Conns, n)
	}
	r.RestartAndWait(nodes...)
}

func TestPeriodicSyncKeepsCounterShards(t *testing.T) {
	harness.Run(t, 1, neverSynced(3, 3), func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.n (k text PRIMARY KEY, n counter)")
		leader := r.Nodes[2]
		for i := range 70 {
			if i == 50 {
				killAndRestart(r, leader)
			}
			r.Must(leader, helenus.All, "UPDATE ks.n SET n = n + 1 WHERE k = 'k'")
		}
		r.WantCounter("k", 70)
	})
}

func TestPeriodicSyncKeepsConditionalWrites(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		harness.Run(t, 1, neverSynced(replicas, replicas), func(r *harness.Cluster) {
			r.Must(r.Nodes[0], helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('k', 1) IF NOT EXISTS")
			killAndRestart(r, r.Nodes...)
			r.Want(r.Nodes[0], helenus.Quorum, "SELECT v FROM ks.r WHERE k = 'k'", "1")
		})
	}
}

// A hint is deleted once it is delivered, and may have been the only copy.
func TestPeriodicSyncKeepsDeliveredHints(t *testing.T) {
	harness.Run(t, 1, neverSynced(3, 1), func(r *harness.Cluster) {
		down, keeper := r.Nodes[0], r.Nodes[1]
		r.WriteHints(down, keeper, "ks.r", helenus.Any)
		r.RestartAndWait(down)
		r.RunFor(30 * time.Second)
		r.Want(keeper, helenus.One, "SELECT count(*) FROM ks.r", fmt.Sprint(harness.HintedRows))
		killAndRestart(r, down)
		r.Want(keeper, helenus.One, "SELECT count(*) FROM ks.r", fmt.Sprint(harness.HintedRows))
	})
}

// The batchlog forgets a batch that the replicas have acknowledged.
func TestPeriodicSyncKeepsBatchesWhole(t *testing.T) {
	harness.Run(t, 1, neverSynced(5, 1), func(r *harness.Cluster) {
		// Each node has its turn, because the batchlog's own writes sync the logs of two of them.
		for i, n := range r.Nodes {
			other := r.Nodes[(i+1)%len(r.Nodes)]
			a, b := r.KeysOf(1, n)[0], r.KeysOf(1, other)[0]
			r.Must(r.Nodes[0], helenus.One, fmt.Sprintf("BEGIN BATCH UPDATE ks.r SET v = %d WHERE k = '%s'; "+
				"UPDATE ks.r SET v = %[1]d WHERE k = '%[3]s'; APPLY BATCH", i, a, b))
			r.RunFor(time.Second)
			killAndRestart(r, n)
			r.Want(other, helenus.One, fmt.Sprintf("SELECT v FROM ks.r WHERE k IN ('%s', '%s')", a, b),
				fmt.Sprint(i, "\n", i))
		}
	})
}

// A base replica forgets the view updates that the view's replicas have acknowledged.
func TestPeriodicSyncKeepsViewUpdates(t *testing.T) {
	harness.Run(t, 1, neverSynced(3, 1), func(r *harness.Cluster) {
		r.Define("CREATE MATERIALIZED VIEW ks.byv AS SELECT * FROM ks.r WHERE v IS NOT NULL AND k IS NOT NULL " +
			"PRIMARY KEY (v, k)")
		for v, key := range r.KeysOf(20, r.Nodes[0]) {
			r.Must(r.Nodes[0], helenus.One, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', %d)", key, v))
		}
		r.RunFor(time.Second)
		killAndRestart(r, r.Nodes...)
		r.WantSameRows("SELECT v, k FROM ks.r", "SELECT v, k FROM ks.byv")
	})
}

func TestPeriodicSyncKeepsViewBuilds(t *testing.T) {
	harness.Run(t, 1, neverSynced(3, 1), func(r *harness.Cluster) {
		for v, key := range r.KeysOf(20, r.Nodes[0]) {
			r.Must(r.Nodes[0], helenus.One,
				fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', %d) IF NOT EXISTS", key, v))
		}
		r.Define("CREATE MATERIALIZED VIEW ks.byv AS SELECT * FROM ks.r WHERE v IS NOT NULL AND k IS NOT NULL " +
			"PRIMARY KEY (v, k)")
		r.RunUntil(time.Minute, func() bool { return len(r.Nodes[0].State().ViewBuilds) == 0 })
		killAndRestart(r, r.Nodes...)
		r.WantSameRows("SELECT v, k FROM ks.r", "SELECT v, k FROM ks.byv")
	})
}

// A build sends a row to another node, which keeps it. The base replica must then keep that version too.
func TestPeriodicSyncKeepsRowsOfViewBuilds(t *testing.T) {
	harness.Run(t, 1, neverSynced(3, 1), func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define("CREATE TABLE ks.b (k text PRIMARY KEY, v text)")
		r.Must(n, helenus.One, fmt.Sprintf("INSERT INTO ks.b (k, v) VALUES ('%s', '%s')", r.KeysOf(1, n)[0],
			r.KeysOf(1, r.Nodes[1])[0]))
		r.Define("CREATE MATERIALIZED VIEW ks.byv AS SELECT * FROM ks.b WHERE v IS NOT NULL AND k IS NOT NULL " +
			"PRIMARY KEY (v, k)")
		r.RunUntil(time.Minute, func() bool { return len(n.State().ViewBuilds) == 0 })
		killAndRestart(r, n)
		r.WantSameRows("SELECT v, k FROM ks.b", "SELECT v, k FROM ks.byv")
	})
}

// After a repair, the other replicas may purge a tombstone, so each must keep what it had then or received.
func TestPeriodicSyncKeepsRepairedWrites(t *testing.T) {
	for _, missed := range []bool{false, true} {
		layout := neverSynced(3, 3)
		layout.Settings["hinted_handoff_enabled"] = "false"
		harness.Run(t, 1, layout, func(r *harness.Cluster) {
			n := r.Nodes[2]
			if missed {
				r.StopAndWait(n)
			}
			r.Must(r.Nodes[0], helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('k', 7) USING TIMESTAMP 7")
			r.RestartAndWait(n)
			r.RunJob(r.Nodes[0], "/repair", `{"keyspace": "ks"}`, "")
			r.Do("reader", func(*sim.Actor) error {
				c, err := r.Replica(n, "ks.r", []string{"k"})
				if err == nil && c.Partitions["k"] != "7" {
					err = fmt.Errorf("after a repair and a kill, %s has %s", n.Name(), c.Partitions["k"])
				}
				return err
			})
		})
	}
}
