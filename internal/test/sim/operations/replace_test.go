package operations

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestReplace replaces a lost node under load. No acknowledged write may be lost, and the new node must have all of its
// data.
func TestReplace(t *testing.T) {
	testenv.NeedLong(t)
	for _, same := range []bool{true, false} {
		t.Run(fmt.Sprintf("same address %v", same), func(t *testing.T) {
			harness.Run(t, testenv.SeedList(1)[0], harness.FiveNodes, func(r *harness.Cluster) {
				r.UseQuorums()
				r.StartClients(3, r.Elapsed()+60*time.Second)
				r.RunFor(5 * time.Second)
				lost := r.Nodes[1]
				id := lost.HostID()
				tokens := lost.State().Node(id).Tokens
				r.Lose(lost)
				r.RunFor(5 * time.Second)
				n := r.Replace(lost, same)
				r.AwaitStable(2 * time.Minute)
				if s := n.State(); !r.T.Failed() && (s.Node(id) != nil || s.Node(n.HostID()).Tokens[0] != tokens[0] ||
					len(s.Nodes) != harness.FiveNodes.Nodes) {
					r.Errorf("the new node is %+v, but the lost one had tokens %v", s.Node(n.HostID()), tokens)
				}
				r.Workload.Nodes = r.Nodes
				r.RunFor(30 * time.Second)
				r.SettleAndCheck(false)
			})
		})
	}
}

// TestRunningNodeIsNotReplaced checks the leader's own probe. The node looks down in gossip, and its replacement cannot
// reach it.
func TestRunningNodeIsNotReplaced(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 6, Racks: 3}, func(r *harness.Cluster) {
		first := r.Nodes[0]
		victim := r.Nodes[slices.IndexFunc(r.Nodes, func(n *sim.Node) bool {
			return !first.State().IsVoter(n.HostID())
		})]
		disableGossip(r, victim)
		n := r.Replace(victim, false)
		r.Network().Cut(n.Host(), victim.Host(), true)
		r.RunFor(30 * time.Second)
		r.AdminContains(first, "/movement", "", `"phase":"none"`, "which is up")
		r.Lose(victim)
		r.AwaitStable(time.Minute)
	})
}
