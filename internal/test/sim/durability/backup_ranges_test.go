package durability

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"helenus/agent/backup/chain"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// These tests check base backups on a disk that replaces its SSTables faster than they are uploaded.

// churnedTable is large.t on a node whose disk it fills to 70%. Clients overwrite it at half of the upload rate.
type churnedTable struct {
	restoring
	node     *sim.Node
	capacity int64
	// slowdown divides both the rate of writes and the upload limit.
	slowdown int64
}

const (
	churnedRows = 10_000
	// overheadPercent of the disk are not available, as on a small volume with a real file system.
	overheadPercent = 9
	// churnedUploadTime is how long the upload of the table would take without any writes.
	churnedUploadTime = 50 * time.Second
)

func inChurnedTable(t *testing.T, compaction string, test func(c churnedTable)) {
	layout := scaledLayout(1)
	layout.Thresholds.Store.TableBytes = layout.Thresholds.Store.ShardBytes
	harness.Run(t, 1, layout, func(cluster *harness.Cluster) {
		c := churnedTable{restoring: restoring{cluster}, node: cluster.Nodes[0], slowdown: 1}
		if compaction != sizeTiered {
			c.slowdown = 3 // the other strategies write so much more that the simulated disk would not keep up
		}
		c.FillLarge(1, 0)
		c.Define("ALTER TABLE large.t WITH gc_grace_seconds = 0 AND compaction = " + compaction)
		c.writeKeys(c.Rand().Perm(churnedRows), c.insertKiB)
		c.MustCtl(c.node, "flush large")
		c.RunFor(c.slowed(c.slowed(5 * time.Second)))

		bytes := (&costBench{Cluster: cluster}).tableBytes(c.node)
		c.capacity = bytes * (100 - overheadPercent) / 70
		c.node.Disk().SetCapacity(c.capacity)
		c.churnUntil(40*time.Second, func() bool { return false })
		c.Operate(c.node, "/backup/enable", fmt.Sprintf(`{"url": %q, "archive_seconds": 1, "bytes_per_second": %d}`,
			harness.RestoreURL, bytes/int64(c.slowed(churnedUploadTime)/time.Second)))
		test(c)
	})
}

func (c churnedTable) slowed(d time.Duration) time.Duration { return d * time.Duration(c.slowdown) }

// churnUntil changes 100 rows per second, and deletes some of them. It reports whether done became true in time. Both
// the rate and the limit are subject to the slowdown.
func (c churnedTable) churnUntil(limit time.Duration, done func() bool) bool {
	for range limit / time.Second {
		c.writeKeys(c.Rand().Perm(churnedRows)[:100], func(k int) string {
			if c.Rand().IntN(20) == 0 {
				return fmt.Sprintf("DELETE FROM large.t WHERE k = %d", k)
			}
			return c.insertKiB(k)
		})
		c.RunFor(c.slowed(time.Second) - time.Second)
		if done() {
			return true
		}
	}
	return false
}

// awaitBases keeps writing until each node has base backups of all ranges.
func (c churnedTable) awaitBases() {
	var nodes []report.BackupNode
	isDone := func() bool {
		nodes = harness.Admin[report.BackupStatus](c.Cluster, c.node, "/backup", "").Nodes
		return !slices.ContainsFunc(nodes, func(n report.BackupNode) bool { return n.OldestBase == nil })
	}
	if !c.churnUntil(4*churnedUploadTime, isDone) {
		c.T.Fatalf("the base backup does not end: %+v\n%s", nodes, sim.Tail(c.node.Log()))
	}
}

// planned returns each node's part in a restore of the table to a time.
func (c churnedTable) planned(at int64) (parts []chain.TablePart) {
	c.RunFor(5 * time.Second)
	c.Do("plan", func(*sim.Actor) error {
		u, _ := bucket.ParseURL(harness.RestoreURL)
		catalog, err := chain.Open(context.Background(), c.Objects.Bucket(u))
		if err != nil {
			return err
		}
		if err := catalog.Refresh(context.Background()); err != nil {
			return err
		}
		plan, err := catalog.Plan(context.Background(), chain.Query{Time: at, Keyspace: "large"})
		if err != nil {
			return err
		}

		for _, p := range plan.Parts {
			parts = append(parts, p.Tables...)
		}
		return nil
	})
	if len(parts) == 0 {
		c.T.Fatal("no restore can be planned")
	}
	return parts
}

// wantExactRestore checks a restore to the present, which must combine base backups of several ranges.
func (c churnedTable) wantExactRestore() {
	q := report.RestoreRequest{Keyspace: "large", Table: "t", As: "restored", Time: c.point()}
	if !slices.ContainsFunc(c.planned(q.Time), func(p chain.TablePart) bool { return len(p.Starts) > 1 }) {
		c.Errorf("the restore uses no base backup of a token range")
	}

	c.node.Disk().SetCapacity(1 << 30)
	c.restore(q)
	c.wantRows("SELECT k, writetime(v) FROM large.restored", c.SortedRows("SELECT k, writetime(v) FROM large.t"))
}

func TestBaseBackupEndsUnderOverwrites(t *testing.T) {
	testenv.NeedLong(t)
	never := func() bool { return false }

	for _, strategy := range []struct{ name, compaction string }{
		{"size-tiered", sizeTiered},
		{"leveled", "{'class': 'LeveledCompactionStrategy', 'min_sstable_size': 4096}"},
		{"unified", "{'class': 'UnifiedCompactionStrategy', 'sstable_growth': '0', 'min_sstable_size': '8KiB'}"},
	} {
		t.Run(strategy.name, func(t *testing.T) {
			inChurnedTable(t, strategy.compaction, func(c churnedTable) {
				began := time.Now()
				c.awaitBases()
				t.Logf("took %v, and %v without writes", time.Since(began), c.slowed(churnedUploadTime))
				c.RunJob(c.node, "/backup/prune", "{}", "")
				c.wantExactRestore()
			})
		})
	}

	t.Run("a kill and a join", func(t *testing.T) {
		inChurnedTable(t, sizeTiered, func(c churnedTable) {
			c.churnUntil(churnedUploadTime/2, never)
			c.KillAndWait(c.node)
			c.RestartAndWait(c.node)
			c.churnUntil(churnedUploadTime/4, never)
			c.AddNode()
			c.AwaitStable(5 * time.Minute)
			c.awaitBases()
			c.wantExactRestore()
		})
	})

	// The newest base backups of the later ranges are then parts of one of the whole ring, as release 0.6.0 makes them.
	t.Run("half of the second one", func(t *testing.T) {
		inChurnedTable(t, sizeTiered, func(c churnedTable) {
			c.node.Disk().SetCapacity(1 << 30)

			// One SSTable of the first base backup has these rows all over the ring. They are purged before the
			// second, and would return in its ranges unless the restore trims that SSTable.
			var purged []int
			for k := range 50 {
				purged = append(purged, churnedRows+k)
			}
			c.MustCtl(c.node, "compact large")
			c.writeKeys(purged, c.insertKiB)
			c.RunJob(c.node, "/backup/now", "{}", "")
			first := c.planned(c.point())[0].From
			c.writeKeys(purged, func(k int) string { return fmt.Sprintf("DELETE FROM large.t WHERE k = %d", k) })
			c.RunFor(time.Minute)
			c.MustCtl(c.node, "flush large")
			c.MustCtl(c.node, "compact large")

			c.node.Disk().SetCapacity(c.capacity)
			c.churnUntil(churnedUploadTime/5, never)

			// The second one must stop well before the end of the ring, or the restore would not use that SSTable.
			c.Operate(c.node, "/backup/now", "{}")
			c.churnUntil(churnedUploadTime/3, never)
			c.Operate(c.node, "/backup/enable", `{"bytes_per_second": 1024}`)
			c.RunJob(c.node, "/backup/prune", "{}", "")
			if from := c.planned(c.point())[0].From; from != first {
				c.Errorf("the restore begins at %v, and not with the first base backup at %v", from, first)
			}
			c.wantExactRestore()
		})
	})
}
