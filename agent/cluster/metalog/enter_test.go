package metalog

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/test/testenv"
)

type nobodyAlive struct{}

func (nobodyAlive) Alive(helenus.HostID) bool { return false }

// A node that is registered, but fails before it has stored the metadata, still joins. Its gossip knows no member.
func TestNodeFailsJustAfterRegistration(t *testing.T) {
	inBubble(t, 4, 1, func(b *bubble) {
		b.start(0, 1, 2)
		pass(40 * time.Second)
		n := b.nodes[3]
		n.start()
		for len(b.nodes[b.leader()].log.State().Nodes) < 4 {
			pass(100 * time.Microsecond)
		}
		b.net.set(func(from, to helenus.Endpoint) bool { return from == n.at || to == n.at })
		n.stop()
		b.net.set(nil)
		n.start()
		pass(time.Microsecond)
		n.log.loop.transport.Store(&transport{n.log.loop.transport.Load().wire, nobodyAlive{}})
		pass(10 * time.Minute)
		if !n.log.State().Founded() {
			t.Errorf("never joins: %s", n.log.Status().Waiting)
		}
	})
}

// TestJoinThroughFormerMember gives a new node a single seed, which has left the cluster. Since then, random members
// have joined, left or changed their address, and other clusters have taken over addresses. The node must join if the
// seed's metadata still leads to a member. Otherwise it must wait, and no cluster may register it.
func TestJoinThroughFormerMember(t *testing.T) {
	for _, seed := range testenv.SeedList(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inBubble(t, 20, seed, func(b *bubble) {
				c := &changingCluster{bubble: b, rnd: rand.New(rand.NewPCG(seed, 4)), unused: b.nodes}
				for range 2 + c.rnd.IntN(4) {
					c.add()
				}
				former := c.decommission()
				for range c.rnd.IntN(8) {
					c.change()
				}
				mustJoin := c.leadsToMember(former)
				fresh := c.startNew(former.at)
				pass(2 * time.Minute)
				if joined := fresh.log.State().Founded(); joined != mustJoin {
					t.Errorf("joined: %t, want %t; waiting for %q", joined, mustJoin, fresh.log.Status().Waiting)
				}
				if registered := c.isMember(fresh); registered != mustJoin {
					t.Errorf("registered: %t, want %t", registered, mustJoin)
				}
				for _, n := range c.foreign {
					if n.log.State().Node(fresh.log.self) != nil {
						t.Errorf("the node has joined the other cluster at %s", n.at)
					}
				}
			})
		})
	}
}

// TestJoinThroughIsolatedSeed: the only seed of a new node reaches no member, so it learns neither of later changes nor
// of the new node's registration. The new node itself reaches everybody.
func TestJoinThroughIsolatedSeed(t *testing.T) {
	for _, changes := range []int{0, 1, 50} { // after 50, the log no longer reaches back to the seed's epoch
		t.Run(fmt.Sprint(changes), func(t *testing.T) {
			inBubble(t, 5, 1, func(b *bubble) {
				c := &changingCluster{bubble: b, unused: b.nodes}
				for range 4 {
					c.add()
				}
				seed, outside := c.members[3].at, c.unused[0].at
				b.net.set(func(from, to helenus.Endpoint) bool {
					return (from == seed && to != outside) || (to == seed && from != outside)
				})
				pass(20 * time.Second)
				for i := range changes {
					b.commit(0, createKeyspace(i))
				}
				fresh := c.startNew(seed)
				if !fresh.log.State().Founded() || !c.isMember(fresh) {
					t.Errorf("the node has not joined: %s", fresh.log.Status().Waiting)
				}
			})
		})
	}
}

// changingCluster makes random changes to the members of a cluster.
type changingCluster struct {
	*bubble
	rnd     *rand.Rand
	unused  []*testNode
	members []*testNode
	foreign []*testNode // each is a cluster of its own
}

func (c *changingCluster) change() {
	switch action := c.rnd.IntN(5); {
	case action == 0 || len(c.members) == 1:
		c.add()
	case action == 1 && len(c.members) >= 3: // without gossip, nobody would find a sole voter again
		n := c.members[c.rnd.IntN(len(c.members))]
		c.vacate(n)
		n.moveTo(c.take().at)
		c.run(n)
	case action == 2:
		c.vacate(c.decommission())
	default:
		c.decommission()
	}
}

func (c *changingCluster) take() *testNode {
	n := c.unused[0]
	c.unused = c.unused[1:]
	return n
}

func (n *testNode) moveTo(at helenus.Endpoint) {
	n.at = at
	n.cfg.Node.Broadcast, n.cfg.Node.Listen = at, at
}

func (c *changingCluster) run(n *testNode) {
	c.start(slices.Index(c.nodes, n))
	pass(20 * time.Second)
}

func (c *changingCluster) startNew(seed helenus.Endpoint) *testNode {
	n := c.take()
	n.cfg.Seeds = []helenus.Endpoint{seed}
	c.run(n)
	return n
}

func (c *changingCluster) add() {
	seed := c.unused[0].at
	if len(c.members) > 0 {
		seed = c.members[0].at
	}
	c.members = append(c.members, c.startNew(seed))
}

func (c *changingCluster) state() *meta.State { return c.members[0].log.State() }

func (c *changingCluster) isMember(n *testNode) bool { return c.state().Node(n.log.self) != nil }

// decommission takes a random member out of the cluster, and leaves it running.
func (c *changingCluster) decommission() *testNode {
	i := c.rnd.IntN(len(c.members))
	n := c.members[i]
	c.members = slices.Delete(c.members, i, i+1)
	via := slices.Index(c.nodes, c.members[0])
	leaving := []helenus.HostID{n.log.self}
	s := c.commit(via, meta.BeginMovement{Leaving: leaving, Voluntary: leaving, Force: true})
	for _, id := range s.Movement.Waits {
		c.commit(via, meta.Copied{Movement: s.Movement.Began, Host: id})
	}
	pass(20 * time.Second) // until the node is no longer a voter
	s = c.commit(via, meta.EndMovement{Movement: c.state().ReadersEpoch})
	for _, l := range s.Leftovers {
		c.commit(via, meta.Cleaned{Host: l.Host, Epoch: s.Epoch})
	}
	pass(20 * time.Second)
	return n
}

// vacate stops a node. Half of the time, another cluster with a longer history takes over its address.
func (c *changingCluster) vacate(n *testNode) {
	epoch := n.log.State().Epoch
	if err := n.stop(); err != nil {
		c.t.Fatal(err)
	}
	if c.rnd.IntN(2) == 0 {
		return
	}
	c.foundOther("other", n.at, epoch)
}

// foundOther starts another cluster at a free address, and commits changes there until its epoch is above the given one.
func (c *changingCluster) foundOther(name string, at helenus.Endpoint, epoch meta.Epoch) {
	n := c.take()
	n.moveTo(at)
	n.cfg.ClusterName = name
	n.cfg.Seeds = []helenus.Endpoint{at}
	c.run(n)
	for i := 0; n.log.State().Epoch <= epoch; i++ {
		c.commit(slices.Index(c.nodes, n), createKeyspace(i))
	}
	c.foreign = append(c.foreign, n)
}

// leadsToMember reports whether a running node is a member, or has the address of a node that leads to one.
func (c *changingCluster) leadsToMember(from *testNode) bool {
	return c.isMember(from) || slices.ContainsFunc(c.nodes, func(n *testNode) bool {
		if n.log == nil {
			return false
		}
		known := from.log.State().Node(n.log.self)
		return known != nil && known.Broadcast == n.at && c.leadsToMember(n)
	})
}
