package durability

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/repairhash"
)

// These tests cover the step in which the replicas of a restore fetch each other's rows.

// forLargeCells lets clients write cells that exceed the commit log segments of other simulated nodes.
var forLargeCells = sim.WithSettings(harness.NoHints, "commitlog_segment_size", "256KiB", "commitlog_total_space",
	"1MiB")

// backUpAndLose returns the backup of three nodes that fill has written to. What the functions in later write is only
// in the commit log archive.
func backUpAndLose(t *testing.T, fill func(r restoring), later ...func(r restoring)) (objects *sim.ObjectStore) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: forLargeCells}, func(c *harness.Cluster) {
		r := restoring{c}
		r.MustCtl(r.Nodes[0], "repair pause")
		fill(r)
		r.Operate(r.Nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q}`, harness.RestoreURL))
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		for _, write := range later {
			write(r)
		}
		r.endBackup()
		objects = r.Objects
	})
	return objects
}

// endBackup uploads all writes so far, and disables the backup.
func (r restoring) endBackup() {
	r.point()
	r.Operate(r.Nodes[0], "/backup/sync", "{}")
	r.Operate(r.Nodes[0], "/backup/disable", "{}")
}

// inNewCluster runs a test on a cluster that can read the backup of another one.
func inNewCluster(t *testing.T, seed uint64, l sim.Layout, objects *sim.ObjectStore, test func(r restoring)) {
	harness.Run(t, seed, l, func(c *harness.Cluster) {
		r := restoring{c}
		r.Objects = objects
		r.MustCtl(r.Nodes[0], "repair pause")
		test(r)
	})
}

// fitDisksToPlan leaves each node little more space than the plan of a restore asks for.
func (r restoring) fitDisksToPlan(q report.RestoreRequest) {
	const margin = 256 << 10 // for the commit log and the metadata
	plan := harness.Admin[report.RestorePlan](r.Cluster, r.Nodes[0], "/restore/plan", harness.JSON(q))
	for _, planned := range plan.Nodes {
		for _, n := range r.Nodes {
			if n.Options.Address == planned.Address {
				u, _ := n.Disk().DiskUsage("/") // the root always exists
				n.Disk().SetCapacity(int64(u.Total) - *planned.FreeBytes + planned.NeededBytes + margin)
			}
		}
	}
}

// writeText writes about so many random bytes to each of some rows of large.t.
func (r restoring) writeText(cl helenus.Consistency, rows, bytes int) {
	for k := range rows {
		var text strings.Builder
		for text.Len() < bytes {
			fmt.Fprintf(&text, "%016x", r.Rand().Uint64())
		}
		r.Must(r.Nodes[0], cl, fmt.Sprintf("INSERT INTO large.t (k, v) VALUES (%d, '%s')", k, text.String()))
	}
}

// One replica has missed all rows, and each is larger than a commit log segment of the new cluster.
func TestRestoreOfMuchMissingData(t *testing.T) {
	testenv.Slow(t)
	const rows = 60
	objects := backUpAndLose(t, func(r restoring) {
		r.FillLarge(3, 0)
		r.StopAndWait(r.Nodes[2])
		r.writeText(helenus.Quorum, rows, 64<<10)
		r.RestartAndWait(r.Nodes[2])
	})
	t.Run("cells exceed max_mutation_size", func(t *testing.T) {
		inNewCluster(t, 2, sim.Layout{Nodes: 3}, objects, func(r restoring) {
			r.restore(restoreOfLarge)
			r.wantPlaced("large", "t", rows)
		})
	})
	// The plan cannot know how much the chains differ.
	t.Run("differences leave space for clients", func(t *testing.T) {
		inNewCluster(t, 2, sim.Layout{Nodes: 3, Settings: forLargeCells}, objects, func(r restoring) {
			r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
			r.fitDisksToPlan(restoreOfLarge)
			r.start(restoreOfLarge)
			r.await("/restore", "repairing", func(x report.Restore) bool { return x.Phase == report.RestoreRepair })
			r.RunFor(10 * time.Second)
			r.Must(r.Nodes[0], helenus.All, "INSERT INTO ks.t (k, v) VALUES (1, 1)")
			r.waitsFor("add disk space")
			for _, n := range r.Nodes {
				n.Disk().SetCapacity(1 << 30)
			}
			r.ends("/restore", report.Done, "")
			r.wantPlaced("large", "t", rows)
		})
	})
	// The only replica takes all chains. The plan accepts the restore, so it must end.
	t.Run("no space to merge the chains", func(t *testing.T) {
		layout := sim.Layout{Nodes: 1}
		layout.Thresholds.Store.ShardBytes = 128 << 10 // the headroom would otherwise hold the whole merge
		inNewCluster(t, 2, layout, objects, func(r restoring) {
			r.FillLarge(1, 0)
			r.fitDisksToPlan(restoreOfLarge)
			r.restore(restoreOfLarge)
			r.wantPlaced("large", "t", rows)

			n := r.Nodes[0]
			r.WantAdvice(n.Log(), "run ctl compact after the restore")
			n.Disk().SetCapacity(1 << 30)
			before := n.UsedBytes()
			r.MustCtl(n, "compact large")
			r.RunFor(time.Second)
			if after := n.UsedBytes(); after > before*3/4 {
				r.Errorf("the node uses %d bytes after the compaction, and %d before", after, before)
			}
		})
	})
}

// randomWrite returns a write to one of the tables of TestRestoreIsExact that succeeds with a single replica.
func randomWrite(random *rand.Rand) string {
	texts := []string{
		"INSERT INTO ks.w (k, c, v) VALUES ($k, $c, $v)",
		"INSERT INTO ks.w (k, c, v, m) VALUES ($k, $c, $v, {$c: $v}) USING TTL 86400",
		"INSERT INTO ks.w (k, c, v) VALUES ($k, $c, $v) USING TTL 1",
		"UPDATE ks.w SET m[$v] = $v, s = $v WHERE k = $k AND c = $c",
		"UPDATE ks.w SET v = $v WHERE k = $k AND c = $c",
		"DELETE m FROM ks.w WHERE k = $k AND c = $c",
		"DELETE FROM ks.w WHERE k = $k AND c = $c",
		"DELETE FROM ks.w WHERE k = $k AND c > $c",
		"DELETE FROM ks.w WHERE k = $k$v",
		"INSERT INTO ks.w (k, c, v) VALUES ($k$v, $c, $v)",
		"UPDATE ks.n SET n = n + $v WHERE k = $k",
	}
	number := func(end int) string { return fmt.Sprint(random.IntN(end)) }
	values := strings.NewReplacer("$k", number(8), "$c", number(6), "$v", number(4))
	return values.Replace(texts[random.IntN(len(texts))])
}

// wantEqualReplicas checks that a table's replicas have the same data on disk, and that other nodes have none.
func (r restoring) wantEqualReplicas(keyspace, table string) {
	s := r.Nodes[0].State()
	placement := s.Placement(keyspace)
	sums := map[token.Range]uint64{}
	for _, n := range r.Nodes {
		if err := n.Inspect(s, func(data *store.Store) error {
			for _, one := range placement.Ranges() {
				q := &repairhash.Request{Table: s.Schema.Find(keyspace, table), Now: n.Now().Unix(), Full: true}
				for _, part := range token.Normalize([]token.Range{one.Range}) {
					q.Grids = append(q.Grids, repairhash.Grid{Range: part, Leaves: 1})
				}
				h, err := data.Hash(context.Background(), q)
				if err != nil {
					return err
				}
				want, isKnown := sums[one.Range]
				if !placement.Replicates(n.HostID(), one.Range.Right) {
					want = 0
				} else if !isKnown {
					want = h.Sum
					sums[one.Range] = want
				}
				if h.Sum != want {
					return fmt.Errorf("%s has the wrong data of %s in %v", n.Name(), table, one.Range)
				}
			}
			return nil
		}); err != nil {
			r.Errorf("%v", err)
		}
	}
}

// Replicas that differ at random are restored onto a random ring, whose nodes crash. The result must be what a repair
// makes of the original.
func TestRestoreIsExact(t *testing.T) {
	testenv.NeedLong(t)
	for _, seed := range testenv.SeedList(1) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { restoreRandomly(t, seed) })
	}
}

func restoreRandomly(t *testing.T, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	partitioner := []string{"Murmur3Partitioner", "RandomPartitioner", "ByteOrderedPartitioner"}[seed%3]
	settings := sim.WithSettings(harness.NoHints, "partitioner", partitioner)
	queries := []string{"SELECT k, c, s, v, m, writetime(v) FROM ks.w", "SELECT * FROM ks.n",
		"SELECT k, c FROM ks.w WHERE v = 1"}
	var objects *sim.ObjectStore
	var want [][]string
	inRestoring(t, sim.Layout{Nodes: 4, Settings: settings}, "", func(r restoring) {
		r.MustCtl(r.Nodes[0], "repair pause")
		r.Define("CREATE TABLE ks.w (k int, c int, s int STATIC, v int, m map<int, int>, PRIMARY KEY (k, c))",
			"CREATE INDEX ON ks.w (v)", "CREATE TABLE ks.n (k int PRIMARY KEY, n counter)")
		for range 4 {
			order := random.Perm(len(r.Nodes))
			via, down := r.Nodes[order[0]], []*sim.Node{r.Nodes[order[1]], r.Nodes[order[2]]}
			r.StopAndWait(down...)
			for range 50 {
				r.Must(via, helenus.One, randomWrite(random))
			}
			r.RestartAndWait(down...)
			if random.IntN(2) == 0 {
				r.RunJob(via, "/backup/now", "{}", "")
			}
		}
		r.endBackup()
		objects = r.Objects
		for _, n := range r.Nodes {
			r.MustCtl(n, "repair ks")
		}
		for _, q := range queries {
			want = append(want, r.SortedRows(q))
		}
	})
	l := sim.Layout{Nodes: 4 + random.IntN(2), Datacenters: 1 + random.IntN(2), Replicas: 1 + random.IntN(4),
		Settings: settings, Thresholds: sim.RandomThresholds(random)}
	inNewCluster(t, seed+1, l, objects, func(r restoring) {
		for _, n := range r.Nodes {
			n.SetDiskDelay(5 * time.Millisecond)
		}
		r.start(report.RestoreRequest{From: harness.RestoreURL, Keyspace: "ks"})
		for _, phase := range []report.RestorePhase{report.RestoreDownload, report.RestoreCollect,
			report.RestoreRepair} {
			r.await("/restore", "in phase "+string(phase),
				func(x report.Restore) bool { return x.Phase == phase || x.State != report.Running })
			r.RunFor(time.Duration(random.IntN(500)) * time.Millisecond)
			n := r.Nodes[random.IntN(len(r.Nodes))]
			r.KillAndWait(n)
			r.RestartAndWait(n)
		}
		for _, n := range r.Nodes {
			n.SetDiskDelay(0)
		}
		r.RunFor(10 * time.Second)
		r.ends("/restore", report.Done, "")
		r.wantEqualReplicas("ks", "w")
		r.wantEqualReplicas("ks", "n")
		for i, q := range queries {
			r.wantRows(q, want[i])
		}
	})
}
