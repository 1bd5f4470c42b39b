package sim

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
	"helenus/internal/test/testenv"
)

// replicate changes the replication factors of the workload's keyspace.
func (r *testCluster) replicate(factors map[helenus.Datacenter]int) {
	r.do("operator", func(a *Actor) error { return a.Exec(context.Background(), r.nodes[0], alterTo(factors)) })
	r.regs.replicas = factors
}

func alterTo(factors map[helenus.Datacenter]int) string {
	text := "ALTER KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy'"
	for _, dc := range []helenus.Datacenter{"dc1", "dc2"} {
		if rf := factors[dc]; rf > 0 {
			text += fmt.Sprintf(", '%s': %d", dc, rf)
		}
	}
	return text + "}"
}

// TestReplicationChanges changes a keyspace's replication factor from 3 to 1, 3 and 2 under load. No acknowledged write
// may be lost, no request may fail, and former replicas must delete their data.
func TestReplicationChanges(t *testing.T) {
	testenv.Slow(t)
	for _, seed := range testenv.SeedList(1) {
		inCluster(t, seed, Layout{Nodes: 4, Racks: 2}, func(r *testCluster) {
			r.load.Writes = []helenus.Consistency{helenus.Quorum, helenus.LocalQuorum}
			r.load.Reads = r.load.Writes
			r.clients(3, r.Elapsed()+45*time.Second)
			for _, rf := range []int{1, 3, 2} {
				r.RunFor(3 * time.Second)
				r.replicate(map[helenus.Datacenter]int{"dc1": rf})
				r.RunFor(time.Second)
				r.awaitStable(time.Minute)
				if s := r.nodes[0].State(); len(s.Altered) > 0 || s.Placement("ks").Strategy.Factor() != rf {
					r.Errorf("%d replicas, waiting %v", s.Placement("ks").Strategy.Factor(), s.Altered)
				}
			}
			if n := r.regs.Counts(); n.Refused+n.Unknown+n.FailedReads > 0 {
				r.Errorf("requests failed: %+v", n)
			}
			r.RunFor(20 * time.Second)
			r.settle(false)
		})
	}
}

// TestDatacenterComesAndGoes migrates to a second datacenter with ALTER KEYSPACE: its nodes join, get replicas and take
// over the clients, and then the first datacenter's replicas are dropped.
func TestDatacenterComesAndGoes(t *testing.T) {
	testenv.NeedLong(t)
	for _, seed := range testenv.SeedList(1) {
		inCluster(t, seed, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
			r.load.Writes = []helenus.Consistency{helenus.LocalQuorum}
			r.load.Reads = r.load.Writes
			r.clients(3, r.Elapsed()+15*time.Second)
			old := r.nodes
			for range 2 {
				r.addIn("dc2")
			}
			r.awaitStable(time.Minute)
			r.replicate(map[helenus.Datacenter]int{"dc1": 3, "dc2": 2})
			r.RunFor(time.Second)
			r.awaitStable(time.Minute)
			r.RunFor(15 * time.Second)
			r.load.Nodes = r.nodes[len(old):]
			r.clients(3, r.Elapsed()+20*time.Second)
			r.RunFor(5 * time.Second)
			r.do("operator", func(a *Actor) error {
				return a.Exec(context.Background(), r.nodes[4], alterTo(map[helenus.Datacenter]int{"dc2": 2}))
			})
			r.RunFor(time.Second)
			r.awaitStable(time.Minute)
			if n := r.regs.Counts(); n.Refused+n.Unknown+n.FailedReads > 0 {
				r.Errorf("requests failed: %+v", n)
			}
			r.regs.replicas = map[helenus.Datacenter]int{"dc2": 2}
			r.RunFor(20 * time.Second)
			r.settle(false)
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
	eachSeed(t, testenv.SeedList(few), func(t *testing.T, seed uint64) {
		inCluster(t, seed, Layout{Nodes: 4, Racks: 3},
			func(r *testCluster) { r.alterUnderFaults(50 * time.Second) })
	})
}

func (r *testCluster) alterUnderFaults(d time.Duration) {
	rnd, now := r.Rand(), r.Elapsed()
	r.load.Writes = []helenus.Consistency{helenus.Quorum, helenus.LocalQuorum}
	r.load.Reads = r.load.Writes
	r.clients(4, now+d)
	r.Go("operator", func(a *Actor) { r.alters(a, rand.New(rand.NewPCG(r.seed, 9)), now+d) })
	r.Inject(r.nodes, PlanFaults(rnd, len(r.nodes), now, now+d))
	r.RunFor(d + 5*time.Second)
	r.Heal(r.nodes)
	r.awaitStable(3 * time.Minute)
	s := r.nodes[0].State()
	r.regs.replicas = map[helenus.Datacenter]int{"dc1": s.Placement("ks").Strategy.Factor()}
	if len(s.Altered) > 0 {
		r.Errorf("%v are still waiting for a movement", s.Altered)
	}
	r.settle(false)
}

// alters sends ALTER KEYSPACE statements until the given time, and sometimes aborts the movement.
func (r *testCluster) alters(a *Actor, rnd *rand.Rand, until time.Duration) {
	a.Pause = 10 * time.Second
	for a.Turn(); r.Elapsed() < until; a.Turn() {
		n := r.nodes[rnd.IntN(len(r.nodes))]
		to := map[helenus.Datacenter]int{"dc1": 1 + rnd.IntN(3)}
		if !n.Up() {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
		if rnd.IntN(5) == 0 {
			if agent := n.Agent(); agent != nil {
				r.Note("aborted: %v", agent.Mover().Abort(ctx))
			}
		} else if err := a.Exec(ctx, n, alterTo(to)); err != nil {
			r.Note("%v: %v", to, err)
		}
		cancel()
	}
}

// TestRebuild checks that a rebuild copies missed writes, for which there are no hints, from the other replicas.
func TestRebuild(t *testing.T) {
	for _, seed := range testenv.SeedList(1) {
		inCluster(t, seed, Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}},
			func(r *testCluster) {
				lacks := r.nodes[2]
				r.stop(lacks)
				r.do("writer", func(a *Actor) error {
					for i := range 20 {
						if err := a.Exec(context.Background(), r.nodes[0],
							fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('rebuilt%d', 1)", i)); err != nil {
							return err
						}
					}
					return nil
				})
				r.restart(lacks)
				if got := r.count(lacks, helenus.One, "SELECT * FROM ks.r"); got != 0 {
					r.Errorf("before: %d rows on a node that was down", got)
				}
				r.do("operator", func(*Actor) error {
					return lacks.Agent().Mover().Rebuild(context.Background(),
						movement.Rebuild{From: func(*placement.Node) bool { return true }})
				})
				if got := r.count(lacks, helenus.One, "SELECT * FROM ks.r"); got != 20 {
					r.Errorf("after: %d rows, want 20", got)
				}
				r.do("operator", func(*Actor) error {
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
