package durability

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/backup"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/cql/client"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
)

// These tests start copies of a cluster's disks that reach the bucket of the original.

const allRows = "SELECT * FROM ks.t"

// diskImages returns copies of the nodes' disks. A node that is running goes on.
func diskImages(nodes []*sim.Node) (images []*vfstest.Mem) {
	for _, n := range nodes {
		images = append(images, n.Disk().Kill())
	}
	return images
}

// rollBackAll kills all nodes, and starts them on images of their disks.
func rollBackAll(r *harness.Cluster, images []*vfstest.Mem) {
	r.KillAndWait(r.Nodes...)
	r.ForgetEpochs()
	for i, n := range r.Nodes {
		n.Tamper()
		n.SetDisk(images[i].Kill())
	}
	r.RestartAndWait(r.Nodes...)
}

// stagingCluster returns a cluster on images of the disks of the first nodes, which reaches the bucket but not the
// original. Its nodes have not started.
func stagingCluster(r *harness.Cluster, images []*vfstest.Mem) *harness.Cluster {
	c := &harness.Cluster{Sim: r.Sim, T: r.T, Conns: map[*sim.Node]*client.Conn{}}
	var addresses []string
	for i := range images {
		addresses = append(addresses, sim.NodeAddress(100+i))
	}
	for i, image := range images {
		o := r.Nodes[i].Options
		o.Name = "staging-" + o.Name
		o.Address = addresses[i]
		o.Seeds = addresses
		o.Disk = image.Kill()
		n, err := r.NewNode(o)
		if err != nil {
			r.T.Fatal(err)
		}
		n.Tamper()
		for _, other := range r.Nodes {
			r.Network().Cut(n.Host(), other.Host(), true)
			r.Network().Cut(other.Host(), n.Host(), true)
		}
		c.Nodes = append(c.Nodes, n)
	}
	return c
}

// hasDiverged reports whether the cluster has stopped its backup, and waits for an operator's choice.
func hasDiverged(r *harness.Cluster) bool {
	return backup.SettingsOf(r.Nodes[0].State()).Diverged != nil
}

func wantDiverged(r *harness.Cluster, want bool) {
	r.T.Helper()
	if hasDiverged(r) != want {
		r.T.Fatalf("%s: diverged is %v, want %v\n%s", r.Nodes[0].Name(), !want, want, sim.Tail(r.Nodes[0].Log()))
	}
}

// startNewHistory makes the choice of a successor, and waits until the new history can be restored.
func startNewHistory(r *harness.Cluster) {
	r.Operate(r.Nodes[0], "/backup/enable", `{"new_history": true}`)
	r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
}

// wantRestored restores ks.t under another name, and compares its rows.
func (r restoring) wantRestored(q report.RestoreRequest, want []string) {
	r.T.Helper()
	q.Keyspace = "ks"
	q.Table = "t"
	q.As = fmt.Sprint("r", r.Nodes[0].State().Epoch)
	r.restore(q)
	r.wantRows("SELECT * FROM ks."+q.As, want)
}

func (r restoring) wantRefused(q report.RestoreRequest, words ...string) {
	r.AdminContains(r.Nodes[0], "/restore/plan", harness.JSON(q), words...)
}

// forbidChanges fails the test if one of some nodes writes or deletes an object of a chain.
func forbidChanges(r *harness.Cluster, nodes []*sim.Node) {
	r.Objects.Before = func(q sim.ObjectRequest) error {
		changes := q.Op == "put" || q.Op == "delete"
		if changes && strings.HasPrefix(q.Name, "nodes/") && slices.Contains(nodes, q.Node) {
			r.Errorf("%s requests to %s %s", q.Node.Name(), q.Op, q.Name)
		}
		return nil
	}
}

func TestBackupAfterRollback(t *testing.T) {
	testenv.Slow(t)
	for _, c := range []struct {
		name    string
		nodes   int
		running bool
	}{{"stopped", 3, false}, {"running", 3, true}, {"one node", 1, false}} {
		t.Run(c.name, func(t *testing.T) {
			var objects *sim.ObjectStore
			var noted, both int64
			var lost, successor []string
			inRestoring(t, sim.Layout{Nodes: c.nodes}, "", func(r restoring) {
				if !c.running {
					r.StopAndWait(r.Nodes...)
				}
				images := diskImages(r.Nodes)
				r.StopAndWait(r.Nodes...)
				r.RestartAndWait(r.Nodes...)
				r.insert(100, 120)
				r.exec("DELETE FROM ks.t WHERE k IN (1, 2, 3)")
				objects = r.Objects
				lost = r.SortedRows(allRows)
				noted = r.point()
				r.RunFor(15 * time.Second)

				r.KillAndWait(r.Nodes...)
				forbidChanges(r.Cluster, r.Nodes)
				rollBackAll(r.Cluster, images)
				r.RunFor(30 * time.Second)
				r.wantRestored(report.RestoreRequest{Time: noted}, lost)
				r.wantRefused(report.RestoreRequest{}, "ambiguous", "--history", "lacks its writes since")
				r.wantRestored(report.RestoreRequest{History: 1}, lost)
				wantDiverged(r.Cluster, true)
				r.AdminContains(r.Nodes[0], "/backup", "", "rolled back or cloned")
				r.AdminContains(r.Nodes[0], "/doctor", "", "backup-diverged", "--new-history")
				r.AdminContains(r.Nodes[0], "/backup/enable", "{}", "--new-history")
				r.RunJob(r.Nodes[0], "/backup/now", "{}", "--new-history")
				r.RunJob(r.Nodes[0], "/backup/prune", "{}", "--new-history")

				startNewHistory(r.Cluster)
				r.insert(200, 210)
				successor, both = r.SortedRows(allRows), r.point()
				r.wantRestored(report.RestoreRequest{Time: noted}, lost)
				r.wantRestored(report.RestoreRequest{Time: both}, successor)
				r.wantRefused(report.RestoreRequest{}, "ambiguous", "history 1", "history 2 (this cluster's)")
				r.wantRestored(report.RestoreRequest{History: 1}, lost)
				r.RunJob(r.Nodes[0], "/backup/verify", "{}", "")
				r.RunJob(r.Nodes[0], "/backup/prune", `{"history": 1}`, "its retention lasts")
				r.RunJob(r.Nodes[0], "/backup/prune", `{"history": 2}`, "own")
				r.Objects.Before = nil
			})
			if c.running {
				return
			}
			harness.Run(t, 2, sim.Layout{Nodes: 1}, func(c *harness.Cluster) {
				r := restoring{c}
				r.Objects = objects
				r.wantRestored(report.RestoreRequest{From: harness.RestoreURL, Time: noted}, lost)
				r.wantRestored(report.RestoreRequest{From: harness.RestoreURL, Time: both}, successor)
				r.wantRefused(report.RestoreRequest{From: harness.RestoreURL}, "ambiguous")
				r.wantRefused(report.RestoreRequest{From: harness.RestoreURL, History: 3}, "no history 3")
			})
		})
	}
}

// The bucket is unreachable after a rollback, so it is the restore's own request to archive that reveals the rollback.
func TestRestoreOfLatestRevealsRollback(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, `, "archive_seconds": 600`, func(r restoring) {
		images := diskImages(r.Nodes)
		r.insert(100, 110)
		r.Operate(r.Nodes[0], "/backup/sync", "{}")
		r.KillAndWait(r.Nodes...)
		r.Objects.Before = func(sim.ObjectRequest) error { return errors.New("access denied") }
		rollBackAll(r.Cluster, images)
		r.insert(200, 210)
		r.RunFor(time.Minute)
		wantDiverged(r.Cluster, false)

		// The request to archive fails, but the bucket works again when the restore is planned.
		r.Objects.Before = func(q sim.ObjectRequest) error {
			if strings.Contains(q.Name, "/claims/") {
				return bucket.ErrUnreachable
			}
			return nil
		}
		r.wantRefused(report.RestoreRequest{}, "rolled back", "--history")
		r.Operate(r.Nodes[0], "/restore/plan", harness.JSON(report.RestoreRequest{History: 1}))

		r.Objects.Before = nil
		r.wantRefused(report.RestoreRequest{}, "ambiguous", "--history")
	})
}

// The history that has replaced the abandoned one cannot restore any time, and the reader is another cluster.
func TestLatestIsAmbiguousIfNewHistoryIsIncomplete(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 1}, "", func(r restoring) {
		images := diskImages(r.Nodes)
		r.Operate(r.Nodes[0], "/backup/sync", "{}")
		rollBackAll(r.Cluster, images)
		r.RunUntil(time.Minute, func() bool { return hasDiverged(r.Cluster) })
		r.RunFor(time.Second)
		startNewHistory(r.Cluster)
		const url = "s3://bucket/copy"
		r.Objects.Copy(harness.RestoreURL, url, func(name string) bool {
			return !strings.HasPrefix(name, "histories/") || !strings.Contains(name, "-manifest-")
		})
		r.wantRefused(report.RestoreRequest{From: url}, "ambiguous", "has no restorable time")
	})
}

// A staging cluster has two of three nodes. One of them is down in production, so nobody else continues its chain.
func TestStagingCloneLeavesBackupAlone(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, `, "retention_seconds": 3600`, func(r restoring) {
		r.KillAndWait(r.Nodes[1])
		r.Operate(r.Nodes[0], "/backup/sync", "{}")
		s := restoring{stagingCluster(r.Cluster, diskImages(r.Nodes[:2]))}
		forbidChanges(r.Cluster, s.Nodes)
		s.RestartAndWait(s.Nodes...)
		r.insert(100, 110)
		r.RunFor(time.Minute)
		s.insert(200, 210)
		r.RestartAndWait(r.Nodes[1])
		want, at := r.SortedRows(allRows), r.point()
		r.wantRestored(report.RestoreRequest{Time: at}, want)
		wantDiverged(r.Cluster, false)
		wantDiverged(s.Cluster, true)
		s.wantRefused(report.RestoreRequest{Time: at}, "ambiguous", "which this cluster left")

		// As a copy it cannot come back to the URL, whatever it does in between.
		s.Operate(s.Nodes[0], "/backup/disable", "{}")
		s.AdminContains(s.Nodes[0], "/backup/enable", "{}", "another URL")
		s.RunJob(s.Nodes[0], "/backup/prune", "{}", "another URL")
		r.Objects.Before = nil
		s.Operate(s.Nodes[0], "/backup/enable", `{"url": "s3://bucket/staging"}`)
		s.RunJob(s.Nodes[0], "/backup/now", "{}", "")
		s.AdminContains(s.Nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q}`, harness.RestoreURL),
			"continues beyond")

		// If it starts a history there by mistake, production only reports that.
		s.Operate(s.Nodes[0], "/backup/enable",
			fmt.Sprintf(`{"url": %q, "new_history": true, "retention_seconds": 60}`, harness.RestoreURL))
		forbidChanges(r.Cluster, s.Nodes)
		r.RunFor(2 * time.Minute)
		s.RunJob(s.Nodes[0], "/backup/prune", "{}", "")
		status := harness.Admin[report.BackupStatus](r.Cluster, r.Nodes[0], "/backup", "")
		if status.Health.Problem != "" || !slices.Equal(status.OtherHistories, []int{2}) {
			r.Errorf("production has the health %+v and the other histories %v", status.Health, status.OtherHistories)
		}
		late := r.point()
		r.wantRefused(report.RestoreRequest{Time: late}, "ambiguous")
		r.wantRestored(report.RestoreRequest{Time: late, History: 1}, want)
		r.wantRestored(report.RestoreRequest{Time: at}, want)

		r.KillAndWait(s.Nodes...)
		r.Operate(r.Nodes[0], "/backup/enable", `{"retention_seconds": 60}`)
		r.RunFor(time.Minute)
		r.RunJob(r.Nodes[0], "/backup/prune", `{"history": 2}`, "")
		if left := r.ObjectsWith("histories/"); len(left) != 1 {
			r.Errorf("the deleted history has the objects %v", left)
		}
		r.wantRestored(report.RestoreRequest{}, want)
	})
}

// A staging cluster has two of three nodes, whose originals are running but cannot reach the bucket. The third node of
// production either goes on uploading, or is cut off too until staging has taken over the history.
func TestCloneDuringBucketOutage(t *testing.T) {
	testenv.Slow(t)
	for _, thirdUploads := range []bool{true, false} {
		var objects *sim.ObjectStore
		var at int64
		inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
			cutOff := r.Nodes
			if thirdUploads {
				cutOff = r.Nodes[:2]
			}
			r.Objects.Before = func(q sim.ObjectRequest) error {
				if slices.Contains(cutOff, q.Node) {
					return errors.New("access denied")
				}
				return nil
			}
			r.RunFor(15 * time.Second)
			s := restoring{stagingCluster(r.Cluster, diskImages(r.Nodes[:2]))}
			s.RestartAndWait(s.Nodes...)
			r.insert(100, 110)
			r.RunFor(time.Minute)
			cutOff = r.Nodes[:2]
			s.insert(200, 210)
			objects, at = r.Objects, r.point()
			r.RunFor(time.Minute)
			wantDiverged(s.Cluster, thirdUploads)
			wantDiverged(r.Cluster, !thirdUploads)
			cutOff = nil
			r.RunFor(time.Minute)
			r.KillAndWait(s.Nodes...)
		})
		harness.Run(t, 2, sim.Layout{Nodes: 1}, func(c *harness.Cluster) {
			c.Objects = objects
			restoring{c}.restore(report.RestoreRequest{From: harness.RestoreURL, Time: at, Keyspace: "ks", Table: "t",
				As: "u"})
			want := map[bool]string{true: "100", false: "200"}[thirdUploads]
			if got, _ := c.Query(c.Nodes[0], helenus.One, "SELECT k FROM ks.u WHERE k IN (100, 200)"); got != want {
				t.Errorf("the restore has the keys %q, want %s", got, want)
			}
		})
	}
}

// Both copies start on the same disks, one of them a little earlier. At most one continues the history.
func TestCopiesRaceForBackup(t *testing.T) {
	testenv.Slow(t)
	for _, lead := range []time.Duration{0, 20 * time.Second} {
		inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
			before, early := r.SortedRows(allRows), r.point()
			r.StopAndWait(r.Nodes...)
			s := restoring{stagingCluster(r.Cluster, diskImages(r.Nodes))}
			for _, n := range s.Nodes {
				r.Restart(n)
			}
			r.RunFor(lead)
			r.RestartAndWait(slices.Concat(r.Nodes, s.Nodes)...)
			r.RunFor(20 * time.Second)
			r.insert(100, 110)
			s.insert(200, 210)
			at := r.point()
			r.RunFor(30 * time.Second)
			if !hasDiverged(r.Cluster) && (lead > 0 || !hasDiverged(s.Cluster)) {
				t.Fatalf("with a lead of %v, production continues the history", lead)
			}
			for _, c := range []restoring{r, s} {
				if hasDiverged(c.Cluster) {
					startNewHistory(c.Cluster)
				} else {
					c.wantRestored(report.RestoreRequest{Time: at, History: 1}, c.SortedRows(allRows))
				}
				c.wantRestored(report.RestoreRequest{Time: early}, before)
			}
			if !hasDiverged(s.Cluster) && lead > 0 { // only the rows of staging were uploaded at that time
				r.wantRefused(report.RestoreRequest{Time: at}, "ambiguous")
			}
			r.KillAndWait(s.Nodes...)
		})
	}
}

// Nodes crash and lose power before and after every kind of request to the bucket.
func TestCrashesDoNotStopBackup(t *testing.T) {
	testenv.Slow(t)
	for _, mode := range []string{"group", "periodic"} {
		l := sim.Layout{Nodes: 3, Settings: map[string]string{"commitlog_sync": mode}}
		if mode == "periodic" {
			l.Settings["commitlog_sync_decided"] = "true"
		}
		inRestoring(t, l, `, "archive_seconds": 2`, func(r restoring) {
			for i := range 12 {
				victim, left := r.Nodes[1+i%2], 1+r.Rand().IntN(4)
				hook := func(q sim.ObjectRequest) error {
					if q.Node == victim && q.Op == "put" {
						if left--; left == 0 {
							[]func(*sim.Node){r.Kill, r.CutPower}[i/2%2](victim)
						}
					}
					return nil
				}
				r.Objects.Before, r.Objects.After = hook, nil
				if i/4%2 == 0 {
					r.Objects.Before, r.Objects.After = nil, hook
				}
				r.insert(100+i, 101+i)
				r.RunUntil(time.Minute, func() bool { return !victim.Alive() })
				r.RestartAndWait(victim)
			}
			for n, c := range r.Conns {
				_ = c.Close()
				delete(r.Conns, n)
			}
			for _, n := range r.Nodes {
				r.CutPower(n)
			}
			r.RestartAndWait(r.Nodes...)
			r.RunFor(15 * time.Second)
			wantDiverged(r.Cluster, false)
			r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
			r.wantRestored(report.RestoreRequest{}, r.SortedRows(allRows))
		})
	}
}

// The other nodes reject a node that alone was rolled back, so it must not stop their backup.
func TestRollbackOfOneNodeKeepsBackup(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		n := r.Nodes[2]
		image := n.Disk().Kill()
		r.insert(100, 110)
		r.RunFor(15 * time.Second)
		r.KillAndWait(n)
		current := n.Disk()
		n.SetDisk(image)
		n.MayBeStale = true
		forbidChanges(r.Cluster, r.Nodes[2:])
		r.Restart(n)
		r.RunFor(time.Minute)
		wantDiverged(r.Cluster, false)
		r.KillAndWait(n)
		n.SetDisk(current)
		r.Objects.Before = nil
		r.RestartAndWait(n)
		r.wantRestored(report.RestoreRequest{}, r.SortedRows(allRows))
	})
}

// The nodes of a copy have since left the original, and their chains are pruned. Either the last claim or the members
// of the history must stop the copy.
func TestCopyOfFormerMembersLeavesBackupAlone(t *testing.T) {
	testenv.Slow(t)
	for _, claimsLost := range []bool{false, true} {
		inRestoring(t, sim.Layout{Nodes: 3}, `, "retention_seconds": 60, "base_seconds": 60`, func(r restoring) {
			r.Operate(r.Nodes[0], "/backup/sync", "{}")
			former := slices.Clone(r.Nodes[:2]) // a majority
			s := restoring{stagingCluster(r.Cluster, diskImages(former))}
			if claimsLost {
				former = slices.Clone(r.Nodes)
			}
			for range former {
				r.AddNode()
				r.AwaitStable(10 * time.Minute)
			}
			var chains []string
			for _, n := range former {
				chains = append(chains, n.HostID().String())
				last, id := r.Nodes[len(r.Nodes)-1], n.HostID()
				r.Operate(n, "/decommission", "{}")
				r.RunUntil(10*time.Minute, func() bool { return last.State().Node(id) == nil })
				r.StopRemoved(n)
				r.AwaitStable(10 * time.Minute)
			}
			for _, a := range s.Nodes {
				for _, b := range r.Nodes {
					r.Network().Cut(a.Host(), b.Host(), true)
					r.Network().Cut(b.Host(), a.Host(), true)
				}
			}
			r.RunFor(3 * time.Minute)
			r.RunJob(r.Nodes[0], "/backup/prune", "{}", "")
			for _, host := range chains {
				if left := r.ObjectsWith(host); len(left) != 1 {
					r.Errorf("a former member has the objects %v, want its last claim", left)
				}
				if claimsLost {
					r.deleteObjects(host)
				}
			}
			forbidChanges(r.Cluster, s.Nodes)
			s.RestartAndWait(s.Nodes...)
			r.RunFor(time.Minute)
			wantDiverged(s.Cluster, true)
			wantDiverged(r.Cluster, false)
			r.wantRestored(report.RestoreRequest{}, r.SortedRows(allRows))
		})
	}
}

// A node without its record of claims cannot be told from a clone.
func TestBackupAfterLossOfClaims(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		n := r.Nodes[2]
		r.StopAndWait(n)
		r.RemoveFiles(n, "/data/metadata/claims")
		r.RestartAndWait(n)
		r.RunFor(30 * time.Second)
		wantDiverged(r.Cluster, true)

		startNewHistory(r.Cluster)
		r.insert(100, 110)
		r.wantRestored(report.RestoreRequest{Time: r.point(), History: 2}, r.SortedRows(allRows))
	})
}
