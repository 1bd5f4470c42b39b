package operations

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/recovery/offline"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// volumeSnapshots are snapshots of all nodes, taken seconds apart while the cluster was busy.
type volumeSnapshots struct {
	disks map[*sim.Node]*vfstest.Mem
	// Before the earliest snapshot, the keys below written were inserted, and every third one was deleted again.
	written int
}

// writeKeys inserts the next keys into ks.v, and deletes every third one.
func writeKeys(r *harness.Cluster, next *int, count int) {
	for range count {
		n := r.Nodes[r.Rand().IntN(len(r.Nodes))]
		r.Must(n, helenus.Quorum, fmt.Sprintf("INSERT INTO ks.v (k) VALUES (%d)", *next))
		if *next%3 == 0 {
			r.Must(n, helenus.Quorum, fmt.Sprintf("DELETE FROM ks.v WHERE k = %d", *next))
		}
		*next++
		r.RunFor(300 * time.Millisecond)
	}
}

// snapshotVolumes takes the snapshots in a random order, with writes and a schema change between them. With
// logsFirst, the commit log volumes of all nodes are copied before any data volume.
func snapshotVolumes(r *harness.Cluster, name string, logsFirst bool) volumeSnapshots {
	next := 0
	writeKeys(r, &next, 6)
	r.Flush(r.Nodes[0])
	writeKeys(r, &next, 6)
	out := volumeSnapshots{disks: map[*sim.Node]*vfstest.Mem{}, written: next}
	logs := map[*sim.Node]*vfstest.Mem{}
	if logsFirst {
		for _, n := range r.Nodes {
			logs[n] = n.Disk().CrashNone()
		}
		writeKeys(r, &next, 10)
	}
	for i, k := range r.Rand().Perm(len(r.Nodes)) {
		n := r.Nodes[k]
		out.disks[n] = n.Disk().CrashNone()
		if logsFirst {
			replaceDirectory(r, out.disks[n], logs[n], n.Config().CommitLogDirectory)
		}
		r.Define(fmt.Sprintf("CREATE TABLE ks.%s%d (k int PRIMARY KEY)", name, i))
		writeKeys(r, &next, 8)
	}
	return out
}

func replaceDirectory(r *harness.Cluster, to, from *vfstest.Mem, dir string) {
	must := func(err error) {
		if err != nil {
			r.T.Fatal(err)
		}
	}
	must(vfs.RemoveAll(to, dir))
	must(to.MkdirAll(dir))
	for _, name := range harness.EveryFile(r.T.(*testing.T), from, dir) {
		b, err := vfs.ReadFile(from, name, 1<<30)
		must(err)
		must(vfs.WriteFile(to, name, b))
	}
}

// restoreDisks stops all nodes, and restores their volumes.
func restoreDisks(r *harness.Cluster, disks map[*sim.Node]*vfstest.Mem) {
	r.KillAndWait(r.Nodes...)
	for _, n := range r.Nodes {
		r.RestoreDisk(n, disks[n].Kill())
	}
	r.ForgetEpochs()
}

// startConfirmed confirms a restore on some nodes, and starts them.
func startConfirmed(r *harness.Cluster, nodes ...*sim.Node) {
	for _, n := range nodes {
		if n.Up() {
			r.StopAndWait(n)
		}
	}
	for _, n := range nodes {
		r.FollowAdvice(n, offline.Restored)
	}
	r.RestartAndWait(nodes...)
}

// recoverAfterRestore runs the command that follows a confirmed restore.
func recoverAfterRestore(r *harness.Cluster) {
	r.MustCtl(r.Nodes[0], "metadata recover --yes")
	r.RunFor(30 * time.Second)
}

// restoreVolumes restores and starts all nodes. Some node must refuse to serve.
func restoreVolumes(r *harness.Cluster, from volumeSnapshots) {
	restoreDisks(r, from.disks)
	errs := map[*sim.Node]error{}
	for _, n := range r.Nodes {
		r.Do("operator", func(*sim.Actor) error {
			errs[n] = n.Start()
			return nil
		})
	}
	r.RunFor(10 * time.Second)
	stopped := false
	for _, n := range r.Nodes {
		err := errs[n]
		if n.Exited() {
			err = r.AwaitExit(n)
		}
		if err == nil {
			continue
		}
		stopped = true
		r.WantRemedy(err)
	}
	if !stopped {
		r.T.Fatal("no node has stopped")
	}
}

// confirmRestore follows "Restore all nodes from volume snapshots" in docs/operations/runbook.md, and checks the
// result.
func confirmRestore(r *harness.Cluster, from volumeSnapshots, newTable string) {
	startConfirmed(r, r.Nodes...)
	restored := r.Nodes[0].State().Epoch.Incarnation() // the snapshots may be from after an earlier recovery
	wantsRestoredKeys(r, from, helenus.Quorum)
	recoverAfterRestore(r)
	hasVoters := func() bool {
		s := r.Nodes[0].State()
		return s.Epoch.Incarnation() > restored && len(s.Voters) >= 3 && r.Agreed()
	}
	if !r.RunUntil(time.Minute, hasVoters) {
		r.T.Fatalf("the metadata has not recovered: %s", sim.Tail(r.Nodes[0].Log()))
	}
	r.RunFor(5 * time.Second)
	r.Define("CREATE TABLE ks." + newTable + " (k int PRIMARY KEY)")
	repairAfterRestore(r)
	wantsRestoredKeys(r, from, helenus.One)
}

// repairAfterRestore stands for ctl repair --full -pr --all. The client of MustCtl cannot relay to other nodes.
func repairAfterRestore(r *harness.Cluster) {
	for _, n := range r.Nodes {
		r.MustCtl(n, "repair --full -pr")
	}
}

func wantsRestoredKeys(r *harness.Cluster, from volumeSnapshots, cl helenus.Consistency) {
	for _, n := range r.Nodes {
		for k := range from.written {
			want := "1"
			if k%3 == 0 {
				want = "0"
			}
			r.Want(n, cl, fmt.Sprintf("SELECT count(*) FROM ks.v WHERE k = %d", k), want)
		}
	}
}

// TestRestoreAllVolumes: a cluster that is restored from volume snapshots serves again after one confirmation.
func TestRestoreAllVolumes(t *testing.T) {
	for _, seed := range testenv.SeedList(2) {
		harness.Run(t, seed, sim.Layout{Nodes: 3 + int(seed/2%3)}, func(r *harness.Cluster) {
			r.Define("CREATE TABLE ks.v (k int PRIMARY KEY)")
			snapshots := snapshotVolumes(r, "during", seed%2 == 0)
			restoreVolumes(r, snapshots)
			confirmRestore(r, snapshots, "later")
		})
	}
}

// TestRestoreIsConfirmedOnce checks that a confirmation accepts no other rollback.
func TestRestoreIsConfirmedOnce(t *testing.T) {
	for name, rollBack := range map[string]func(*harness.Cluster, volumeSnapshots){
		"one node to the same snapshot": func(r *harness.Cluster, first volumeSnapshots) {
			n := r.Nodes[0]
			r.RestoreDisk(n, first.disks[n].Kill())
			wantsStale(r, r.StartFails(n))
			r.CutOff(n, true)
			wantsStale(r, r.StartFails(n))
			r.Lose(n)
		},
		"all nodes to later snapshots": func(r *harness.Cluster, _ volumeSnapshots) {
			later := snapshotVolumes(r, "again", false)
			restoreVolumes(r, later)
			confirmRestore(r, later, "last")
		},
		"all nodes to the same snapshots": func(r *harness.Cluster, first volumeSnapshots) {
			restoreVolumes(r, first)
			confirmRestore(r, first, "last")
		},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && strings.HasPrefix(name, "all nodes") {
				t.Skip("restores the cluster twice")
			}
			harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
				r.Define("CREATE TABLE ks.v (k int PRIMARY KEY)")
				first := snapshotVolumes(r, "during", false)
				restoreVolumes(r, first)
				confirmRestore(r, first, "later")
				rollBack(r, first)
			})
		})
	}
}

// TestRestoreKeepsEarlierLoss: a replica was waiting for a repair when its snapshot was taken. It must not count
// towards a quorum after the restore, although the later snapshots of the others record that repair.
func TestRestoreKeepsEarlierLoss(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.NoHints}, func(r *harness.Cluster) {
		a := r.Nodes[0]
		b, c := r.Nodes[1], r.Nodes[2]
		r.KillAndWait(c)
		r.Must(a, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('a', 1) IF NOT EXISTS")
		r.LoseCommitLog(a)
		r.MustCtl(a, "repair pause")
		r.RestartAndWait(c)
		disks := map[*sim.Node]*vfstest.Mem{a: a.Disk().CrashNone(), c: c.Disk().CrashNone()}
		r.RunFor(20 * time.Second)
		r.MustCtl(a, "repair --full ks r")
		r.RunFor(15 * time.Second)
		disks[b] = b.Disk().CrashNone()
		restoreDisks(r, disks)
		startConfirmed(r, r.Nodes...)
		recoverAfterRestore(r)
		r.KillAndWait(b)
		if out, err := r.Query(a, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('a', 2) IF NOT EXISTS"); err == nil {
			t.Errorf("two replicas without the row have made a quorum: %v", out)
		}
		r.RestartAndWait(b)
		r.RunFor(15 * time.Second)
		repairAfterRestore(r)
		r.RunFor(15 * time.Second) // a repair records its time after the longest request timeout
		r.Want(b, helenus.All, "SELECT v FROM ks.r WHERE k = 'a'", "1")
	})
}

// TestRestoreIsConfirmedInTwoWaves confirms the restore first on the node that has exited, and then on the others.
func TestRestoreIsConfirmedInTwoWaves(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		a := r.Nodes[0]
		b, c := r.Nodes[1], r.Nodes[2]
		r.Define("CREATE TABLE ks.v (k int PRIMARY KEY)")
		next := 0
		disks := map[*sim.Node]*vfstest.Mem{a: a.Disk().CrashNone()}
		writeKeys(r, &next, 15)
		disks[b], disks[c] = b.Disk().CrashNone(), c.Disk().CrashNone()
		restoreDisks(r, disks)
		r.RestartAndWait(b, c)
		wantsStale(r, r.StartFails(a))
		startConfirmed(r, a)
		r.RunFor(10 * time.Second)
		startConfirmed(r, b, c)
		recoverAfterRestore(r)
		r.Define("CREATE TABLE ks.later (k int PRIMARY KEY)")
	})
}

// TestRestoreAtNewAddresses restores the volumes on other machines, whose addresses the nodes must commit.
func TestRestoreAtNewAddresses(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.v (k int PRIMARY KEY)")
		snapshots := snapshotVolumes(r, "during", false)
		restoreDisks(r, snapshots.disks)
		to := []string{"10.0.0.11", "10.0.0.12", "10.0.0.13"}
		if err := r.Readdress(r.Nodes, to, to[1:2]); err != nil {
			t.Fatal(err)
		}
		confirmRestore(r, snapshots, "later")
	})
}

// TestRepairBetweenSnapshots: a repair delivers a tombstone to a node after that node's snapshot, and the later
// snapshots record the repair. After the restore, the others must keep the tombstone until the next repair.
func TestRepairBetweenSnapshots(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.NoHints}, func(r *harness.Cluster) {
		a := r.Nodes[0]
		b, c := r.Nodes[1], r.Nodes[2]
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY)")
		r.Must(a, helenus.All, "INSERT INTO ks.t (k) VALUES (1)")
		r.MustCtl(a, "repair --full ks t")
		r.RunFor(15 * time.Second)
		r.Flush(r.Nodes...)
		r.KillAndWait(a)
		r.Must(b, helenus.Quorum, "DELETE FROM ks.t WHERE k = 1")
		r.Flush(b, c)
		r.JumpTo(3 * time.Hour)
		r.RunFor(time.Minute)
		r.RestartAndWait(a)
		disks := map[*sim.Node]*vfstest.Mem{a: a.Disk().CrashNone()}
		r.RunFor(15 * time.Second) // automatic repair
		disks[b], disks[c] = b.Disk().CrashNone(), c.Disk().CrashNone()
		restoreDisks(r, disks)
		r.SetClocks(11 * harness.Day)
		// The metadata cannot change until a is up, and a restart must not end the wait.
		startConfirmed(r, b, c)
		r.StopAndWait(c)
		r.RestartAndWait(c)
		r.MustCtl(b, "compact ks t")
		r.MustCtl(c, "compact ks t")
		startConfirmed(r, a)
		recoverAfterRestore(r)
		repairAfterRestore(r)
		r.Want(b, helenus.All, "SELECT count(*) FROM ks.t WHERE k = 1", "0")
		r.RunFor(15 * time.Second)
		s := a.State()
		now := time.Now().Add(11 * harness.Day).Unix()
		if s.PurgePolicy(s.Schema.Find("ks", "t")).Horizon(now).Least(token.Whole()) <= 0 {
			t.Error("purging has not resumed after the repair")
		}
	})
}
