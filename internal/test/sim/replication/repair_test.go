package replication

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// inRepairing is inHinting with hints disabled, so that only repair delivers missed writes.
func inRepairing(t *testing.T, test func(h *hinting)) {
	inHinting(t, map[string]string{"hinted_handoff_enabled": "false"}, test)
}

// repair starts a repair of keyspace ks on a node.
func (h *hinting) repair(n *sim.Node) { h.Operate(n, "/repair", `{"keyspace": "ks"}`) }

// repaired waits until no repair or other job is running.
func (h *hinting) repaired(within time.Duration) {
	quiet := func() bool {
		for _, n := range h.Nodes {
			if s := n.State(); s == nil || len(s.Repairs) > 0 {
				return false
			}
		}
		return true
	}
	for until := h.Elapsed() + within; h.Elapsed() < until && !h.T.Failed(); {
		h.RunFor(5 * time.Second)
		running := false
		for _, n := range h.Nodes {
			running = running || strings.Contains(h.Operate(n, "/jobs", ""), `"running"`)
		}
		if !running && quiet() {
			return
		}
	}
	if !h.T.Failed() {
		h.Errorf("a repair is still running after %s: %+v", within, h.coordinator.State().Repairs)
	}
}

func (h *hinting) rowsSent() (sent float64) {
	for _, n := range h.Nodes {
		rows, err := n.Metrics().Number("repair_sent_rows")
		if err != nil {
			h.T.Fatal(err)
		}
		sent += rows
	}
	return sent
}

// TestRepair checks that a repair delivers missed writes and deletes, sends only the rows that differ, and sends
// nothing the second time.
func TestRepair(t *testing.T) {
	inRepairing(t, func(h *hinting) {
		h.write("h", 0, 300)
		h.RunFor(time.Second)
		h.KillAndWait(h.absent)
		h.write("h", 300, 350)
		h.Must(h.coordinator, helenus.One, fmt.Sprintf("DELETE FROM ks.h WHERE k = '%s'", h.keys[0]))
		h.RestartAndWait(h.absent)
		h.RunFor(harness.HintDeliveryTime)
		h.wantHas("h", 300)
		h.repair(h.coordinator)
		h.repaired(time.Minute)
		if sent := h.rowsSent(); sent != 51 && !h.T.Failed() {
			h.Errorf("%v rows were sent, want 51", sent)
		}
		h.wantHas("h", 349)
		before := h.rowsSent()
		h.repair(h.absent)
		h.repaired(time.Minute)
		if sent := h.rowsSent(); sent != before && !h.T.Failed() {
			h.Errorf("a second repair sent %v rows", sent-before)
		}
	})
}

// TestRepairOfLargeRows: a replica lacks more than fits in one mutation, in many rows and in a single one.
func TestRepairOfLargeRows(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}},
		func(r *harness.Cluster) {
			first := r.Nodes[0]
			absent := r.Nodes[2]
			value := strings.Repeat("x", 15<<10)
			r.Define("CREATE TABLE ks.large (k int PRIMARY KEY, m map<int, text>)")
			r.Kill(absent)
			r.RunFor(harness.ConvictionTime)
			for i := range 10 {
				for _, k := range []int{0, 1 + i} {
					r.Must(first, helenus.Quorum,
						fmt.Sprintf("UPDATE ks.large SET m[%d] = '%s' WHERE k = %d", i, value, k))
				}
			}
			r.RestartAndWait(absent)
			r.RunJob(first, "/repair", `{"keyspace": "ks"}`, "")
			if summary := r.JobSummary(first, "/repair", `{"keyspace": "ks"}`); !strings.Contains(summary, " 0 rows") {
				r.Errorf("a second repair: %s", summary)
			}
		})
}

// TestInterruptedRepair kills the coordinator or a participant during a repair. The repair must end, and the next one
// must complete the work.
func TestInterruptedRepair(t *testing.T) {
	testenv.Slow(t)
	inRepairing(t, func(h *hinting) {
		for round, dies := range []*sim.Node{h.other, h.coordinator, h.coordinator} {
			from := round * 100
			h.KillAndWait(h.absent)
			h.write("h", from, from+100)
			h.RestartAndWait(h.absent)
			h.repair(h.coordinator)
			h.RunFor(time.Duration(round) * 300 * time.Millisecond)
			h.Kill(dies)
			if round == 2 {
				h.RunFor(2 * time.Minute) // other nodes clean up its repair
				if s := h.other.State(); !h.T.Failed() && len(s.Repairs) > 0 {
					h.Errorf("the repair of a dead node is still registered: %+v", s.Repairs)
				}
			}
			h.RestartAndWait(dies)
			h.repaired(3 * time.Minute)
			h.repair(h.absent)
			h.repaired(time.Minute)
			h.wantHas("h", from+100)
		}
	})
}

// TestRepairSparesBatches checks that a mutation that exists only in a batchlog when its replicas are repaired is still
// applied afterwards.
func TestRepairSparesBatches(t *testing.T) {
	testenv.Slow(t)
	// The throttle puts minutes between batchlog replays, so the repair comes first.
	harness.Run(t, 1, sim.Layout{Nodes: 5,
		Settings: map[string]string{"hinted_handoff_enabled": "false", "batchlog_replay_throttle": "1KiB"}},
		func(r *harness.Cluster) {
			r.Define("CREATE KEYSPACE two WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}",
				"CREATE TABLE two.b (k text PRIMARY KEY, v text)")
			s := r.Nodes[0].State()
			var replicas, others []*sim.Node
			for _, n := range r.Nodes {
				if slices.ContainsFunc(s.Placement("two").Replicas(s.Partitioner.Token([]byte("a"))),
					func(o *placement.Node) bool { return o.HostID == n.HostID() }) {
					replicas = append(replicas, n)
				} else {
					others = append(others, n)
				}
			}
			for _, n := range replicas {
				r.Kill(n)
			}
			kept := func() (n int) {
				for _, o := range others {
					n += r.Count(o, helenus.One, "SELECT id FROM system.batches")
				}
				return n
			}
			for try := 0; try < 30 && kept() == 0; try++ { // until a live node is chosen for the batchlog
				_, _ = r.Query(others[try%3], helenus.One,
					"BEGIN BATCH INSERT INTO two.b (k) VALUES ('a') INSERT INTO two.b (k, v) VALUES ('b', '"+
						strings.Repeat("v", 1000)+"') APPLY BATCH")
			}
			r.RunFor(time.Minute)
			r.RestartAndWait(replicas...)
			r.Operate(replicas[0], "/repair", `{"keyspace": "two"}`)
			r.RunFor(2 * time.Minute)
			r.Want(others[0], helenus.All, "SELECT k FROM two.b WHERE k IN ('a', 'b')", "'a'\n'b'")
		})
}

// TestRepairOfCorruptSSTable corrupts an SSTable of counters after a repair. A full repair must detect that, and no
// repair may succeed until a refetch. The node then keeps counting without losing an update.
func TestRepairOfCorruptSSTable(t *testing.T) {
	inRepairing(t, func(h *hinting) {
		h.Define("CREATE TABLE ks.n (k text PRIMARY KEY, v counter)")
		h.Must(h.absent, helenus.All, "UPDATE ks.n SET v = v + 1000 WHERE k = 'a'")
		h.Operate(h.absent, "/flush", "{}")
		h.RunFor(5 * time.Second)
		repair := func(full bool, failures int) {
			h.Operate(h.coordinator, "/repair", fmt.Sprintf(`{"keyspace": "ks", "full": %v}`, full))
			h.repaired(2 * time.Minute)
			if jobs := h.Operate(h.coordinator, "/jobs", ""); strings.Count(jobs, `"failed"`) != failures {
				h.Errorf("want %d failed repairs: %s", failures, jobs)
			}
		}
		repair(false, 0)
		h.StopAndWait(h.absent)
		h.absent.Tamper()
		for _, name := range harness.EveryFile(t, h.absent.Disk(), "/") {
			if strings.Contains(name, "/ks/n-") && strings.HasSuffix(name, "Data.db") {
				harness.Corrupt(t, h.absent.Disk(), name, "flipped", h.Rand())
			}
		}
		h.SetSetting(h.absent, "auto_heal", "false")
		h.RestartAndWait(h.absent)
		repair(true, 1)
		repair(false, 2)
		h.MustCtl(h.absent, "recover --lose-writes")
		for range 2 {
			h.Must(h.absent, helenus.All, "UPDATE ks.n SET v = v + 1 WHERE k = 'a'")
			h.KillAndWait(h.absent)
			h.RestartAndWait(h.absent)
		}
		repair(false, 2)
		h.Want(h.absent, helenus.One, "SELECT v FROM ks.n", "1002")
	})
}

// TestLostLogIsRepaired checks that a node whose commit log was emptied is repaired automatically, long before the next
// repair is due.
func TestLostLogIsRepaired(t *testing.T) {
	testenv.NeedLong(t)
	inRepairing(t, func(h *hinting) {
		h.repair(h.coordinator)
		h.repaired(time.Minute)
		h.write("h", 0, 3) // more would be flushed
		h.RunFor(time.Second)
		h.KillAndWait(h.absent)
		h.absent.Tamper()
		for _, name := range harness.EveryFile(t, h.absent.Disk(), h.absent.Config().CommitLogDirectory) {
			if strings.HasSuffix(name, ".log") {
				harness.Corrupt(t, h.absent.Disk(), name, "emptied", nil)
			}
		}
		h.RestartAndWait(h.absent)
		h.WantAdvice(h.FailingCtl(h.absent, "recover"), "automatic repair")
		h.RunUntil(12*time.Minute, func() bool { return len(h.coordinator.State().Repairs) > 0 })
		h.repaired(2 * time.Minute)
		h.RunFor(time.Minute) // for the repair times
		h.MustCtl(h.absent, "recover")
		h.wantHas("h", 3)
	})
}

// TestRepairFigures checks the repair tables of system_views and the "Percent Repaired" of ctl info.
func TestRepairFigures(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		first, second := r.Nodes[0], r.Nodes[1]
		shows := func(n *sim.Node, text, want string) {
			t.Helper()
			if got, err := r.Query(n, helenus.One, text); err != nil || !strings.Contains(got, want) {
				r.Errorf("%s at %s: %q, %v; want %q", text, n.Name(), got, err, want)
			}
		}
		shows(first, "INSERT INTO ks.r (k, v) VALUES ('a', 1)", "")
		r.Operate(first, "/flush", `{}`)
		r.RunFor(30 * time.Second) // a repair vouches only for SSTables that are older than the longest timeout
		if share := harness.Admin[report.Info](r, first, "/info", "").Repaired; share != 0 {
			r.Errorf("%v is repaired before any repair", share)
		}
		r.Operate(first, "/repair", `{"keyspace": "ks", "tables": ["r"]}`)
		r.RunFor(3 * time.Second) // the session is now waiting for older requests to time out
		shows(first, "SELECT status, completed, keyspace_name, table_names FROM system_views.repairs",
			"'start' false 'ks' ['r']")
		shows(second, "SELECT initiator, tables FROM system_views.repair_participates", "'10.0.0.1:7000' {'ks.r'}")
		shows(second, "SELECT count(*) FROM system_views.repairs", "0")
		r.RunFor(time.Minute)
		shows(first, "SELECT * FROM system_views.repairs", "'success'")
		shows(first, "SELECT status, participants FROM system_views.repair_sessions",
			"'success' ['10.0.0.1:7000', '10.0.0.2:7000', '10.0.0.3:7000']")
		shows(second, "SELECT address FROM system_views.internode_inbound WHERE received_count > 0 ALLOW FILTERING",
			"10.0.0.1")
		if share := harness.Admin[report.Info](r, first, "/info", "").Repaired; share != 1 {
			r.Errorf("%v is repaired after a repair", share)
		}
	})
}

// Cassandra's procedure for more replicas is ALTER KEYSPACE and then a repair, after which they have the data.
func TestRepairWaitsForNewReplication(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		const replication = " KEYSPACE grown WITH replication = {'class': 'SimpleStrategy', 'replication_factor': %d}"
		r.Define(fmt.Sprintf("CREATE"+replication, 1), sim.WorkloadTable("grown.r"))
		n := r.Nodes[0]
		r.Nodes[2].SetDiskDelay(200 * time.Millisecond)
		r.Must(n, helenus.One, fmt.Sprintf("ALTER"+replication, 3))
		moving := func() bool { return n.State().Movement != nil || len(n.State().Altered) > 0 }
		before := moving()
		r.RunJob(n, "/repair", `{"keyspace": "grown"}`, "")
		if jobs := r.Operate(n, "/jobs", ""); !before || moving() || !strings.Contains(jobs, "partitions compared") {
			r.Errorf("data moved before the repair: %t, and after it: %t; jobs: %s", before, moving(), jobs)
		}
	})
}

// TestRepeatedRepairWaitsForTheFirst starts a repair again while it is running, as an operator does after Ctrl-C.
func TestRepeatedRepairWaitsForTheFirst(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 2}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.MustCtl(n, "repair pause")
		r.Nodes[1].Pause(true) // so that the first repair is still running
		first := harness.Admin[report.Job](r, n, "/repair", `{"keyspace": "ks"}`)
		second := harness.Admin[report.Job](r, n, "/repair", `{"keyspace": "ks"}`)
		other := harness.Admin[report.Job](r, n, "/repair", `{"keyspace": "ks", "full": true}`)
		r.RunFor(200 * time.Millisecond)

		r.WantAdvice(harness.Admin[report.Job](r, n, "/jobs/"+second.ID, "").Summary, "ctl jobs cancel "+first.ID)
		if summary := harness.Admin[report.Job](r, n, "/jobs/"+other.ID, "").Summary; summary != "" {
			r.Errorf("a repair with another request is %s", summary)
		}

		r.Nodes[1].Pause(false)
		for _, j := range []report.Job{first, second, other} {
			r.AwaitJob(n, j, "")
		}
		r.WantAdvice(harness.Admin[report.Job](r, n, "/jobs/"+second.ID, "").Summary, "partitions compared")
	})
}

// TestRepairTotalIsSteady repairs one large keyspace and several empty ones, one session after another.
func TestRepairTotalIsSteady(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 2}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.MustCtl(n, "repair pause")
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v blob)")
		r.Must(n, helenus.All, harness.FillStatements([]string{"ks.t", "0", "40"})...)
		for _, n := range r.Nodes {
			r.MustCtl(n, "flush")
		}

		var totals []int64
		j := harness.Admin[report.Job](r, n, "/repair", `{"jobs": 1}`)
		for ; j.State == report.Running; j = harness.Admin[report.Job](r, n, "/jobs/"+j.ID, "") {
			if j.Total > 0 {
				totals = append(totals, j.Total)
			}
		}

		totals = slices.Compact(append(totals, j.Total))
		if j.Total == 0 || slices.Max(totals) > slices.Min(totals)*5/4 {
			r.Errorf("the job's totals were %v", totals)
		}
	})
}
