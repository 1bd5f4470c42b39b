package sim

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/meta"
	"helenus/internal/pki"
	"helenus/internal/test/testenv"
)

// This file forms a testCluster, runs its workload and checks it. The helpers that several test files use are in the
// other testcluster files. A helper for one feature stays with the tests of that feature.

// testCluster is a simulated cluster with a workload and its checkers.
type testCluster struct {
	*Sim
	t              testing.TB
	nodes          []*Node
	epochs         Epochs
	newest         *meta.State // see noteMembers
	newestEpoch    meta.Epoch  // that of newest, or 0 after forgetEpochs
	repairedUntil  int64       // the latest repair time of any table so far, in Unix seconds
	discardedUntil int64       // the latest of these times that has been discarded
	regs           *Registers
	load           *Workload
	conns          map[*Node]*client.Conn // cached by conn
	authority      *pki.Authority         // the CA of a Managed cluster
}

// inCluster runs test on a newly formed cluster that has the workload table ks.r.
func inCluster(t *testing.T, seed uint64, l Layout, test func(r *testCluster)) {
	cryptotest.SetGlobalRandom(t, seed)
	synctest.Test(t, func(t *testing.T) { clusterIn(t, seed, l, test) })
}

func clusterIn(t testing.TB, seed uint64, l Layout, test func(r *testCluster)) {
	s := New(t, seed)
	nodes, err := s.NewCluster(l)
	if err != nil {
		t.Fatal(err)
	}
	r := &testCluster{Sim: s, t: t, nodes: nodes, conns: map[*Node]*client.Conn{}}
	r.watchEpochs()
	if l.Managed {
		r.initAndJoin(l.Secured)
	}
	if err := s.Form(nodes, 2*time.Minute); err != nil {
		for _, n := range nodes {
			t.Logf("%s: %s", n.name, tail(n.Log()))
		}
		s.Errorf("%v", err)
		return
	}
	replicas := map[helenus.Datacenter]int{}
	replication := "'class': 'NetworkTopologyStrategy'"
	for i := range max(l.Datacenters, 1) {
		dc := helenus.Datacenter(fmt.Sprint("dc", i+1))
		replicas[dc] = min(cmp.Or(l.Replicas, 3), l.Nodes/max(l.Datacenters, 1))
		replication += fmt.Sprintf(", '%s': %d", dc, replicas[dc])
	}
	r.regs = NewRegisters(replicas)
	r.regs.ClockSpread = s.ClockSpread
	r.load = &Workload{Registers: r.regs, Nodes: nodes, Table: "ks.r", Keys: 12, Pause: 200 * time.Millisecond,
		Datacenter: func(n *Node) helenus.Datacenter { return n.options.Datacenter },
		Writes: []helenus.Consistency{helenus.Quorum, helenus.Quorum, helenus.LocalQuorum, helenus.One,
			helenus.All},
		Reads: []helenus.Consistency{helenus.Quorum, helenus.Quorum, helenus.LocalQuorum, helenus.One,
			helenus.All}}
	r.do("operator", func(a *Actor) error {
		return a.Exec(context.Background(), nodes[0], "CREATE KEYSPACE ks WITH replication = {"+replication+"}",
			WorkloadTable("ks.r"))
	})
	if !t.Failed() && !r.RunUntil(10*time.Second, r.agreed) {
		r.Errorf("a schema change did not reach all nodes within 10 s")
	}
	if !t.Failed() && !r.RunUntil(20*time.Second, func() bool {
		return r.agreed() && (len(nodes) < 3 || len(nodes[0].State().Voters) >= 3)
	}) {
		r.Errorf("there are fewer than three voters after 20 s")
	}
	r.RunFor(3 * time.Second) // until all nodes see each other as up
	if !t.Failed() {
		test(r)
	}
	r.checkConserved()
	r.checkPlacement()
	r.checkPlannedTokens()
}

// checkPlannedTokens fails if a node has fallen back to random tokens, which only its log and an uneven ring would show.
func (r *testCluster) checkPlannedTokens() {
	for _, n := range r.nodes {
		if _, rest, found := strings.Cut(n.Log(), "token allocation failed"); found {
			reason, _, _ := strings.Cut(rest, "\n")
			r.Errorf("%s: token allocation failed%s", n.name, reason)
		}
	}
}

// long reports whether tests should run their long variants.
func long() bool { return testenv.Soak() > 0 }

// agreed reports whether all nodes are up and at the same epoch.
func (r *testCluster) agreed() bool {
	for _, n := range r.nodes {
		s, first := n.State(), r.nodes[0].State()
		if s == nil || first == nil || s.Epoch != first.Epoch {
			return false
		}
	}
	return true
}

// do runs an actor to completion and reports its error.
func (r *testCluster) do(name string, script func(a *Actor) error) {
	var done atomic.Bool
	r.Go(fmt.Sprintf("%s at %v", name, r.Elapsed()), func(a *Actor) {
		if err := script(a); err != nil {
			r.Errorf("%s: %v", a.Name, err)
		}
		done.Store(true)
	})
	if !r.RunUntil(10*time.Minute, done.Load) && !r.t.Failed() {
		r.Errorf("%s did not finish", name)
	}
}

// forgetEpochs must follow a rollback of all nodes, because the epochs after their snapshots will be used again.
func (r *testCluster) forgetEpochs() {
	r.epochs = Epochs{}
	r.newestEpoch = 0
}

// watchEpochs compares the metadata of all nodes ten times a second.
func (r *testCluster) watchEpochs() {
	r.At(100*time.Millisecond, "epochs", func() {
		for _, n := range r.nodes {
			if s := n.State(); s != nil {
				if err := r.epochs.Observe(n.name, s); err != nil {
					r.Errorf("%v", err)
				}
				r.noteMembers(s)
			}
		}
		r.watchEpochs()
	})
}

// clients starts workload clients that run until the given elapsed time.
func (r *testCluster) clients(count int, until time.Duration) {
	for i := range count {
		r.Go(fmt.Sprint("client", i+1), r.load.Script(until))
	}
}

// settle heals all faults and checks, a minute later, that all nodes know each other and that metadata and replicas
// have converged. It then stops the nodes and checks for leaks. Set hintsAlone if no coordinator crashed, so that hints
// alone must have made the replicas equal.
func (r *testCluster) settle(hintsAlone bool) {
	if r.t.Failed() {
		return
	}
	r.Heal(r.nodes)
	r.RunFor(convergenceMax)
	if err := r.Settle(r.nodes, time.Second*10); err != nil {
		r.Errorf("a minute after healing: %v", err)
		return
	}
	if !r.agreed() {
		r.Errorf("a minute after healing the nodes are at different epochs")
	}
	r.do("reader", func(a *Actor) error { return r.readAll(a, hintsAlone) })
	r.verifyOwnership("ks")
	r.checkPlacement()
	r.do("operator", func(*Actor) error {
		for _, n := range r.nodes {
			if err := n.Stop(); err != nil {
				return fmt.Errorf("stop of %s: %w", n.name, err)
			}
		}
		return nil
	})
	if err := r.Leaks(); err != nil {
		r.Errorf("%v", err)
	}
	r.t.Logf("seed %d: %+v, longest silence %v, %d events", r.seed, r.regs.Counts(), r.load.Silence(), r.Events)
}

// convergenceMax is how long replicas may differ after the last fault.
const convergenceMax = 60 * time.Second

// readAll reads every register through every node and compares the results. It reads at ALL first, to repair writes
// whose hints were lost with their coordinator. With hintsAlone it reads at ONE first, so the replicas must be equal
// without read repair.
func (r *testCluster) readAll(a *Actor, hintsAlone bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	levels := []helenus.Consistency{helenus.All, helenus.Quorum, helenus.One}
	if hintsAlone {
		levels = []helenus.Consistency{helenus.One, helenus.Quorum, helenus.One}
	}
	for _, l := range levels {
		var copies []Copy
		for _, n := range r.nodes {
			c, err := r.readNode(ctx, a, n, l)
			if err != nil {
				return err
			}
			copies = append(copies, c)
		}
		if err := Convergence(copies, nil); err != nil {
			return fmt.Errorf("read at %s: %w", l, err)
		}
	}
	return nil
}

// readNode reads and checks every register with n as the coordinator.
func (r *testCluster) readNode(ctx context.Context, a *Actor, n *Node, l helenus.Consistency) (Copy, error) {
	out := Copy{Node: n.name, Partitions: map[string]string{}}
	c, err := a.Connect(ctx, n)
	if err != nil {
		return out, err
	}
	defer c.Close()
	for _, key := range r.regs.Keys() {
		read := r.regs.Read(key, Level{l, n.options.Datacenter})
		number, err := r.load.readRegister(ctx, c, key, l)
		if err == nil {
			err = read.Ended(number)
		}
		if err != nil {
			return out, fmt.Errorf("%s: %w", n.name, err)
		}
		out.Partitions[key] = shown(number)
	}
	return out, nil
}

func (r *testCluster) wantError(what string, err error, words string) {
	if err == nil || !strings.Contains(err.Error(), words) {
		r.Errorf("%s: got %v, want %q", what, err, words)
	}
}
