package durability

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/agent/backup/inventory"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// These tests back up and restore clusters whose disks are mostly full of rows that change.

// scaledLayout returns a cluster whose buffers and shards suit a few megabytes per node.
func scaledLayout(nodes int) sim.Layout {
	l := sim.Layout{Nodes: nodes, Settings: sim.WithSettings(harness.NoHints, "num_tokens", "4", "memtable_heap_space",
		"192KiB",
		"commitlog_segment_size", "64KiB", "commitlog_total_space", "256KiB")}
	l.Thresholds.Store.ShardBytes = 96 << 10
	return l
}

// insertKiB returns the INSERT of a row of large.t with 1 KiB of random text.
func (r restoring) insertKiB(k int) string {
	var value []byte
	for len(value) < 1<<10 {
		value = strconv.AppendUint(value, r.Rand().Uint64(), 36)
	}
	return fmt.Sprintf("INSERT INTO large.t (k, v) VALUES (%d, '%s')", k, value)
}

// writeKeys runs a statement for each key, with pauses in which the nodes compact and archive their logs.
func (r restoring) writeKeys(keys []int, statement func(k int) string) {
	for some := range slices.Chunk(keys, 100) {
		var statements []string
		for _, k := range some {
			statements = append(statements, statement(k))
		}
		r.Must(r.Nodes[0], helenus.All, statements...)
		r.RunFor(time.Second)
	}
}

// rowsOfLarge reads large.t at ONE, in slices of the ring that are small enough for an unpaged query.
func (r restoring) rowsOfLarge(n *sim.Node) (rows []string) {
	const width = 1 << 61
	for i := int64(-4); i < 4; i++ {
		text, err := r.Query(n, helenus.One, fmt.Sprintf("SELECT k, writetime(v), v FROM large.t "+
			"WHERE token(k) >= %d AND token(k) <= %d", i*width, i*width+(width-1)))
		if err != nil {
			r.T.Fatal(err)
		}
		rows = append(rows, strings.Split(text, "\n")...)
	}
	return rows
}

// ringOfBackup returns what helenus-agent ring prints.
func ringOfBackup(objects *sim.ObjectStore, q inventory.Request) (string, error) {
	u, _ := bucket.ParseURL(harness.RestoreURL)
	return q.Describe(context.Background(), objects.Bucket(u))
}

// tokensOfBackup returns each node's initial_token, as helenus-agent ring prints it.
func tokensOfBackup(t *testing.T, objects *sim.ObjectStore, q inventory.Request) (tokens []string) {
	text, err := ringOfBackup(objects, q)
	if err != nil {
		t.Fatal(err)
	}
	for _, match := range regexp.MustCompile(`--set initial_token=(\S+)`).FindAllStringSubmatch(text, -1) {
		tokens = append(tokens, match[1])
	}
	return tokens
}

func (r restoring) warningsOfPlan(q report.RestoreRequest) string {
	return strings.Join(harness.Admin[report.RestorePlan](r.Cluster, r.Nodes[0], "/restore/plan",
		harness.JSON(q)).Warnings, "\n")
}

func (r restoring) restoreMayNotFit() bool {
	nodes := harness.Admin[report.BackupStatus](r.Cluster, r.Nodes[0], "/backup", "").Nodes
	return slices.ContainsFunc(nodes, report.BackupNode.RestoreMayNotFit)
}

// The worst hour of a table that is overwritten once a day is the one before its next base backup. The log is then as
// large as the table, and the base backup has garbage of its own.
func TestRestoreOfOverwrittenTableFits(t *testing.T) {
	testenv.NeedLong(t)
	const rows, neededPercent = 10_000, 70

	var objects *sim.ObjectStore
	var capacity int64
	var want []string
	layout := scaledLayout(3)
	harness.Run(t, 1, layout, func(c *harness.Cluster) {
		r := restoring{c}
		r.MustCtl(r.Nodes[0], "repair pause")
		r.FillLarge(3, 0)
		r.Define("ALTER TABLE large.t WITH read_repair = 'NONE' AND compaction = " + sizeTiered)
		r.writeKeys(r.Rand().Perm(rows), r.insertKiB)

		r.MustCtl(r.Nodes[0], "flush large")
		r.RunFor(5 * time.Second)
		capacity = (&costBench{Cluster: c}).tableBytes(r.Nodes[0]) * 100 / neededPercent
		for _, n := range r.Nodes {
			n.Disk().SetCapacity(capacity)
		}

		r.writeKeys(r.Rand().Perm(rows)[:rows/4], r.insertKiB)
		r.Operate(r.Nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q, "archive_seconds": 1}`, harness.RestoreURL))
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		r.writeKeys(r.Rand().Perm(rows), func(k int) string {
			switch k % 100 {
			case 0:
				return fmt.Sprintf("DELETE FROM large.t WHERE k = %d", k)
			case 1:
				return r.insertKiB(k) + " USING TTL 1"
			case 2, 3, 4:
				return r.insertKiB(k) + " USING TTL 864000"
			}
			return r.insertKiB(k)
		})

		if r.restoreMayNotFit() {
			t.Error("the status warns of a restore that fits")
		}
		r.endBackup()
		want = r.rowsOfLarge(r.Nodes[0])
		objects = r.Objects
		r.Define("DROP KEYSPACE large")
	})

	layout.Tokens = tokensOfBackup(t, objects, inventory.Request{})
	inNewCluster(t, 2, layout, objects, func(r restoring) {
		r.JumpTo(time.Hour) // each simulation begins at the same time, before the TTLs have ended
		b := &costBench{Cluster: r.Cluster, capacity: capacity}
		b.watchDisks()
		r.WantAdvice(r.warningsOfPlan(restoreOfLarge), "may not fit on 3 of 3 nodes")

		victim := r.Nodes[2]
		r.start(restoreOfLarge)
		if !r.RunUntil(5*time.Minute, func() bool { return b.costs[victim].written > 2*capacity }) {
			t.Fatalf("the node does not compact:\n%s", sim.Tail(victim.Log()))
		}
		r.KillAndWait(victim)
		r.waitsFor("is down; start it, or replace it")
		r.RestartAndWait(victim)
		r.RunUntil(10*time.Minute, func() bool { return r.Nodes[0].State().Staging == nil })
		downloaded := r.ends("/restore", report.Done, "").Bytes

		data := float64(capacity * neededPercent / 100)
		for _, n := range r.Nodes {
			t.Logf("%s: downloaded %.2f, written %.2f, at most %d%% full", n.Name(), float64(downloaded)/3/data,
				float64(b.costs[n].written)/data, b.costs[n].peak*100/capacity)
		}
		for _, n := range r.Nodes {
			if got := r.rowsOfLarge(n); !slices.Equal(got, want) || len(got) != rows*98/100 {
				t.Errorf("the %d rows of %s differ from the %d of the lost cluster", len(got), n.Name(), len(want))
			}
		}
		r.Define("DROP KEYSPACE large")
	})
}

func TestRingOfBackup(t *testing.T) {
	testenv.Slow(t)
	private, public, err := bucket.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	var objects *sim.ObjectStore
	q := report.RestoreRequest{From: harness.RestoreURL, Keyspace: "ks", Key: private}
	inRestoring(t, sim.Layout{Nodes: 3, Racks: 3}, fmt.Sprintf(`, "recipients": [%q]`, public), func(r restoring) {
		q.Time = r.point()
		r.AddNode()
		r.AwaitStable(time.Minute)
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		r.endBackup()
		objects = r.Objects
	})

	if _, err := ringOfBackup(
		objects,
		inventory.Request{},
	); err == nil ||
		!strings.Contains(err.Error(), "--key FILE") {
		t.Errorf("without the key: %v", err)
	}
	if latest := tokensOfBackup(t, objects, inventory.Request{Keys: private}); len(latest) != 4 {
		t.Errorf("the latest ring has %d nodes, want 4", len(latest))
	}

	tokens := tokensOfBackup(t, objects, inventory.Request{Keys: private, Query: chain.Query{Time: q.Time}})
	slices.Reverse(tokens) // the addresses and the names of the racks do not matter
	for _, racks := range []int{3, 1} {
		inNewCluster(t, 2, sim.Layout{Nodes: len(tokens), Racks: racks, Tokens: tokens}, objects, func(r restoring) {
			if got := r.warningsOfPlan(q); strings.Contains(got, "the ring differs") != (racks == 1) {
				t.Errorf("with %d racks, the plan warns: %s", racks, got)
			}

			latest := q
			latest.Time = 0
			r.WantAdvice(r.warningsOfPlan(latest), "the ring differs", "helenus-agent ring")
		})
	}
}

// A restore cannot purge, so the log of a table that does counts in full.
func TestBackupStatusWarnsOfLargeRestore(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, scaledLayout(1), `, "archive_seconds": 1`, func(r restoring) {
		n := r.Nodes[0]
		r.FillLarge(1, 0)
		n.Disk().SetCapacity(n.UsedBytes() + 3<<20/2)
		r.writeKeys(make([]int, 2500), r.insertKiB)
		if r.restoreMayNotFit() {
			t.Error("the status warns of overwrites")
		}

		r.Define("ALTER TABLE large.t WITH gc_grace_seconds = 0")
		if !r.restoreMayNotFit() {
			t.Error("the status does not warn")
		}

		r.RunJob(n, "/backup/now", "{}", "")
		if r.restoreMayNotFit() {
			t.Error("the status still warns after a base backup")
		}
	})
}

// inSlowBaseBackup runs a test while a node uploads a base backup of some rows, which takes minutes.
func inSlowBaseBackup(t *testing.T, rows int, test func(r restoring, n *sim.Node)) {
	inRestoring(t, scaledLayout(1), `, "archive_seconds": 1, "bytes_per_second": 20000`, func(r restoring) {
		n := r.Nodes[0]
		r.FillLarge(1, 0)
		r.Define("ALTER TABLE large.t WITH compaction = " + sizeTiered)
		r.writeKeys(r.Rand().Perm(rows), r.insertKiB)
		r.MustCtl(n, "compact large")

		uploads := map[string]bool{}
		r.Objects.Before = func(q sim.ObjectRequest) error {
			if q.Op == "put" && strings.Contains(q.Name, "/sstables/") {
				if uploads[q.Name] {
					r.Errorf("%s is uploaded again", q.Name)
				}
				uploads[q.Name] = true
			}
			return nil
		}

		began := time.Unix(r.point(), 0)
		r.Operate(n, "/backup/now", "{}")
		r.RunFor(5 * time.Second)
		test(r, n)

		for round := 0; !t.Failed(); round++ {
			status := harness.Admin[report.BackupStatus](r.Cluster, n, "/backup", "").Nodes[0]
			if status.OldestBase != nil && status.OldestBase.After(began) {
				break
			}
			if round == 40 || status.Problem != "" {
				t.Fatalf("the base backup does not end: %+v\n%s", status, sim.Tail(n.Log()))
			}
			r.RunJob(n, "/backup/prune", "{}", "")
			r.RunFor(10 * time.Second)
		}

		r.Objects.Before = nil
		n.Disk().SetCapacity(1 << 30)
		r.RunFor(5 * time.Second)
		r.restore(report.RestoreRequest{Keyspace: "large", Table: "t", As: "restored"})
		r.wantRows("SELECT k, writetime(v) FROM large.restored", r.SortedRows("SELECT k, writetime(v) FROM large.t"))
	})
}

func TestBaseBackupOnTightDisk(t *testing.T) {
	testenv.NeedLong(t)
	const rows = 4000
	t.Run("it ends on a full disk", func(t *testing.T) {
		inSlowBaseBackup(t, rows, func(_ restoring, n *sim.Node) { n.Disk().SetCapacity(n.UsedBytes() + 300<<10) })
	})
	t.Run("its pins cause no refusal", func(t *testing.T) {
		inSlowBaseBackup(t, rows, func(r restoring, n *sim.Node) {
			n.Disk().SetCapacity(n.UsedBytes() + 2<<20)
			r.writeKeys(r.Rand().Perm(rows), r.insertKiB)
		})
	})
}
