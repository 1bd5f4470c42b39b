package metalog

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/agent/network/wire"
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
				former := c.randomMember()
				c.decommission(former)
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
	for name, change := range map[string]func(c *changingCluster, fresh *testNode){
		"no change": func(*changingCluster, *testNode) {},
		"the log is compacted": func(c *changingCluster, _ *testNode) {
			for i := range 50 {
				c.commit(0, createKeyspace(i))
			}
		},
		"the leader is unknown to the seed": func(c *changingCluster, _ *testNode) {
			c.add()
			c.add()
			c.stop(c.members[0])
			pass(20 * time.Second)
			c.run(c.members[0])
		},
		"the node has a former member's address": func(c *changingCluster, fresh *testNode) {
			c.net.set(nil) // the seed learns of that member, but not of its decommission
			c.add()
			c.isolate(c.members[1].at, helenus.Endpoint{})
			c.add()
			former := c.members[2]
			c.decommission(former)
			c.stop(former)
			fresh.moveTo(former.at)
		},
		"the node replaces one that is unknown to the seed": func(c *changingCluster, fresh *testNode) {
			c.add()
			c.add()
			c.stop(c.members[3])
			fresh.replace(c.members[3])
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 5, 1, func(b *bubble) {
				c := &changingCluster{bubble: b, unused: b.nodes[:4]}
				c.add()
				c.add()
				seed, fresh := c.members[1].at, b.nodes[4]
				b.isolate(seed, helenus.Endpoint{})
				change(c, fresh)
				b.isolate(seed, fresh.at)
				fresh.cfg.Seeds = []helenus.Endpoint{seed}
				c.run(fresh)
				if !fresh.log.State().Founded() || !c.isMember(fresh) {
					t.Errorf("the node has not joined: %s", fresh.log.Status().Waiting)
				}
			})
		})
	}
}

// TestNodesWithoutMetadataDoNotVote: two nodes register with a sole voter, and lose their messages before they have
// stored the metadata. As voters they would wait for a leader that cannot be elected without them.
func TestNodesWithoutMetadataDoNotVote(t *testing.T) {
	inBubble(t, 3, 1, func(b *bubble) {
		for _, n := range b.nodes {
			n.cfg.Seeds = []helenus.Endpoint{b.nodes[0].at}
		}
		proposed := map[helenus.Endpoint]bool{}
		cutUntil := map[helenus.Endpoint]time.Time{}
		b.net.sent = func(from *port, m wire.Message) {
			if _, isProposal := m.(*proposal); isProposal {
				proposed[from.at] = true
			} else if proposed[from.at] && cutUntil[from.at].IsZero() {
				cutUntil[from.at] = time.Now().Add(100 * time.Millisecond)
			}
		}
		b.net.set(func(from, _ helenus.Endpoint) bool { return time.Now().Before(cutUntil[from]) })
		b.start(0)
		pass(20 * time.Second)
		b.start(1, 2)
		pass(time.Minute)
		b.commit(2, createKeyspace(1))
		pass(10 * time.Second)
		if s := b.equal(); len(s.Voters) != 3 {
			t.Errorf("%d voters, want 3", len(s.Voters))
		}
	})
}

// TestWithdrawnBeforeFirstRead: a new node is withdrawn between its registration and its read of the result. If it
// stored that metadata, a restart would take it for a former member.
func TestWithdrawnBeforeFirstRead(t *testing.T) {
	inBubble(t, 3, 1, func(b *bubble) {
		c := &changingCluster{bubble: b, unused: b.nodes}
		c.add()
		c.add()
		c.stop(c.members[1])
		fresh := b.nodes[2]
		fresh.cfg.Seeds = []helenus.Endpoint{c.members[0].at}
		fresh.replace(c.members[1])
		b.net.delay = 100 * time.Millisecond
		b.start(2)
		for !c.isMember(fresh) {
			pass(time.Millisecond)
		}
		b.commit(0, meta.Withdraw{Host: fresh.log.self})
		pass(500 * time.Millisecond)
		if fresh.log.wasRemoved() {
			t.Error("the node has stored metadata that does not list it")
		}
	})
}

// TestRandomJoins starts new nodes and replacements together, while messages are lost and nodes lose power. Once the
// network has healed, each node must be a member exactly once, and the metadata must accept changes.
func TestRandomJoins(t *testing.T) {
	for _, seed := range testenv.SeedList(100) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inBubble(t, 8, seed, func(b *bubble) {
				r := rand.New(rand.NewPCG(seed, 9))
				c := &changingCluster{bubble: b, rnd: r, unused: b.nodes}
				for range max(1, r.IntN(6)) {
					c.add()
				}
				fresh := c.unused[:1+r.IntN(3)]
				total := len(c.members) + len(fresh)
				if len(c.members) >= 3 && r.IntN(2) == 0 {
					dead := c.members[len(c.members)-1]
					c.members = c.members[:len(c.members)-1]
					c.stop(dead)
					fresh[0].replace(dead)
					if r.IntN(2) == 0 {
						fresh[0].moveTo(dead.at)
					}
				}
				lostPercent, losses := r.IntN(40), rand.New(rand.NewPCG(seed, 10))
				b.net.delay = time.Duration(r.IntN(100)) * time.Millisecond
				b.net.set(func(_, _ helenus.Endpoint) bool { return losses.IntN(100) < lostPercent })
				for _, n := range fresh {
					n.cfg.Seeds = []helenus.Endpoint{c.randomMember().at}
					b.start(slices.Index(b.nodes, n))
				}
				live := slices.Concat(c.members, fresh)
				for range 10 {
					pass(time.Duration(r.IntN(1500)) * time.Millisecond)
					n := live[r.IntN(len(live))]
					n.crash(r)
					b.start(slices.Index(b.nodes, n))
				}
				b.net.set(nil)
				pass(2 * time.Minute)
				for _, n := range live {
					if n.log.State().Node(n.log.self) == nil {
						t.Fatalf("%s has not joined: %s", n.at, n.log.Status().Waiting)
					}
				}
				if s := b.equal(); len(s.Nodes) != total {
					t.Errorf("%d members, want %d", len(s.Nodes), total)
				}
				b.commit(0, createKeyspace(1))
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
		n := c.randomMember()
		c.vacate(n)
		n.moveTo(c.take().at)
		c.run(n)
	case action == 2:
		n := c.randomMember()
		c.decommission(n)
		c.vacate(n)
	default:
		c.decommission(c.randomMember())
	}
}

func (c *changingCluster) randomMember() *testNode { return c.members[c.rnd.IntN(len(c.members))] }

func (c *changingCluster) stop(n *testNode) {
	if err := n.stop(); err != nil {
		c.t.Fatal(err)
	}
}

// replace configures a new node as the replacement of a member.
func (n *testNode) replace(dead *testNode) {
	n.cfg.Replaces = Replacement{Address: dead.at}
	n.cfg.Node.Rack = dead.cfg.Node.Rack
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

// decommission takes a member out of the cluster, and leaves it running.
func (c *changingCluster) decommission(n *testNode) {
	c.members = slices.DeleteFunc(c.members, func(member *testNode) bool { return member == n })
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
}

// vacate stops a node. Half of the time, another cluster with a longer history takes over its address.
func (c *changingCluster) vacate(n *testNode) {
	epoch := n.log.State().Epoch
	c.stop(n)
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
