package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"helenus"
	"helenus/agent/cluster/members"
	"helenus/internal/test/testenv"
)

// TestReplacementInheritsVote checks that a cluster of three keeps three voters while one of them is replaced, and so
// survives the loss of another right afterwards.
func TestReplacementInheritsVote(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
		lost, id := r.nodes[2], r.nodes[2].HostID()
		r.loseAll(lost)
		heir, fewest := r.replace(lost, false), 3
		r.RunUntil(2*time.Minute, func() bool {
			s := r.nodes[0].State()
			fewest = min(fewest, len(s.Voters))
			return s.Node(id) == nil && r.agreed()
		})
		if fewest < 3 {
			r.Errorf("the metadata had %d voters during the replacement", fewest)
		}
		if voters := r.nodes[0].State().Voters; len(voters) != 3 || !slices.Contains(voters, heir.HostID()) {
			r.Errorf("the voters are %v after the replacement", voters)
		}
		r.loseAll(r.nodes[0])
		r.define("CREATE TABLE ks.later (k int PRIMARY KEY)")
	})
}

// TestJoiningNodeRefusesClients checks that the client port is closed until the node serves.
func TestJoiningNodeRefusesClients(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
		r.fillLarge(3, 200)
		joins := r.addSlowly()
		r.do("load balancer", func(a *Actor) error {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			if _, err := a.Connect(ctx, joins); !errors.Is(err, syscall.ECONNREFUSED) {
				return fmt.Errorf("a connection to a joining node was not refused: %w", err)
			}
			return nil
		})
		r.throttle("0KiB/s")
		r.awaitStable(time.Minute)
		r.RunFor(time.Second)
		r.must(joins, helenus.One, "SELECT k FROM ks.r")
	})
}

// Nodes that start together get their tokens from one member, without collisions, and join in one movement.
func TestNodesThatStartTogetherJoinTogether(t *testing.T) {
	testenv.Slow(t)
	layout := Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"num_tokens": "8"}}
	inCluster(t, 1, layout, func(r *testCluster) {
		r.insertKeys("ks.r", 10)
		joiners, _ := r.expand(9)
		releaseHolds(joiners)
		r.awaitStable(2 * time.Minute)
		s := r.nodes[0].State()
		shares := members.Shares(s, s.Placement("ks"))
		for _, n := range r.nodes {
			if strings.Contains(n.Log(), "registration with the cluster failed") {
				r.Errorf("%s has collided with another node: %s", n.name, quiet(n.Log()))
			}
			if share := shares[n.HostID()]; share < 0.2 || share > 0.3 {
				r.Errorf("%s has %.2f of the data", n.name, share)
			}
		}
	})
}
