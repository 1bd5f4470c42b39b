package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/meta"
	placement "helenus/internal/ring"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// TestMovementSteps requests up to three topology or replication changes concurrently, and may inject a fault at every
// step of every movement. No acknowledged write may be lost, no deleted row may return, lightweight transactions must
// be linearizable, and all changes must complete.
func TestMovementSteps(t *testing.T) {
	testenv.NeedLong(t)
	eachSeed(t, testenv.SeedList(2), func(t *testing.T, seed uint64) {
		inCluster(t, seed, Layout{Nodes: 4, Racks: 3}, func(r *testCluster) { r.changeStepByStep() })
	})
}

// intent is a change that an operator wants. try is repeated until done reports that some node's metadata reflects it.
type intent struct {
	name string
	try  func(a *Actor, n *Node) error
	done func(s *meta.State) bool
	gone *Node // the node that leaves the cluster, or nil
}

const (
	intentsWithin = 4 * time.Minute
	faultsFor     = 45 * time.Second
	stepFaultMax  = 8 * time.Second
)

func (r *testCluster) changeStepByStep() {
	rnd := r.Rand()
	r.quorums()
	rec := r.partitions()
	r.clients(4, r.Elapsed()+faultsFor)
	for i := range 3 {
		r.lwtClient(rec, fmt.Sprint("conditional", i+1), slices.Clone(r.nodes), r.Elapsed()+faultsFor,
			400*time.Millisecond)
	}
	defer r.checkLinearizable(rec)
	intents := r.intents(rnd)
	var missing atomic.Int32
	missing.Store(int32(len(intents)))
	for _, w := range intents {
		r.Go("operator who wants: "+w.name, func(a *Actor) {
			a.Pause = 4 * time.Second
			for !r.fulfilled(a, &w) {
				a.Turn()
			}
			r.Note("done: %s", w.name)
			missing.Add(-1)
		})
	}
	r.faultySteps(rnd, r.Elapsed()+faultsFor, "")
	r.RunFor(faultsFor + stepFaultMax)
	r.Heal(r.nodes)
	if !r.RunUntil(intentsWithin, func() bool { return missing.Load() == 0 }) && !r.t.Failed() {
		for _, n := range r.nodes {
			r.t.Logf("%s: %s", n.name, quiet(n.Log()))
		}
		r.Errorf("%d of %d changes did not complete within %v", missing.Load(), len(intents), intentsWithin)
		return
	}
	for _, w := range intents {
		if w.gone != nil {
			r.removed(w.gone)
		}
	}
	r.awaitStable(3 * time.Minute)
	if s := r.nodes[0].State(); s != nil {
		r.regs.replicas = map[helenus.Datacenter]int{"dc1": s.Placement("ks").Strategy.Factor()}
	}
	r.settle(false)
}

// fulfilled reports whether a change is done, and otherwise requests it.
func (r *testCluster) fulfilled(a *Actor, w *intent) bool {
	n := r.nodes[a.Rand.IntN(len(r.nodes))]
	s := n.State()
	if s == nil || n.HostID() == (helenus.HostID{}) { // down, or not a member yet
		return false
	}
	if s.Movement != nil {
		return false
	}
	if w.done(s) {
		return true
	}
	if err := w.try(a, n); err != nil {
		r.Note("%s: %v", w.name, err)
	}
	return false
}

// intents chooses up to three changes, of different kinds and on different nodes.
func (r *testCluster) intents(rnd *rand.Rand) (out []intent) {
	members := slices.Clone(r.nodes)
	rnd.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	kinds := []func(n *Node) intent{r.wantsJoin, r.wantsLeave, r.wantsMove, r.wantsReplace, r.wantsReplicas}
	for i, k := range rnd.Perm(len(kinds))[:1+rnd.IntN(3)] {
		out = append(out, kinds[k](members[i]))
	}
	return out
}

func (r *testCluster) wantsJoin(*Node) intent {
	var joins *Node
	r.At(time.Duration(r.Rand().Int64N(int64(10*time.Second))), "a node joins", func() { joins = r.add() })
	return intent{name: "a node joins", try: nothing,
		done: func(s *meta.State) bool { return joins != nil && owns(s, joins) }}
}

func nothing(*Actor, *Node) error { return nil } // the new node makes the request itself

func owns(s *meta.State, n *Node) bool {
	me := s.Node(n.HostID())
	return me != nil && me.State == placement.Normal
}

func (r *testCluster) wantsLeave(n *Node) intent {
	id := n.HostID()
	return intent{name: n.name + " leaves", gone: n, try: func(_ *Actor, at *Node) error {
		return r.within(at, func(ctx context.Context) error { return at.Agent().Mover().Leave(ctx, id, false) })
	}, done: func(s *meta.State) bool { return s.Node(id) == nil }}
}

func (r *testCluster) wantsMove(n *Node) intent {
	id, to := n.HostID(), token.FromInt64(r.Rand().Int64()-r.Rand().Int64())
	return intent{name: n.name + " moves", try: func(_ *Actor, at *Node) error {
		return r.within(at, func(ctx context.Context) error {
			return at.Agent().Mover().Move(ctx, []meta.Relocation{{Host: id, Tokens: []token.Token{to}}})
		})
	}, done: func(s *meta.State) bool { return slices.Contains(s.Node(id).Tokens, to) }}
}

func (r *testCluster) wantsReplace(n *Node) intent {
	id := n.HostID()
	r.lose(n)
	r.At(time.Duration(r.Rand().Int64N(int64(10*time.Second))), "a node replaces "+n.name,
		func() { r.replace(n, false) })
	return intent{name: n.name + " is replaced", try: nothing,
		done: func(s *meta.State) bool { return s.Node(id) == nil }}
}

func (r *testCluster) wantsReplicas(*Node) intent {
	return intent{name: "two replicas", try: func(a *Actor, at *Node) error {
		ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
		defer cancel()
		return a.Exec(ctx, at, alterTo(map[helenus.Datacenter]int{"dc1": 2}))
	}, done: func(s *meta.State) bool { return len(s.Altered) == 0 && s.Placement("ks").Strategy.Factor() == 2 }}
}

// within runs an operator's request with a timeout. The movement continues after the timeout.
func (r *testCluster) within(n *Node, f func(ctx context.Context) error) error {
	if n.Agent() == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
	defer cancel()
	return f(ctx)
}

// faultySteps injects a fault at each new step of a movement, with probability 2/3, until the given time.
func (r *testCluster) faultySteps(rnd *rand.Rand, until time.Duration, before string) {
	r.At(50*time.Millisecond, "steps", func() {
		now := r.Elapsed()
		if now >= until {
			return
		}
		step := before
		for _, n := range r.nodes {
			if s := n.State(); s != nil {
				step = max(step, stepOf(s))
			}
		}
		if step != before && rnd.IntN(3) > 0 {
			f := choose(rnd, len(r.nodes),
				[]Kind{CutOneWay, CutBoth, Isolate, Split, Pause, Kill, Power, KillAll, PowerAll, Skew})
			f.At = now + time.Duration(rnd.Int64N(int64(200*time.Millisecond)))
			f.For = 200*time.Millisecond + time.Duration(rnd.Int64N(int64(stepFaultMax)))
			r.Inject(slices.Clone(r.nodes), []Fault{f})
		}
		r.faultySteps(rnd, until, step)
	})
}

// stepOf describes the current step of the cluster's movement. Later steps sort after earlier ones.
func stepOf(s *meta.State) string {
	if s.Movement == nil {
		return fmt.Sprintf("%08d at rest, %d to clean", s.WritersEpoch, len(s.Leftovers))
	}
	return fmt.Sprintf("%08d %v, %03d have copied", s.Movement.Began, s.Movement.Phase, 999-len(s.Movement.Waits))
}
