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
	placement "helenus/internal/ring"
	"helenus/internal/test/testenv"
)

// These tests replace nodes while other data moves; see "A replacement joins the running movement" in
// docs/design/movement.md.

// expand starts nodes that cannot finish their copies until the test calls Hold on them, and waits for their movement.
func (r *testCluster) expand(count int) (joiners []*Node, began meta.Epoch) {
	for range count {
		n := r.newNodeIn("dc1")
		n.Hold(copied)
		r.Restart(n)
		joiners = append(joiners, n)
	}
	r.nodes = append(r.nodes, joiners...)
	if !r.RunUntil(time.Minute, func() bool { return r.agreed() && r.nodes[0].State().Movement != nil }) {
		r.t.Fatal("no movement begins")
	}
	m := r.nodes[0].State().Movement
	if len(m.Nodes) != count {
		r.t.Fatalf("%d of %d nodes that have started together join", len(m.Nodes), count)
	}
	return joiners, m.Began
}

// awaitLateCopy waits until a replacement has copied its data within the movement that began in an epoch.
func (r *testCluster) awaitLateCopy(n *Node, began meta.Epoch) {
	hasCopied := func() bool {
		m := r.nodes[0].State().Movement
		return m != nil && m.JoinedLate(n.HostID()) && !slices.Contains(m.Waits, n.HostID())
	}
	if !r.RunUntil(time.Minute, hasCopied) || r.nodes[0].State().Movement.CopyEpoch() != began {
		r.t.Fatalf("the replacement has not copied in movement %d: %s", began, r.mustCtl(r.nodes[0], "movement"))
	}
}

func releaseHolds(nodes []*Node) {
	for _, n := range nodes {
		n.Hold()
	}
}

// A donor dies during an expansion. Each other replica has missed writes from before the movement or during it.
func TestReplacementJoinsExpansion(t *testing.T) {
	withDifferingSources(t, Layout{Nodes: 3, Racks: 3}, eachOfTwo, func(r *testCluster, _ []string) {
		first, dead := r.nodes[0], r.nodes[2]
		joiners, began := r.expand(3)
		r.stop(r.nodes[1])
		r.writeAllKinds(first, len(eachOfTwo))
		r.restart(r.nodes[1])
		r.loseAll(dead)
		r.wantsAdvice(r.mustCtl(first, "status"), dead.options.Address+" is down", "replace it")
		r.mustCtl(first, "bootstrap --dry-run --replace "+dead.options.Address)

		fresh := r.replace(dead, false)
		r.awaitLateCopy(fresh, began)
		r.wantsAdvice(r.mustCtl(first, "status"), "has its data, and serves when the data movement in progress ends")
		releaseHolds(joiners)
		r.awaitStable(2 * time.Minute)

		// The replacement and the joiner in its rack are one replica of everything. Each rack may be down.
		const writes = 3 * differingKeys
		for rack := range 3 {
			down := slices.DeleteFunc(slices.Clone(r.nodes),
				func(n *Node) bool { return n.options.Rack != r.nodes[rack].options.Rack })
			r.stop(down...)
			through := r.nodes[slices.IndexFunc(r.nodes, (*Node).Up)]
			for _, query := range allKinds[2:] {
				if got := r.count(through, helenus.Quorum, query); got != writes {
					r.Errorf("%s without %s: %d rows, want %d", query, down[0].options.Rack, got, writes)
				}
			}
			r.restart(down...)
		}
	})
}

// A joining node dies, and so does its replacement. The third machine has the address of the first.
func TestJoinerIsReplacedTwice(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3, Managed: true}, func(r *testCluster) {
		r.insertKeys("ks.r", 30)
		enrolled := func(n *Node, replaces string) *Node {
			if err := r.join(n, r.joinToken(r.nodes[0], 1), replaces); err != nil {
				t.Fatal(err)
			}
			n.Hold(copied)
			r.Restart(n)
			r.nodes = append(r.nodes, n)
			r.RunFor(15 * time.Second)
			return n
		}
		n := enrolled(r.newNodeIn("dc1"), "")
		began := r.nodes[0].State().Movement.Began
		for range 2 {
			r.loseAll(n)
			address := n.options.Address
			n = enrolled(r.newReplacement(n, true), address)
			if s := r.nodes[0].State(); len(s.Nodes) != 4 || s.Movement.Began != began ||
				!s.Movement.JoinedLate(n.HostID()) {
				t.Fatalf("%s has not taken over: %s", n.name, r.mustCtl(r.nodes[0], "movement"))
			}
		}
		n.Hold()
		r.awaitStable(time.Minute)
		r.wantsKeys("ks.r", helenus.All, 30)
	})
}

// The decommission of a node that dies ends without it, and its replacement then joins.
func TestReplacementOfLeavingNode(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 4}, func(r *testCluster) {
		r.fillLarge(3, 40)
		r.throttle("4KiB/s")
		dead := r.nodes[3]
		r.try(dead, "/decommission", "{}")
		r.RunFor(3 * time.Second)
		r.loseAll(dead)
		r.throttle("0KiB/s")
		r.RunFor(30 * time.Second)
		if r.nothingMoves() {
			t.Fatal("the movement has not waited for its donor")
		}
		r.replace(dead, false)
		r.awaitStable(2 * time.Minute)
		r.wantsKeys("large.t", helenus.All, 40)
	})
}

// After an abort the replacement goes first. The joiners keep nothing, and join together when the operator says so.
func TestAbortedJoinersWaitAndResume(t *testing.T) {
	testenv.Slow(t)
	layout := Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"auto_cleanup": "false"}}
	inCluster(t, 1, layout, func(r *testCluster) {
		first, dead := r.nodes[0], r.nodes[2]
		r.fillLarge(3, 20)
		joiners, began := r.expand(2)
		r.loseAll(dead)
		fresh := r.replace(dead, false)
		r.awaitLateCopy(fresh, began)
		releaseHolds(joiners[:1])
		r.RunFor(10 * time.Second)
		if r.tableAt(joiners[0], "large", "t").SSTables == 0 {
			t.Fatal("the joiner has received nothing")
		}
		r.mustCtl(first, "movement abort")
		releaseHolds(joiners)
		if !r.RunUntil(time.Minute, func() bool { return owns(first.State(), fresh) }) {
			t.Fatalf("the replacement has not started again: %s", r.mustCtl(first, "movement"))
		}
		r.RunFor(30 * time.Second)
		for _, n := range joiners {
			if owns(first.State(), n) || n.Exited() || r.tableAt(n, "large", "t").SSTables > 0 {
				r.Errorf("%s does not wait with an empty disk: %s", n.name, r.mustCtl(first, "movement"))
			}
		}
		r.wantsAdvice(r.mustCtl(first, "status"), "was aborted", "ctl bootstrap resume", "ctl removenode")
		r.wantsAdvice(r.mustCtl(first, "bootstrap resume --dry-run"), joiners[0].options.Address)

		r.mustCtl(first, "removenode "+joiners[1].options.Address)
		r.removed(joiners[1])
		r.mustCtl(first, "bootstrap resume")
		r.wantsKeys("large.t", helenus.All, 20)
		if s := first.State(); len(s.Nodes) != 4 || !owns(s, joiners[0]) {
			r.Errorf("the members are %s", r.mustCtl(first, "status"))
		}
	})
}

// shareRange reports whether two nodes are replicas of the same token.
func shareRange(p *placement.Placement, a, b *Node) bool {
	return slices.ContainsFunc(p.Ranges(), func(r placement.RangeReplicas) bool {
		return p.Replicates(a.HostID(), r.Range.Right) && p.Replicates(b.HostID(), r.Range.Right)
	})
}

// Two replicas die. Their replacements wait for consent, and then no other node receives data.
func TestReplacementsLoseWrites(t *testing.T) {
	testenv.Slow(t)
	for _, joining := range []int{0, 1} {
		t.Run(fmt.Sprint(joining, " joining"), func(t *testing.T) {
			inCluster(t, 1, Layout{Nodes: 6, Racks: 3}, func(r *testCluster) {
				r.insertKeys("ks.r", 50)
				var joiners []*Node
				if joining > 0 {
					joiners, _ = r.expand(joining)
				}
				s := r.nodes[0].State()
				other := r.nodes[slices.IndexFunc(r.nodes, func(n *Node) bool { return !s.IsVoter(n.HostID()) })]
				voter := r.nodes[slices.IndexFunc(r.nodes, func(n *Node) bool {
					return s.IsVoter(n.HostID()) && shareRange(s.Placement("ks"), n, other)
				})]
				r.loseAll(voter, other)
				first := r.nodes[0]
				r.failingCtl(first, "bootstrap resume --lose-writes")
				replacements := []*Node{r.replace(voter, false), r.replace(other, true)}
				r.RunFor(30 * time.Second)
				const remedy = "bootstrap resume --lose-writes"
				r.wantsAdvice(r.mustCtl(first, "status"), "would be lost", "ctl "+remedy)
				r.wantsAdvice(r.mustCtl(first, remedy+" --dry-run"), "may be lost in keyspace ks")

				before := admin[report.DataMovement](r, first, "/movement", "").Received
				r.At(10*time.Second, "the joiners finish", func() { releaseHolds(joiners) })
				r.wantsAdvice(r.mustCtl(first, remedy), "may be lost in keyspace ks")
				r.awaitStable(time.Minute)
				r.wantsKeys("ks.r", helenus.All, 50)
				if after := admin[report.DataMovement](r, first, "/movement", "").Received; after != before {
					r.Errorf("a survivor has received %+v", after)
				}
				for _, n := range slices.Concat(replacements, joiners) {
					if !owns(first.State(), n) {
						r.Errorf("%s has not joined", n.name)
					}
				}
			})
		})
	}
}

const deathInMovement = "death during a movement"

// TestDeathsDuringMovements is TestFeaturesUnderFaults with loseMachinesInMovement as its only incident.
func TestDeathsDuringMovements(t *testing.T) {
	testenv.NeedLong(t)
	runTrials(t, max(3, 100*testenv.Soak()), deathInMovement)
}

// loseMachinesInMovement destroys a machine while data moves, and sometimes its replacement too. The operator only
// supplies empty machines.
func (x *trial) loseMachinesInMovement() {
	x.calmDown()
	x.awaitStable(5 * time.Minute)
	// The movement must outlast the start of the replacement, or a leaving node would no longer be there to replace.
	held := slices.Clone(x.nodes)
	for _, n := range held {
		n.Hold(copied)
	}
	mover := x.anyOf(x.nodesIn("dc1"))
	moverID := mover.HostID() // it may be down when its ID is needed
	var leaves *Node
	switch x.Rand().IntN(3) {
	case 0:
		for range 1 + x.Rand().IntN(2) {
			mover = x.addNode("dc1")
			mover.Hold(copied)
			held = append(held, mover)
		}
	case 1:
		if len(x.nodesIn("dc1")) > 4 && !x.has(disasters) && !x.has("decommission") {
			leaves = mover
			x.try(mover, "/decommission", "{}")
			break
		}
		fallthrough
	default:
		from := mover.State().Partitioner.Format(mover.State().Node(mover.HostID()).Tokens[0])
		x.try(mover, "/move", fmt.Sprintf(`{"from": %q, "to": ["%d"]}`, from, x.Rand().Int64()))
	}
	x.RunUntil(time.Minute, func() bool { return x.agreed() && x.newest.Movement != nil })
	if x.newest.Movement == nil || x.newest.Movement.Phase != meta.Copying {
		leaves = nil // the change was refused, or has nothing to copy
		x.awaitStable(5 * time.Minute)
	}
	x.calm = false
	x.RunFor(x.upTo(3 * time.Second))

	victim := pick(x.Rand(), mover, x.anyOf(x.nodesIn("dc1")))
	if victim == leaves {
		leaves = nil
	}
	var fresh *Node
	for deaths := 1 + x.Rand().IntN(2); deaths > 0 && !x.t.Failed(); deaths-- {
		x.t.Logf("at %v: %s dies: %+v", x.Elapsed().Round(time.Millisecond), victim.name, x.newest.Movement)
		fresh = x.destroyAndSupply(victim)
		isMember := func() bool { return fresh.State() != nil && fresh.State().Node(fresh.HostID()) != nil }
		if !x.RunUntil(5*time.Minute, isMember) {
			x.Errorf("%s does not register: %s", fresh.name, quiet(fresh.Log()))
		}
		x.RunFor(x.upTo(15 * time.Second))
		victim = fresh
		// Once it serves, losing it would be the loss of a second replica before hints and repair have caught up.
		if x.newest.Movement == nil || x.newest.Movement.Phase != meta.Copying {
			break
		}
	}
	releaseHolds(held)
	if leaves != nil {
		if !x.RunUntil(5*time.Minute, func() bool { return x.newest.Node(moverID) == nil }) {
			x.Errorf("%s has not left: %+v", leaves.name, x.newest.Movement)
		}
		x.RunFor(2 * time.Second)
		x.discard(leaves)
	}
	x.awaitMovement(fresh)
	for _, n := range x.nodes[0].State().Nodes { // x.newest can be a tenth of a second old
		if n.State != placement.Normal {
			x.Errorf("%s is still %s", n.Broadcast, strings.ToLower(n.State.String()))
		}
	}
}
