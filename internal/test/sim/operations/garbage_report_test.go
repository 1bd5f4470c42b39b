package operations

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// These tests follow the remedies that ctl doctor prints for garbage and tombstones.

const (
	// copyBytes is the size of the live rows in the table of writeCopies.
	copyBytes = 32 * 16 << 10
	// budgetBytes is the size of that table when its garbage is within the budget.
	budgetBytes = copyBytes * 23 / 10
)

// writeCopies writes the same rows three times, and flushes each copy.
func writeCopies(r *harness.Cluster, table string) {
	for range 3 {
		r.InsertBlobs(table, 0, 32, 16<<10)
		r.MustCtl(r.Nodes[0], "flush")
	}
}

// randomBlob returns the CQL literal of a blob that does not compress.
func randomBlob(r *harness.Cluster, size int) string {
	blob := make([]byte, size)
	for i := range blob {
		blob[i] = byte(r.Rand().Uint32())
	}
	return fmt.Sprintf("0x%x", blob)
}

// wantReclaimed waits until a table has shrunk to some size, and checks that a rule of the doctor is then silent.
func wantReclaimed(r *harness.Cluster, n *sim.Node, keyspace, table string, bytesMax int64, rule string) {
	size := func() int64 { return r.TableStats(n, keyspace, table).LiveBytes }
	for i := 0; i < 12 && size() > bytesMax; i++ {
		r.RunFor(15 * time.Second)
	}
	if text := r.Finding(n, rule); text != "" || size() > bytesMax {
		r.Errorf("%s.%s still has %d bytes: %s", keyspace, table, size(), text)
	}
}

func TestRunbookGarbage(t *testing.T) {
	layout := sim.Layout{Nodes: 1, Replicas: 1, Settings: harness.RoomyLog}
	inRunbook(t, "A disk fills up with garbage or tombstones", layout, func(b *runbook) {
		n := b.at
		b.Define("CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1}",
			"CREATE TABLE shop.carts (k int PRIMARY KEY, v blob)")
		b.MustCtl(n, "disableautocompaction shop carts")
		writeCopies(b.Cluster, "shop.carts")
		b.WantMatch(b.MustCtl(n, "tablestats shop.carts"), `Garbage \(estimate\): not measured yet`, true)

		b.RunFor(90 * time.Second)
		if text := b.Finding(n, "garbage"); text != "" {
			b.Errorf("a finding although the disk is nearly empty: %s", text)
		}
		n.SetFreeSpace(6 * copyBytes)
		b.AwaitFinding(n, "garbage")
		b.WantMatch(
			b.run("ctl diskusage"),
			`Needed data +5\d\d[.\d]* KiB.*\n +Garbage +(1[.\d]* MiB|\d{3,}[.\d]* KiB)`,
			true,
		)
		b.try("ctl doctor", true)

		b.run("ctl enableautocompaction")
		wantReclaimed(b.Cluster, n, "shop", "carts", budgetBytes, "garbage")
		b.RunFor(time.Minute)
		b.run("ctl tablestats")

		disk, _ := n.Disk().DiskUsage("/") // the root always exists
		used := 100 * n.UsedBytes() / int64(disk.Total)
		b.WantMatch(b.MustCtl(n, "status"), fmt.Sprintf(`rack1 +\d+%% +(%d|%d)%%`, used, used+1), true)
	})
}

func TestDoctorEnablesCompactionOption(t *testing.T) {
	harness.RunSingleNode(t, func(r *harness.Cluster, n *sim.Node) {
		r.Define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob) WITH compaction = " +
			"{'class': 'SizeTieredCompactionStrategy', 'enabled': 'false'}")
		writeCopies(r, "ks.bulk")
		n.SetFreeSpace(6 * copyBytes)

		_, remedy, _ := strings.Cut(r.AwaitFinding(n, "garbage"), "Release it: ")
		alter, _, _ := strings.Cut(remedy, ", then ctl")
		r.Define(alter)
		wantReclaimed(r, n, "ks", "bulk", budgetBytes, "garbage")
	})
}

func TestDoctorNamesSnapshotThatPinsGarbage(t *testing.T) {
	harness.RunSingleNode(t, func(r *harness.Cluster, n *sim.Node) {
		r.Define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob) WITH compaction = " +
			"{'class': 'SizeTieredCompactionStrategy', 'min_threshold': 32}") // only reclaiming compacts it
		r.MustCtl(n, "disableautocompaction ks bulk")
		writeCopies(r, "ks.bulk")
		r.MustCtl(n, "snapshot -t old ks")
		n.SetFreeSpace(3 * copyBytes)
		r.MustCtl(n, "enableautocompaction ks bulk")

		r.WantAdvice(r.AwaitFinding(n, "garbage"), "a snapshot or a backup pins", "ctl clearsnapshot -t NAME")
		r.WantMatch(r.MustCtl(n, "tablestats ks.bulk"), "Kept: about .* of garbage\n.*Because: a snapshot", true)
		r.MustCtl(n, "clearsnapshot -t old")
		wantReclaimed(r, n, "ks", "bulk", budgetBytes, "garbage")
		r.WantMatch(r.MetricsPage(n), `\nhelenus_reclaimed_bytes_total [1-9]`, true)
	})
}

func TestDoctorNamesCompactionThroughput(t *testing.T) {
	harness.RunSingleNode(t, func(r *harness.Cluster, n *sim.Node) {
		r.Define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob)")
		r.MustCtl(n, "disableautocompaction ks bulk")

		// Every fifth row stays live, so that no SSTable can be freed without writing. Three copies are needed.
		for i := range 64 {
			r.InsertBlobs("ks.bulk", i%8*4, i%8*4+4, 16<<10)
			r.InsertBlobs("ks.bulk", 32+i, 33+i, 16<<10)
		}
		r.MustCtl(n, "flush")
		n.LimitFreeSpace(3 * copyBytes)
		r.MustCtl(n, "config set compaction_throughput 1KiB/s")
		r.MustCtl(n, "enableautocompaction ks bulk")

		const remedy = "config set compaction_throughput auto"
		r.WantAdvice(r.AwaitFinding(n, "compaction-throttled"), "limited to 1 KiB/s", "ctl "+remedy)
		r.MustCtl(n, remedy)
		wantReclaimed(r, n, "ks", "bulk", 3*budgetBytes, "compaction-throttled")
	})
}

func TestDoctorAdvisesLowerGrace(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 2, Replicas: 2, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define("CREATE TABLE ks.bulk (k blob PRIMARY KEY, v blob)")
		for range 24 {
			r.Must(n, helenus.All, "DELETE FROM ks.bulk WHERE k = "+randomBlob(r, 16<<10))
		}
		r.Flush(r.Nodes...)
		r.RunFor(90 * time.Second)
		if text := r.Finding(n, "kept-tombstones"); text != "" {
			r.Errorf("a finding although the disk is nearly empty: %s", text)
		}

		n.SetFreeSpace(1 << 20)
		const alter = "ALTER TABLE ks.bulk WITH gc_grace_seconds = 86400"
		r.WantAdvice(r.AwaitFinding(n, "kept-tombstones"), "above 0, is safe here", alter)
		r.Define(alter)

		// A table's first repair releases nothing.
		for _, at := range []time.Duration{25 * time.Hour, 27 * time.Hour} {
			r.JumpTo(at)
			r.MustCtl(n, "repair ks bulk")
			r.RunFor(15 * time.Second)
		}
		wantReclaimed(r, n, "ks", "bulk", 0, "kept-tombstones")
	})
}
