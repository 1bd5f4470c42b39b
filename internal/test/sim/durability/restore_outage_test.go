package durability

import (
	"encoding/json"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// This file tests restores while a node is down or cut off.

// A restore is not done until every member has replaced the table, because its clients then resume their writes.
func TestRestoreIsNotDoneWhileMemberMissesIt(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 5, Racks: 1}, "", func(r restoring) {
		_, followers := r.LeaderAndFollowers()
		behind := followers[3:]
		request := report.RestoreRequest{Keyspace: "ks", Table: "t", Time: r.point()}
		r.Separate(behind, true)
		r.RunFor(harness.ConvictionTime)
		r.AdminContains(r.Nodes[0], "/restore/start", harness.JSON(request), "needs every member",
			behind[0].Options.Address)
		r.Separate(behind, false)
		r.RunFor(harness.ConvictionTime)

		r.start(request)
		isBeforePublish := func(n *sim.Node) bool {
			var cursor struct {
				Step  int
				Steps []any
			}
			job := n.State().Job("restore")
			return job != nil && json.Unmarshal([]byte(job.Cursor), &cursor) == nil &&
				cursor.Step == len(cursor.Steps)-2
		}
		if !r.RunUntil(time.Minute, func() bool { return isBeforePublish(behind[0]) }) {
			r.T.Fatal("the restore does not reach its last step")
		}
		for _, n := range behind {
			n.Hold(harness.MetadataLogFiles)
		}
		if !r.RunUntil(time.Minute, func() bool { return r.Nodes[0].State().Staging == nil }) {
			r.T.Fatal("the restore does not publish its table")
		}
		r.Separate(behind, true)
		r.RunFor(harness.ConvictionTime + 5*time.Second)
		if got := harness.Admin[report.Restore](r.Cluster, r.Nodes[0], "/restore", ""); got.State != report.Running {
			r.Errorf("the restore is %s, although a member still accepts writes to the replaced table", got.State)
		}
		for _, n := range behind {
			n.Hold()
		}
		r.waitsFor(behind[0].Options.Address)
		// An abort would report the restore as done.
		r.AdminContains(r.Nodes[0], "/restore/abort", "{}", "the name ks.t", behind[0].Options.Address)
		r.Separate(behind, false)
		r.ends("/restore", report.Done, "")
	})
}

// A restore under another name replaces nothing, although its view has the name of a live one.
func TestRestoreAsCopyStartsBesideDeadNode(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 5, Racks: 1}, "", func(r restoring) {
		r.Define("CREATE TABLE ks.viewed (k int PRIMARY KEY, v int)", "CREATE MATERIALIZED VIEW ks.by_v AS SELECT * "+
			"FROM ks.viewed WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)")
		r.Must(r.Nodes[0], helenus.All, "INSERT INTO ks.viewed (k, v) VALUES (1, 2)")
		request := report.RestoreRequest{Keyspace: "ks", Table: "viewed", As: "copy", Time: r.point()}
		down := r.Nodes[4]
		r.KillAndWait(down)

		r.start(request)
		r.RestartAndWait(down) // it is a replica, for which the restore waits
		r.ends("/restore", report.Done, "")
		r.Want(r.Nodes[0], helenus.Quorum, "SELECT v FROM ks.copy", "2")
	})
}

// After a restart, the others no longer know what a node that is down has applied. It must not hold up the restore of a
// keyspace that it does not replicate.
func TestRestoreIgnoresReplicasOfEarlierRestores(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3, Datacenters: 2, Replicas: 1}, "", func(r restoring) {
		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "t", Time: r.point()})
		r.Define("CREATE KEYSPACE near WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1}")
		r.Define("CREATE TABLE near.t (k int PRIMARY KEY)")
		at := r.point()
		r.AwaitJob(r.Nodes[0], harness.Admin[report.Job](r.Cluster, r.Nodes[0], "/backup/now", "{}"), "")
		for _, n := range r.Nodes {
			r.StopAndWait(n)
		}
		r.RestartAndWait(r.Nodes[0], r.Nodes[2])
		r.RunFor(harness.ConvictionTime)
		r.restore(report.RestoreRequest{Keyspace: "near", As: "copy", Time: at})
		r.RestartAndWait(r.Nodes[1])
	})
}

func TestDrillThatWaitsForMovementIsCancelled(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 4}, "", func(r restoring) {
		first := r.Nodes[0]
		r.point()
		r.Operate(first, "/move", `{"to": ["100"]}`)
		r.RunUntil(10*time.Second, func() bool { return first.State().Movement != nil })
		r.KillAndWait(r.Nodes[3])
		r.Operate(first, "/backup/drill", "{}")
		r.RunFor(10 * time.Second)
		if first.State().Movement == nil {
			t.Fatal("the movement has ended")
		}

		r.JumpTo(13 * time.Hour)
		r.ends("/restore?drill=true", report.Cancelled, "data is moving")
		r.RestartAndWait(r.Nodes[3])
		r.AwaitStable(time.Minute)
	})
}

// With a replication factor of 3, the dead node is the first replica of some ranges in every sample.
func TestDrillBesideDeadNode(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, `, "drill_seconds": 120`, func(r restoring) {
		const path = "/restore?drill=true"
		r.KillAndWait(r.Nodes[2])
		r.RunFor(4 * time.Minute)
		if x := harness.Admin[report.Restore](r.Cluster, r.Nodes[0], path, ""); x.Drill == nil {
			t.Fatalf("no drill has started: %+v", x)
		}
		if d := r.ends(path, report.Done, "").Drill; d.Partitions != 60 {
			t.Errorf("the drill has checked %+v", d)
		}
	})
}
