package sim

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
	"helenus/internal/test/testenv"
)

const (
	day         = 24 * time.Hour
	month       = 30 * day
	stampsTable = "CREATE TABLE ks.stamps (k text PRIMARY KEY, v bigint)"
)

// latestRepair returns the latest repair time of ks.r in a node's metadata.
func (r *testCluster) latestRepair(n *Node) time.Time {
	s := n.State()
	if s == nil {
		return time.Time{}
	}
	return time.Unix(s.RepairedTimes(s.Schema.Find("ks", "r").ID).Most(), 0)
}

// jumpUntilRepaired sets all clocks ahead until the automatic repair has recorded that time.
func (r *testCluster) jumpUntilRepaired(skew time.Duration) {
	r.setClocks(skew)
	recorded := func() bool { return r.agreed() && time.Until(r.latestRepair(r.nodes[0])) > skew-time.Hour }
	if !r.RunUntil(5*time.Minute, recorded) {
		r.Errorf("no repair finished while the clocks were %v ahead", skew)
	}
}

// eachKey runs a statement at QUORUM for the keys from 0 to count, rotating through the coordinators.
func (r *testCluster) eachKey(nodes []*Node, count int, format string) {
	for k := range count {
		r.must(nodes[k%len(nodes)], helenus.Quorum, fmt.Sprintf(format, k))
	}
}

// wantsPresentTimestamp checks that an insert into ks.stamps through a node has the true time.
func (r *testCluster) wantsPresentTimestamp(n *Node, condition string) {
	key := n.name + strconv.Itoa(int(r.Elapsed()))
	insert := "INSERT INTO ks.stamps (k, v) VALUES ('" + key + "', 1)" + condition
	r.must(n, helenus.Quorum, insert)
	text, err := r.query(n, helenus.Quorum, "SELECT writetime(v) FROM ks.stamps WHERE k = '"+key+"'")
	micros, _ := strconv.ParseInt(text, 10, 64)
	if off := time.Until(time.UnixMicro(micros)); !r.t.Failed() && (err != nil || off.Abs() > 10*time.Second) {
		r.Errorf("%s: the timestamp of %s is %v ahead, error %v", insert, n.name, off, err)
	}
}

// TestDeletesAfterClockJump: all clocks are a month ahead during two repairs. Rows that are
// deleted afterwards stay deleted, and the repair times do not count when that month has passed.
func TestDeletesAfterClockJump(t *testing.T) {
	testenv.Slow(t)
	const rows = 30
	inCluster(t, testenv.SeedList(1)[0], Layout{Nodes: 5}, func(r *testCluster) {
		r.purgeByRepairAlone()
		r.jumpUntilRepaired(month / 2) // the first repair of a table purges nothing
		r.jumpUntilRepaired(month)
		r.eachKey(r.nodes, len(r.nodes), "DELETE FROM ks.r WHERE k = 'during%d'")
		r.setClocks(0)
		r.eachKey(r.nodes, rows, "INSERT INTO ks.r (k, v) VALUES ('%d', 1)")
		r.RunFor(12 * time.Second) // all nodes compare clocks again
		absent, others := r.nodes[4], r.nodes[:4]
		r.stop(absent)
		r.eachKey(others, rows, "DELETE FROM ks.r WHERE k = '%d'")
		for _, n := range others {
			r.operate(n, "/flush", `{"keyspace": "ks"}`)
			r.operate(n, "/compact", `{"keyspace": "ks"}`)
		}
		r.restart(absent)
		r.RunFor(15 * time.Second) // hints arrive
		for k := range rows {
			r.wants(absent, helenus.One, fmt.Sprintf("SELECT k FROM ks.r WHERE k = '%d'", k), "")
		}
		r.wants(absent, helenus.All, "SELECT k FROM ks.r", "")
		for _, n := range r.nodes {
			if at := r.latestRepair(n); at.After(time.Now()) {
				t.Errorf("%s has a repair time %v in the future", n.name, time.Until(at))
			}
		}
		r.jumpUntilRepaired(2 * month) // the scheduler does not wait for a time from the first jump
	})
}

// TestConditionalWritesAfterClockJump: ballots stay ahead, but timestamps follow the clocks, also
// after a restart.
func TestConditionalWritesAfterClockJump(t *testing.T) {
	const keys = 10
	inCluster(t, testenv.SeedList(1)[0], Layout{Nodes: 5}, func(r *testCluster) {
		r.define(stampsTable, "CREATE TABLE ks.l (k int PRIMARY KEY, a int, b int, l list<int>)")
		r.jumpUntilRepaired(month)
		r.eachKey(r.nodes, keys, "UPDATE ks.l SET a = 1, l = l + [1] WHERE k = %d IF a = null")
		r.setClocks(0)
		r.eachKey(r.nodes[1:], keys, "UPDATE ks.l SET a = 2, b = 1, l = l + [2] WHERE k = %d IF a = 1")
		r.eachKey(r.nodes[2:], keys, "UPDATE ks.l SET b = 2 WHERE k = %d")
		for _, n := range r.nodes {
			r.kill(n)
		}
		r.restart(r.nodes...)
		r.eachKey(r.nodes[3:], keys, "UPDATE ks.l SET a = 3, l = l + [3] WHERE k = %d IF b = 2")
		for k := range keys {
			r.wants(r.nodes[0], helenus.Serial, fmt.Sprint("SELECT a, b, l FROM ks.l WHERE k = ", k), "3 2 [1, 2, 3]")
		}
		for _, n := range r.nodes {
			r.wantsPresentTimestamp(n, " IF NOT EXISTS")
			r.wantsPresentTimestamp(n, "")
		}
	})
}

// TestStartWithClockAhead: a node starts a day ahead, and is killed just after its clock was
// corrected. Meanwhile every node reports the skew.
func TestStartWithClockAhead(t *testing.T) {
	inCluster(t, testenv.SeedList(1)[0], Layout{Nodes: 5}, func(r *testCluster) {
		r.define(stampsTable)
		wrong := r.nodes[4]
		r.kill(wrong)
		wrong.SetSkew(24 * time.Hour)
		r.Restart(wrong)
		r.RunUntil(time.Minute, func() bool { return wrong.Up() })
		r.RunFor(20 * time.Millisecond) // its persisted clock bound is a day ahead
		r.kill(wrong)
		for _, skew := range []time.Duration{0, 24 * time.Hour, 0} {
			r.kill(wrong)
			wrong.SetSkew(skew)
			r.restart(wrong)
			r.wantsPresentTimestamp(wrong, "")
			r.RunFor(12 * time.Second) // all nodes compare clocks again
			for _, n := range r.nodes {
				r.wantsSkew(n, wrong, skew)
			}
		}
	})
}

// wantsSkew checks that the status at a node shows a skew for one member, and none for others.
func (r *testCluster) wantsSkew(at, wrong *Node, skew time.Duration) {
	var status report.Ring
	if err := json.Unmarshal([]byte(r.operate(at, "/status", "")), &status); err != nil && !r.t.Failed() {
		r.Errorf("%v", err)
	}
	for _, m := range status.Members {
		var want time.Duration
		if strings.EqualFold(m.HostID, wrong.HostID().String()) {
			want = skew
		}
		if got := time.Duration(m.ClockSkewMillis) * time.Millisecond; (got - want).Abs() > time.Second {
			r.Errorf("%s reports a clock skew of %v for %s, want %v", at.name, got, m.Address, want)
		}
	}
}

// TestClockJumps makes clocks jump in both directions while nodes are down or partitioned and repairs run continuously.
// Clients take their timestamps from these clocks.
func TestClockJumps(t *testing.T) {
	testenv.NeedLong(t)
	const d = 2 * time.Minute
	eachSeed(t, testenv.SeedList(2), func(t *testing.T, seed uint64) {
		inCluster(t, seed, Layout{Nodes: 5}, func(r *testCluster) {
			r.repairEarlier()
			now := r.Elapsed()
			r.load.Clocks = true
			r.load.Keys = 40
			r.load.Pause = 400 * time.Millisecond
			r.clients(4, now+d)
			r.Go("repairer", r.repairsUntil(now+d))
			r.Inject(r.nodes, PlanFaults(r.Rand(), len(r.nodes), now, now+d, ClockJump))
			r.Inject(r.nodes, PlanFaults(r.Rand(), len(r.nodes), now+d/2, now+d, Kill, Isolate))
			r.RunFor(d + 20*time.Second)
			r.Heal(r.nodes)
			r.RunFor(time.Minute) // a jump of up to 30 s is not corrected; wait it out
			r.define(stampsTable)
			for _, n := range r.nodes {
				r.wantsPresentTimestamp(n, "")
				r.wantsPresentTimestamp(n, " IF NOT EXISTS")
				if at := r.latestRepair(n); at.After(time.Now()) {
					r.Errorf("%s has a repair time %v in the future", n.name, time.Until(at))
				}
			}
			r.settle(false)
		})
	})
}

// repairEarlier backdates a first repair of ks.r by three hours, so that later repairs allow purging tombstones.
func (r *testCluster) repairEarlier() {
	r.purgeByRepairAlone()
	r.setClocks(-3 * time.Hour)
	r.RunFor(2 * time.Second)
	r.operate(r.nodes[0], "/repair", `{"keyspace": "ks"}`)
	if !r.RunUntil(time.Minute, func() bool { return r.latestRepair(r.nodes[0]).Unix() > 0 }) {
		r.Errorf("the first repair did not finish")
	}
	r.setClocks(0)
	r.RunFor(2 * time.Second)
}

// repairsUntil starts a repair on a random node every few seconds.
func (r *testCluster) repairsUntil(until time.Duration) func(a *Actor) {
	return func(a *Actor) {
		for a.Pause = 10 * time.Second; r.Elapsed() < until; a.Turn() {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			// it may be down or busy
			_, _ = r.nodes[a.Rand.IntN(len(r.nodes))].Operate(ctx, "/repair", `{"keyspace": "ks"}`)
			cancel()
		}
	}
}
