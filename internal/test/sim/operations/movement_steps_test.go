package operations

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
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// TestMovementSteps requests up to three topology or replication changes concurrently, and may inject a fault at every
// step of every movement. No acknowledged write may be lost, no deleted row may return, lightweight transactions must
// be linearizable, and all changes must complete.
func TestMovementSteps(t *testing.T) {
	testenv.NeedLong(t)
	sim.EachSeed(t, testenv.SeedList(2), func(t *testing.T, seed uint64) {
		harness.Run(t, seed, sim.Layout{Nodes: 4, Racks: 3}, func(r *harness.Cluster) { changeStepByStep(r) })
	})
}

// intent is a change that an operator wants. try is repeated until done reports that some node's metadata reflects it.
type intent struct {
	name string
	try  func(a *sim.Actor, n *sim.Node) error
	done func(s *meta.State) bool
	gone *sim.Node // the node that leaves the cluster, or nil
}

const (
	intentsWithin = 4 * time.Minute
	faultsFor     = 45 * time.Second
	stepFaultMax  = 8 * time.Second
)

func changeStepByStep(r *harness.Cluster) {
	rnd := r.Rand()
	r.UseQuorums()
	rec := r.NewLWTRecorder()
	r.StartClients(4, r.Elapsed()+faultsFor)
	for i := range 3 {
		r.StartLWTClient(rec, fmt.Sprint("conditional", i+1), slices.Clone(r.Nodes), r.Elapsed()+faultsFor,
			400*time.Millisecond)
	}
	defer r.CheckLinearizable(rec)
	intents := chooseIntents(r, rnd)
	var missing atomic.Int32
	missing.Store(int32(len(intents)))
	for _, w := range intents {
		r.Go("operator who wants: "+w.name, func(a *sim.Actor) {
			a.Pause = 4 * time.Second
			for !fulfilled(r, a, &w) {
				a.Turn()
			}
			r.Note("done: %s", w.name)
			missing.Add(-1)
		})
	}
	faultySteps(r, rnd, r.Elapsed()+faultsFor, "")
	r.RunFor(faultsFor + stepFaultMax)
	r.Heal(r.Nodes)
	if !r.RunUntil(intentsWithin, func() bool { return missing.Load() == 0 }) && !r.T.Failed() {
		for _, n := range r.Nodes {
			r.T.Logf("%s: %s", n.Name(), harness.QuietLog(n.Log()))
		}
		r.Errorf("%d of %d changes did not complete within %v", missing.Load(), len(intents), intentsWithin)
		return
	}
	for _, w := range intents {
		if w.gone != nil {
			r.StopRemoved(w.gone)
		}
	}
	r.AwaitStable(3 * time.Minute)
	if s := r.Nodes[0].State(); s != nil {
		r.Registers.SetReplicas(map[helenus.Datacenter]int{"dc1": s.Placement("ks").Strategy.Factor()})
	}
	r.SettleAndCheck(false)
}

// fulfilled reports whether a change is done, and otherwise requests it.
func fulfilled(r *harness.Cluster, a *sim.Actor, w *intent) bool {
	n := r.Nodes[a.Rand.IntN(len(r.Nodes))]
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

// chooseIntents chooses up to three changes, of different kinds and on different nodes.
func chooseIntents(r *harness.Cluster, rnd *rand.Rand) (out []intent) {
	members := slices.Clone(r.Nodes)
	rnd.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	kinds := []func(*harness.Cluster, *sim.Node) intent{wantsJoin, wantsLeave, wantsMove, wantsReplace, wantsReplicas}
	for i, k := range rnd.Perm(len(kinds))[:1+rnd.IntN(3)] {
		out = append(out, kinds[k](r, members[i]))
	}
	return out
}

func wantsJoin(r *harness.Cluster, _ *sim.Node) intent {
	var joins *sim.Node
	r.At(time.Duration(r.Rand().Int64N(int64(10*time.Second))), "a node joins", func() { joins = r.AddNode() })
	return intent{name: "a node joins", try: nothing,
		done: func(s *meta.State) bool { return joins != nil && owns(s, joins) }}
}

func nothing(*sim.Actor, *sim.Node) error { return nil } // the new node makes the request itself

func owns(s *meta.State, n *sim.Node) bool {
	me := s.Node(n.HostID())
	return me != nil && me.State == placement.Normal
}

func wantsLeave(r *harness.Cluster, n *sim.Node) intent {
	id := n.HostID()
	return intent{name: n.Name() + " leaves", gone: n, try: func(_ *sim.Actor, at *sim.Node) error {
		return within(r, at, func(ctx context.Context) error { return at.Agent().Mover().Leave(ctx, id, false) })
	}, done: func(s *meta.State) bool { return s.Node(id) == nil }}
}

func wantsMove(r *harness.Cluster, n *sim.Node) intent {
	id, to := n.HostID(), token.FromInt64(r.Rand().Int64()-r.Rand().Int64())
	return intent{name: n.Name() + " moves", try: func(_ *sim.Actor, at *sim.Node) error {
		return within(r, at, func(ctx context.Context) error {
			return at.Agent().Mover().Move(ctx, []meta.Relocation{{Host: id, Tokens: []token.Token{to}}})
		})
	}, done: func(s *meta.State) bool { return slices.Contains(s.Node(id).Tokens, to) }}
}

func wantsReplace(r *harness.Cluster, n *sim.Node) intent {
	id := n.HostID()
	r.Lose(n)
	r.At(time.Duration(r.Rand().Int64N(int64(10*time.Second))), "a node replaces "+n.Name(),
		func() { r.Replace(n, false) })
	return intent{name: n.Name() + " is replaced", try: nothing,
		done: func(s *meta.State) bool { return s.Node(id) == nil }}
}

func wantsReplicas(r *harness.Cluster, _ *sim.Node) intent {
	return intent{name: "two replicas", try: func(a *sim.Actor, at *sim.Node) error {
		ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
		defer cancel()
		return a.Exec(ctx, at, harness.AlterReplication(map[helenus.Datacenter]int{"dc1": 2}))
	}, done: func(s *meta.State) bool { return len(s.Altered) == 0 && s.Placement("ks").Strategy.Factor() == 2 }}
}

// within runs an operator's request with a timeout. The movement continues after the timeout.
func within(r *harness.Cluster, n *sim.Node, f func(ctx context.Context) error) error {
	if n.Agent() == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
	defer cancel()
	return f(ctx)
}

// faultySteps injects a fault at each new step of a movement, with probability 2/3, until the given time.
func faultySteps(r *harness.Cluster, rnd *rand.Rand, until time.Duration, before string) {
	r.At(50*time.Millisecond, "steps", func() {
		now := r.Elapsed()
		if now >= until {
			return
		}
		step := before
		for _, n := range r.Nodes {
			if s := n.State(); s != nil {
				step = max(step, stepOf(s))
			}
		}
		if step != before && rnd.IntN(3) > 0 {
			f := sim.ChooseFault(rnd, len(r.Nodes),
				[]sim.Kind{sim.CutOneWay, sim.CutBoth, sim.Isolate, sim.Split, sim.Pause, sim.Kill, sim.Power,
					sim.KillAll, sim.PowerAll, sim.Skew})
			f.At = now + time.Duration(rnd.Int64N(int64(200*time.Millisecond)))
			f.For = 200*time.Millisecond + time.Duration(rnd.Int64N(int64(stepFaultMax)))
			r.Inject(slices.Clone(r.Nodes), []sim.Fault{f})
		}
		faultySteps(r, rnd, until, step)
	})
}

// stepOf describes the current step of the cluster's movement. Later steps sort after earlier ones.
func stepOf(s *meta.State) string {
	if s.Movement == nil {
		return fmt.Sprintf("%08d at rest, %d to clean", s.WritersEpoch, len(s.Leftovers))
	}
	return fmt.Sprintf("%08d %v, %03d have copied", s.Movement.Began, s.Movement.Phase, 999-len(s.Movement.Waits))
}
