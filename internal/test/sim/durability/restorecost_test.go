package durability

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/test/cputime"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// These tests restore a lost cluster onto new machines. docs/operations/limits.md has the limits.

// lostCluster is what remains of a cluster whose fullest disk was 85% full.
type lostCluster struct {
	bench   costBench // for its sizes
	objects *sim.ObjectStore
	// unwarnedBytes is the smallest disk for which ctl backup status would not have warned.
	unwarnedBytes int64
}

// loseFullCluster backs up a cluster whose replicas differ, and whose last writes are only in the commit log archive.
func loseFullCluster(t *testing.T, nodes, shards int) (lost lostCluster) {
	withFullNodes(t, nodes, sizeTiered, shards, func(b *costBench) {
		b.makeReplicasDiffer()
		b.Operate(b.Nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q}`, harness.RestoreURL))
		b.RunJob(b.Nodes[0], "/backup/now", "{}", "")
		logged := b.rows / 100
		b.write(b.rows, b.rows+logged, 0)
		b.rows += logged
		restoring{b.Cluster}.point()
		b.Operate(b.Nodes[0], "/backup/sync", "{}")
		status := harness.Admin[report.BackupStatus](b.Cluster, b.Nodes[0], "/backup", "")
		b.Operate(b.Nodes[0], "/backup/disable", "{}")
		lost = lostCluster{bench: *b, objects: b.Objects}
		for i, n := range status.Nodes {
			disk, _ := b.Nodes[i].Disk().DiskUsage("/") // the root always exists
			lost.unwarnedBytes = max(lost.unwarnedBytes, int64(disk.Total)-n.RestoreBytesMax+n.RestoreBytes)
		}
		for _, n := range b.Nodes {
			lost.bench.capacity = max(lost.bench.capacity, n.UsedBytes()*100/fullestPercent)
		}
	})
	return lost
}

// restoreCost is the cost of a restore, in multiples of the data.
type restoreCost struct{ downloaded, network, written, extra float64 }

func (c restoreCost) String() string {
	return fmt.Sprintf("downloaded %.2f, network %.2f, written %.2f, extra space %.2f", c.downloaded, c.network,
		c.written, c.extra)
}

// restoreScene says how a lost cluster is restored.
type restoreScene struct {
	position float64 // of the new tokens; see costLayout. With 0, the nodes choose their own.
	// during and after, if set, are called after the start of the restore and after its measurement.
	during, after func(r restoring)
}

var restoreOfLarge = report.RestoreRequest{From: harness.RestoreURL, Keyspace: "large"}

// restore restores the cluster onto as many nodes with disks of the same size.
func (lost lostCluster) restore(t *testing.T, scene restoreScene) (cost restoreCost) {
	b := lost.bench
	layout, _ := costLayout(len(b.layout.tokens), scene.position)
	if scene.position == 0 {
		layout.Tokens = nil
	}
	maps.Copy(layout.Settings, b.smallBuffers())
	harness.Run(t, 2, layout, func(c *harness.Cluster) {
		b.Cluster = c
		r := restoring{c}
		r.Objects = lost.objects
		r.MustCtl(r.Nodes[0], "repair pause")
		r.Operate(r.Nodes[0], "/balance/goal", `{"bytes_min": 1000000000}`)
		b.watchDisks()
		sent := b.sentBytes()
		cpu := cputime.Process(t)
		r.start(restoreOfLarge)
		if scene.during != nil {
			scene.during(r)
		}
		downloaded := r.ends("/restore", report.Done, "").Bytes
		b.awaitCompactions()
		cpu = cputime.Process(t) - cpu

		data := b.rowBytes * float64(b.rows*b.layout.factor)
		var written, grown int64
		for _, disk := range b.costs {
			written += disk.written
			grown += disk.peak - disk.before
		}
		cost = restoreCost{downloaded: float64(downloaded) / data, network: float64(b.sentBytes()-sent) / data,
			written: float64(written) / data, extra: float64(grown)/data - 1}
		t.Logf("%.0f KiB of data: %v, in %v of CPU time", data/1024, cost, cpu.Round(time.Millisecond))
		if scene.after != nil {
			scene.after(r)
		}
		r.wantPlaced("large", "t", b.rows-b.deleted)
		r.Define("DROP KEYSPACE large")
	})
	return cost
}

// interruptDownload makes one node's downloads fail repeatedly, and cuts the power of another during its download.
func interruptDownload(r restoring) {
	files := map[*sim.Node]int{}
	r.Objects.Before = func(q sim.ObjectRequest) error {
		if q.Op != "get" || !strings.Contains(q.Name, "/sstables/") {
			return nil
		}
		files[q.Node]++
		if q.Node == r.Nodes[1] && files[q.Node]%25 == 0 {
			return bucket.ErrUnreachable
		}
		return nil
	}
	if !r.RunUntil(time.Minute, func() bool { return files[r.Nodes[2]] > 20 }) {
		r.T.Fatalf("the download does not begin:\n%s", sim.Tail(r.Nodes[2].Log()))
	}
	r.KillAndWait(r.Nodes[2])
	r.RestartAndWait(r.Nodes[2])
	r.ends("/restore", report.Done, "")
	r.Objects.Before = nil
}

// restoreOverLiveTable follows the remedy for a table that does not fit twice.
func restoreOverLiveTable(r restoring) {
	r.wantRefused(restoreOfLarge, "first drop them", "ctl clearsnapshot")
	r.Define("DROP TABLE large.t")
	for _, n := range r.Nodes {
		r.MustCtl(n, "clearsnapshot --all")
	}
	r.restore(restoreOfLarge)
}

// check fails the test if a restore has cost more than writing its data once, with some margin.
func (c restoreCost) check(t *testing.T) {
	t.Helper()
	if c.downloaded > networkMax || c.network > networkMax-1 || c.written > 1.2 || c.extra > extraMax {
		t.Errorf("the restore costs too much: %v", c)
	}
}

func TestRestoreOntoDisksOfSameSize(t *testing.T) {
	t.Run("25 shards", func(t *testing.T) {
		testenv.Slow(t)
		lost := loseFullCluster(t, costNodes, 25)
		// With so few shards, the headroom takes more than 15%.
		lost.bench.capacity = lost.unwarnedBytes
		lost.restore(t, restoreScene{position: costPosition, after: restoreOverLiveTable}).check(t)
	})
	t.Run("100 shards", func(t *testing.T) {
		testenv.NeedLong(t)
		lost := loseFullCluster(t, costNodes, 100)
		lost.restore(t, restoreScene{position: costPosition}).check(t)
		lost.restore(t, restoreScene{position: costPosition, during: interruptDownload}).check(t)
		// An SSTable that spans a token is downloaded by two nodes, which both write it and then their part of it.
		if c := lost.restore(t, restoreScene{position: 0.81}); c.written > 1.3 || c.extra > extraMax {
			t.Errorf("with other tokens, the restore costs too much: %v", c)
		}
	})
}

// With four nodes and three replicas, each node needs most of every SSTable whatever its tokens. With twelve it does
// not.
func TestRestoreOfTwelveNodes(t *testing.T) {
	testenv.NeedLong(t)
	for _, shards := range []int{3, 25, 100} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			lost := loseFullCluster(t, 12, shards)
			lost.bench.capacity = 0 // other tokens spread the data less evenly
			same := lost.restore(t, restoreScene{position: costPosition})
			other := lost.restore(t, restoreScene{})
			if same.downloaded > networkMax || other.downloaded <= same.downloaded {
				t.Errorf("with the same tokens: %v; with others: %v", same, other)
			}
		})
	}
}

// Each chain has writes that no other has, in SSTables and in its log. Every replica must get them all.
func TestRestoreOfDifferingReplicas(t *testing.T) {
	testenv.NeedLong(t)
	const rounds, perRound = 6, 8
	queries := []string{"SELECT * FROM ks.t", "SELECT * FROM ks.n"}
	var objects *sim.ObjectStore
	var want [][]string
	inRestoring(t, sim.Layout{Nodes: 3, Settings: harness.NoHints}, "", func(r restoring) {
		r.MustCtl(r.Nodes[0], "repair pause")
		r.Define("CREATE TABLE ks.n (k int PRIMARY KEY, n counter)")
		for i := range rounds {
			via, others := r.Nodes[i%3], []*sim.Node{r.Nodes[(i+1)%3], r.Nodes[(i+2)%3]}
			r.StopAndWait(others...)
			for k := range perRound {
				r.Must(via, helenus.One, fmt.Sprintf("DELETE FROM ks.t WHERE k = %d", i*perRound+k),
					fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, 1)", 100+i*perRound+k),
					fmt.Sprintf("UPDATE ks.n SET n = n + 1 WHERE k = %d", k))
			}
			r.RestartAndWait(others...)
			if i == 2 {
				r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
			}
		}
		r.point()
		r.Operate(r.Nodes[0], "/backup/sync", "{}")
		r.Operate(r.Nodes[0], "/backup/disable", "{}")
		objects = r.Objects
		r.MustCtl(r.Nodes[0], "repair ks")
		for _, q := range queries {
			want = append(want, r.SortedRows(q))
		}
	})
	for _, l := range []sim.Layout{{Nodes: 2, Replicas: 1}, {Nodes: 4, Replicas: 2}, {Nodes: 5, Replicas: 4}} {
		harness.Run(t, 2, l, func(c *harness.Cluster) {
			r := restoring{c}
			r.Objects = objects
			r.MustCtl(r.Nodes[0], "repair pause")
			r.restore(report.RestoreRequest{From: harness.RestoreURL, Keyspace: "ks"})
			r.wantPlaced("ks", "t", 60)
			for _, n := range r.Nodes {
				for k := range perRound {
					r.Want(n, helenus.One, fmt.Sprintf("SELECT n FROM ks.n WHERE k = %d", k), fmt.Sprint(rounds))
				}
			}
			for i, q := range queries {
				r.wantRows(q, want[i])
			}
		})
	}
}
