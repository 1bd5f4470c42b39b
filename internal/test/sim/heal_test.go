package sim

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
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/store"
)

// The tests in this file corrupt single blocks; see "Healing" in docs/design/recovery.md.

// flipBitAt changes one bit of a file in place, so that a running node sees it. at is the position as a share of its
// size.
func (r *testCluster) flipBitAt(n *Node, name string, at float64) {
	n.Tamper()
	content, err := vfs.ReadFile(n.Disk(), name, 1<<30)
	if err != nil {
		r.t.Fatal(err)
	}
	offset := int(at * float64(len(content)))
	f, err := n.Disk().OpenReadWrite(name)
	if err == nil {
		defer f.Close()
		err = vfs.WriteDurablyAt(f, []byte{content[offset] ^ 1}, int64(offset))
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// dataFile returns the Data.db among some files.
func dataFile(names []string) string {
	return names[slices.IndexFunc(names, func(name string) bool { return strings.HasSuffix(name, "-Data.db") })]
}

// hasLoss reports whether a node says that it has corrupt or missing data.
func (r *testCluster) hasLoss(n *Node) bool {
	for _, name := range []string{"corrupt_sstable", "lost_data"} {
		if count, err := n.life.metrics.Number(name); err == nil && count > 0 {
			return true
		}
	}
	return false
}

func (r *testCluster) awaitHealed(nodes ...*Node) {
	if !r.RunUntil(time.Minute, func() bool { return !slices.ContainsFunc(nodes, r.hasLoss) }) {
		r.t.Fatalf("the nodes have not healed:\n%s", tail(nodes[0].Log()))
	}
}

const purgedRows, purgedKept = 150, 20

// withPurgedTombstones runs a test on three replicas of ks.t, from which most rows were deleted. The tombstones may be
// purged, so no replica shows them to another. Each has them in an SSTable of their own, with several chunks.
func withPurgedTombstones(t *testing.T, l Layout, test func(r *testCluster, tombstones map[*Node]string)) {
	l.Settings = withSettings(l.Settings, "commitlog_total_space", "64MiB")
	inCluster(t, 1, l, func(r *testCluster) {
		r.mustCtl(r.nodes[0], "repair pause")
		r.define("CREATE TABLE ks.t (k text PRIMARY KEY, v int) WITH gc_grace_seconds = 60 AND " +
			"compression = {'class': 'LZ4Compressor', 'chunk_length_in_kb': 1} AND" + manualCompaction)
		first := r.nodes[0]
		r.insertKeys("ks.t", purgedRows)
		r.mustCtl(first, "repair ks t")
		for _, n := range r.nodes {
			r.mustCtl(n, "flush ks t")
		}
		for i := purgedKept; i < purgedRows; i++ {
			r.must(first, helenus.All, fmt.Sprintf("DELETE FROM ks.t WHERE k = 'k%d'", i))
		}
		tombstones := map[*Node]string{}
		for _, n := range r.nodes {
			tombstones[n] = dataFile(r.flushedFiles(n, "t"))
		}
		r.jumpTo(3 * time.Hour)
		r.mustCtl(first, "repair ks t")
		r.RunFor(15 * time.Second)
		test(r, tombstones)
	})
}

// wantsEachKey reads the rows of ks.t one by one.
func (r *testCluster) wantsEachKey(n *Node, level helenus.Consistency) {
	for i := range purgedRows {
		want := ""
		if i < purgedKept {
			want = "1"
		}
		r.wants(n, level, fmt.Sprintf("SELECT v FROM ks.t WHERE k = 'k%d'", i), want)
	}
}

// Two nodes have bad blocks in different partitions, which only the scan finds. They heal once the third is back.
func TestBadBlocksHealThemselves(t *testing.T) {
	withPurgedTombstones(t, Layout{Nodes: 3}, func(r *testCluster, tombstones map[*Node]string) {
		intact, damaged := r.nodes[0], r.nodes[1:]
		r.mustCtl(intact, "compact ks t")
		r.stop(intact)
		for i, n := range damaged {
			r.flipBitAt(n, tombstones[n], 0.99*float64(i))
			r.mustCtl(n, "config set sstable_scan_interval 10s")
		}
		r.RunFor(30 * time.Second)
		for _, n := range damaged {
			r.wantsAdvice(r.failingCtl(n, "recover"), "again by itself", "is down")
			r.mustCtl(n, "config set sstable_scan_interval 0s")
		}
		r.stop(damaged[0]) // the loss outlasts a restart
		writersEpoch := damaged[1].State().WritersEpoch
		r.restart(intact, damaged[0])
		r.wantsEachKey(intact, helenus.Quorum)
		r.awaitHealed(damaged...)
		if got := intact.State().WritersEpoch; got != writersEpoch {
			r.Errorf("healing has advanced WritersEpoch, which restarts the jobs of other tables")
		}
		for _, n := range damaged {
			r.mustCtl(n, "verify ks t")
			r.wantsAdvice(r.mustCtl(n, "listsnapshots"), "recovered-")
			r.adminContains(n, "/events", "", "fetched lost data of ks.t")
			r.wantsOwnRows(n, "ks.t", purgedKept)
		}
		r.mustCtl(intact, "repair ks t -full")
		r.wantsKeys("ks.t", helenus.All, purgedKept)
	})
}

// The only replica in a datacenter may have the only copy of a write at LOCAL_QUORUM.
func TestOnlyLocalReplicaNeedsCommand(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 2, Datacenters: 2, Replicas: 1}, func(r *testCluster) {
		victim := r.nodes[1]
		r.insertKeys("ks.r", 1)
		r.flipBitAt(victim, dataFile(r.flushedFiles(victim, "r")), 0)
		r.failingCtl(victim, "verify ks r")
		r.RunFor(30 * time.Second)
		r.wantsAdvice(r.failingCtl(victim, "recover"), "ctl recover --lose-writes")
		r.mustCtl(victim, "recover --lose-writes")
		r.wants(victim, helenus.LocalQuorum, "SELECT v FROM ks.r", "1")
	})
}

// A donor with a bad block does not stop a join, and heals afterwards.
func TestJoinBesideBadBlock(t *testing.T) {
	withPurgedTombstones(t, Layout{Nodes: 3}, func(r *testCluster, tombstones map[*Node]string) {
		for i, n := range r.nodes[:2] {
			r.flipBitAt(n, tombstones[n], 0.99*float64(i))
		}
		r.add()
		r.RunFor(convicted)
		r.awaitStable(5 * time.Minute)
		r.restart(r.nodes[3]) // waits for its client port
		r.awaitHealed(r.nodes...)
		for _, n := range r.nodes {
			r.mustCtl(n, "repair ks t -full")
		}
		r.wantsKeys("ks.t", helenus.All, purgedKept)
	})
}

// An SSTable that has lost partitions and cannot be opened keeps its other rows from a movement, which in turn delays
// the refetch. The node must make those rows readable by itself.
func TestObstructingSSTableIsScrubbedDuringMovement(t *testing.T) {
	testenv.Slow(t)
	withPurgedTombstones(t, Layout{Nodes: 3}, func(r *testCluster, tombstones map[*Node]string) {
		donor := r.nodes[0]
		joiners, _ := r.expand(1)
		r.stop(donor)
		r.flipBitAt(donor, tombstones[donor], 0)
		if err := donor.Disk().Remove(strings.TrimSuffix(tombstones[donor], "Data.db") + "Checksums.db"); err != nil {
			t.Fatal(err)
		}
		r.restart(donor)
		r.RunFor(30 * time.Second)
		r.wantsAdvice(r.mustCtl(donor, "listsnapshots"), "scrub-")
		releaseHolds(joiners)
		r.awaitStable(5 * time.Minute)
		r.restart(joiners[0]) // waits for its client port
		r.awaitHealed(r.nodes...)
		r.wantsKeys("ks.t", helenus.All, purgedKept)
	})
}

// An abort beside a dead node first copies the joiners' data back. A bad block there must not stop it.
func TestAbortBesideBadBlock(t *testing.T) {
	testenv.Slow(t)
	withPurgedTombstones(t, Layout{Nodes: 3}, func(r *testCluster, _ map[*Node]string) {
		first, dead := r.nodes[0], r.nodes[2]
		joiners, _ := r.expand(2)
		damaged := joiners[0]
		damaged.Hold()
		r.RunFor(10 * time.Second)
		for _, name := range everyFile(t, damaged.Disk(), "/data/ks") {
			if strings.Contains(name, "/t-") && strings.HasSuffix(name, "-Data.db") {
				r.flipBitAt(damaged, name, 0.5)
			}
		}
		r.failingCtl(damaged, "verify ks t")
		r.die(dead)
		r.mustCtl(first, "movement abort")
		releaseHolds(joiners)
		r.restart(dead)
		r.mustCtl(first, "bootstrap resume")
		r.awaitHealed(r.nodes...)
		r.wantsKeys("ks.t", helenus.All, purgedKept)
	})
}

// A dead node and a bad block leave one intact copy. Using the damaged one too would bring deleted rows back.
func TestReplacementBesideBadBlock(t *testing.T) {
	withPurgedTombstones(t, Layout{Nodes: 3}, func(r *testCluster, tombstones map[*Node]string) {
		intact, damaged := r.nodes[0], r.nodes[1]
		r.flipBitAt(damaged, tombstones[damaged], 0)
		dead := r.nodes[2]
		r.loseAll(dead)
		fresh := r.replace(dead, false)
		r.RunFor(time.Minute)
		status := r.mustCtl(intact, "movement")
		r.wantsAdvice(status, "ks.t", damaged.options.Address+" has lost data")
		r.wantsAdvice(damaged.Log(), "a partition is unreadable")
		if advice := r.failingCtl(damaged, "recover"); strings.Contains(advice, "--accept-loss") {
			r.Errorf("the advice brings deleted rows back: %s", advice)
		}
		remedy := regexp.MustCompile(`may lack writes: ctl ([\w -]+)`).FindStringSubmatch(status)
		if remedy == nil {
			t.Fatalf("no remedy in:\n%s", status)
		}
		r.mustCtl(intact, remedy[1])
		r.awaitStable(5 * time.Minute)
		r.restart(fresh) // waits for its client port
		r.awaitHealed(damaged)
		r.mustCtl(intact, "repair ks t -full")
		r.wantsKeys("ks.t", helenus.All, purgedKept)
	})
}

// Bad blocks that do not heal keep only their own ranges from being repaired.
func TestRepairBesideBadBlocks(t *testing.T) {
	layout := Layout{Nodes: 3, Settings: withSettings(noHealing, "num_tokens", "4")}
	inCluster(t, 1, layout, func(r *testCluster) {
		first, victim := r.nodes[0], r.nodes[2]
		r.mustCtl(first, "repair pause")
		r.define("CREATE TABLE ks.t (k text PRIMARY KEY, v int)")
		r.must(first, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('a', 1) IF NOT EXISTS")
		r.insertKeys("ks.t", 1)
		r.flipBitAt(victim, dataFile(r.flushedFiles(victim, "t")), 0)
		r.mustCtl(victim, "flush system paxos")
		r.flipBitAt(victim, dataFile(slices.DeleteFunc(everyFile(t, victim.Disk(), "/data/system"),
			func(name string) bool { return !strings.Contains(name, "/paxos-") })), 0)
		r.stop(victim)
		r.restart(victim)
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
		r.wantsAdvice(r.failingCtl(first, "repair ks -full"), "only the available ranges", "has lost data of ks.t")
		r.RunFor(15 * time.Second)
		if inR, inT := unrepaired("r", began), unrepaired("t", began); inR != 0 || inT != 1 {
			r.Errorf("after ctl repair, %d ranges of ks.r and %d of ks.t are unrepaired", inR, inT)
		}

		r.jumpTo(6 * day)
		began = first.Now()
		r.mustCtl(first, "repair resume")
		if !r.RunUntil(
			15*time.Minute,
			func() bool { return unrepaired("r", began) == 0 && unrepaired("t", began) <= 2 },
		) {
			r.Errorf("automatic repair lags: %s", r.mustCtl(first, "repair status"))
		}
		r.mustCtl(victim, "recover ks --lose-writes")
		r.wantsAdvice(r.failingCtl(victim, "recover"), "must be replaced")
		r.mustCtl(victim, "recover --accept-loss system")
	})
}

// A node that is 85% full loses one of its two disks. One command recovers it, although the node restarts meanwhile.
func TestLostDiskOnFullNode(t *testing.T) {
	testenv.NeedLong(t)
	const rows = 1600 // with fewer, the 10 KiB of metadata in each SSTable would fill the disk
	layout := Layout{Nodes: 3, Thresholds: platform.Thresholds{StreamUnitBytes: 1 << 20},
		Settings: map[string]string{"num_tokens": "2", "data_file_directories": "/data,/data2"}}
	layout.Thresholds.Store.ShardBytes = 256 << 10
	inCluster(t, 1, layout, func(r *testCluster) {
		r.mustCtl(r.nodes[0], "repair pause")
		r.fillLarge(3, rows)
		// The shards are tiny, so the index summary and the chunks, of which each cut wastes one, are scaled down too.
		r.define("ALTER TABLE large.t WITH min_index_interval = 2 AND " +
			"compression = {'class': 'LZ4Compressor', 'chunk_length_in_kb': 4}")
		sources, victim := r.nodes[:2:2], r.nodes[2]
		r.mustCtl(victim, "flush large")
		r.mustCtl(victim, "compact large")
		// The lost disk has a wide SSTable, so all ranges are affected. Most of the data survives, and is in the way.
		r.stop(victim)
		r.emptySecondDisk(victim)
		r.set(victim, "memtable_heap_space", "128KiB")
		r.restart(victim)
		for k := 0; len(everyFile(t, victim.Disk(), "/data2/large")) == 0; k++ {
			for i := range 40 {
				r.must(victim, helenus.All, fmt.Sprintf("DELETE FROM large.t WHERE k = %d", rows+40*k+i))
			}
			r.mustCtl(victim, "flush large")
		}
		for _, n := range sources {
			r.mustCtl(n, "flush large")
			r.mustCtl(n, "compact large")
		}
		needed := r.tableAt(victim, "large", "t").LiveBytes
		victim.disk.SetCapacity(victim.usedBytes() * 100 / 85)
		r.stop(victim)
		r.removeFiles(victim, "/data2")
		r.startWithoutDirectory(victim)

		sent := func() int64 { return sources[0].host.SentBytes() + sources[1].host.SentBytes() }
		before := sent()
		job := admin[report.Job](r, victim, "/recover", `{"lose_writes": true}`)
		slicesDone := func() int { return strings.Count(victim.Log(), "fetched lost data again") }
		if !r.RunUntil(time.Minute, func() bool { return slicesDone() >= 3 }) || !r.hasLoss(victim) {
			t.Fatalf("the recovery is not in its fourth slice:\n%s", tail(victim.Log()))
		}
		r.kill(victim)
		r.restart(victim)
		r.awaitJob(victim, job, "")
		fetched, kept := sent()-before, r.tableAt(victim, "large", "t").LiveBytes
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
		r.wantsOwnRows(victim, "large.t", rows)
	})
}

// emptySecondDisk moves the SSTables of the keyspace large on a stopped node to its first data directory.
func (r *testCluster) emptySecondDisk(n *Node) {
	for _, name := range everyFile(r.t.(*testing.T), n.Disk(), "/data2/large") {
		if err := n.Disk().Rename(name, strings.Replace(name, "/data2", "/data", 1)); err != nil {
			r.t.Fatal(err)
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
			layout := Layout{Nodes: 3, Settings: withSettings(roomyLog, "hinted_handoff_enabled", "false")}
			inCluster(t, 1, layout, func(r *testCluster) {
				behind, failing := r.nodes[0], r.nodes[1]
				dead := r.nodes[2]
				r.mustCtl(behind, "repair pause")
				r.define("CREATE TABLE ks.t (k text PRIMARY KEY, v int)")
				r.insertKeys("ks.t", 20)
				r.stop(behind)
				for i := range 20 {
					r.must(dead, helenus.Quorum, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES ('late%d', 1)", i))
				}
				r.restart(behind)
				r.mustCtl(failing, "flush ks t")
				r.loseAll(dead)

				failing.FailReads(AllSSTables)
				r.failingCtl(failing, "verify ks t")
				fresh := r.replace(dead, false)
				r.RunFor(convicted + lasts)
				r.wantsAdvice(r.failingCtl(failing, "recover"), "have I/O errors")
				var problems string
				for _, f := range admin[report.Diagnosis](r, failing, "/doctor", "").Findings {
					problems += f.Problem + "\n"
				}
				isCalledDamage := strings.Contains(problems, "corrupt") || strings.Contains(problems, "lost")
				if isLasting := lasts > store.IOErrorWait; isCalledDamage != isLasting {
					r.Errorf("after I/O errors for %v, the doctor reports: %s", lasts, problems)
				}
				if status := r.mustCtl(behind, "movement"); lasts < time.Minute && strings.Contains(status, "--lose") {
					r.Errorf("the advice would lose writes: %s", status)
				}

				failing.RestoreReads()
				r.awaitStable(5 * time.Minute)
				r.restart(fresh) // waits for its client port
				r.awaitHealed(failing)
				r.stop(failing)
				r.wants(fresh, helenus.Quorum, "SELECT count(*) FROM ks.t", "40")
			})
		})
	}
}

// A command that cannot begin its refetch leaves the table waiting for its volume.
func TestFailedRecoveryStillAwaitsMount(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: roomyLog}, func(r *testCluster) {
		victim, down := r.nodes[1], r.nodes[2]
		r.define("CREATE TABLE ks.t (k text PRIMARY KEY, v int)")
		r.insertKeys("ks.t", 5)
		r.loseSSTables(victim, "t")
		r.stop(down)

		r.wantsAdvice(r.failingCtl(victim, "recover --lose-writes"), "run the command again")
		if _, err := r.query(victim, helenus.Quorum, "INSERT INTO ks.t (k, v) VALUES ('k0', 1)"); err == nil {
			r.Errorf("the node has accepted a write that it would flush into the empty directory")
		}

		r.restart(down)
		r.mustCtl(victim, "recover --lose-writes")
		r.insertKeys("ks.t", 6)
		r.wantsOwnRows(victim, "ks.t", 6)
	})
}

// I/O errors that last are healed like a bad block, but not before.
func TestLastingIOErrorsHeal(t *testing.T) {
	testenv.Slow(t)
	withPurgedTombstones(t, Layout{Nodes: 3}, func(r *testCluster, tombstones map[*Node]string) {
		victim := r.nodes[0]
		victim.FailReads(tombstones[victim])
		r.failingCtl(victim, "verify ks t")
		r.RunFor(store.IOErrorWait - 10*time.Second)
		if !r.hasLoss(victim) {
			t.Fatal("the node has healed before the errors could pass")
		}

		r.awaitHealed(victim)
		r.wantsOwnRows(victim, "ks.t", purgedKept)
	})
}

// A row that is deleted while its SSTable is absent stays deleted, although all nodes would like to purge it.
func TestRowDeletedWhileItsSSTableIsAbsent(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 3, Settings: roomyLog}, func(r *testCluster) {
		first, victim := r.nodes[0], r.nodes[2]
		r.define("CREATE TABLE ks.t (k text PRIMARY KEY, v int) WITH gc_grace_seconds = 60 AND " +
			"tombstone_gc = {'mode': 'timeout'} AND" + manualCompaction)
		r.insertKeys("ks.t", 20)
		r.flushedFiles(victim, "t")
		files := r.liveFiles(victim, "t")
		r.must(first, helenus.All, "INSERT INTO ks.t (k, v) VALUES ('other', 1)")
		r.flushedFiles(victim, "t")

		r.stop(victim)
		r.removeFiles(victim, slices.Sorted(maps.Keys(files))...)
		r.restart(victim)
		for i := range 10 {
			r.must(first, helenus.All, fmt.Sprintf("DELETE FROM ks.t WHERE k = 'k%d'", i))
		}
		r.jumpTo(3 * time.Hour)
		r.failingCtl(first, "repair ks t")
		for _, n := range r.nodes {
			r.mustCtl(n, "compact ks t")
		}

		r.putFiles(victim, files)
		r.awaitHealed(victim)
		r.wantsOwnRows(victim, "ks.t", 11)
		r.mustCtl(first, "repair ks t -full")
		r.wantsKeys("ks.t", helenus.All, 11)
	})
}
