package operations

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// The tests in this file make a node lose data, and then do what its messages advise; see docs/design/recovery.md.

const manualCompaction = " compaction = {'class': 'SizeTieredCompactionStrategy', 'enabled': false}"

// One replica loses tombstones that the others have purged. Whatever merges its rows with theirs brings them back.
func TestLostTombstonesDoNotBringRowsBack(t *testing.T) {
	const rows, kept = 12, 4
	flip := func(r *harness.Cluster, n *sim.Node, tombstones []string) {
		n.Tamper()
		i := slices.IndexFunc(tombstones, func(name string) bool { return strings.HasSuffix(name, "Data.db") })
		harness.Corrupt(r.T.(*testing.T), n.Disk(), tombstones[i], "flipped", r.Rand())
	}
	for name, damage := range map[string]func(r *harness.Cluster, n *sim.Node, tombstones []string){
		"deleted": func(r *harness.Cluster, n *sim.Node, tombstones []string) {
			r.StopAndWait(n)
			r.RemoveFiles(n, tombstones...)
			r.RestartAndWait(n)
		},
		"corrupt": func(r *harness.Cluster, n *sim.Node, tombstones []string) {
			r.StopAndWait(n)
			flip(r, n, tombstones)
			r.RestartAndWait(n)
		},
		"scrubbed": func(r *harness.Cluster, n *sim.Node, tombstones []string) {
			flip(r, n, tombstones)
			r.WantAdvice(r.MustCtl(n, "scrub ks t"), "partitions lost", "ctl recover")
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.NoHealing}, func(r *harness.Cluster) {
				r.Define(
					"CREATE TABLE ks.t (k text PRIMARY KEY, v int) WITH gc_grace_seconds = 60 AND" + manualCompaction,
				)
				first, victim := r.Nodes[0], r.Nodes[2]
				r.InsertKeys("ks.t", rows)
				r.MustCtl(first, "repair ks t")
				r.MustCtl(victim, "flush ks t")
				for i := kept; i < rows; i++ {
					r.Must(first, helenus.All, fmt.Sprintf("DELETE FROM ks.t WHERE k = 'k%d'", i))
				}
				tombstones := r.FlushedFiles(victim, "t")
				r.JumpTo(3 * time.Hour)
				r.MustCtl(first, "repair ks t")
				r.RunFor(15 * time.Second)

				damage(r, victim, tombstones)
				if got := r.Count(victim, helenus.One, "SELECT k FROM ks.t"); got != kept {
					r.Errorf("the damaged node finds %d rows at ONE, want %d", got, kept)
				}
				r.WantKeys("ks.t", helenus.Quorum, kept)
				r.FailingCtl(first, "repair ks t -full")
				r.AdminContains(first, "/status", "", "trouble")
				r.WantAdvice(r.FailingCtl(victim, "recover"), "ks.t", "ctl recover --lose-writes")
				r.WantAdvice(r.MustCtl(victim, "recover --lose-writes"), "Fetched again: ks.t")
				r.WantAdvice(r.MustCtl(victim, "listsnapshots"), "recovered-")
				r.WantOwnRows(victim, "ks.t", kept)
				r.MustCtl(first, "repair ks t -full")
				r.WantKeys("ks.t", helenus.All, kept)
			})
		})
	}
}

func TestLostCounterShardsAreNotReset(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.c (k text PRIMARY KEY, n counter)")
		victim := r.Nodes[2]
		increment := func() { r.Must(victim, helenus.Quorum, "UPDATE ks.c SET n = n + 1 WHERE k = 'a'") }
		for range 3 {
			increment()
		}
		r.LoseSSTables(victim, "c")
		increment() // another replica leads it
		r.WantAdvice(r.FailingCtl(victim, "snapshot ks"), "lost data of ks.c", "ctl recover")
		r.MustCtl(victim, "recover --lose-writes")
		r.MustCtl(victim, "snapshot ks")
		r.RunFor(5 * time.Second)
		increment()
		r.Want(victim, helenus.All, "SELECT n FROM ks.c", "5")
	})
}

func TestRecoveryOfTableWithViewAndIndex(t *testing.T) {
	layout := sim.Layout{Nodes: 3, Settings: map[string]string{"materialized_views_enabled": "true"}}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		const rows = 8
		r.Define("CREATE TABLE ks.t (k text PRIMARY KEY, v int)", "CREATE INDEX ON ks.t (v)",
			"CREATE MATERIALIZED VIEW ks.byv AS SELECT * FROM ks.t WHERE k IS NOT NULL AND v IS NOT NULL "+
				"PRIMARY KEY (v, k)")
		victim := r.Nodes[2]
		r.InsertKeys("ks.t", rows)
		r.LoseSSTables(victim, "t", "byv")
		r.Must(victim, helenus.Quorum, "DELETE FROM ks.t WHERE k = 'k0'")
		r.MustCtl(victim, "recover --lose-writes")
		for _, table := range []string{"ks.t", "ks.byv", "ks.t WHERE v = 1"} {
			r.WantOwnRows(victim, table, rows-1)
		}
	})
}

// With more nodes than replicas, a scan merges ranges until they have no spare replica in common.
func TestScanAvoidsReplicaWithLoss(t *testing.T) {
	testReadsAvoidReplicaWithLoss(t, sim.Layout{Nodes: 5})
}

// Each node replicates all ranges, and first tries to serve a read at ONE alone.
func TestLocalReadAvoidsLoss(t *testing.T) { testReadsAvoidReplicaWithLoss(t, sim.Layout{Nodes: 3}) }

func testReadsAvoidReplicaWithLoss(t *testing.T, layout sim.Layout) {
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		const rows = 40
		r.Define("CREATE TABLE ks.t (k text PRIMARY KEY, v int)")
		r.InsertKeys("ks.t", rows)
		r.LoseSSTables(r.Nodes[2], "t")
		for _, n := range r.Nodes {
			for _, level := range []helenus.Consistency{helenus.One, helenus.Quorum} {
				if got := r.Count(n, level, "SELECT k FROM ks.t"); got != rows {
					r.Errorf("%s finds %d rows at %s, want %d", n.Name(), got, level, rows)
				}
				r.Want(n, level, "SELECT v FROM ks.t WHERE k = 'k0'", "1")
			}
		}
		r.MustCtl(r.Nodes[2], "recover --lose-writes")
	})
}

// A write reaches the recovering node before it sets its data apart, and the other replica of its quorum after that
// has streamed.
func TestRecoveryKeepsWriteInFlight(t *testing.T) {
	harness.Run(
		t,
		1,
		sim.Layout{Nodes: 4, Settings: sim.WithSettings(harness.NoHints, "write_request_timeout", "10s")},
		func(r *harness.Cluster) {
			victim, slow := r.Nodes[0], r.Nodes[1]
			coordinator := r.Nodes[3]
			key := r.KeysOf(1, r.Nodes[:3]...)[0]
			insert := fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', %%d)", key)

			// One SSTable must remain. A table without any refuses writes, as if its volume were not mounted.
			r.Must(coordinator, helenus.All, fmt.Sprintf(insert, 0))
			r.FlushedFiles(victim, "r")
			r.Must(coordinator, helenus.All, fmt.Sprintf(insert, 1))
			r.LoseSSTables(victim, "r")
			r.RunFor(harness.ConvictionTime)

			r.Network().Cut(coordinator.Host(), r.Nodes[2].Host(), true)
			r.Network().SetLink(coordinator.Host(), slow.Host(), &sim.Link{Delay: 600 * time.Millisecond})
			written := make(chan error, 1)
			r.Go("writer", func(a *sim.Actor) {
				_, err := r.QueryAs(a, coordinator, helenus.Quorum, fmt.Sprintf(insert, 2))
				written <- err
			})
			r.RunFor(100 * time.Millisecond)
			r.MustCtl(victim, "recover --lose-writes")
			r.RunUntil(time.Minute, func() bool { return len(written) > 0 })
			if err := <-written; err != nil {
				t.Fatal(err)
			}
			r.KillAndWait(slow, coordinator)
			r.Want(victim, helenus.Quorum, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key), "2")
			r.RestartAndWait(slow, coordinator) // first, because Heal would start them too, in the same instant
			r.Heal(r.Nodes)
		},
	)
}

// A decided round was applied on the recovering node alone. One other replica has accepted it.
func TestRecoveryKeepsDecidedRound(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.NoHints}, func(r *harness.Cluster) {
		victim, acceptor := r.Nodes[0], r.Nodes[1]
		r.Must(victim, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
		r.Network().Cut(victim.Host(), r.Nodes[2].Host(), true)
		r.Network().SetLink(victim.Host(), acceptor.Host(), &sim.Link{Delay: 100 * time.Millisecond})
		r.Must(victim, helenus.One, "UPDATE ks.r SET v = 2 WHERE k = 'a' IF v = 1")
		r.CutOff(victim, true)
		for _, n := range r.Nodes[1:] {
			r.Network().Break(victim.Host(), n.Host())
		}
		flushed := r.FlushedFiles(victim, "r")
		r.KillAndWait(victim)
		r.Heal(r.Nodes[1:])
		r.CutOff(victim, false)
		r.Want(acceptor, helenus.One, "SELECT v FROM ks.r WHERE k = 'a'", "1")
		r.RemoveFiles(victim, flushed...)
		r.RestartAndWait(victim)
		r.MustCtl(victim, "recover --lose-writes")
		r.KillAndWait(acceptor)
		// Later rounds rely on a replica to have the rows of a round that it reports as applied.
		r.Want(victim, helenus.One, "SELECT v FROM ks.r WHERE k = 'a'", "2")
		r.Want(victim, helenus.Serial, "SELECT v FROM ks.r WHERE k = 'a'", "2")
		r.RestartAndWait(acceptor)
	})
}

func TestRecoveryNeedsIntactSources(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		const rows = 8
		first, second := r.Nodes[1], r.Nodes[2]
		r.InsertKeys("ks.r", rows)
		r.LoseSSTables(first, "r")
		r.LoseSSTables(second, "r")
		r.WantAdvice(r.FailingCtl(first, "recover --lose-writes"),
			"ks.r: "+second.Options.Address+" has lost data", "--accept-loss KEYSPACE")
		r.FailingCtl(second, "recover --accept-loss") // the table has other replicas
		r.MustCtl(second, "recover --accept-loss ks")
		r.MustCtl(first, "recover --lose-writes")
		r.WantOwnRows(first, "ks.r", rows)
	})
}

func TestLostPaxosStateNeedsReplacement(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		victim := r.Nodes[2]
		r.Must(victim, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('a', 1) IF NOT EXISTS")
		r.MustCtl(victim, "flush system paxos")
		r.StopAndWait(victim)
		r.RemoveFiles(victim, slices.DeleteFunc(harness.EveryFile(t, victim.Disk(), "/data/system"),
			func(name string) bool { return !strings.Contains(name, "/paxos-") })...)
		r.RestartAndWait(victim)
		r.Must(victim, helenus.Quorum, "UPDATE ks.r SET v = 2 WHERE k = 'a' IF v = 1")
		message := r.FailingCtl(victim, "recover --lose-writes --accept-loss")
		r.WantAdvice(message, "helenus-agent recover --rejoin")
		r.StopAndWait(victim)
		rejoin(r, victim)
		r.Want(r.Nodes[0], helenus.Serial, "SELECT v FROM ks.r WHERE k = 'a'", "2")
	})
}

// A node that has lost commit log records must not make up a quorum with a replica that never had them.
func TestLostCommitLogEndsWithRepair(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.NoHints}, func(r *harness.Cluster) {
		holder, absent := r.Nodes[0], r.Nodes[1]
		victim := r.Nodes[2]
		const read = "SELECT v FROM ks.r WHERE k = 'a'"
		r.KillAndWait(absent)
		r.Must(holder, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
		r.KillAndWait(holder, victim)
		r.RemoveFiles(victim, victim.Config().CommitLogDirectory)
		r.Restart(absent)
		r.StartWithoutDirectory(victim)
		for range 2 { // the loss outlasts a restart
			r.RunFor(harness.ConvictionTime)
			for _, level := range []helenus.Consistency{helenus.Quorum, helenus.Serial} {
				if got, err := r.Query(victim, level, read); err == nil {
					t.Fatalf("a read at %s returns %q", level, got)
				}
			}
			r.KillAndWait(victim)
			r.RestartAndWait(victim)
		}
		r.WantAdvice(r.FailingCtl(victim, "recover"), "recent writes to ks.r", "ctl repair")
		r.RestartAndWait(holder)
		r.RunFor(harness.ConvictionTime)
		r.MustCtl(victim, "repair ks")
		r.RunFor(15 * time.Second)
		r.MustCtl(victim, "recover")
		r.WantOwnRows(victim, "ks.r", 1)
	})
}

// A repair waits for the dead replica, and its replacement for the stale one.
func TestStaleReplicaBesideDeadOne(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		const rows = 8
		dead, victim := r.Nodes[1], r.Nodes[2]
		r.InsertKeys("ks.r", rows)
		r.Lose(dead)
		r.LoseCommitLog(victim)
		r.RunFor(harness.ConvictionTime)
		r.WantAdvice(r.FailingCtl(victim, "recover"), "is down", "replace it", "ctl recover --accept-loss ks")
		fresh := r.Replace(dead, false)
		r.RunFor(time.Minute)
		if victim.State().Movement == nil {
			t.Fatal("the replacement does not wait for the stale replica")
		}
		r.WantAdvice(r.FailingCtl(victim, "recover"), "ctl recover --accept-loss ks")
		r.MustCtl(victim, "recover --accept-loss ks")
		r.AwaitStable(15 * time.Minute)
		r.RestartAndWait(fresh) // waits for its client port
		r.WantOwnRows(fresh, "ks.r", rows)
		r.WantKeys("ks.r", helenus.Quorum, rows)
	})
}

// leaveRoundOpen acknowledges a lightweight transaction that sets v to 2. The first two nodes have accepted it, and
// only the first has applied it.
func leaveRoundOpen(r *harness.Cluster) {
	first := r.Nodes[0]
	r.Network().Cut(first.Host(), r.Nodes[2].Host(), true)
	r.Network().SetLink(first.Host(), r.Nodes[1].Host(), &sim.Link{Delay: 100 * time.Millisecond})
	r.Must(first, helenus.One, "UPDATE ks.r SET v = 2 WHERE k = 'a' IF v = 1")
	r.CutOff(first, true)
	for _, n := range r.Nodes[1:] {
		r.Network().Break(first.Host(), n.Host())
	}
	r.KillAndWait(first)
	r.Heal(r.Nodes[1:])
	r.CutOff(first, false)
	r.RestartAndWait(first)
}

// The repair that ends the loss needs the votes of all replicas to finish a round.
func TestRepairFinishesRoundsWithStaleReplica(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.NoHints}, func(r *harness.Cluster) {
		victim := r.Nodes[0]
		r.Must(victim, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
		leaveRoundOpen(r)
		r.LoseCommitLog(victim)
		r.RepairAfterLoss(victim)
		r.Want(victim, helenus.All, "SELECT v FROM ks.r WHERE k = 'a'", "2")
	})
}

// A node whose system.paxos has gone back to a snapshot has forgotten a round that it accepted, for a key that is far
// from those in the snapshot.
func TestRestoredPaxosStateIsALoss(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.NoHints}, func(r *harness.Cluster) {
		first, victim := r.Nodes[0], r.Nodes[1]
		const read = "SELECT v FROM ks.r WHERE k = 'a'"
		r.Must(first, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
		r.Must(first, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('z', 1) IF NOT EXISTS")
		r.MustCtl(victim, "snapshot -t old")
		leaveRoundOpen(r)
		r.KillAndWait(first)
		r.MustCtl(victim, "flush system paxos")
		r.MustCtl(victim, "compact system paxos")
		r.MustCtl(victim, "drain")
		r.StopAndWait(victim)
		harness.RestoreOffline(t, victim, "old", "paxos")
		r.RestartAndWait(victim)
		r.RunFor(harness.ConvictionTime)
		if got, err := r.Query(victim, helenus.Serial, read); err == nil {
			t.Fatalf("a read at SERIAL returns %q", got)
		}
		r.WantAdvice(r.FailingCtl(victim, "recover"), "must be replaced", "ctl recover --accept-loss system")
		r.MustCtl(victim, "recover --accept-loss system")
		r.RestartAndWait(first)
		r.Want(victim, helenus.All, read, "2")
		r.Want(victim, helenus.Serial, read, "2")
	})
}

// A replica loses tombstones with its commit log after a repair has compared it, and before that has it flush them.
func TestRepairReleasesNoTombstonesThatWereLost(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k text PRIMARY KEY, v int) WITH gc_grace_seconds = 60 AND" + manualCompaction)
		first, victim := r.Nodes[0], r.Nodes[2]
		r.InsertKeys("ks.t", 2)
		r.MustCtl(first, "repair ks t")
		r.RunFor(15 * time.Second)
		r.MustCtl(victim, "flush ks t")
		r.Must(first, helenus.All, "DELETE FROM ks.t WHERE k = 'k1'")
		r.JumpTo(3 * time.Hour)
		r.MustCtl(first, "repair ks t")
		r.LoseCommitLog(victim)
		r.RepairAfterLoss(victim)
		r.WantKeys("ks.t", helenus.All, 1)
	})
}

func TestLostDirectory(t *testing.T) {
	const rows = 12
	// stopped runs a test on a node that is down, and has SSTables in two data directories.
	stopped := func(name string, nodes int, test func(r *harness.Cluster, n *sim.Node)) {
		t.Run(name, func(t *testing.T) {
			twoDirs := map[string]string{"data_file_directories": "/data,/data2"}
			harness.Run(t, 1, sim.Layout{Nodes: nodes, Settings: twoDirs}, func(r *harness.Cluster) {
				n := r.Nodes[nodes-1]
				for _, count := range []int{rows, 1} {
					r.InsertKeys("ks.r", count)
					r.MustCtl(n, "flush ks r")
				}
				r.StopAndWait(n)
				test(r, n)
			})
		})
	}
	stopped("data", 3, func(r *harness.Cluster, n *sim.Node) {
		r.RemoveFiles(n, "/data2")
		r.StartWithoutDirectory(n)
		r.WantKeys("ks.r", helenus.Quorum, rows)
		r.MustCtl(n, "recover --lose-writes")
		r.WantOwnRows(n, "ks.r", rows)
	})
	stopped("only replica", 1, func(r *harness.Cluster, n *sim.Node) {
		r.RemoveFiles(n, "/data2")
		r.StartWithoutDirectory(n)
		r.WantAdvice(r.FailingCtl(n, "recover --lose-writes"), "no other replica", "ctl recover --accept-loss")
		r.MustCtl(n, "recover --accept-loss")
		r.Want(n, helenus.One, "SELECT v FROM ks.r WHERE k = 'k0'", "1") // it is in both directories
	})
	stopped("moved", 1, func(r *harness.Cluster, n *sim.Node) {
		for _, name := range harness.EveryFile(r.T.(*testing.T), n.Disk(), "/data2/ks") {
			if err := n.Disk().Rename(name, strings.Replace(name, "/data2", "/data", 1)); err != nil {
				r.T.Fatal(err)
			}
		}
		r.SetSetting(n, "data_file_directories", "/data")
		r.StartWithoutDirectory(n)
		r.WantKeys("ks.r", helenus.One, rows)
	})
	stopped("commit log", 1, func(r *harness.Cluster, n *sim.Node) {
		r.RemoveFiles(n, n.Config().CommitLogDirectory)
		r.StartWithoutDirectory(n)
		r.RunFor(time.Minute)
		r.MustCtl(n, "repair ks") // it has nothing to compare with
		r.RunFor(15 * time.Second)
		r.WantAdvice(r.FailingCtl(n, "recover"), "ctl recover --accept-loss")
		r.MustCtl(n, "recover --accept-loss")
		r.WantKeys("ks.r", helenus.One, rows)
	})
}

// An old SSTable that is copied in has rows that were deleted since.
func TestCopiedSSTableIsNotLoaded(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k text PRIMARY KEY, v int) WITH gc_grace_seconds = 0")
		n := r.Nodes[0]
		r.InsertKeys("ks.t", 1)
		r.MustCtl(n, "flush ks t")
		old := r.LiveFiles(n, "t")
		r.Must(n, helenus.One, "DELETE FROM ks.t WHERE k = 'k0'")
		r.RunFor(2 * time.Second)
		r.MustCtl(n, "flush ks t")
		r.MustCtl(n, "compact ks t")
		r.StopAndWait(n)
		r.PutFiles(n, old)
		r.RestartAndWait(n)
		r.WantKeys("ks.t", helenus.One, 0)
		r.WantAdvice(n.Log(), "ignoring an SSTable", "see ctl status")
		r.WantAdvice(r.MustCtl(n, "status"), "remove them", "ctl refresh", "ks.t")
	})
}

// A fourth replica needs two of the three others as its sources.
func TestMovementAvoidsSourceWithLostPaxosState(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 4}, func(r *harness.Cluster) {
		victim := r.Nodes[3]
		const keys = 8
		for k := range keys {
			r.Must(victim, helenus.All, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1) IF NOT EXISTS", k))
		}
		r.MustCtl(victim, "flush system paxos")
		r.StopAndWait(victim)
		r.RemoveFiles(victim, slices.DeleteFunc(harness.EveryFile(t, victim.Disk(), "/data/system"),
			func(name string) bool { return !strings.Contains(name, "/paxos-") })...)
		r.RestartAndWait(victim)
		replicate(r, map[helenus.Datacenter]int{"dc1": 4})

		// The victim receives rounds too, and stores none in its empty directory until the operator says so.
		r.RunFor(20 * time.Second)
		r.WantAdvice(r.MustCtl(r.Nodes[0], "movement"), "see ctl recover")
		r.WantAdvice(r.FailingCtl(victim, "recover"), "has no SSTable at all", "ctl recover --lose-writes")
		r.FailingCtl(victim, "recover --lose-writes") // it must still be replaced
		r.AwaitStable(time.Minute)
		wipeAndReplace(r, victim, victim.Agent().HostID().String())
		for k := range keys {
			r.Want(r.Nodes[0], helenus.Serial, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%d'", k), "1")
		}
	})
}
