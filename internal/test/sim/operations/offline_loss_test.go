package operations

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/recovery/offline"
	"helenus/internal/adminapi/report"
	"helenus/internal/codec"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// The tests in this file check that no remedy destroys the last copy of a write after another one has accepted a loss.

var threeWithoutHints = sim.Layout{Nodes: 3, Racks: 3, Settings: harness.NoHints}

// writeWithout inserts offlineRows rows into some tables while a node is down. It pauses automatic repair, so the rows
// stay on the other replicas alone.
func writeWithout(r *harness.Cluster, absent *sim.Node, tables ...string) {
	r.MustCtl(absent, "repair pause")
	r.StopAndWait(absent)
	coordinator := r.Nodes[slices.IndexFunc(r.Nodes, (*sim.Node).Up)]
	for _, table := range tables {
		for i := range offlineRows {
			r.Must(coordinator, helenus.Quorum, fmt.Sprintf("INSERT INTO %s (k, v) VALUES ('k%d', 1)", table, i))
		}
	}
	r.RunFor(2 * time.Second)
	r.RestartAndWait(absent)
}

// keepRolledBackData rolls a node back, and starts it with that data.
func keepRolledBackData(r *harness.Cluster, n *sim.Node, snapshot *vfstest.Mem) {
	r.StopAndWait(n)
	r.RestoreDisk(n, snapshot)
	wantsStale(r, r.StartFails(n))
	r.MustRecover(n, "--keep-data")
	r.RestartAndWait(n)
	r.RunFor(5 * time.Second)
}

// acceptLossOfRows deletes a node's SSTables of ks.r, and lets it serve without them.
func acceptLossOfRows(r *harness.Cluster, n *sim.Node) {
	r.Flush(n)
	files := slices.Collect(maps.Keys(r.LiveFiles(n, "r")))
	r.StopAndWait(n)
	r.RemoveFiles(n, files...)
	r.RestartAndWait(n)
	r.RunFor(5 * time.Second)
	r.WantAdvice(r.MustCtl(n, "recover --accept-loss ks"), "Serving what is left: ks.r")
}

// awaitAutomaticRepair resumes automatic repair, and waits until status shows no loss on any node.
func awaitAutomaticRepair(r *harness.Cluster) {
	r.T.Helper()
	r.MustCtl(r.Nodes[0], "repair resume")
	hasLoss := func(n *sim.Node) bool {
		return regexp.MustCompile(`has lost data|accepted a loss`).MatchString(r.MustCtl(n, "status"))
	}
	for deadline := r.Elapsed() + 10*time.Minute; slices.ContainsFunc(r.Nodes, hasLoss); r.RunFor(10 * time.Second) {
		if r.Elapsed() > deadline {
			r.T.Fatalf("no repair has ended the loss:\n%s", r.MustCtl(r.Nodes[0], "status"))
		}
	}
}

func TestKeptDataIsStaleUntilRepair(t *testing.T) {
	harness.Run(t, 1, threeWithoutHints, func(r *harness.Cluster) {
		absent, holder := r.Nodes[0], r.Nodes[1]
		n := r.Nodes[2]
		r.Define("CREATE KEYSPACE single WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
			"CREATE TABLE single.t (k text PRIMARY KEY, v int)", "CREATE TABLE ks.emptied (k text PRIMARY KEY, v int)")
		r.InsertKeys("single.t", offlineRows)
		snapshot := n.Disk().Kill()

		// The snapshot's metadata knows neither the new table nor the new generation of the truncated one.
		tables := []string{"ks.r", "ks.later", "ks.emptied"}
		r.Define("CREATE TABLE ks.later (k text PRIMARY KEY, v int)", "TRUNCATE ks.emptied")
		writeWithout(r, absent, tables...)
		keepRolledBackData(r, n, snapshot)

		r.WantKeys("single.t", helenus.One, offlineRows)
		r.WantAdvice(r.MustCtl(absent, "status"), n.Options.Address, "has lost data of ks.")
		r.Must(absent, helenus.One, "DROP KEYSPACE single")

		r.StopAndWait(holder)
		r.RunFor(harness.ConvictionTime)
		for _, table := range tables {
			if got, err := r.Query(absent, helenus.Quorum, "SELECT k FROM "+table); err == nil {
				t.Errorf("two replicas without the rows of %s make a quorum: %q", table, got)
			}
		}
		wantsObstacle(r, holder, "--rejoin", n.Options.Address, "has lost data")
		r.RestartAndWait(holder)

		awaitAutomaticRepair(r)
		r.StopAndWait(holder)
		rejoin(r, holder)
		for _, table := range tables {
			r.WantKeys(table, helenus.One, offlineRows)
		}
	})
}

// The second node's snapshot has writes that the first one's lacks.
func TestSecondRollbackIsNotToldToRejoin(t *testing.T) {
	harness.Run(t, 1, threeWithoutHints, func(r *harness.Cluster) {
		second, first := r.Nodes[1], r.Nodes[2]
		older := first.Disk().Kill()
		writeWithout(r, r.Nodes[0], "ks.r")
		newer := second.Disk().Kill()
		r.InsertKeys("ks.r", 1)

		r.StopAndWait(second)
		r.RestoreDisk(second, newer)
		keepRolledBackData(r, first, older)
		if advice := r.Diagnose(second); harness.AdvisedFlags(advice, offline.Rejoin) != "" {
			t.Fatalf("the advice destroys the last copy:\n%s", advice)
		}

		r.FollowAdvice(second, offline.KeepData)
		r.RestartAndWait(second)
		r.RunFor(time.Minute)
		r.MustCtl(r.Nodes[0], "metadata recover --yes") // two of three voters have forgotten their votes
		r.RunFor(time.Minute)
		awaitAutomaticRepair(r)
		r.WantKeys("ks.r", helenus.One, offlineRows)
	})
}

func TestAcceptedLossIsRecordedUntilRepair(t *testing.T) {
	harness.Run(t, 1, threeWithoutHints, func(r *harness.Cluster) {
		absent, holder := r.Nodes[0], r.Nodes[1]
		n := r.Nodes[2]
		writeWithout(r, absent, "ks.r")
		acceptLossOfRows(r, n)

		// The start has asked for a repair too, but one from before the command must not be enough.
		accepted := time.Now().Add(-time.Second)
		r.RunFor(2 * time.Second)
		self := n.HostID().String()
		isSince := func(m report.RepairMissed) bool { return m.HostID == self && m.Last.After(accepted) }
		missed := harness.Admin[report.RepairReadiness](r, n, "/repair/readiness", "").Missed
		if !slices.ContainsFunc(missed, isSince) {
			t.Errorf("the node asks for no repair after %v: %v", accepted, missed)
		}
		r.StopAndWait(n)
		r.RestartAndWait(n)

		r.RunFor(time.Minute)
		r.Must(n, helenus.All, "SELECT k FROM ks.r WHERE k = 'none'")
		r.WantAdvice(r.MustCtl(absent, "status"), "Notice for "+n.Options.Address, "accepted a loss", "ks.r")
		r.WantAdvice(r.Finding(absent, "accepted-loss"), "ks.r", "ctl repair")

		r.StopAndWait(holder)
		wantsObstacle(r, holder, "--rejoin", n.Options.Address, "has accepted a loss of ks.r", "ctl repair")
		r.RestartAndWait(holder)

		awaitAutomaticRepair(r)
		r.StopAndWait(holder)
		rejoin(r, holder)
		r.WantKeys("ks.r", helenus.One, offlineRows)
	})
}

// The repair that would end the record needs the node, which can never start again.
func TestNodeWithoutMetadataRejoinsBesideAcceptedLoss(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		accepting, n := r.Nodes[1], r.Nodes[2]
		r.InsertKeys("ks.r", offlineRows)
		r.MustCtl(n, "repair pause")
		acceptLossOfRows(r, accepting)

		r.StopAndWait(n)
		r.RemoveFiles(n, "/data")
		out := r.FollowAdvice(n, offline.Rejoin)
		r.WantAdvice(out, "Keep them until you remove them")
		startRejoined(r, n, out)
		r.WantOwnRows(n, "ks.r", offlineRows)
	})
}

func TestRestoreOfAllNodesIsRecordedUntilRepair(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.v (k int PRIMARY KEY)")
		r.MustCtl(r.Nodes[0], "repair pause")
		snapshots := snapshotVolumes(r, "during", false)
		restoreVolumes(r, snapshots)
		startConfirmed(r, r.Nodes...)
		wantsRestoredKeys(r, snapshots, helenus.Quorum)
		recoverAfterRestore(r)
		r.RunFor(time.Minute)

		n := r.Nodes[2]
		r.WantAdvice(r.MustCtl(n, "status"), "accepted a loss")
		r.StopAndWait(n)
		wantsObstacle(r, n, "--rejoin", "has accepted a loss")
		r.RestartAndWait(n)

		awaitAutomaticRepair(r)
		wantsRestoredKeys(r, snapshots, helenus.One)
	})
}

// A repair waits for the dead replica, and its replacement for the one that has kept its data.
func TestKeptDataBesideDeadReplica(t *testing.T) {
	harness.Run(t, 1, harness.FiveNodes, func(r *harness.Cluster) {
		dead, n := r.Nodes[3], r.Nodes[4]
		snapshot := n.Disk().Kill()
		r.InsertKeys("ks.r", offlineRows)
		r.RunFor(2 * time.Second)
		r.Lose(dead)
		keepRolledBackData(r, n, snapshot)
		r.RunFor(harness.ConvictionTime)

		fresh := r.Replace(dead, false)
		r.RunFor(time.Minute)
		if n.State().Movement == nil {
			t.Fatal("the replacement does not wait for the replica that was rolled back")
		}
		r.WantAdvice(r.FailingCtl(n, "recover"), "ctl recover --accept-loss ks")
		r.MustCtl(n, "recover --accept-loss ks")
		r.WantAdvice(r.MustCtl(n, "status"), "accepted a loss")

		r.AwaitStable(15 * time.Minute)
		r.RestartAndWait(fresh) // waits for its client port
		awaitAutomaticRepair(r)
		r.WantKeys("ks.r", helenus.One, offlineRows)
	})
}

// Release 0.6.0 refuses a manifest with a field that it does not know.
func TestNoRecordOfLossBelowLevel5(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3, FeatureLevel: meta.Level5 - 1}, func(r *harness.Cluster) {
		n := r.Nodes[2]
		r.MustCtl(n, "repair pause")
		wantsOldForms := func() {
			for name, content := range r.DiskContents(n) {
				isNewFile := slices.Contains([]string{"node.rollback", "node.set-aside"}, path.Base(name))
				if isNewFile || (strings.Contains(name, "manifests") && strings.Contains(content, "Accepted")) {
					t.Errorf("%s has a form of level 5", name)
				}
			}
		}

		rollBackRows(r, n)
		r.MustRecover(n, "--keep-data")
		wantsOldForms()
		r.RestartAndWait(n)
		r.WantAdvice(r.FailingCtl(n, "recover"), "recent writes to ks.r")
		r.MustCtl(n, "recover --accept-loss ks")
		wantsOldForms()

		r.StopAndWait(n)
		out := r.FollowAdvice(n, offline.Rejoin)
		wantsOldForms()
		startRejoined(r, n, out)
	})
}

// hasSetAsideRows reports whether a rejoin has left an SSTable of ks.r.
func hasSetAsideRows(r *harness.Cluster, n *sim.Node) bool {
	isOldSSTable := regexp.MustCompile(`/set-aside\..*/ks/r-.*Data.db$`).MatchString
	return slices.ContainsFunc(slices.Collect(maps.Keys(r.DiskContents(n))), isOldSSTable)
}

// TestRejoinIsTakenBack empties a node with good data, and then loses the only other copy.
func TestRejoinIsTakenBack(t *testing.T) {
	layout := threeWithoutHints
	layout.Managed = true
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		absent, n := r.Nodes[0], r.Nodes[1]
		lost := r.Nodes[2]
		writeWithout(r, absent, "ks.r")
		r.StopAndWait(n)
		r.FollowJoin(n, r.FollowAdvice(n, offline.Rejoin))
		r.Lose(lost)
		r.RunFor(harness.ConvictionTime)

		r.WantAdvice(r.Diagnose(n), "cannot be replaced now", "/data/set-aside.", "last copy")
		r.FollowAdvice(n, offline.KeepData)
		r.RestartAndWait(n)
		r.RunFor(harness.ConvictionTime)
		r.WantKeys("ks.r", helenus.Quorum, offlineRows)
	})
}

// startEmptied starts the new node of a rejoin, and does not wait for it.
func startEmptied(r *harness.Cluster, n *sim.Node) {
	r.Epochs.RolledBack(n.Name())
	delete(r.Conns, n)
	r.Restart(n)
}

// stopOnceAdmitted starts the new node of a rejoin, and stops it before its movement begins.
func stopOnceAdmitted(r *harness.Cluster, n *sim.Node) {
	r.T.Helper()
	startEmptied(r, n)
	isAdmitted := func() bool {
		_, err := n.Disk().Stat("/data/node.rejoin")
		return err != nil
	}
	if !r.RunUntil(time.Minute, isAdmitted) {
		r.T.Fatalf("%s is not admitted:\n%s", n.Name(), sim.Tail(n.Log()))
	}
	r.StopAndWait(n)
}

// wantsRejoinToWait starts the new node of a rejoin beside a replica that is down.
func wantsRejoinToWait(r *harness.Cluster, n, down, member *sim.Node) {
	r.T.Helper()
	startEmptied(r, n)
	r.RunFor(time.Minute)
	if len(member.State().Nodes) != len(r.Nodes) || member.State().Node(n.HostID()) != nil {
		r.T.Fatal("the new node was admitted")
	}
	r.WantAdvice(r.MustCtl(n, "metadata status"), "the rejoin waits", down.Options.Address, "--keep-data")
}

func TestRejoinWaitsForReplica(t *testing.T) {
	for name, isLost := range map[string]bool{"that returns": false, "that is lost": true} {
		t.Run(name, func(t *testing.T) {
			layout := sim.Layout{Nodes: 5, Racks: 3, Settings: harness.NoHints, Managed: true}
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				absent, n := r.Nodes[0], r.Nodes[1]
				other := r.Nodes[2]
				writeWithout(r, absent, "ks.r")
				r.StopAndWait(n)
				r.FollowJoin(n, r.FollowAdvice(n, offline.Rejoin))
				r.KillAndWait(other)
				wantsRejoinToWait(r, n, other, absent)

				if isLost {
					r.StopAndWait(n)
					wantsObstacle(r, n, "--rejoin", "could lose acknowledged writes")
					r.FollowAdvice(n, offline.KeepData)
					r.RestartAndWait(n)
					r.RunFor(harness.ConvictionTime)
					if got := r.Count(absent, helenus.Quorum, "SELECT k FROM ks.r"); got != offlineRows {
						r.T.Errorf("%d rows are left, want %d", got, offlineRows)
					}
				}
				r.RestartAndWait(other)
				r.RunFor(harness.ConvictionTime)
				r.AwaitStable(2 * time.Minute)
				r.RestartAndWait(n) // waits for its client port
				r.WantKeys("ks.r", helenus.Quorum, offlineRows)
				if status := r.MustCtl(absent, "status"); strings.Contains(status, "set-aside") {
					t.Errorf("status names data that is gone:\n%s", status)
				}
			})
		})
	}
}

// Undoing the rejoin would not give a node that starts, so a wait for a lost replica would never end.
func TestRejoinWithoutMetadataDoesNotWait(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, _ string, nodes []*sim.Node) {
		n, other := nodes[0], nodes[1]
		r.StopAndWait(n)
		r.RemoveFiles(n, "/data")
		r.FollowAdvice(n, offline.Rejoin)
		r.KillAndWait(other)
		stopOnceAdmitted(r, n)
		r.RestartAndWait(other, n)
	})
}

// The replica is lost just after the admission, and some rows are only in the commit log that was set aside.
func TestSetAsideRowsAreLoadedAfterForcedJoin(t *testing.T) {
	for name, isManaged := range map[string]bool{"plain": false, "managed": true} {
		t.Run(name, func(t *testing.T) {
			layout := sim.Layout{Nodes: 5, Racks: 3, Settings: harness.NoHints, Managed: isManaged}
			harness.Run(t, 1, layout, loadSetAsideRows)
		})
	}
}

func loadSetAsideRows(r *harness.Cluster) {
	absent, n := r.Nodes[0], r.Nodes[1]
	dead := r.Nodes[2]
	deadID := dead.HostID()
	writeWithout(r, absent, "ks.r")
	r.KillAndWait(n)
	r.FollowJoin(n, r.FollowAdvice(n, offline.Rejoin))
	if hasSetAsideRows(r, n) {
		r.T.Fatal("the rows were flushed")
	}
	stopOnceAdmitted(r, n)
	r.Lose(dead)
	r.RunFor(harness.ConvictionTime)

	const assurance = "Every write that a quorum has acknowledged"
	diagnosis := r.Diagnose(n)
	r.WantAdvice(diagnosis, "has not finished replacing", dead.Options.Address, "set-aside.2", "--keep-data")
	wantsObstacle(r, n, "--rejoin", "could lose acknowledged writes")

	r.Restart(n)
	r.RunFor(time.Minute)
	r.WantAdvice(r.MustCtl(absent, "status"), "set-aside.*", "Directories: set-aside.2")
	r.MustCtl(n, "bootstrap resume --lose-writes")
	r.RunFor(time.Minute)
	r.MustCtl(absent, "removenode "+deadID.String())
	r.AwaitStable(5 * time.Minute)
	r.WantAdvice(r.MustCtl(absent, "status"), "last copy", "Directories: set-aside.2")

	r.StopAndWait(n)
	if diagnosis += r.Diagnose(n); strings.Contains(diagnosis, assurance) {
		r.T.Errorf("the assurance is false:\n%s", diagnosis)
	}
	out := r.FollowAdvice(n, offline.KeepData)
	r.RestartAndWait(n)
	r.WantAdvice(out, "ctl import ks r ")
	for _, command := range regexp.MustCompile(`(?m)^  - ctl (import .*)$`).FindAllStringSubmatch(out, -1) {
		r.MustCtl(n, command[1])
	}
	r.WantKeys("ks.r", helenus.Quorum, offlineRows)
}

func TestDataOfEveryRejoinIsNamed(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3, FeatureLevel: meta.Level5 - 1}, func(r *harness.Cluster) {
		n := r.Nodes[2]
		r.InsertKeys("ks.r", offlineRows)
		r.Flush(n)
		var names []string
		for range 2 {
			r.StopAndWait(n)
			out := r.FollowAdvice(n, offline.Rejoin)
			names = append(names, regexp.MustCompile(`set-aside\.\d+T\d+`).FindAllString(out, -1)...)
			startRejoined(r, n, out)
		}
		r.WantAdvice(r.MustCtl(r.Nodes[0], "status"), names...)
	})
}

func TestStatusShowsAcceptedLossAtOnce(t *testing.T) {
	harness.Run(t, 1, threeWithoutHints, func(r *harness.Cluster) {
		writeWithout(r, r.Nodes[0], "ks.r")
		acceptLossOfRows(r, r.Nodes[2])
		for range 10 {
			if status := r.MustCtl(r.Nodes[0], "status"); !strings.Contains(status, "accepted a loss") {
				r.WantAdvice(status, "has lost data")
			}
			r.RunFor(500 * time.Millisecond)
		}
		r.WantAdvice(r.MustCtl(r.Nodes[0], "status"), "accepted a loss")
	})
}

// A peer that knows few heartbeats of a node, or has a high threshold, needs longer to mark it down.
func TestKilledNodeIsNotTakenForCopy(t *testing.T) {
	layout := sim.Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"phi_convict_threshold": "40"}}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		n := r.Nodes[2]
		r.Kill(n)
		startRejoined(r, n, r.MustRecover(n, "--rejoin"))
	})
}

// interruptRejoin cuts the power when a rejoin has moved some files.
func interruptRejoin(r *harness.Cluster, n *sim.Node) {
	r.StopAndWait(n)
	if !cutsPowerDuring(r, n, "--rejoin", 40) {
		r.T.Fatal("the rejoin has finished")
	}
	r.WantAdvice(fmt.Sprint(r.StartFails(n)), "was interrupted")
}

func TestRepeatedRejoinChecksAgain(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
		n, other := nodes[0], nodes[1]
		r.Increment(n, key, 1)
		interruptRejoin(r, n)
		r.StopAndWait(other)
		wantsObstacle(r, n, "--rejoin", "could lose acknowledged writes", other.Options.Address)

		r.FollowAdvice(n, offline.KeepData)
		r.RestartAndWait(n, other)
		r.Increment(n, key, 10)
		r.WantCounter(key, 11)
	})
}

// TestInterruptedTakeBackIsRepeated cuts the power at each write. The node must not start with only some of its files.
func TestInterruptedTakeBackIsRepeated(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3, Managed: true}, func(r *harness.Cluster) {
		n := r.Nodes[2]
		r.InsertKeys("ks.r", offlineRows)
		r.StopAndWait(n)
		before := r.DiskContents(n)
		r.FollowJoin(n, r.FollowAdvice(n, offline.Rejoin))

		for writes := 1; cutsPowerDuring(r, n, "--keep-data", writes); writes += 1 + writes/8 {
			if _, err := n.Disk().Stat("/data/node.rejoin"); err != nil {
				break
			}
			if strings.Contains(r.Diagnose(n), "was interrupted") {
				r.WantRemedy(r.StartFails(n))
			}
		}

		after := r.DiskContents(n)
		for name, content := range before {
			if content != after[name] && path.Base(name) != vfs.ReserveName {
				t.Errorf("%s is not back", name)
			}
		}
		r.RestartAndWait(n)
		r.WantOwnRows(n, "ks.r", offlineRows)
	})
}

// Release 0.6.0 deleted the data at once if it did not fit beside the new data.
func TestRejoinOfEarlierReleaseIsFinished(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3, FeatureLevel: meta.Level5 - 1}, func(r *harness.Cluster) {
		n := r.Nodes[2]
		id := n.HostID()
		r.InsertKeys("ks.r", offlineRows)
		flushed := r.FlushedFiles(n, "r")
		r.Flush(n)
		r.StopAndWait(n)
		r.RemoveFiles(n, flushed[0])

		state := codec.Append(nil, struct {
			Replace, SetAside                string
			Seeds                            []string
			DeletesData, KeepsKey, IsEmptied bool
		}{Replace: id.String(), SetAside: "set-aside.20270101T000000", DeletesData: true})
		if err := (vfs.Envelope{Kind: "rejoin", Version: 1, MaxBytes: 1 << 10}).
			Write(n.Disk(), "/data/node.rejoin", state); err != nil {
			t.Fatal(err)
		}

		out := r.FollowAdvice(n, offline.Rejoin)
		if hasSetAsideRows(r, n) {
			t.Error("the data was kept, although it does not fit")
		}
		wantsObstacle(r, n, "--keep-data", "already deleted")
		startRejoined(r, n, out)
		r.WantOwnRows(n, "ks.r", offlineRows)
	})
}

// TestSetAsideDataMakesSpace replaces a node whose disk cannot hold its data twice.
func TestSetAsideDataMakesSpace(t *testing.T) {
	testenv.Slow(t)
	const rows, rowBytes = 400, 15 << 10
	layout := sim.Layout{Nodes: 3, Racks: 3}
	layout.Thresholds.Store.ShardBytes = 128 << 10 // keeps the headroom small
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		other, n := r.Nodes[1], r.Nodes[2]
		r.Define("CREATE TABLE ks.large (k int PRIMARY KEY, v blob)")
		value, random := make([]byte, rowBytes), rand.NewChaCha8([32]byte{})
		for i := range rows {
			_, _ = random.Read(value) // it never fails
			r.Must(n, helenus.All, fmt.Sprintf("INSERT INTO ks.large (k, v) VALUES (%d, 0x%x)", i, value))
		}
		r.InsertKeys("ks.r", offlineRows)
		for _, each := range r.Nodes {
			r.Flush(each)
		}
		r.MustCtl(n, "repair pause")
		r.StopAndWait(n)
		out := r.FollowAdvice(n, offline.Rejoin)
		n.SetFreeSpace(rows * rowBytes * 3 / 4)

		// A replica fails after the checks. It still streams, but the old files may have writes that it lacks.
		stopOnceAdmitted(r, n)
		acceptLossOfRows(r, other)
		r.Restart(n)
		r.RunFor(2 * time.Minute)
		if !hasSetAsideRows(r, n) {
			t.Fatalf("the old data was deleted beside a replica that has lost some:\n%s", out)
		}
		r.WantAdvice(r.MustCtl(other, "status"), "set-aside.", "has accepted a loss")

		r.Must(other, helenus.One, "DROP TABLE ks.r")
		r.AwaitStable(5 * time.Minute)
		r.RestartAndWait(n) // waits for its client port
		r.WantOwnRows(n, "ks.large", rows)
		r.Define("CREATE TABLE ks.r (k text PRIMARY KEY, v int)")
	})
}

// The operator gives up a replica during the replacement, so the old files have the last copy of some writes.
func TestSetAsideDataOutlastsForcedJoin(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, _ string, nodes []*sim.Node) {
		n, dead := nodes[0], nodes[1]
		r.InsertKeys("ks.r", offlineRows)
		r.Flush(n)
		r.StopAndWait(n)
		r.FollowAdvice(n, offline.Rejoin)
		stopOnceAdmitted(r, n)
		r.Lose(dead)
		r.Restart(n)
		r.RunFor(time.Minute)
		wantsObstacle(r, n, "--keep-data", "this node is running")

		r.MustCtl(n, "bootstrap resume --lose-writes")
		r.RunFor(time.Minute)
		if !hasSetAsideRows(r, n) {
			t.Error("the old data was deleted")
		}
		r.RestartAndWait(r.Replace(dead, false))
	})
}

// The join goes on after the removal, and names no lost replica.
func TestSetAsideDataOutlastsAssassination(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, _ string, nodes []*sim.Node) {
		n, dead := nodes[0], nodes[1]
		lost := n.HostID().String() + " " + dead.HostID().String()
		r.InsertKeys("ks.r", offlineRows)
		r.Flush(n)
		r.StopAndWait(n)
		r.FollowAdvice(n, offline.Rejoin)
		stopOnceAdmitted(r, n)
		r.Lose(dead)
		r.RunFor(harness.ConvictionTime)
		r.MustCtl(nodes[2], "assassinate --yes "+lost)
		r.RunFor(time.Minute)

		r.Restart(n)
		r.RunFor(harness.ConvictionTime)
		r.AwaitStable(5 * time.Minute)
		r.RestartAndWait(n) // waits for its client port
		if !hasSetAsideRows(r, n) {
			r.T.Error("the old data was deleted")
		}
	})
}

func TestReturnedDisk(t *testing.T) {
	// takeAway unmounts the second disk, and returns the function that mounts it again.
	takeAway := func(r *harness.Cluster, n *sim.Node) (mount func()) {
		r.StopAndWait(n)
		disk := n.Disk().Kill()
		r.RemoveFiles(n, harness.SecondDir)
		return func() {
			r.RemoveFiles(n, harness.SecondDir)
			for _, name := range harness.EveryFile(r.T.(*testing.T), disk, harness.SecondDir) {
				data, err := vfs.ReadFile(disk, name, 1<<30)
				if err != nil || n.Disk().MkdirAll(path.Dir(name)) != nil {
					r.T.Fatal(name, err)
				}
				r.PutFiles(n, map[string][]byte{name: data})
			}
		}
	}
	useDisk := func(r *harness.Cluster, n *sim.Node) {
		r.WantRemedy(r.StartFails(n))
		r.WantAdvice(r.Diagnose(n), "has returned to "+harness.SecondDir, "Unmount")
		r.FollowAdvice(n, offline.KeepData)
		r.RestartAndWait(n)
		r.MustCtl(n, "recover --lose-writes")
	}

	for name, test := range map[string]func(r *harness.Cluster, n *sim.Node, mount func()){
		"after --keep-data": func(r *harness.Cluster, n *sim.Node, mount func()) {
			r.StartWithoutDirectory(n)
			r.StopAndWait(n)
			mount()
			useDisk(r, n)
		},
		"after the replacement": func(r *harness.Cluster, n *sim.Node, mount func()) {
			startRejoined(r, n, r.MustRecover(n, "--rejoin --lost "+harness.SecondDir))
			r.StopAndWait(n)
			mount()
			useDisk(r, n)
		},
		"before the replacement": func(r *harness.Cluster, n *sim.Node, mount func()) {
			r.MustRecover(n, "--rejoin --lost "+harness.SecondDir)
			mount()
			r.WantRemedy(r.StartFails(n))
			rejoin(r, n)
		},
		"before the rejoin is taken back": func(r *harness.Cluster, n *sim.Node, mount func()) {
			r.MustRecover(n, "--rejoin --lost "+harness.SecondDir)
			mount()
			r.MustRecover(n, "--keep-data")
			r.RestartAndWait(n)
			r.MustCtl(n, "recover")
		},
	} {
		t.Run(name, func(t *testing.T) {
			layout := sim.Layout{Nodes: 3, Racks: 3,
				Settings: map[string]string{"data_file_directories": "/data,/data2"}}
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				n := r.Nodes[2]
				for range 2 { // one SSTable for each directory
					r.InsertKeys("ks.r", offlineRows)
					r.MustCtl(n, "flush ks r")
				}
				test(r, n, takeAway(r, n))
				r.WantOwnRows(n, "ks.r", offlineRows)
			})
		})
	}
}

// The file was the only record that a node has missed writes.
func TestCorruptHintNotesAskForRepair(t *testing.T) {
	harness.Run(t, 1, threeWithoutHints, func(r *harness.Cluster) {
		n := r.Nodes[2]
		r.StopAndWait(n)
		n.Tamper()
		r.PutFiles(n, map[string][]byte{n.Config().HintsDir() + "/notes": []byte("garbage")})
		r.RestartAndWait(n)

		missed := r.Operate(n, "/repair/readiness", "")
		for _, each := range r.Nodes {
			r.WantAdvice(missed, each.HostID().String())
		}
	})
}
