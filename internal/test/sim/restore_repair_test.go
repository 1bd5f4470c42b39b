package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/repairhash"
)

// These tests cover the step in which the replicas of a restore fetch each other's rows.

// forLargeCells lets clients write cells that exceed the commit log segments of other simulated nodes.
var forLargeCells = withSettings(noHints, "commitlog_segment_size", "256KiB", "commitlog_total_space", "1MiB")

// backUpAndLose returns the backup of three nodes that fill has written to. What the functions in later write is only
// in the commit log archive.
func backUpAndLose(t *testing.T, fill func(r restoring), later ...func(r restoring)) (objects *ObjectStore) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: forLargeCells}, func(c *testCluster) {
		r := restoring{c}
		r.mustCtl(r.nodes[0], "repair pause")
		fill(r)
		r.operate(r.nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q}`, restoreURL))
		r.runJob(r.nodes[0], "/backup/now", "{}", "")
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
	r.operate(r.nodes[0], "/backup/sync", "{}")
	r.operate(r.nodes[0], "/backup/disable", "{}")
}

// inNewCluster runs a test on a cluster that can read the backup of another one.
func inNewCluster(t *testing.T, seed uint64, l Layout, objects *ObjectStore, test func(r restoring)) {
	inCluster(t, seed, l, func(c *testCluster) {
		r := restoring{c}
		r.Objects = objects
		r.mustCtl(r.nodes[0], "repair pause")
		test(r)
	})
}

// fitDisksToPlan leaves each node little more space than the plan of a restore asks for.
func (r restoring) fitDisksToPlan(q report.RestoreRequest) {
	const margin = 256 << 10 // for the commit log and the metadata
	plan := admin[report.RestorePlan](r.testCluster, r.nodes[0], "/restore/plan", jsonOf(q))
	for _, planned := range plan.Nodes {
		for _, n := range r.nodes {
			if n.options.Address == planned.Address {
				u, _ := n.disk.DiskUsage("/") // the root always exists
				n.disk.SetCapacity(int64(u.Total) - *planned.FreeBytes + planned.NeededBytes + margin)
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
		r.must(r.nodes[0], cl, fmt.Sprintf("INSERT INTO large.t (k, v) VALUES (%d, '%s')", k, text.String()))
	}
}

// One replica has missed all rows, and each is larger than a commit log segment of the new cluster.
func TestRestoreOfMuchMissingData(t *testing.T) {
	testenv.Slow(t)
	const rows = 60
	objects := backUpAndLose(t, func(r restoring) {
		r.fillLarge(3, 0)
		r.stop(r.nodes[2])
		r.writeText(helenus.Quorum, rows, 64<<10)
		r.restart(r.nodes[2])
	})
	t.Run("cells exceed max_mutation_size", func(t *testing.T) {
		inNewCluster(t, 2, Layout{Nodes: 3}, objects, func(r restoring) {
			r.restore(restoreOfLarge)
			r.wantPlaced("large", "t", rows)
		})
	})
	// The plan cannot know how much the chains differ.
	t.Run("differences leave space for clients", func(t *testing.T) {
		inNewCluster(t, 2, Layout{Nodes: 3, Settings: forLargeCells}, objects, func(r restoring) {
			r.define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
			r.fitDisksToPlan(restoreOfLarge)
			r.start(restoreOfLarge)
			r.await("/restore", "repairing", func(x report.Restore) bool { return x.Phase == report.RestoreRepair })
			r.RunFor(10 * time.Second)
			r.must(r.nodes[0], helenus.All, "INSERT INTO ks.t (k, v) VALUES (1, 1)")
			r.waitsFor("add disk space")
			for _, n := range r.nodes {
				n.disk.SetCapacity(1 << 30)
			}
			r.ends("/restore", report.Done, "")
			r.wantPlaced("large", "t", rows)
		})
	})
	// The only replica takes all chains. The plan accepts the restore, so it must end.
	t.Run("no space to merge the chains", func(t *testing.T) {
		layout := Layout{Nodes: 1}
		layout.Thresholds.Store.ShardBytes = 128 << 10 // the headroom would otherwise hold the whole merge
		inNewCluster(t, 2, layout, objects, func(r restoring) {
			r.fillLarge(1, 0)
			r.fitDisksToPlan(restoreOfLarge)
			r.restore(restoreOfLarge)
			r.wantPlaced("large", "t", rows)

			n := r.nodes[0]
			r.wantsAdvice(n.Log(), "run ctl compact after the restore")
			n.disk.SetCapacity(1 << 30)
			before := n.usedBytes()
			r.mustCtl(n, "compact large")
			r.RunFor(time.Second)
			if after := n.usedBytes(); after > before*3/4 {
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
	s := r.nodes[0].State()
	placement := s.Placement(keyspace)
	sums := map[token.Range]uint64{}
	for _, n := range r.nodes {
		if err := n.inspect(s, func(data *store.Store) error {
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
					return fmt.Errorf("%s has the wrong data of %s in %v", n.name, table, one.Range)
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
	settings := withSettings(noHints, "partitioner", partitioner)
	queries := []string{"SELECT k, c, s, v, m, writetime(v) FROM ks.w", "SELECT * FROM ks.n",
		"SELECT k, c FROM ks.w WHERE v = 1"}
	var objects *ObjectStore
	var want [][]string
	inRestoring(t, Layout{Nodes: 4, Settings: settings}, "", func(r restoring) {
		r.mustCtl(r.nodes[0], "repair pause")
		r.define("CREATE TABLE ks.w (k int, c int, s int STATIC, v int, m map<int, int>, PRIMARY KEY (k, c))",
			"CREATE INDEX ON ks.w (v)", "CREATE TABLE ks.n (k int PRIMARY KEY, n counter)")
		for range 4 {
			order := random.Perm(len(r.nodes))
			via, down := r.nodes[order[0]], []*Node{r.nodes[order[1]], r.nodes[order[2]]}
			r.stop(down...)
			for range 50 {
				r.must(via, helenus.One, randomWrite(random))
			}
			r.restart(down...)
			if random.IntN(2) == 0 {
				r.runJob(via, "/backup/now", "{}", "")
			}
		}
		r.endBackup()
		objects = r.Objects
		for _, n := range r.nodes {
			r.mustCtl(n, "repair ks")
		}
		for _, q := range queries {
			want = append(want, r.lines(q))
		}
	})
	l := Layout{Nodes: 4 + random.IntN(2), Datacenters: 1 + random.IntN(2), Replicas: 1 + random.IntN(4),
		Settings: settings, Thresholds: RandomThresholds(random)}
	inNewCluster(t, seed+1, l, objects, func(r restoring) {
		for _, n := range r.nodes {
			n.SetDiskDelay(5 * time.Millisecond)
		}
		r.start(report.RestoreRequest{From: restoreURL, Keyspace: "ks"})
		for _, phase := range []report.RestorePhase{report.RestoreDownload, report.RestoreCollect,
			report.RestoreRepair} {
			r.await("/restore", "in phase "+string(phase),
				func(x report.Restore) bool { return x.Phase == phase || x.State != report.Running })
			r.RunFor(time.Duration(random.IntN(500)) * time.Millisecond)
			n := r.nodes[random.IntN(len(r.nodes))]
			r.die(n)
			r.restart(n)
		}
		for _, n := range r.nodes {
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
