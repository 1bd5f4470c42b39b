package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
)

// These tests follow the remedies that ctl doctor prints for garbage and tombstones.

const (
	// copyBytes is the size of the live rows in the table of writeCopies.
	copyBytes = 32 * 16 << 10
	// budgetBytes is the size of that table when its garbage is within the budget.
	budgetBytes = copyBytes * 23 / 10
)

// writeCopies writes the same rows three times, and flushes each copy.
func (r *testCluster) writeCopies(table string) {
	for range 3 {
		r.insertBlobs(table, 0, 32, 16<<10)
		r.mustCtl(r.nodes[0], "flush")
	}
}

// randomBlob returns the CQL literal of a blob that does not compress.
func (r *testCluster) randomBlob(size int) string {
	blob := make([]byte, size)
	for i := range blob {
		blob[i] = byte(r.Rand().Uint32())
	}
	return fmt.Sprintf("0x%x", blob)
}

// awaitFinding waits until a rule of the doctor has a finding, and returns its text.
func (r *testCluster) awaitFinding(n *Node, rule string) string {
	for range 12 {
		if text := r.finding(n, rule); text != "" {
			return text
		}
		r.RunFor(15 * time.Second)
	}
	r.t.Fatalf("the doctor does not report %s:\n%s", rule, r.mustCtl(n, "diskusage"))
	return ""
}

// wantReclaimed waits until a table has shrunk to some size, and checks that a rule of the doctor is then silent.
func (r *testCluster) wantReclaimed(n *Node, keyspace, table string, bytesMax int64, rule string) {
	size := func() int64 { return r.tableAt(n, keyspace, table).LiveBytes }
	for i := 0; i < 12 && size() > bytesMax; i++ {
		r.RunFor(15 * time.Second)
	}
	if text := r.finding(n, rule); text != "" || size() > bytesMax {
		r.Errorf("%s.%s still has %d bytes: %s", keyspace, table, size(), text)
	}
}

func inSingleNode(t *testing.T, test func(r *testCluster, n *Node)) {
	inCluster(t, 1, Layout{Nodes: 1, Replicas: 1, Settings: roomyLog}, func(r *testCluster) { test(r, r.nodes[0]) })
}

func TestRunbookGarbage(t *testing.T) {
	layout := Layout{Nodes: 1, Replicas: 1, Settings: roomyLog}
	inRunbook(t, "A disk fills up with garbage or tombstones", layout, func(b *runbook) {
		n := b.at
		b.define("CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1}",
			"CREATE TABLE shop.carts (k int PRIMARY KEY, v blob)")
		b.mustCtl(n, "disableautocompaction shop carts")
		b.writeCopies("shop.carts")
		b.matches(b.mustCtl(n, "tablestats shop.carts"), `Garbage \(estimate\): not measured yet`, true)

		b.RunFor(90 * time.Second)
		if text := b.finding(n, "garbage"); text != "" {
			b.Errorf("a finding although the disk is nearly empty: %s", text)
		}
		n.setFreeSpace(6 * copyBytes)
		b.awaitFinding(n, "garbage")
		b.matches(
			b.run("ctl diskusage"),
			`Needed data +5\d\d[.\d]* KiB.*\n +Garbage +(1[.\d]* MiB|\d{3,}[.\d]* KiB)`,
			true,
		)
		b.try("ctl doctor", true)

		b.run("ctl enableautocompaction")
		b.wantReclaimed(n, "shop", "carts", budgetBytes, "garbage")
		b.RunFor(time.Minute)
		b.run("ctl tablestats")

		disk, _ := n.disk.DiskUsage("/") // the root always exists
		used := 100 * n.usedBytes() / int64(disk.Total)
		b.matches(b.mustCtl(n, "status"), fmt.Sprintf(`rack1 +\d+%% +(%d|%d)%%`, used, used+1), true)
	})
}

func TestDoctorEnablesCompactionOption(t *testing.T) {
	inSingleNode(t, func(r *testCluster, n *Node) {
		r.define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob) WITH compaction = " +
			"{'class': 'SizeTieredCompactionStrategy', 'enabled': 'false'}")
		r.writeCopies("ks.bulk")
		n.setFreeSpace(6 * copyBytes)

		_, remedy, _ := strings.Cut(r.awaitFinding(n, "garbage"), "Release it: ")
		alter, _, _ := strings.Cut(remedy, ", then ctl")
		r.define(alter)
		r.wantReclaimed(n, "ks", "bulk", budgetBytes, "garbage")
	})
}

func TestDoctorNamesSnapshotThatPinsGarbage(t *testing.T) {
	inSingleNode(t, func(r *testCluster, n *Node) {
		r.define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob) WITH compaction = " +
			"{'class': 'SizeTieredCompactionStrategy', 'min_threshold': 32}") // only reclaiming compacts it
		r.mustCtl(n, "disableautocompaction ks bulk")
		r.writeCopies("ks.bulk")
		r.mustCtl(n, "snapshot -t old ks")
		n.setFreeSpace(3 * copyBytes)
		r.mustCtl(n, "enableautocompaction ks bulk")

		r.wantsAdvice(r.awaitFinding(n, "garbage"), "a snapshot or a backup pins", "ctl clearsnapshot -t NAME")
		r.matches(r.mustCtl(n, "tablestats ks.bulk"), "Kept: about .* of garbage\n.*Because: a snapshot", true)
		r.mustCtl(n, "clearsnapshot -t old")
		r.wantReclaimed(n, "ks", "bulk", budgetBytes, "garbage")
		r.matches(r.metricsOf(n), `\nhelenus_reclaimed_bytes_total [1-9]`, true)
	})
}

func TestDoctorNamesCompactionThroughput(t *testing.T) {
	inSingleNode(t, func(r *testCluster, n *Node) {
		r.define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob)")
		r.mustCtl(n, "disableautocompaction ks bulk")

		// Every fifth row stays live, so that no SSTable can be freed without writing. Three copies are needed.
		for i := range 64 {
			r.insertBlobs("ks.bulk", i%8*4, i%8*4+4, 16<<10)
			r.insertBlobs("ks.bulk", 32+i, 33+i, 16<<10)
		}
		r.mustCtl(n, "flush")
		n.limitFreeSpace(3 * copyBytes)
		r.mustCtl(n, "config set compaction_throughput 1KiB/s")
		r.mustCtl(n, "enableautocompaction ks bulk")

		const remedy = "config set compaction_throughput auto"
		r.wantsAdvice(r.awaitFinding(n, "compaction-throttled"), "limited to 1 KiB/s", "ctl "+remedy)
		r.mustCtl(n, remedy)
		r.wantReclaimed(n, "ks", "bulk", 3*budgetBytes, "compaction-throttled")
	})
}

func TestDoctorAdvisesLowerGrace(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 2, Replicas: 2, Settings: roomyLog}, func(r *testCluster) {
		n := r.nodes[0]
		r.define("CREATE TABLE ks.bulk (k blob PRIMARY KEY, v blob)")
		for range 24 {
			r.must(n, helenus.All, "DELETE FROM ks.bulk WHERE k = "+r.randomBlob(16<<10))
		}
		r.flush(r.nodes...)
		r.RunFor(90 * time.Second)
		if text := r.finding(n, "kept-tombstones"); text != "" {
			r.Errorf("a finding although the disk is nearly empty: %s", text)
		}

		n.setFreeSpace(1 << 20)
		const alter = "ALTER TABLE ks.bulk WITH gc_grace_seconds = 86400"
		r.wantsAdvice(r.awaitFinding(n, "kept-tombstones"), "above 0, is safe here", alter)
		r.define(alter)

		// A table's first repair releases nothing.
		for _, at := range []time.Duration{25 * time.Hour, 27 * time.Hour} {
			r.jumpTo(at)
			r.mustCtl(n, "repair ks bulk")
			r.RunFor(15 * time.Second)
		}
		r.wantReclaimed(n, "ks", "bulk", 0, "kept-tombstones")
	})
}
