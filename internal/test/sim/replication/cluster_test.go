package replication

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/test/cputime"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestThreeNodes checks that a cluster forms, propagates a schema change, keeps serving while one node is partitioned
// or down, and that the node catches up afterwards.
func TestThreeNodes(t *testing.T) {
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
			r.Do("operator", func(a *sim.Actor) error {
				for _, n := range r.Nodes {
					if err := a.Exec(context.Background(), n, "SELECT * FROM ks.r"); err != nil {
						return fmt.Errorf("%s: %w", n.Name(), err)
					}
				}
				return nil
			})
			r.StartClients(3, r.Elapsed()+70*time.Second)
			now := r.Elapsed()
			r.Inject(r.Nodes, []sim.Fault{
				{At: now + 10*time.Second, For: 20 * time.Second, Kind: sim.Isolate, A: 2},
				{At: now + 40*time.Second, For: 20 * time.Second, Kind: sim.Kill, A: 1},
			})
			r.RunFor(75 * time.Second)
			r.SettleAndCheck(false)
		})
	}
}

// TestClusterIsDeterministic checks that a cluster under faults produces the same trace for the same seed.
func TestClusterIsDeterministic(t *testing.T) {
	sim.NeedDeterminism(t)
	run := func(seed uint64) (trace string) {
		harness.Run(t, seed, harness.FiveNodes, func(r *harness.Cluster) {
			now := r.Elapsed()
			r.StartClients(3, now+20*time.Second)
			r.Inject(r.Nodes, sim.PlanFaults(r.Rand(), len(r.Nodes), now, now+20*time.Second))
			r.RunFor(25 * time.Second)
			trace = r.Trace()
		})
		return trace
	}
	for _, seed := range testenv.SeedList(4) {
		if a, b := run(seed), run(seed); a != b {
			t.Fatalf("seed %d: %s", seed, sim.TraceDifference(a, b))
		}
	}
}

// TestFaultyCluster injects all kinds of faults for a minute, or for ten minutes per seed with HELENUS_SOAK.
func TestFaultyCluster(t *testing.T) {
	few, d := uint64(2), time.Minute
	if hours := testenv.Soak(); hours > 0 {
		few, d = 6*hours, 10*time.Minute
	}
	sim.EachSeed(t, testenv.SeedList(few), func(t *testing.T, seed uint64) {
		layout := []sim.Layout{harness.FiveNodes, {Nodes: 5, Racks: 3, Replicas: 1},
			{Nodes: 8, Datacenters: 2, Racks: 3},
			{Nodes: 3, Racks: 3}}[seed%4]
		layout.Managed = seed%3 == 2
		harness.Run(t, seed, layout, func(r *harness.Cluster) {
			now := r.Elapsed()
			r.StartClients(4, now+d)
			r.Inject(r.Nodes, sim.PlanFaults(r.Rand(), len(r.Nodes), now, now+d))
			r.RunFor(d + 20*time.Second)
			r.SettleAndCheck(false)
		})
	})
}

// TestHintsAlone checks that hints deliver every missed write as long as no coordinator crashes.
func TestHintsAlone(t *testing.T) {
	testenv.NeedLong(t)
	sim.EachSeed(t, testenv.SeedList(2), func(t *testing.T, seed uint64) {
		harness.Run(t, seed, harness.FiveNodes, func(r *harness.Cluster) {
			now := r.Elapsed()
			r.StartClients(4, now+time.Minute)
			r.Inject(r.Nodes, sim.PlanFaults(r.Rand(), len(r.Nodes), now, now+time.Minute, sim.CutOneWay, sim.CutBoth,
				sim.Isolate,
				sim.Split, sim.Slow, sim.Lossy, sim.Narrow, sim.Break, sim.Pause, sim.Skew, sim.SlowDisk))
			r.RunFor(80 * time.Second)
			r.SettleAndCheck(true)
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
	network := []sim.Kind{sim.CutOneWay, sim.CutBoth, sim.Isolate, sim.Split, sim.Pause}
	for _, b := range []struct {
		name     string
		settings map[string]string
		plant    func(r *harness.Cluster)
		want     string
	}{
		{"no hints", map[string]string{"hinted_handoff_enabled": "false"}, func(*harness.Cluster) {}, "differ"},
		{"no read repair", nil, func(r *harness.Cluster) {
			r.Do("operator", func(a *sim.Actor) error {
				return a.Exec(context.Background(), r.Nodes[0], "ALTER TABLE ks.r WITH read_repair = 'NONE'")
			})
		}, "had been read"},
		{"writes at ONE that count as QUORUM", nil, func(r *harness.Cluster) {
			r.Workload.ActualWriteLevel = helenus.One
		},
			"had been acknowledged"},
	} {
		t.Run(b.name, func(t *testing.T) {
			said := ""
			for seed := uint64(0); seed < 20 && !strings.Contains(said, b.want); seed++ {
				cryptotest.SetGlobalRandom(t, seed)
				synctest.Test(t, func(t *testing.T) {
					rec := &recorder{TB: t}
					harness.RunInBubble(rec, seed, sim.Layout{Nodes: 3, Racks: 3, Settings: b.settings},
						func(r *harness.Cluster) {
							b.plant(r)
							r.Workload.Keys = 3
							now := r.Elapsed()
							r.StartClients(4, now+time.Minute)
							r.Inject(r.Nodes, sim.PlanFaults(r.Rand(), 3, now, now+time.Minute, network...))
							r.RunFor(80 * time.Second)
							r.SettleAndCheck(true)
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
	harness.Run(t, 1, sim.Layout{Nodes: 50, Racks: 3}, func(r *harness.Cluster) {
		t.Logf("formed after %v, %v of CPU", r.Elapsed(), cputime.Process(t)-cpu)
		now := r.Elapsed()
		end := 10 * time.Minute
		r.StartClients(4, now+end)
		r.Inject(r.Nodes, sim.PlanFaults(r.Rand(), len(r.Nodes), now, now+end))
		r.RunFor(end)
		t.Logf("%d events, %+v", r.Events, r.Registers.Counts())
	})
	t.Logf("%v, %v of CPU", time.Since(began).Round(time.Second), (cputime.Process(t) - cpu).Round(time.Second))
}
