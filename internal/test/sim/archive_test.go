package sim

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/test/testenv"
)

// These tests check what the nodes upload, and which times that makes restorable. They restore nothing.

const backupURL = "s3://bucket/backups"

// withBackup runs a test on five nodes whose first base backup is complete. settings are more fields of the request
// that enables backup, each with a leading comma.
func withBackup(t *testing.T, settings string, test func(r *testCluster)) {
	inCluster(t, testenv.SeedList(1)[0], fiveNodes, func(r *testCluster) {
		r.define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		r.writeRows(0, 20)
		r.operate(r.nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q%s}`, backupURL, settings))
		r.runJob(r.nodes[1], "/backup/now", "{}", "")
		test(r)
	})
}

func (r *testCluster) writeRows(from, to int) {
	for k := from; k < to; k++ {
		r.must(r.nodes[0], helenus.Quorum, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, %d)", k, k))
	}
}

func (r *testCluster) objects() bucket.Bucket {
	u, _ := bucket.ParseURL(backupURL)
	return r.Objects.Bucket(u)
}

func (r *testCluster) objectNames(prefix string) (names []string) {
	_ = r.objects().List(context.Background(), prefix, "", func(o bucket.Object) error {
		names = append(names, o.Name)
		return nil
	})
	return names
}

// plan plans a restore, and checks that every node would derive the same parts from the restore point.
func (r *testCluster) plan(q chain.Query) (*chain.Plan, error) {
	ctx := context.Background()
	c, err := chain.Open(ctx, r.objects())
	if err == nil {
		err = c.Refresh(ctx)
	}
	if err != nil {
		return nil, err
	}
	plan, err := c.Plan(ctx, q)
	if err != nil {
		return nil, err
	}
	for _, want := range plan.Parts {
		if got, err := c.Part(ctx, plan.Point, want.Host); err != nil || !reflect.DeepEqual(got, want) {
			r.Errorf("the part of %s is %+v, %v; the plan has %+v", want.Host, got, err, want)
		}
	}
	if _, err := c.State(ctx, plan.Point, bucket.Keys{}); err != nil {
		r.Errorf("the metadata of the restore point: %v", err)
	}
	return plan, nil
}

// windows archives the commit logs, and returns the restore windows, of which there must be count.
func (r *testCluster) windows(count int) []report.BackupWindow {
	r.operate(r.nodes[0], "/backup/sync", "{}")
	got := admin[report.BackupList](r, r.nodes[0], "/backup/list", "").Windows
	if len(got) != count || r.nodes[0].Now().Sub(got[count-1].To) > 3*time.Second {
		r.t.Fatalf("at %v the restore windows are %v, want %d that end now", r.nodes[0].Now().UTC(), got, count)
	}
	return got
}

// TestRestoreWindowHasNoHole changes the schema and the ring, and restarts and loses nodes.
func TestRestoreWindowHasNoHole(t *testing.T) {
	testenv.Slow(t)
	withBackup(t, "", func(r *testCluster) {
		r.define("CREATE TABLE ks.gone (k int PRIMARY KEY)", "CREATE INDEX ON ks.t (v)")
		r.must(r.nodes[0], helenus.All, "INSERT INTO ks.gone (k) VALUES (1)", "TRUNCATE ks.t")
		r.define("DROP TABLE ks.gone")
		r.writeRows(20, 40)
		r.die(r.nodes[2])
		r.must(r.nodes[0], helenus.Quorum, "CREATE TABLE ks.late (k int PRIMARY KEY)")
		r.RunFor(30 * time.Second)
		r.restart(r.nodes[2])
		r.add()
		r.RunFor(30 * time.Second)
		r.awaitStable(time.Minute)
		r.RunFor(15 * time.Second)
		r.die(r.nodes[3])
		r.RunFor(time.Minute)
		w := r.windows(1)[0]
		for at := w.From.Unix(); at <= w.To.Unix(); at += 7 {
			if _, err := r.plan(chain.Query{Time: at}); err != nil {
				r.Errorf("%v", err)
			}
		}
		if plan, err := r.plan(chain.Query{Keyspace: "ks", Table: "gone"}); err != nil || len(plan.Tables) != 1 {
			r.Errorf("the dropped table: %+v, %v", plan, err)
		}
		_, err := r.plan(chain.Query{Time: w.From.Unix() - 1})
		if refusal := new(chain.UnrestorableError); !errors.As(err, &refusal) || refusal.After != w.From.Unix() {
			r.Errorf("the second before the window: %v", err)
		}
		if h := admin[report.Ring](r, r.nodes[4], "/status", "").Backup; h == nil || h.Problem != "" ||
			w.To.Sub(*h.Restorable) > 40*time.Second {
			r.Errorf("status shows %+v, and the window is %v", h, w)
		}
	})
}

// A keyspace that has lost its only replica must not silently take a restore of the whole cluster back in time.
func TestLatestThatLagsIsRefused(t *testing.T) {
	withBackup(t, "", func(r *testCluster) {
		r.fillLarge(1, 1)
		r.RunFor(15 * time.Second)
		r.die(r.nodes[3])
		r.RunFor(time.Minute)
		_, err := r.plan(chain.Query{})
		refusal := new(chain.UnrestorableError)
		if !errors.As(err, &refusal) || !strings.Contains(refusal.Cause, "large.t") {
			r.t.Fatalf("the latest time: %v", err)
		}
		for _, q := range []chain.Query{{Time: refusal.Before}, {Keyspace: "ks"}} {
			if _, err := r.plan(q); err != nil {
				r.Errorf("%+v: %v", q, err)
			}
		}
		_, err = r.plan(chain.Query{Keyspace: "ks", Datacenters: []string{"dc_1"}})
		r.wantError("an unknown datacenter", err, "no datacenter")
	})
}

// A new URL gets nothing from before it was set, and verify notices the loss of whole chains.
func TestNewBackupURL(t *testing.T) {
	withBackup(t, `, "archive_seconds": 600`, func(r *testCluster) {
		r.operate(r.nodes[0], "/backup/enable", `{"url": "s3://bucket/other"}`)
		r.RunFor(5 * time.Second)
		r.writeRows(20, 25)
		for _, name := range r.objectNames("nodes/") {
			_ = r.objects().Delete(context.Background(), name)
		}
		r.runJob(r.nodes[0], "/backup/verify", fmt.Sprintf(`{"from": %q}`, backupURL), "cannot restore")
		r.RunFor(5 * time.Second)
		enabled := r.nodes[0].Now().Unix()
		r.operate(r.nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q}`, backupURL))
		r.runJob(r.nodes[1], "/backup/now", "{}", "")
		for _, name := range r.objectNames("nodes/") {
			if strings.Contains(name, "-log-") {
				fields := strings.Split(name, "-")
				if start, _ := strconv.ParseInt(fields[len(fields)-2], 10, 64); start < enabled {
					r.Errorf("%s is from before %d", name, enabled)
				}
			}
		}
	})
}

// TestBucketOutage checks that writes go on, and that the archive catches up without a hole, even after restarts.
func TestBucketOutage(t *testing.T) {
	testenv.Slow(t)
	withBackup(t, "", func(r *testCluster) {
		r.Objects.Unreachable = func(*Node) bool { return true }
		r.writeRows(20, 40)
		r.RunFor(time.Minute)
		r.die(r.nodes[1:]...)
		r.restart(r.nodes[1:]...)
		r.RunFor(time.Minute)
		status := admin[report.BackupStatus](r, r.nodes[0], "/backup", "")
		if !strings.Contains(status.Health.Problem, "cannot read the backup") || status.Nodes[1].Problem == "" {
			r.Errorf("during the outage the status is %+v", status)
		}
		r.Objects.Unreachable = nil
		// Every other upload succeeds but reports a failure.
		count := 0
		r.Objects.After = func(q ObjectRequest) error {
			if count++; q.Op == "put" && count%2 == 0 {
				return bucket.ErrUnreachable
			}
			return nil
		}
		r.RunFor(time.Minute)
		r.Objects.After = nil
		r.windows(1)
		r.runJob(r.nodes[0], "/backup/verify", "{}", "")
	})
}

// TestPruning checks that the bucket stops growing, that the window keeps its length, and that a hold extends it.
func TestPruning(t *testing.T) {
	testenv.Slow(t)
	withBackup(t, `, "base_seconds": 60, "retention_seconds": 120, "archive_seconds": 20`, func(r *testCluster) {
		first := r.windows(1)[0].To
		catalog, _ := chain.Open(context.Background(), r.objects())
		_ = catalog.Hold(context.Background(), "test", first.Unix(), r.nodes[0].Now())
		work := func(minutes int) int {
			for i := range minutes {
				r.writeRows(10*i, 10*i+10)
				r.runJob(r.nodes[0], "/compact", `{"keyspace": "ks"}`, "")
				r.RunFor(time.Minute)
			}
			r.runJob(r.nodes[1], "/backup/prune", "{}", "")
			return len(r.objectNames("nodes/" + r.nodes[0].HostID().String() + "/"))
		}
		held := work(6)
		if _, err := r.plan(chain.Query{Time: first.Unix()}); err != nil {
			r.Errorf("the time that is held: %v", err)
		}
		_ = catalog.Release(context.Background(), "test")
		if left := work(2); left >= held {
			r.Errorf("the chain had %d objects with the hold, and has %d without", held, left)
		}
		w := r.windows(1)[0]
		if age := r.nodes[0].Now().Sub(w.From); age < 2*time.Minute || age > 5*time.Minute {
			r.Errorf("the window reaches back %v, with a retention of 2 minutes", age)
		}
		if _, err := r.plan(chain.Query{Time: w.From.Unix()}); err != nil {
			r.Errorf("the oldest time: %v", err)
		}
		r.runJob(r.nodes[0], "/backup/verify", "{}", "")

		// A full bucket can be pruned.
		r.Objects.Full = true
		r.RunFor(30 * time.Second)
		r.operate(r.nodes[0], "/backup/enable", `{"retention_seconds": 60}`)
		r.runJob(r.nodes[1], "/backup/prune", "{}", "")
		r.Objects.Full = false
		r.windows(1)

		// A backup that has stopped does not expire.
		r.operate(r.nodes[0], "/backup/disable", "{}")
		r.RunFor(5 * time.Minute)
		r.runJob(r.nodes[1], "/backup/prune", "{}", "")
		if plan, err := r.plan(chain.Query{}); err != nil || plan.Point.Time < w.To.Unix() {
			r.Errorf("after pruning a disabled backup: %+v, %v", plan, err)
		}
		r.operate(r.nodes[0], "/backup/enable", "{}")
		r.RunFor(15 * time.Second)
		r.windows(2)
	})
}

// TestLostObjects deletes objects. A restore does without one node's, and a node replaces what it lacks.
func TestLostObjects(t *testing.T) {
	withBackup(t, "", func(r *testCluster) {
		lose := func(n *Node, dir, kind string) {
			names := slices.DeleteFunc(r.objectNames("nodes/"+n.HostID().String()+dir),
				func(name string) bool { return !strings.Contains(name, kind) })
			_ = r.objects().Delete(context.Background(), names[len(names)/2])
		}
		r.RunFor(time.Minute)
		lose(r.nodes[0], "/sstables/", "")
		if plan, err := r.plan(chain.Query{}); err != nil || len(plan.Parts) != 4 || len(plan.Warnings) == 0 {
			r.Errorf("without one SSTable: %+v, %v", plan, err)
		}
		for _, n := range r.nodes[1:] {
			lose(n, "/sequence/", "-log-")
		}
		if _, err := r.plan(chain.Query{Time: r.nodes[0].Now().Unix() - 15}); err == nil {
			r.Errorf("a time after the lost chunks can be restored")
		}
		if plan, err := r.plan(chain.Query{}); err == nil {
			r.Errorf("the latest time is silently %d seconds ago", r.nodes[0].Now().Unix()-plan.Point.Time)
		}
		if list := admin[report.BackupList](r, r.nodes[0], "/backup/list", ""); slices.ContainsFunc(list.Nodes,
			func(n report.BackupChain) bool { return len(n.Problems) != 1 }) {
			r.Errorf("the list is %+v, want one problem for each node", list.Nodes)
		}
		r.runJob(r.nodes[1], "/backup/prune", "{}", "")
		r.RunFor(30 * time.Second)
		if plan, err := r.plan(chain.Query{}); err != nil || len(plan.Parts) != 5 ||
			plan.Point.Time < r.nodes[0].Now().Unix()-15 {
			r.Errorf("after pruning: %+v, %v", plan, err)
		}
	})
}

// TestBackupAfterClockJump sets all clocks a month ahead for a minute. Nothing expires, and the archive goes on.
func TestBackupAfterClockJump(t *testing.T) {
	testenv.Slow(t)
	withBackup(t, "", func(r *testCluster) {
		before := r.windows(1)[0]
		r.setClocks(30 * 24 * time.Hour)
		r.RunFor(time.Minute)
		r.runJob(r.nodes[1], "/backup/prune", "{}", "")
		r.setClocks(0)
		r.RunFor(time.Minute)
		now := r.nodes[0].Now().Unix()
		for at, want := range map[int64]bool{before.From.Unix(): true, now - 90: false, now - 15: true} {
			if _, err := r.plan(chain.Query{Time: at}); (err == nil) != want {
				r.Errorf("%d seconds ago: %v, want restorable = %v", now-at, err, want)
			}
		}
		if _, err := r.plan(chain.Query{Time: now + 30*24*3600 - 75}); err == nil {
			r.Errorf("the wrong time can be restored")
		}
		if plan, err := r.plan(chain.Query{}); err != nil || plan.Point.Time > now || plan.Point.Time < now-15 {
			r.Errorf("at %d the newest restore point is %+v, %v", now, plan, err)
		}
	})
}

func TestBackupRefusals(t *testing.T) {
	inCluster(t, testenv.SeedList(1)[0], fiveNodes, func(r *testCluster) {
		enable := func(body, words string) {
			r.do("operator", func(*Actor) error {
				_, err := r.nodes[0].Operate(context.Background(), "/backup/enable", body)
				r.wantError(body, err, words)
				return nil
			})
			if admin[report.BackupStatus](r, r.nodes[0], "/backup", "").Settings.Enabled {
				r.Errorf("%s has enabled backup", body)
			}
		}
		valid := fmt.Sprintf(`{"url": %q`, backupURL)
		enable("{}", "name where")
		enable(valid+`, "recipients": ["nonsense"]}`, "age")
		enable(valid+`, "datacenters": ["mars"]}`, "no datacenter")
		r.Objects.Full = true
		enable(valid+"}", "full")
		r.Objects.Full, r.Objects.Unreachable = false, func(n *Node) bool { return n == r.nodes[3] }
		enable(valid+"}", "10.0.0.4: ")
		r.Objects.Unreachable = nil
		other := *r.nodes[0].State()
		other.ClusterID[0]++
		_ = r.objects().Delete(context.Background(), "cluster")
		if err := chain.Create(context.Background(), r.objects(), &other); err != nil {
			r.t.Fatal(err)
		}
		enable(valid+"}", "another cluster")
	})
}
