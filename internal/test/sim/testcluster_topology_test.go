package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"helenus"
	"helenus/agent/cluster/metalog"
	"helenus/agent/config"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	placement "helenus/internal/ring"
)

// This file has the helpers that add, remove and replace members.

// add starts one more node.
func (r *testCluster) add() *Node { return r.addIn(r.nodes[0].options.Datacenter) }

func (r *testCluster) addIn(dc helenus.Datacenter) *Node {
	n := r.newNodeIn(dc)
	if n.cfg.Certificates == config.CertificatesManaged {
		r.mustJoin(n, r.joinToken(r.nodes[0], 1))
	}
	r.Restart(n)
	r.nodes = append(r.nodes, n)
	return n
}

// newNodeIn creates a node that is to join the cluster.
func (r *testCluster) newNodeIn(dc helenus.Datacenter) *Node {
	i := len(r.Sim.nodes)
	first := r.nodes[0].options
	n, err := r.NewNode(Options{Name: fmt.Sprint("n", i+1), Address: address(i), Seeds: r.withMember(first.Seeds),
		Settings: first.Settings, Files: first.Files, Thresholds: first.Thresholds,
		Datacenter: dc, Rack: helenus.Rack(fmt.Sprint("rack", i%3+1))})
	if err != nil {
		r.t.Fatal(err)
	}
	return n
}

// awaitStable waits until no data is moving and every node is in the normal state.
func (r *testCluster) awaitStable(within time.Duration) {
	done := r.RunUntil(within, func() bool {
		if !r.agreed() {
			return false
		}
		s := r.nodes[0].State()
		for _, n := range r.nodes {
			me := s.Node(n.HostID())
			if me == nil || me.State != placement.Normal {
				return false
			}
		}
		for _, l := range s.Leftovers { // leftovers of lost nodes are never cleaned up
			if slices.ContainsFunc(r.nodes, func(n *Node) bool { return n.HostID() == l.Host }) {
				return false
			}
		}
		return s.Movement == nil && len(s.Altered) == 0
	})
	if !done && !r.t.Failed() {
		for _, n := range r.nodes {
			if s := n.State(); s != nil {
				r.t.Logf("%s: epoch %d, movement %+v, leftovers %v", n.name, s.Epoch, s.Movement, s.Leftovers)
			}
			r.t.Logf("%s: %s", n.name, quiet(n.Log()))
		}
		r.Errorf("data is still moving after %v", within)
	}
}

// nothingMoves reports whether no running node knows about a movement.
func (r *testCluster) nothingMoves() bool {
	for _, n := range r.nodes {
		if s := n.State(); s != nil && s.Movement != nil {
			return false
		}
	}
	return true
}

// removed stops a node that has left the cluster and drops it from the test.
func (r *testCluster) removed(gone *Node) {
	r.do("operator", func(*Actor) error {
		if err := gone.Stop(); !errors.Is(err, metalog.ErrRemoved) {
			return err
		}
		return nil
	})
	var left []*Node
	for _, n := range r.nodes {
		if n != gone {
			left = append(left, n)
		}
	}
	r.nodes, r.load.Nodes = left, left
}

// resumeAborted lets the nodes whose joins were aborted join again.
func (r *testCluster) resumeAborted() {
	for _, n := range r.nodes {
		if !isPaused(n) {
			continue
		}
		r.do("operator", func(*Actor) error {
			err := r.within(n, func(ctx context.Context) error {
				_, err := n.Agent().Commit(ctx, meta.ResumeJoins{Hosts: []helenus.HostID{n.HostID()}})
				return err
			})
			r.Note("%s resumes its join: %v", n.name, err) // under faults, the caller tries again later
			return nil
		})
	}
}

// isPaused reports whether a node knows that its join was aborted.
func isPaused(n *Node) bool {
	s := n.State()
	return s != nil && s.Node(n.HostID()) != nil && s.Node(n.HostID()).Paused
}

// withoutAborted removes the nodes whose joins were aborted.
func (r *testCluster) withoutAborted() {
	for _, n := range r.nodes {
		if isPaused(n) {
			r.mustCtl(r.others(n)[0], "removenode "+n.HostID().String())
			r.removed(n)
		}
	}
}

// lose destroys a node with its disk and drops it from the test.
func (r *testCluster) lose(n *Node) {
	n.Lose()
	r.forget(n)
}

// loseAll destroys nodes and waits until the others consider them down.
func (r *testCluster) loseAll(nodes ...*Node) {
	for _, n := range nodes {
		r.lose(n)
	}
	r.RunFor(convicted)
}

// forget drops a node from the test.
func (r *testCluster) forget(gone *Node) {
	var left []*Node
	for _, n := range r.nodes {
		if n != gone {
			left = append(left, n)
		}
	}
	r.nodes, r.load.Nodes = left, left
}

// replace starts a replacement for a lost node, at the same address or a new one.
func (r *testCluster) replace(lost *Node, sameAddress bool) *Node {
	n := r.newReplacement(lost, sameAddress)
	r.Restart(n)
	r.nodes = append(r.nodes, n)
	return n
}

func (r *testCluster) newReplacement(lost *Node, sameAddress bool) *Node {
	i := len(r.Sim.nodes)
	o := lost.options
	o.Seeds = r.withMember(o.Seeds)
	o.Name = fmt.Sprint("n", i+1)
	o.Disk = nil
	o.Settings = maps.Clone(o.Settings)
	if o.Settings == nil {
		o.Settings = map[string]string{}
	}
	o.Settings["replace_address_first_boot"] = o.Address
	if !sameAddress {
		o.Address = address(i)
	} else if err := r.Readdress([]*Node{lost}, []string{address(i + 100)}, nil); err != nil {
		r.t.Fatal(err)
	}
	n, err := r.NewNode(o)
	if err != nil {
		r.t.Fatal(err)
	}
	return n
}

// electorate returns one non-voting node and all voters.
func (r *testCluster) electorate() (other *Node, voters []*Node) {
	s := r.nodes[0].State()
	for _, n := range r.nodes {
		votes := slices.ContainsFunc(s.Nodes, func(m *meta.Node) bool {
			return m.Broadcast.Addr() == n.host.addr && s.IsVoter(m.HostID)
		})
		if votes {
			voters = append(voters, n)
		} else {
			other = n
		}
	}
	return other, voters
}

// leaderAndFollowers returns the metadata leader, and the other nodes.
func (r *testCluster) leaderAndFollowers() (leader *Node, followers []*Node) {
	id := admin[report.Metadata](r, r.nodes[0], "/metadata", "").Leader
	i := slices.IndexFunc(r.nodes, func(n *Node) bool {
		return n.HostID().String() == id || slices.Equal(n.State().Voters, []helenus.HostID{n.HostID()})
	})
	if i < 0 {
		r.t.Fatal("the metadata has no leader")
	}
	leader = r.nodes[i]
	return leader, slices.DeleteFunc(slices.Clone(r.nodes), func(n *Node) bool { return n == leader })
}
