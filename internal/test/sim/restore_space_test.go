package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/codec"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// These tests check that a restore keeps to the disk space that its plan asks for.

// onTightDisks starts the restore of large.t into a new cluster, in which it has the given replication factor.
func onTightDisks(t *testing.T, nodes, factor int, objects *ObjectStore, test func(r restoring)) {
	inNewCluster(t, 2, Layout{Nodes: nodes, Settings: forLargeCells}, objects, func(r restoring) {
		r.define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		r.fillLarge(factor, 0)
		r.fitDisksToPlan(restoreOfLarge)
		r.start(restoreOfLarge)
		test(r)
	})
}

// wantNoGrowth checks that a node does not store the same rows again while its step is retried.
func (r restoring) wantNoGrowth(n *Node) {
	r.RunFor(10 * time.Second)
	before := n.usedBytes()
	r.RunFor(80 * time.Second)
	if grown := n.usedBytes() - before; grown > 128<<10 {
		r.Errorf("%s has stored %d more bytes while it waited", n.name, grown)
	}
}

// hasCollectedRounds reports whether a node has finished the first task of the step collect.
func (n *Node) hasCollectedRounds() bool {
	var saved struct{ Step, Tasks int }
	b, err := vfs.Envelope{Kind: "restore", Version: 1, MaxBytes: 1 << 20}.Read(n.disk, "/data/metadata/restored")
	return err == nil && codec.Decode(b, &saved) == nil && saved.Step == 1 && saved.Tasks == 1
}

// Staged tables are not compacted, so whatever a retry stores again takes space that the plan has not counted.
func TestRestoreRetriesStoreNothingTwice(t *testing.T) {
	testenv.Slow(t)
	const rows = 60
	objects := backUpAndLose(t, func(r restoring) {
		r.fillLarge(3, 0)
		r.define("DROP KEYSPACE ks") // the plan would count half of the log for its table
	}, func(r restoring) {
		r.writeText(helenus.All, rows, 32<<10)
		r.point()
		r.operate(r.nodes[0], "/backup/sync", "{}")
		r.exec("INSERT INTO large.t (k, v) VALUES (0, 'in a later chunk')")
	})
	t.Run("a chunk is unreachable", func(t *testing.T) {
		onTightDisks(t, 3, 3, objects, func(r restoring) {
			var first string
			r.Objects.Before = func(q ObjectRequest) error {
				if q.Node != r.nodes[1] || q.Op != "get" || !strings.Contains(q.Name, "-log-") {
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
			r.wantNoGrowth(r.nodes[1])
			r.waitsFor("download the backup")
			r.Objects.Before = nil
			r.ends("/restore", report.Done, "")
			r.wantPlaced("large", "t", rows)
		})
	})
	t.Run("a reader is down", func(t *testing.T) {
		// On a tight disk the second copy would wait for space, and the node would not grow either.
		inNewCluster(t, 2, Layout{Nodes: 3, Settings: forLargeCells}, objects, func(r restoring) {
			r.fillLarge(1, 0)
			r.start(restoreOfLarge)
			if !r.RunUntil(time.Minute, r.nodes[0].hasCollectedRounds) {
				t.Fatalf("the node does not collect:\n%s", tail(r.nodes[0].Log()))
			}
			r.die(r.nodes[2])
			r.wantNoGrowth(r.nodes[0])
			r.restart(r.nodes[2])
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
		r.fillLarge(3, 0)
		r.define("ALTER TABLE large.t WITH compression = {'enabled': false}")
	}, func(r restoring) {
		for k := range rows {
			r.exec(fmt.Sprintf("INSERT INTO large.t (k, v) VALUES (%d, '%s')", k, strings.Repeat("x", 64<<10)))
		}
	})
	onTightDisks(t, 3, 3, objects, func(r restoring) {
		r.RunFor(20 * time.Second)
		r.must(r.nodes[0], helenus.All, "INSERT INTO ks.t (k, v) VALUES (1, 1)")
		r.waitsFor("add disk space")
		for _, n := range r.nodes {
			n.disk.SetCapacity(1 << 30)
		}
		r.ends("/restore", report.Done, "")
		r.wantPlaced("large", "t", rows)
	})
}

// The nodes have less spare space than a large restore would leave to the clients.
func TestSmallRestoreOnNearlyFullDisks(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 3, Settings: forLargeCells}, func(c *testCluster) {
		r := restoring{c}
		r.define(ballastTable("ks"), "CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		r.writeBallast("ks", 0, ballastRows)
		r.operate(r.nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q}`, restoreURL))
		r.runJob(r.nodes[0], "/backup/now", "{}", "")
		r.exec("INSERT INTO ks.t (k, v) VALUES (1, 1)")
		r.RunFor(30 * time.Second)

		for _, n := range r.nodes {
			headroom := admin[report.Volumes](c, n, "/volumes", "").Volumes[0].HeadroomBytes
			n.setFreeSpace(headroom + headroom/6)
		}

		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "t", As: "copy"})
		r.wants(r.nodes[0], helenus.All, "SELECT v FROM ks.copy", "1")
	})
}

// The base backups have rows that their nodes no longer own, so each SSTable is trimmed although all of its chain is
// wanted.
func TestRestoreHasSpaceToTrim(t *testing.T) {
	testenv.Slow(t)
	const rows = 60
	objects := backUpAndLose(t, func(r restoring) {
		r.fillLarge(3, 0)
		r.writeText(helenus.All, rows, 48<<10)
		for _, n := range r.nodes {
			r.mustCtl(n, "compact large")
		}
	}, func(r restoring) {
		r.define("ALTER KEYSPACE large WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}")
		if !r.RunUntil(time.Minute, func() bool { return r.nodes[0].State().Movement == nil }) {
			t.Fatal("the movement does not end")
		}
	})
	onTightDisks(t, 1, 1, objects, func(r restoring) {
		r.ends("/restore", report.Done, "")
		if log := r.nodes[0].Log(); strings.Contains(log, "no space left") {
			t.Errorf("the restore has filled the disk:\n%s", tail(log))
		}
		r.wantPlaced("large", "t", rows)
	})
}
