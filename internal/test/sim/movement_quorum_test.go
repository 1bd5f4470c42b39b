package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/testenv"
)

// TestMovementsKeepQuorums changes the ring while writes reach only some of their replicas, with hints and read repair
// off. Breaking any rule of docs/design/movement.md then loses writes.
func TestMovementsKeepQuorums(t *testing.T) {
	testenv.NeedLong(t)
	eachSeed(t, testenv.SeedList(1), func(t *testing.T, seed uint64) {
		layout := Layout{Nodes: 4, Racks: 1 + 2*int(seed%2),
			Settings: map[string]string{"hinted_handoff_enabled": "false"}}
		inCluster(t, seed, layout, func(r *testCluster) { r.changeWithoutRepair() })
	})
}

func (r *testCluster) changeWithoutRepair() {
	r.do("operator", func(a *Actor) error {
		return a.Exec(context.Background(), r.nodes[0], "ALTER TABLE ks.r WITH read_repair = 'NONE'")
	})
	r.regs.Unrepaired = true
	r.load.Writes = []helenus.Consistency{helenus.Quorum, helenus.LocalQuorum}
	r.load.Reads = r.load.Writes
	r.load.Pause = 30 * time.Millisecond
	r.load.Key = newKeys()
	var over atomic.Bool
	until := r.Elapsed() + 20*time.Second
	r.clients(6, until)
	r.loseWrites(&over)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	rnd := r.Rand()
	for r.Elapsed() < until && !r.t.Failed() {
		r.RunFor(time.Duration(rnd.Int64N(int64(time.Second))))
		leaves := r.change(ctx, rnd)
		if rnd.IntN(4) == 0 {
			r.abortAfter(ctx, rnd, time.Duration(rnd.Int64N(int64(6*time.Second))))
		}
		r.RunUntil(5*time.Second, func() bool { return !r.nothingMoves() })
		r.RunUntil(30*time.Second, r.nothingMoves)
		if leaves != nil && leaves.HostID() == (helenus.HostID{}) {
			r.removed(leaves)
		}
		r.resumeAborted()
	}
	over.Store(true)
	r.Heal(r.nodes)
	r.RunUntil(time.Minute, r.nothingMoves)
	r.RunFor(5 * time.Second) // until a node has learned that its join was aborted
	r.resumeAborted()
	r.awaitStable(2 * time.Minute)
	if !r.t.Failed() {
		r.allAtQuorums()
	}
	r.t.Logf("seed %d: %+v, %d nodes, %d events", r.seed, r.regs.Counts(), len(r.nodes), r.Events)
}

// newKeys sends most writes to a new key, so that later writes cannot hide a lost one, and sends reads to recent keys.
func newKeys() func(a *Actor, write bool) string {
	last := 0
	return func(a *Actor, write bool) string {
		if write && a.Rand.IntN(4) > 0 {
			last++
			return fmt.Sprint("k", last)
		}
		return fmt.Sprint("k", max(1, last-a.Rand.IntN(40)))
	}
}

func (r *testCluster) abortAfter(ctx context.Context, rnd *rand.Rand, after time.Duration) {
	r.At(after, "the operator aborts", func() {
		if n := r.nodes[rnd.IntN(len(r.nodes))]; n.Up() {
			go func() { _ = n.Agent().Mover().Abort(ctx) }()
		}
	})
}

// loseWrites repeatedly cuts random links for a moment and drops the data in flight. It also delays all traffic to one
// node, preferably one that is streaming, so that it routes requests by stale metadata and the phase lasts longer.
func (r *testCluster) loseWrites(over *atomic.Bool) {
	rnd, nodes := r.Rand(), r.nodes
	var cut [][2]*Host
	for _, from := range nodes {
		if rnd.IntN(2) == 0 {
			continue
		}
		for _, to := range nodes {
			if from != to && rnd.IntN(5) < 2 {
				cut = append(cut, [2]*Host{from.host, to.host})
			}
		}
	}
	late := r.copying(rnd)
	if late == nil && rnd.IntN(2) == 0 {
		late = nodes[rnd.IntN(len(nodes))]
	}
	for _, c := range cut {
		r.net.Cut(c[0], c[1], true)
	}
	for _, n := range nodes {
		if late != nil && n != late {
			r.net.SetLink(n.host, late.host, &Link{Delay: 300 * time.Millisecond, Jitter: 700 * time.Millisecond})
		}
	}
	r.At(time.Duration(300+rnd.IntN(1700))*time.Millisecond, "the network is well again", func() {
		for _, c := range cut {
			r.net.lose(c[0], c[1])
			r.net.Cut(c[0], c[1], false)
		}
		for _, n := range nodes {
			if late != nil && n != late {
				r.net.SetLink(n.host, late.host, nil)
			}
		}
		if !over.Load() {
			r.At(time.Duration(rnd.IntN(600))*time.Millisecond, "the network gets worse", func() {
				if !over.Load() {
					r.loseWrites(over)
				}
			})
		}
	})
}

// copying returns a node that is streaming now, or nil if there is none. It randomly skips some.
func (r *testCluster) copying(rnd *rand.Rand) *Node {
	for _, n := range r.nodes {
		s := n.State()
		if s != nil && s.Movement != nil && slices.Contains(s.Movement.Waits, n.HostID()) && rnd.IntN(4) > 0 {
			return n
		}
	}
	return nil
}

// lose resets the connections between two hosts immediately and drops the data in flight.
func (n *Network) lose(a, b *Host) {
	for _, p := range n.open() {
		if p.hosts == [2]*Host{a, b} || p.hosts == [2]*Host{b, a} {
			p.ends[0].fail(syscall.ECONNRESET)
			p.ends[1].fail(syscall.ECONNRESET)
		}
	}
}

// allAtQuorums checks on the nodes' disks that every acknowledged write is on a quorum of its current replicas.
func (r *testCluster) allAtQuorums() {
	var copies []Copy
	r.do("reader", func(*Actor) error {
		for _, n := range r.nodes {
			c, err := r.Replica(n, r.load.Table, r.regs.Keys())
			if err != nil {
				return err
			}
			copies = append(copies, c)
		}
		return nil
	})
	for _, key := range r.regs.Keys() {
		g := r.regs.keys[key]
		number := r.regs.guaranteed(g.acked, Level{helenus.All, "dc1"}).number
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
			if n, _ := strconv.ParseInt(held, 10, 64); n >= number || (n == 0 && g.deletedSince(number)) {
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

// deletedSince reports whether a delete at or after number was sent, which explains an empty replica.
func (g *register) deletedSince(number int64) bool {
	for n, w := range g.tried {
		if w.Delete && n >= number {
			return true
		}
	}
	return false
}
