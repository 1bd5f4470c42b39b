package durability

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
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

// TestMovementCountsDuplicatesAsFree overwrites all rows while the streams of a decommission make no progress. The
// receivers then have space for all that they will own, but not for the streams beside the rows that they have got.
func TestMovementCountsDuplicatesAsFree(t *testing.T) {
	testenv.Slow(t)
	const rows = ballastRows
	layout := sim.Layout{Nodes: 4, Racks: 1, Settings: sim.WithSettings(harness.RoomyLog, "commitlog_total_space",
		"256KiB", "num_tokens", "8", "allocate_tokens_for_local_replication_factor", "3")}
	layout.Thresholds.Store.ShardBytes = shardBytes
	layout.Thresholds.StreamUnitBytes = wholeUnitBytes

	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		r.SetInstantReads(true)
		r.Define(ballastTable("ks"))
		writeBallast(r, "ks", 0, rows)

		leaving := r.Nodes[3]
		receivers := r.Others(leaving)
		r.Operate(leaving, "/settings", `{"name": "stream_throughput_outbound", "value": "1KiB/s"}`)
		r.Operate(leaving, "/decommission", "{}")
		r.RunFor(10 * time.Second)
		writeBallast(r, "ks", 0, rows)
		for _, n := range r.Nodes { // garbage would leave space for the streams
			r.MustCtl(n, "compact ks")
		}
		r.KillAndWait(leaving)

		const streamBytes = rows * ballastRowBytes / 4
		for range 2 { // the first round makes the nodes release the spare files of their logs and their reserves
			for _, n := range receivers {
				v := harness.Admin[report.Volumes](r, n, "/volumes", "").Volumes[0]
				n.SetFreeSpace(v.HeadroomBytes + streamBytes/2)
			}
			r.RunFor(30 * time.Second)
		}
		r.Restart(leaving)

		hasEnded := func() bool { return receivers[0].State().Movement == nil }
		if !r.RunUntil(10*time.Minute, hasEnded) {
			t.Fatalf("the decommission does not end:\n%s", r.MustCtl(receivers[0], "movement"))
		}
		r.Forget(leaving)
		for _, n := range receivers {
			r.WantOwnRows(n, "ks.ballast", rows)
			if strings.Contains(n.Log(), "the disk is full") {
				r.Errorf("the streams have made %s refuse writes:\n%s", n.Name(), harness.QuietLog(n.Log()))
			}
		}
		leaveHeadroom(r, r.Nodes...)
	})
}

var keptForCopy = regexp.MustCompile(`keeping disk space for the copy of a replacement" bytes=(-?\d+)`)

// TestReplacementKeepsSpaceAfterRestart kills a replacement during its copy. When it starts again, it has not yet heard
// from the sources whose sizes it needs.
func TestReplacementKeepsSpaceAfterRestart(t *testing.T) {
	settings := sim.WithSettings(harness.RoomyLog, "stream_throughput_outbound", "16KiB/s")
	layout := sim.Layout{Nodes: 3, Settings: settings}
	layout.Thresholds.StreamUnitBytes = wholeUnitBytes

	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		const rows = 100
		r.SetInstantReads(true)
		r.Define(ballastTable("ks"))
		writeBallast(r, "ks", 0, rows)

		dead := r.Nodes[2]
		r.LoseAll(dead)
		fresh := r.NewReplacement(dead, false)
		r.Restart(fresh)
		r.Nodes = append(slices.Clone(r.Nodes), fresh)
		r.RunUntil(2*time.Minute, func() bool { return keptForCopy.MatchString(fresh.Log()) })
		r.KillAndWait(fresh)
		r.Restart(fresh)
		r.AwaitStable(5 * time.Minute)

		kept := keptForCopy.FindAllStringSubmatch(fresh.Log(), -1)
		if len(kept) < 2 {
			t.Fatalf("the copy has not started twice:\n%s", harness.QuietLog(fresh.Log()))
		}
		for _, match := range kept {
			bytes, _ := strconv.Atoi(match[1]) // the expression has matched a number
			if bytes < rows*ballastRowBytes*9/10 {
				r.Errorf("the replacement keeps %d bytes for %d rows", bytes, rows)
			}
		}
	})
}
