package operations

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// These tests replace nodes while other data moves; see "A replacement joins the running movement" in
// docs/design/movement.md.

// awaitLateCopy waits until a replacement has copied its data within the movement that began in an epoch.
func awaitLateCopy(r *harness.Cluster, n *sim.Node, began meta.Epoch) {
	hasCopied := func() bool {
		m := r.Nodes[0].State().Movement
		return m != nil && m.JoinedLate(n.HostID()) && !slices.Contains(m.Waits, n.HostID())
	}
	if !r.RunUntil(time.Minute, hasCopied) || r.Nodes[0].State().Movement.CopyEpoch() != began {
		r.T.Fatalf("the replacement has not copied in movement %d: %s", began, r.MustCtl(r.Nodes[0], "movement"))
	}
}

// A donor dies during an expansion. Each other replica has missed writes from before the movement or during it.
func TestReplacementJoinsExpansion(t *testing.T) {
	withDifferingSources(t, sim.Layout{Nodes: 3, Racks: 3}, eachOfTwo, func(r *harness.Cluster, _ []string) {
		first, dead := r.Nodes[0], r.Nodes[2]
		joiners, began := r.Expand(3)
		r.StopAndWait(r.Nodes[1])
		writeAllKinds(r, first, len(eachOfTwo))
		r.RestartAndWait(r.Nodes[1])
		r.LoseAll(dead)
		r.WantAdvice(r.MustCtl(first, "status"), dead.Options.Address+" is down", "replace it")
		r.MustCtl(first, "bootstrap --dry-run --replace "+dead.Options.Address)

		fresh := r.Replace(dead, false)
		awaitLateCopy(r, fresh, began)
		r.WantAdvice(r.MustCtl(first, "status"), "has its data, and serves when the data movement in progress ends")
		harness.ReleaseHolds(joiners)
		r.AwaitStable(2 * time.Minute)

		// The replacement and the joiner in its rack are one replica of everything. Each rack may be down.
		const writes = 3 * differingKeys
		for rack := range 3 {
			down := slices.DeleteFunc(slices.Clone(r.Nodes),
				func(n *sim.Node) bool { return n.Options.Rack != r.Nodes[rack].Options.Rack })
			r.StopAndWait(down...)
			through := r.Nodes[slices.IndexFunc(r.Nodes, (*sim.Node).Up)]
			for _, query := range allKinds[2:] {
				if got := r.Count(through, helenus.Quorum, query); got != writes {
					r.Errorf("%s without %s: %d rows, want %d", query, down[0].Options.Rack, got, writes)
				}
			}
			r.RestartAndWait(down...)
		}
	})
}

// The tokens of a new node stay reserved for a minute, even if it is replaced meanwhile. harness.Run checks that the next
// node gets planned tokens all the same.
func TestJoinSoonAfterNewNodeIsReplaced(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		began := r.Elapsed()
		dead := r.AddNode()
		r.AwaitStable(time.Minute)
		r.LoseAll(dead)
		r.Replace(dead, false)
		r.AwaitStable(time.Minute)

		r.AddNode()
		r.AwaitStable(time.Minute)
		if took := r.Elapsed() - began; took > time.Minute {
			t.Errorf("the reservation may have expired in %v", took)
		}
	})
}

// A joining node dies, and so does its replacement. The third machine has the address of the first.
func TestJoinerIsReplacedTwice(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3, Managed: true}, func(r *harness.Cluster) {
		r.InsertKeys("ks.r", 30)
		enrolled := func(n *sim.Node, replaces string) *sim.Node {
			if err := r.Join(n, r.JoinToken(r.Nodes[0], 1), replaces); err != nil {
				t.Fatal(err)
			}
			n.Hold(harness.CopyReportFile)
			r.Restart(n)
			r.Nodes = append(r.Nodes, n)
			r.RunFor(15 * time.Second)
			return n
		}
		n := enrolled(r.NewNodeIn("dc1"), "")
		began := r.Nodes[0].State().Movement.Began
		for range 2 {
			r.LoseAll(n)
			address := n.Options.Address
			n = enrolled(r.NewReplacement(n, true), address)
			if s := r.Nodes[0].State(); len(s.Nodes) != 4 || s.Movement.Began != began ||
				!s.Movement.JoinedLate(n.HostID()) {
				t.Fatalf("%s has not taken over: %s", n.Name(), r.MustCtl(r.Nodes[0], "movement"))
			}
		}
		n.Hold()
		r.AwaitStable(time.Minute)
		r.WantKeys("ks.r", helenus.All, 30)
	})
}

// The decommission of a node that dies ends without it, and its replacement then joins.
func TestReplacementOfLeavingNode(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 4}, func(r *harness.Cluster) {
		r.FillLarge(3, 40)
		r.Throttle("4KiB/s")
		dead := r.Nodes[3]
		r.TryJob(dead, "/decommission", "{}")
		r.RunFor(3 * time.Second)
		r.LoseAll(dead)
		r.Throttle("0KiB/s")
		r.RunFor(30 * time.Second)
		if r.NothingMoves() {
			t.Fatal("the movement has not waited for its donor")
		}
		r.Replace(dead, false)
		r.AwaitStable(2 * time.Minute)
		r.WantKeys("large.t", helenus.All, 40)
	})
}

// After an abort the replacement goes first. The joiners keep nothing, and join together when the operator says so.
func TestAbortedJoinersWaitAndResume(t *testing.T) {
	testenv.Slow(t)
	layout := sim.Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"auto_cleanup": "false"}}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		first, dead := r.Nodes[0], r.Nodes[2]
		r.FillLarge(3, 20)
		joiners, began := r.Expand(2)
		r.LoseAll(dead)
		fresh := r.Replace(dead, false)
		awaitLateCopy(r, fresh, began)
		harness.ReleaseHolds(joiners[:1])
		r.RunFor(10 * time.Second)
		if r.TableStats(joiners[0], "large", "t").SSTables == 0 {
			t.Fatal("the joiner has received nothing")
		}
		r.MustCtl(first, "movement abort")
		harness.ReleaseHolds(joiners)
		if !r.RunUntil(time.Minute, func() bool { return owns(first.State(), fresh) }) {
			t.Fatalf("the replacement has not started again: %s", r.MustCtl(first, "movement"))
		}
		r.RunFor(30 * time.Second)
		for _, n := range joiners {
			if owns(first.State(), n) || n.Exited() || r.TableStats(n, "large", "t").SSTables > 0 {
				r.Errorf("%s does not wait with an empty disk: %s", n.Name(), r.MustCtl(first, "movement"))
			}
		}
		r.WantAdvice(r.MustCtl(first, "status"), "was aborted", "ctl bootstrap resume", "ctl removenode")
		r.WantAdvice(r.MustCtl(first, "bootstrap resume --dry-run"), joiners[0].Options.Address)

		r.MustCtl(first, "removenode "+joiners[1].Options.Address)
		r.StopRemoved(joiners[1])
		r.MustCtl(first, "bootstrap resume")
		r.WantKeys("large.t", helenus.All, 20)
		if s := first.State(); len(s.Nodes) != 4 || !owns(s, joiners[0]) {
			r.Errorf("the members are %s", r.MustCtl(first, "status"))
		}
	})
}

// shareRange reports whether two nodes are replicas of the same token.
func shareRange(p *placement.Placement, a, b *sim.Node) bool {
	return slices.ContainsFunc(p.Ranges(), func(r placement.RangeReplicas) bool {
		return p.Replicates(a.HostID(), r.Range.Right) && p.Replicates(b.HostID(), r.Range.Right)
	})
}

// Two replicas die. Their replacements wait for consent, and then no other node receives data.
func TestReplacementsLoseWrites(t *testing.T) {
	testenv.Slow(t)
	for _, joining := range []int{0, 1} {
		t.Run(fmt.Sprint(joining, " joining"), func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 6, Racks: 3}, func(r *harness.Cluster) {
				r.InsertKeys("ks.r", 50)
				var joiners []*sim.Node
				if joining > 0 {
					joiners, _ = r.Expand(joining)
				}
				s := r.Nodes[0].State()
				other := r.Nodes[slices.IndexFunc(r.Nodes, func(n *sim.Node) bool { return !s.IsVoter(n.HostID()) })]
				voter := r.Nodes[slices.IndexFunc(r.Nodes, func(n *sim.Node) bool {
					return s.IsVoter(n.HostID()) && shareRange(s.Placement("ks"), n, other)
				})]
				r.LoseAll(voter, other)
				first := r.Nodes[0]
				r.FailingCtl(first, "bootstrap resume --lose-writes")
				replacements := []*sim.Node{r.Replace(voter, false), r.Replace(other, true)}
				r.RunFor(30 * time.Second)
				const remedy = "bootstrap resume --lose-writes"
				r.WantAdvice(r.MustCtl(first, "status"), "would be lost", "ctl "+remedy)
				r.WantAdvice(r.MustCtl(first, remedy+" --dry-run"), "may be lost in keyspace ks")

				before := harness.Admin[report.DataMovement](r, first, "/movement", "").Received
				r.At(10*time.Second, "the joiners finish", func() { harness.ReleaseHolds(joiners) })
				r.WantAdvice(r.MustCtl(first, remedy), "may be lost in keyspace ks")
				r.AwaitStable(time.Minute)
				r.WantKeys("ks.r", helenus.All, 50)
				if after := harness.Admin[report.DataMovement](r, first, "/movement", "").Received; after != before {
					r.Errorf("a survivor has received %+v", after)
				}
				for _, n := range slices.Concat(replacements, joiners) {
					if !owns(first.State(), n) {
						r.Errorf("%s has not joined", n.Name())
					}
				}
			})
		})
	}
}
