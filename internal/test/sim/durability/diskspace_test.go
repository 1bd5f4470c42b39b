package durability

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestJoinWaitsForDiskSpace checks that streaming pauses rather than fill a disk. Other nodes report why, clients are
// still served, and streaming resumes when there is free space.
func TestJoinWaitsForDiskSpace(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		for i := range 50 {
			r.Must(r.Nodes[0], helenus.All,
				fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1) USING TIMESTAMP 1", i))
		}
		r.FillLarge(3, 40)
		n := r.AddNode()
		r.RunUntil(time.Minute, func() bool { // the disk fills up after the join has started
			return slices.ContainsFunc(r.Nodes[:3], func(n *sim.Node) bool { return n.State().Movement != nil })
		})
		n.SetFreeSpace(128 << 10)
		r.RunFor(40 * time.Second)
		const why = "is waiting for disk space"
		if got := r.Operate(r.Nodes[0], "/status", ""); !strings.Contains(got, why) && !t.Failed() {
			r.Errorf("the status does not say that data %s:\n%s\n%s", why, got, sim.Tail(n.Log()))
		}
		if s := r.Nodes[0].State(); s.Movement == nil && !t.Failed() {
			r.Errorf("no movement is in progress")
		}
		r.Must(r.Nodes[1], helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('50', 1) USING TIMESTAMP 1")
		n.Disk().SetCapacity(1 << 30)
		r.AwaitStable(time.Minute)
		if got := r.Count(n, helenus.Quorum, "SELECT k FROM ks.r"); got != 51 && !t.Failed() {
			r.Errorf("%d rows, want 51", got)
		}
		r.RunFor(5 * time.Second) // let gossip spread the change
		if got := r.Operate(r.Nodes[0], "/status", ""); strings.Contains(got, why) && !t.Failed() {
			r.Errorf("the status still reports the wait:\n%s", got)
		}
	})
}

// TestNoMovementFillsADisk checks that ALTER KEYSPACE and balancing are rejected, and that a new node waits, if the
// data would not fit. Each reports why, and proceeds once there is free space.
func TestNoMovementFillsADisk(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 1}, func(r *harness.Cluster) {
		const why = "the data would not fit"
		r.FillLarge(1, 200)
		r.Do("operator", func(*sim.Actor) error {
			for _, n := range r.Nodes {
				if err := n.Flush(context.Background(), "large", "t"); err != nil {
					return err
				}
			}
			return nil
		})
		const little, plenty = 2 << 20, 1 << 30 // little fits the data, but not the headroom
		for _, n := range r.Nodes {
			n.SetFreeSpace(little)
		}
		const alter = "ALTER KEYSPACE large WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"
		if _, err := r.Query(r.Nodes[1], helenus.One, alter); err == nil || !strings.Contains(err.Error(), why) {
			r.Errorf("ALTER KEYSPACE: %v", err)
		}
		for _, n := range r.Nodes {
			n.SetFreeSpace(plenty)
		}
		r.Define(alter)
		r.AwaitStable(time.Minute)

		n := r.AddNode()
		n.SetFreeSpace(little)
		r.RunFor(25 * time.Second)
		if s := r.Nodes[0].State(); s.Movement != nil || !strings.Contains(n.Log(), why) {
			r.Errorf("movement %+v\n%s", s.Movement, sim.Tail(n.Log()))
		}
		n.SetFreeSpace(plenty)
		r.AwaitStable(time.Minute)
		for _, n := range r.Nodes {
			n.SetFreeSpace(1)
		}
		r.Do("operator", func(*sim.Actor) error {
			if text, err := r.Nodes[0].Operate(context.Background(), "/balance/run", `{"goal": "{}"}`); err == nil ||
				!strings.Contains(err.Error(), "disk") {
				return fmt.Errorf("balance: %s, %w", text, err)
			}
			return nil
		})
	})
}

// TestMovementCountsGarbageAsFree removes a node whose data fits on the others only once they have reclaimed garbage
// that is within its budget.
func TestMovementCountsGarbageAsFree(t *testing.T) {
	testenv.Slow(t)
	layout := sim.Layout{Nodes: 4, Racks: 1, Settings: sim.WithSettings(harness.RoomyLog, "commitlog_total_space",
		"256KiB")}
	layout.Thresholds.Store.ShardBytes = 128 << 10

	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		r.SetInstantReads(true)
		r.Define(ballastTable("ks"), "ALTER TABLE ks.ballast WITH compaction = "+
			"{'class': 'SizeTieredCompactionStrategy', 'min_threshold': 500, 'max_threshold': 500}")
		writeBallast(r, "ks", 0, 2*ballastRows)
		writeBallast(r, "ks", 0, ballastRows)
		r.RunFor(2 * time.Minute) // the nodes measure their garbage

		leaving := r.Nodes[3]
		for _, n := range r.Others(leaving) {
			v := harness.Admin[report.Volumes](r, n, "/volumes", "").Volumes[0]
			n.SetFreeSpace(v.HeadroomBytes + v.GarbageBytes*5/4)
		}
		r.RunFor(3 * time.Second)

		// With a snapshot, that garbage stays. The emptiest node has the most to receive, because all end with every
		// row.
		bySize := func(a, b *sim.Node) int { return int(a.UsedBytes() - b.UsedBytes()) }
		emptiest := slices.MinFunc(r.Others(leaving), bySize)
		r.MustCtl(emptiest, "snapshot -t pin ks")
		if out := r.FailingCtl(leaving, "decommission"); !strings.Contains(out, "the data would not fit") {
			r.Errorf("decommission beside a snapshot: %s", out)
		}

		r.MustCtl(emptiest, "clearsnapshot --all")
		r.MustCtl(leaving, "decommission")
		r.Forget(leaving)
		leaveHeadroom(r, r.Nodes...)
	})
}
