package operations

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/recovery/offline"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
)

// The tests in this file run helenus-agent recover on stopped nodes; see docs/operations/runbook.md.

// wantsObstacle checks that an action is refused for a reason.
func wantsObstacle(r *harness.Cluster, n *sim.Node, flags string, words ...string) {
	r.T.Helper()
	text, err := r.RecoverChangesNothing(n, flags)
	if err == nil {
		r.T.Fatalf("recover %s has succeeded:\n%s", flags, text)
	}
	r.WantAdvice(err.Error(), words...)
}

// startRejoined follows the output of --rejoin.
func startRejoined(r *harness.Cluster, n *sim.Node, out string) {
	r.T.Helper()
	r.WantEmptied(n)
	r.Epochs.RolledBack(n.Name())
	delete(r.Conns, n)
	r.FollowJoin(n, out)

	r.Restart(n)
	r.RunFor(5 * time.Second)
	r.AwaitStable(2 * time.Minute)
	r.RestartAndWait(n) // waits for its client port
	if _, err := n.Disk().Stat("/data/node.rejoin"); err == nil {
		r.T.Errorf("%s still has the state of its rejoin", n.Name())
	}
}

func rejoin(r *harness.Cluster, n *sim.Node) {
	r.T.Helper()
	startRejoined(r, n, r.FollowAdvice(n, offline.Rejoin))
}

const offlineRows = 20

// rollBackRows gives a node a snapshot that lacks half of the rows of ks.r.
func rollBackRows(r *harness.Cluster, n *sim.Node) (snapshot *vfstest.Mem) {
	r.InsertKeys("ks.r", offlineRows/2)
	r.Flush(n)
	snapshot = n.Disk().Kill()

	r.InsertKeys("ks.r", offlineRows)
	r.StopAndWait(n)
	r.RestoreDisk(n, snapshot.Kill())
	wantsStale(r, r.StartFails(n))
	return snapshot
}

// TestRecoveryGuide follows the rows of the guide's table in which a node does not start, with passwords and TLS.
func TestRecoveryGuide(t *testing.T) {
	testenv.Slow(t)
	for symptom, follow := range map[string]func(r *harness.Cluster, n *sim.Node){
		"out of date": func(r *harness.Cluster, n *sim.Node) {
			rollBackRows(r, n)
			if advice := r.Diagnose(n); harness.AdvisedFlags(advice, offline.Restored) != "" {
				r.T.Errorf("the peers have kept running, but the advice is:\n%s", advice)
			}
			wantsObstacle(r, n, "--restored", "kept running")
			rejoin(r, n)
		},
		"all restored": func(r *harness.Cluster, _ *sim.Node) {
			r.Define("CREATE TABLE ks.v (k int PRIMARY KEY)")
			snapshots := snapshotVolumes(r, "during", true)
			restoreVolumes(r, snapshots)
			confirmRestore(r, snapshots, "later")
		},
		"lost disk": func(r *harness.Cluster, n *sim.Node) {
			r.Flush(n)
			r.StopAndWait(n)
			r.RemoveFiles(n, "/data2")
			wantsObstacle(r, n, "--keep-data", "--lost /data2")
			wantsObstacle(r, n, "--restored", "--lost /data2")
			wantsObstacle(r, n, "--rejoin", "--lost /data2")
			r.StartWithoutDirectory(n)
			r.MustCtl(n, "recover --lose-writes")
		},
		"lost first disk": func(r *harness.Cluster, n *sim.Node) {
			r.StopAndWait(n)
			r.RemoveFiles(n, "/data")
			r.WantRemedy(r.StartFails(n))
			r.FollowJoin(n, r.Diagnose(n))
			r.WantRemedy(r.StartFails(n))
			wantsObstacle(r, n, "--rejoin", "--lost /data")
			rejoin(r, n)
		},
		"older commit log": func(r *harness.Cluster, n *sim.Node) {
			older := n.Disk().Kill()
			for range 40 {
				r.InsertKeys("ks.r", offlineRows)
			}
			r.KillAndWait(n)
			n.Tamper()
			replaceDirectory(r, n.Disk(), older, n.Config().CommitLogDirectory)
			r.WantRemedy(r.StartFails(n))
			r.FollowAdvice(n, offline.KeepData)
			r.RestartAndWait(n)
			r.RunFor(15 * time.Second)
			r.MustCtl(n, "repair")
			r.RunFor(15 * time.Second)
		},
		"diverged": func(r *harness.Cluster, n *sim.Node) {
			r.CutOff(n, true)
			r.RunFor(harness.ConvictionTime)
			r.Operate(n, "/metadata/recover", "{}")
			r.Must(r.Nodes[0], helenus.Quorum, "CREATE TABLE ks.kept (k int PRIMARY KEY)")
			r.CutOff(n, false)
			stopsDiverged(r, r.Nodes[:2])
			r.WantAdvice(r.Diagnose(r.Nodes[0]), "Drop table ks.kept", "--rejoin on each of the stopped nodes")

			r.StopAndWait(n)
			r.RestartAndWait(r.Nodes[:2]...)
			rejoin(r, n)
			r.Want(n, helenus.All, "SELECT k FROM ks.kept", "")
		},
		"removed": func(r *harness.Cluster, _ *sim.Node) {
			n := r.BlankNode()
			r.MustJoin(n, r.JoinToken(r.Nodes[0], 1))
			r.Nodes = append(r.Nodes, n)
			r.RestartAndWait(n)
			r.AwaitStable(time.Minute)

			id := n.HostID()
			r.KillAndWait(n)
			r.Forget(n)
			r.MustCtl(r.Nodes[0], "removenode "+id.String())
			r.WantRemedy(r.StartFails(n))
			r.Nodes = append(r.Nodes, n)
			rejoin(r, n)
		},
		"copy": func(r *harness.Cluster, n *sim.Node) {
			clone := r.Clone(n)
			r.WantRemedy(r.StartFails(clone))
			r.WantAdvice(r.Diagnose(clone), "Keep the process that serves")
			for _, action := range []string{"--rejoin", "--keep-data", "--restored"} {
				wantsObstacle(r, clone, action, "another process serves")
			}
		},
	} {
		t.Run(symptom, func(t *testing.T) {
			layout := sim.Layout{Nodes: 3, Racks: 3, Managed: true, Secured: true,
				Settings: map[string]string{"data_file_directories": "/data,/data2"}}
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				n := r.Nodes[2]
				r.InsertKeys("ks.r", offlineRows)
				follow(r, n)

				r.WantKeys("ks.r", helenus.All, offlineRows)
				r.WantOwnRows(n, "ks.r", offlineRows)
			})
		})
	}
}

// TestRejoinNamesItsObstacle removes one obstacle after the other.
func TestRejoinNamesItsObstacle(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		first, other := r.Nodes[0], r.Nodes[1]
		n := r.Nodes[2]
		wantsObstacle(r, n, "--rejoin", "this node is running", "ctl recover")

		r.Define("CREATE KEYSPACE single WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
			"CREATE TABLE single.t (k int PRIMARY KEY)")
		rollBackRows(r, n)
		wantsObstacle(r, n, "--rejoin", "keyspace single has too few replicas")
		if advice := r.Diagnose(n); harness.AdvisedFlags(advice, offline.KeepData) == "" {
			t.Errorf("the only copy cannot be kept:\n%s", advice)
		}
		r.Must(first, helenus.One, "DROP KEYSPACE single")

		r.StopAndWait(other)
		wantsObstacle(r, n, "--rejoin", "no majority of the metadata voters")
		r.RestartAndWait(other)

		r.Flush(other)
		away := r.LiveFiles(other, "r")
		r.StopAndWait(other)
		r.RemoveFiles(other, slices.Collect(maps.Keys(away))...)
		r.RestartAndWait(other)
		wantsObstacle(r, n, "--rejoin", other.Options.Address, "has lost data of ks.r")
		r.PutFiles(other, away)
		r.AwaitHealed(other)

		r.SetSetting(n, "num_tokens", "4")
		wantsObstacle(r, n, "--rejoin", "set num_tokens to 1")
		r.SetSetting(n, "num_tokens", "1")

		r.SetSetting(n, "auto_bootstrap", "false")
		wantsObstacle(r, n, "--rejoin", "auto_bootstrap: false")
		r.SetSetting(n, "auto_bootstrap", "true")

		rejoin(r, n)
		r.WantOwnRows(n, "ks.r", offlineRows)
	})
}

// TestAdviceLeadsToMembership follows only what is printed, from directories that are not those of the member at the
// node's address. They may be unmounted, so the operator must name them as lost.
func TestAdviceLeadsToMembership(t *testing.T) {
	for name, breakNode := range map[string]func(r *harness.Cluster, n *sim.Node){
		"all directories are empty": func(r *harness.Cluster, n *sim.Node) {
			r.StopAndWait(n)
			r.RestoreDisk(n, vfstest.NewMem())
		},
		"snapshot of a replaced node": func(r *harness.Cluster, n *sim.Node) {
			snapshot := rollBackRows(r, n)
			rejoin(r, n)
			r.StopAndWait(n)
			r.RestoreDisk(n, snapshot)
		},
		"snapshot of an emptied node": func(r *harness.Cluster, n *sim.Node) {
			rollBackRows(r, n)
			out := r.FollowAdvice(n, offline.Rejoin)
			snapshot := n.Disk().Kill()
			startRejoined(r, n, out)
			r.StopAndWait(n)
			r.RestoreDisk(n, snapshot)
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
				n := r.Nodes[2]
				r.InsertKeys("ks.r", offlineRows)
				breakNode(r, n)

				var err error
				r.Do("operator", func(*sim.Actor) error {
					err = n.Start()
					return nil
				})
				if err == nil { // it fails only when it tries to join
					err = r.AwaitExit(n)
				}
				r.WantRemedy(err)

				r.WantAdvice(r.Diagnose(n), "is its disk mounted?")
				wantsObstacle(r, n, "--rejoin", "--lost /data")
				wantsObstacle(r, n, "--keep-data --lost /data", "no metadata of a member")
				rejoin(r, n)
				r.WantOwnRows(n, "ks.r", offlineRows)
			})
		})
	}
}

func TestLostOnlyReplicaCanBeGivenUp(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 1}, func(r *harness.Cluster) {
		n := r.Nodes[3]
		r.Define("CREATE KEYSPACE single WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
			"CREATE TABLE single.t (k int PRIMARY KEY)")
		r.InsertKeys("ks.r", offlineRows)
		id := n.HostID()
		r.KillAndWait(n)
		r.RemoveFiles(n, "/data")

		remedy := "assassinate " + id.String()
		wantsObstacle(r, n, "--rejoin --lost /data", "ctl "+remedy)
		r.Forget(n)
		r.MustCtl(r.Nodes[0], remedy+" --yes")
		r.Nodes = append(r.Nodes, n)
		rejoin(r, n)
		r.WantKeys("ks.r", helenus.All, offlineRows)
	})
}

// TestRejoinChecksAgainAfterItsQuestion loses a replica, and not the majority, while the operator thinks.
func TestRejoinChecksAgainAfterItsQuestion(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
		n := nodes[0]
		rollBack(r, n, key)
		before := r.DiskContents(n)

		var err error
		r.Do("operator", func(*sim.Actor) error {
			_, err = n.Recover(offline.Request{Action: offline.Rejoin, Confirm: nodes[1].Stop})
			return nil
		})
		r.WantAdvice(fmt.Sprint(err), "could lose acknowledged writes", nodes[1].Options.Address)
		if !maps.Equal(before, r.DiskContents(n)) {
			t.Error("the disk has changed")
		}
	})
}

// TestRejoinSetsDataAside also checks that the node which was its own only seed founds no second cluster.
func TestRejoinSetsDataAside(t *testing.T) {
	for _, fits := range []bool{true, false} {
		harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
			n := r.Nodes[0]
			rollBackRows(r, n)
			r.SetSetting(n, "seed_provider", n.Options.Address)

			const foreign = "/data/notes/todo.txt"
			n.Tamper()
			if err := n.Disk().MkdirAll(path.Dir(foreign)); err != nil {
				t.Fatal(err)
			}
			r.PutFiles(n, map[string][]byte{foreign: []byte("the operator's")})

			release := func() {}
			if !fits {
				release = n.LimitFreeSpace(100 << 10)
			}
			out := r.FollowAdvice(n, offline.Rejoin)
			release()

			if !hasSetAsideRows(r, n) {
				t.Errorf("the old data was deleted before the replacement:\n%s", out)
			}
			startRejoined(r, n, out)
			if hasSetAsideRows(r, n) {
				t.Error("the old data was kept after the replacement")
			}
			if !slices.Contains(slices.Collect(maps.Values(r.DiskContents(n))), "the operator's") {
				t.Errorf("%s was deleted", foreign)
			}
			r.WantOwnRows(n, "ks.r", offlineRows)
		})
	}
}

// TestInterruptedActionIsRepeated cuts the power at each write of an action. The node must not start before the action
// has made all its changes, and the same command must then finish it.
func TestInterruptedActionIsRepeated(t *testing.T) {
	testenv.Slow(t)
	for _, flags := range []string{"--rejoin", "--keep-data"} {
		t.Run(flags, func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
				n := r.Nodes[2]
				rollBackRows(r, n)

				// Each attempt continues from the disk of the last, and gets a few writes further.
				for writes := 1; cutsPowerDuring(r, n, flags, writes); writes += 1 + writes/8 {
					if hasFinished(r, n) {
						break
					}
					r.WantRemedy(r.StartFails(n))
				}

				out := r.MustRecover(n, flags)
				if flags == "--rejoin" {
					startRejoined(r, n, out)
				} else {
					r.RestartAndWait(n)
					r.RepairAfterLoss(n)
				}
				r.WantOwnRows(n, "ks.r", offlineRows)
			})
		})
	}
}

// cutsPowerDuring runs an action, and reports whether it has reached a number of writes, at which the power fails.
func cutsPowerDuring(r *harness.Cluster, n *sim.Node, flags string, writes int) bool {
	n.OnDiskOp = func(op vfstest.Op) {
		if op.Mutates() {
			writes--
		}
	}
	defer func() { n.OnDiskOp = nil }()

	ended := make(chan error, 1)
	r.Go(fmt.Sprint("operator at ", r.Elapsed()), func(*sim.Actor) {
		_, err := n.Recover(harness.ParseRecover(flags))
		ended <- err
	})
	r.RunUntil(time.Minute, func() bool { return writes <= 0 || len(ended) > 0 })
	if len(ended) > 0 {
		if err := <-ended; err != nil {
			r.T.Fatal(err)
		}
		return false
	}

	n.CutPower(n.Disk().Crash(r.Rand()))
	r.RunUntil(time.Minute, func() bool { return len(ended) > 0 })
	return true
}

func hasFinished(r *harness.Cluster, n *sim.Node) bool {
	return strings.Contains(r.Diagnose(n), "Nothing that this command can see")
}

// TestKeptDataHidesNoLaterRollback returns to the snapshot from before the command, and to one from just after it.
func TestKeptDataHidesNoLaterRollback(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		n := r.Nodes[2]
		before := rollBackRows(r, n)
		r.MustRecover(n, "--keep-data")
		after := n.Disk().Kill()

		r.RestartAndWait(n)
		r.RepairAfterLoss(n)
		r.WantKeys("ks.r", helenus.All, offlineRows)
		r.StopAndWait(n)

		for _, snapshot := range []*vfstest.Mem{before, after} {
			r.RestoreDisk(n, snapshot)
			wantsStale(r, r.StartFails(n))
		}
		r.Lose(n)
	})
}

// TestRestartedPeersCannotSettleRollback: the peers may have been restored too, so the operator gets both actions.
func TestRestartedPeersCannotSettleRollback(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		n := r.Nodes[2]
		rollBackRows(r, n)
		r.StopAndWait(r.Nodes[:2]...)
		r.RestartAndWait(r.Nodes[:2]...)

		advice := r.Diagnose(n)
		if harness.AdvisedFlags(advice, offline.Restored) == "" || harness.AdvisedFlags(advice, offline.Rejoin) == "" {
			t.Errorf("the advice lacks an action:\n%s", advice)
		}
	})
}

func TestDeclinedActionChangesNothing(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		n := r.Nodes[2]
		rollBackRows(r, n)
		before, no := r.DiskContents(n), errors.New("no")

		r.Do("operator", func(*sim.Actor) error {
			for _, action := range []offline.Action{offline.Rejoin, offline.KeepData} {
				out, err := n.Recover(offline.Request{Action: action, Confirm: func() error { return no }})
				if !errors.Is(err, no) || !strings.Contains(out, "lost") {
					return fmt.Errorf("--%s must say what it loses, and then ask: %w\n%s", action, err, out)
				}
			}
			return nil
		})
		if !maps.Equal(before, r.DiskContents(n)) {
			t.Error("the disk has changed")
		}
	})
}
