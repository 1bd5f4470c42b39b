package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// counting is a workload that increments counters.
type counting struct {
	attempted, acknowledged int64
	keys                    int // number of counters; default 1
}

func (c *counting) script(r *testCluster, until time.Duration) func(a *Actor) {
	return func(a *Actor) {
		a.Pause = 200 * time.Millisecond
		conns := map[*Node]*client.Conn{}
		defer func() {
			for _, n := range r.Sim.nodes { // in a deterministic order
				if conns[n] != nil {
					_ = conns[n].Close() // no request is in flight
				}
			}
		}()
		for a.Turn(); r.Elapsed() < until; a.Turn() {
			n := r.nodes[a.Rand.IntN(len(r.nodes))]
			conn := r.load.connection(a, conns, n)
			if conn == nil {
				continue
			}
			ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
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
	eachSeed(t, testenv.SeedList(few), func(t *testing.T, seed uint64) {
		inCluster(t, seed, fiveNodes, func(r *testCluster) {
			r.define("CREATE TABLE ks.n (k text PRIMARY KEY, v counter)")
			var load counting
			now := r.Elapsed()
			for i := range 4 {
				r.Go(fmt.Sprint("client", i+1), load.script(r, now+time.Minute))
			}
			r.Inject(r.nodes, PlanFaults(r.Rand(), len(r.nodes), now, now+time.Minute))
			r.RunFor(80 * time.Second)
			r.Heal(r.nodes)
			r.RunFor(convergenceMax)
			clear(r.conns) // their nodes may have crashed
			for _, n := range r.nodes {
				got, err := r.query(n, helenus.All, "SELECT v FROM ks.n WHERE k = 'a0'")
				var v int64
				if _, bad := fmt.Sscan(got, &v); err != nil || bad != nil || v < load.acknowledged ||
					v > load.attempted {
					r.Errorf("%s reads %q (%v) after %d attempts, of which %d were acknowledged", n.name, got, err,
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
		inCluster(t, seed, fiveNodes, func(r *testCluster) {
			r.define("CREATE TABLE ks.n (k text PRIMARY KEY, v counter)")
			load := counting{keys: 30}
			for i := range 3 {
				r.Go(fmt.Sprint("client", i+1), load.script(r, r.Elapsed()+50*time.Second))
			}
			r.RunFor(5 * time.Second)
			r.add()
			r.awaitStable(time.Minute)
			leaves := r.nodes[1]
			r.nodes = []*Node{r.nodes[0], r.nodes[2], r.nodes[3]}
			r.RunFor(time.Second) // let requests to the leaving node finish, or their outcome would be unknown
			r.do("operator", func(*Actor) error {
				return leaves.Agent().Mover().Leave(context.Background(), leaves.HostID(), false)
			})
			r.removed(leaves)
			r.awaitStable(time.Minute)
			r.RunFor(time.Minute)
			for _, n := range r.nodes {
				if got, err := r.query(n, helenus.Quorum, "SELECT sum(v) FROM ks.n"); err != nil ||
					got != fmt.Sprint(load.acknowledged) {
					r.Errorf("%s has %s (%v) of %d acknowledged updates, %d attempts", n.name, got, err,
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
		inCluster(t, seed, Layout{Nodes: 4, Racks: 3}, func(r *testCluster) {
			r.define("CREATE KEYSPACE one WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
				"CREATE TABLE one.b (k text PRIMARY KEY, v text)")
			b := &killedBatches{testCluster: r, coordinator: r.nodes[0], seen: map[int]int{}}
			for to := 1; to < 4; to++ { // so that parts arrive at different times
				r.Inject(r.nodes, []Fault{{At: r.Elapsed(), For: 1000 * time.Hour, Kind: Slow, A: 0, B: to}})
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
	*testCluster
	coordinator *Node
	next        int         // the next key to try
	seen        map[int]int // number of batches by how many of their partitions were written
}

const (
	batchesAtOnce = 5
	batchParts    = 6
)

// keys returns the keys for one batch. The coordinator replicates none of them.
func (b *killedBatches) keys() (keys []string) {
	place := b.nodes[1].State().Placement("one")
	for ; len(keys) < batchParts; b.next++ {
		if place.Replicas(token.Murmur3Partitioner{}.Token(
			[]byte(fmt.Sprint(b.next))))[0].HostID != b.coordinator.HostID() {
			keys = append(keys, fmt.Sprintf("'%d'", b.next))
		}
	}
	return keys
}

func (b *killedBatches) kill(round int) {
	if _, err := b.query(b.coordinator, helenus.Quorum, "SELECT v FROM one.b WHERE k = 'a'"); err != nil {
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
			b.Go(fmt.Sprint("batch ", round, ".", i), func(a *Actor) {
				_, results[i] = b.testCluster.queryAs(a, b.coordinator, helenus.Quorum,
					"BEGIN BATCH "+text+"APPLY BATCH")
				b.Note("batch %d.%d: %v", round, i, results[i])
			})
		})
	}
	b.RunFor(time.Duration(b.Rand().IntN(1500)) * time.Millisecond)
	b.testCluster.kill(b.coordinator)
	b.RunFor(time.Minute)
	for i, keys := range batches {
		have := b.count(b.nodes[1], helenus.Quorum, "SELECT v FROM one.b WHERE k IN ("+strings.Join(keys, ", ")+")")
		b.seen[have]++
		if have != batchParts && (have != 0 || results[i] == nil) {
			b.Errorf("batch %d.%d: %d of %d partitions were written; the client got: %v", round, i, have, batchParts,
				results[i])
		}
	}
	b.restart(b.coordinator)
}

var errNoResponse = errors.New("no response")
