package operations

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/movement"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// replicate changes the replication factors of the workload's keyspace.
func replicate(r *harness.Cluster, factors map[helenus.Datacenter]int) {
	r.Do("operator", func(a *sim.Actor) error {
		return a.Exec(context.Background(), r.Nodes[0], harness.AlterReplication(factors))
	})
	r.Registers.SetReplicas(factors)
}

// TestReplicationChanges changes a keyspace's replication factor from 3 to 1, 3 and 2 under load. No acknowledged write
// may be lost, no request may fail, and former replicas must delete their data.
func TestReplicationChanges(t *testing.T) {
	testenv.Slow(t)
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, sim.Layout{Nodes: 4, Racks: 2}, func(r *harness.Cluster) {
			r.Workload.Writes = []helenus.Consistency{helenus.Quorum, helenus.LocalQuorum}
			r.Workload.Reads = r.Workload.Writes
			r.StartClients(3, r.Elapsed()+45*time.Second)
			for _, rf := range []int{1, 3, 2} {
				r.RunFor(3 * time.Second)
				replicate(r, map[helenus.Datacenter]int{"dc1": rf})
				r.RunFor(time.Second)
				r.AwaitStable(time.Minute)
				if s := r.Nodes[0].State(); len(s.Altered) > 0 || s.Placement("ks").Strategy.Factor() != rf {
					r.Errorf("%d replicas, waiting %v", s.Placement("ks").Strategy.Factor(), s.Altered)
				}
			}
			if n := r.Registers.Counts(); n.Refused+n.Unknown+n.FailedReads > 0 {
				r.Errorf("requests failed: %+v", n)
			}
			r.RunFor(20 * time.Second)
			r.SettleAndCheck(false)
		})
	}
}

// TestDatacenterComesAndGoes migrates to a second datacenter with ALTER KEYSPACE: its nodes join, get replicas and take
// over the clients, and then the first datacenter's replicas are dropped.
func TestDatacenterComesAndGoes(t *testing.T) {
	testenv.NeedLong(t)
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
			r.Workload.Writes = []helenus.Consistency{helenus.LocalQuorum}
			r.Workload.Reads = r.Workload.Writes
			r.StartClients(3, r.Elapsed()+15*time.Second)
			old := r.Nodes
			for range 2 {
				r.AddNodeIn("dc2")
			}
			r.AwaitStable(time.Minute)
			replicate(r, map[helenus.Datacenter]int{"dc1": 3, "dc2": 2})
			r.RunFor(time.Second)
			r.AwaitStable(time.Minute)
			r.RunFor(15 * time.Second)
			r.Workload.Nodes = r.Nodes[len(old):]
			r.StartClients(3, r.Elapsed()+20*time.Second)
			r.RunFor(5 * time.Second)
			r.Do("operator", func(a *sim.Actor) error {
				return a.Exec(context.Background(), r.Nodes[4],
					harness.AlterReplication(map[helenus.Datacenter]int{"dc2": 2}))
			})
			r.RunFor(time.Second)
			r.AwaitStable(time.Minute)
			if n := r.Registers.Counts(); n.Refused+n.Unknown+n.FailedReads > 0 {
				r.Errorf("requests failed: %+v", n)
			}
			r.Registers.SetReplicas(map[helenus.Datacenter]int{"dc2": 2})
			r.RunFor(20 * time.Second)
			r.SettleAndCheck(false)
		})
	}
}

// TestReplicationUnderFaults repeatedly alters a keyspace's replication, and sometimes aborts, under all kinds of
// faults.
func TestReplicationUnderFaults(t *testing.T) {
	testenv.NeedLong(t)
	few := uint64(2)
	if hours := testenv.Soak(); hours > 0 {
		few = 30 * hours
	}
	sim.EachSeed(t, testenv.SeedList(few), func(t *testing.T, seed uint64) {
		harness.Run(t, seed, sim.Layout{Nodes: 4, Racks: 3},
			func(r *harness.Cluster) { alterUnderFaults(r, 50*time.Second) })
	})
}

func alterUnderFaults(r *harness.Cluster, d time.Duration) {
	rnd, now := r.Rand(), r.Elapsed()
	r.Workload.Writes = []helenus.Consistency{helenus.Quorum, helenus.LocalQuorum}
	r.Workload.Reads = r.Workload.Writes
	r.StartClients(4, now+d)
	r.Go("operator", func(a *sim.Actor) { alters(r, a, rand.New(rand.NewPCG(r.Seed(), 9)), now+d) })
	r.Inject(r.Nodes, sim.PlanFaults(rnd, len(r.Nodes), now, now+d))
	r.RunFor(d + 5*time.Second)
	r.Heal(r.Nodes)
	r.AwaitStable(3 * time.Minute)
	s := r.Nodes[0].State()
	r.Registers.SetReplicas(map[helenus.Datacenter]int{"dc1": s.Placement("ks").Strategy.Factor()})
	if len(s.Altered) > 0 {
		r.Errorf("%v are still waiting for a movement", s.Altered)
	}
	r.SettleAndCheck(false)
}

// alters sends ALTER KEYSPACE statements until the given time, and sometimes aborts the movement.
func alters(r *harness.Cluster, a *sim.Actor, rnd *rand.Rand, until time.Duration) {
	a.Pause = 10 * time.Second
	for a.Turn(); r.Elapsed() < until; a.Turn() {
		n := r.Nodes[rnd.IntN(len(r.Nodes))]
		to := map[helenus.Datacenter]int{"dc1": 1 + rnd.IntN(3)}
		if !n.Up() {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
		if rnd.IntN(5) == 0 {
			if agent := n.Agent(); agent != nil {
				r.Note("aborted: %v", agent.Mover().Abort(ctx))
			}
		} else if err := a.Exec(ctx, n, harness.AlterReplication(to)); err != nil {
			r.Note("%v: %v", to, err)
		}
		cancel()
	}
}

// TestRebuild checks that a rebuild copies missed writes, for which there are no hints, from the other replicas.
func TestRebuild(t *testing.T) {
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed,
			sim.Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}},
			func(r *harness.Cluster) {
				lacks := r.Nodes[2]
				r.StopAndWait(lacks)
				r.Do("writer", func(a *sim.Actor) error {
					for i := range 20 {
						if err := a.Exec(context.Background(), r.Nodes[0],
							fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('rebuilt%d', 1)", i)); err != nil {
							return err
						}
					}
					return nil
				})
				r.RestartAndWait(lacks)
				if got := r.Count(lacks, helenus.One, "SELECT * FROM ks.r"); got != 0 {
					r.Errorf("before: %d rows on a node that was down", got)
				}
				r.Do("operator", func(*sim.Actor) error {
					return lacks.Agent().Mover().Rebuild(context.Background(),
						movement.Rebuild{From: func(*placement.Node) bool { return true }})
				})
				if got := r.Count(lacks, helenus.One, "SELECT * FROM ks.r"); got != 20 {
					r.Errorf("after: %d rows, want 20", got)
				}
				r.Do("operator", func(*sim.Actor) error {
					err := lacks.Agent().Mover().Rebuild(context.Background(),
						movement.Rebuild{Keyspace: "ks", From: func(*placement.Node) bool { return false }})
					if err == nil || !strings.Contains(err.Error(), "Unable to find sufficient sources") {
						return fmt.Errorf("with no sources: %w", err)
					}
					return nil
				})
			})
	}
}
