package harness

import (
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
	"helenus/internal/test/sim"
)

// This file has the helpers that add, remove and replace members.

// AddNode starts one more node.
func (r *Cluster) AddNode() *sim.Node { return r.AddNodeIn(r.Nodes[0].Options.Datacenter) }

// AddNodeIn starts one more node in a datacenter. It does not wait for the node to join.
func (r *Cluster) AddNodeIn(dc helenus.Datacenter) *sim.Node {
	n := r.NewNodeIn(dc)
	if n.Config().Certificates == config.CertificatesManaged {
		r.MustJoin(n, r.JoinToken(r.Nodes[0], 1))
	}
	r.Restart(n)
	r.Nodes = append(r.Nodes, n)
	return n
}

// NewNodeIn creates a node that is to join the cluster.
func (r *Cluster) NewNodeIn(dc helenus.Datacenter) *sim.Node {
	i := len(r.AllNodes())
	first := r.Nodes[0].Options
	n, err := r.NewNode(sim.Options{Name: fmt.Sprint("n", i+1), Address: sim.NodeAddress(i),
		Seeds:    r.withMember(first.Seeds),
		Settings: first.Settings, Files: first.Files, Thresholds: first.Thresholds,
		Datacenter: dc, Rack: helenus.Rack(fmt.Sprint("rack", i%3+1))})
	if err != nil {
		r.T.Fatal(err)
	}
	return n
}

// AwaitStable waits until no data is moving and every node is in the normal state.
func (r *Cluster) AwaitStable(within time.Duration) {
	done := r.RunUntil(within, func() bool {
		if !r.Agreed() {
			return false
		}
		s := r.Nodes[0].State()
		for _, n := range r.Nodes {
			me := s.Node(n.HostID())
			if me == nil || me.State != placement.Normal {
				return false
			}
		}
		for _, l := range s.Leftovers { // leftovers of lost nodes are never cleaned up
			if slices.ContainsFunc(r.Nodes, func(n *sim.Node) bool { return n.HostID() == l.Host }) {
				return false
			}
		}
		return s.Movement == nil && len(s.Altered) == 0
	})
	if !done && !r.T.Failed() {
		for _, n := range r.Nodes {
			if s := n.State(); s != nil {
				r.T.Logf("%s: epoch %d, movement %+v, leftovers %v", n.Name(), s.Epoch, s.Movement, s.Leftovers)
			}
			r.T.Logf("%s: %s", n.Name(), QuietLog(n.Log()))
		}
		r.Errorf("data is still moving after %v", within)
	}
}

// NothingMoves reports whether no running node knows about a movement.
func (r *Cluster) NothingMoves() bool {
	for _, n := range r.Nodes {
		if s := n.State(); s != nil && s.Movement != nil {
			return false
		}
	}
	return true
}

// StopRemoved stops a node that has left the cluster and drops it from the test.
func (r *Cluster) StopRemoved(gone *sim.Node) {
	r.Do("operator", func(*sim.Actor) error {
		if err := gone.Stop(); !errors.Is(err, metalog.ErrRemoved) {
			return err
		}
		return nil
	})
	var left []*sim.Node
	for _, n := range r.Nodes {
		if n != gone {
			left = append(left, n)
		}
	}
	r.Nodes, r.Workload.Nodes = left, left
}

// IsPaused reports whether a node knows that its join was aborted.
func IsPaused(n *sim.Node) bool {
	s := n.State()
	return s != nil && s.Node(n.HostID()) != nil && s.Node(n.HostID()).Paused
}

// RemoveAborted removes the nodes whose joins were aborted.
func (r *Cluster) RemoveAborted() {
	for _, n := range r.Nodes {
		if IsPaused(n) {
			r.MustCtl(r.Others(n)[0], "removenode "+n.HostID().String())
			r.StopRemoved(n)
		}
	}
}

// Lose destroys a node with its disk and drops it from the test.
func (r *Cluster) Lose(n *sim.Node) {
	n.Lose()
	r.Forget(n)
}

// LoseAll destroys nodes and waits until the others consider them down.
func (r *Cluster) LoseAll(nodes ...*sim.Node) {
	for _, n := range nodes {
		r.Lose(n)
	}
	r.RunFor(ConvictionTime)
}

// Forget drops a node from the test.
func (r *Cluster) Forget(gone *sim.Node) {
	var left []*sim.Node
	for _, n := range r.Nodes {
		if n != gone {
			left = append(left, n)
		}
	}
	r.Nodes, r.Workload.Nodes = left, left
}

// Replace starts a replacement for a lost node, at the same address or a new one.
func (r *Cluster) Replace(lost *sim.Node, sameAddress bool) *sim.Node {
	n := r.NewReplacement(lost, sameAddress)
	r.Restart(n)
	r.Nodes = append(r.Nodes, n)
	return n
}

// NewReplacement is like Replace, but does not start the node or add it to Nodes.
func (r *Cluster) NewReplacement(lost *sim.Node, sameAddress bool) *sim.Node {
	i := len(r.AllNodes())
	o := lost.Options
	o.Seeds = r.withMember(o.Seeds)
	o.Name = fmt.Sprint("n", i+1)
	o.Disk = nil
	o.Settings = maps.Clone(o.Settings)
	if o.Settings == nil {
		o.Settings = map[string]string{}
	}
	o.Settings["replace_address_first_boot"] = o.Address
	if !sameAddress {
		o.Address = sim.NodeAddress(i)
	} else if err := r.Readdress([]*sim.Node{lost}, []string{sim.NodeAddress(i + 100)}, nil); err != nil {
		r.T.Fatal(err)
	}
	n, err := r.NewNode(o)
	if err != nil {
		r.T.Fatal(err)
	}
	return n
}

// Electorate returns one non-voting node and all voters.
func (r *Cluster) Electorate() (other *sim.Node, voters []*sim.Node) {
	s := r.Nodes[0].State()
	for _, n := range r.Nodes {
		votes := slices.ContainsFunc(s.Nodes, func(m *meta.Node) bool {
			return m.Broadcast.Addr() == n.Host().Addr() && s.IsVoter(m.HostID)
		})
		if votes {
			voters = append(voters, n)
		} else {
			other = n
		}
	}
	return other, voters
}

// LeaderAndFollowers returns the metadata leader, and the other nodes.
func (r *Cluster) LeaderAndFollowers() (leader *sim.Node, followers []*sim.Node) {
	id := Admin[report.Metadata](r, r.Nodes[0], "/metadata", "").Leader
	i := slices.IndexFunc(r.Nodes, func(n *sim.Node) bool {
		return n.HostID().String() == id || slices.Equal(n.State().Voters, []helenus.HostID{n.HostID()})
	})
	if i < 0 {
		r.T.Fatal("the metadata has no leader")
	}
	leader = r.Nodes[i]
	return leader, slices.DeleteFunc(slices.Clone(r.Nodes), func(n *sim.Node) bool { return n == leader })
}

// withMember returns the seeds for a new node. If all the given ones have left, an operator would name another node.
func (r *Cluster) withMember(seeds []string) []string {
	if slices.ContainsFunc(r.Nodes, func(n *sim.Node) bool { return slices.Contains(seeds, n.Options.Address) }) {
		return seeds
	}
	return []string{r.Nodes[0].Options.Address}
}

// Expand starts nodes that cannot finish their copies until the test calls Hold on them, and waits for their movement.
func (r *Cluster) Expand(count int) (joiners []*sim.Node, began meta.Epoch) {
	for range count {
		n := r.NewNodeIn("dc1")
		n.Hold(CopyReportFile)
		r.Restart(n)
		joiners = append(joiners, n)
	}
	r.Nodes = append(r.Nodes, joiners...)
	if !r.RunUntil(time.Minute, func() bool { return r.Agreed() && r.Nodes[0].State().Movement != nil }) {
		r.T.Fatal("no movement begins")
	}
	m := r.Nodes[0].State().Movement
	if len(m.Nodes) != count {
		r.T.Fatalf("%d of %d nodes that have started together join", len(m.Nodes), count)
	}
	return joiners, m.Began
}

// AlterReplication returns the statement that gives keyspace ks other replication factors in dc1 and dc2.
func AlterReplication(factors map[helenus.Datacenter]int) string {
	text := "ALTER KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy'"
	for _, dc := range []helenus.Datacenter{"dc1", "dc2"} {
		if rf := factors[dc]; rf > 0 {
			text += fmt.Sprintf(", '%s': %d", dc, rf)
		}
	}
	return text + "}"
}

// The bodies of the requests that add the datacenter dc2 with two replicas, and remove it by force.
const (
	AddDC2    = `{"name": "dc2", "factor": 2}`
	RemoveDC2 = `{"name": "dc2", "force": true}`
)

// RecoverMetadata runs ctl metadata recover if no majority of the voters is left.
func (r *Cluster) RecoverMetadata() {
	newest := r.Nodes[0]
	for _, n := range r.Nodes {
		if s := n.State(); s != nil && s.Node(n.HostID()) != nil && s.Node(n.HostID()).State != placement.Joining &&
			s.Epoch > newest.State().Epoch {
			newest = n
		}
	}
	if _, voters := r.Electorate(); 2*len(voters) <= len(newest.State().Voters) {
		r.Operate(newest, "/metadata/recover", "{}")
		r.RunFor(10 * time.Second)
	}
}
