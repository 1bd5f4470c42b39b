package replication

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// counting is a workload that increments counters.
type counting struct {
	attempted, acknowledged int64
	keys                    int // number of counters; default 1
}

func (c *counting) script(r *harness.Cluster, until time.Duration) func(a *sim.Actor) {
	return func(a *sim.Actor) {
		a.Pause = 200 * time.Millisecond
		conns := map[*sim.Node]*client.Conn{}
		defer func() {
			for _, n := range r.AllNodes() { // in a deterministic order
				if conns[n] != nil {
					_ = conns[n].Close() // no request is in flight
				}
			}
		}()
		for a.Turn(); r.Elapsed() < until; a.Turn() {
			n := r.Nodes[a.Rand.IntN(len(r.Nodes))]
			conn := r.Workload.Connection(a, conns, n)
			if conn == nil {
				continue
			}
			ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
			req := conn.QueryRequest(fmt.Sprintf("UPDATE ks.n SET v = v + 1 WHERE k = 'a%d'",
				a.Rand.IntN(max(1, c.keys))))
			req.Params.Consistency = []helenus.Consistency{helenus.One, helenus.Quorum, helenus.All}[a.Rand.IntN(3)]
			c.attempted++
			if _, err := conn.Do(ctx, req); err == nil {
				c.acknowledged++
			}
			cancel()
		}
	}
}

// TestCountersUnderFaults checks that a counter includes every acknowledged increment, and none twice.
func TestCountersUnderFaults(t *testing.T) {
	testenv.Slow(t)
	few := uint64(2)
	if hours := testenv.Soak(); hours > 0 {
		few = 60 * hours
	}
	sim.EachSeed(t, testenv.SeedList(few), func(t *testing.T, seed uint64) {
		harness.Run(t, seed, harness.FiveNodes, func(r *harness.Cluster) {
			r.Define("CREATE TABLE ks.n (k text PRIMARY KEY, v counter)")
			var load counting
			now := r.Elapsed()
			for i := range 4 {
				r.Go(fmt.Sprint("client", i+1), load.script(r, now+time.Minute))
			}
			r.Inject(r.Nodes, sim.PlanFaults(r.Rand(), len(r.Nodes), now, now+time.Minute))
			r.RunFor(80 * time.Second)
			r.Heal(r.Nodes)
			r.RunFor(harness.ConvergenceMax)
			clear(r.Conns) // their nodes may have crashed
			for _, n := range r.Nodes {
				got, err := r.Query(n, helenus.All, "SELECT v FROM ks.n WHERE k = 'a0'")
				var v int64
				if _, bad := fmt.Sscan(got, &v); err != nil || bad != nil || v < load.acknowledged ||
					v > load.attempted {
					r.Errorf("%s reads %q (%v) after %d attempts, of which %d were acknowledged", n.Name(), got, err,
						load.attempted, load.acknowledged)
				}
			}
			t.Logf("%+v", load)
		})
	})
}

// TestCountersDuringMovement increments counters while nodes join and leave. No update may fail, and each must count
// once.
func TestCountersDuringMovement(t *testing.T) {
	testenv.Slow(t)
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, harness.FiveNodes, func(r *harness.Cluster) {
			r.Define("CREATE TABLE ks.n (k text PRIMARY KEY, v counter)")
			load := counting{keys: 30}
			for i := range 3 {
				r.Go(fmt.Sprint("client", i+1), load.script(r, r.Elapsed()+50*time.Second))
			}
			r.RunFor(5 * time.Second)
			r.AddNode()
			r.AwaitStable(time.Minute)
			leaves := r.Nodes[1]
			r.Nodes = []*sim.Node{r.Nodes[0], r.Nodes[2], r.Nodes[3]}
			r.RunFor(time.Second) // let requests to the leaving node finish, or their outcome would be unknown
			r.Do("operator", func(*sim.Actor) error {
				return leaves.Agent().Mover().Leave(context.Background(), leaves.HostID(), false)
			})
			r.StopRemoved(leaves)
			r.AwaitStable(time.Minute)
			r.RunFor(time.Minute)
			for _, n := range r.Nodes {
				if got, err := r.Query(n, helenus.Quorum, "SELECT sum(v) FROM ks.n"); err != nil ||
					got != fmt.Sprint(load.acknowledged) {
					r.Errorf("%s has %s (%v) of %d acknowledged updates, %d attempts", n.Name(), got, err,
						load.acknowledged, load.attempted)
				}
			}
			t.Logf("%+v", load)
		})
	}
}

// TestLoggedBatchesAreAtomic kills the coordinator of logged batches while they are in flight. A minute later, with the
// coordinator still down, each batch must be applied completely or not at all.
func TestLoggedBatchesAreAtomic(t *testing.T) {
	testenv.Slow(t)
	rounds := 12
	if hours := testenv.Soak(); hours > 0 {
		rounds = 100 * int(hours)
	}
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, sim.Layout{Nodes: 4, Racks: 3}, func(r *harness.Cluster) {
			r.Define("CREATE KEYSPACE one WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
				"CREATE TABLE one.b (k text PRIMARY KEY, v text)")
			b := &killedBatches{Cluster: r, coordinator: r.Nodes[0], seen: map[int]int{}}
			for to := 1; to < 4; to++ { // so that parts arrive at different times
				r.Inject(r.Nodes, []sim.Fault{{At: r.Elapsed(), For: 1000 * time.Hour, Kind: sim.Slow, A: 0, B: to}})
			}
			for round := 0; round < rounds && !t.Failed(); round++ {
				b.kill(round)
			}
			t.Logf("%d kills; batches by number of partitions written: %v", rounds, b.seen)
		})
	}
}

// killedBatches runs logged batches whose coordinator is killed.
type killedBatches struct {
	*harness.Cluster
	coordinator *sim.Node
	next        int         // the next key to try
	seen        map[int]int // number of batches by how many of their partitions were written
}

const (
	batchesAtOnce = 5
	batchParts    = 6
)

// keys returns the keys for one batch. The coordinator replicates none of them.
func (b *killedBatches) keys() (keys []string) {
	place := b.Nodes[1].State().Placement("one")
	for ; len(keys) < batchParts; b.next++ {
		if place.Replicas(token.Murmur3Partitioner{}.Token(
			[]byte(fmt.Sprint(b.next))))[0].HostID != b.coordinator.HostID() {
			keys = append(keys, fmt.Sprintf("'%d'", b.next))
		}
	}
	return keys
}

func (b *killedBatches) kill(round int) {
	if _, err := b.Query(b.coordinator, helenus.Quorum, "SELECT v FROM one.b WHERE k = 'a'"); err != nil {
		b.Errorf("%v", err) // the query only opens the connection
	}
	var batches [][]string
	results := make([]error, batchesAtOnce)
	for i := range results {
		results[i] = errNoResponse
		keys, text := b.keys(), ""
		for _, key := range keys {
			text += fmt.Sprintf("INSERT INTO one.b (k, v) VALUES (%s, 'x'); ", key)
		}
		batches = append(batches, keys)
		b.At(time.Duration(b.Rand().IntN(500))*time.Millisecond, "a batch", func() {
			b.Go(fmt.Sprint("batch ", round, ".", i), func(a *sim.Actor) {
				_, results[i] = b.Cluster.QueryAs(a, b.coordinator, helenus.Quorum,
					"BEGIN BATCH "+text+"APPLY BATCH")
				b.Note("batch %d.%d: %v", round, i, results[i])
			})
		})
	}
	b.RunFor(time.Duration(b.Rand().IntN(1500)) * time.Millisecond)
	b.Cluster.Kill(b.coordinator)
	b.RunFor(time.Minute)
	for i, keys := range batches {
		have := b.Count(b.Nodes[1], helenus.Quorum, "SELECT v FROM one.b WHERE k IN ("+strings.Join(keys, ", ")+")")
		b.seen[have]++
		if have != batchParts && (have != 0 || results[i] == nil) {
			b.Errorf("batch %d.%d: %d of %d partitions were written; the client got: %v", round, i, have, batchParts,
				results[i])
		}
	}
	b.RestartAndWait(b.coordinator)
}

var errNoResponse = errors.New("no response")
