package operations

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/platform"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/store"
)

// The tests in this file corrupt single blocks; see "Healing" in docs/design/recovery.md.

const purgedRows, purgedKept = 150, 20

// withPurgedTombstones runs a test on three replicas of ks.t, from which most rows were deleted. The tombstones may be
// purged, so no replica shows them to another. Each has them in an SSTable of their own, with several chunks.
func withPurgedTombstones(t *testing.T, l sim.Layout, test func(r *harness.Cluster, tombstones map[*sim.Node]string)) {
	l.Settings = sim.WithSettings(l.Settings, "commitlog_total_space", "64MiB")
	harness.Run(t, 1, l, func(r *harness.Cluster) {
		r.MustCtl(r.Nodes[0], "repair pause")
		r.Define("CREATE TABLE ks.t (k text PRIMARY KEY, v int) WITH gc_grace_seconds = 60 AND " +
			"compression = {'class': 'LZ4Compressor', 'chunk_length_in_kb': 1} AND" + manualCompaction)
		first := r.Nodes[0]
		r.InsertKeys("ks.t", purgedRows)
		r.MustCtl(first, "repair ks t")
		for _, n := range r.Nodes {
			r.MustCtl(n, "flush ks t")
		}
		for i := purgedKept; i < purgedRows; i++ {
			r.Must(first, helenus.All, fmt.Sprintf("DELETE FROM ks.t WHERE k = 'k%d'", i))
		}
		tombstones := map[*sim.Node]string{}
		for _, n := range r.Nodes {
			tombstones[n] = harness.DataFile(r.FlushedFiles(n, "t"))
		}
		r.JumpTo(3 * time.Hour)
		r.MustCtl(first, "repair ks t")
		r.RunFor(15 * time.Second)
		test(r, tombstones)
	})
}

// wantsEachKey reads the rows of ks.t one by one.
func wantsEachKey(r *harness.Cluster, n *sim.Node, level helenus.Consistency) {
	for i := range purgedRows {
		want := ""
		if i < purgedKept {
			want = "1"
		}
		r.Want(n, level, fmt.Sprintf("SELECT v FROM ks.t WHERE k = 'k%d'", i), want)
	}
}

// Two nodes have bad blocks in different partitions, which only the scan finds. They heal once the third is back.
func TestBadBlocksHealThemselves(t *testing.T) {
	withPurgedTombstones(t, sim.Layout{Nodes: 3}, func(r *harness.Cluster, tombstones map[*sim.Node]string) {
		intact, damaged := r.Nodes[0], r.Nodes[1:]
		r.MustCtl(intact, "compact ks t")
		r.StopAndWait(intact)
		for i, n := range damaged {
			r.FlipBitAt(n, tombstones[n], 0.99*float64(i))
			r.MustCtl(n, "config set sstable_scan_interval 10s")
		}
		r.RunFor(30 * time.Second)
		for _, n := range damaged {
			r.WantAdvice(r.FailingCtl(n, "recover"), "again by itself", "is down")
			r.MustCtl(n, "config set sstable_scan_interval 0s")
		}
		r.StopAndWait(damaged[0]) // the loss outlasts a restart
		writersEpoch := damaged[1].State().WritersEpoch
		r.RestartAndWait(intact, damaged[0])
		wantsEachKey(r, intact, helenus.Quorum)
		r.AwaitHealed(damaged...)
		if got := intact.State().WritersEpoch; got != writersEpoch {
			r.Errorf("healing has advanced WritersEpoch, which restarts the jobs of other tables")
		}
		for _, n := range damaged {
			r.MustCtl(n, "verify ks t")
			r.WantAdvice(r.MustCtl(n, "listsnapshots"), "recovered-")
			r.AdminContains(n, "/events", "", "fetched lost data of ks.t")
			r.WantOwnRows(n, "ks.t", purgedKept)
		}
		r.MustCtl(intact, "repair ks t -full")
		r.WantKeys("ks.t", helenus.All, purgedKept)
	})
}

// The only replica in a datacenter may have the only copy of a write at LOCAL_QUORUM.
func TestOnlyLocalReplicaNeedsCommand(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 2, Datacenters: 2, Replicas: 1}, func(r *harness.Cluster) {
		victim := r.Nodes[1]
		r.InsertKeys("ks.r", 1)
		r.FlipBitAt(victim, harness.DataFile(r.FlushedFiles(victim, "r")), 0)
		r.FailingCtl(victim, "verify ks r")
		r.RunFor(30 * time.Second)
		r.WantAdvice(r.FailingCtl(victim, "recover"), "ctl recover --lose-writes")
		r.MustCtl(victim, "recover --lose-writes")
		r.Want(victim, helenus.LocalQuorum, "SELECT v FROM ks.r", "1")
	})
}

// A donor with a bad block does not stop a join, and heals afterwards.
func TestJoinBesideBadBlock(t *testing.T) {
	withPurgedTombstones(t, sim.Layout{Nodes: 3}, func(r *harness.Cluster, tombstones map[*sim.Node]string) {
		for i, n := range r.Nodes[:2] {
			r.FlipBitAt(n, tombstones[n], 0.99*float64(i))
		}
		r.AddNode()
		r.RunFor(harness.ConvictionTime)
		r.AwaitStable(5 * time.Minute)
		r.RestartAndWait(r.Nodes[3]) // waits for its client port
		r.AwaitHealed(r.Nodes...)
		for _, n := range r.Nodes {
			r.MustCtl(n, "repair ks t -full")
		}
		r.WantKeys("ks.t", helenus.All, purgedKept)
	})
}

// An SSTable that has lost partitions and cannot be opened keeps its other rows from a movement, which in turn delays
// the refetch. The node must make those rows readable by itself.
func TestObstructingSSTableIsScrubbedDuringMovement(t *testing.T) {
	testenv.Slow(t)
	withPurgedTombstones(t, sim.Layout{Nodes: 3}, func(r *harness.Cluster, tombstones map[*sim.Node]string) {
		donor := r.Nodes[0]
		joiners, _ := r.Expand(1)
		r.StopAndWait(donor)
		r.FlipBitAt(donor, tombstones[donor], 0)
		if err := donor.Disk().Remove(strings.TrimSuffix(tombstones[donor], "Data.db") + "Checksums.db"); err != nil {
			t.Fatal(err)
		}
		r.RestartAndWait(donor)
		r.RunFor(30 * time.Second)
		r.WantAdvice(r.MustCtl(donor, "listsnapshots"), "scrub-")
		harness.ReleaseHolds(joiners)
		r.AwaitStable(5 * time.Minute)
		r.RestartAndWait(joiners[0]) // waits for its client port
		r.AwaitHealed(r.Nodes...)
		r.WantKeys("ks.t", helenus.All, purgedKept)
	})
}

// An abort beside a dead node first copies the joiners' data back. A bad block there must not stop it.
func TestAbortBesideBadBlock(t *testing.T) {
	testenv.Slow(t)
	withPurgedTombstones(t, sim.Layout{Nodes: 3}, func(r *harness.Cluster, _ map[*sim.Node]string) {
		first, dead := r.Nodes[0], r.Nodes[2]
		joiners, _ := r.Expand(2)
		damaged := joiners[0]
		damaged.Hold()
		r.RunFor(10 * time.Second)
		for _, name := range harness.EveryFile(t, damaged.Disk(), "/data/ks") {
			if strings.Contains(name, "/t-") && strings.HasSuffix(name, "-Data.db") {
				r.FlipBitAt(damaged, name, 0.5)
			}
		}
		r.FailingCtl(damaged, "verify ks t")
		r.KillAndWait(dead)
		r.MustCtl(first, "movement abort")
		harness.ReleaseHolds(joiners)
		r.RestartAndWait(dead)
		r.MustCtl(first, "bootstrap resume")
		r.AwaitHealed(r.Nodes...)
		r.WantKeys("ks.t", helenus.All, purgedKept)
	})
}

// A dead node and a bad block leave one intact copy. Using the damaged one too would bring deleted rows back.
func TestReplacementBesideBadBlock(t *testing.T) {
	withPurgedTombstones(t, sim.Layout{Nodes: 3}, func(r *harness.Cluster, tombstones map[*sim.Node]string) {
		intact, damaged := r.Nodes[0], r.Nodes[1]
		r.FlipBitAt(damaged, tombstones[damaged], 0)
		dead := r.Nodes[2]
		r.LoseAll(dead)
		fresh := r.Replace(dead, false)
		r.RunFor(time.Minute)
		status := r.MustCtl(intact, "movement")
		r.WantAdvice(status, "ks.t", damaged.Options.Address+" has lost data")
		r.WantAdvice(damaged.Log(), "a partition is unreadable")
		if advice := r.FailingCtl(damaged, "recover"); strings.Contains(advice, "--accept-loss") {
			r.Errorf("the advice brings deleted rows back: %s", advice)
		}
		remedy := regexp.MustCompile(`may lack writes: ctl ([\w -]+)`).FindStringSubmatch(status)
		if remedy == nil {
			t.Fatalf("no remedy in:\n%s", status)
		}
		r.MustCtl(intact, remedy[1])
		r.AwaitStable(5 * time.Minute)
		r.RestartAndWait(fresh) // waits for its client port
		r.AwaitHealed(damaged)
		r.MustCtl(intact, "repair ks t -full")
		r.WantKeys("ks.t", helenus.All, purgedKept)
	})
}

// Bad blocks that do not heal keep only their own ranges from being repaired.
func TestRepairBesideBadBlocks(t *testing.T) {
	layout := sim.Layout{Nodes: 3, Settings: sim.WithSettings(harness.NoHealing, "num_tokens", "4")}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		first, victim := r.Nodes[0], r.Nodes[2]
		r.MustCtl(first, "repair pause")
		r.Define("CREATE TABLE ks.t (k text PRIMARY KEY, v int)")
		r.Must(first, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('a', 1) IF NOT EXISTS")
		r.InsertKeys("ks.t", 1)
		r.FlipBitAt(victim, harness.DataFile(r.FlushedFiles(victim, "t")), 0)
		r.MustCtl(victim, "flush system paxos")
		r.FlipBitAt(victim, harness.DataFile(slices.DeleteFunc(harness.EveryFile(t, victim.Disk(), "/data/system"),
			func(name string) bool { return !strings.Contains(name, "/paxos-") })), 0)
		r.StopAndWait(victim)
		r.RestartAndWait(victim)
		// unrepaired counts the ranges of a table that have not been repaired since a time.
		unrepaired := func(table string, since time.Time) (count int) {
			s := first.State()
			for _, one := range s.Placement("ks").Ranges() {
				if s.RepairedSince(s.Schema.Find("ks", table).ID, one.Range) < since.Unix()-60 {
					count++
				}
			}
			return count
		}
		began := first.Now()
		r.WantAdvice(r.FailingCtl(first, "repair ks -full"), "only the available ranges", "has lost data of ks.t")
		r.RunFor(15 * time.Second)
		if inR, inT := unrepaired("r", began), unrepaired("t", began); inR != 0 || inT != 1 {
			r.Errorf("after ctl repair, %d ranges of ks.r and %d of ks.t are unrepaired", inR, inT)
		}

		r.JumpTo(6 * harness.Day)
		began = first.Now()
		r.MustCtl(first, "repair resume")
		if !r.RunUntil(
			15*time.Minute,
			func() bool { return unrepaired("r", began) == 0 && unrepaired("t", began) <= 2 },
		) {
			r.Errorf("automatic repair lags: %s", r.MustCtl(first, "repair status"))
		}
		r.MustCtl(victim, "recover ks --lose-writes")
		r.WantAdvice(r.FailingCtl(victim, "recover"), "must be replaced")
		r.MustCtl(victim, "recover --accept-loss system")
	})
}

// A node that is 85% full loses one of its two disks. One command recovers it, although the node restarts meanwhile.
func TestLostDiskOnFullNode(t *testing.T) {
	testenv.NeedLong(t)
	const rows = 1600 // with fewer, the 10 KiB of metadata in each SSTable would fill the disk
	layout := sim.Layout{Nodes: 3, Thresholds: platform.Thresholds{StreamUnitBytes: 1 << 20},
		Settings: map[string]string{"num_tokens": "2", "data_file_directories": "/data,/data2"}}
	layout.Thresholds.Store.ShardBytes = 256 << 10
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		r.MustCtl(r.Nodes[0], "repair pause")
		r.FillLarge(3, rows)
		// The shards are tiny, so the index summary and the chunks, of which each cut wastes one, are scaled down too.
		r.Define("ALTER TABLE large.t WITH min_index_interval = 2 AND " +
			"compression = {'class': 'LZ4Compressor', 'chunk_length_in_kb': 4}")
		sources, victim := r.Nodes[:2:2], r.Nodes[2]
		r.MustCtl(victim, "flush large")
		r.MustCtl(victim, "compact large")
		// The lost disk has a wide SSTable, so all ranges are affected. Most of the data survives, and is in the way.
		r.StopAndWait(victim)
		emptySecondDisk(r, victim)
		r.SetSetting(victim, "memtable_heap_space", "128KiB")
		r.RestartAndWait(victim)
		for k := 0; len(harness.EveryFile(t, victim.Disk(), "/data2/large")) == 0; k++ {
			for i := range 40 {
				r.Must(victim, helenus.All, fmt.Sprintf("DELETE FROM large.t WHERE k = %d", rows+40*k+i))
			}
			r.MustCtl(victim, "flush large")
		}
		for _, n := range sources {
			r.MustCtl(n, "flush large")
			r.MustCtl(n, "compact large")
		}
		needed := r.TableStats(victim, "large", "t").LiveBytes
		victim.Disk().SetCapacity(victim.UsedBytes() * 100 / 85)
		r.StopAndWait(victim)
		r.RemoveFiles(victim, "/data2")
		r.StartWithoutDirectory(victim)

		sent := func() int64 { return sources[0].Host().SentBytes() + sources[1].Host().SentBytes() }
		before := sent()
		job := harness.Admin[report.Job](r, victim, "/recover", `{"lose_writes": true}`)
		slicesDone := func() int { return strings.Count(victim.Log(), "fetched lost data again") }
		if !r.RunUntil(time.Minute, func() bool { return slicesDone() >= 3 }) || !r.HasLoss(victim) {
			t.Fatalf("the recovery is not in its fourth slice:\n%s", sim.Tail(victim.Log()))
		}
		r.Kill(victim)
		r.RestartAndWait(victim)
		r.AwaitJob(victim, job, "")
		fetched, kept := sent()-before, r.TableStats(victim, "large", "t").LiveBytes
		t.Logf(
			"%d bytes were affected, %d were sent in %d slices, and %d are kept",
			needed,
			fetched,
			slicesDone(),
			kept,
		)
		if limit := needed * 11 / 10; fetched > limit || kept > limit {
			r.Errorf("more than %d bytes were sent or are kept", limit)
		}
		r.WantOwnRows(victim, "large.t", rows)
	})
}

// emptySecondDisk moves the SSTables of the keyspace large on a stopped node to its first data directory.
func emptySecondDisk(r *harness.Cluster, n *sim.Node) {
	for _, name := range harness.EveryFile(r.T.(*testing.T), n.Disk(), "/data2/large") {
		if err := n.Disk().Rename(name, strings.Replace(name, "/data2", "/data", 1)); err != nil {
			r.T.Fatal(err)
		}
	}
}

// Half of the acknowledged rows are only on a dead node and on one whose reads fail. However long the errors last, the
// replacement must wait for them to pass, and nobody may discard that copy.
func TestIOErrorsBesideDeadNode(t *testing.T) {
	for _, lasts := range []time.Duration{5 * time.Second, 2 * store.IOErrorWait} {
		t.Run(lasts.String(), func(t *testing.T) {
			if lasts > time.Minute {
				testenv.Slow(t)
			}
			layout := sim.Layout{Nodes: 3, Settings: sim.WithSettings(harness.RoomyLog, "hinted_handoff_enabled",
				"false")}
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				behind, failing := r.Nodes[0], r.Nodes[1]
				dead := r.Nodes[2]
				r.MustCtl(behind, "repair pause")
				r.Define("CREATE TABLE ks.t (k text PRIMARY KEY, v int)")
				r.InsertKeys("ks.t", 20)
				r.StopAndWait(behind)
				for i := range 20 {
					r.Must(dead, helenus.Quorum, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES ('late%d', 1)", i))
				}
				r.RestartAndWait(behind)
				r.MustCtl(failing, "flush ks t")
				r.LoseAll(dead)

				failing.FailReads(sim.AllSSTables)
				r.FailingCtl(failing, "verify ks t")
				fresh := r.Replace(dead, false)
				r.RunFor(harness.ConvictionTime + lasts)
				r.WantAdvice(r.FailingCtl(failing, "recover"), "have I/O errors")
				var problems string
				for _, f := range harness.Admin[report.Diagnosis](r, failing, "/doctor", "").Findings {
					problems += f.Problem + "\n"
				}
				isCalledDamage := strings.Contains(problems, "corrupt") || strings.Contains(problems, "lost")
				if isLasting := lasts > store.IOErrorWait; isCalledDamage != isLasting {
					r.Errorf("after I/O errors for %v, the doctor reports: %s", lasts, problems)
				}
				if status := r.MustCtl(behind, "movement"); lasts < time.Minute && strings.Contains(status, "--lose") {
					r.Errorf("the advice would lose writes: %s", status)
				}

				failing.RestoreReads()
				r.AwaitStable(5 * time.Minute)
				r.RestartAndWait(fresh) // waits for its client port
				r.AwaitHealed(failing)
				r.StopAndWait(failing)
				r.Want(fresh, helenus.Quorum, "SELECT count(*) FROM ks.t", "40")
			})
		})
	}
}

// A command that cannot begin its refetch leaves the table waiting for its volume.
func TestFailedRecoveryStillAwaitsMount(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		victim, down := r.Nodes[1], r.Nodes[2]
		r.Define("CREATE TABLE ks.t (k text PRIMARY KEY, v int)")
		r.InsertKeys("ks.t", 5)
		r.LoseSSTables(victim, "t")
		r.StopAndWait(down)

		r.WantAdvice(r.FailingCtl(victim, "recover --lose-writes"), "run the command again")
		if _, err := r.Query(victim, helenus.Quorum, "INSERT INTO ks.t (k, v) VALUES ('k0', 1)"); err == nil {
			r.Errorf("the node has accepted a write that it would flush into the empty directory")
		}

		r.RestartAndWait(down)
		r.MustCtl(victim, "recover --lose-writes")
		r.InsertKeys("ks.t", 6)
		r.WantOwnRows(victim, "ks.t", 6)
	})
}

// I/O errors that last are healed like a bad block, but not before.
func TestLastingIOErrorsHeal(t *testing.T) {
	testenv.Slow(t)
	withPurgedTombstones(t, sim.Layout{Nodes: 3}, func(r *harness.Cluster, tombstones map[*sim.Node]string) {
		victim := r.Nodes[0]
		victim.FailReads(tombstones[victim])
		r.FailingCtl(victim, "verify ks t")
		r.RunFor(store.IOErrorWait - 10*time.Second)
		if !r.HasLoss(victim) {
			t.Fatal("the node has healed before the errors could pass")
		}

		r.AwaitHealed(victim)
		r.WantOwnRows(victim, "ks.t", purgedKept)
	})
}

// A row that is deleted while its SSTable is absent stays deleted, although all nodes would like to purge it.
func TestRowDeletedWhileItsSSTableIsAbsent(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		first, victim := r.Nodes[0], r.Nodes[2]
		r.Define("CREATE TABLE ks.t (k text PRIMARY KEY, v int) WITH gc_grace_seconds = 60 AND " +
			"tombstone_gc = {'mode': 'timeout'} AND" + manualCompaction)
		r.InsertKeys("ks.t", 20)
		r.FlushedFiles(victim, "t")
		files := r.LiveFiles(victim, "t")
		r.Must(first, helenus.All, "INSERT INTO ks.t (k, v) VALUES ('other', 1)")
		r.FlushedFiles(victim, "t")

		r.StopAndWait(victim)
		r.RemoveFiles(victim, slices.Sorted(maps.Keys(files))...)
		r.RestartAndWait(victim)
		for i := range 10 {
			r.Must(first, helenus.All, fmt.Sprintf("DELETE FROM ks.t WHERE k = 'k%d'", i))
		}
		r.JumpTo(3 * time.Hour)
		r.FailingCtl(first, "repair ks t")
		for _, n := range r.Nodes {
			r.MustCtl(n, "compact ks t")
		}

		r.PutFiles(victim, files)
		r.AwaitHealed(victim)
		r.WantOwnRows(victim, "ks.t", 11)
		r.MustCtl(first, "repair ks t -full")
		r.WantKeys("ks.t", helenus.All, 11)
	})
}
