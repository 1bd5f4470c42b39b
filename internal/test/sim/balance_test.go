package sim

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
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
