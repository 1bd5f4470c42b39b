package durability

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
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// These tests check what the nodes upload, and which times that makes restorable. They restore nothing.

const backupURL = "s3://bucket/backups"

// withBackup runs a test on five nodes whose first base backup is complete. settings are more fields of the request
// that enables backup, each with a leading comma.
func withBackup(t *testing.T, settings string, test func(r *harness.Cluster)) {
	harness.Run(t, testenv.SeedList(1)[0], harness.FiveNodes, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		writeRows(r, 0, 20)
		r.Operate(r.Nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q%s}`, backupURL, settings))
		r.RunJob(r.Nodes[1], "/backup/now", "{}", "")
		test(r)
	})
}

func writeRows(r *harness.Cluster, from, to int) {
	for k := from; k < to; k++ {
		r.Must(r.Nodes[0], helenus.Quorum, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, %d)", k, k))
	}
}

func archiveBucket(r *harness.Cluster) bucket.Bucket {
	u, _ := bucket.ParseURL(backupURL)
	return r.Objects.Bucket(u)
}

func objectNames(r *harness.Cluster, prefix string) (names []string) {
	_ = archiveBucket(r).List(context.Background(), prefix, "", func(o bucket.Object) error {
		names = append(names, o.Name)
		return nil
	})
	return names
}

// planRestore plans a restore, and checks that every node would derive the same parts from the restore point.
func planRestore(r *harness.Cluster, q chain.Query) (*chain.Plan, error) {
	ctx := context.Background()
	c, err := chain.Open(ctx, archiveBucket(r))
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

// restoreWindows archives the commit logs, and returns the restore windows, of which there must be count.
func restoreWindows(r *harness.Cluster, count int) []report.BackupWindow {
	r.Operate(r.Nodes[0], "/backup/sync", "{}")
	got := harness.Admin[report.BackupList](r, r.Nodes[0], "/backup/list", "").Windows
	if len(got) != count || r.Nodes[0].Now().Sub(got[count-1].To) > 3*time.Second {
		r.T.Fatalf("at %v the restore windows are %v, want %d that end now", r.Nodes[0].Now().UTC(), got, count)
	}
	return got
}

// TestRestoreWindowHasNoHole changes the schema and the ring, and restarts and loses nodes.
func TestRestoreWindowHasNoHole(t *testing.T) {
	testenv.Slow(t)
	withBackup(t, "", func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.gone (k int PRIMARY KEY)", "CREATE INDEX ON ks.t (v)")
		r.Must(r.Nodes[0], helenus.All, "INSERT INTO ks.gone (k) VALUES (1)", "TRUNCATE ks.t")
		r.Define("DROP TABLE ks.gone")
		writeRows(r, 20, 40)
		r.KillAndWait(r.Nodes[2])
		r.Must(r.Nodes[0], helenus.Quorum, "CREATE TABLE ks.late (k int PRIMARY KEY)")
		r.RunFor(30 * time.Second)
		r.RestartAndWait(r.Nodes[2])
		r.AddNode()
		r.RunFor(30 * time.Second)
		r.AwaitStable(time.Minute)
		r.RunFor(15 * time.Second)
		r.KillAndWait(r.Nodes[3])
		r.RunFor(time.Minute)
		w := restoreWindows(r, 1)[0]
		for at := w.From.Unix(); at <= w.To.Unix(); at += 7 {
			if _, err := planRestore(r, chain.Query{Time: at}); err != nil {
				r.Errorf("%v", err)
			}
		}
		if plan, err := planRestore(r, chain.Query{Keyspace: "ks", Table: "gone"}); err != nil ||
			len(plan.Tables) != 1 {
			r.Errorf("the dropped table: %+v, %v", plan, err)
		}
		_, err := planRestore(r, chain.Query{Time: w.From.Unix() - 1})
		if refusal := new(chain.UnrestorableError); !errors.As(err, &refusal) || refusal.After != w.From.Unix() {
			r.Errorf("the second before the window: %v", err)
		}
		if h := harness.Admin[report.Ring](r, r.Nodes[4], "/status", "").Backup; h == nil || h.Problem != "" ||
			w.To.Sub(*h.Restorable) > 40*time.Second {
			r.Errorf("status shows %+v, and the window is %v", h, w)
		}
	})
}

// A keyspace that has lost its only replica must not silently take a restore of the whole cluster back in time.
func TestLatestThatLagsIsRefused(t *testing.T) {
	withBackup(t, "", func(r *harness.Cluster) {
		r.FillLarge(1, 1)
		r.RunFor(15 * time.Second)
		r.KillAndWait(r.Nodes[3])
		r.RunFor(time.Minute)
		_, err := planRestore(r, chain.Query{})
		refusal := new(chain.UnrestorableError)
		if !errors.As(err, &refusal) || !strings.Contains(refusal.Cause, "large.t") {
			r.T.Fatalf("the latest time: %v", err)
		}
		for _, q := range []chain.Query{{Time: refusal.Before}, {Keyspace: "ks"}} {
			if _, err := planRestore(r, q); err != nil {
				r.Errorf("%+v: %v", q, err)
			}
		}
		_, err = planRestore(r, chain.Query{Keyspace: "ks", Datacenters: []string{"dc_1"}})
		r.WantError("an unknown datacenter", err, "no datacenter")
	})
}

// A new URL gets nothing from before it was set, and verify notices the loss of whole chains.
func TestNewBackupURL(t *testing.T) {
	withBackup(t, `, "archive_seconds": 600`, func(r *harness.Cluster) {
		r.Operate(r.Nodes[0], "/backup/enable", `{"url": "s3://bucket/other"}`)
		r.RunFor(5 * time.Second)
		writeRows(r, 20, 25)
		for _, name := range objectNames(r, "nodes/") {
			_ = archiveBucket(r).Delete(context.Background(), name)
		}
		r.RunJob(r.Nodes[0], "/backup/verify", fmt.Sprintf(`{"from": %q}`, backupURL), "cannot restore")
		r.RunFor(5 * time.Second)
		enabled := r.Nodes[0].Now().Unix()
		r.Operate(r.Nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q}`, backupURL))
		r.RunJob(r.Nodes[1], "/backup/now", "{}", "")
		for _, name := range objectNames(r, "nodes/") {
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
	withBackup(t, "", func(r *harness.Cluster) {
		r.Objects.Unreachable = func(*sim.Node) bool { return true }
		writeRows(r, 20, 40)
		r.RunFor(time.Minute)
		r.KillAndWait(r.Nodes[1:]...)
		r.RestartAndWait(r.Nodes[1:]...)
		r.RunFor(time.Minute)
		status := harness.Admin[report.BackupStatus](r, r.Nodes[0], "/backup", "")
		if !strings.Contains(status.Health.Problem, "cannot read the backup") || status.Nodes[1].Problem == "" {
			r.Errorf("during the outage the status is %+v", status)
		}
		r.Objects.Unreachable = nil
		// Every other upload succeeds but reports a failure.
		count := 0
		r.Objects.After = func(q sim.ObjectRequest) error {
			if count++; q.Op == "put" && count%2 == 0 {
				return bucket.ErrUnreachable
			}
			return nil
		}
		r.RunFor(time.Minute)
		r.Objects.After = nil
		restoreWindows(r, 1)
		r.RunJob(r.Nodes[0], "/backup/verify", "{}", "")
	})
}

// TestPruning checks that the bucket stops growing, that the window keeps its length, and that a hold extends it.
func TestPruning(t *testing.T) {
	testenv.Slow(t)
	withBackup(t, `, "base_seconds": 60, "retention_seconds": 120, "archive_seconds": 20`, func(r *harness.Cluster) {
		first := restoreWindows(r, 1)[0].To
		catalog, _ := chain.Open(context.Background(), archiveBucket(r))
		_ = catalog.Hold(context.Background(), "test", first.Unix(), r.Nodes[0].Now())
		work := func(minutes int) int {
			for i := range minutes {
				writeRows(r, 10*i, 10*i+10)
				r.RunJob(r.Nodes[0], "/compact", `{"keyspace": "ks"}`, "")
				r.RunFor(time.Minute)
			}
			r.RunJob(r.Nodes[1], "/backup/prune", "{}", "")
			return len(objectNames(r, "nodes/"+r.Nodes[0].HostID().String()+"/"))
		}
		held := work(6)
		if _, err := planRestore(r, chain.Query{Time: first.Unix()}); err != nil {
			r.Errorf("the time that is held: %v", err)
		}
		_ = catalog.Release(context.Background(), "test")
		if left := work(2); left >= held {
			r.Errorf("the chain had %d objects with the hold, and has %d without", held, left)
		}
		w := restoreWindows(r, 1)[0]
		if age := r.Nodes[0].Now().Sub(w.From); age < 2*time.Minute || age > 5*time.Minute {
			r.Errorf("the window reaches back %v, with a retention of 2 minutes", age)
		}
		if _, err := planRestore(r, chain.Query{Time: w.From.Unix()}); err != nil {
			r.Errorf("the oldest time: %v", err)
		}
		r.RunJob(r.Nodes[0], "/backup/verify", "{}", "")

		// A full bucket can be pruned.
		r.Objects.Full = true
		r.RunFor(30 * time.Second)
		r.Operate(r.Nodes[0], "/backup/enable", `{"retention_seconds": 60}`)
		r.RunJob(r.Nodes[1], "/backup/prune", "{}", "")
		r.Objects.Full = false
		restoreWindows(r, 1)

		// A backup that has stopped does not expire.
		r.Operate(r.Nodes[0], "/backup/disable", "{}")
		r.RunFor(5 * time.Minute)
		r.RunJob(r.Nodes[1], "/backup/prune", "{}", "")
		if plan, err := planRestore(r, chain.Query{}); err != nil || plan.Point.Time < w.To.Unix() {
			r.Errorf("after pruning a disabled backup: %+v, %v", plan, err)
		}
		r.Operate(r.Nodes[0], "/backup/enable", "{}")
		r.RunFor(15 * time.Second)
		restoreWindows(r, 2)
	})
}

// TestLostObjects deletes objects. A restore does without one node's, and a node replaces what it lacks.
func TestLostObjects(t *testing.T) {
	withBackup(t, "", func(r *harness.Cluster) {
		lose := func(n *sim.Node, dir, kind string) {
			names := slices.DeleteFunc(objectNames(r, "nodes/"+n.HostID().String()+dir),
				func(name string) bool { return !strings.Contains(name, kind) })
			_ = archiveBucket(r).Delete(context.Background(), names[len(names)/2])
		}
		r.RunFor(time.Minute)
		lose(r.Nodes[0], "/sstables/", "")
		if plan, err := planRestore(r, chain.Query{}); err != nil || len(plan.Parts) != 4 || len(plan.Warnings) == 0 {
			r.Errorf("without one SSTable: %+v, %v", plan, err)
		}
		for _, n := range r.Nodes[1:] {
			lose(n, "/sequence/", "-log-")
		}
		if _, err := planRestore(r, chain.Query{Time: r.Nodes[0].Now().Unix() - 15}); err == nil {
			r.Errorf("a time after the lost chunks can be restored")
		}
		if plan, err := planRestore(r, chain.Query{}); err == nil {
			r.Errorf("the latest time is silently %d seconds ago", r.Nodes[0].Now().Unix()-plan.Point.Time)
		}
		if list := harness.Admin[report.BackupList](r, r.Nodes[0], "/backup/list", ""); slices.ContainsFunc(list.Nodes,
			func(n report.BackupChain) bool { return len(n.Problems) != 1 }) {
			r.Errorf("the list is %+v, want one problem for each node", list.Nodes)
		}
		r.RunJob(r.Nodes[1], "/backup/prune", "{}", "")
		r.RunFor(30 * time.Second)
		if plan, err := planRestore(r, chain.Query{}); err != nil || len(plan.Parts) != 5 ||
			plan.Point.Time < r.Nodes[0].Now().Unix()-15 {
			r.Errorf("after pruning: %+v, %v", plan, err)
		}
	})
}

// TestBackupAfterClockJump sets all clocks a month ahead for a minute. Nothing expires, and the archive goes on.
func TestBackupAfterClockJump(t *testing.T) {
	testenv.Slow(t)
	withBackup(t, "", func(r *harness.Cluster) {
		before := restoreWindows(r, 1)[0]
		r.SetClocks(30 * 24 * time.Hour)
		r.RunFor(time.Minute)
		r.RunJob(r.Nodes[1], "/backup/prune", "{}", "")
		r.SetClocks(0)
		r.RunFor(time.Minute)
		now := r.Nodes[0].Now().Unix()
		for at, want := range map[int64]bool{before.From.Unix(): true, now - 90: false, now - 15: true} {
			if _, err := planRestore(r, chain.Query{Time: at}); (err == nil) != want {
				r.Errorf("%d seconds ago: %v, want restorable = %v", now-at, err, want)
			}
		}
		if _, err := planRestore(r, chain.Query{Time: now + 30*24*3600 - 75}); err == nil {
			r.Errorf("the wrong time can be restored")
		}
		if plan, err := planRestore(r, chain.Query{}); err != nil || plan.Point.Time > now || plan.Point.Time < now-15 {
			r.Errorf("at %d the newest restore point is %+v, %v", now, plan, err)
		}
	})
}

func TestBackupRefusals(t *testing.T) {
	harness.Run(t, testenv.SeedList(1)[0], harness.FiveNodes, func(r *harness.Cluster) {
		enable := func(body, words string) {
			r.Do("operator", func(*sim.Actor) error {
				_, err := r.Nodes[0].Operate(context.Background(), "/backup/enable", body)
				r.WantError(body, err, words)
				return nil
			})
			if harness.Admin[report.BackupStatus](r, r.Nodes[0], "/backup", "").Settings.Enabled {
				r.Errorf("%s has enabled backup", body)
			}
		}
		valid := fmt.Sprintf(`{"url": %q`, backupURL)
		enable("{}", "name where")
		enable(valid+`, "recipients": ["nonsense"]}`, "age")
		enable(valid+`, "datacenters": ["mars"]}`, "no datacenter")
		r.Objects.Full = true
		enable(valid+"}", "full")
		r.Objects.Full, r.Objects.Unreachable = false, func(n *sim.Node) bool { return n == r.Nodes[3] }
		enable(valid+"}", "10.0.0.4: ")
		r.Objects.Unreachable = nil
		other := *r.Nodes[0].State()
		other.ClusterID[0]++
		_ = archiveBucket(r).Delete(context.Background(), "cluster")
		if err := chain.Create(context.Background(), archiveBucket(r), &other); err != nil {
			r.T.Fatal(err)
		}
		enable(valid+"}", "another cluster")
	})
}
