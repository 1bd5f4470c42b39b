package durability

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// deleteShareBytes is the share of deletes in the headroom of a node that has next to no data.
const deleteShareBytes = 2 << 20

func headroomLayout() sim.Layout {
	l := sim.Layout{Nodes: 3, Settings: sim.WithSettings(harness.RoomyLog, "hinted_handoff_enabled", "false")}
	l.Thresholds.Store.DeleteBytes = deleteShareBytes
	return l
}

// enterHeadroom shrinks the disks of some nodes until they have used that many bytes of their headroom.
func enterHeadroom(r *harness.Cluster, bytes int64, nodes ...*sim.Node) {
	for range 2 { // the first attempt makes the nodes flush, and shrink their reserve files
		for _, n := range nodes {
			for _, volume := range harness.Admin[report.Volumes](r, n, "/volumes", "").Volumes {
				// one, or none after a failure
				n.SetFreeSpace(max(0, volume.HeadroomBytes-bytes))
			}
		}
		r.RunFor(3 * time.Second)
	}
}

func leaveHeadroom(r *harness.Cluster, nodes ...*sim.Node) {
	for _, n := range nodes {
		n.SetFreeSpace(1 << 30)
	}
	r.RunFor(3 * time.Second)
}

// TestFullDisksAcceptOnlyDeletes sends every kind of write to nodes that have used up the share of reads.
func TestFullDisksAcceptOnlyDeletes(t *testing.T) {
	layout := headroomLayout()
	layout.Nodes = 4
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define("CREATE TABLE ks.t (k int, c int, v int, w int, m map<int, int>, PRIMARY KEY (k, c))",
			"CREATE INDEX ON ks.t (w)",
			"CREATE MATERIALIZED VIEW ks.by_v AS SELECT * FROM ks.t WHERE v IS NOT NULL AND k IS NOT NULL AND "+
				"c IS NOT NULL PRIMARY KEY (v, k, c)",
			"CREATE TABLE ks.hits (k int PRIMARY KEY, v counter)")
		for k := range 10 {
			r.Must(n, helenus.All, fmt.Sprintf("INSERT INTO ks.t (k, c, v, w, m) VALUES (%d, 0, 1, 1, {1: 1})", k))
		}
		r.Must(n, helenus.All, "UPDATE ks.hits SET v = v + 1 WHERE k = 0")
		enterHeadroom(r, deleteShareBytes*5/8, r.Nodes...)

		for _, text := range []string{
			"INSERT INTO ks.t (k, c) VALUES (20, 0)",
			"UPDATE ks.t SET v = null, w = 2 WHERE k = 9 AND c = 0",
			"INSERT INTO ks.t (k, c) VALUES (21, 0) IF NOT EXISTS",
			"UPDATE ks.hits SET v = v + 1 WHERE k = 1",
			"BEGIN BATCH DELETE FROM ks.t WHERE k = 9; INSERT INTO ks.t (k, c) VALUES (22, 0); APPLY BATCH",
		} {
			for _, coordinator := range r.Nodes {
				_, err := r.Query(coordinator, helenus.Quorum, text)
				r.WantError(text, err, "DISK_FULL from /10.")
			}
		}

		r.Must(n, helenus.All,
			"DELETE FROM ks.t WHERE k = 0",
			"DELETE FROM ks.t WHERE k = 1 AND c = 0",
			"DELETE FROM ks.t WHERE k = 2 AND c < 5",
			"DELETE FROM ks.t WHERE k = 3 AND c = 0 IF v = 1",
			"BEGIN BATCH DELETE FROM ks.t WHERE k = 4; DELETE FROM ks.t WHERE k = 5; APPLY BATCH",
			"DELETE v FROM ks.t WHERE k = 6 AND c = 0",
			"DELETE w FROM ks.t WHERE k = 7 AND c = 0",
			"DELETE m[1] FROM ks.t WHERE k = 8 AND c = 0",
			"DELETE FROM ks.hits WHERE k = 0")
		r.RunFor(time.Second)
		r.Want(n, helenus.All, "SELECT count(*) FROM ks.t", "4")
		r.Want(n, helenus.All, "SELECT count(*) FROM ks.t WHERE w = 1", "3")
		r.Want(n, helenus.All, "SELECT count(k), count(w), count(m) FROM ks.by_v WHERE v = 1", "3 2 2")
		r.Want(n, helenus.All, "SELECT v FROM ks.hits", "")

		// Neither a full node nor one that has died while it was full gets a second finding for that.
		dead := r.Nodes[3]
		r.KillAndWait(dead)
		findings := harness.Admin[report.Diagnosis](r, n, "/doctor", "").Findings
		isTrouble := func(f report.Finding) bool { return f.Rule == "node-trouble" }
		if len(fullDiskFindings(r)) != 1 || slices.ContainsFunc(findings, isTrouble) {
			r.Errorf("want disk-full and no node-trouble, got %+v", findings)
		}
		r.RestartAndWait(dead)
		leaveHeadroom(r, r.Nodes...)
	})
}

// TestReadsOnFullDisks reads rows of which each replica lacks another.
func TestReadsOnFullDisks(t *testing.T) {
	harness.Run(t, 1, headroomLayout(), func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int, c int, PRIMARY KEY (k, c))")
		for i, n := range r.Nodes {
			enterHeadroom(r, deleteShareBytes/8, n)
			r.Must(n, helenus.Quorum, fmt.Sprintf("INSERT INTO ks.t (k, c) VALUES (0, %d)", i),
				fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1)", i))
			leaveHeadroom(r, n)
		}

		// Only the first node gets these.
		first := r.Nodes[0]
		enterHeadroom(r, deleteShareBytes/8, r.Nodes[1:]...)
		for _, text := range []string{"VALUES (1, 0)", "VALUES (2, 0) IF NOT EXISTS"} {
			_, err := r.Query(first, helenus.Quorum, "INSERT INTO ks.t (k, c) "+text)
			r.WantError(text, err, "DISK_FULL")
		}

		// Without space for read repairs, acknowledged rows are readable. The other row could vanish again.
		enterHeadroom(r, deleteShareBytes*5/8, r.Nodes...)
		for _, n := range r.Nodes {
			r.Want(n, helenus.Quorum, "SELECT c FROM ks.t WHERE k = 0", "0\n1\n2")
			r.Want(n, helenus.Quorum, "SELECT count(*) FROM ks.r", "3")
			r.Want(n, helenus.Quorum, "SELECT count(*) FROM ks.r WHERE v = 1 ALLOW FILTERING", "3")
		}
		_, err := r.Query(first, helenus.Quorum, "SELECT c FROM ks.t WHERE k = 1")
		r.WantError("a row on one replica", err, "read repair: DISK_FULL")

		enterHeadroom(r, deleteShareBytes/8, r.Nodes...)
		r.Want(first, helenus.All, "SELECT c FROM ks.t WHERE k = 1", "0")
		r.Want(first, helenus.Serial, "SELECT c FROM ks.t WHERE k = 0", "0\n1\n2")
		r.Must(first, helenus.Serial, "SELECT c FROM ks.t WHERE k = 2")
		leaveHeadroom(r, r.Nodes...)
	})
}

// TestRefusedWritesArriveLater fills the disk of the coordinator too, so that it cannot store hints.
func TestRefusedWritesArriveLater(t *testing.T) {
	layout := headroomLayout()
	layout.Settings = harness.RoomyLog
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		full := r.Nodes[0]
		enterHeadroom(r, deleteShareBytes/8, full)
		r.Must(full, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('repaired', 1)")
		r.Must(r.Nodes[1], helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('hinted', 1)")
		r.RunFor(5 * time.Second)
		if volume := harness.Admin[report.Volumes](r, full, "/volumes", "").Volumes[0]; volume.HintBytes > 0 {
			r.Errorf("%d bytes of hints are inside the headroom", volume.HintBytes)
		}

		leaveHeadroom(r, full)
		r.RunFor(30 * time.Second)
		r.JumpTo(time.Hour)
		r.RunFor(2 * time.Minute)
		r.CutOff(full, true)
		r.RunFor(harness.ConvictionTime)
		r.Want(full, helenus.One, "SELECT count(*) FROM ks.r", "2")
		r.CutOff(full, false)
	})
}

// TestRepairFreesAFullReplica lets a replica miss the deletes that would free its disk, and rows in the same
// partitions.
func TestRepairFreesAFullReplica(t *testing.T) {
	testenv.Slow(t)
	layout := headroomLayout()
	layout.Thresholds.Store.ShardBytes = 4 * shardBytes
	layout.Thresholds.RepairPageBytes = 64 // so that the replica refuses many mutations
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		const rows = 300
		first, full := r.Nodes[0], r.Nodes[2]
		r.SetInstantReads(true)
		r.MustCtl(first, "repair pause")
		r.Define(ballastTable("ks"))
		writeBallast(r, "ks", 0, rows)

		r.KillAndWait(full)
		where := " WHERE k IN (" + harness.Numbers(0, rows, ", ") + ")"
		r.Must(first, helenus.Quorum, "DELETE FROM ks.ballast"+where, "UPDATE ks.ballast SET v = 0x01"+where)
		r.RestartAndWait(full)
		enterHeadroom(r, deleteShareBytes/8, full)

		before := repairTime(first.State(), "ballast")
		began := r.Elapsed()
		r.WantAdvice(r.FailingCtl(first, "repair ks ballast"), "is full")
		if took := r.Elapsed() - began; took > 10*time.Second {
			r.Errorf("the repair has failed only after %v", took)
		}
		r.RunFor(time.Minute)
		if findings := fullDiskFindings(r); len(findings) > 0 || !repairTime(first.State(), "ballast").Equal(before) {
			r.Errorf("repaired at %v: %+v", repairTime(first.State(), "ballast"), findings)
		}

		r.MustCtl(first, "repair ks ballast")
		r.WantOwnRows(full, "ks.ballast", rows)
	})
}

// TestOneFullNodeIsRelieved has six nodes, the last of which replicates much more than the others.
func TestOneFullNodeIsRelieved(t *testing.T) {
	testenv.NeedLong(t)
	layout := sim.Layout{Nodes: 6, Settings: sim.WithSettings(harness.RoomyLog, "commitlog_total_space", "512KiB")}
	layout.Thresholds.Store.ShardBytes = 2 * shardBytes
	for _, exa := range []int{-9, -7, -5, -1, 3, 7} {
		layout.Tokens = append(layout.Tokens, fmt.Sprint(exa, "000000000000000000"))
	}

	for _, command := range []string{"move --to 4500000000000000000", "balance run"} {
		t.Run(strings.Fields(command)[0], func(t *testing.T) {
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				r.SetInstantReads(true)
				full := r.Nodes[5]

				// A snapshot keeps a table that is cleaned up earlier, and the smallest SSTable of the large table.
				// Their rewrites do not fit until the other SSTables have been cleaned up.
				r.Define(ballastTable("ks"), "CREATE TABLE ks.archive (k int PRIMARY KEY)")
				for k := range 50 {
					r.Must(full, helenus.All, fmt.Sprintf("INSERT INTO ks.archive (k) VALUES (%d)", k),
						fmt.Sprintf("INSERT INTO ks.ballast (k) VALUES (%d)", k))
				}
				r.MustCtl(full, "snapshot -t old ks")
				r.MustCtl(full, "disableautocompaction ks")
				writeBallast(r, "ks", 0, 2500)

				enterHeadroom(r, 64<<10, full)
				for _, n := range r.Nodes {
					u, _ := full.Disk().DiskUsage("/") // the root exists
					n.Disk().SetCapacity(int64(u.Total))
				}
				r.RunFor(5 * time.Second)
				if findings := fullDiskFindings(r); len(findings) != 1 || len(findings[0].Nodes) != 1 {
					r.Errorf("want one full node: %+v", findings)
				}

				r.MustCtl(full, command)
				r.AwaitStable(10 * time.Minute)
				r.RunFor(5 * time.Second)
				if findings := fullDiskFindings(r); len(findings) > 0 {
					r.Errorf("after ctl %s: %+v", command, findings)
				}
				writeBallast(r, "ks", 2500, 20)
				r.Want(full, helenus.All, "SELECT count(*) FROM ks.ballast", "2520")
			})
		})
	}
}

// TestFullNodesReceiveOnlySlivers raises the replication factors of a tiny keyspace and of a larger one.
func TestFullNodesReceiveOnlySlivers(t *testing.T) {
	harness.Run(t, 1, headroomLayout(), func(r *harness.Cluster) {
		r.SetInstantReads(true)
		n := r.Nodes[0]
		const replication = " WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': %d}"
		r.Define(fmt.Sprintf("CREATE KEYSPACE tiny"+replication, 1), "CREATE TABLE tiny.t (k int PRIMARY KEY)",
			fmt.Sprintf("CREATE KEYSPACE larger"+replication, 1), ballastTable("larger"), ballastTable("ks"))
		for k := range 20 { // their Paxos records have to move too
			r.Must(n, helenus.Quorum, fmt.Sprintf("INSERT INTO tiny.t (k) VALUES (%d) IF NOT EXISTS", k))
		}
		writeBallast(r, "larger", 0, 30)
		writeBallast(r, "ks", 0, 2*ballastRows)
		enterHeadroom(r, deleteShareBytes*5/8, r.Nodes...)

		_, err := r.Query(n, helenus.One, fmt.Sprintf("ALTER KEYSPACE larger"+replication, 3))
		r.WantError("the larger keyspace", err, "the data would not fit")

		r.Define(fmt.Sprintf("ALTER KEYSPACE tiny"+replication, 3))
		r.AwaitStable(time.Minute)
		for _, replica := range r.Nodes {
			r.WantOwnRows(replica, "tiny.t", 20)
		}
		leaveHeadroom(r, r.Nodes...)
	})
}

const ballastRowBytes = 8 << 10

func ballastTable(keyspace string) string {
	return fmt.Sprintf("CREATE TABLE %s.ballast (k bigint PRIMARY KEY, v blob) WITH compaction = "+
		"{'class': 'SizeTieredCompactionStrategy', 'min_sstable_size': %d}", keyspace, shardBytes/4)
}

// writeBallast writes rows that cannot be compressed, and flushes them.
func writeBallast(r *harness.Cluster, keyspace string, first, count int) {
	random := rand.NewChaCha8([32]byte{byte(r.Rand().Uint32())})
	var writes []steadyWrite
	for keys := range slices.Chunk(keyRange(first, count), 10) {
		w := steadyWrite{statement: "INSERT INTO " + keyspace + ".ballast (k, v) VALUES (?, ?)", separate: true}
		for _, k := range keys {
			value := make([]byte, ballastRowBytes)
			_, _ = random.Read(value) // it cannot fail
			w.rows = append(w.rows, []proto.Value{keyValues(k)[0], client.Bytes(value)})
		}
		writes = append(writes, w)
	}

	writeAll(r, writes)
	r.FlushAll()
	r.RunFor(5 * time.Second)
}

func fullDiskFindings(r *harness.Cluster) []report.Finding {
	findings := harness.Admin[report.Diagnosis](r, r.Nodes[0], "/doctor", "").Findings
	return slices.DeleteFunc(findings, func(f report.Finding) bool { return f.Rule != "disk-full" })
}
