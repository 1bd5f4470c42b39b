package operations

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/recovery/offline"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// diverge runs a metadata recovery on a node that is merely partitioned, executes statements on both sides, and heals
// the partition. The recovered node is a replica of key.
func diverge(
	r *harness.Cluster, onMajority, onRecovered []string,
) (recovered *sim.Node, others []*sim.Node, key string) {
	s := r.Nodes[0].State()
	recovered, others = r.Nodes[3], slices.Clone(r.Nodes[:3])
	for i := 0; key == "" || !s.Placement("ks").Replicates(recovered.HostID(), s.Partitioner.Token([]byte(key))); i++ {
		key = fmt.Sprint("k", i)
	}
	withKey := func(texts []string) (out []string) {
		for _, text := range texts {
			out = append(out, strings.ReplaceAll(text, "KEY_", key))
		}
		return out
	}
	r.CutOff(recovered, true)
	r.RunFor(harness.ConvictionTime)
	r.Operate(recovered, "/metadata/recover", "{}")
	r.Must(others[0], helenus.Quorum, withKey(onMajority)...)
	r.Flush(others[:2]...) // at least one replica has the new columns in an SSTable
	r.Must(recovered, helenus.One, withKey(onRecovered)...)
	r.RunFor(5 * time.Second)
	r.CutOff(recovered, false)
	r.RunFor(30 * time.Second)
	return recovered, others, key
}

var (
	addsText = []string{"ALTER TABLE ks.r ADD a text", "INSERT INTO ks.r (k, v, a) VALUES ('KEY_', 1, 'text')",
		"CREATE TABLE ks.kept (k int PRIMARY KEY)", "INSERT INTO ks.kept (k) VALUES (1)"}
	addsInt = []string{"ALTER TABLE ks.r ADD b int"}
)

// stopsDiverged checks that nodes have exited because of a recovery, and returns their last error.
func stopsDiverged(r *harness.Cluster, nodes []*sim.Node, words ...string) (err error) {
	for _, n := range nodes {
		err = r.AwaitExit(n)
		for _, w := range append(words, "ctl metadata recover") {
			if !strings.Contains(fmt.Sprint(err), w) {
				r.T.Fatalf("%s exits with %v, want %q in it", n.Name(), err, w)
			}
		}
	}
	return err
}

// TestRecoveryOnPartitionedNode: nodes whose metadata has changes that the recovered history lacks stop
// before they drop anything. The operator can keep either history.
func TestRecoveryOnPartitionedNode(t *testing.T) {
	testenv.NeedLong(t)
	t.Run("keep the recovered history", func(t *testing.T) {
		harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 3}, func(r *harness.Cluster) {
			_, others, key := diverge(r, addsText, slices.Concat(addsInt, addsText[:1]))
			wantsStale(r, stopsDiverged(r, others, "table ks.kept", "column ks.r.a"))
			for _, n := range others {
				r.FollowAdvice(n, offline.KeepData)
			}

			r.Ledger.Import() // SSTables name their columns, so the flushed values of column a get its new ID
			r.RestartAndWait(others...)
			r.RunFor(30 * time.Second) // hints with the other history's column a arrive, too
			r.Want(others[0], helenus.All, fmt.Sprintf("SELECT v, b FROM ks.r WHERE k = '%s'", key), "1 null")
		})
	})
	t.Run("keep the original history", func(t *testing.T) {
		harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 3}, func(r *harness.Cluster) {
			recovered, others, key := diverge(r, addsText, addsInt)
			read := fmt.Sprintf("SELECT b FROM ks.r WHERE k = '%s'", key)
			if got, _ := r.Query(recovered, helenus.One, read); got != "" {
				t.Errorf("column b was never written, and reads as %q", got)
			}

			// Under the recovered metadata, a node could not open its SSTables that have column a.
			stopsDiverged(r, others, "disagree about column ks.r.a")
			wantsObstacle(r, others[0], "--keep-data", "misread")

			r.Lose(recovered)
			r.RestartAndWait(others...)
			r.RunFor(harness.ConvictionTime)
			r.Replace(recovered, false)
			r.AwaitStable(time.Minute)
			r.Want(others[0], helenus.All, fmt.Sprintf("SELECT a FROM ks.r WHERE k = '%s'", key), "'text'")
			r.Want(others[0], helenus.All, "SELECT k FROM ks.kept", "1")
		})
	})
	t.Run("conflicting types cannot be accepted", func(t *testing.T) {
		harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 3}, func(r *harness.Cluster) {
			r.Define("CREATE TYPE ks.u (x int)")
			_, others, _ := diverge(r, []string{"ALTER TYPE ks.u ADD a text"}, []string{"ALTER TYPE ks.u ADD b int"})
			stopsDiverged(r, others, "type ks.u")
			wantsObstacle(r, others[0], "--keep-data", "misread") // field b would read the bytes of field a
		})
	})
	t.Run("nodes that lose nothing follow", func(t *testing.T) {
		harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 3}, func(r *harness.Cluster) {
			_, others, key := diverge(r, []string{"INSERT INTO ks.r (k, v) VALUES ('KEY_', 1)"}, addsInt)
			r.Want(others[0], helenus.All, fmt.Sprintf("SELECT v, b FROM ks.r WHERE k = '%s'", key), "1 null")
		})
	})
}

// TestRecoveryIsRefusedWithMajority checks that a non-voter, which knows no leader, asks the voters before it allows a
// recovery.
func TestRecoveryIsRefusedWithMajority(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 3}, func(r *harness.Cluster) {
		other, _ := r.Electorate()
		r.AdminContains(other, "/metadata/recover", "{}", "nothing to recover")
	})
}
