package operations

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// writeAlone isolates the nodes and writes rows at ONE through each, so that every row is on a single replica. It
// returns the number of rows that were acknowledged.
func writeAlone(r *harness.Cluster, nodes ...*sim.Node) (rows int) {
	for _, n := range nodes {
		r.CutOff(n, true)
	}
	r.RunFor(harness.ConvictionTime)
	for _, n := range nodes {
		for i := range 30 {
			if _, err := r.Query(n, helenus.One,
				fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s-%d', 7)", n.Name(), i)); err == nil {
				rows++
			}
		}
	}
	for _, n := range nodes {
		r.CutOff(n, false)
	}
	r.RunFor(harness.ConvictionTime)
	if rows == 0 {
		r.Errorf("no write was acknowledged")
	}
	return rows
}

func wantsRows(r *harness.Cluster, want int) {
	if got := r.Count(r.Nodes[0], helenus.All, "SELECT k FROM ks.r"); got != want && !r.T.Failed() {
		r.Errorf("%d writes were acknowledged, but %d rows exist", want, got)
	}
}

// TestDonorsStream checks that writes at ONE survive the changes in which no node takes the place of a replica.
func TestDonorsStream(t *testing.T) {
	testenv.Slow(t)
	alter := func(factor int) func(*harness.Cluster) {
		return func(r *harness.Cluster) {
			r.Define(harness.AlterReplication(map[helenus.Datacenter]int{"dc1": factor}))
		}
	}
	for _, test := range []struct {
		name   string
		layout sim.Layout
		change func(*harness.Cluster)
	}{
		{"two replicas become one", sim.Layout{Nodes: 2, Replicas: 2}, alter(1)},
		{"four replicas become three", sim.Layout{Nodes: 5, Replicas: 4}, alter(3)},
		{"forced decommission", sim.Layout{Nodes: 2, Replicas: 2}, func(r *harness.Cluster) {
			r.RunJob(r.Nodes[1], "/decommission", `{"force": true}`, "")
			r.StopRemoved(r.Nodes[1])
			alter(1)(r) // for the read at ALL
		}},
		{"datacenter remove", sim.Layout{Nodes: 4, Datacenters: 2, Replicas: 2}, func(r *harness.Cluster) {
			far := []*sim.Node{r.Nodes[1], r.Nodes[3]}
			r.RunJob(r.Nodes[0], "/datacenter/remove", `{"name": "dc2", "force": true}`, "")
			r.StopRemoved(far[0])
			r.StopRemoved(far[1])
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			harness.Run(t, 1, harness.WithoutHints(test.layout), func(r *harness.Cluster) {
				rows := writeAlone(r, r.Nodes...)
				test.change(r)
				r.AwaitStable(time.Minute)
				wantsRows(r, rows)
			})
		})
	}
}

// TestDonorIsDown checks that a node which is down keeps its ranges until it has streamed them, or is declared lost.
func TestDonorIsDown(t *testing.T) {
	testenv.Slow(t)
	// joinWithout makes a node join, and kills the donor while it streams.
	joinWithout := func(r *harness.Cluster, donor *sim.Node) {
		r.FillLarge(3, 10)
		r.Throttle("1KiB/s")
		r.AddNode()
		r.RunUntil(time.Minute, func() bool { return r.Agreed() && donor.State().Movement != nil })
		r.KillAndWait(donor)
		for _, n := range r.Nodes {
			if n != donor {
				r.Operate(n, "/settings", `{"name": "stream_throughput_outbound", "value": "0KiB/s"}`)
			}
		}
		r.RunFor(2 * time.Minute)
		r.AdminContains(r.Nodes[0], "/movement", "", "copying", donor.Options.Address+" is down")
	}
	for name, test := range map[string]func(r *harness.Cluster, donor *sim.Node, rows int){
		"a join does not begin": func(r *harness.Cluster, donor *sim.Node, rows int) {
			r.KillAndWait(donor)
			r.AddNode()
			r.RunFor(time.Minute)
			r.AdminContains(r.Nodes[0], "/movement", "", "must stream it first", donor.Options.Address)
			r.RestartAndWait(donor)
			r.AwaitStable(time.Minute)
			wantsRows(r, rows)
		},
		"a join waits": func(r *harness.Cluster, donor *sim.Node, rows int) {
			joinWithout(r, donor)
			r.RestartAndWait(donor)
			r.AwaitStable(2 * time.Minute)
			wantsRows(r, rows)
		},
		"removenode releases it": func(r *harness.Cluster, donor *sim.Node, _ int) {
			id := donor.HostID()
			joinWithout(r, donor)
			r.Lose(donor)
			r.RunJob(r.Nodes[0], "/removenode", fmt.Sprintf(`{"host_id": %q, "force": true}`, id), "")
			r.AwaitStable(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 3}), func(r *harness.Cluster) {
				test(r, r.Nodes[2], writeAlone(r, r.Nodes[2]))
			})
		})
	}
}

// TestDonorIsLost checks that a datacenter with a dead node is removed only with --lose-writes, which reports ranges.
func TestDonorIsLost(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 6, Datacenters: 2}, func(r *harness.Cluster) {
		far := []*sim.Node{r.Nodes[1], r.Nodes[3]}
		r.LoseAll(r.Nodes[5])
		r.RunJob(r.Nodes[0], "/datacenter/remove", `{"name": "dc2", "force": true}`, "must stream it first")
		summary := r.JobSummary(r.Nodes[0], "/datacenter/remove", `{"name": "dc2", "force": true, "lose_writes": true}`)
		if !strings.Contains(summary, "may be lost in keyspace ks,") {
			r.Errorf("no ranges were reported: %q", summary)
		}
		r.StopRemoved(far[0])
		r.StopRemoved(far[1])
	})
}

// TestAbortStreamsBack aborts a join when the joining node has the only live copy of some writes.
func TestAbortStreamsBack(t *testing.T) {
	testenv.Slow(t)
	t.Run("reported as down", func(t *testing.T) { abortAfterLoss(t, abortCase{delay: harness.ConvictionTime}) })
	t.Run("not yet reported as down", func(t *testing.T) { abortAfterLoss(t, abortCase{}) })
	t.Run("by a forced removal", func(t *testing.T) { abortAfterLoss(t, abortCase{byRemoval: true}) })
	t.Run("to full disks", func(t *testing.T) {
		abortAfterLoss(t, abortCase{delay: harness.ConvictionTime, fullDisks: true})
	})
}

type abortCase struct {
	delay     time.Duration // between the loss and the abort
	byRemoval bool
	fullDisks bool // the old replicas have no space for streams
}

func abortAfterLoss(t *testing.T, c abortCase) {
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 4}), func(r *harness.Cluster) {
		f := &forced{Cluster: r}
		f.choose()
		key := f.key
		const shared = 50 // rows that all replicas have
		for i := range shared {
			r.Must(f.other, helenus.All, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('shared%d', 1)", i))
		}
		r.CutOff(f.given, true)
		r.RunFor(harness.ConvictionTime)
		r.Must(f.given, helenus.One, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 7)", key))
		r.CutOff(f.given, false)
		r.RunFor(harness.ConvictionTime)
		f.fresh = f.join(f.given, 1, harness.CopyReportFile)
		var receiver *sim.Node // its death makes a forced removal abort the movement
		if c.byRemoval {
			receiver = f.join(f.aside, 1, harness.CopyReportFile)
		}
		f.await(meta.Copying, f.other, f.fresh)
		r.RunFor(10 * time.Second)
		if c.byRemoval {
			r.Lose(receiver)
			r.RunFor(harness.ConvictionTime)
		}
		id := f.given.HostID()
		r.Lose(f.given)
		r.RunFor(c.delay)
		old := []*sim.Node{f.other, f.stays, f.aside}
		if c.fullDisks {
			for _, n := range old {
				n.SetFreeSpace(1 << 20)
			}
		}
		if c.byRemoval {
			r.TryJob(f.other, "/assassinate", fmt.Sprintf(`{"addresses": [%q]}`, receiver.Options.Address))
			r.RunUntil(time.Minute, func() bool { return f.other.State().Movement == nil })
		} else {
			f.abort()
		}
		for _, n := range old {
			n.SetFreeSpace(1 << 30)
		}
		f.fresh.Hold()
		r.RunFor(harness.ConvictionTime)
		r.StopRemoved(f.fresh)
		r.RunJob(f.other, "/removenode", fmt.Sprintf(`{"host_id": %q}`, id), "")
		r.AwaitStable(time.Minute)
		wantsRows(r, shared+1)
	})
}

// inRingOrder returns the nodes in the order of their tokens.
func inRingOrder(r *harness.Cluster) []*sim.Node {
	s := r.Nodes[0].State()
	return slices.SortedFunc(slices.Values(r.Nodes),
		func(a, b *sim.Node) int { return s.Node(a.HostID()).Tokens[0].Compare(s.Node(b.HostID()).Tokens[0]) })
}

// TestHandedOverHintsSurvive decommissions a node with hints, and then the nodes to which it has handed them, while
// they are too young for a replay.
func TestHandedOverHintsSurvive(t *testing.T) {
	layout := sim.Layout{Nodes: 4, Replicas: 1,
		Settings: map[string]string{"write_request_timeout": "120s"}}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		order := inRingOrder(r)
		stays := order[3]
		r.WriteHints(stays, order[0], "ks.r", helenus.Any)
		for i, n := range order[:3] {
			r.RunJob(n, "/decommission", "{}", "")
			r.StopRemoved(n)
			if i == 0 {
				r.RestartAndWait(stays)
			}
		}
		r.Operate(stays, "/batches/replay", "{}") // which includes young batches
		wantsRows(r, harness.HintedRows)
	})
}

// TestHandoffIsPaused checks that a node does not leave with hints that it may not deliver.
func TestHandoffIsPaused(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Replicas: 1}, func(r *harness.Cluster) {
		order := inRingOrder(r)
		leaves, down := order[0], order[3]
		pause := func(on bool) { r.Operate(leaves, "/hints/settings", fmt.Sprintf(`{"paused": %t}`, on)) }
		r.WriteHints(down, leaves, "ks.r", helenus.Any)
		pause(true)
		r.RunJob(leaves, "/decommission", "{}", "resumehandoff")
		pause(false)
		j := harness.Admin[report.Job](r, leaves, "/decommission", "{}")
		r.RunUntil(time.Minute, func() bool { return leaves.State().Movement != nil })
		pause(true)
		r.RunFor(time.Minute)
		r.AdminContains(order[1], "/movement", "", "switched", "resumehandoff")
		pause(false)
		r.AwaitJob(leaves, j, "")
		r.StopRemoved(leaves)
		r.RestartAndWait(down)
		r.RunFor(time.Minute)
		wantsRows(r, harness.HintedRows)
	})
}

// TestRemovedDatacenterHandsOff checks that the hints of a removed datacenter reach the nodes that stay.
func TestRemovedDatacenterHandsOff(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 6, Datacenters: 2, Replicas: 1}, func(r *harness.Cluster) {
		r.Define(harness.AlterReplication(map[helenus.Datacenter]int{"dc1": 1}))
		r.AwaitStable(time.Minute)
		down, far := r.Nodes[4], []*sim.Node{r.Nodes[1], r.Nodes[3], r.Nodes[5]}
		r.WriteHints(down, far[0], "ks.r", helenus.Any)
		r.RunJob(r.Nodes[0], "/datacenter/remove", `{"name": "dc2", "force": true}`, "")
		for _, n := range far {
			r.StopRemoved(n)
		}
		r.RestartAndWait(down)
		r.RunFor(time.Minute)
		wantsRows(r, harness.HintedRows)
	})
}

func TestDrainedNodeDoesNotMove(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Replicas: 1}, func(r *harness.Cluster) {
		n := r.Nodes[2]
		r.Operate(n, "/drain", "{}")
		r.RunJob(n, "/decommission", "{}", "restart it")
		r.RunJob(n, "/move", `{"to": ["7"]}`, "restart it")
		r.StopAndWait(n)
		r.RestartAndWait(n)
	})
}

// TestCountersInRegainedRange: a node leads counters, gives them up, and gets them back from a replica that lacks them.
func TestCountersInRegainedRange(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 4, Replicas: 3}), func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.c (k int PRIMARY KEY, n counter)")
		order := inRingOrder(r)
		leader, absent := order[2], order[1]
		add := func(cl helenus.Consistency, amount int) {
			for k := range 30 {
				r.Must(leader, cl, fmt.Sprintf("UPDATE ks.c SET n = n + %d WHERE k = %d", amount, k))
			}
		}
		// swap moves a node just behind another, which takes its place in some range.
		swap := func(n, behind *sim.Node) {
			s := n.State()
			at := s.Node(behind.HostID()).Tokens[0]
			at.Prefix++
			r.RunJob(n, "/move", fmt.Sprintf(`{"to": [%q]}`, s.Partitioner.Format(at)), "")
			r.AwaitStable(time.Minute)
		}
		r.StopAndWait(absent)
		add(helenus.Quorum, 50)
		r.RestartAndWait(absent)
		swap(leader, order[3])
		swap(absent, leader)
		r.StopAndWait(leader)
		r.RestartAndWait(leader)
		clear(r.Conns)
		add(helenus.All, 1)
		if got := slices.Compact(r.SortedRows("SELECT n FROM ks.c")); !slices.Equal(got, []string{"51"}) {
			r.Errorf("the counters are %v, want 51", got)
		}
	})
}

// TestHintsAfterTemporaryGrace delivers hints whose rows were deleted, and purged while gc_grace_seconds was 0.
func TestHintsAfterTemporaryGrace(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		keeper := r.Nodes[0]
		r.Operate(keeper, "/hints/settings", `{"paused": true}`)
		keys := r.WriteHints(r.Nodes[1], keeper, "ks.r", helenus.Quorum)
		r.RestartAndWait(r.Nodes[1])
		r.Must(keeper, helenus.All, "DELETE FROM ks.r WHERE k IN ('"+strings.Join(keys, "', '")+"')")
		r.Define("ALTER TABLE ks.r WITH gc_grace_seconds = 0")
		r.RunFor(5 * time.Second)
		for _, n := range r.Nodes {
			r.Operate(n, "/flush", "{}")
			r.RunJob(n, "/compact", `{"keyspace": "ks"}`, "")
		}
		r.Define("ALTER TABLE ks.r WITH gc_grace_seconds = 864000")
		r.Operate(keeper, "/hints/settings", `{"paused": false}`)
		r.RunFor(time.Minute)
		wantsRows(r, 0)
	})
}
