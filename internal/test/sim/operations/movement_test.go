package operations

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"helenus"
	"helenus/internal/meta"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// TestGrowAndShrink adds a node and immediately decommissions another under load. No acknowledged write may be lost,
// and no request may fail.
func TestGrowAndShrink(t *testing.T) {
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, harness.FiveNodes, func(r *harness.Cluster) {
			r.StartClients(3, r.Elapsed()+40*time.Second)
			r.RunFor(5 * time.Second)
			leaves := r.Nodes[1]
			// requests to the leaving node would have an unknown outcome
			r.Workload.Nodes = []*sim.Node{r.Nodes[0], r.Nodes[2]}
			joins := r.AddNode()
			r.RunUntil(time.Minute, func() bool { // stop before the others have cleaned up
				s := joins.State()
				return s != nil && s.Node(joins.HostID()) != nil && s.Node(joins.HostID()).State == placement.Normal
			})
			r.Do("operator", func(*sim.Actor) error {
				return leaves.Agent().Mover().Leave(context.Background(), leaves.HostID(), false)
			})
			r.StopRemoved(leaves)
			r.AwaitStable(time.Minute)
			if n := r.Registers.Counts(); n.Refused+n.Unknown+n.FailedReads > 0 {
				r.Errorf("requests failed: %+v", n)
			}
			r.RunFor(20 * time.Second)
			r.SettleAndCheck(false)
		})
	}
}

// TestMovementsUnderFaults joins, decommissions and moves nodes, and sometimes aborts, under all kinds of faults.
func TestMovementsUnderFaults(t *testing.T) {
	testenv.NeedLong(t)
	few := uint64(2)
	if hours := testenv.Soak(); hours > 0 {
		few = 30 * hours
	}
	sim.EachSeed(t, testenv.SeedList(few), func(t *testing.T, seed uint64) {
		harness.Run(t, seed, sim.Layout{Nodes: 4, Racks: 3}, func(r *harness.Cluster) {
			changeUnderFaults(r, 40*time.Second)
			r.SettleAndCheck(false)
		})
	})
}

func changeUnderFaults(r *harness.Cluster, d time.Duration) {
	rnd, now := r.Rand(), r.Elapsed()
	// A write at ONE may be on a single replica, which may be down when its range is streamed.
	r.Workload.Writes = []helenus.Consistency{helenus.Quorum, helenus.LocalQuorum}
	r.Workload.Reads = r.Workload.Writes
	r.StartClients(4, now+d)
	ctx, cancel := context.WithCancel(context.Background()) // ends operator requests whose node was killed
	defer cancel()
	leaves := change(r, ctx, rnd)
	if rnd.IntN(3) == 0 {
		r.At(time.Duration(rnd.Int64N(int64(d))), "the operator aborts", func() {
			if n := r.Nodes[rnd.IntN(len(r.Nodes))]; n.Up() {
				go func() { _ = n.Agent().Mover().Abort(ctx) }()
			}
		})
	}
	r.Inject(r.Nodes, sim.PlanFaults(rnd, len(r.Nodes), now, now+d))
	r.RunFor(d + 5*time.Second)
	cancel()
	r.Heal(r.Nodes)
	if leaves != nil {
		r.RunUntil(3*time.Minute, func() bool {
			for _, n := range r.Nodes {
				if s := n.State(); s == nil || s.Movement != nil {
					return false
				}
			}
			return true
		})
		if s := r.Nodes[0].State(); s != nil && leaves.HostID() == (helenus.HostID{}) {
			r.StopRemoved(leaves)
		}
	}
	r.RunUntil(time.Minute, r.Agreed)
	resumeAborted(r)
	r.AwaitStable(3 * time.Minute)
}

// change starts a random topology change. If a node is leaving, it returns that node.
func change(r *harness.Cluster, ctx context.Context, rnd *rand.Rand) (leaves *sim.Node) {
	n := r.Nodes[rnd.IntN(len(r.Nodes))]
	id, mover := n.HostID(), n.Agent().Mover()
	begin := func(f func() error) {
		go func() {
			if err := f(); err != nil && !errors.Is(err, context.Canceled) {
				r.Note("the change ends: %v", err)
			}
		}()
	}
	switch rnd.IntN(4) {
	case 0:
		r.AddNode()
	case 1:
		r.AddNode()
		r.AddNode()
	case 2:
		begin(func() error { return mover.Leave(ctx, id, false) })
		return n
	case 3:
		to := []meta.Relocation{{Host: id, Tokens: []token.Token{token.FromInt64(rnd.Int64() - rnd.Int64())}}}
		begin(func() error { return mover.Move(ctx, to) })
	}
	return nil
}
