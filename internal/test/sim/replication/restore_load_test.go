package replication

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// The tests in this file restore snapshots by ctl import, refresh and load, which all are recorded loads.

const (
	restoredRows = 12
	// createRestored creates a table whose SSTables stay as they were flushed, until ctl compact.
	createRestored = "CREATE TABLE %s (k text PRIMARY KEY, v int) WITH compaction = " +
		"{'class': 'SizeTieredCompactionStrategy', 'enabled': false}"
)

func deleteKeys(r *harness.Cluster, table string, count int) {
	for i := range count {
		r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("DELETE FROM %s WHERE k = 'k%d'", table, i))
	}
}

// newFiles flushes ks.t on a node, and returns the files that the flush has added.
func newFiles(r *harness.Cluster, n *sim.Node) map[string][]byte {
	before := r.LiveFiles(n, "t")
	r.MustCtl(n, "flush ks t")
	files := r.LiveFiles(n, "t")
	for name := range before {
		delete(files, name)
	}
	return files
}

func tableDir(n *sim.Node, table string) string {
	return fmt.Sprintf("/data/ks/%s-%x", table, [16]byte(n.State().Schema.Find("ks", table).PublicID()))
}

func purgePolicyOf(n *sim.Node, table string) meta.PurgePolicy {
	s := n.State()
	return s.PurgePolicy(s.Schema.Find("ks", table))
}

// compactRestored compacts ks.t on all nodes, and returns the number of tombstones that they keep.
func compactRestored(r *harness.Cluster) (tombstones int64) {
	r.RunFor(15 * time.Second) // for the leader to notice that a grace period has passed
	for _, n := range r.Nodes {
		r.MustCtl(n, "flush ks t")
		r.MustCtl(n, "compact ks t")
		kept := r.TableStats(n, "ks", "t").Retention
		tombstones += kept.Retained + kept.Purgeable
	}
	return tombstones
}

// inDeleted runs a test after the rows of ks.t were inserted and then deleted. rows and deletes are the first node's
// SSTables of each. Automatic repair is paused.
func inDeleted(
	t *testing.T,
	layout sim.Layout,
	options string,
	test func(r *harness.Cluster, rows, deletes map[string][]byte),
) {
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		first := r.Nodes[0]
		r.Define(fmt.Sprintf(createRestored, "ks.t") + options)
		r.MustCtl(first, "repair pause")
		r.InsertKeys("ks.t", restoredRows)
		rows := newFiles(r, first)
		deleteKeys(r, "ks.t", restoredRows)
		test(r, rows, newFiles(r, first))
	})
}

// After the ring has grown, an import must send the rows to their new replicas, and leave the snapshot intact.
func TestImportAfterRingChange(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
		const rows = 40
		first := r.Nodes[0]
		r.Define(fmt.Sprintf(createRestored, "ks.t"))
		r.InsertKeys("ks.t", rows)
		r.MustCtl(first, "snapshot ks -t kept")
		snapshot := tableDir(first, "t") + "/snapshots/kept"
		second := r.AddNode()
		r.AwaitStable(time.Minute)
		r.RestartAndWait(r.Nodes...)

		for _, flags := range []string{"", " --no-tokens"} {
			r.Must(first, helenus.All, "TRUNCATE ks.t")
			r.MustCtl(first, "import ks t "+snapshot+flags)
			r.WantKeys("ks.t", helenus.One, rows)
			r.MustCtl(first, "verify ks t -t")
		}
		r.Kill(second)
		r.RunFor(harness.ConvictionTime)
		r.WantAdvice(r.FailingCtl(first, "import ks t "+snapshot), "is down", "start, replace or remove it")
		r.RestartAndWait(second)
	})
}

// Rows of another node must not stay on the node that refreshes them. They would miss deletes until a movement gives it
// their ranges.
func TestRefreshOfAnotherNode(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 2, Replicas: 1}, func(r *harness.Cluster) {
		first, second := r.Nodes[0], r.Nodes[1]
		r.Define(fmt.Sprintf(createRestored, "ks.t") + " AND gc_grace_seconds = 7200")
		r.InsertKeys("ks.t", restoredRows)
		r.CopyInto(first, tableDir(first, "t"), newFiles(r, second))
		r.MustCtl(first, "refresh ks t")
		deleteKeys(r, "ks.t", restoredRows)
		r.JumpTo(5 * time.Hour)
		if got := compactRestored(r); got != 0 {
			r.Errorf("%d tombstones are left", got)
		}
		r.MustCtl(second, "decommission")
		r.Forget(second)
		r.WantKeys("ks.t", helenus.One, 0)
	})
}

// A refused SSTable must not take effect at the next start, and no change of the mode may bypass the refusal.
func TestOldSnapshotIsRefusedInEveryMode(t *testing.T) {
	for _, replicas := range []int{1, 2} {
		t.Run(fmt.Sprint(replicas), func(t *testing.T) {
			layout := sim.Layout{Nodes: replicas, Replicas: replicas}
			inDeleted(t, layout, " AND gc_grace_seconds = 60", func(r *harness.Cluster, rows, _ map[string][]byte) {
				first := r.Nodes[0]
				r.RepairAt(0)
				r.RepairAt(3 * time.Hour)
				if got := compactRestored(r); got != 0 {
					t.Fatalf("%d tombstones are left", got)
				}
				r.CopyInto(first, tableDir(first, "t"), rows)
				r.WantAdvice(r.FailingCtl(first, "refresh ks t"), "deleted rows could come back")
				r.StopAndWait(first)
				r.RestartAndWait(first)

				if purgePolicyOf(first, "t").SuspendedAt() != 0 {
					r.Errorf("a refused load has suspended purging")
				}

				r.CopyInto(first, "/in", rows)
				for _, mode := range []string{"disabled", "loading", "timeout", "immediate", "repair"} {
					r.Define("ALTER TABLE ks.t WITH tombstone_gc = {'mode': '" + mode + "'}")
					r.WantAdvice(r.FailingCtl(first, "import ks t /in"), "could come back", "TRUNCATE the table first")
				}
				r.WantKeys("ks.t", helenus.All, 0)
				if l := purgePolicyOf(first, "t").RunningLoads(); len(l) > 0 {
					r.Errorf("refused loads are running: %+v", l)
				}
				r.Must(first, helenus.All, "TRUNCATE ks.t")
				r.MustCtl(first, "import ks t /in")
				r.WantKeys("ks.t", helenus.All, restoredRows)
			})
		})
	}
}

// A table that purges by age must keep a snapshot's old tombstones until its rows have arrived.
func TestRestoreOfOldTombstones(t *testing.T) {
	inDeleted(t, sim.Layout{Nodes: 1, Replicas: 1}, "", func(r *harness.Cluster, rows, deletes map[string][]byte) {
		first := r.Nodes[0]
		r.JumpTo(harness.Month)
		r.Must(first, helenus.All, "TRUNCATE ks.t")
		r.CopyInto(first, "/deletes", deletes)
		r.CopyInto(first, "/rows", rows)
		r.MustCtl(first, "import ks t /deletes")
		r.JumpTo(harness.Month + 2*time.Hour)
		kept := r.MustCtl(first, "compact ks t")
		r.MustCtl(first, "import ks t /rows")
		r.WantKeys("ks.t", helenus.One, 0)
		r.WantAdvice(kept, "SSTables were loaded")

		r.JumpTo(harness.Month + harness.Day)
		if got := compactRestored(r); got != 0 {
			r.Errorf("%d tombstones are left after the grace period", got)
		}
		r.WantKeys("ks.t", helenus.One, 0)
	})
}

// The first node has missed the deletes. Repairs between its import and that of the second must not end the restore.
func TestRestoreBySeveralCommands(t *testing.T) {
	inDeleted(t, sim.Layout{Nodes: 2, Replicas: 2}, "", func(r *harness.Cluster, rows, deletes map[string][]byte) {
		first, second := r.Nodes[0], r.Nodes[1]
		r.JumpTo(harness.Month)
		r.Must(first, helenus.All, "TRUNCATE ks.t")
		r.CopyInto(first, "/in", rows)
		r.CopyInto(second, "/in", deletes)
		r.MustCtl(first, "import ks t /in")
		if got := r.TableStats(second, "ks", "t").Partitions; got != 0 {
			r.Errorf("the import of a node's own SSTables has sent %d partitions", got)
		}
		r.RepairAt(harness.Month)
		r.RepairAt(harness.Month + 3*time.Hour)
		r.MustCtl(second, "import ks t /in")
		compactRestored(r)
		r.WantKeys("ks.t", helenus.All, 0)

		r.JumpTo(harness.Month + harness.Day)
		if got := compactRestored(r); got == 0 {
			r.Errorf("the tombstones were purged without a repair after the load")
		}
		r.RepairAt(harness.Month + harness.Day)
		if got := compactRestored(r); got != 0 {
			r.Errorf("%d tombstones are left after a repair", got)
		}
		r.WantKeys("ks.t", helenus.One, 0)
	})
}

// A load that has failed halfway stays unfinished until it is resumed or ended.
func TestAbandonedLoad(t *testing.T) {
	inLoading(t, sim.Layout{Nodes: 2, Replicas: 2}, func(l *loading) {
		first, second := l.Nodes[0], l.Nodes[1]
		skew := time.Duration(0)
		// abandoned returns what ctl doctor says about loads two hours later.
		abandoned := func() string {
			skew += 2 * time.Hour
			l.JumpTo(skew)
			for _, f := range harness.Admin[report.Diagnosis](l.Cluster, first, "/doctor", "").Findings {
				if strings.Contains(f.Problem, "unfinished load") {
					return f.Problem + f.Fix
				}
			}
			return ""
		}
		for _, remedy := range []func(){func() { l.start()("") }, func() { l.MustCtl(second, "endload ks copy") }} {
			l.beforeUpload = func(count int) { second.SetDiskFull(count > 0) }
			l.start()("space")
			l.beforeUpload = nil
			second.SetDiskFull(false)
			l.RunFor(time.Minute)
			l.WantAdvice(abandoned(), "ks.copy", "ctl load", "run it again", "ctl endload ks copy")
			remedy()
			if got := abandoned(); got != "" {
				l.Errorf("the load has not ended: %s", got)
			}
		}
	})
}
