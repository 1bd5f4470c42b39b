package operations

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestMovementsKeepQuorums changes the ring while writes reach only some of their replicas, with hints and read repair
// off. Breaking any rule of docs/design/movement.md then loses writes.
func TestMovementsKeepQuorums(t *testing.T) {
	testenv.NeedLong(t)
	sim.EachSeed(t, testenv.SeedList(1), func(t *testing.T, seed uint64) {
		layout := sim.Layout{Nodes: 4, Racks: 1 + 2*int(seed%2),
			Settings: map[string]string{"hinted_handoff_enabled": "false"}}
		harness.Run(t, seed, layout, func(r *harness.Cluster) { changeWithoutRepair(r) })
	})
}

func changeWithoutRepair(r *harness.Cluster) {
	r.Do("operator", func(a *sim.Actor) error {
		return a.Exec(context.Background(), r.Nodes[0], "ALTER TABLE ks.r WITH read_repair = 'NONE'")
	})
	r.Registers.Unrepaired = true
	r.Workload.Writes = []helenus.Consistency{helenus.Quorum, helenus.LocalQuorum}
	r.Workload.Reads = r.Workload.Writes
	r.Workload.Pause = 30 * time.Millisecond
	r.Workload.Key = newKeys()
	var over atomic.Bool
	until := r.Elapsed() + 20*time.Second
	r.StartClients(6, until)
	loseWrites(r, &over)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	rnd := r.Rand()
	for r.Elapsed() < until && !r.T.Failed() {
		r.RunFor(time.Duration(rnd.Int64N(int64(time.Second))))
		leaves := change(r, ctx, rnd)
		if rnd.IntN(4) == 0 {
			abortAfter(r, ctx, rnd, time.Duration(rnd.Int64N(int64(6*time.Second))))
		}
		r.RunUntil(5*time.Second, func() bool { return !r.NothingMoves() })
		r.RunUntil(30*time.Second, r.NothingMoves)
		if leaves != nil && leaves.HostID() == (helenus.HostID{}) {
			r.StopRemoved(leaves)
		}
		resumeAborted(r)
	}
	over.Store(true)
	r.Heal(r.Nodes)
	r.RunUntil(time.Minute, r.NothingMoves)
	r.RunFor(5 * time.Second) // until a node has learned that its join was aborted
	resumeAborted(r)
	r.AwaitStable(2 * time.Minute)
	if !r.T.Failed() {
		allAtQuorums(r)
	}
	r.T.Logf("seed %d: %+v, %d nodes, %d events", r.Seed(), r.Registers.Counts(), len(r.Nodes), r.Events)
}

// newKeys sends most writes to a new key, so that later writes cannot hide a lost one, and sends reads to recent keys.
func newKeys() func(a *sim.Actor, write bool) string {
	last := 0
	return func(a *sim.Actor, write bool) string {
		if write && a.Rand.IntN(4) > 0 {
			last++
			return fmt.Sprint("k", last)
		}
		return fmt.Sprint("k", max(1, last-a.Rand.IntN(40)))
	}
}

func abortAfter(r *harness.Cluster, ctx context.Context, rnd *rand.Rand, after time.Duration) {
	r.At(after, "the operator aborts", func() {
		if n := r.Nodes[rnd.IntN(len(r.Nodes))]; n.Up() {
			go func() { _ = n.Agent().Mover().Abort(ctx) }()
		}
	})
}

// loseWrites repeatedly cuts random links for a moment and drops the data in flight. It also delays all traffic to one
// node, preferably one that is streaming, so that it routes requests by stale metadata and the phase lasts longer.
func loseWrites(r *harness.Cluster, over *atomic.Bool) {
	rnd, nodes := r.Rand(), r.Nodes
	var cut [][2]*sim.Host
	for _, from := range nodes {
		if rnd.IntN(2) == 0 {
			continue
		}
		for _, to := range nodes {
			if from != to && rnd.IntN(5) < 2 {
				cut = append(cut, [2]*sim.Host{from.Host(), to.Host()})
			}
		}
	}
	late := copying(r, rnd)
	if late == nil && rnd.IntN(2) == 0 {
		late = nodes[rnd.IntN(len(nodes))]
	}
	for _, c := range cut {
		r.Network().Cut(c[0], c[1], true)
	}
	for _, n := range nodes {
		if late != nil && n != late {
			r.Network().SetLink(n.Host(), late.Host(), &sim.Link{Delay: 300 * time.Millisecond,
				Jitter: 700 * time.Millisecond})
		}
	}
	r.At(time.Duration(300+rnd.IntN(1700))*time.Millisecond, "the network is well again", func() {
		for _, c := range cut {
			r.Network().DropConnections(c[0], c[1])
			r.Network().Cut(c[0], c[1], false)
		}
		for _, n := range nodes {
			if late != nil && n != late {
				r.Network().SetLink(n.Host(), late.Host(), nil)
			}
		}
		if !over.Load() {
			r.At(time.Duration(rnd.IntN(600))*time.Millisecond, "the network gets worse", func() {
				if !over.Load() {
					loseWrites(r, over)
				}
			})
		}
	})
}

// copying returns a node that is streaming now, or nil if there is none. It randomly skips some.
func copying(r *harness.Cluster, rnd *rand.Rand) *sim.Node {
	for _, n := range r.Nodes {
		s := n.State()
		if s != nil && s.Movement != nil && slices.Contains(s.Movement.Waits, n.HostID()) && rnd.IntN(4) > 0 {
			return n
		}
	}
	return nil
}

// allAtQuorums checks on the nodes' disks that every acknowledged write is on a quorum of its current replicas.
func allAtQuorums(r *harness.Cluster) {
	var copies []sim.Copy
	r.Do("reader", func(*sim.Actor) error {
		for _, n := range r.Nodes {
			c, err := r.Replica(n, r.Workload.Table, r.Registers.Keys())
			if err != nil {
				return err
			}
			copies = append(copies, c)
		}
		return nil
	})
	for _, key := range r.Registers.Keys() {
		number := r.Registers.NewestAcknowledged(key, sim.Level{Consistency: helenus.All, Datacenter: "dc1"})
		if number == 0 {
			continue
		}
		have := 0
		all := 0
		text := ""
		for _, c := range copies {
			held, ok := c.Partitions[key]
			if !ok {
				continue
			}
			all++
			text += fmt.Sprintf(" %s has %s,", c.Node, held)
			if n, _ := strconv.ParseInt(held, 10, 64); n >= number ||
				(n == 0 && r.Registers.DeletedSince(key, number)) {
				have++
			}
		}
		if all != 3 || have < 2 {
			r.Errorf("%s=%d was acknowledged at QUORUM, but only %d of %d replicas have it:%s", key, number, have, all,
				text)
			return
		}
	}
}

// resumeAborted lets the nodes whose joins were aborted join again.
func resumeAborted(r *harness.Cluster) {
	for _, n := range r.Nodes {
		if !harness.IsPaused(n) {
			continue
		}
		r.Do("operator", func(*sim.Actor) error {
			err := within(r, n, func(ctx context.Context) error {
				_, err := n.Agent().Commit(ctx, meta.ResumeJoins{Hosts: []helenus.HostID{n.HostID()}})
				return err
			})
			r.Note("%s resumes its join: %v", n.Name(), err) // under faults, the caller tries again later
			return nil
		})
	}
}
