package sim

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
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
)

// These tests start copies of a cluster's disks that reach the bucket of the original.

const allRows = "SELECT * FROM ks.t"

// diskImages returns copies of the nodes' disks. A node that is running goes on.
func diskImages(nodes []*Node) (images []*vfstest.Mem) {
	for _, n := range nodes {
		images = append(images, n.Disk().Kill())
	}
	return images
}

// rollBackAll kills all nodes, and starts them on images of their disks.
func (r *testCluster) rollBackAll(images []*vfstest.Mem) {
	r.die(r.nodes...)
	r.forgetEpochs()
	for i, n := range r.nodes {
		n.Tamper()
		n.disk = images[i].Kill()
	}
	r.restart(r.nodes...)
}

// staging returns a cluster on images of the disks of the first nodes, which reaches the bucket but not the original.
// Its nodes have not started.
func (r *testCluster) staging(images []*vfstest.Mem) *testCluster {
	c := &testCluster{Sim: r.Sim, t: r.t, conns: map[*Node]*client.Conn{}}
	var addresses []string
	for i := range images {
		addresses = append(addresses, address(100+i))
	}
	for i, image := range images {
		o := r.nodes[i].options
		o.Name = "staging-" + o.Name
		o.Address = addresses[i]
		o.Seeds = addresses
		o.Disk = image.Kill()
		n, err := r.NewNode(o)
		if err != nil {
			r.t.Fatal(err)
		}
		n.Tamper()
		for _, other := range r.nodes {
			r.net.Cut(n.host, other.host, true)
			r.net.Cut(other.host, n.host, true)
		}
		c.nodes = append(c.nodes, n)
	}
	return c
}

// diverged reports whether the cluster has stopped its backup, and waits for an operator's choice.
func (r *testCluster) diverged() bool { return backup.SettingsOf(r.nodes[0].State()).Diverged != nil }

func (r *testCluster) wantDiverged(want bool) {
	r.t.Helper()
	if r.diverged() != want {
		r.t.Fatalf("%s: diverged is %v, want %v\n%s", r.nodes[0].name, !want, want, tail(r.nodes[0].Log()))
	}
}

// startNewHistory makes the choice of a successor, and waits until the new history can be restored.
func (r *testCluster) startNewHistory() {
	r.operate(r.nodes[0], "/backup/enable", `{"new_history": true}`)
	r.runJob(r.nodes[0], "/backup/now", "{}", "")
}

// wantRestored restores ks.t under another name, and compares its rows.
func (r restoring) wantRestored(q report.RestoreRequest, want []string) {
	r.t.Helper()
	q.Keyspace = "ks"
	q.Table = "t"
	q.As = fmt.Sprint("r", r.nodes[0].State().Epoch)
	r.restore(q)
	r.wantRows("SELECT * FROM ks."+q.As, want)
}

func (r restoring) wantRefused(q report.RestoreRequest, words ...string) {
	r.adminContains(r.nodes[0], "/restore/plan", jsonOf(q), words...)
}

// forbidChanges fails the test if one of some nodes writes or deletes an object of a chain.
func (r *testCluster) forbidChanges(nodes []*Node) {
	r.Objects.Before = func(q ObjectRequest) error {
		changes := q.Op == "put" || q.Op == "delete"
		if changes && strings.HasPrefix(q.Name, "nodes/") && slices.Contains(nodes, q.Node) {
			r.Errorf("%s requests to %s %s", q.Node.name, q.Op, q.Name)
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
			var objects *ObjectStore
			var noted, both int64
			var lost, successor []string
			inRestoring(t, Layout{Nodes: c.nodes}, "", func(r restoring) {
				if !c.running {
					r.stop(r.nodes...)
				}
				images := diskImages(r.nodes)
				r.stop(r.nodes...)
				r.restart(r.nodes...)
				r.insert(100, 120)
				r.exec("DELETE FROM ks.t WHERE k IN (1, 2, 3)")
				objects = r.Objects
				lost = r.lines(allRows)
				noted = r.point()
				r.RunFor(15 * time.Second)

				r.die(r.nodes...)
				r.forbidChanges(r.nodes)
				r.rollBackAll(images)
				r.RunFor(30 * time.Second)
				r.wantRestored(report.RestoreRequest{Time: noted}, lost)
				r.wantRefused(report.RestoreRequest{}, "ambiguous", "--history", "lacks its writes since")
				r.wantRestored(report.RestoreRequest{History: 1}, lost)
				r.wantDiverged(true)
				r.adminContains(r.nodes[0], "/backup", "", "rolled back or cloned")
				r.adminContains(r.nodes[0], "/doctor", "", "backup-diverged", "--new-history")
				r.adminContains(r.nodes[0], "/backup/enable", "{}", "--new-history")
				r.runJob(r.nodes[0], "/backup/now", "{}", "--new-history")
				r.runJob(r.nodes[0], "/backup/prune", "{}", "--new-history")

				r.startNewHistory()
				r.insert(200, 210)
				successor, both = r.lines(allRows), r.point()
				r.wantRestored(report.RestoreRequest{Time: noted}, lost)
				r.wantRestored(report.RestoreRequest{Time: both}, successor)
				r.wantRefused(report.RestoreRequest{}, "ambiguous", "history 1", "history 2 (this cluster's)")
				r.wantRestored(report.RestoreRequest{History: 1}, lost)
				r.runJob(r.nodes[0], "/backup/verify", "{}", "")
				r.runJob(r.nodes[0], "/backup/prune", `{"history": 1}`, "its retention lasts")
				r.runJob(r.nodes[0], "/backup/prune", `{"history": 2}`, "own")
				r.Objects.Before = nil
			})
			if c.running {
				return
			}
			inCluster(t, 2, Layout{Nodes: 1}, func(c *testCluster) {
				r := restoring{c}
				r.Objects = objects
				r.wantRestored(report.RestoreRequest{From: restoreURL, Time: noted}, lost)
				r.wantRestored(report.RestoreRequest{From: restoreURL, Time: both}, successor)
				r.wantRefused(report.RestoreRequest{From: restoreURL}, "ambiguous")
				r.wantRefused(report.RestoreRequest{From: restoreURL, History: 3}, "no history 3")
			})
		})
	}
}

// The bucket is unreachable after a rollback, so it is the restore's own request to archive that reveals the rollback.
func TestRestoreOfLatestRevealsRollback(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, Layout{Nodes: 3}, `, "archive_seconds": 600`, func(r restoring) {
		images := diskImages(r.nodes)
		r.insert(100, 110)
		r.operate(r.nodes[0], "/backup/sync", "{}")
		r.die(r.nodes...)
		r.Objects.Before = func(ObjectRequest) error { return errors.New("access denied") }
		r.rollBackAll(images)
		r.insert(200, 210)
		r.RunFor(time.Minute)
		r.wantDiverged(false)

		// The request to archive fails, but the bucket works again when the restore is planned.
		r.Objects.Before = func(q ObjectRequest) error {
			if strings.Contains(q.Name, "/claims/") {
				return bucket.ErrUnreachable
			}
			return nil
		}
		r.wantRefused(report.RestoreRequest{}, "rolled back", "--history")
		r.operate(r.nodes[0], "/restore/plan", jsonOf(report.RestoreRequest{History: 1}))

		r.Objects.Before = nil
		r.wantRefused(report.RestoreRequest{}, "ambiguous", "--history")
	})
}

// The history that has replaced the abandoned one cannot restore any time, and the reader is another cluster.
func TestLatestIsAmbiguousIfNewHistoryIsIncomplete(t *testing.T) {
	inRestoring(t, Layout{Nodes: 1}, "", func(r restoring) {
		images := diskImages(r.nodes)
		r.operate(r.nodes[0], "/backup/sync", "{}")
		r.rollBackAll(images)
		r.RunUntil(time.Minute, r.diverged)
		r.RunFor(time.Second)
		r.startNewHistory()
		const url = "s3://bucket/copy"
		r.Objects.copy(restoreURL, url, func(name string) bool {
			return !strings.HasPrefix(name, "histories/") || !strings.Contains(name, "-manifest-")
		})
		r.wantRefused(report.RestoreRequest{From: url}, "ambiguous", "has no restorable time")
	})
}

// A staging cluster has two of three nodes. One of them is down in production, so nobody else continues its chain.
func TestStagingCloneLeavesBackupAlone(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, Layout{Nodes: 3}, `, "retention_seconds": 3600`, func(r restoring) {
		r.die(r.nodes[1])
		r.operate(r.nodes[0], "/backup/sync", "{}")
		s := restoring{r.staging(diskImages(r.nodes[:2]))}
		r.forbidChanges(s.nodes)
		s.restart(s.nodes...)
		r.insert(100, 110)
		r.RunFor(time.Minute)
		s.insert(200, 210)
		r.restart(r.nodes[1])
		want, at := r.lines(allRows), r.point()
		r.wantRestored(report.RestoreRequest{Time: at}, want)
		r.wantDiverged(false)
		s.wantDiverged(true)
		s.wantRefused(report.RestoreRequest{Time: at}, "ambiguous", "which this cluster left")

		// As a copy it cannot come back to the URL, whatever it does in between.
		s.operate(s.nodes[0], "/backup/disable", "{}")
		s.adminContains(s.nodes[0], "/backup/enable", "{}", "another URL")
		s.runJob(s.nodes[0], "/backup/prune", "{}", "another URL")
		r.Objects.Before = nil
		s.operate(s.nodes[0], "/backup/enable", `{"url": "s3://bucket/staging"}`)
		s.runJob(s.nodes[0], "/backup/now", "{}", "")
		s.adminContains(s.nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q}`, restoreURL), "continues beyond")

		// If it starts a history there by mistake, production only reports that.
		s.operate(s.nodes[0], "/backup/enable",
			fmt.Sprintf(`{"url": %q, "new_history": true, "retention_seconds": 60}`, restoreURL))
		r.forbidChanges(s.nodes)
		r.RunFor(2 * time.Minute)
		s.runJob(s.nodes[0], "/backup/prune", "{}", "")
		status := admin[report.BackupStatus](r.testCluster, r.nodes[0], "/backup", "")
		if status.Health.Problem != "" || !slices.Equal(status.OtherHistories, []int{2}) {
			r.Errorf("production has the health %+v and the other histories %v", status.Health, status.OtherHistories)
		}
		late := r.point()
		r.wantRefused(report.RestoreRequest{Time: late}, "ambiguous")
		r.wantRestored(report.RestoreRequest{Time: late, History: 1}, want)
		r.wantRestored(report.RestoreRequest{Time: at}, want)

		r.die(s.nodes...)
		r.operate(r.nodes[0], "/backup/enable", `{"retention_seconds": 60}`)
		r.RunFor(time.Minute)
		r.runJob(r.nodes[0], "/backup/prune", `{"history": 2}`, "")
		if left := r.objectsWith("histories/"); len(left) != 1 {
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
		var objects *ObjectStore
		var at int64
		inRestoring(t, Layout{Nodes: 3}, "", func(r restoring) {
			cutOff := r.nodes
			if thirdUploads {
				cutOff = r.nodes[:2]
			}
			r.Objects.Before = func(q ObjectRequest) error {
				if slices.Contains(cutOff, q.Node) {
					return errors.New("access denied")
				}
				return nil
			}
			r.RunFor(15 * time.Second)
			s := restoring{r.staging(diskImages(r.nodes[:2]))}
			s.restart(s.nodes...)
			r.insert(100, 110)
			r.RunFor(time.Minute)
			cutOff = r.nodes[:2]
			s.insert(200, 210)
			objects, at = r.Objects, r.point()
			r.RunFor(time.Minute)
			s.wantDiverged(thirdUploads)
			r.wantDiverged(!thirdUploads)
			cutOff = nil
			r.RunFor(time.Minute)
			r.die(s.nodes...)
		})
		inCluster(t, 2, Layout{Nodes: 1}, func(c *testCluster) {
			c.Objects = objects
			restoring{c}.restore(report.RestoreRequest{From: restoreURL, Time: at, Keyspace: "ks", Table: "t", As: "u"})
			want := map[bool]string{true: "100", false: "200"}[thirdUploads]
			if got, _ := c.query(c.nodes[0], helenus.One, "SELECT k FROM ks.u WHERE k IN (100, 200)"); got != want {
				t.Errorf("the restore has the keys %q, want %s", got, want)
			}
		})
	}
}

// Both copies start on the same disks, one of them a little earlier. At most one continues the history.
func TestCopiesRaceForBackup(t *testing.T) {
	testenv.Slow(t)
	for _, lead := range []time.Duration{0, 20 * time.Second} {
		inRestoring(t, Layout{Nodes: 3}, "", func(r restoring) {
			before, early := r.lines(allRows), r.point()
			r.stop(r.nodes...)
			s := restoring{r.staging(diskImages(r.nodes))}
			for _, n := range s.nodes {
				r.Restart(n)
			}
			r.RunFor(lead)
			r.restart(slices.Concat(r.nodes, s.nodes)...)
			r.RunFor(20 * time.Second)
			r.insert(100, 110)
			s.insert(200, 210)
			at := r.point()
			r.RunFor(30 * time.Second)
			if !r.diverged() && (lead > 0 || !s.diverged()) {
				t.Fatalf("with a lead of %v, production continues the history", lead)
			}
			for _, c := range []restoring{r, s} {
				if c.diverged() {
					c.startNewHistory()
				} else {
					c.wantRestored(report.RestoreRequest{Time: at, History: 1}, c.lines(allRows))
				}
				c.wantRestored(report.RestoreRequest{Time: early}, before)
			}
			if !s.diverged() && lead > 0 { // only the rows of staging were uploaded at that time
				r.wantRefused(report.RestoreRequest{Time: at}, "ambiguous")
			}
			r.die(s.nodes...)
		})
	}
}

// Nodes crash and lose power before and after every kind of request to the bucket.
func TestCrashesDoNotStopBackup(t *testing.T) {
	testenv.Slow(t)
	for _, mode := range []string{"group", "periodic"} {
		l := Layout{Nodes: 3, Settings: map[string]string{"commitlog_sync": mode}}
		if mode == "periodic" {
			l.Settings["commitlog_sync_decided"] = "true"
		}
		inRestoring(t, l, `, "archive_seconds": 2`, func(r restoring) {
			for i := range 12 {
				victim, left := r.nodes[1+i%2], 1+r.Rand().IntN(4)
				hook := func(q ObjectRequest) error {
					if q.Node == victim && q.Op == "put" {
						if left--; left == 0 {
							[]func(*Node){r.kill, r.power}[i/2%2](victim)
						}
					}
					return nil
				}
				r.Objects.Before, r.Objects.After = hook, nil
				if i/4%2 == 0 {
					r.Objects.Before, r.Objects.After = nil, hook
				}
				r.insert(100+i, 101+i)
				r.RunUntil(time.Minute, func() bool { return !victim.alive() })
				r.restart(victim)
			}
			for n, c := range r.conns {
				_ = c.Close()
				delete(r.conns, n)
			}
			for _, n := range r.nodes {
				r.power(n)
			}
			r.restart(r.nodes...)
			r.RunFor(15 * time.Second)
			r.wantDiverged(false)
			r.runJob(r.nodes[0], "/backup/now", "{}", "")
			r.wantRestored(report.RestoreRequest{}, r.lines(allRows))
		})
	}
}

// The other nodes reject a node that alone was rolled back, so it must not stop their backup.
func TestRollbackOfOneNodeKeepsBackup(t *testing.T) {
	inRestoring(t, Layout{Nodes: 3}, "", func(r restoring) {
		n := r.nodes[2]
		image := n.Disk().Kill()
		r.insert(100, 110)
		r.RunFor(15 * time.Second)
		r.die(n)
		current := n.disk
		n.disk, n.mayBeStale = image, true
		r.forbidChanges(r.nodes[2:])
		r.Restart(n)
		r.RunFor(time.Minute)
		r.wantDiverged(false)
		r.die(n)
		n.disk, r.Objects.Before = current, nil
		r.restart(n)
		r.wantRestored(report.RestoreRequest{}, r.lines(allRows))
	})
}

// The nodes of a copy have since left the original, and their chains are pruned. Either the last claim or the members
// of the history must stop the copy.
func TestCopyOfFormerMembersLeavesBackupAlone(t *testing.T) {
	testenv.Slow(t)
	for _, claimsLost := range []bool{false, true} {
		inRestoring(t, Layout{Nodes: 3}, `, "retention_seconds": 60, "base_seconds": 60`, func(r restoring) {
			r.operate(r.nodes[0], "/backup/sync", "{}")
			former := slices.Clone(r.nodes[:2]) // a majority
			s := restoring{r.staging(diskImages(former))}
			if claimsLost {
				former = slices.Clone(r.nodes)
			}
			for range former {
				r.add()
				r.awaitStable(10 * time.Minute)
			}
			var chains []string
			for _, n := range former {
				chains = append(chains, n.HostID().String())
				last, id := r.nodes[len(r.nodes)-1], n.HostID()
				r.operate(n, "/decommission", "{}")
				r.RunUntil(10*time.Minute, func() bool { return last.State().Node(id) == nil })
				r.removed(n)
				r.awaitStable(10 * time.Minute)
			}
			for _, a := range s.nodes {
				for _, b := range r.nodes {
					r.net.Cut(a.host, b.host, true)
					r.net.Cut(b.host, a.host, true)
				}
			}
			r.RunFor(3 * time.Minute)
			r.runJob(r.nodes[0], "/backup/prune", "{}", "")
			for _, host := range chains {
				if left := r.objectsWith(host); len(left) != 1 {
					r.Errorf("a former member has the objects %v, want its last claim", left)
				}
				if claimsLost {
					r.deleteObjects(host)
				}
			}
			r.forbidChanges(s.nodes)
			s.restart(s.nodes...)
			r.RunFor(time.Minute)
			s.wantDiverged(true)
			r.wantDiverged(false)
			r.wantRestored(report.RestoreRequest{}, r.lines(allRows))
		})
	}
}

// A node without its record of claims cannot be told from a clone.
func TestBackupAfterLossOfClaims(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, Layout{Nodes: 3}, "", func(r restoring) {
		n := r.nodes[2]
		r.stop(n)
		r.removeFiles(n, "/data/metadata/claims")
		r.restart(n)
		r.RunFor(30 * time.Second)
		r.wantDiverged(true)

		r.startNewHistory()
		r.insert(100, 110)
		r.wantRestored(report.RestoreRequest{Time: r.point(), History: 2}, r.lines(allRows))
	})
}
