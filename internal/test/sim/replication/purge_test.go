package replication

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// TestDeletedStaysDeleted keeps a node down for longer than gc_grace_seconds, without hints, while rows are deleted and
// the other replicas compact. With tombstone_gc mode 'repair' the rows stay deleted; with 'timeout' they are
// resurrected. The tombstones are purged once they are an hour old and repaired.
func TestDeletedStaysDeleted(t *testing.T) {
	testenv.NeedLong(t)
	inRepairing(t, func(h *hinting) {
		h.Define("CREATE TABLE ks.kept (k text PRIMARY KEY, v text) WITH gc_grace_seconds = 60 AND tombstone_gc = "+
			"{'mode': 'repair'}",
			"CREATE TABLE ks.timed (k text PRIMARY KEY, v text) WITH gc_grace_seconds = 60 AND tombstone_gc = "+
				"{'mode': 'timeout'}")
		for _, table := range []string{"kept", "timed"} {
			h.write(table, 0, 20)
		}
		h.RunFor(time.Second)
		h.KillAndWait(h.absent)
		all := "('" + strings.Join(h.keys[:20], "', '") + "')"
		for _, table := range []string{"kept", "timed"} {
			h.Must(h.coordinator, helenus.Quorum, "DELETE FROM ks."+table+" WHERE k IN "+all)
		}
		h.RunFor(2 * time.Minute)
		h.compact(h.coordinator, h.other)
		h.RestartAndWait(h.absent)
		h.KillAndWait(h.other) // so that the quorum is one node that purged and the one that was down
		for _, want := range []struct {
			table string
			rows  int
		}{{"kept", 0}, {"timed", 20}} {
			if got := h.Count(h.coordinator, helenus.Quorum, "SELECT k FROM ks."+want.table); got != want.rows &&
				!h.T.Failed() {
				h.Errorf("got %d rows of %s, want %d", got, want.table, want.rows)
			}
		}
		h.RestartAndWait(h.other)
		h.repair(h.coordinator)
		h.repaired(time.Minute)
		h.compact(h.Nodes...)
		h.wantTombstones(true) // less than an hour old
		h.RunFor(time.Hour)
		h.repair(h.coordinator)
		h.repaired(time.Minute)
		h.compact(h.Nodes...)
		h.wantTombstones(false)
		if got := h.Count(h.coordinator, helenus.All, "SELECT k FROM ks.kept"); got != 0 && !h.T.Failed() {
			h.Errorf("%d rows were resurrected after the tombstones were purged", got)
		}
	})
}

// TestGraceProtectsAgainstOldWrites replays writes with their original timestamps, as a backfill does, after repairs
// have covered their deletion. As in Cassandra, the rows stay deleted for gc_grace_seconds.
func TestGraceProtectsAgainstOldWrites(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 5}, func(r *harness.Cluster) {
		const rows, insert = 20, "INSERT INTO ks.r (k, v) VALUES ('%d', 1) USING TIMESTAMP 1"
		compact := func() (tombstones int64) {
			for _, n := range r.Nodes {
				r.Flush(n)
				r.RunJob(n, "/compact", `{"keyspace": "ks"}`, "")
				kept := r.TableStats(n, "ks", "r").Retention
				tombstones += kept.Retained + kept.Purgeable
			}
			return tombstones
		}
		eachKey(r, r.Nodes, rows, insert)
		eachKey(r, r.Nodes, rows, "DELETE FROM ks.r WHERE k = '%d'")
		jumpUntilRepaired(r, 3*harness.Day)
		jumpUntilRepaired(r, 6*harness.Day)
		r.RunFor(3 * time.Minute) // until all ranges are repaired
		if got := compact(); got != 3*rows {
			r.Errorf("the replicas keep %d tombstones after six days, want %d", got, 3*rows)
		}
		eachKey(r, r.Nodes, rows, insert)
		r.Want(r.Nodes[0], helenus.All, "SELECT k FROM ks.r", "")
		r.WantMatch(fmt.Sprint(r.TableStats(r.Nodes[0], "ks", "r").Retention.Holds),
			`gc_grace_seconds is 864000 .*ALTER TABLE ks.r WITH gc_grace_seconds = SECONDS \(above 0`, true)

		r.Define("ALTER TABLE ks.r WITH gc_grace_seconds = 86400")
		if got := compact(); got != 0 {
			r.Errorf("the replicas keep %d tombstones after gc_grace_seconds was lowered, want none", got)
		}
		r.Want(r.Nodes[0], helenus.All, "SELECT k FROM ks.r", "")
	})
}

// TestReadsOfPartlyPurgedTombstones has one replica purge tombstones that the others must then keep.
func TestReadsOfPartlyPurgedTombstones(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		const rows = 10
		eachKey(r, r.Nodes, rows+1, "INSERT INTO ks.r (k, v) VALUES ('%d', 1)")
		eachKey(r, r.Nodes, rows, "DELETE FROM ks.r WHERE k = '%d'")
		jumpUntilRepaired(r, 3*harness.Day)
		jumpUntilRepaired(r, 6*harness.Day)
		r.PurgeByRepairAlone()
		r.Flush(r.Nodes[0])
		r.RunJob(r.Nodes[0], "/compact", `{"keyspace": "ks"}`, "")
		r.Define("ALTER TABLE ks.r WITH gc_grace_seconds = 864000")
		if kept := r.TableStats(r.Nodes[0], "ks", "r").Retention; kept.Retained+kept.Purgeable > 0 {
			r.Errorf("the first node has not purged its tombstones: %+v", kept)
		}
		for k, level := range []helenus.Consistency{helenus.One, helenus.Quorum, helenus.All, helenus.Serial} {
			r.Want(r.Nodes[0], level, fmt.Sprintf("SELECT k FROM ks.r WHERE k = '%d'", k), "")
		}
		r.Want(r.Nodes[0], helenus.All, "SELECT k FROM ks.r", fmt.Sprintf("'%d'", rows))
	})
}

// TestTimeWindowsExpireWhileNodeIsDown has two datacenters with one replica each. What was repaired before an outage
// expires during it. What is written during the outage is kept until its end, also in the ranges of other nodes.
func TestTimeWindowsExpireWhileNodeIsDown(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 6, Datacenters: 2, Replicas: 1}, func(r *harness.Cluster) {
		live, down := r.Nodes[:5], r.Nodes[5]
		for _, table := range []string{"early", "late"} {
			r.Define("CREATE TABLE ks." + table + " (k int PRIMARY KEY, v int) WITH default_time_to_live = 864000 " +
				"AND compaction = {'class': 'TimeWindowCompactionStrategy'}")
		}
		fill := func(table string, level helenus.Consistency) {
			for k := range 120 {
				r.Must(live[0], level, fmt.Sprintf("INSERT INTO ks.%s (k, v) VALUES (%d, 1)", table, k))
			}
			r.RunFor(time.Second)
			r.Flush(live...)
		}
		fill("early", helenus.All) // is repaired everywhere, but only before it expires
		jumpUntilRepaired(r, 3*harness.Day)
		r.RunFor(5 * time.Minute) // until all ranges are repaired
		jumpUntilRepaired(r, 6*harness.Day)
		r.RunFor(5 * time.Minute)
		r.KillAndWait(down)
		fill("late", helenus.One)
		r.SetClocks(45 * harness.Day)
		r.RunFor(8 * time.Minute)
		r.SetClocks(45*harness.Day + time.Hour) // a node notices within an hour what the repairs have released
		r.RunFor(2 * time.Minute)
		for _, n := range live {
			if got := r.TableStats(n, "ks", "early").SSTables; got > 0 {
				r.Errorf("%s keeps %d SSTables of expired rows that were repaired", n.Name(), got)
			}
			if late := r.TableStats(n, "ks", "late"); late.SSTables == 0 {
				r.Errorf("%s has purged rows from the outage", n.Name())
			} else {
				r.WantAdvice(fmt.Sprint(late.Retention.Holds), "needs every member", down.Options.Address+" is down")
			}
		}

		r.RestartAndWait(down)
		r.RunFor(time.Minute)
		r.SetClocks(47 * harness.Day) // well before the next regular repair
		r.RunFor(8 * time.Minute)
		r.SetClocks(47*harness.Day + time.Hour)
		r.RunFor(2 * time.Minute)
		for _, n := range live {
			if got := r.TableStats(n, "ks", "late").SSTables; got > 0 {
				r.Errorf("%s keeps %d SSTables from the outage after its end", n.Name(), got)
			}
		}
	})
}

// TestSingleNodePurges has a replication factor of 3 but only one node, to which a second one is added later.
func TestSingleNodePurges(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 1}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		began := n.State().WriteStartAt(time.Now().UnixMilli())
		r.Define("ALTER KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}")
		r.Must(n, helenus.One, "INSERT INTO ks.r (k, v) VALUES ('deleted', 1)", "DELETE FROM ks.r WHERE k = 'deleted'",
			"INSERT INTO ks.r (k, v) VALUES ('expired', 1) USING TTL 60")
		r.Flush(n)
		r.RunJob(n, "/repair", `{"keyspace": "ks"}`, "")
		if !r.RunUntil(time.Minute, func() bool { return latestRepair(r, n).Unix() > 0 }) {
			r.Errorf("ctl repair has recorded no time")
		}
		jumpUntilRepaired(r, 3*harness.Day)
		r.RunFor(3 * time.Minute)
		if got := r.TableStats(n, "ks", "r").SSTables; got != 1 {
			r.Errorf("the node has %d SSTables within gc_grace_seconds, want 1", got)
		}
		r.SetClocks(11 * harness.Day)
		r.RunFor(3 * time.Minute)
		if got := r.TableStats(n, "ks", "r").SSTables; got != 0 {
			r.Errorf("the node keeps %d SSTables after gc_grace_seconds, want none", got)
		}

		second := r.AddNode()
		joined := func() bool {
			s := n.State()
			return r.Agreed() && s.Movement == nil && len(s.Placement("ks").Ranges()[0].Replicas) == 2
		}
		if !r.RunUntil(5*time.Minute, joined) {
			r.Errorf("the second node has not joined")
			return
		}
		s := second.State()
		table, at := s.Schema.Find("ks", "r"), s.Partitioner.Token([]byte("deleted"))
		if s.PurgePolicyOf(table.ID).Late(at, began) != meta.LateRefused {
			r.Errorf("the second node accepts a hint from before the purged tombstone")
		}
	})
}

// compact flushes and compacts keyspace ks on the given nodes.
func (h *hinting) compact(nodes ...*sim.Node) {
	for _, n := range nodes {
		h.Operate(n, "/flush", `{"keyspace": "ks"}`)
		h.Operate(n, "/compact", `{"keyspace": "ks"}`)
	}
	h.RunFor(5 * time.Second) // let the jobs finish
}

// wantTombstones checks whether each node still has SSTables of ks.kept, which holds only tombstones.
func (h *hinting) wantTombstones(want bool) {
	for i, n := range h.Nodes {
		var list report.TableList
		if err := json.Unmarshal([]byte(h.Operate(n, "/tables", "")), &list); err != nil && !h.T.Failed() {
			h.Errorf("%v", err)
		}
		for _, t := range list.Tables {
			if t.Keyspace == "ks" && t.Table == "kept" && t.SSTables > 0 != want && !h.T.Failed() {
				h.Errorf("node %d has %d SSTables of tombstones; want any: %t", i, t.SSTables, want)
			}
		}
	}
}

// TestPurgingUnderLoad checks that automatic repairs release tombstones although logged batches, view updates and hints
// are in progress.
func TestPurgingUnderLoad(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Replicas: 3}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define(harness.CreateBase, harness.CreateView)
		r.PurgeByRepairAlone()
		r.Must(n, helenus.All, "UPDATE ks.b SET v = 1 WHERE k = -1 AND c = 0", "DELETE FROM ks.b WHERE k = -1")
		var stop atomic.Bool
		defer stop.Store(true)
		r.Go("writer", func(a *sim.Actor) {
			a.Pause = 200 * time.Millisecond
			conns := map[*sim.Node]*client.Conn{}
			defer a.CloseAll(conns)
			for i := 0; !stop.Load(); i++ {
				a.Turn()
				if conn := r.Workload.Connection(a, conns, r.Nodes[i%len(r.Nodes)]); conn != nil {
					ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
					// It may time out, which leaves it to the batchlog.
					_, _ = conn.Do(ctx, conn.QueryRequest(fmt.Sprintf("BEGIN BATCH INSERT INTO ks.r (k, v) VALUES "+
						"('%d', 1); UPDATE ks.b SET v = 1 WHERE k = %[1]d AND c = 0; APPLY BATCH", i%20)))
					cancel()
				}
			}
		})
		kept := func(table string) (tombstones int64) {
			r.Flush(n)
			r.RunJob(n, "/compact", `{"keyspace": "ks"}`, "")
			left := r.TableStats(n, "ks", table).Retention
			return left.Retained + left.Purgeable
		}
		repaired := func(skew time.Duration) bool {
			s := n.State()
			return !slices.ContainsFunc(s.Schema.Keyspaces["ks"].SortedTables(), func(t *schema.Table) bool {
				return s.RepairedSince(t.ID, token.Whole()) < time.Now().Add(skew-time.Hour).Unix()
			})
		}
		for round := 1; round <= 8 && !t.Failed(); round++ {
			skew := time.Duration(round) * 3 * harness.Day
			r.SetClocks(skew)
			r.Network().Cut(n.Host(), r.Nodes[1].Host(), true)
			r.RunFor(3 * time.Second) // writes time out, and leave hints
			r.Network().Cut(n.Host(), r.Nodes[1].Host(), false)
			if !r.RunUntil(10*time.Minute, func() bool { return repaired(skew) }) {
				r.Errorf("round %d of the repairs has not finished", round)
			}
			if round == 3 && kept("b") > 0 {
				r.Errorf("the table keeps tombstones after three rounds")
			}
		}
		if kept("byv") > 0 {
			r.Errorf("the view keeps tombstones: %+v", r.TableStats(n, "ks", "byv").Retention)
		}
		stop.Store(true)
		r.RunFor(15 * time.Second)
	})
}

// TestLoweredRepairIsExplained has a repair admit a write that began just before it. It then releases nothing new, and
// tablestats must ask for another one.
func TestLoweredRepairIsExplained(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Replicas: 3}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.MustCtl(n, "repair pause")
		r.PurgeByRepairAlone()
		repair := func(skew time.Duration, before func()) report.Retention {
			r.JumpTo(skew)
			before()
			r.RunJob(n, "/repair", `{"keyspace": "ks"}`, "")
			r.RunFor(time.Minute)
			r.Flush(n)
			r.RunJob(n, "/compact", `{"keyspace": "ks"}`, "")
			return r.TableStats(n, "ks", "r").Retention
		}
		repair(harness.Day, func() {})
		repair(2*harness.Day, func() { r.Must(n, helenus.All, "DELETE FROM ks.r WHERE k = 'a'") })
		left := repair(3*harness.Day, func() {
			r.MustCtl(n, "pausehandoff")
			r.Network().Cut(n.Host(), r.Nodes[1].Host(), true)
			r.Must(n, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('b', 1)")
			r.RunFor(3 * time.Second)
			r.Network().Cut(n.Host(), r.Nodes[1].Host(), false)
			r.RunFor(30 * time.Second)
		})
		r.WantAdvice(fmt.Sprint(left.Holds), "had to admit hints", "ctl repair --all ks r")
		r.MustCtl(n, "resumehandoff")
		r.RunFor(time.Minute)
		if left = repair(3*harness.Day, func() {}); left.Retained+left.Purgeable > 0 {
			r.Errorf("the table still has tombstones: %+v", left)
		}
	})
}
