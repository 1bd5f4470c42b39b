package sim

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
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// The tests in this file start nodes whose directories have other SSTables than their manifests list, and follow the
// advice of ctl status.

// noticeFor returns the notice that ctl status on one node prints for another, or "".
func (r *testCluster) noticeFor(n, asked *Node) string {
	line := regexp.MustCompile(`Notice for ` + regexp.QuoteMeta(n.options.Address) + `\b.*`)
	return line.FindString(r.mustCtl(asked, "status"))
}

// wantsNoNotices checks that no node has advice left, once gossip has caught up.
func (r *testCluster) wantsNoNotices() {
	r.RunFor(70 * time.Second)
	if out := r.mustCtl(r.nodes[0], "status"); strings.Contains(out, "Notice") || strings.Contains(out, "Problem") {
		r.Errorf("ctl status still has advice: %s", out)
	}
}

// removeUnlisted removes the SSTables that ctl tablestats names.
func (r *testCluster) removeUnlisted(n *Node) {
	line := regexp.MustCompile(`Unlisted SSTable: (\S+)Data\.db`)
	for _, match := range line.FindAllStringSubmatch(r.mustCtl(n, "tablestats"), -1) {
		files := everyFile(r.t.(*testing.T), n.Disk(), path.Dir(match[1]))
		isOthers := func(name string) bool { return !strings.HasPrefix(name, match[1]) }
		r.removeFiles(n, slices.DeleteFunc(files, isOthers)...)
	}
}

// completeRestore follows the advice for tables of ks whose SSTables were replaced with a snapshot on all nodes.
func (r *testCluster) completeRestore(tag string, tables ...string) {
	for _, table := range tables {
		r.must(r.nodes[0], helenus.All, "TRUNCATE ks."+table)
		for _, n := range r.nodes {
			copySnapshotIn(r.t.(*testing.T), n, tag, table)
			r.mustCtl(n, "refresh ks "+table)
		}
	}
}

// wantsKeysFrom checks that every node reads exactly the keys from k<from> to k<to-1> of ks.t.
func (r *testCluster) wantsKeysFrom(cl helenus.Consistency, from, to int, nodes ...*Node) {
	for _, n := range nodes {
		for i := range to + 1 {
			want := 0
			if from <= i && i < to {
				want = 1
			}
			if got := r.count(n, cl, fmt.Sprintf("SELECT k FROM ks.t WHERE k = 'k%d'", i)); got != want {
				r.Errorf("%s finds %d rows of k%d at %s, want %d", n.name, got, i, cl, want)
			}
		}
		if got := r.count(n, cl, "SELECT k FROM ks.t"); got != to-from {
			r.Errorf("%s finds %d rows at %s, want %d", n.name, got, cl, to-from)
		}
	}
}

// Each node in turn moves to a new volume: rsync while it runs, drain, stop, rsync again, start. Between the passes,
// a compaction purges the tombstones of rows that the first pass has copied.
func TestMoveToNewVolumes(t *testing.T) {
	testenv.Slow(t)
	for _, deletes := range []bool{false, true} {
		t.Run(fmt.Sprint("--delete: ", deletes), func(t *testing.T) {
			inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
				const rows, deletedPerNode = 20, 4
				r.define(fmt.Sprintf(createRestored, "ks.t") + " AND gc_grace_seconds = 60")
				r.mustCtl(r.nodes[0], "repair pause")
				r.insertKeys("ks.t", rows)
				r.repairAt(0)
				for i, n := range r.nodes {
					deleted, other := (i+1)*deletedPerNode, r.nodes[(i+1)%3]
					r.mustCtl(n, "flush")
					firstPass := n.Disk().Kill()
					r.deleteKeys("ks.t", deleted)
					r.repairAt(time.Duration(i+1) * 3 * time.Hour)
					if got := r.compactRestored(); got != 0 {
						t.Fatalf("%d tombstones are left", got)
					}
					r.mustCtl(n, "drain")
					r.stop(n)
					if !deletes {
						keepRemovedFiles(t, firstPass, n.Disk())
					}
					r.wantsKeysFrom(helenus.Quorum, deleted, rows, other)
					r.restart(n)
					r.wantsKeysFrom(helenus.Quorum, deleted, rows, r.nodes...)
					r.wantsKeysFrom(helenus.All, deleted, rows, n)
					r.RunFor(5 * time.Second)
					if !deletes {
						r.wantsAdvice(r.noticeFor(n, other), "otherwise remove them", "a restore", "ks.t")
					}
					r.mustCtl(n, "recover")
				}
				for _, n := range r.nodes {
					r.removeUnlisted(n)
				}
				r.wantsNoNotices()
				r.stop(r.nodes...)
				r.restart(r.nodes...)
				r.repairAt(12 * time.Hour)
				r.wantsKeysFrom(helenus.All, 3*deletedPerNode, rows, r.nodes...)
			})
		})
	}
}

// keepRemovedFiles adds those files of an earlier image that a disk no longer has, as rsync without --delete does.
func keepRemovedFiles(t *testing.T, earlier, disk *vfstest.Mem) {
	for _, name := range everyFile(t, earlier, "/") {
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
func inRestorable(t *testing.T, test func(r *testCluster)) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: noHints}, func(r *testCluster) {
		first, last := r.nodes[0], r.nodes[2]
		r.define(fmt.Sprintf(createRestored, "ks.t"))
		r.mustCtl(first, "repair pause")
		r.insertKeys("ks.t", restoredRows)
		for _, n := range r.nodes {
			r.mustCtl(n, "flush ks t")
		}
		r.stop(last)
		r.must(first, helenus.Quorum, "DELETE FROM ks.t WHERE k IN ('k0', 'k1', 'k2', 'k3')")
		r.restart(last)
		for _, n := range r.nodes {
			r.mustCtl(n, "snapshot ks -t kept")
		}
		r.deleteKeys("ks.t", 8)
		r.repairAt(0)
		r.repairAt(month)
		test(r)
	})
}

func (r *testCluster) restoreStopped(nodes ...*Node) {
	for _, n := range nodes {
		r.mustCtl(n, "drain")
	}
	r.stop(nodes...)
	for _, n := range nodes {
		restoreOffline(r.t.(*testing.T), n, "kept", "t")
	}
	r.restart(nodes...)
	r.RunFor(5 * time.Second)
}

// Unless a compaction has replaced them, the snapshot's SSTables are still listed, and the restore only removes others.
func TestNoticeCompletesOfflineRestore(t *testing.T) {
	for _, compacted := range []int{0, 1, 3} {
		t.Run(fmt.Sprint(compacted, " nodes have compacted"), func(t *testing.T) {
			inRestorable(t, func(r *testCluster) {
				for _, n := range r.nodes[:compacted] {
					r.mustCtl(n, "compact ks t")
				}
				r.restoreStopped(r.nodes...)
				for _, n := range r.nodes {
					steps := []string{"TRUNCATE the table", "copy the snapshot in again and run ctl refresh", "ks.t"}
					r.wantsAdvice(r.noticeFor(n, r.nodes[0]), append(steps, "ctl recover")...)
					r.wantsAdvice(r.failingCtl(n, "recover"), steps...)
					r.mustCtl(n, "compact ks t") // it may purge the tombstones that the snapshot needs
				}
				r.completeRestore("kept", "t")
				r.compactRestored()
				r.wantsKeysFrom(helenus.Quorum, 4, restoredRows, r.nodes...)
				r.repairAt(month)
				r.wantsKeysFrom(helenus.One, 4, restoredRows, r.nodes...)
				r.wantsNoNotices()
			})
		})
	}
}

// The other replicas have purged the tombstones for the rows in the one node's snapshot.
func TestNoticeRecoversOneRestoredNode(t *testing.T) {
	inRestorable(t, func(r *testCluster) {
		first, victim := r.nodes[0], r.nodes[2]
		if got := r.compactRestored(); got != 0 {
			t.Fatalf("%d tombstones are left", got)
		}
		r.restoreStopped(victim)
		r.wantsKeysFrom(helenus.Quorum, 8, restoredRows, r.nodes...)
		r.wantsAdvice(r.noticeFor(victim, first), "see ctl recover")
		r.wantsAdvice(r.failingCtl(victim, "recover"), "ctl recover --lose-writes")
		r.mustCtl(victim, "recover --lose-writes")
		r.wantsAdvice(r.noticeFor(victim, victim), "remove them")
		r.wantsAdvice(r.ctlError(victim, "refresh ks t"), "deleted rows could come back")
		r.removeUnlisted(victim)
		r.wantsNoNotices()
		r.wantsKeysFrom(helenus.All, 8, restoredRows, r.nodes...)
	})
}

// After a TRUNCATE no listed SSTable is missing. The table is empty until each node has loaded its snapshot.
func TestNoticeLoadsDeliberateRestore(t *testing.T) {
	inRestorable(t, func(r *testCluster) {
		r.must(r.nodes[0], helenus.All, "TRUNCATE ks.t")
		r.restoreStopped(r.nodes...)
		r.wantsKeys("ks.t", helenus.All, 0)
		for _, n := range r.nodes {
			r.wantsAdvice(r.noticeFor(n, n), "ctl refresh loads them", "ks.t")
			r.mustCtl(n, "refresh ks t")
			r.compactRestored()
		}
		r.wantsKeysFrom(helenus.Quorum, 4, restoredRows, r.nodes...)
		r.wantsNoNotices()
	})
}

// One node of two gets its only replica back. A TRUNCATE would cost the other node its rows.
func TestRestoreOfOnlyReplicaOnOneNode(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 2, Replicas: 1}, func(r *testCluster) {
		n := r.nodes[1]
		r.define(fmt.Sprintf(createRestored, "ks.t"))
		r.insertKeys("ks.t", restoredRows)
		r.mustCtl(n, "flush ks t")
		r.deleteKeys("ks.t", 4)
		r.mustCtl(n, "snapshot ks -t kept")
		r.jumpTo(month)
		r.compactRestored()
		files := r.liveFiles(n, "t")
		r.stop(n)
		r.removeFiles(n, slices.Sorted(maps.Keys(files))...)
		r.restart(n)
		r.wantsAdvice(r.failingCtl(n, "recover"), "ctl recover --accept-loss")
		r.mustCtl(n, "import ks t --bring-back-deleted "+tableDir(n, "t")+"/snapshots/kept")
		r.mustCtl(n, "recover --accept-loss")
		r.wantsKeysFrom(helenus.One, 4, restoredRows, r.nodes...)
	})
}
