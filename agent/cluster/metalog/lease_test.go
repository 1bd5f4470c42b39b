package metalog

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/meta"
)

// leasing returns the change that makes the hosts the only leased nodes.
func leasing(s *meta.State, hosts ...helenus.HostID) meta.SetJob {
	var leases []string
	for _, id := range hosts {
		leases = append(leases, fmt.Sprintf(`{"host": "%s", "owner": "tool"}`, id))
	}
	c := meta.SetJob{Job: meta.Job{Kind: meta.LeasesJob, Cursor: "[" + strings.Join(leases, ",") + "]"}}
	if j := s.Job(meta.LeasesJob); j != nil {
		c.Was = j.Changed
	}
	return c
}

// TestVoterChangeFailsAfterNewLease commits a lease between the plan of a voter change and its proposal.
func TestVoterChangeFailsAfterNewLease(t *testing.T) {
	inBubble(t, 3, 1, func(b *bubble) {
		b.start(all(3)...)
		pass(40 * time.Second)
		commitsPlanOf := func(s *meta.State) bool {
			l := b.nodes[b.leader()].log
			if err := l.loop.do(b.t.Context(), func() { l.loop.proposeVoters(s, s.Voters) }); err != nil {
				t.Fatal(err)
			}
			pass(5 * time.Second)
			return l.State().Group != s.Group
		}
		before := b.equal()
		leased := b.commit(b.leader(), leasing(before, before.Voters[0]))
		if commitsPlanOf(before) {
			t.Fatal("voters that were planned before the lease were committed")
		}
		if !commitsPlanOf(leased) {
			t.Error("voters that were planned after the lease were rejected")
		}
	})
}

// TestChangedLeasesAreRecognized checks the error on which a movement repeats its check, as each node receives it.
func TestChangedLeasesAreRecognized(t *testing.T) {
	for _, count := range []int{1, 3} {
		inBubble(t, count, 1, func(b *bubble) {
			b.start(all(count)...)
			pass(40 * time.Second)
			before := b.equal()
			b.commit(0, leasing(before, before.Voters[0]))
			for _, n := range b.nodes {
				_, err := n.log.Commit(b.t.Context(), before.LeasesChecked(createKeyspace(1)))
				if !meta.LeasesChanged(err) {
					t.Errorf("%s, one of %d nodes, got %v", n.at, count, err)
				}
			}
		})
	}
}

// TestLeasesAndVoterThatCannotVote grows a cluster to five nodes, of which the last two are leased. One of the three
// voters counts as up, but cannot vote. Five voters would have no majority without the leased nodes.
func TestLeasesAndVoterThatCannotVote(t *testing.T) {
	inBubble(t, 5, 1, func(b *bubble) {
		for _, n := range b.nodes {
			n.noLiveness = true
		}
		b.start(0, 1, 2)
		pass(40 * time.Second)
		leader := b.leader()
		if err := b.nodes[(leader+1)%3].stop(); err != nil {
			t.Fatal(err)
		}
		isLate := func(at helenus.Endpoint) bool { return at == b.nodes[3].at || at == b.nodes[4].at }
		b.net.set(func(from, to helenus.Endpoint) bool { return isLate(from) || isLate(to) })
		b.start(3, 4)
		b.commit(leader, leasing(b.nodes[leader].log.State(), b.nodes[3].self(), b.nodes[4].self()))
		b.net.set(nil)
		pass(time.Minute)
		s := b.equal()
		if len(s.Nodes) != 5 || len(s.Voters) != 3 {
			t.Fatalf("%d of %d members vote during the leases, want 3 of 5", len(s.Voters), len(s.Nodes))
		}
		b.commit(leader, leasing(s))
		pass(time.Minute)
		if s := b.equal(); len(s.Voters) != 5 {
			t.Errorf("%d members vote after the leases, want 5", len(s.Voters))
		}
	})
}
