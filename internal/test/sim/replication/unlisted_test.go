package replication

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// The tests in this file start nodes whose directories have other SSTables than their manifests list, and follow the
// advice of ctl status.

// noticeFor returns the notice that ctl status on one node prints for another, or "".
func noticeFor(r *harness.Cluster, n, asked *sim.Node) string {
	line := regexp.MustCompile(`Notice for ` + regexp.QuoteMeta(n.Options.Address) + `\b.*`)
	return line.FindString(r.MustCtl(asked, "status"))
}

// wantsNoNotices checks that no node has advice left, once gossip has caught up.
func wantsNoNotices(r *harness.Cluster) {
	r.RunFor(70 * time.Second)
	if out := r.MustCtl(r.Nodes[0], "status"); strings.Contains(out, "Notice") || strings.Contains(out, "Problem") {
		r.Errorf("ctl status still has advice: %s", out)
	}
}

// removeUnlisted removes the SSTables that ctl tablestats names.
func removeUnlisted(r *harness.Cluster, n *sim.Node) {
	line := regexp.MustCompile(`Unlisted SSTable: (\S+)Data\.db`)
	for _, match := range line.FindAllStringSubmatch(r.MustCtl(n, "tablestats"), -1) {
		files := harness.EveryFile(r.T.(*testing.T), n.Disk(), path.Dir(match[1]))
		isOthers := func(name string) bool { return !strings.HasPrefix(name, match[1]) }
		r.RemoveFiles(n, slices.DeleteFunc(files, isOthers)...)
	}
}

// completeRestore follows the advice for tables of ks whose SSTables were replaced with a snapshot on all nodes.
func completeRestore(r *harness.Cluster, tag string, tables ...string) {
	for _, table := range tables {
		r.Must(r.Nodes[0], helenus.All, "TRUNCATE ks."+table)
		for _, n := range r.Nodes {
			harness.CopySnapshotIn(r.T.(*testing.T), n, tag, table)
			r.MustCtl(n, "refresh ks "+table)
		}
	}
}

// wantsKeysFrom checks that every node reads exactly the keys from k<from> to k<to-1> of ks.t.
func wantsKeysFrom(r *harness.Cluster, cl helenus.Consistency, from, to int, nodes ...*sim.Node) {
	for _, n := range nodes {
		for i := range to + 1 {
			want := 0
			if from <= i && i < to {
				want = 1
			}
			if got := r.Count(n, cl, fmt.Sprintf("SELECT k FROM ks.t WHERE k = 'k%d'", i)); got != want {
				r.Errorf("%s finds %d rows of k%d at %s, want %d", n.Name(), got, i, cl, want)
			}
		}
		if got := r.Count(n, cl, "SELECT k FROM ks.t"); got != to-from {
			r.Errorf("%s finds %d rows at %s, want %d", n.Name(), got, cl, to-from)
		}
	}
}

// Each node in turn moves to a new volume: rsync while it runs, drain, stop, rsync again, start. Between the passes,
// a compaction purges the tombstones of rows that the first pass has copied.
func TestMoveToNewVolumes(t *testing.T) {
	testenv.Slow(t)
	for _, deletes := range []bool{false, true} {
		t.Run(fmt.Sprint("--delete: ", deletes), func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
				const rows, deletedPerNode = 20, 4
				r.Define(fmt.Sprintf(createRestored, "ks.t") + " AND gc_grace_seconds = 60")
				r.MustCtl(r.Nodes[0], "repair pause")
				r.InsertKeys("ks.t", rows)
				r.RepairAt(0)
				for i, n := range r.Nodes {
					deleted, other := (i+1)*deletedPerNode, r.Nodes[(i+1)%3]
					r.MustCtl(n, "flush")
					firstPass := n.Disk().Kill()
					deleteKeys(r, "ks.t", deleted)
					r.RepairAt(time.Duration(i+1) * 3 * time.Hour)
					if got := compactRestored(r); got != 0 {
						t.Fatalf("%d tombstones are left", got)
					}
					r.MustCtl(n, "drain")
					r.StopAndWait(n)
					if !deletes {
						keepRemovedFiles(t, firstPass, n.Disk())
					}
					wantsKeysFrom(r, helenus.Quorum, deleted, rows, other)
					r.RestartAndWait(n)
					wantsKeysFrom(r, helenus.Quorum, deleted, rows, r.Nodes...)
					wantsKeysFrom(r, helenus.All, deleted, rows, n)
					r.RunFor(5 * time.Second)
					if !deletes {
						r.WantAdvice(noticeFor(r, n, other), "otherwise remove them", "a restore", "ks.t")
					}
					r.MustCtl(n, "recover")
				}
				for _, n := range r.Nodes {
					removeUnlisted(r, n)
				}
				wantsNoNotices(r)
				r.StopAndWait(r.Nodes...)
				r.RestartAndWait(r.Nodes...)
				r.RepairAt(12 * time.Hour)
				wantsKeysFrom(r, helenus.All, 3*deletedPerNode, rows, r.Nodes...)
			})
		})
	}
}

// keepRemovedFiles adds those files of an earlier image that a disk no longer has, as rsync without --delete does.
func keepRemovedFiles(t *testing.T, earlier, disk *vfstest.Mem) {
	for _, name := range harness.EveryFile(t, earlier, "/") {
		if _, err := disk.Stat(name); err == nil {
			continue
		}
		data, err := vfs.ReadFile(earlier, name, 1<<30)
		if err = errors.Join(err, disk.MkdirAll(path.Dir(name)), vfs.WriteFile(disk, name, data)); err != nil {
			t.Fatal(err)
		}
	}
}

// inRestorable runs a test after the snapshot "kept" was taken of the keys k4 to k11. The last node has missed the
// deletes of the earlier keys then, and the others have them in an SSTable of their own. Later, k4 to k7 were deleted
// too, and a repair has released all tombstones.
func inRestorable(t *testing.T, test func(r *harness.Cluster)) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.NoHints}, func(r *harness.Cluster) {
		first, last := r.Nodes[0], r.Nodes[2]
		r.Define(fmt.Sprintf(createRestored, "ks.t"))
		r.MustCtl(first, "repair pause")
		r.InsertKeys("ks.t", restoredRows)
		for _, n := range r.Nodes {
			r.MustCtl(n, "flush ks t")
		}
		r.StopAndWait(last)
		r.Must(first, helenus.Quorum, "DELETE FROM ks.t WHERE k IN ('k0', 'k1', 'k2', 'k3')")
		r.RestartAndWait(last)
		for _, n := range r.Nodes {
			r.MustCtl(n, "snapshot ks -t kept")
		}
		deleteKeys(r, "ks.t", 8)
		r.RepairAt(0)
		r.RepairAt(harness.Month)
		test(r)
	})
}

func restoreStopped(r *harness.Cluster, nodes ...*sim.Node) {
	for _, n := range nodes {
		r.MustCtl(n, "drain")
	}
	r.StopAndWait(nodes...)
	for _, n := range nodes {
		harness.RestoreOffline(r.T.(*testing.T), n, "kept", "t")
	}
	r.RestartAndWait(nodes...)
	r.RunFor(5 * time.Second)
}

// Unless a compaction has replaced them, the snapshot's SSTables are still listed, and the restore only removes others.
func TestNoticeCompletesOfflineRestore(t *testing.T) {
	for _, compacted := range []int{0, 1, 3} {
		t.Run(fmt.Sprint(compacted, " nodes have compacted"), func(t *testing.T) {
			inRestorable(t, func(r *harness.Cluster) {
				for _, n := range r.Nodes[:compacted] {
					r.MustCtl(n, "compact ks t")
				}
				restoreStopped(r, r.Nodes...)
				for _, n := range r.Nodes {
					steps := []string{"TRUNCATE the table", "copy the snapshot in again and run ctl refresh", "ks.t"}
					r.WantAdvice(noticeFor(r, n, r.Nodes[0]), append(steps, "ctl recover")...)
					r.WantAdvice(r.FailingCtl(n, "recover"), steps...)
					r.MustCtl(n, "compact ks t") // it may purge the tombstones that the snapshot needs
				}
				completeRestore(r, "kept", "t")
				compactRestored(r)
				wantsKeysFrom(r, helenus.Quorum, 4, restoredRows, r.Nodes...)
				r.RepairAt(harness.Month)
				wantsKeysFrom(r, helenus.One, 4, restoredRows, r.Nodes...)
				wantsNoNotices(r)
			})
		})
	}
}

// The other replicas have purged the tombstones for the rows in the one node's snapshot.
func TestNoticeRecoversOneRestoredNode(t *testing.T) {
	inRestorable(t, func(r *harness.Cluster) {
		first, victim := r.Nodes[0], r.Nodes[2]
		if got := compactRestored(r); got != 0 {
			t.Fatalf("%d tombstones are left", got)
		}
		restoreStopped(r, victim)
		wantsKeysFrom(r, helenus.Quorum, 8, restoredRows, r.Nodes...)
		r.WantAdvice(noticeFor(r, victim, first), "see ctl recover")
		r.WantAdvice(r.FailingCtl(victim, "recover"), "ctl recover --lose-writes")
		r.MustCtl(victim, "recover --lose-writes")
		r.WantAdvice(noticeFor(r, victim, victim), "remove them")
		r.WantAdvice(r.FailingCtl(victim, "refresh ks t"), "deleted rows could come back")
		removeUnlisted(r, victim)
		wantsNoNotices(r)
		wantsKeysFrom(r, helenus.All, 8, restoredRows, r.Nodes...)
	})
}

// After a TRUNCATE no listed SSTable is missing. The table is empty until each node has loaded its snapshot.
func TestNoticeLoadsDeliberateRestore(t *testing.T) {
	inRestorable(t, func(r *harness.Cluster) {
		r.Must(r.Nodes[0], helenus.All, "TRUNCATE ks.t")
		restoreStopped(r, r.Nodes...)
		r.WantKeys("ks.t", helenus.All, 0)
		for _, n := range r.Nodes {
			r.WantAdvice(noticeFor(r, n, n), "ctl refresh loads them", "ks.t")
			r.MustCtl(n, "refresh ks t")
			compactRestored(r)
		}
		wantsKeysFrom(r, helenus.Quorum, 4, restoredRows, r.Nodes...)
		wantsNoNotices(r)
	})
}

// One node of two gets its only replica back. A TRUNCATE would cost the other node its rows.
func TestRestoreOfOnlyReplicaOnOneNode(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 2, Replicas: 1}, func(r *harness.Cluster) {
		n := r.Nodes[1]
		r.Define(fmt.Sprintf(createRestored, "ks.t"))
		r.InsertKeys("ks.t", restoredRows)
		r.MustCtl(n, "flush ks t")
		deleteKeys(r, "ks.t", 4)
		r.MustCtl(n, "snapshot ks -t kept")
		r.JumpTo(harness.Month)
		compactRestored(r)
		files := r.LiveFiles(n, "t")
		r.StopAndWait(n)
		r.RemoveFiles(n, slices.Sorted(maps.Keys(files))...)
		r.RestartAndWait(n)
		r.WantAdvice(r.FailingCtl(n, "recover"), "ctl recover --accept-loss")
		r.MustCtl(n, "import ks t --bring-back-deleted "+tableDir(n, "t")+"/snapshots/kept")
		r.MustCtl(n, "recover --accept-loss")
		wantsKeysFrom(r, helenus.One, 4, restoredRows, r.Nodes...)
	})
}
