package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/test/testenv"
)

// withoutHints returns a layout in which a write stays on the replicas that first stored it.
func withoutHints(l Layout) Layout {
	l.Settings = map[string]string{"hinted_handoff_enabled": "false"}
	return l
}

// writeAlone isolates the nodes and writes rows at ONE through each, so that every row is on a single replica. It
// returns the number of rows that were acknowledged.
func (r *testCluster) writeAlone(nodes ...*Node) (rows int) {
	for _, n := range nodes {
		r.cutOff(n, true)
	}
	r.RunFor(convicted)
	for _, n := range nodes {
		for i := range 30 {
			if _, err := r.query(n, helenus.One,
				fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s-%d', 7)", n.name, i)); err == nil {
				rows++
			}
		}
	}
	for _, n := range nodes {
		r.cutOff(n, false)
	}
	r.RunFor(convicted)
	if rows == 0 {
		r.Errorf("no write was acknowledged")
	}
	return rows
}

func (r *testCluster) wantsRows(want int) {
	if got := r.count(r.nodes[0], helenus.All, "SELECT k FROM ks.r"); got != want && !r.t.Failed() {
		r.Errorf("%d writes were acknowledged, but %d rows exist", want, got)
	}
}

// TestDonorsStream checks that writes at ONE survive the changes in which no node takes the place of a replica.
func TestDonorsStream(t *testing.T) {
	testenv.Slow(t)
	alter := func(factor int) func(*testCluster) {
		return func(r *testCluster) { r.define(alterTo(map[helenus.Datacenter]int{"dc1": factor})) }
	}
	for _, test := range []struct {
		name   string
		layout Layout
		change func(*testCluster)
	}{
		{"two replicas become one", Layout{Nodes: 2, Replicas: 2}, alter(1)},
		{"four replicas become three", Layout{Nodes: 5, Replicas: 4}, alter(3)},
		{"forced decommission", Layout{Nodes: 2, Replicas: 2}, func(r *testCluster) {
			r.runJob(r.nodes[1], "/decommission", `{"force": true}`, "")
			r.removed(r.nodes[1])
			alter(1)(r) // for the read at ALL
		}},
		{"datacenter remove", Layout{Nodes: 4, Datacenters: 2, Replicas: 2}, func(r *testCluster) {
			far := []*Node{r.nodes[1], r.nodes[3]}
			r.runJob(r.nodes[0], "/datacenter/remove", `{"name": "dc2", "force": true}`, "")
			r.removed(far[0])
			r.removed(far[1])
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			inCluster(t, 1, withoutHints(test.layout), func(r *testCluster) {
				rows := r.writeAlone(r.nodes...)
				test.change(r)
				r.awaitStable(time.Minute)
				r.wantsRows(rows)
			})
		})
	}
}

// TestDonorIsDown checks that a node which is down keeps its ranges until it has streamed them, or is declared lost.
func TestDonorIsDown(t *testing.T) {
	testenv.Slow(t)
	// joinWithout makes a node join, and kills the donor while it streams.
	joinWithout := func(r *testCluster, donor *Node) {
		r.fillLarge(3, 10)
		r.throttle("1KiB/s")
		r.add()
		r.RunUntil(time.Minute, func() bool { return r.agreed() && donor.State().Movement != nil })
		r.die(donor)
		for _, n := range r.nodes {
			if n != donor {
				r.operate(n, "/settings", `{"name": "stream_throughput_outbound", "value": "0KiB/s"}`)
			}
		}
		r.RunFor(2 * time.Minute)
		r.adminContains(r.nodes[0], "/movement", "", "copying", donor.options.Address+" is down")
	}
	for name, test := range map[string]func(r *testCluster, donor *Node, rows int){
		"a join does not begin": func(r *testCluster, donor *Node, rows int) {
			r.die(donor)
			r.add()
			r.RunFor(time.Minute)
			r.adminContains(r.nodes[0], "/movement", "", "must stream it first", donor.options.Address)
			r.restart(donor)
			r.awaitStable(time.Minute)
			r.wantsRows(rows)
		},
		"a join waits": func(r *testCluster, donor *Node, rows int) {
			joinWithout(r, donor)
			r.restart(donor)
			r.awaitStable(2 * time.Minute)
			r.wantsRows(rows)
		},
		"removenode releases it": func(r *testCluster, donor *Node, _ int) {
			id := donor.HostID()
			joinWithout(r, donor)
			r.lose(donor)
			r.runJob(r.nodes[0], "/removenode", fmt.Sprintf(`{"host_id": %q, "force": true}`, id), "")
			r.awaitStable(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 1, withoutHints(Layout{Nodes: 3}), func(r *testCluster) {
				test(r, r.nodes[2], r.writeAlone(r.nodes[2]))
			})
		})
	}
}

// TestDonorIsLost checks that a datacenter with a dead node is removed only with --lose-writes, which reports ranges.
func TestDonorIsLost(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 6, Datacenters: 2}, func(r *testCluster) {
		far := []*Node{r.nodes[1], r.nodes[3]}
		r.loseAll(r.nodes[5])
		r.runJob(r.nodes[0], "/datacenter/remove", `{"name": "dc2", "force": true}`, "must stream it first")
		summary := r.forcedJob(r.nodes[0], "/datacenter/remove", `{"name": "dc2", "force": true, "lose_writes": true}`)
		if !strings.Contains(summary, "may be lost in keyspace ks,") {
			r.Errorf("no ranges were reported: %q", summary)
		}
		r.removed(far[0])
		r.removed(far[1])
	})
}

// TestAbortStreamsBack aborts a join when the joining node has the only live copy of some writes.
func TestAbortStreamsBack(t *testing.T) {
	testenv.Slow(t)
	t.Run("reported as down", func(t *testing.T) { abortAfterLoss(t, abortCase{delay: convicted}) })
	t.Run("not yet reported as down", func(t *testing.T) { abortAfterLoss(t, abortCase{}) })
	t.Run("by a forced removal", func(t *testing.T) { abortAfterLoss(t, abortCase{byRemoval: true}) })
	t.Run("to full disks", func(t *testing.T) { abortAfterLoss(t, abortCase{delay: convicted, fullDisks: true}) })
}

type abortCase struct {
	delay     time.Duration // between the loss and the abort
	byRemoval bool
	fullDisks bool // the old replicas have no space for streams
}

func abortAfterLoss(t *testing.T, c abortCase) {
	inCluster(t, 1, withoutHints(Layout{Nodes: 4}), func(r *testCluster) {
		f := &forced{testCluster: r}
		f.choose()
		key := f.key
		const shared = 50 // rows that all replicas have
		for i := range shared {
			r.must(f.other, helenus.All, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('shared%d', 1)", i))
		}
		r.cutOff(f.given, true)
		r.RunFor(convicted)
		r.must(f.given, helenus.One, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 7)", key))
		r.cutOff(f.given, false)
		r.RunFor(convicted)
		f.fresh = f.join(f.given, 1, copied)
		var receiver *Node // its death makes a forced removal abort the movement
		if c.byRemoval {
			receiver = f.join(f.aside, 1, copied)
		}
		f.await(meta.Copying, f.other, f.fresh)
		r.RunFor(10 * time.Second)
		if c.byRemoval {
			r.lose(receiver)
			r.RunFor(convicted)
		}
		id := f.given.HostID()
		r.lose(f.given)
		r.RunFor(c.delay)
		old := []*Node{f.other, f.stays, f.aside}
		if c.fullDisks {
			for _, n := range old {
				n.setFreeSpace(1 << 20)
			}
		}
		if c.byRemoval {
			r.try(f.other, "/assassinate", fmt.Sprintf(`{"addresses": [%q]}`, receiver.options.Address))
			r.RunUntil(time.Minute, func() bool { return f.other.State().Movement == nil })
		} else {
			f.abort()
		}
		for _, n := range old {
			n.setFreeSpace(1 << 30)
		}
		f.fresh.Hold()
		r.RunFor(convicted)
		r.removed(f.fresh)
		r.runJob(f.other, "/removenode", fmt.Sprintf(`{"host_id": %q}`, id), "")
		r.awaitStable(time.Minute)
		r.wantsRows(shared + 1)
	})
}

// inRingOrder returns the nodes in the order of their tokens.
func (r *testCluster) inRingOrder() []*Node {
	s := r.nodes[0].State()
	return slices.SortedFunc(slices.Values(r.nodes),
		func(a, b *Node) int { return s.Node(a.HostID()).Tokens[0].Compare(s.Node(b.HostID()).Tokens[0]) })
}

// TestHandedOverHintsSurvive decommissions a node with hints, and then the nodes to which it has handed them, while
// they are too young for a replay.
func TestHandedOverHintsSurvive(t *testing.T) {
	layout := Layout{Nodes: 4, Replicas: 1,
		Settings: map[string]string{"write_request_timeout": "120s"}}
	inCluster(t, 1, layout, func(r *testCluster) {
		order := r.inRingOrder()
		stays := order[3]
		r.hintsFor(stays, order[0], "ks.r", helenus.Any)
		for i, n := range order[:3] {
			r.runJob(n, "/decommission", "{}", "")
			r.removed(n)
			if i == 0 {
				r.restart(stays)
			}
		}
		r.operate(stays, "/batches/replay", "{}") // which includes young batches
		r.wantsRows(hintedRows)
	})
}

// TestHandoffIsPaused checks that a node does not leave with hints that it may not deliver.
func TestHandoffIsPaused(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 4, Replicas: 1}, func(r *testCluster) {
		order := r.inRingOrder()
		leaves, down := order[0], order[3]
		pause := func(on bool) { r.operate(leaves, "/hints/settings", fmt.Sprintf(`{"paused": %t}`, on)) }
		r.hintsFor(down, leaves, "ks.r", helenus.Any)
		pause(true)
		r.runJob(leaves, "/decommission", "{}", "resumehandoff")
		pause(false)
		j := admin[report.Job](r, leaves, "/decommission", "{}")
		r.RunUntil(time.Minute, func() bool { return leaves.State().Movement != nil })
		pause(true)
		r.RunFor(time.Minute)
		r.adminContains(order[1], "/movement", "", "switched", "resumehandoff")
		pause(false)
		r.awaitJob(leaves, j, "")
		r.removed(leaves)
		r.restart(down)
		r.RunFor(time.Minute)
		r.wantsRows(hintedRows)
	})
}

// TestRemovedDatacenterHandsOff checks that the hints of a removed datacenter reach the nodes that stay.
func TestRemovedDatacenterHandsOff(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 6, Datacenters: 2, Replicas: 1}, func(r *testCluster) {
		r.define(alterTo(map[helenus.Datacenter]int{"dc1": 1}))
		r.awaitStable(time.Minute)
		down, far := r.nodes[4], []*Node{r.nodes[1], r.nodes[3], r.nodes[5]}
		r.hintsFor(down, far[0], "ks.r", helenus.Any)
		r.runJob(r.nodes[0], "/datacenter/remove", `{"name": "dc2", "force": true}`, "")
		for _, n := range far {
			r.removed(n)
		}
		r.restart(down)
		r.RunFor(time.Minute)
		r.wantsRows(hintedRows)
	})
}

func TestDrainedNodeDoesNotMove(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Replicas: 1}, func(r *testCluster) {
		n := r.nodes[2]
		r.operate(n, "/drain", "{}")
		r.runJob(n, "/decommission", "{}", "restart it")
		r.runJob(n, "/move", `{"to": ["7"]}`, "restart it")
		r.stop(n)
		r.restart(n)
	})
}

// TestCountersInRegainedRange: a node leads counters, gives them up, and gets them back from a replica that lacks them.
func TestCountersInRegainedRange(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, withoutHints(Layout{Nodes: 4, Replicas: 3}), func(r *testCluster) {
		r.define("CREATE TABLE ks.c (k int PRIMARY KEY, n counter)")
		order := r.inRingOrder()
		leader, absent := order[2], order[1]
		add := func(cl helenus.Consistency, amount int) {
			for k := range 30 {
				r.must(leader, cl, fmt.Sprintf("UPDATE ks.c SET n = n + %d WHERE k = %d", amount, k))
			}
		}
		// swap moves a node just behind another, which takes its place in some range.
		swap := func(n, behind *Node) {
			s := n.State()
			at := s.Node(behind.HostID()).Tokens[0]
			at.Prefix++
			r.runJob(n, "/move", fmt.Sprintf(`{"to": [%q]}`, s.Partitioner.Format(at)), "")
			r.awaitStable(time.Minute)
		}
		r.stop(absent)
		add(helenus.Quorum, 50)
		r.restart(absent)
		swap(leader, order[3])
		swap(absent, leader)
		r.stop(leader)
		r.restart(leader)
		clear(r.conns)
		add(helenus.All, 1)
		if got := slices.Compact(r.lines("SELECT n FROM ks.c")); !slices.Equal(got, []string{"51"}) {
			r.Errorf("the counters are %v, want 51", got)
		}
	})
}

// TestHintsAfterTemporaryGrace delivers hints whose rows were deleted, and purged while gc_grace_seconds was 0.
func TestHintsAfterTemporaryGrace(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
		keeper := r.nodes[0]
		r.operate(keeper, "/hints/settings", `{"paused": true}`)
		keys := r.hintsFor(r.nodes[1], keeper, "ks.r", helenus.Quorum)
		r.restart(r.nodes[1])
		r.must(keeper, helenus.All, "DELETE FROM ks.r WHERE k IN ('"+strings.Join(keys, "', '")+"')")
		r.define("ALTER TABLE ks.r WITH gc_grace_seconds = 0")
		r.RunFor(5 * time.Second)
		for _, n := range r.nodes {
			r.operate(n, "/flush", "{}")
			r.runJob(n, "/compact", `{"keyspace": "ks"}`, "")
		}
		r.define("ALTER TABLE ks.r WITH gc_grace_seconds = 864000")
		r.operate(keeper, "/hints/settings", `{"paused": false}`)
		r.RunFor(time.Minute)
		r.wantsRows(0)
	})
}
