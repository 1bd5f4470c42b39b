package replication

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// interruptCoordinators repeatedly mutes one of some nodes, until the given time. The responses to that node are slow
// just before, so that it is probably between the two phases of a round. Its proposals are then lost, or arrive late.
func interruptCoordinators(r *harness.Cluster, nodes []*sim.Node, until time.Duration) {
	const slowFor, cutFor = 500 * time.Millisecond, 3 * time.Second
	for at := slowFor; r.Elapsed()+at+slowFor+cutFor < until; at += slowFor + cutFor +
		sim.UpTo(4*time.Second)(r.Rand()) {
		n, loses := nodes[r.Rand().IntN(len(nodes))], r.Rand().IntN(3) > 0
		r.At(at, "slow responses to "+n.Name(), func() { r.DelayTo(n, slowFor/2) })
		r.At(at+slowFor, "interruption of "+n.Name(), func() {
			r.DelayTo(n, 0)
			r.Mute(n)
		})
		r.At(at+slowFor+cutFor, "end of the interruption of "+n.Name(), func() { r.Unmute(n, loses) })
	}
}

// TestConditionalStatements checks that lightweight transactions are linearizable under all kinds of faults.
func TestConditionalStatements(t *testing.T) {
	testenv.Slow(t)
	few, d := uint64(2), time.Minute
	if hours := testenv.Soak(); hours > 0 {
		few = 60 * hours
	}
	sim.EachSeed(t, testenv.SeedList(few), func(t *testing.T, seed uint64) {
		harness.Run(t, seed, harness.FiveNodes, func(r *harness.Cluster) {
			p, now := r.NewLWTRecorder(), r.Elapsed()
			for i := range 5 {
				r.StartLWTClient(p, fmt.Sprint("client", i+1), r.Nodes, now+d, 100*time.Millisecond)
			}
			r.Inject(r.Nodes, sim.PlanFaults(r.Rand(), len(r.Nodes), now, now+d))
			interruptCoordinators(r, r.Nodes, now+d)
			r.RunFor(d + 20*time.Second)
			r.Heal(r.Nodes)
			r.RunFor(20 * time.Second)
			r.CheckLinearizable(p)
		})
	})
}

// TestConditionalStatementsMove checks linearizability while replicas change. The seed selects a replication factor of
// 3, 1 or 2.
func TestConditionalStatementsMove(t *testing.T) {
	testenv.NeedLong(t)
	for _, seed := range testenv.SeedList(2) {
		harness.Run(t, seed, harness.FiveNodes, func(r *harness.Cluster) {
			r.Define(fmt.Sprintf("ALTER KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': %d}",
				1+(seed+2)%3))
			r.RunFor(10 * time.Second)
			r.AwaitStable(time.Minute)
			p, until := r.NewLWTRecorder(), r.Elapsed()+50*time.Second
			stay, leaves := []*sim.Node{r.Nodes[0], r.Nodes[2]}, r.Nodes[1]
			for i := range 4 {
				r.StartLWTClient(p, fmt.Sprint("client", i+1), stay, until, 100*time.Millisecond)
			}
			interruptCoordinators(r, stay, until)
			r.RunFor(5 * time.Second)
			r.AddNode()
			r.AwaitStable(time.Minute)
			r.RunFor(3 * time.Second)
			r.Do("operator", func(*sim.Actor) error {
				return leaves.Agent().Mover().Leave(context.Background(), leaves.HostID(), false)
			})
			r.StopRemoved(leaves)
			r.AwaitStable(time.Minute)
			r.RunFor(50 * time.Second)
			r.CheckLinearizable(p)
		})
	}
}

// TestTimeoutsBeforeFailureDetection checks that clients get Cassandra's timeout errors while a majority is down but
// gossip has not noticed yet.
func TestTimeoutsBeforeFailureDetection(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		h.Define("CREATE TABLE ks.n (k text PRIMARY KEY, v counter)")
		h.Kill(h.other)
		h.Kill(h.absent)
		for _, s := range []struct {
			level helenus.Consistency
			text  string
			want  helenus.ErrorCode
		}{
			{helenus.Quorum, "UPDATE ks.n SET v = v + 1 WHERE k = 'a'", helenus.CodeWriteTimeout},
			{helenus.Quorum, "INSERT INTO ks.h (k) VALUES ('a') IF NOT EXISTS", helenus.CodeWriteTimeout},
			{helenus.Serial, "SELECT v FROM ks.h WHERE k = 'a'", helenus.CodeReadTimeout},
		} {
			_, err := h.Query(h.coordinator, s.level, s.text)
			if result, ok := errors.AsType[*helenus.Error](err); !ok || result.Code != s.want {
				h.Errorf("%s: %v", s.text, err)
			}
		}
	})
}
