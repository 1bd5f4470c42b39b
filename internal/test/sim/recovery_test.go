package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/recovery/offline"
	"helenus/internal/test/testenv"
)

// The tests in this file make a node lose data, and then do what its messages advise; see docs/design/recovery.md.

// flushedFiles flushes a table on a node, and returns the new files.
func (r *testCluster) flushedFiles(n *Node, table string) []string {
	before := r.liveFiles(n, table)
	r.mustCtl(n, "flush ks "+table)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.liveFiles(n, table))),
		func(name string) bool { return before[name] != nil })
}

// startWithoutDirectory starts a node that lacks a directory, as its error advises.
func (r *testCluster) startWithoutDirectory(n *Node) {
	r.wantsRemedy(r.startFails(n))
	r.wantsAdvice(r.followAdvice(n, offline.KeepData), "ctl recover")
	r.restart(n)
}

// wantsOwnRows checks the rows of a table that a node has, with the other nodes cut off.
func (r *testCluster) wantsOwnRows(n *Node, table string, want int) {
	r.cutOff(n, true)
	r.RunFor(convicted)
	if got := r.count(n, helenus.One, "SELECT k FROM "+table); got != want {
		r.Errorf("%s has %d rows in %s, want %d", n.name, got, table, want)
	}
	r.cutOff(n, false)
	r.RunFor(convicted)
}

const manualCompaction = " compaction = {'class': 'SizeTieredCompactionStrategy', 'enabled': false}"

// One replica loses tombstones that the others have purged. Whatever merges its rows with theirs brings them back.
func TestLostTombstonesDoNotBringRowsBack(t *testing.T) {
	const rows, kept = 12, 4
	flip := func(r *testCluster, n *Node, tombstones []string) {
		n.Tamper()
		i := slices.IndexFunc(tombstones, func(name string) bool { return strings.HasSuffix(name, "Data.db") })
		corrupt(r.t.(*testing.T), n.Disk(), tombstones[i], "flipped", r.Rand())
	}
	for name, damage := range map[string]func(r *testCluster, n *Node, tombstones []string){
		"deleted": func(r *testCluster, n *Node, tombstones []string) {
			r.stop(n)
			r.removeFiles(n, tombstones...)
			r.restart(n)
		},
		"corrupt": func(r *testCluster, n *Node, tombstones []string) {
			r.stop(n)
			flip(r, n, tombstones)
			r.restart(n)
		},
		"scrubbed": func(r *testCluster, n *Node, tombstones []string) {
			flip(r, n, tombstones)
			r.wantsAdvice(r.mustCtl(n, "scrub ks t"), "partitions lost", "ctl recover")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 1, Layout{Nodes: 3, Settings: noHealing}, func(r *testCluster) {
				r.define(
					"CREATE TABLE ks.t (k text PRIMARY KEY, v int) WITH gc_grace_seconds = 60 AND" + manualCompaction,
				)
				first, victim := r.nodes[0], r.nodes[2]
				r.insertKeys("ks.t", rows)
				r.mustCtl(first, "repair ks t")
				r.mustCtl(victim, "flush ks t")
				for i := kept; i < rows; i++ {
					r.must(first, helenus.All, fmt.Sprintf("DELETE FROM ks.t WHERE k = 'k%d'", i))
				}
				tombstones := r.flushedFiles(victim, "t")
				r.jumpTo(3 * time.Hour)
				r.mustCtl(first, "repair ks t")
				r.RunFor(15 * time.Second)

				damage(r, victim, tombstones)
				if got := r.count(victim, helenus.One, "SELECT k FROM ks.t"); got != kept {
					r.Errorf("the damaged node finds %d rows at ONE, want %d", got, kept)
				}
				r.wantsKeys("ks.t", helenus.Quorum, kept)
				r.failingCtl(first, "repair ks t -full")
				r.adminContains(first, "/status", "", "trouble")
				r.wantsAdvice(r.failingCtl(victim, "recover"), "ks.t", "ctl recover --lose-writes")
				r.wantsAdvice(r.mustCtl(victim, "recover --lose-writes"), "Fetched again: ks.t")
				r.wantsAdvice(r.mustCtl(victim, "listsnapshots"), "recovered-")
				r.wantsOwnRows(victim, "ks.t", kept)
				r.mustCtl(first, "repair ks t -full")
				r.wantsKeys("ks.t", helenus.All, kept)
			})
		})
	}
}

func TestLostCounterShardsAreNotReset(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
		r.define("CREATE TABLE ks.c (k text PRIMARY KEY, n counter)")
		victim := r.nodes[2]
		increment := func() { r.must(victim, helenus.Quorum, "UPDATE ks.c SET n = n + 1 WHERE k = 'a'") }
		for range 3 {
			increment()
		}
		r.loseSSTables(victim, "c")
		increment() // another replica leads it
		r.wantsAdvice(r.failingCtl(victim, "snapshot ks"), "lost data of ks.c", "ctl recover")
		r.mustCtl(victim, "recover --lose-writes")
		r.mustCtl(victim, "snapshot ks")
		r.RunFor(5 * time.Second)
		increment()
		r.wants(victim, helenus.All, "SELECT n FROM ks.c", "5")
	})
}

func TestRecoveryOfTableWithViewAndIndex(t *testing.T) {
	layout := Layout{Nodes: 3, Settings: map[string]string{"materialized_views_enabled": "true"}}
	inCluster(t, 1, layout, func(r *testCluster) {
		const rows = 8
		r.define("CREATE TABLE ks.t (k text PRIMARY KEY, v int)", "CREATE INDEX ON ks.t (v)",
			"CREATE MATERIALIZED VIEW ks.byv AS SELECT * FROM ks.t WHERE k IS NOT NULL AND v IS NOT NULL "+
				"PRIMARY KEY (v, k)")
		victim := r.nodes[2]
		r.insertKeys("ks.t", rows)
		r.loseSSTables(victim, "t", "byv")
		r.must(victim, helenus.Quorum, "DELETE FROM ks.t WHERE k = 'k0'")
		r.mustCtl(victim, "recover --lose-writes")
		for _, table := range []string{"ks.t", "ks.byv", "ks.t WHERE v = 1"} {
			r.wantsOwnRows(victim, table, rows-1)
		}
	})
}

// With more nodes than replicas, a scan merges ranges until they have no spare replica in common.
func TestScanAvoidsReplicaWithLoss(t *testing.T) { testReadsAvoidReplicaWithLoss(t, Layout{Nodes: 5}) }

// Each node replicates all ranges, and first tries to serve a read at ONE alone.
func TestLocalReadAvoidsLoss(t *testing.T) { testReadsAvoidReplicaWithLoss(t, Layout{Nodes: 3}) }

func testReadsAvoidReplicaWithLoss(t *testing.T, layout Layout) {
	inCluster(t, 1, layout, func(r *testCluster) {
		const rows = 40
		r.define("CREATE TABLE ks.t (k text PRIMARY KEY, v int)")
		r.insertKeys("ks.t", rows)
		r.loseSSTables(r.nodes[2], "t")
		for _, n := range r.nodes {
			for _, level := range []helenus.Consistency{helenus.One, helenus.Quorum} {
				if got := r.count(n, level, "SELECT k FROM ks.t"); got != rows {
					r.Errorf("%s finds %d rows at %s, want %d", n.name, got, level, rows)
				}
				r.wants(n, level, "SELECT v FROM ks.t WHERE k = 'k0'", "1")
			}
		}
		r.mustCtl(r.nodes[2], "recover --lose-writes")
	})
}

var noHealing = map[string]string{"auto_heal": "false"}

var noHints = map[string]string{"hinted_handoff_enabled": "false"}

// A write reaches the recovering node before it sets its data apart, and the other replica of its quorum after that
// has streamed.
func TestRecoveryKeepsWriteInFlight(t *testing.T) {
	inCluster(
		t,
		1,
		Layout{Nodes: 4, Settings: withSettings(noHints, "write_request_timeout", "10s")},
		func(r *testCluster) {
			victim, slow := r.nodes[0], r.nodes[1]
			coordinator := r.nodes[3]
			key := r.keysOf(1, r.nodes[:3]...)[0]
			insert := fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', %%d)", key)

			// One SSTable must remain. A table without any refuses writes, as if its volume were not mounted.
			r.must(coordinator, helenus.All, fmt.Sprintf(insert, 0))
			r.flushedFiles(victim, "r")
			r.must(coordinator, helenus.All, fmt.Sprintf(insert, 1))
			r.loseSSTables(victim, "r")
			r.RunFor(convicted)

			r.net.Cut(coordinator.host, r.nodes[2].host, true)
			r.net.SetLink(coordinator.host, slow.host, &Link{Delay: 600 * time.Millisecond})
			written := make(chan error, 1)
			r.Go("writer", func(a *Actor) {
				_, err := r.queryAs(a, coordinator, helenus.Quorum, fmt.Sprintf(insert, 2))
				written <- err
			})
			r.RunFor(100 * time.Millisecond)
			r.mustCtl(victim, "recover --lose-writes")
			r.RunUntil(time.Minute, func() bool { return len(written) > 0 })
			if err := <-written; err != nil {
				t.Fatal(err)
			}
			r.die(slow, coordinator)
			r.wants(victim, helenus.Quorum, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key), "2")
			r.restart(slow, coordinator) // first, because Heal would start them too, in the same instant
			r.Heal(r.nodes)
		},
	)
}

// A decided round was applied on the recovering node alone. One other replica has accepted it.
func TestRecoveryKeepsDecidedRound(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: noHints}, func(r *testCluster) {
		victim, acceptor := r.nodes[0], r.nodes[1]
		r.must(victim, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
		r.net.Cut(victim.host, r.nodes[2].host, true)
		r.net.SetLink(victim.host, acceptor.host, &Link{Delay: 100 * time.Millisecond})
		r.must(victim, helenus.One, "UPDATE ks.r SET v = 2 WHERE k = 'a' IF v = 1")
		r.cutOff(victim, true)
		for _, n := range r.nodes[1:] {
			r.net.Break(victim.host, n.host)
		}
		flushed := r.flushedFiles(victim, "r")
		r.die(victim)
		r.Heal(r.nodes[1:])
		r.cutOff(victim, false)
		r.wants(acceptor, helenus.One, "SELECT v FROM ks.r WHERE k = 'a'", "1")
		r.removeFiles(victim, flushed...)
		r.restart(victim)
		r.mustCtl(victim, "recover --lose-writes")
		r.die(acceptor)
		// Later rounds rely on a replica to have the rows of a round that it reports as applied.
		r.wants(victim, helenus.One, "SELECT v FROM ks.r WHERE k = 'a'", "2")
		r.wants(victim, helenus.Serial, "SELECT v FROM ks.r WHERE k = 'a'", "2")
		r.restart(acceptor)
	})
}

func TestRecoveryNeedsIntactSources(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
		const rows = 8
		first, second := r.nodes[1], r.nodes[2]
		r.insertKeys("ks.r", rows)
		r.loseSSTables(first, "r")
		r.loseSSTables(second, "r")
		r.wantsAdvice(r.failingCtl(first, "recover --lose-writes"),
			"ks.r: "+second.options.Address+" has lost data", "--accept-loss KEYSPACE")
		r.failingCtl(second, "recover --accept-loss") // the table has other replicas
		r.mustCtl(second, "recover --accept-loss ks")
		r.mustCtl(first, "recover --lose-writes")
		r.wantsOwnRows(first, "ks.r", rows)
	})
}

func TestLostPaxosStateNeedsReplacement(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
		victim := r.nodes[2]
		r.must(victim, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('a', 1) IF NOT EXISTS")
		r.mustCtl(victim, "flush system paxos")
		r.stop(victim)
		r.removeFiles(victim, slices.DeleteFunc(everyFile(t, victim.Disk(), "/data/system"),
			func(name string) bool { return !strings.Contains(name, "/paxos-") })...)
		r.restart(victim)
		r.must(victim, helenus.Quorum, "UPDATE ks.r SET v = 2 WHERE k = 'a' IF v = 1")
		message := r.failingCtl(victim, "recover --lose-writes --accept-loss")
		r.wantsAdvice(message, "helenus-agent recover --rejoin")
		r.stop(victim)
		r.rejoin(victim)
		r.wants(r.nodes[0], helenus.Serial, "SELECT v FROM ks.r WHERE k = 'a'", "2")
	})
}

// A node that has lost commit log records must not make up a quorum with a replica that never had them.
func TestLostCommitLogEndsWithRepair(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: noHints}, func(r *testCluster) {
		holder, absent := r.nodes[0], r.nodes[1]
		victim := r.nodes[2]
		const read = "SELECT v FROM ks.r WHERE k = 'a'"
		r.die(absent)
		r.must(holder, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
		r.die(holder, victim)
		r.removeFiles(victim, victim.cfg.CommitLogDirectory)
		r.Restart(absent)
		r.startWithoutDirectory(victim)
		for range 2 { // the loss outlasts a restart
			r.RunFor(convicted)
			for _, level := range []helenus.Consistency{helenus.Quorum, helenus.Serial} {
				if got, err := r.query(victim, level, read); err == nil {
					t.Fatalf("a read at %s returns %q", level, got)
				}
			}
			r.die(victim)
			r.restart(victim)
		}
		r.wantsAdvice(r.failingCtl(victim, "recover"), "recent writes to ks.r", "ctl repair")
		r.restart(holder)
		r.RunFor(convicted)
		r.mustCtl(victim, "repair ks")
		r.RunFor(15 * time.Second)
		r.mustCtl(victim, "recover")
		r.wantsOwnRows(victim, "ks.r", 1)
	})
}

// A repair waits for the dead replica, and its replacement for the stale one.
func TestStaleReplicaBesideDeadOne(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
		const rows = 8
		dead, victim := r.nodes[1], r.nodes[2]
		r.insertKeys("ks.r", rows)
		r.lose(dead)
		r.loseCommitLog(victim)
		r.RunFor(convicted)
		r.wantsAdvice(r.failingCtl(victim, "recover"), "is down", "replace it", "ctl recover --accept-loss ks")
		fresh := r.replace(dead, false)
		r.RunFor(time.Minute)
		if victim.State().Movement == nil {
			t.Fatal("the replacement does not wait for the stale replica")
		}
		r.wantsAdvice(r.failingCtl(victim, "recover"), "ctl recover --accept-loss ks")
		r.mustCtl(victim, "recover --accept-loss ks")
		r.awaitStable(15 * time.Minute)
		r.restart(fresh) // waits for its client port
		r.wantsOwnRows(fresh, "ks.r", rows)
		r.wantsKeys("ks.r", helenus.Quorum, rows)
	})
}

// loseCommitLog restarts a node without its commit log.
func (r *testCluster) loseCommitLog(n *Node) {
	r.kill(n)
	r.removeFiles(n, n.cfg.CommitLogDirectory)
	r.startWithoutDirectory(n)
}

// repairAfterLoss runs the repair that ends the loss of a node's recent writes.
func (r *testCluster) repairAfterLoss(n *Node) {
	r.RunFor(15 * time.Second)
	r.mustCtl(n, "repair ks")
	r.RunFor(15 * time.Second)
	r.mustCtl(n, "recover")
}

// leaveRoundOpen acknowledges a lightweight transaction that sets v to 2. The first two nodes have accepted it, and
// only the first has applied it.
func (r *testCluster) leaveRoundOpen() {
	first := r.nodes[0]
	r.net.Cut(first.host, r.nodes[2].host, true)
	r.net.SetLink(first.host, r.nodes[1].host, &Link{Delay: 100 * time.Millisecond})
	r.must(first, helenus.One, "UPDATE ks.r SET v = 2 WHERE k = 'a' IF v = 1")
	r.cutOff(first, true)
	for _, n := range r.nodes[1:] {
		r.net.Break(first.host, n.host)
	}
	r.die(first)
	r.Heal(r.nodes[1:])
	r.cutOff(first, false)
	r.restart(first)
}

// The repair that ends the loss needs the votes of all replicas to finish a round.
func TestRepairFinishesRoundsWithStaleReplica(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: noHints}, func(r *testCluster) {
		victim := r.nodes[0]
		r.must(victim, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
		r.leaveRoundOpen()
		r.loseCommitLog(victim)
		r.repairAfterLoss(victim)
		r.wants(victim, helenus.All, "SELECT v FROM ks.r WHERE k = 'a'", "2")
	})
}

// A node whose system.paxos has gone back to a snapshot has forgotten a round that it accepted, for a key that is far
// from those in the snapshot.
func TestRestoredPaxosStateIsALoss(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: noHints}, func(r *testCluster) {
		first, victim := r.nodes[0], r.nodes[1]
		const read = "SELECT v FROM ks.r WHERE k = 'a'"
		r.must(first, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
		r.must(first, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('z', 1) IF NOT EXISTS")
		r.mustCtl(victim, "snapshot -t old")
		r.leaveRoundOpen()
		r.die(first)
		r.mustCtl(victim, "flush system paxos")
		r.mustCtl(victim, "compact system paxos")
		r.mustCtl(victim, "drain")
		r.stop(victim)
		restoreOffline(t, victim, "old", "paxos")
		r.restart(victim)
		r.RunFor(convicted)
		if got, err := r.query(victim, helenus.Serial, read); err == nil {
			t.Fatalf("a read at SERIAL returns %q", got)
		}
		r.wantsAdvice(r.failingCtl(victim, "recover"), "must be replaced", "ctl recover --accept-loss system")
		r.mustCtl(victim, "recover --accept-loss system")
		r.restart(first)
		r.wants(victim, helenus.All, read, "2")
		r.wants(victim, helenus.Serial, read, "2")
	})
}

// A replica loses tombstones with its commit log after a repair has compared it, and before that has it flush them.
func TestRepairReleasesNoTombstonesThatWereLost(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: roomyLog}, func(r *testCluster) {
		r.define("CREATE TABLE ks.t (k text PRIMARY KEY, v int) WITH gc_grace_seconds = 60 AND" + manualCompaction)
		first, victim := r.nodes[0], r.nodes[2]
		r.insertKeys("ks.t", 2)
		r.mustCtl(first, "repair ks t")
		r.RunFor(15 * time.Second)
		r.mustCtl(victim, "flush ks t")
		r.must(first, helenus.All, "DELETE FROM ks.t WHERE k = 'k1'")
		r.jumpTo(3 * time.Hour)
		r.mustCtl(first, "repair ks t")
		r.loseCommitLog(victim)
		r.repairAfterLoss(victim)
		r.wantsKeys("ks.t", helenus.All, 1)
	})
}

func TestLostDirectory(t *testing.T) {
	const rows = 12
	// stopped runs a test on a node that is down, and has SSTables in two data directories.
	stopped := func(name string, nodes int, test func(r *testCluster, n *Node)) {
		t.Run(name, func(t *testing.T) {
			twoDirs := map[string]string{"data_file_directories": "/data,/data2"}
			inCluster(t, 1, Layout{Nodes: nodes, Settings: twoDirs}, func(r *testCluster) {
				n := r.nodes[nodes-1]
				for _, count := range []int{rows, 1} {
					r.insertKeys("ks.r", count)
					r.mustCtl(n, "flush ks r")
				}
				r.stop(n)
				test(r, n)
			})
		})
	}
	stopped("data", 3, func(r *testCluster, n *Node) {
		r.removeFiles(n, "/data2")
		r.startWithoutDirectory(n)
		r.wantsKeys("ks.r", helenus.Quorum, rows)
		r.mustCtl(n, "recover --lose-writes")
		r.wantsOwnRows(n, "ks.r", rows)
	})
	stopped("only replica", 1, func(r *testCluster, n *Node) {
		r.removeFiles(n, "/data2")
		r.startWithoutDirectory(n)
		r.wantsAdvice(r.failingCtl(n, "recover --lose-writes"), "no other replica", "ctl recover --accept-loss")
		r.mustCtl(n, "recover --accept-loss")
		r.wants(n, helenus.One, "SELECT v FROM ks.r WHERE k = 'k0'", "1") // it is in both directories
	})
	stopped("moved", 1, func(r *testCluster, n *Node) {
		for _, name := range everyFile(r.t.(*testing.T), n.Disk(), "/data2/ks") {
			if err := n.Disk().Rename(name, strings.Replace(name, "/data2", "/data", 1)); err != nil {
				r.t.Fatal(err)
			}
		}
		r.set(n, "data_file_directories", "/data")
		r.startWithoutDirectory(n)
		r.wantsKeys("ks.r", helenus.One, rows)
	})
	stopped("commit log", 1, func(r *testCluster, n *Node) {
		r.removeFiles(n, n.cfg.CommitLogDirectory)
		r.startWithoutDirectory(n)
		r.RunFor(time.Minute)
		r.mustCtl(n, "repair ks") // it has nothing to compare with
		r.RunFor(15 * time.Second)
		r.wantsAdvice(r.failingCtl(n, "recover"), "ctl recover --accept-loss")
		r.mustCtl(n, "recover --accept-loss")
		r.wantsKeys("ks.r", helenus.One, rows)
	})
}

// An old SSTable that is copied in has rows that were deleted since.
func TestCopiedSSTableIsNotLoaded(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 1, Replicas: 1}, func(r *testCluster) {
		r.define("CREATE TABLE ks.t (k text PRIMARY KEY, v int) WITH gc_grace_seconds = 0")
		n := r.nodes[0]
		r.insertKeys("ks.t", 1)
		r.mustCtl(n, "flush ks t")
		old := r.liveFiles(n, "t")
		r.must(n, helenus.One, "DELETE FROM ks.t WHERE k = 'k0'")
		r.RunFor(2 * time.Second)
		r.mustCtl(n, "flush ks t")
		r.mustCtl(n, "compact ks t")
		r.stop(n)
		r.putFiles(n, old)
		r.restart(n)
		r.wantsKeys("ks.t", helenus.One, 0)
		r.wantsAdvice(n.Log(), "ignoring an SSTable", "see ctl status")
		r.wantsAdvice(r.mustCtl(n, "status"), "remove them", "ctl refresh", "ks.t")
	})
}

// A fourth replica needs two of the three others as its sources.
func TestMovementAvoidsSourceWithLostPaxosState(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 4}, func(r *testCluster) {
		victim := r.nodes[3]
		const keys = 8
		for k := range keys {
			r.must(victim, helenus.All, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1) IF NOT EXISTS", k))
		}
		r.mustCtl(victim, "flush system paxos")
		r.stop(victim)
		r.removeFiles(victim, slices.DeleteFunc(everyFile(t, victim.Disk(), "/data/system"),
			func(name string) bool { return !strings.Contains(name, "/paxos-") })...)
		r.restart(victim)
		r.replicate(map[helenus.Datacenter]int{"dc1": 4})

		// The victim receives rounds too, and stores none in its empty directory until the operator says so.
		r.RunFor(20 * time.Second)
		r.wantsAdvice(r.mustCtl(r.nodes[0], "movement"), "see ctl recover")
		r.wantsAdvice(r.failingCtl(victim, "recover"), "has no SSTable at all", "ctl recover --lose-writes")
		r.failingCtl(victim, "recover --lose-writes") // it must still be replaced
		r.awaitStable(time.Minute)
		r.wipeAndReplace(victim, victim.Agent().HostID().String())
		for k := range keys {
			r.wants(r.nodes[0], helenus.Serial, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%d'", k), "1")
		}
	})
}
