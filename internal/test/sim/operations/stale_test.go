package operations

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent"
	"helenus/agent/recovery/offline"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// wantsStale checks that err is that of a stale node.
func wantsStale(r *harness.Cluster, err error) {
	if !agent.IsStale(err) {
		r.T.Fatalf("got %v, want the error of a stale node", err)
	}
	r.WantRemedy(err)
}

// TestCloneSupersedesStoppedOriginal: a copy of a stopped node takes its place, and the original
// never serves again, even when it is restarted where it cannot reach any peer.
func TestCloneSupersedesStoppedOriginal(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
		original := nodes[0]
		r.Increment(original, key, 1)
		r.StopAndWait(original)
		clone := r.Clone(original)
		r.RestartAndWait(clone)
		r.Increment(clone, key, 10)
		wantsStale(r, r.StartFails(original))
		r.CutOff(original, true)
		wantsStale(r, r.StartFails(original))
		r.Forget(original)
		r.Nodes = append(r.Nodes, clone)
		r.Increment(clone, key, 100)
		r.WantCounter(key, 111)
	})
}

// TestCloneSupersedesPartitionedOriginal: the original is running, but cut off while its copy starts.
// When the partition heals, peers refuse it and it exits.
func TestCloneSupersedesPartitionedOriginal(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
		original := nodes[0]
		r.Increment(original, key, 1)
		r.RunFor(3 * time.Second)
		clone := r.Clone(original)
		r.CutOff(original, true)
		r.RestartAndWait(clone)
		r.Increment(clone, key, 10)
		r.CutOff(original, false)
		if _, err := r.Query(original, helenus.Quorum, "UPDATE ks.n SET n = n + 1000 WHERE k = 'k'"); err == nil {
			r.Errorf("the superseded process has reached a quorum")
		}
		wantsStale(r, r.AwaitExit(original))
		r.Forget(original)
		r.Nodes = append(r.Nodes, clone)
		r.RunFor(10 * time.Second)
		r.Increment(clone, key, 100)
		r.WantCounter(key, 111)
	})
}

// TestCloneOfLiveNode: a copy does not take the place of a node that responds, and does not disturb it.
func TestCloneOfLiveNode(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
		r.RunFor(3 * time.Second)
		if err := r.StartFails(r.Clone(nodes[0])); !strings.Contains(err.Error(), "runs on a copy") {
			r.Errorf("got %v", err)
		}
		r.RunFor(10 * time.Second)
		r.Increment(nodes[0], key, 1)
		r.WantCounter(key, 1)
	})
}

// rollBack adds 1 to a counter, takes a snapshot of its leader, adds 100, and restores the snapshot.
func rollBack(r *harness.Cluster, n *sim.Node, key string) {
	r.Increment(n, key, 1)
	snapshot := n.Disk().Kill()
	r.Increment(n, key, 100)
	r.Define("CREATE TABLE ks.later (k int PRIMARY KEY)")
	r.RunFor(2 * time.Second)
	r.RestoreDisk(n, snapshot)
}

// TestRolledBackNodeIsRebuilt: a node that was restored from a snapshot does not start, even if its
// peers have restarted since, and its replacement counts on from the right value.
func TestRolledBackNodeIsRebuilt(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
		rollBack(r, nodes[0], key)
		r.RunFor(2 * time.Second)
		r.KillAndWait(nodes[1:]...)
		r.RestartAndWait(nodes[1:]...)
		wantsStale(r, r.StartFails(nodes[0]))
		r.Lose(nodes[0])
		rebuilt := r.Replace(nodes[0], true)
		r.AwaitStable(2 * time.Minute)
		r.RunFor(5 * time.Second)
		r.Increment(rebuilt, key, 10)
		r.WantCounter(key, 111)
	})
}

// TestRollbackOfLastWrite: a clean stop announces its last write, however recent it is.
func TestRollbackOfLastWrite(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
		r.RunFor(3 * time.Second)
		snapshot := nodes[0].Disk().Kill()
		r.Increment(nodes[0], key, 1)
		r.StopAndWait(nodes[0])
		r.RestoreDisk(nodes[0], snapshot)
		wantsStale(r, r.StartFails(nodes[0]))
	})
}

// TestRollbackBehindPartition: a node that starts while partitioned cannot know that it was rolled back. It must exit
// on first contact, before any peer accepts a request from it.
func TestRollbackBehindPartition(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
		rollBack(r, nodes[0], key)
		r.RunFor(2 * time.Second)
		r.CutOff(nodes[0], true)
		r.RestartAndWait(nodes[0])
		r.CutOff(nodes[0], false)
		wantsStale(r, r.AwaitExit(nodes[0]))
		r.RunFor(harness.ConvictionTime)
		r.Want(nodes[1], helenus.Quorum, "SELECT n FROM ks.n WHERE k = 'k'", "101")
	})
}

// TestKeepStaleData: an operator can start a rolled-back node anyway. It takes a new counter shard
// and votes again, and the command does not cover a second rollback.
func TestKeepStaleData(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
		s := nodes[0].State()
		n := nodes[slices.IndexFunc(nodes[:3], func(n *sim.Node) bool { return s.IsVoter(n.HostID()) })]
		rollBack(r, n, key)
		wantsStale(r, r.StartFails(n))
		r.MustRecover(n, "--keep-data")
		r.RestartAndWait(n)
		r.RepairAfterLoss(n)
		r.Increment(n, key, 10)
		r.WantCounter(key, 111)

		var voters []*sim.Node
		for _, other := range r.Nodes {
			if other != n && n.State().IsVoter(other.HostID()) {
				voters = append(voters, other)
			}
		}
		down := voters[:len(voters)/2] // the majority now needs n
		r.StopAndWait(down...)
		r.RunFor(5 * time.Second)
		r.Must(n, helenus.One, "CREATE TABLE ks.voted (k int PRIMARY KEY)")
		r.RestartAndWait(down...)

		snapshot := n.Disk().Kill()
		r.Increment(n, key, 1)
		r.StopAndWait(n)
		r.RestoreDisk(n, snapshot)
		wantsStale(r, r.StartFails(n))
	})
}

// TestRollbackToFirstNodeAlone restores a snapshot from before the other members joined. The node knows none of them,
// and would be a quorum by itself.
func TestRollbackToFirstNodeAlone(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1}, func(r *harness.Cluster) {
		first := r.Nodes[0]
		snapshot := first.Disk().Kill()
		r.AddNode()
		r.AddNode()
		r.AwaitStable(time.Minute)
		replicate(r, map[helenus.Datacenter]int{"dc1": 3})
		r.RunFor(time.Second)
		r.AwaitStable(time.Minute)
		r.Must(first, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('x', 7)")
		r.RunFor(3 * time.Second)

		r.RestoreDisk(first, snapshot)
		r.Restart(first)
		r.RunFor(5 * time.Second)
		if !first.Exited() {
			r.Want(first, helenus.Quorum, "SELECT v FROM ks.r WHERE k = 'x'", "7")
		}
		wantsStale(r, r.AwaitExit(first))
		wantsStale(r, r.StartFails(first))
		r.Lose(first)
	})
}

// A node without its lineage file is accepted, even if no peer tells it at its start which generations it has had.
func TestLostLineageInIsolation(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.StopAndWait(r.Nodes...)
		r.RemoveFiles(n, "/data/metadata/lineage")
		r.RestartAndWait(n)
		r.RestartAndWait(r.Nodes[1:]...)
		r.RunFor(5 * time.Second)
		if n.Exited() {
			r.T.Fatal(r.AwaitExit(n))
		}
		r.Must(n, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('x', 7)")
	})
}

// TestOlderMetadataIsRefused replaces the metadata of all nodes by an older copy. A start would discard the commit log
// records of the newer table.
func TestOlderMetadataIsRefused(t *testing.T) {
	for _, count := range []int{1, 3} {
		harness.Run(t, 1, sim.Layout{Nodes: count}, func(r *harness.Cluster) {
			directories := []string{"/data/metadata", "/data/metadata_copy"}
			save := func() map[*sim.Node]map[string][]byte {
				saved := map[*sim.Node]map[string][]byte{}
				for _, n := range r.Nodes {
					saved[n] = map[string][]byte{}
					for _, dir := range directories {
						for _, name := range harness.EveryFile(r.T.(*testing.T), n.Disk(), dir) {
							saved[n][name], _ = vfs.ReadFile(n.Disk(), name, 1<<20)
						}
					}
				}
				return saved
			}
			putBack := func(saved map[*sim.Node]map[string][]byte) {
				for _, n := range r.Nodes {
					r.RemoveFiles(n, directories...)
					r.Epochs.RolledBack(n.Name())
					if err := errors.Join(
						n.Disk().MkdirAll(directories[0]),
						n.Disk().MkdirAll(directories[1]),
					); err != nil {
						r.T.Fatal(err)
					}
					r.PutFiles(n, saved[n])
				}
			}
			r.StopAndWait(r.Nodes...)
			older := save()
			r.RestartAndWait(r.Nodes...)
			r.RunFor(5 * time.Second)
			r.Define("CREATE TABLE ks.newer (k int PRIMARY KEY)")
			r.Must(r.Nodes[0], helenus.Quorum, "INSERT INTO ks.newer (k) VALUES (1)")
			r.KillAndWait(r.Nodes...)
			current := save()

			putBack(older)
			for _, n := range r.Nodes {
				r.WantRemedy(r.StartFails(n))
				r.WantAdvice(r.Diagnose(n), "older copy", "put the current")
			}
			putBack(current)
			r.RestartAndWait(r.Nodes...)
			r.Want(r.Nodes[0], helenus.Quorum, "SELECT k FROM ks.newer", "1")

			// If the current copies are lost, the operator gives up the newer table.
			r.InsertKeys("ks.r", 3)
			r.KillAndWait(r.Nodes...)
			putBack(older)
			r.ForgetEpochs()
			for _, n := range r.Nodes {
				r.FollowAdvice(n, offline.KeepData)
			}
			r.RestartAndWait(r.Nodes...)
			r.WantKeys("ks.r", helenus.All, 3)
			r.Define("CREATE TABLE ks.newer (k int PRIMARY KEY)")
		})
	}
}

// TestClonedClusterCannotStopNode: a node from a copy of the whole cluster, which has run elsewhere,
// remembers generations that the originals never had. It must not stop them.
func TestClonedClusterCannotStopNode(t *testing.T) {
	harness.Run(t, testenv.SeedList(1)[0], sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		run := func(disks []*vfstest.Mem) (after []*vfstest.Mem) {
			for i, n := range r.Nodes {
				r.RestoreDisk(n, disks[i])
			}
			r.RestartAndWait(r.Nodes...)
			r.Must(r.Nodes[0], helenus.All, "INSERT INTO ks.r (k, v) VALUES ('x', 7)")
			r.StopAndWait(r.Nodes...)
			for _, n := range r.Nodes {
				after = append(after, n.Disk())
			}
			return after
		}
		r.StopAndWait(r.Nodes...)
		var a, b []*vfstest.Mem
		for _, n := range r.Nodes {
			a, b = append(a, n.Disk().Kill()), append(b, n.Disk().Kill())
		}
		copies := run(a)
		run(b)
		r.RestartAndWait(r.Nodes[1:]...)
		r.RestoreDisk(r.Nodes[0], copies[0])
		r.RestartAndWait(r.Nodes[0])
		r.RunFor(30 * time.Second)
		r.Want(r.Nodes[1], helenus.Quorum, "SELECT v FROM ks.r WHERE k = 'x'", "7")
		if _, err := r.Query(r.Nodes[0], helenus.Quorum, "SELECT v FROM ks.r WHERE k = 'x'"); err == nil {
			r.Errorf("the node of the copied cluster has reached a quorum")
		}
		r.Lose(r.Nodes[0])
	})
}

func TestCounterImportAfterTruncate(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define("CREATE TABLE ks.n (k text PRIMARY KEY, n counter)")
		r.Must(n, helenus.All, "UPDATE ks.n SET n = n + 1000 WHERE k = 'k'")
		r.Operate(n, "/snapshots", `{"name": "saved", "keyspaces": ["ks"]}`)
		r.Must(n, helenus.All, "TRUNCATE ks.n", "UPDATE ks.n SET n = n + 1 WHERE k = 'k'")
		r.RunJob(n, "/import", fmt.Sprintf(`{"keyspace": "ks", "table": "n", "directories": `+
			`["/data/ks/n-%x/snapshots/saved"]}`, [16]byte(n.State().Schema.Find("ks", "n").PublicID())), "")
		r.WantCounter("k", 1001)
	})
}

func TestCounterImportIntoRecreatedTable(t *testing.T) {
	for _, keepID := range []bool{false, true} {
		harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
			n, create := r.Nodes[0], "CREATE TABLE ks.n (k text PRIMARY KEY, n counter)"
			r.Define(create)
			id := n.State().Schema.Find("ks", "n").ID
			r.Must(n, helenus.All, "UPDATE ks.n SET n = n + 1000 WHERE k = 'k'")
			r.Operate(n, "/snapshots", `{"name": "saved", "keyspaces": ["ks"]}`)
			r.Define("DROP TABLE ks.n")
			if keepID {
				create += fmt.Sprintf(" WITH ID = %x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
			}
			r.Define(create)
			r.Must(n, helenus.All, "UPDATE ks.n SET n = n + 1 WHERE k = 'k'")
			r.RunJob(n, "/import", fmt.Sprintf(`{"keyspace": "ks", "table": "n", "directories": `+
				`["/data/ks/n-%x/snapshots/saved"]}`, id[:]), "")
			r.WantCounter("k", 1001)
		})
	}
}
