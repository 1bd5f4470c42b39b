package harness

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
	"helenus/internal/test/sim"
	"helenus/internal/test/testenv"
)

// Cluster is a simulated cluster with a workload and its checkers.
type Cluster struct {
	*sim.Sim
	T     testing.TB
	Nodes []*sim.Node // the members that the test expects to exist; Sim.AllNodes also has the former ones

	Epochs    sim.Epochs                 // checks the metadata of all nodes; see WatchEpochs
	Registers *sim.Registers             // checks what the clients of the workload read
	Workload  *sim.Workload              // on the table ks.r; see StartClients
	Conns     map[*sim.Node]*client.Conn // cached by Conn
	Authority *pki.Authority             // the CA of a Managed cluster
	Newest    *meta.State                // the newest metadata that any node has had

	newestEpoch    meta.Epoch // that of Newest, or 0 after ForgetEpochs
	repairedUntil  int64      // the latest repair time of any table so far, in Unix seconds
	discardedUntil int64      // the latest of these times that has been discarded
}

// Run runs test on a newly formed cluster that has the workload table ks.r.
func Run(t *testing.T, seed uint64, l sim.Layout, test func(r *Cluster)) {
	cryptotest.SetGlobalRandom(t, seed)
	synctest.Test(t, func(t *testing.T) { RunInBubble(t, seed, l, test) })
}

// RunInBubble is like Run for a caller that is already in a synctest bubble, such as a test that needs a second
// cluster.
func RunInBubble(t testing.TB, seed uint64, l sim.Layout, test func(r *Cluster)) {
	s := sim.New(t, seed)
	nodes, err := s.NewCluster(l)
	if err != nil {
		t.Fatal(err)
	}
	r := &Cluster{Sim: s, T: t, Nodes: nodes, Conns: map[*sim.Node]*client.Conn{}}
	r.WatchEpochs()
	if l.Managed {
		r.initAndJoin(l.Secured)
	}
	if err := s.Form(nodes, 2*time.Minute); err != nil {
		for _, n := range nodes {
			t.Logf("%s: %s", n.Name(), sim.Tail(n.Log()))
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
	r.Registers = sim.NewRegisters(replicas)
	r.Registers.ClockSpread = s.ClockSpread
	r.Workload = &sim.Workload{Registers: r.Registers, Nodes: nodes, Table: "ks.r", Keys: 12,
		Pause:      200 * time.Millisecond,
		Datacenter: func(n *sim.Node) helenus.Datacenter { return n.Options.Datacenter },
		Writes: []helenus.Consistency{helenus.Quorum, helenus.Quorum, helenus.LocalQuorum, helenus.One,
			helenus.All},
		Reads: []helenus.Consistency{helenus.Quorum, helenus.Quorum, helenus.LocalQuorum, helenus.One,
			helenus.All}}
	r.Do("operator", func(a *sim.Actor) error {
		return a.Exec(context.Background(), nodes[0], "CREATE KEYSPACE ks WITH replication = {"+replication+"}",
			sim.WorkloadTable("ks.r"))
	})
	if !t.Failed() && !r.RunUntil(10*time.Second, r.Agreed) {
		r.Errorf("a schema change did not reach all nodes within 10 s")
	}
	if !t.Failed() && !r.RunUntil(20*time.Second, func() bool {
		return r.Agreed() && (len(nodes) < 3 || len(nodes[0].State().Voters) >= 3)
	}) {
		r.Errorf("there are fewer than three voters after 20 s")
	}
	r.RunFor(3 * time.Second) // until all nodes see each other as up
	if !t.Failed() {
		test(r)
	}
	r.CheckConserved()
	r.CheckPlacement()
	r.checkPlannedTokens()
}

// checkPlannedTokens fails if a node has fallen back to random tokens, which only its log and an uneven ring would
// show.
func (r *Cluster) checkPlannedTokens() {
	for _, n := range r.Nodes {
		if _, rest, found := strings.Cut(n.Log(), "token allocation failed"); found {
			reason, _, _ := strings.Cut(rest, "\n")
			r.Errorf("%s: token allocation failed%s", n.Name(), reason)
		}
	}
}

// IsLong reports whether tests should run their long variants.
func IsLong() bool { return testenv.Soak() > 0 }

// Agreed reports whether all nodes are up and at the same epoch.
func (r *Cluster) Agreed() bool {
	for _, n := range r.Nodes {
		s, first := n.State(), r.Nodes[0].State()
		if s == nil || first == nil || s.Epoch != first.Epoch {
			return false
		}
	}
	return true
}

// Do runs an actor to completion and reports its error.
func (r *Cluster) Do(name string, script func(a *sim.Actor) error) {
	var done atomic.Bool
	r.Go(fmt.Sprintf("%s at %v", name, r.Elapsed()), func(a *sim.Actor) {
		if err := script(a); err != nil {
			r.Errorf("%s: %v", a.Name, err)
		}
		done.Store(true)
	})
	if !r.RunUntil(10*time.Minute, done.Load) && !r.T.Failed() {
		r.Errorf("%s did not finish", name)
	}
}

// ForgetEpochs must follow a rollback of all nodes, because the epochs after their snapshots will be used again.
func (r *Cluster) ForgetEpochs() {
	r.Epochs = sim.Epochs{}
	r.newestEpoch = 0
}

// WatchEpochs compares the metadata of all nodes ten times a second.
func (r *Cluster) WatchEpochs() {
	r.At(100*time.Millisecond, "epochs", func() {
		for _, n := range r.Nodes {
			if s := n.State(); s != nil {
				if err := r.Epochs.Observe(n.Name(), s); err != nil {
					r.Errorf("%v", err)
				}
				r.noteMembers(s)
			}
		}
		r.WatchEpochs()
	})
}

// StartClients starts workload clients that run until the given elapsed time.
func (r *Cluster) StartClients(count int, until time.Duration) {
	for i := range count {
		r.Go(fmt.Sprint("client", i+1), r.Workload.Script(until))
	}
}

// SettleAndCheck heals all faults and checks, a minute later, that all nodes know each other and that metadata and
// replicas have converged. It then stops the nodes and checks for leaks. Set hintsAlone if no coordinator crashed, so
// that hints alone must have made the replicas equal.
func (r *Cluster) SettleAndCheck(hintsAlone bool) {
	if r.T.Failed() {
		return
	}
	r.Heal(r.Nodes)
	r.RunFor(ConvergenceMax)
	if err := r.Settle(r.Nodes, time.Second*10); err != nil {
		r.Errorf("a minute after healing: %v", err)
		return
	}
	if !r.Agreed() {
		r.Errorf("a minute after healing the nodes are at different epochs")
	}
	r.Do("reader", func(a *sim.Actor) error { return r.readAll(a, hintsAlone) })
	r.VerifyOwnership("ks")
	r.CheckPlacement()
	r.Do("operator", func(*sim.Actor) error {
		for _, n := range r.Nodes {
			if err := n.Stop(); err != nil {
				return fmt.Errorf("stop of %s: %w", n.Name(), err)
			}
		}
		return nil
	})
	if err := r.Leaks(); err != nil {
		r.Errorf("%v", err)
	}
	r.T.Logf("seed %d: %+v, longest silence %v, %d events", r.Seed(), r.Registers.Counts(), r.Workload.Silence(),
		r.Events)
}

// ConvergenceMax is how long replicas may differ after the last fault.
const ConvergenceMax = 60 * time.Second

// readAll reads every register through every node and compares the results. It reads at ALL first, to repair writes
// whose hints were lost with their coordinator. With hintsAlone it reads at ONE first, so the replicas must be equal
// without read repair.
func (r *Cluster) readAll(a *sim.Actor, hintsAlone bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	levels := []helenus.Consistency{helenus.All, helenus.Quorum, helenus.One}
	if hintsAlone {
		levels = []helenus.Consistency{helenus.One, helenus.Quorum, helenus.One}
	}
	for _, l := range levels {
		var copies []sim.Copy
		for _, n := range r.Nodes {
			c, err := r.readNode(ctx, a, n, l)
			if err != nil {
				return err
			}
			copies = append(copies, c)
		}
		if err := sim.Convergence(copies, nil); err != nil {
			return fmt.Errorf("read at %s: %w", l, err)
		}
	}
	return nil
}

// readNode reads and checks every register with n as the coordinator.
func (r *Cluster) readNode(ctx context.Context, a *sim.Actor, n *sim.Node, l helenus.Consistency) (sim.Copy, error) {
	out := sim.Copy{Node: n.Name(), Partitions: map[string]string{}}
	c, err := a.Connect(ctx, n)
	if err != nil {
		return out, err
	}
	defer func() { _ = c.Close() }() // no request is in flight
	for _, key := range r.Registers.Keys() {
		read := r.Registers.Read(key, sim.Level{Consistency: l, Datacenter: n.Options.Datacenter})
		number, err := r.Workload.ReadRegister(ctx, c, key, l)
		if err == nil {
			err = read.Ended(number)
		}
		if err != nil {
			return out, fmt.Errorf("%s: %w", n.Name(), err)
		}
		out.Partitions[key] = sim.FormatRegister(number)
	}
	return out, nil
}

// WantError checks that err contains words. what names the operation in the failure.
func (r *Cluster) WantError(what string, err error, words string) {
	if err == nil || !strings.Contains(err.Error(), words) {
		r.Errorf("%s: got %v, want %q", what, err, words)
	}
}
