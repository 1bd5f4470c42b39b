package operations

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
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestReplacementInheritsVote checks that a cluster of three keeps three voters while one of them is replaced, and so
// survives the loss of another right afterwards.
func TestReplacementInheritsVote(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		lost, id := r.Nodes[2], r.Nodes[2].HostID()
		r.LoseAll(lost)
		heir, fewest := r.Replace(lost, false), 3
		r.RunUntil(2*time.Minute, func() bool {
			s := r.Nodes[0].State()
			fewest = min(fewest, len(s.Voters))
			return s.Node(id) == nil && r.Agreed()
		})
		if fewest < 3 {
			r.Errorf("the metadata had %d voters during the replacement", fewest)
		}
		if voters := r.Nodes[0].State().Voters; len(voters) != 3 || !slices.Contains(voters, heir.HostID()) {
			r.Errorf("the voters are %v after the replacement", voters)
		}
		r.LoseAll(r.Nodes[0])
		r.Define("CREATE TABLE ks.later (k int PRIMARY KEY)")
	})
}

// TestJoiningNodeRefusesClients checks that the client port is closed until the node serves.
func TestJoiningNodeRefusesClients(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		r.FillLarge(3, 200)
		joins := addSlowly(r)
		r.Do("load balancer", func(a *sim.Actor) error {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			if _, err := a.Connect(ctx, joins); !errors.Is(err, syscall.ECONNREFUSED) {
				return fmt.Errorf("a connection to a joining node was not refused: %w", err)
			}
			return nil
		})
		r.Throttle("0KiB/s")
		r.AwaitStable(time.Minute)
		r.RunFor(time.Second)
		r.Must(joins, helenus.One, "SELECT k FROM ks.r")
	})
}

// Nodes that start together get their tokens from one member, without collisions, and join in one movement.
func TestNodesThatStartTogetherJoinTogether(t *testing.T) {
	testenv.Slow(t)
	layout := sim.Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"num_tokens": "8"}}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		r.InsertKeys("ks.r", 10)
		joiners, _ := r.Expand(9)
		harness.ReleaseHolds(joiners)
		r.AwaitStable(2 * time.Minute)
		s := r.Nodes[0].State()
		shares := members.Shares(s, s.Placement("ks"))
		for _, n := range r.Nodes {
			if strings.Contains(n.Log(), "registration with the cluster failed") {
				r.Errorf("%s has collided with another node: %s", n.Name(), harness.QuietLog(n.Log()))
			}
			if share := shares[n.HostID()]; share < 0.2 || share > 0.3 {
				r.Errorf("%s has %.2f of the data", n.Name(), share)
			}
		}
	})
}
