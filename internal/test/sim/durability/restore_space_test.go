package durability

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/codec"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// These tests check that a restore keeps to the disk space that its plan asks for.

// onTightDisks starts the restore of large.t into a new cluster, in which it has the given replication factor.
func onTightDisks(t *testing.T, nodes, factor int, objects *sim.ObjectStore, test func(r restoring)) {
	inNewCluster(t, 2, sim.Layout{Nodes: nodes, Settings: forLargeCells}, objects, func(r restoring) {
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		r.FillLarge(factor, 0)
		r.fitDisksToPlan(restoreOfLarge)
		r.start(restoreOfLarge)
		test(r)
	})
}

// wantNoGrowth checks that a node does not store the same rows again while its step is retried.
func (r restoring) wantNoGrowth(n *sim.Node) {
	r.RunFor(10 * time.Second)
	before := n.UsedBytes()
	r.RunFor(80 * time.Second)
	if grown := n.UsedBytes() - before; grown > 128<<10 {
		r.Errorf("%s has stored %d more bytes while it waited", n.Name(), grown)
	}
}

// hasCollectedRounds reports whether a node has finished the first task of the step collect.
func hasCollectedRounds(n *sim.Node) bool {
	var saved struct{ Step, Tasks int }
	b, err := vfs.Envelope{Kind: "restore", Version: 1, MaxBytes: 1 << 20}.Read(n.Disk(), "/data/metadata/restored")
	return err == nil && codec.Decode(b, &saved) == nil && saved.Step == 1 && saved.Tasks == 1
}

// Staged tables are not compacted, so whatever a retry stores again takes space that the plan has not counted.
func TestRestoreRetriesStoreNothingTwice(t *testing.T) {
	testenv.Slow(t)
	const rows = 60
	objects := backUpAndLose(t, func(r restoring) {
		r.FillLarge(3, 0)
		r.Define("DROP KEYSPACE ks") // the plan would count half of the log for its table
	}, func(r restoring) {
		r.writeText(helenus.All, rows, 32<<10)
		r.point()
		r.Operate(r.Nodes[0], "/backup/sync", "{}")
		r.exec("INSERT INTO large.t (k, v) VALUES (0, 'in a later chunk')")
	})
	t.Run("a chunk is unreachable", func(t *testing.T) {
		onTightDisks(t, 3, 3, objects, func(r restoring) {
			var first string
			r.Objects.Before = func(q sim.ObjectRequest) error {
				if q.Node != r.Nodes[1] || q.Op != "get" || !strings.Contains(q.Name, "-log-") {
					return nil
				}
				if first == "" {
					first = q.Name
				}
				if q.Name != first {
					return nil
				}
				return bucket.ErrUnreachable
			}
			r.wantNoGrowth(r.Nodes[1])
			r.waitsFor("download the backup")
			r.Objects.Before = nil
			r.ends("/restore", report.Done, "")
			r.wantPlaced("large", "t", rows)
		})
	})
	t.Run("a reader is down", func(t *testing.T) {
		// On a tight disk the second copy would wait for space, and the node would not grow either.
		inNewCluster(t, 2, sim.Layout{Nodes: 3, Settings: forLargeCells}, objects, func(r restoring) {
			r.FillLarge(1, 0)
			r.start(restoreOfLarge)
			first := r.Nodes[0]
			if !r.RunUntil(time.Minute, func() bool { return hasCollectedRounds(first) }) {
				t.Fatalf("the node does not collect:\n%s", sim.Tail(r.Nodes[0].Log()))
			}
			r.KillAndWait(r.Nodes[2])
			r.wantNoGrowth(r.Nodes[0])
			r.RestartAndWait(r.Nodes[2])
			r.ends("/restore", report.Done, "")
			r.wantPlaced("large", "t", rows)
		})
	})
}

// The plan knows only the compressed size of the commit log archive.
func TestRestoreOfLogLeavesSpaceForClients(t *testing.T) {
	testenv.Slow(t)
	const rows = 60
	objects := backUpAndLose(t, func(r restoring) {
		r.FillLarge(3, 0)
		r.Define("ALTER TABLE large.t WITH compression = {'enabled': false}")
	}, func(r restoring) {
		for k := range rows {
			r.exec(fmt.Sprintf("INSERT INTO large.t (k, v) VALUES (%d, '%s')", k, strings.Repeat("x", 64<<10)))
		}
	})
	onTightDisks(t, 3, 3, objects, func(r restoring) {
		r.RunFor(20 * time.Second)
		r.Must(r.Nodes[0], helenus.All, "INSERT INTO ks.t (k, v) VALUES (1, 1)")
		r.waitsFor("add disk space")
		for _, n := range r.Nodes {
			n.Disk().SetCapacity(1 << 30)
		}
		r.ends("/restore", report.Done, "")
		r.wantPlaced("large", "t", rows)
	})
}

// The nodes have less spare space than a large restore would leave to the clients.
func TestSmallRestoreOnNearlyFullDisks(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: forLargeCells}, func(c *harness.Cluster) {
		r := restoring{c}
		r.Define(ballastTable("ks"), "CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		writeBallast(r.Cluster, "ks", 0, ballastRows)
		r.Operate(r.Nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q}`, harness.RestoreURL))
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		r.exec("INSERT INTO ks.t (k, v) VALUES (1, 1)")
		r.RunFor(30 * time.Second)

		for _, n := range r.Nodes {
			headroom := harness.Admin[report.Volumes](c, n, "/volumes", "").Volumes[0].HeadroomBytes
			n.SetFreeSpace(headroom + headroom/6)
		}

		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "t", As: "copy"})
		r.Want(r.Nodes[0], helenus.All, "SELECT v FROM ks.copy", "1")
	})
}

// The base backups have rows that their nodes no longer own, so each SSTable is trimmed although all of its chain is
// wanted.
func TestRestoreHasSpaceToTrim(t *testing.T) {
	testenv.Slow(t)
	const rows = 60
	objects := backUpAndLose(t, func(r restoring) {
		r.FillLarge(3, 0)
		r.writeText(helenus.All, rows, 48<<10)
		for _, n := range r.Nodes {
			r.MustCtl(n, "compact large")
		}
	}, func(r restoring) {
		r.Define("ALTER KEYSPACE large WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}")
		if !r.RunUntil(time.Minute, func() bool { return r.Nodes[0].State().Movement == nil }) {
			t.Fatal("the movement does not end")
		}
	})
	onTightDisks(t, 1, 1, objects, func(r restoring) {
		r.ends("/restore", report.Done, "")
		if log := r.Nodes[0].Log(); strings.Contains(log, "no space left") {
			t.Errorf("the restore has filled the disk:\n%s", sim.Tail(log))
		}
		r.wantPlaced("large", "t", rows)
	})
}
