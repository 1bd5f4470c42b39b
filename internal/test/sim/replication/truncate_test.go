package replication

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// truncateWithout commits a TRUNCATE through a node, and kills another one before that has stored it.
func truncateWithout(r *harness.Cluster, victim, through *sim.Node, table string) {
	if leader, _ := r.LeaderAndFollowers(); leader == victim {
		r.T.Fatalf("%s is the leader, so it cannot miss a change", victim.Name())
	}
	var result atomic.Pointer[error]
	// A victim that was still storing an earlier change would miss the probes, and the TRUNCATE would be refused.
	r.RunFor(5 * time.Second)
	victim.Hold(harness.MetadataLogFiles)
	r.StartQuery("truncater of "+table, through, "TRUNCATE "+table, func(_ string, err error) { result.Store(&err) })
	r.RunFor(time.Second)
	r.Kill(victim)
	victim.Hold()
	r.RunFor(harness.ConvictionTime)
	if !r.RunUntil(time.Minute, func() bool { return result.Load() != nil }) {
		r.T.Fatal("the TRUNCATE does not end")
	}
	r.WantError("TRUNCATE", *result.Load(), "the truncation is committed")
	r.WantError("TRUNCATE", *result.Load(), victim.Options.Address)
}

// spareLeader makes sure that h.absent is not the metadata leader, so that it can miss a change.
func (h *hinting) spareLeader() {
	if leader, _ := h.LeaderAndFollowers(); leader == h.absent {
		h.absent, h.other = h.other, h.absent
	}
}

// TestTruncateNeedsEveryMember cuts one node off from its peers, but not from clients. It would acknowledge writes to
// the old table, as a replica at ONE or with a hint at ANY, and lose them when it returns.
func TestTruncateNeedsEveryMember(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
		const create = "CREATE TABLE ks.t (k text PRIMARY KEY, v int)"
		for i, cut := range []*sim.Node{nodes[0], nodes[4]} {
			through, level := nodes[1], []helenus.Consistency{helenus.LocalOne, helenus.Any}[i]
			r.Define(create)
			r.CutOff(cut, true)
			r.RunFor(harness.ConvictionTime)

			_, err := r.Query(through, helenus.One, "TRUNCATE ks.r")
			r.WantAdvice(fmt.Sprint(err), "nothing was changed", cut.Options.Address, "DROP TABLE", "ctl removenode")
			r.Must(cut, level, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', %d)", key, i))

			r.Must(through, helenus.One, "DROP TABLE ks.t")
			_, err = r.Query(through, helenus.One, create)
			r.WantAdvice(fmt.Sprint(err), "the name ks.t", cut.Options.Address, "ctl removenode")

			r.CutOff(cut, false)
			r.RunFor(harness.ConvictionTime + harness.HintDeliveryTime)
			r.Want(through, helenus.All, "SELECT v FROM ks.r WHERE k = '"+key+"'", fmt.Sprint(i))
		}
		r.Define(create, "TRUNCATE ks.r")
	})
}

// After a cold start, gossip does not know what a dead node has applied. That must block only the names whose DROP it
// has missed.
func TestNamesAfterColdStartWithDeadNode(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		survivors, dead := r.Nodes[:2], r.Nodes[2]
		create := func(name any) string { return fmt.Sprintf("CREATE TABLE ks.t%v (k int PRIMARY KEY)", name) }
		r.Define(create("confirmed"), "DROP TABLE ks.tconfirmed")
		r.RunFor(30 * time.Second)
		r.KillAndWait(dead)
		for i := range 110 {
			r.Must(n, helenus.One, create(i), fmt.Sprint("DROP TABLE ks.t", i))
		}
		r.KillAndWait(survivors...)
		r.RestartAndWait(survivors...)
		r.RunFor(harness.ConvictionTime)

		r.Must(n, helenus.One, create("new"), create("confirmed"))
		_, err := r.Query(n, helenus.One, create(0))
		r.WantError("the name of the first drop that was missed", err, dead.Options.Address)

		r.RestartAndWait(dead)
		r.RunFor(30 * time.Second)
		r.Must(n, helenus.One, create(0))
		if got := len(n.State().Drops); got > 100 {
			r.Errorf("the metadata still has %d drops", got)
		}
	})
}

// TestNodeDiesDuringTruncate checks that a node that has missed a TRUNCATE has only later writes when it returns: its
// old rows, earlier hints and earlier lightweight transactions do not reappear.
func TestNodeDiesDuringTruncate(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		const conditional = "INSERT INTO ks.h (k, v) VALUES ('%s', '%d') IF NOT EXISTS"
		h.spareLeader()
		h.write("h", 0, 50)
		h.Must(h.coordinator, helenus.Quorum, fmt.Sprintf(conditional, h.keys[50], 1))
		h.KillAndWait(h.absent)
		h.write("h", 100, 150)
		h.Must(h.coordinator, helenus.Any, fmt.Sprintf(conditional, h.keys[51], 1))
		h.MustCtl(h.coordinator, "pausehandoff")
		h.RestartAndWait(h.absent)
		truncateWithout(h.Cluster, h.absent, h.other, "ks.h")
		h.MustCtl(h.coordinator, "resumehandoff")
		h.write("h", 150, 160)
		h.RestartAndWait(h.absent)
		h.RunFor(harness.HintDeliveryTime)
		h.wantHas("h", 10)
		for _, n := range h.Nodes {
			for _, key := range h.keys[50:52] {
				h.Want(n, helenus.Serial, fmt.Sprintf("SELECT v FROM ks.h WHERE k = '%s'", key), "")
			}
		}
		// A quorum need not include the coordinator, whose own copy the kill below could then lose.
		h.Must(h.absent, helenus.All, fmt.Sprintf(conditional, h.keys[51], 2))
		h.Want(h.other, helenus.Serial, fmt.Sprintf("SELECT v FROM ks.h WHERE k = '%s'", h.keys[51]), "'2'")
		h.KillAndWait(h.absent) // a restart must not truncate again
		h.RestartAndWait(h.absent)
		h.wantHas("h", 11)
	})
}

// TestTruncateWhileMoving checks that data being streamed to a new node does not resurrect truncated rows.
func TestTruncateWhileMoving(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		h.write("h", 0, 400)
		h.AddNode()
		if !h.RunUntil(time.Minute, func() bool { s := h.coordinator.State(); return s != nil && s.Movement != nil }) {
			h.Errorf("no movement started")
			return
		}
		h.Must(h.other, helenus.Quorum, "TRUNCATE ks.h")
		h.write("h", 400, 420)
		h.AwaitStable(time.Minute)
		if got := h.Count(h.coordinator, helenus.All, "SELECT k FROM ks.h"); got != 20 && !h.T.Failed() {
			h.Errorf("got %d rows, want 20", got)
		}
	})
}

// TestPaxosStateIsPurged checks that repaired Paxos state is removed from system.paxos, and that lightweight
// transactions still work afterwards.
func TestPaxosStateIsPurged(t *testing.T) {
	inRepairing(t, func(h *hinting) {
		for _, key := range h.keys[:20] {
			h.Must(h.coordinator, helenus.Quorum,
				fmt.Sprintf("INSERT INTO ks.h (k, v) VALUES ('%s', 'a') IF NOT EXISTS", key))
		}
		h.FlushAll()  // compactions purge the state, so it must be in SSTables
		for range 2 { // the second repair purges what the first has covered
			h.RunFor(30 * time.Second)
			h.repair(h.coordinator)
			h.repaired(time.Minute)
		}
		for i, n := range h.Nodes {
			if got := h.Count(n, helenus.One, "SELECT cf_id FROM system.paxos"); got != 0 && !h.T.Failed() {
				h.Errorf("node %d still has %d rows of Paxos state", i, got)
			}
		}
		for i, key := range h.keys[:20] {
			n := h.Nodes[i%3]
			h.Must(n, helenus.Quorum, fmt.Sprintf("UPDATE ks.h SET v = 'b' WHERE k = '%s' IF v = 'a'", key))
			h.Want(n, helenus.Serial, fmt.Sprintf("SELECT v FROM ks.h WHERE k = '%s'", key), "'b'")
		}
	})
}

// TestTableRecreatedWhileNodeIsDown drops a table and recreates it with the same ID, as a snapshot's schema file does,
// possibly with other columns. No old row or hint may remain, even on a node that was down for the DROP and the CREATE.
func TestTableRecreatedWhileNodeIsDown(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		for _, one := range [][2]string{{"h", "k text PRIMARY KEY, v text"},
			{"short", "k text, v text, PRIMARY KEY (k, v)"}} {
			table, columns := one[0], one[1]
			h.write(table, 0, 50)
			id := h.coordinator.State().Schema.Keyspaces["ks"].Tables[table].ID
			h.KillAndWait(h.absent)
			h.write(table, 50, 100)
			h.Must(h.other, helenus.Quorum, "DROP TABLE ks."+table)
			h.RestartAndWait(h.absent) // the name is not free until it has applied the DROP
			h.RunFor(2 * time.Second)
			h.KillAndWait(h.absent)
			h.Must(h.other, helenus.Quorum, fmt.Sprintf("CREATE TABLE ks.%s (%s) WITH id = %s", table, columns, id))
			h.RunFor(time.Second) // let the coordinator learn of it
			h.write(table, 100, 110)
			h.RestartAndWait(h.absent)
			h.RunFor(harness.HintDeliveryTime)
			h.wantHas(table, 10)
		}
	})
}

// TestTruncateOnLaggingCoordinator has a node coordinate a statement before it learns of a TRUNCATE that the others
// have applied. The statement must see the empty table.
func TestTruncateOnLaggingCoordinator(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		h.Define("CREATE TABLE ks.n (k text PRIMARY KEY, v counter)", "ALTER TABLE ks.h WITH read_repair = 'NONE'")
		for _, s := range []struct {
			level                     helenus.Consistency
			text, result, table, left string
		}{
			{helenus.Quorum, "SELECT v FROM ks.h WHERE k = 'a'", "", "h", ""},
			{helenus.Serial, "SELECT v FROM ks.h WHERE k = 'a'", "", "h", ""},
			{helenus.Quorum, "UPDATE ks.h SET v = 'new' WHERE k = 'a' IF v = 'old'", "false", "h", ""},
			{helenus.Quorum, "INSERT INTO ks.h (k, v) VALUES ('b', 'new') IF NOT EXISTS", "true", "h", "'new'"},
			{helenus.Quorum, "UPDATE ks.n SET v = v + 1 WHERE k = 'a'", "", "n", "1"},
		} {
			h.Must(h.absent, helenus.All, "INSERT INTO ks.h (k, v) VALUES ('a', 'old')",
				"UPDATE ks.n SET v = v + 5 WHERE k = 'a'")
			h.absent.Hold(harness.MetadataLogFiles)
			h.StartQuery("truncater before "+s.text+s.level.String(), h.coordinator, "TRUNCATE ks."+s.table,
				func(string, error) {})
			h.RunFor(5 * time.Second)
			h.At(300*time.Millisecond, "it learns", func() { h.absent.Hold() })
			h.Want(h.absent, s.level, s.text, s.result)
			h.RunFor(5 * time.Second)
			h.Want(h.coordinator, helenus.All, "SELECT v FROM ks."+s.table, s.left)
		}
	})
}

// TestTruncateRightAfterAKill checks that TRUNCATE is refused without effect even before gossip has detected a crash.
func TestTruncateRightAfterAKill(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		h.write("h", 0, 10)
		h.RunFor(time.Second)
		h.Kill(h.absent)
		_, err := h.Query(h.coordinator, helenus.Quorum, "TRUNCATE ks.h")
		h.WantError("TRUNCATE", err, "nothing was changed")
		h.RestartAndWait(h.absent)
		h.wantHas("h", 10)
	})
}

// A member whose metadata log stalls for some seconds is not down.
func TestTruncateWaitsForSlowMember(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		leader, followers := h.LeaderAndFollowers()
		followers[0].Hold(harness.MetadataLogFiles)
		h.Must(leader, helenus.One, "ALTER TABLE ks.h WITH comment = 'it cannot store this'")
		h.RunFor(100 * time.Millisecond)
		h.At(4*time.Second, "the disk responds", func() { followers[0].Hold() })
		h.Must(leader, helenus.One, "TRUNCATE ks.h")
	})
}

// TestConditionalInsertsDuringTruncate stops all nodes in the middle of a TRUNCATE, before they publish its
// epoch. Whoever inserts the lock row has seen the empty table, so there must be exactly one winner.
func TestConditionalInsertsDuringTruncate(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		const insert = "INSERT INTO ks.h (k, v) VALUES ('lock', 'mine') IF NOT EXISTS"
		var winners atomic.Int64
		count := func(result string, _ error) {
			if strings.HasPrefix(result, "true") {
				winners.Add(1)
			}
		}
		h.Must(h.coordinator, helenus.All, insert)
		for _, n := range h.Nodes {
			n.Hold("dropping-")
		}
		h.StartQuery("truncater", h.coordinator, "TRUNCATE ks.h", func(_ string, err error) {
			if err != nil {
				h.Errorf("TRUNCATE: %v", err)
			}
		})
		h.RunFor(time.Second)
		for _, n := range h.Nodes {
			h.StartQuery("client of "+n.Name(), n, insert, count)
			h.RunFor(100 * time.Millisecond)
		}
		for _, n := range h.Nodes {
			n.Hold()
		}
		h.RunFor(10 * time.Second)
		count(h.Query(h.coordinator, helenus.Quorum, insert))
		if got := winners.Load(); got != 1 {
			h.Errorf("%d clients have inserted the row", got)
		}
	})
}

// TestConcurrentTruncates checks that no TRUNCATE fails because of the others, even if a node confirms all of them at
// once. They are committed, so a client's retry would delete later writes.
func TestConcurrentTruncates(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		const clients = 40
		var succeeded atomic.Int64
		h.absent.Hold(harness.MetadataLogFiles)
		for i := range clients {
			h.StartQuery(fmt.Sprint("truncater ", i), h.coordinator, "TRUNCATE ks.h", func(_ string, err error) {
				if err != nil {
					h.Errorf("TRUNCATE: %v", err)
					return
				}
				succeeded.Add(1)
			})
		}
		h.RunFor(5 * time.Second)
		h.absent.Hold()
		h.RunFor(time.Minute)
		if got := succeeded.Load(); got != clients && !h.T.Failed() {
			h.Errorf("%d of %d have succeeded", got, clients)
		}
	})
}

// TestTruncateBesideSickReplica checks that applying a TRUNCATE waits for no request. With one replica's commit log
// stalled, hints and writes are in flight for as long as their timeouts, and QUORUM needs both other replicas.
func TestTruncateBesideSickReplica(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		h.Define("CREATE TABLE ks.empty (k int PRIMARY KEY)")
		h.absent.Hold(h.absent.Config().CommitLogDirectory)
		for i := range 200 {
			if i%50 == 40 {
				// Its confirmation waits for the sick replica.
				h.StartQuery(fmt.Sprint("truncater ", i), h.coordinator, "TRUNCATE ks.empty", func(string, error) {})
			}
			began := h.Elapsed()
			h.Must([]*sim.Node{h.coordinator, h.other}[i%2], helenus.Quorum,
				fmt.Sprintf("INSERT INTO ks.h (k, v) VALUES ('k%d', 'v')", i))
			if took := h.Elapsed() - began; took > 500*time.Millisecond {
				h.Errorf("write %d has waited for %v of virtual time", i, took)
			}
			h.RunFor(100 * time.Millisecond)
		}
		if table := h.other.State().Schema.Find("ks", "empty"); table.ID == table.FirstID() {
			h.Errorf("the table was not truncated")
		}
		h.absent.Hold()
		h.RunFor(time.Minute)
	})
}

// TestJobsBesideTruncate holds each job in the first table of a keyspace, and truncates the second or both meanwhile.
// The job must go on to the third.
func TestJobsBesideTruncate(t *testing.T) {
	tables := []string{"first", "second", "third"}
	for _, c := range []struct{ path, options string }{
		{"/compact", ""},
		{"/garbagecollect", ""},
		{"/rewrite", `, "all": true`},
		{"/scrub", ""},
		{"/verify", ""},
		{"/cleanup", ""},
		{"/rebuild", ""},
		{"/recover", `, "lose_writes": true`},
		{"/repair", `, "full": true`},
		{"/repair", `, "full": true, "tables": ["first", "second"]`},
	} {
		t.Run(c.path[1:], func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 2}, func(r *harness.Cluster) {
				n, other := r.Nodes[0], r.Nodes[1]
				r.Define("ALTER KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}")
				r.AwaitStable(time.Minute)
				for _, table := range tables {
					r.Define("CREATE TABLE ks." + table + " (k text PRIMARY KEY, v int)")
				}
				for _, truncated := range [][]string{{"second"}, {"second", "first"}} {
					for _, table := range tables {
						r.InsertKeys("ks."+table, 3)
					}
					switch c.path {
					case "/recover":
						r.LoseSSTables(n, tables...)
					case "/cleanup": // it has work only if it flushes
					default:
						r.Flush(n)
					}
					n.HoldAll("/first-")
					j := harness.Admin[report.Job](r, n, c.path, `{"keyspace": "ks"`+c.options+"}")
					r.RunFor(time.Second)
					if j = harness.Admin[report.Job](r, n, "/jobs/"+j.ID, ""); j.State != report.Running {
						r.Errorf("the job was not held: %+v", j)
					}
					for _, table := range truncated {
						r.StartQuery("truncater "+table+j.ID, other, "TRUNCATE ks."+table, func(string, error) {})
						r.RunFor(time.Second)
					}
					n.Hold()
					r.AwaitJob(n, j, "")
					r.RunFor(time.Second)
					r.WantKeys("ks.second", helenus.All, 0)
					r.WantKeys("ks.third", helenus.All, 3)
				}
				if c.options == `, "full": true` {
					r.RunFor(30 * time.Second)
					if s := n.State(); s.LatestRepair(s.Schema.Find("ks", "third").ID) == 0 || len(s.Repairs) > 0 {
						r.Errorf("ks.third has no repair time")
					}
				}
			})
		})
	}
}

// A client that took the timeout for a failure would repeat the TRUNCATE, and delete later writes.
func TestTruncateThatTimesOutIsCommitted(t *testing.T) {
	inHinting(t, map[string]string{"truncate_request_timeout": "3s"}, func(h *hinting) {
		h.write("h", 0, 1)
		h.absent.Hold(h.absent.Config().DataDirectories[0] + "/ks/")
		_, err := h.Query(h.coordinator, helenus.Quorum, "TRUNCATE ks.h")
		h.WantError("TRUNCATE", err, "the truncation is committed")
		h.WantError("TRUNCATE", err, h.absent.Config().RPCAddress)
		h.absent.Hold()
		h.RunFor(5 * time.Second)
		h.WantKeys("ks.h", helenus.All, 0)
	})
}
