package sim

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/test/history"
	"helenus/internal/test/testenv"
)

// partitions creates the tables for a linearizability check and returns its recorder.
func (r *testCluster) partitions() *history.Recorder {
	for _, text := range history.Tables("ks.p") {
		r.do("operator", func(a *Actor) error { return a.Exec(context.Background(), r.nodes[0], text) })
	}
	r.RunUntil(10*time.Second, r.agreed)
	return history.New("ks.p", 0, 4)
}

// lwtClient starts a client that sends lightweight transactions and serial reads to random nodes until the given time.
func (r *testCluster) lwtClient(b *history.Recorder, name string, nodes []*Node, until, pause time.Duration) {
	r.Go(name, func(a *Actor) {
		a.Pause = pause
		w, me := &Workload{}, b.Client()
		conns := map[*Node]*client.Conn{}
		defer func() {
			for _, n := range nodes {
				if c := conns[n]; c != nil {
					_ = c.Close() // no request is in flight
				}
			}
		}()
		for a.Turn(); a.sim.Elapsed() < until; a.Turn() {
			n := nodes[a.Rand.IntN(len(nodes))]
			c := w.connection(a, conns, n)
			if c == nil {
				continue
			}
			ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
			result, err := me.Do(ctx, c, a.Rand)
			cancel()
			a.sim.Note("%s at %s: %s", a.Name, n.name, result)
			if err != nil {
				a.sim.Errorf("%s at %s: %v", a.Name, n.name, err)
				return
			}
		}
	})
}

func (r *testCluster) checkLinearizable(b *history.Recorder) {
	r.t.Log(b)
	if b.Count("applied") < 10 {
		r.Errorf("too few writes applied: %v", b)
	}
	if err := b.Check(); err != nil {
		r.Errorf("%v", err)
	}
}

// TestConditionalStatements checks that lightweight transactions are linearizable under all kinds of faults.
func TestConditionalStatements(t *testing.T) {
	testenv.Slow(t)
	few, d := uint64(2), time.Minute
	if hours := testenv.Soak(); hours > 0 {
		few = 60 * hours
	}
	eachSeed(t, testenv.SeedList(few), func(t *testing.T, seed uint64) {
		inCluster(t, seed, fiveNodes, func(r *testCluster) {
			p, now := r.partitions(), r.Elapsed()
			for i := range 5 {
				r.lwtClient(p, fmt.Sprint("client", i+1), r.nodes, now+d, 100*time.Millisecond)
			}
			r.Inject(r.nodes, PlanFaults(r.Rand(), len(r.nodes), now, now+d))
			r.RunFor(d + 20*time.Second)
			r.Heal(r.nodes)
			r.RunFor(20 * time.Second)
			r.checkLinearizable(p)
		})
	})
}

// TestConditionalStatementsMove checks linearizability while replicas change. The seed selects a replication factor of
// 3, 1 or 2.
func TestConditionalStatementsMove(t *testing.T) {
	testenv.NeedLong(t)
	for _, seed := range testenv.SeedList(2) {
		inCluster(t, seed, fiveNodes, func(r *testCluster) {
			r.define(fmt.Sprintf("ALTER KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': %d}",
				1+(seed+2)%3))
			r.RunFor(10 * time.Second)
			r.awaitStable(time.Minute)
			p, until := r.partitions(), r.Elapsed()+50*time.Second
			stay, leaves := []*Node{r.nodes[0], r.nodes[2]}, r.nodes[1]
			for i := range 4 {
				r.lwtClient(p, fmt.Sprint("client", i+1), stay, until, 100*time.Millisecond)
			}
			r.RunFor(5 * time.Second)
			r.add()
			r.awaitStable(time.Minute)
			r.RunFor(3 * time.Second)
			r.do("operator", func(*Actor) error {
				return leaves.Agent().Mover().Leave(context.Background(), leaves.HostID(), false)
			})
			r.removed(leaves)
			r.awaitStable(time.Minute)
			r.RunFor(50 * time.Second)
			r.checkLinearizable(p)
		})
	}
}

// TestTimeoutsBeforeFailureDetection checks that clients get Cassandra's timeout errors while a majority is down but
// gossip has not noticed yet.
func TestTimeoutsBeforeFailureDetection(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		h.define("CREATE TABLE ks.n (k text PRIMARY KEY, v counter)")
		h.kill(h.other)
		h.kill(h.absent)
		for _, s := range []struct {
			level helenus.Consistency
			text  string
			want  helenus.ErrorCode
		}{
			{helenus.Quorum, "UPDATE ks.n SET v = v + 1 WHERE k = 'a'", helenus.CodeWriteTimeout},
			{helenus.Quorum, "INSERT INTO ks.h (k) VALUES ('a') IF NOT EXISTS", helenus.CodeWriteTimeout},
			{helenus.Serial, "SELECT v FROM ks.h WHERE k = 'a'", helenus.CodeReadTimeout},
		} {
			_, err := h.query(h.coordinator, s.level, s.text)
			if result, ok := errors.AsType[*helenus.Error](err); !ok || result.Code != s.want {
				h.Errorf("%s: %v", s.text, err)
			}
		}
	})
}
