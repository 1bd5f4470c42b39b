package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/test/testenv"
)

// balancing sends a balance request to a node's admin API and decodes the response.
func (r *testCluster) balancing(n *Node, path, body string) (out report.Balancing) {
	r.do("operator", func(*Actor) error {
		text, err := n.Operate(context.Background(), path, body)
		if err == nil {
			err = json.Unmarshal([]byte(text), &out)
		}
		return err
	})
	return out
}

// runOf returns the balance run recorded in a node's metadata.
func runOf(n *Node) (run report.Balancing) {
	if s := n.State(); s != nil && s.Job("balance") != nil {
		_ = json.Unmarshal([]byte(s.Job("balance").Cursor), &run) // an undecodable cursor counts as no run
	}
	return run
}

// TestBalanceSurvivesLeaderCrash kills the node that leads a balance run. The run must still end with a balanced ring,
// and lose no acknowledged write.
func TestBalanceSurvivesLeaderCrash(t *testing.T) {
	testenv.NeedLong(t)
	for _, seed := range testenv.SeedList(1) {
		inCluster(t, seed, Layout{Nodes: 5, Racks: 1}, func(r *testCluster) {
			r.clients(3, r.Elapsed()+40*time.Second)
			r.RunFor(3 * time.Second)
			const run = `{"goal": "{}"}`
			begun := r.balancing(r.nodes[0], "/balance/run", run)
			if begun.Planned == 0 || begun.State != report.BalanceRunning {
				r.Errorf("%+v", begun)
			}
			var leader *Node
			r.RunUntil(time.Minute, func() bool {
				s := r.nodes[0].State()
				for _, n := range r.nodes {
					if step := runOf(n).Step; s.Movement != nil && step != nil && step.By == n.options.Address {
						leader = n
					}
				}
				return leader != nil
			})
			if leader == nil {
				r.Errorf("no move started")
				return
			}
			leader.Crash(leader.disk.Kill())
			r.RunFor(5 * time.Second)
			r.Restart(leader)
			var end report.Balancing
			r.RunUntil(3*time.Minute, func() bool {
				end = runOf(r.nodes[0])
				return end.State == report.BalanceDone || end.State == report.BalanceFailed
			})
			if end.State != report.BalanceDone || end.Moves != begun.Planned {
				r.Errorf("%d moves were planned, but the run ended as %+v", begun.Planned, end)
			}
			if again := r.balancing(r.nodes[0], "/balance/run", run); again.Planned != 0 {
				r.Errorf("the ring is not balanced: %+v", again)
			}
			r.awaitStable(time.Minute)
			r.settle(false)
		})
	}
}

// insertBlobs inserts rows (k int, v blob) with random values.
func (r *testCluster) insertBlobs(table string, from, to, size int) {
	value := make([]byte, size)
	for k := from; k < to; k++ {
		for i := range value {
			value[i] = byte(r.Rand().Uint32())
		}
		r.must(r.nodes[0], helenus.All, fmt.Sprintf("INSERT INTO %s (k, v) VALUES (%d, 0x%x)", table, k, value))
	}
}

// inSkewedCluster runs a test on four nodes with sequential keys, all of which are on the same two nodes.
func inSkewedCluster(t *testing.T, test func(r *testCluster)) {
	settings := withSettings(roomyLog, "partitioner", "ByteOrderedPartitioner", "auto_cleanup", "false")
	inCluster(t, 1, Layout{Nodes: 4, Replicas: 2, Settings: settings}, func(r *testCluster) {
		r.define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob)")
		r.insertBlobs("ks.bulk", 0, 200, 1<<10)
		for _, n := range r.nodes {
			r.operate(n, "/flush", "{}")
		}
		r.operate(r.nodes[0], "/balance/goal", `{"bytes_min": 1}`)
		test(r)
	})
}

// shares returns each node's measured bytes as a multiple of the mean, by host ID.
func (r *testCluster) shares() map[string]float64 {
	nodes := admin[report.RingLoad](r, r.nodes[0], "/balance/load", "").Nodes
	mean := 0.0
	out := map[string]float64{}
	for _, n := range nodes {
		mean += float64(n.Bytes) / float64(len(nodes))
	}
	for _, n := range nodes {
		out[n.HostID] = float64(n.Bytes) / mean
	}
	if len(out) != len(r.nodes) || mean*float64(len(nodes)) > 2*200*1200 {
		r.Errorf("the measurement lacks a node, or includes data that awaits cleanup: %+v", nodes)
	}
	return out
}

func TestAutomaticBalancing(t *testing.T) {
	testenv.Slow(t)
	inSkewedCluster(t, func(r *testCluster) {
		n := r.nodes[0]
		r.RunFor(time.Minute)
		r.adminContains(n, "/status", "", `"skew"`)
		r.adminContains(n, "/doctor", "", "times its share of bytes", "ctl balance run")
		r.die(r.nodes[3])
		r.operate(n, "/balance/goal", `{"automatic": true, "after_seconds": 240, "budget_bytes": 10000000}`)
		r.RunFor(time.Minute)
		r.adminContains(n, "/balance/goal", "", r.nodes[3].options.Address+" is down")
		r.restart(r.nodes[3])
		r.RunFor(45 * time.Second)
		r.adminContains(n, "/balance/goal", "", "the skew must last until")
		if !r.RunUntil(10*time.Minute, func() bool { return runOf(n).State == report.BalanceDone }) {
			r.Errorf("the run has not finished: %+v", runOf(n))
		}
		for _, m := range runOf(n).Done {
			if e := m.Effect; e.Actual == nil || math.Abs(*e.Actual-e.Predicted) > 0.05 {
				r.Errorf("move %d: %+v", m.N, e)
			}
		}
		for host, share := range r.shares() {
			if math.Abs(share-1) > 0.1 {
				r.Errorf("%s has %.2f times its share", host, share)
			}
		}
		r.RunFor(time.Minute)
		if text := jsonOf(admin[report.Diagnosis](r, n, "/doctor", "")); strings.Contains(text, "ctl balance") {
			r.Errorf("the doctor objects to the balanced ring: %s", text)
		}
	})
}

// TestTopologyChangeWaitsForAutomaticMove decommissions a node while an automatic move is streaming.
func TestTopologyChangeWaitsForAutomaticMove(t *testing.T) {
	testenv.Slow(t)
	inSkewedCluster(t, func(r *testCluster) {
		n := r.nodes[3]
		r.throttle("8KiB/s")
		r.operate(n, "/balance/goal", `{"automatic": true, "after_seconds": 1, "budget_bytes": 10000000}`)
		if !r.RunUntil(time.Minute, func() bool { return n.State().Movement != nil }) {
			r.Errorf("no move has started")
		}
		r.runJob(n, "/decommission", "{}", "")
		r.removed(n)
		r.RunUntil(5*time.Minute, func() bool { return runOf(r.nodes[0]).State.Over() })
		if got := r.count(r.nodes[0], helenus.All, "SELECT k FROM ks.bulk"); got != 200 {
			r.Errorf("%d of 200 rows remain", got)
		}
	})
}

func TestJoinTakesMeasuredShare(t *testing.T) {
	testenv.Slow(t)
	inSkewedCluster(t, func(r *testCluster) {
		first := r.nodes[0].options // a second rack would get a full copy
		n, err := r.NewNode(Options{Name: "n5", Address: address(4), Seeds: first.Seeds, Settings: first.Settings,
			Datacenter: first.Datacenter, Rack: first.Rack})
		if err != nil {
			t.Fatal(err)
		}
		r.Restart(n)
		r.nodes = append(r.nodes, n)
		r.RunFor(time.Minute)
		if share := r.shares()[n.HostID().String()]; share < 0.9 || share > 1.5 {
			r.Errorf("the new node has %.2f times its share\n%s", share, quiet(n.Log()))
		}
	})
}

func TestBalanceAtLevel1(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 4, FeatureLevel: meta.Level1}, func(r *testCluster) {
		n := r.nodes[0]
		r.try(n, "/balance/goal", `{"automatic": true}`)
		r.balancing(n, "/balance/run", `{"goal": "{}"}`)
		r.RunFor(time.Minute)
		if run := runOf(n); run.State != report.BalanceDone || run.Moves == 0 || n.State().Job("balance_goal") != nil {
			r.Errorf("the run has ended as %+v, and the goal is %+v", run, n.State().Job("balance_goal"))
		}
	})
}
