package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/testenv"
)

// quorums makes clients use only levels that survive the loss of a disk.
func (r *testCluster) quorums() {
	r.load.Writes = []helenus.Consistency{helenus.Quorum, helenus.LocalQuorum}
	r.load.Reads = r.load.Writes
}

// TestReplace replaces a lost node under load. No acknowledged write may be lost, and the new node must have all of its
// data.
func TestReplace(t *testing.T) {
	testenv.NeedLong(t)
	for _, same := range []bool{true, false} {
		t.Run(fmt.Sprintf("same address %v", same), func(t *testing.T) {
			inCluster(t, testenv.SeedList(1)[0], fiveNodes, func(r *testCluster) {
				r.quorums()
				r.clients(3, r.Elapsed()+60*time.Second)
				r.RunFor(5 * time.Second)
				lost := r.nodes[1]
				id := lost.HostID()
				tokens := lost.State().Node(id).Tokens
				r.lose(lost)
				r.RunFor(5 * time.Second)
				n := r.replace(lost, same)
				r.awaitStable(2 * time.Minute)
				if s := n.State(); !r.t.Failed() && (s.Node(id) != nil || s.Node(n.HostID()).Tokens[0] != tokens[0] ||
					len(s.Nodes) != fiveNodes.Nodes) {
					r.Errorf("the new node is %+v, but the lost one had tokens %v", s.Node(n.HostID()), tokens)
				}
				r.load.Nodes = r.nodes
				r.RunFor(30 * time.Second)
				r.settle(false)
			})
		})
	}
}

// TestRunningNodeIsNotReplaced checks the leader's own probe. The node looks down in gossip, and its replacement cannot
// reach it.
func TestRunningNodeIsNotReplaced(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 6, Racks: 3}, func(r *testCluster) {
		first := r.nodes[0]
		victim := r.nodes[slices.IndexFunc(r.nodes, func(n *Node) bool { return !first.State().IsVoter(n.HostID()) })]
		r.disableGossip(victim)
		n := r.replace(victim, false)
		r.Network().Cut(n.Host(), victim.Host(), true)
		r.RunFor(30 * time.Second)
		r.adminContains(first, "/movement", "", `"phase":"none"`, "which is up")
		r.lose(victim)
		r.awaitStable(time.Minute)
	})
}
