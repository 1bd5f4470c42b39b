package sim

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/meta"
	"helenus/internal/pki"
	"helenus/internal/test/cputime"
	"helenus/internal/test/testenv"
)

// testCluster is a simulated cluster with a workload and its checkers.
type testCluster struct {
	*Sim
	t             testing.TB
	nodes         []*Node
	epochs        Epochs
	newest        *meta.State // see noteMembers
	repairedUntil int64       // the latest repair time of any table so far, in Unix seconds
	regs          *Registers
	load          *Workload
	conns         map[*Node]*client.Conn // cached by conn
	authority     *pki.Authority         // the CA of a Managed cluster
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
		r.initAndJoin()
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
}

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

// TestThreeNodes checks that a cluster forms, propagates a schema change, keeps serving while one node is partitioned
// or down, and that the node catches up afterwards.
func TestThreeNodes(t *testing.T) {
	for _, seed := range testenv.SeedList(1) {
		inCluster(t, seed, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
			r.do("operator", func(a *Actor) error {
				for _, n := range r.nodes {
					if err := a.Exec(context.Background(), n, "SELECT * FROM ks.r"); err != nil {
						return fmt.Errorf("%s: %w", n.name, err)
					}
				}
				return nil
			})
			r.clients(3, r.Elapsed()+70*time.Second)
			now := r.Elapsed()
			r.Inject(r.nodes, []Fault{
				{At: now + 10*time.Second, For: 20 * time.Second, Kind: Isolate, A: 2},
				{At: now + 40*time.Second, For: 20 * time.Second, Kind: Kill, A: 1},
			})
			r.RunFor(75 * time.Second)
			r.settle(false)
		})
	}
}

// TestClusterIsDeterministic checks that a cluster under faults produces the same trace for the same seed.
func TestClusterIsDeterministic(t *testing.T) {
	needDeterminism(t)
	run := func(seed uint64) (trace string) {
		inCluster(t, seed, fiveNodes, func(r *testCluster) {
			now := r.Elapsed()
			r.clients(3, now+20*time.Second)
			r.Inject(r.nodes, PlanFaults(r.Rand(), len(r.nodes), now, now+20*time.Second))
			r.RunFor(25 * time.Second)
			trace = r.Trace()
		})
		return trace
	}
	for _, seed := range testenv.SeedList(4) {
		if a, b := run(seed), run(seed); a != b {
			t.Fatalf("seed %d: %s", seed, difference(a, b))
		}
	}
}

// TestFaultyCluster injects all kinds of faults for a minute, or for ten minutes per seed with HELENUS_SOAK.
func TestFaultyCluster(t *testing.T) {
	few, d := uint64(2), time.Minute
	if hours := testenv.Soak(); hours > 0 {
		few, d = 6*hours, 10*time.Minute
	}
	eachSeed(t, testenv.SeedList(few), func(t *testing.T, seed uint64) {
		layout := []Layout{fiveNodes, {Nodes: 5, Racks: 3, Replicas: 1}, {Nodes: 8, Datacenters: 2, Racks: 3},
			{Nodes: 3, Racks: 3}}[seed%4]
		layout.Managed = seed%3 == 2
		inCluster(t, seed, layout, func(r *testCluster) {
			now := r.Elapsed()
			r.clients(4, now+d)
			r.Inject(r.nodes, PlanFaults(r.Rand(), len(r.nodes), now, now+d))
			r.RunFor(d + 20*time.Second)
			r.settle(false)
		})
	})
}

// TestHintsAlone checks that hints deliver every missed write as long as no coordinator crashes.
func TestHintsAlone(t *testing.T) {
	testenv.NeedLong(t)
	eachSeed(t, testenv.SeedList(2), func(t *testing.T, seed uint64) {
		inCluster(t, seed, fiveNodes, func(r *testCluster) {
			now := r.Elapsed()
			r.clients(4, now+time.Minute)
			r.Inject(r.nodes, PlanFaults(r.Rand(), len(r.nodes), now, now+time.Minute, CutOneWay, CutBoth, Isolate,
				Split, Slow, Lossy, Narrow, Break, Pause, Skew, SlowDisk))
			r.RunFor(80 * time.Second)
			r.settle(true)
		})
	})
}

// recorder is a testing.TB that records failures instead of reporting them.
type recorder struct {
	testing.TB
	mu   sync.Mutex
	said string // guarded by mu
}

func (r *recorder) Errorf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.said += fmt.Sprintf(format, args...) + "\n"
}

func (r *recorder) Failed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.said != ""
}

// TestClustersWithBugs checks that the checkers detect violations in real clusters. The bugs are settings and clients
// that guarantee less than the checkers assume.
func TestClustersWithBugs(t *testing.T) {
	testenv.NeedLong(t)
	network := []Kind{CutOneWay, CutBoth, Isolate, Split, Pause}
	for _, b := range []struct {
		name     string
		settings map[string]string
		plant    func(r *testCluster)
		want     string
	}{
		{"no hints", map[string]string{"hinted_handoff_enabled": "false"}, func(*testCluster) {}, "differ"},
		{"no read repair", nil, func(r *testCluster) {
			r.do("operator", func(a *Actor) error {
				return a.Exec(context.Background(), r.nodes[0], "ALTER TABLE ks.r WITH read_repair = 'NONE'")
			})
		}, "had been read"},
		{"writes at ONE that count as QUORUM", nil, func(r *testCluster) { r.load.actualWriteLevel = helenus.One },
			"had been acknowledged"},
	} {
		t.Run(b.name, func(t *testing.T) {
			said := ""
			for seed := uint64(0); seed < 20 && !strings.Contains(said, b.want); seed++ {
				cryptotest.SetGlobalRandom(t, seed)
				synctest.Test(t, func(t *testing.T) {
					rec := &recorder{TB: t}
					clusterIn(rec, seed, Layout{Nodes: 3, Racks: 3, Settings: b.settings}, func(r *testCluster) {
						b.plant(r)
						r.load.Keys = 3
						now := r.Elapsed()
						r.clients(4, now+time.Minute)
						r.Inject(r.nodes, PlanFaults(r.Rand(), 3, now, now+time.Minute, network...))
						r.RunFor(80 * time.Second)
						r.settle(true)
					})
					said += rec.said
				})
			}
			if !strings.Contains(said, b.want) {
				t.Errorf("the bug was not detected; failures: %q", said)
			}
		})
	}
}

// TestFiftyAgents measures how long it takes to simulate ten minutes of fifty nodes with clients and faults.
func TestFiftyAgents(t *testing.T) {
	testenv.NeedSoak(t)
	began, cpu := time.Now(), cputime.Process(t)
	inCluster(t, 1, Layout{Nodes: 50, Racks: 3}, func(r *testCluster) {
		t.Logf("formed after %v, %v of CPU", r.Elapsed(), cputime.Process(t)-cpu)
		now := r.Elapsed()
		end := 10 * time.Minute
		r.clients(4, now+end)
		r.Inject(r.nodes, PlanFaults(r.Rand(), len(r.nodes), now, now+end))
		r.RunFor(end)
		t.Logf("%d events, %+v", r.Events, r.regs.Counts())
	})
	t.Logf("%v, %v of CPU", time.Since(began).Round(time.Second), (cputime.Process(t) - cpu).Round(time.Second))
}
