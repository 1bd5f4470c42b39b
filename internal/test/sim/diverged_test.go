package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/test/testenv"

	"helenus"
	"helenus/agent/recovery/offline"
)

// diverge runs a metadata recovery on a node that is merely partitioned, executes statements on both sides, and heals
// the partition. The recovered node is a replica of key.
func (r *testCluster) diverge(onMajority, onRecovered []string) (recovered *Node, others []*Node, key string) {
	s := r.nodes[0].State()
	recovered, others = r.nodes[3], slices.Clone(r.nodes[:3])
	for i := 0; key == "" || !s.Placement("ks").Replicates(recovered.HostID(), s.Partitioner.Token([]byte(key))); i++ {
		key = fmt.Sprint("k", i)
	}
	withKey := func(texts []string) (out []string) {
		for _, text := range texts {
			out = append(out, strings.ReplaceAll(text, "KEY_", key))
		}
		return out
	}
	r.cutOff(recovered, true)
	r.RunFor(convicted)
	r.operate(recovered, "/metadata/recover", "{}")
	r.must(others[0], helenus.Quorum, withKey(onMajority)...)
	r.flush(others[:2]...) // at least one replica has the new columns in an SSTable
	r.must(recovered, helenus.One, withKey(onRecovered)...)
	r.RunFor(5 * time.Second)
	r.cutOff(recovered, false)
	r.RunFor(30 * time.Second)
	return recovered, others, key
}

var (
	addsText = []string{"ALTER TABLE ks.r ADD a text", "INSERT INTO ks.r (k, v, a) VALUES ('KEY_', 1, 'text')",
		"CREATE TABLE ks.kept (k int PRIMARY KEY)", "INSERT INTO ks.kept (k) VALUES (1)"}
	addsInt = []string{"ALTER TABLE ks.r ADD b int"}
)

// stopsDiverged checks that nodes have exited because of a recovery, and returns their last error.
func (r *testCluster) stopsDiverged(nodes []*Node, words ...string) (err error) {
	for _, n := range nodes {
		err = r.exits(n)
		for _, w := range append(words, "ctl metadata recover") {
			if !strings.Contains(fmt.Sprint(err), w) {
				r.t.Fatalf("%s exits with %v, want %q in it", n.name, err, w)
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
		inCluster(t, 1, Layout{Nodes: 4, Racks: 3}, func(r *testCluster) {
			_, others, key := r.diverge(addsText, slices.Concat(addsInt, addsText[:1]))
			r.wantsStale(r.stopsDiverged(others, "table ks.kept", "column ks.r.a"))
			for _, n := range others {
				r.followAdvice(n, offline.KeepData)
			}

			r.Ledger.Import() // SSTables name their columns, so the flushed values of column a get its new ID
			r.restart(others...)
			r.RunFor(30 * time.Second) // hints with the other history's column a arrive, too
			r.wants(others[0], helenus.All, fmt.Sprintf("SELECT v, b FROM ks.r WHERE k = '%s'", key), "1 null")
		})
	})
	t.Run("keep the original history", func(t *testing.T) {
		inCluster(t, 1, Layout{Nodes: 4, Racks: 3}, func(r *testCluster) {
			recovered, others, key := r.diverge(addsText, addsInt)
			read := fmt.Sprintf("SELECT b FROM ks.r WHERE k = '%s'", key)
			if got, _ := r.query(recovered, helenus.One, read); got != "" {
				t.Errorf("column b was never written, and reads as %q", got)
			}

			// Under the recovered metadata, a node could not open its SSTables that have column a.
			r.stopsDiverged(others, "disagree about column ks.r.a")
			r.wantsObstacle(others[0], "--keep-data", "misread")

			r.lose(recovered)
			r.restart(others...)
			r.RunFor(convicted)
			r.replace(recovered, false)
			r.awaitStable(time.Minute)
			r.wants(others[0], helenus.All, fmt.Sprintf("SELECT a FROM ks.r WHERE k = '%s'", key), "'text'")
			r.wants(others[0], helenus.All, "SELECT k FROM ks.kept", "1")
		})
	})
	t.Run("conflicting types cannot be accepted", func(t *testing.T) {
		inCluster(t, 1, Layout{Nodes: 4, Racks: 3}, func(r *testCluster) {
			r.define("CREATE TYPE ks.u (x int)")
			_, others, _ := r.diverge([]string{"ALTER TYPE ks.u ADD a text"}, []string{"ALTER TYPE ks.u ADD b int"})
			r.stopsDiverged(others, "type ks.u")
			r.wantsObstacle(others[0], "--keep-data", "misread") // field b would read the bytes of field a
		})
	})
	t.Run("nodes that lose nothing follow", func(t *testing.T) {
		inCluster(t, 1, Layout{Nodes: 4, Racks: 3}, func(r *testCluster) {
			_, others, key := r.diverge([]string{"INSERT INTO ks.r (k, v) VALUES ('KEY_', 1)"}, addsInt)
			r.wants(others[0], helenus.All, fmt.Sprintf("SELECT v, b FROM ks.r WHERE k = '%s'", key), "1 null")
		})
	})
}

// TestRecoveryIsRefusedWithMajority checks that a non-voter, which knows no leader, asks the voters before it allows a
// recovery.
func TestRecoveryIsRefusedWithMajority(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 4, Racks: 3}, func(r *testCluster) {
		other, _ := r.electorate()
		r.adminContains(other, "/metadata/recover", "{}", "nothing to recover")
	})
}
