package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/recovery/offline"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// volumeSnapshots are snapshots of all nodes, taken seconds apart while the cluster was busy.
type volumeSnapshots struct {
	disks map[*Node]*vfstest.Mem
	// Before the earliest snapshot, the keys below written were inserted, and every third one was deleted again.
	written int
}

// writeKeys inserts the next keys into ks.v, and deletes every third one.
func (r *testCluster) writeKeys(next *int, count int) {
	for range count {
		n := r.nodes[r.Rand().IntN(len(r.nodes))]
		r.must(n, helenus.Quorum, fmt.Sprintf("INSERT INTO ks.v (k) VALUES (%d)", *next))
		if *next%3 == 0 {
			r.must(n, helenus.Quorum, fmt.Sprintf("DELETE FROM ks.v WHERE k = %d", *next))
		}
		*next++
		r.RunFor(300 * time.Millisecond)
	}
}

// snapshotVolumes takes the snapshots in a random order, with writes and a schema change between them. With
// logsFirst, the commit log volumes of all nodes are copied before any data volume.
func (r *testCluster) snapshotVolumes(name string, logsFirst bool) volumeSnapshots {
	next := 0
	r.writeKeys(&next, 6)
	r.flush(r.nodes[0])
	r.writeKeys(&next, 6)
	out := volumeSnapshots{disks: map[*Node]*vfstest.Mem{}, written: next}
	logs := map[*Node]*vfstest.Mem{}
	if logsFirst {
		for _, n := range r.nodes {
			logs[n] = n.Disk().CrashNone()
		}
		r.writeKeys(&next, 10)
	}
	for i, k := range r.Rand().Perm(len(r.nodes)) {
		n := r.nodes[k]
		out.disks[n] = n.Disk().CrashNone()
		if logsFirst {
			r.replaceDirectory(out.disks[n], logs[n], n.cfg.CommitLogDirectory)
		}
		r.define(fmt.Sprintf("CREATE TABLE ks.%s%d (k int PRIMARY KEY)", name, i))
		r.writeKeys(&next, 8)
	}
	return out
}

func (r *testCluster) replaceDirectory(to, from *vfstest.Mem, dir string) {
	must := func(err error) {
		if err != nil {
			r.t.Fatal(err)
		}
	}
	must(vfs.RemoveAll(to, dir))
	must(to.MkdirAll(dir))
	for _, name := range everyFile(r.t.(*testing.T), from, dir) {
		b, err := vfs.ReadFile(from, name, 1<<30)
		must(err)
		must(vfs.WriteFile(to, name, b))
	}
}

// restoreDisks stops all nodes, and restores their volumes.
func (r *testCluster) restoreDisks(disks map[*Node]*vfstest.Mem) {
	r.die(r.nodes...)
	for _, n := range r.nodes {
		r.restore(n, disks[n].Kill())
	}
	r.forgetEpochs()
}

// startConfirmed confirms a restore on some nodes, and starts them.
func (r *testCluster) startConfirmed(nodes ...*Node) {
	for _, n := range nodes {
		if n.Up() {
			r.stop(n)
		}
	}
	for _, n := range nodes {
		r.followAdvice(n, offline.Restored)
	}
	r.restart(nodes...)
}

// recoverAfterRestore runs the command that follows a confirmed restore.
func (r *testCluster) recoverAfterRestore() {
	r.mustCtl(r.nodes[0], "metadata recover --yes")
	r.RunFor(30 * time.Second)
}

// restoreVolumes restores and starts all nodes. Some node must refuse to serve.
func (r *testCluster) restoreVolumes(from volumeSnapshots) {
	r.restoreDisks(from.disks)
	errs := map[*Node]error{}
	for _, n := range r.nodes {
		r.do("operator", func(*Actor) error {
			errs[n] = n.Start()
			return nil
		})
	}
	r.RunFor(10 * time.Second)
	stopped := false
	for _, n := range r.nodes {
		err := errs[n]
		if n.Exited() {
			err = r.exits(n)
		}
		if err == nil {
			continue
		}
		stopped = true
		r.wantsRemedy(err)
	}
	if !stopped {
		r.t.Fatal("no node has stopped")
	}
}

// confirmRestore follows "Restore all nodes from volume snapshots" in docs/operations/recovery.md, and checks the
// result.
func (r *testCluster) confirmRestore(from volumeSnapshots, newTable string) {
	r.startConfirmed(r.nodes...)
	restored := r.nodes[0].State().Epoch.Incarnation() // the snapshots may be from after an earlier recovery
	r.wantsRestoredKeys(from, helenus.Quorum)
	r.recoverAfterRestore()
	hasVoters := func() bool {
		s := r.nodes[0].State()
		return s.Epoch.Incarnation() > restored && len(s.Voters) >= 3 && r.agreed()
	}
	if !r.RunUntil(time.Minute, hasVoters) {
		r.t.Fatalf("the metadata has not recovered: %s", tail(r.nodes[0].Log()))
	}
	r.RunFor(5 * time.Second)
	r.define("CREATE TABLE ks." + newTable + " (k int PRIMARY KEY)")
	r.repairAfterRestore()
	r.wantsRestoredKeys(from, helenus.One)
}

// repairAfterRestore stands for ctl repair --full -pr --all. The client of mustCtl cannot relay to other nodes.
func (r *testCluster) repairAfterRestore() {
	for _, n := range r.nodes {
		r.mustCtl(n, "repair --full -pr")
	}
}

func (r *testCluster) wantsRestoredKeys(from volumeSnapshots, cl helenus.Consistency) {
	for _, n := range r.nodes {
		for k := range from.written {
			want := "1"
			if k%3 == 0 {
				want = "0"
			}
			r.wants(n, cl, fmt.Sprintf("SELECT count(*) FROM ks.v WHERE k = %d", k), want)
		}
	}
}

// TestRestoreAllVolumes: a cluster that is restored from volume snapshots serves again after one confirmation.
func TestRestoreAllVolumes(t *testing.T) {
	for _, seed := range testenv.SeedList(2) {
		inCluster(t, seed, Layout{Nodes: 3 + int(seed/2%3)}, func(r *testCluster) {
			r.define("CREATE TABLE ks.v (k int PRIMARY KEY)")
			snapshots := r.snapshotVolumes("during", seed%2 == 0)
			r.restoreVolumes(snapshots)
			r.confirmRestore(snapshots, "later")
		})
	}
}

// TestRestoreIsConfirmedOnce checks that a confirmation accepts no other rollback.
func TestRestoreIsConfirmedOnce(t *testing.T) {
	for name, rollBack := range map[string]func(*testCluster, volumeSnapshots){
		"one node to the same snapshot": func(r *testCluster, first volumeSnapshots) {
			n := r.nodes[0]
			r.restore(n, first.disks[n].Kill())
			r.wantsStale(r.startFails(n))
			r.cutOff(n, true)
			r.wantsStale(r.startFails(n))
			r.lose(n)
		},
		"all nodes to later snapshots": func(r *testCluster, _ volumeSnapshots) {
			later := r.snapshotVolumes("again", false)
			r.restoreVolumes(later)
			r.confirmRestore(later, "last")
		},
		"all nodes to the same snapshots": func(r *testCluster, first volumeSnapshots) {
			r.restoreVolumes(first)
			r.confirmRestore(first, "last")
		},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && strings.HasPrefix(name, "all nodes") {
				t.Skip("restores the cluster twice")
			}
			inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
				r.define("CREATE TABLE ks.v (k int PRIMARY KEY)")
				first := r.snapshotVolumes("during", false)
				r.restoreVolumes(first)
				r.confirmRestore(first, "later")
				rollBack(r, first)
			})
		})
	}
}

// TestRestoreKeepsEarlierLoss: a replica was waiting for a repair when its snapshot was taken. It must not count
// towards a quorum after the restore, although the later snapshots of the others record that repair.
func TestRestoreKeepsEarlierLoss(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: noHints}, func(r *testCluster) {
		a := r.nodes[0]
		b, c := r.nodes[1], r.nodes[2]
		r.die(c)
		r.must(a, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('a', 1) IF NOT EXISTS")
		r.loseCommitLog(a)
		r.mustCtl(a, "repair pause")
		r.restart(c)
		disks := map[*Node]*vfstest.Mem{a: a.Disk().CrashNone(), c: c.Disk().CrashNone()}
		r.RunFor(20 * time.Second)
		r.mustCtl(a, "repair --full ks r")
		r.RunFor(15 * time.Second)
		disks[b] = b.Disk().CrashNone()
		r.restoreDisks(disks)
		r.startConfirmed(r.nodes...)
		r.recoverAfterRestore()
		r.die(b)
		if out, err := r.query(a, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('a', 2) IF NOT EXISTS"); err == nil {
			t.Errorf("two replicas without the row have made a quorum: %v", out)
		}
		r.restart(b)
		r.RunFor(15 * time.Second)
		r.repairAfterRestore()
		r.RunFor(15 * time.Second) // a repair records its time after the longest request timeout
		r.wants(b, helenus.All, "SELECT v FROM ks.r WHERE k = 'a'", "1")
	})
}

// TestRestoreIsConfirmedInTwoWaves confirms the restore first on the node that has exited, and then on the others.
func TestRestoreIsConfirmedInTwoWaves(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
		a := r.nodes[0]
		b, c := r.nodes[1], r.nodes[2]
		r.define("CREATE TABLE ks.v (k int PRIMARY KEY)")
		next := 0
		disks := map[*Node]*vfstest.Mem{a: a.Disk().CrashNone()}
		r.writeKeys(&next, 15)
		disks[b], disks[c] = b.Disk().CrashNone(), c.Disk().CrashNone()
		r.restoreDisks(disks)
		r.restart(b, c)
		r.wantsStale(r.startFails(a))
		r.startConfirmed(a)
		r.RunFor(10 * time.Second)
		r.startConfirmed(b, c)
		r.recoverAfterRestore()
		r.define("CREATE TABLE ks.later (k int PRIMARY KEY)")
	})
}

// TestRestoreAtNewAddresses restores the volumes on other machines, whose addresses the nodes must commit.
func TestRestoreAtNewAddresses(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
		r.define("CREATE TABLE ks.v (k int PRIMARY KEY)")
		snapshots := r.snapshotVolumes("during", false)
		r.restoreDisks(snapshots.disks)
		to := []string{"10.0.0.11", "10.0.0.12", "10.0.0.13"}
		if err := r.Readdress(r.nodes, to, to[1:2]); err != nil {
			t.Fatal(err)
		}
		r.confirmRestore(snapshots, "later")
	})
}

// TestRepairBetweenSnapshots: a repair delivers a tombstone to a node after that node's snapshot, and the later
// snapshots record the repair. After the restore, the others must keep the tombstone until the next repair.
func TestRepairBetweenSnapshots(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: noHints}, func(r *testCluster) {
		a := r.nodes[0]
		b, c := r.nodes[1], r.nodes[2]
		r.define("CREATE TABLE ks.t (k int PRIMARY KEY)")
		r.must(a, helenus.All, "INSERT INTO ks.t (k) VALUES (1)")
		r.mustCtl(a, "repair --full ks t")
		r.RunFor(15 * time.Second)
		r.flush(r.nodes...)
		r.die(a)
		r.must(b, helenus.Quorum, "DELETE FROM ks.t WHERE k = 1")
		r.flush(b, c)
		r.jumpTo(3 * time.Hour)
		r.RunFor(time.Minute)
		r.restart(a)
		disks := map[*Node]*vfstest.Mem{a: a.Disk().CrashNone()}
		r.RunFor(15 * time.Second) // automatic repair
		disks[b], disks[c] = b.Disk().CrashNone(), c.Disk().CrashNone()
		r.restoreDisks(disks)
		r.setClocks(11 * day)
		// The metadata cannot change until a is up, and a restart must not end the wait.
		r.startConfirmed(b, c)
		r.stop(c)
		r.restart(c)
		r.mustCtl(b, "compact ks t")
		r.mustCtl(c, "compact ks t")
		r.startConfirmed(a)
		r.recoverAfterRestore()
		r.repairAfterRestore()
		r.wants(b, helenus.All, "SELECT count(*) FROM ks.t WHERE k = 1", "0")
		r.RunFor(15 * time.Second)
		s := a.State()
		now := time.Now().Add(11 * day).Unix()
		if s.PurgePolicy(s.Schema.Find("ks", "t")).Horizon(now).Least(token.Whole()) <= 0 {
			t.Error("purging has not resumed after the repair")
		}
	})
}
