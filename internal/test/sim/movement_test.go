package sim

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/meta"
	placement "helenus/internal/ring"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// withMember returns the seeds for a new node. If all the given ones have left, an operator would name another node.
func (r *testCluster) withMember(seeds []string) []string {
	if slices.ContainsFunc(r.nodes, func(n *Node) bool { return slices.Contains(seeds, n.options.Address) }) {
		return seeds
	}
	return []string{r.nodes[0].options.Address}
}

// TestGrowAndShrink adds a node and immediately decommissions another under load. No acknowledged write may be lost,
// and no request may fail.
func TestGrowAndShrink(t *testing.T) {
	for _, seed := range testenv.SeedList(1) {
		inCluster(t, seed, fiveNodes, func(r *testCluster) {
			r.clients(3, r.Elapsed()+40*time.Second)
			r.RunFor(5 * time.Second)
			leaves := r.nodes[1]
			// requests to the leaving node would have an unknown outcome
			r.load.Nodes = []*Node{r.nodes[0], r.nodes[2]}
			joins := r.add()
			r.RunUntil(time.Minute, func() bool { // stop before the others have cleaned up
				s := joins.State()
				return s != nil && s.Node(joins.HostID()) != nil && s.Node(joins.HostID()).State == placement.Normal
			})
			r.do("operator", func(*Actor) error {
				return leaves.Agent().Mover().Leave(context.Background(), leaves.HostID(), false)
			})
			r.removed(leaves)
			r.awaitStable(time.Minute)
			if n := r.regs.Counts(); n.Refused+n.Unknown+n.FailedReads > 0 {
				r.Errorf("requests failed: %+v", n)
			}
			r.RunFor(20 * time.Second)
			r.settle(false)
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
	eachSeed(t, testenv.SeedList(few), func(t *testing.T, seed uint64) {
		inCluster(t, seed, Layout{Nodes: 4, Racks: 3}, func(r *testCluster) {
			r.changeUnderFaults(40 * time.Second)
			r.settle(false)
		})
	})
}

func (r *testCluster) changeUnderFaults(d time.Duration) {
	rnd, now := r.Rand(), r.Elapsed()
	// A write at ONE may be on a single replica, which may be down when its range is streamed.
	r.load.Writes = []helenus.Consistency{helenus.Quorum, helenus.LocalQuorum}
	r.load.Reads = r.load.Writes
	r.clients(4, now+d)
	ctx, cancel := context.WithCancel(context.Background()) // ends operator requests whose node was killed
	defer cancel()
	leaves := r.change(ctx, rnd)
	if rnd.IntN(3) == 0 {
		r.At(time.Duration(rnd.Int64N(int64(d))), "the operator aborts", func() {
			if n := r.nodes[rnd.IntN(len(r.nodes))]; n.Up() {
				go func() { _ = n.Agent().Mover().Abort(ctx) }()
			}
		})
	}
	r.Inject(r.nodes, PlanFaults(rnd, len(r.nodes), now, now+d))
	r.RunFor(d + 5*time.Second)
	cancel()
	r.Heal(r.nodes)
	if leaves != nil {
		r.RunUntil(3*time.Minute, func() bool {
			for _, n := range r.nodes {
				if s := n.State(); s == nil || s.Movement != nil {
					return false
				}
			}
			return true
		})
		if s := r.nodes[0].State(); s != nil && leaves.HostID() == (helenus.HostID{}) {
			r.removed(leaves)
		}
	}
	r.RunUntil(time.Minute, r.agreed)
	r.resumeAborted()
	r.awaitStable(3 * time.Minute)
}

// change starts a random topology change. If a node is leaving, it returns that node.
func (r *testCluster) change(ctx context.Context, rnd *rand.Rand) (leaves *Node) {
	n := r.nodes[rnd.IntN(len(r.nodes))]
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
		r.add()
	case 1:
		r.add()
		r.add()
	case 2:
		begin(func() error { return mover.Leave(ctx, id, false) })
		return n
	case 3:
		to := []meta.Relocation{{Host: id, Tokens: []token.Token{token.FromInt64(rnd.Int64() - rnd.Int64())}}}
		begin(func() error { return mover.Move(ctx, to) })
	}
	return nil
}

// quiet returns the end of a log without routine messages.
func quiet(log string) string {
	var out strings.Builder
	for line := range strings.Lines(log) {
		if !strings.Contains(line, "msg=flushed") && !strings.Contains(line, "msg=compacted") &&
			!strings.Contains(line, "refused") {
			out.WriteString(line)
		}
	}
	return tail(out.String())
}
