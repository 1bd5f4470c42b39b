package replication

import (
	"context"
	"encoding/json"
	"fmt"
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

const stampsTable = "CREATE TABLE ks.stamps (k text PRIMARY KEY, v bigint)"

// latestRepair returns the latest repair time of ks.r in a node's metadata.
func latestRepair(r *harness.Cluster, n *sim.Node) time.Time {
	s := n.State()
	if s == nil {
		return time.Time{}
	}
	return time.Unix(s.RepairedTimes(s.Schema.Find("ks", "r").ID).Most(), 0)
}

// jumpUntilRepaired sets all clocks ahead until the automatic repair has recorded that time.
func jumpUntilRepaired(r *harness.Cluster, skew time.Duration) {
	r.SetClocks(skew)
	recorded := func() bool { return r.Agreed() && time.Until(latestRepair(r, r.Nodes[0])) > skew-time.Hour }
	if !r.RunUntil(5*time.Minute, recorded) {
		r.Errorf("no repair finished while the clocks were %v ahead", skew)
	}
}

// eachKey runs a statement at QUORUM for the keys from 0 to count, rotating through the coordinators.
func eachKey(r *harness.Cluster, nodes []*sim.Node, count int, format string) {
	for k := range count {
		r.Must(nodes[k%len(nodes)], helenus.Quorum, fmt.Sprintf(format, k))
	}
}

// wantsPresentTimestamp checks that an insert into ks.stamps through a node has the true time.
func wantsPresentTimestamp(r *harness.Cluster, n *sim.Node, condition string) {
	key := n.Name() + strconv.Itoa(int(r.Elapsed()))
	insert := "INSERT INTO ks.stamps (k, v) VALUES ('" + key + "', 1)" + condition
	r.Must(n, helenus.Quorum, insert)
	text, err := r.Query(n, helenus.Quorum, "SELECT writetime(v) FROM ks.stamps WHERE k = '"+key+"'")
	micros, _ := strconv.ParseInt(text, 10, 64)
	if off := time.Until(time.UnixMicro(micros)); !r.T.Failed() && (err != nil || off.Abs() > 10*time.Second) {
		r.Errorf("%s: the timestamp of %s is %v ahead, error %v", insert, n.Name(), off, err)
	}
}

// TestDeletesAfterClockJump: all clocks are a month ahead during two repairs. Rows that are
// deleted afterwards stay deleted, and the repair times do not count when that month has passed.
func TestDeletesAfterClockJump(t *testing.T) {
	testenv.Slow(t)
	const rows = 30
	harness.Run(t, testenv.SeedList(1)[0], sim.Layout{Nodes: 5}, func(r *harness.Cluster) {
		r.PurgeByRepairAlone()
		jumpUntilRepaired(r, harness.Month/2) // the first repair of a table purges nothing
		jumpUntilRepaired(r, harness.Month)
		eachKey(r, r.Nodes, len(r.Nodes), "DELETE FROM ks.r WHERE k = 'during%d'")
		r.SetClocks(0)
		eachKey(r, r.Nodes, rows, "INSERT INTO ks.r (k, v) VALUES ('%d', 1)")
		r.RunFor(12 * time.Second) // all nodes compare clocks again
		absent, others := r.Nodes[4], r.Nodes[:4]
		r.StopAndWait(absent)
		eachKey(r, others, rows, "DELETE FROM ks.r WHERE k = '%d'")
		for _, n := range others {
			r.Operate(n, "/flush", `{"keyspace": "ks"}`)
			r.Operate(n, "/compact", `{"keyspace": "ks"}`)
		}
		r.RestartAndWait(absent)
		r.RunFor(15 * time.Second) // hints arrive
		for k := range rows {
			r.Want(absent, helenus.One, fmt.Sprintf("SELECT k FROM ks.r WHERE k = '%d'", k), "")
		}
		r.Want(absent, helenus.All, "SELECT k FROM ks.r", "")
		for _, n := range r.Nodes {
			if at := latestRepair(r, n); at.After(time.Now()) {
				t.Errorf("%s has a repair time %v in the future", n.Name(), time.Until(at))
			}
		}
		jumpUntilRepaired(r, 2*harness.Month) // the scheduler does not wait for a time from the first jump
	})
}

// TestConditionalWritesAfterClockJump: ballots stay ahead, but timestamps follow the clocks, also
// after a restart.
func TestConditionalWritesAfterClockJump(t *testing.T) {
	const keys = 10
	harness.Run(t, testenv.SeedList(1)[0], sim.Layout{Nodes: 5}, func(r *harness.Cluster) {
		r.Define(stampsTable, "CREATE TABLE ks.l (k int PRIMARY KEY, a int, b int, l list<int>)")
		jumpUntilRepaired(r, harness.Month)
		eachKey(r, r.Nodes, keys, "UPDATE ks.l SET a = 1, l = l + [1] WHERE k = %d IF a = null")
		r.SetClocks(0)
		eachKey(r, r.Nodes[1:], keys, "UPDATE ks.l SET a = 2, b = 1, l = l + [2] WHERE k = %d IF a = 1")
		eachKey(r, r.Nodes[2:], keys, "UPDATE ks.l SET b = 2 WHERE k = %d")
		for _, n := range r.Nodes {
			r.Kill(n)
		}
		r.RestartAndWait(r.Nodes...)
		eachKey(r, r.Nodes[3:], keys, "UPDATE ks.l SET a = 3, l = l + [3] WHERE k = %d IF b = 2")
		for k := range keys {
			r.Want(r.Nodes[0], helenus.Serial, fmt.Sprint("SELECT a, b, l FROM ks.l WHERE k = ", k), "3 2 [1, 2, 3]")
		}
		for _, n := range r.Nodes {
			wantsPresentTimestamp(r, n, " IF NOT EXISTS")
			wantsPresentTimestamp(r, n, "")
		}
	})
}

// TestStartWithClockAhead: a node starts a day ahead, and is killed just after its clock was
// corrected. Meanwhile every node reports the skew.
func TestStartWithClockAhead(t *testing.T) {
	harness.Run(t, testenv.SeedList(1)[0], sim.Layout{Nodes: 5}, func(r *harness.Cluster) {
		r.Define(stampsTable)
		wrong := r.Nodes[4]
		r.Kill(wrong)
		wrong.SetSkew(24 * time.Hour)
		r.Restart(wrong)
		r.RunUntil(time.Minute, func() bool { return wrong.Up() })
		r.RunFor(20 * time.Millisecond) // its persisted clock bound is a day ahead
		r.Kill(wrong)
		for _, skew := range []time.Duration{0, 24 * time.Hour, 0} {
			r.Kill(wrong)
			wrong.SetSkew(skew)
			r.RestartAndWait(wrong)
			wantsPresentTimestamp(r, wrong, "")
			r.RunFor(12 * time.Second) // all nodes compare clocks again
			for _, n := range r.Nodes {
				wantsSkew(r, n, wrong, skew)
			}
		}
	})
}

// wantsSkew checks that the status at a node shows a skew for one member, and none for others.
func wantsSkew(r *harness.Cluster, at, wrong *sim.Node, skew time.Duration) {
	var status report.Ring
	if err := json.Unmarshal([]byte(r.Operate(at, "/status", "")), &status); err != nil && !r.T.Failed() {
		r.Errorf("%v", err)
	}
	for _, m := range status.Members {
		var want time.Duration
		if strings.EqualFold(m.HostID, wrong.HostID().String()) {
			want = skew
		}
		if got := time.Duration(m.ClockSkewMillis) * time.Millisecond; (got - want).Abs() > time.Second {
			r.Errorf("%s reports a clock skew of %v for %s, want %v", at.Name(), got, m.Address, want)
		}
	}
}

// TestClockJumps makes clocks jump in both directions while nodes are down or partitioned and repairs run continuously.
// Clients take their timestamps from these clocks.
func TestClockJumps(t *testing.T) {
	testenv.NeedLong(t)
	const d = 2 * time.Minute
	sim.EachSeed(t, testenv.SeedList(2), func(t *testing.T, seed uint64) {
		harness.Run(t, seed, sim.Layout{Nodes: 5}, func(r *harness.Cluster) {
			repairEarlier(r)
			now := r.Elapsed()
			r.Workload.Clocks = true
			r.Workload.Keys = 40
			r.Workload.Pause = 400 * time.Millisecond
			r.StartClients(4, now+d)
			r.Go("repairer", repairsUntil(r, now+d))
			r.Inject(r.Nodes, sim.PlanFaults(r.Rand(), len(r.Nodes), now, now+d, sim.ClockJump))
			r.Inject(r.Nodes, sim.PlanFaults(r.Rand(), len(r.Nodes), now+d/2, now+d, sim.Kill, sim.Isolate))
			r.RunFor(d + 20*time.Second)
			r.Heal(r.Nodes)
			r.RunFor(time.Minute) // a jump of up to 30 s is not corrected; wait it out
			r.Define(stampsTable)
			for _, n := range r.Nodes {
				wantsPresentTimestamp(r, n, "")
				wantsPresentTimestamp(r, n, " IF NOT EXISTS")
				if at := latestRepair(r, n); at.After(time.Now()) {
					r.Errorf("%s has a repair time %v in the future", n.Name(), time.Until(at))
				}
			}
			r.SettleAndCheck(false)
		})
	})
}

// repairEarlier backdates a first repair of ks.r by three hours, so that later repairs allow purging tombstones.
func repairEarlier(r *harness.Cluster) {
	r.PurgeByRepairAlone()
	r.SetClocks(-3 * time.Hour)
	r.RunFor(2 * time.Second)
	r.Operate(r.Nodes[0], "/repair", `{"keyspace": "ks"}`)
	if !r.RunUntil(time.Minute, func() bool { return latestRepair(r, r.Nodes[0]).Unix() > 0 }) {
		r.Errorf("the first repair did not finish")
	}
	r.SetClocks(0)
	r.RunFor(2 * time.Second)
}

// repairsUntil starts a repair on a random node every few seconds.
func repairsUntil(r *harness.Cluster, until time.Duration) func(a *sim.Actor) {
	return func(a *sim.Actor) {
		for a.Pause = 10 * time.Second; r.Elapsed() < until; a.Turn() {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			// it may be down or busy
			_, _ = r.Nodes[a.Rand.IntN(len(r.Nodes))].Operate(ctx, "/repair", `{"keyspace": "ks"}`)
			cancel()
		}
	}
}
