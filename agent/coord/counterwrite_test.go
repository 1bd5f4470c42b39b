package coord

import (
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
)

func (c *nodes) counters(keyspace string) *schema.Table { return c.state.Schema.Find(keyspace, "n") }

// add adds to counter v of row 1 of a partition, by node i.
func (c *nodes) add(i int, cl helenus.Consistency, keyspace string, k int, delta int64) error {
	return c.addToRow(i, cl, keyspace, k, 1, delta)
}

func (c *nodes) addToRow(i int, cl helenus.Consistency, keyspace string, k, clustering int, delta int64) error {
	return c.changeRow(i, cl, keyspace, k, clustering, c.increment(keyspace, 5, delta))
}

func (c *nodes) increment(keyspace string, timestamp, delta int64) func(*row.Builder) {
	return func(b *row.Builder) {
		b.Cell(c.counters(keyspace).Column("v"), row.Cell{Timestamp: timestamp, LocalTime: row.NoDeletionTime,
			Value: row.AppendCounterDelta(nil, delta)})
	}
}

func (c *nodes) changeRow(
	i int, cl helenus.Consistency, keyspace string, k, clustering int, change func(*row.Builder),
) error {
	var b row.Builder
	b.Reset()
	key := keyOf(k)
	b.Begin(c.counters(keyspace), key.Bytes)
	b.BeginRow(keyBytes(clustering))
	change(&b)
	b.EndRow()
	owner := &waiter{done: make(chan struct{}, 1)}
	w := &Write{State: c.state, Consistency: cl, Type: helenus.WriteCounter, Done: owner,
		Targets: []Target{{Keyspace: keyspace, Key: key}}, Mutation: b.Finish(nil)}
	c.all[i].coord.Write(w)
	<-owner.done
	return w.Err
}

// counted is the counter of row 1 as the store of node i alone has it.
func (c *nodes) counted(i int, keyspace string, k int) int64 {
	return append(c.countedRows(i, keyspace, k), 0)[0]
}

// countedRows returns the counters of a partition as the store of node i alone has them.
func (c *nodes) countedRows(i int, keyspace string, k int) (sums []int64) {
	c.Helper()
	ps, err := c.all[i].store.Read(&row.Command{Table: c.counters(keyspace), Keys: []row.Key{keyOf(k)},
		Filter: row.Filter{Slices: row.AllRows()}}, store.Blocking)
	if err != nil {
		c.Fatal(err)
	}
	defer ps.Close()
	p, err := ps.Next()
	for p != nil && err == nil {
		var u *row.Unfiltered
		if u, err = p.Next(); u == nil {
			break
		}
		sums = append(sums, row.CounterSum(u.Row.Cells[0].Value))
	}
	return sums
}

// TestCounterUpdatesShareSync holds up the leader's disk while updates of one partition queue up. No replica may see
// them meanwhile, and afterwards they need one more sync, however many they are.
func TestCounterUpdatesShareSync(t *testing.T) {
	const rows = 5
	for _, updates := range []int{20, 200} {
		run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}}, func(c *nodes) {
			disk := c.all[0].disk
			if err := c.add(0, helenus.All, "ks", 2, 1); err != nil { // the first update records the node's counter ID
				t.Fatal(err)
			}
			syncs, reads := disk.syncs.Load(), c.all[0].store.Stats().Reads.Load()
			resume := disk.pause()
			want := make([]int64, rows)
			var all sync.WaitGroup
			for n := range updates {
				want[n%rows] += int64(n)
				all.Go(func() {
					if err := c.addToRow(0, helenus.All, "ks", 1, n%rows, int64(n)); err != nil {
						t.Error(err)
					}
				})
			}
			synctest.Wait()
			for i := range c.all {
				if seen := c.countedRows(i, "ks", 1); len(seen) > 0 {
					t.Errorf("node %d has %v before the leader's sync", i, seen)
				}
			}
			resume()
			all.Wait()
			syncs, reads = disk.syncs.Load()-syncs, c.all[0].store.Stats().Reads.Load()-reads
			if syncs > 2 || reads > 3 { // one read is the test's own
				t.Errorf("%d updates took %d syncs and %d reads", updates, syncs, reads)
			}
			for i := range c.all {
				if got := c.countedRows(i, "ks", 1); !slices.Equal(got, want) {
					t.Errorf("node %d has %v, want %v", i, got, want)
				}
			}
		})
	}
}

func TestIncrementDoesNotOvertakeDeletion(t *testing.T) {
	run(t, three, func(c *nodes) {
		deletion := func(b *row.Builder) { b.DeleteRow(row.Deletion{Timestamp: 3, LocalTime: time.Now().Unix()}) }
		resume := c.all[0].disk.pause()
		var all sync.WaitGroup
		for _, change := range []func(*row.Builder){c.increment("ks", 1, 100), c.increment("ks", 2, 10), deletion,
			c.increment("ks", 4, 1)} {
			all.Go(func() {
				if err := c.changeRow(0, helenus.All, "ks", 1, 1, change); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		resume()
		all.Wait()
		if got := c.counted(0, "ks", 1); got != 1 {
			t.Errorf("the counter is %d after its deletion and one increment", got)
		}
	})
}

// TestCounters: every node adds at the same time, replicas and others. All replicas
// have the sum, and a node that is none leads nothing.
func TestCounters(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3", "one": "1"},
		latency: time.Millisecond}, func(c *nodes) {
		for _, ks := range []string{"ks", "one"} {
			k := c.key(0)
			var all sync.WaitGroup
			for i := range c.all {
				for n := range 20 {
					all.Go(func() {
						if err := c.add(i, helenus.Quorum, ks, k, int64(n)); err != nil {
							t.Error(err)
						}
					})
				}
			}
			all.Wait()
			time.Sleep(5 * time.Second)
			synctest.Wait()
			for i := range c.all {
				want := int64(4 * 190)
				if i == 3 || (ks == "one" && i > 0) {
					want = 0
				}
				if got := c.counted(i, ks, k); got != want {
					t.Errorf("%s: node %d has %d, want %d", ks, i, got, want)
				}
			}
		}
	})
}

// TestCountersUnderFaults: updates whose fate is not known say so by COUNTER, and
// count once or not at all; no other is lost, none counts twice. More runs, each with
// faults of its own: HELENUS_SEEDS.
func TestCountersUnderFaults(t *testing.T) {
	runs := simSeeds()
	var acknowledged, attempted int64
	for seed := range runs {
		run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3"},
			latency: time.Millisecond, hinted: true}, func(c *nodes) {
			l := &countingLoad{nodes: c, k: c.key(seed % 4)}
			l.underFaults(rand.New(rand.NewPCG(uint64(seed), 20)))
			if t.Failed() {
				t.Fatalf(": seed %d", seed)
			}
			acknowledged += l.acknowledged.Load()
			attempted += l.attempted.Load()
		})
	}
	t.Logf("%d runs: %d of %d updates acknowledged", runs, acknowledged, attempted)
	if acknowledged == attempted {
		t.Error("no update timed out")
	}
}

// countingLoad adds 1 to a counter.
type countingLoad struct {
	*nodes
	k                       int
	acknowledged, attempted atomic.Int64
}

func (l *countingLoad) underFaults(r *rand.Rand) {
	var all sync.WaitGroup
	for i := range l.all {
		for range 3 {
			all.Go(func() {
				for began := time.Now(); time.Since(began) < 15*time.Second; time.Sleep(100 * time.Millisecond) {
					l.attempted.Add(1)
					err := l.add(i, helenus.Quorum, "ks", l.k, 1)
					var told *helenus.Error
					switch {
					case err == nil:
						l.acknowledged.Add(1)
					case !errors.As(err, &told) || told.Code != helenus.CodeWriteTimeout ||
						told.WriteType != helenus.WriteCounter:
						l.Errorf("the client got %v", err)
					}
				}
			})
		}
	}
	for _, i := range r.Perm(len(l.all)) {
		time.Sleep(time.Duration(r.IntN(600)) * time.Millisecond)
		l.isolate(i, true)
		// most of them longer than a write may take
		time.Sleep(2*time.Second + time.Duration(r.IntN(1500))*time.Millisecond)
		l.isolate(i, false)
	}
	all.Wait()
	time.Sleep(time.Minute) // hints
	holders := 0
	for i := range l.all {
		got := l.counted(i, "ks", l.k)
		if got == 0 {
			continue // no replica
		}
		holders++
		if got < l.acknowledged.Load() || got > l.attempted.Load() {
			l.Errorf("node %d has %d of %d attempts, %d of them acknowledged", i, got, l.attempted.Load(),
				l.acknowledged.Load())
		}
	}
	if holders != 3 {
		l.Errorf("%d nodes have the counter, want 3", holders)
	}
}

// unhealthy is a Liveness in which all nodes are alive and the listed ones are not healthy.
type unhealthy []helenus.HostID

func (unhealthy) Alive(helenus.HostID) bool        { return true }
func (u unhealthy) Healthy(id helenus.HostID) bool { return !slices.Contains(u, id) }

func (unhealthy) Silence(wire.Target) time.Duration { return 0 }

func TestCounterLeaderIsHealthy(t *testing.T) {
	replicas := []*ring.Node{{HostID: hostID(0), Datacenter: "dc1"}, {HostID: hostID(1), Datacenter: "dc1"},
		{HostID: hostID(2), Datacenter: "dc2"}}
	for _, test := range []struct {
		unhealthy unhealthy
		want      int
	}{{nil, 0}, {unhealthy{hostID(0)}, 1}, {unhealthy{hostID(0), hostID(1)}, 0},
		{unhealthy{hostID(0), hostID(1), hostID(2)}, 0}} {
		c := New(Options{Self: hostID(0), Datacenter: "dc1", Partitioner: token.Murmur3Partitioner{},
			Tables: noTables{}, Wire: noCalls{}, Liveness: test.unhealthy})
		if got := c.leader(&Target{replicas: replicas}); got != replicas[test.want] {
			t.Errorf("unhealthy %v: the leader is %v, want node %d", test.unhealthy, got, test.want)
		}
	}
}

// TestCountedOnce: the leader has counted, but its response is lost. The client hears that nobody knows, and nobody
// adds again.
func TestCountedOnce(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3"},
		latency: time.Millisecond}, func(c *nodes) {
		k := c.key(0)
		if err := c.add(3, helenus.All, "ks", k, 1); err != nil { // connections are there then
			t.Fatal(err)
		}
		for i := range 3 { // one of them leads
			c.net.Stall(c.all[i].target.Addr.Addr(), c.all[3].target.Addr.Addr(), true)
		}
		err := c.add(3, helenus.One, "ks", k, 1)
		var told *helenus.Error
		if !errors.As(err, &told) || told.Code != helenus.CodeWriteTimeout || told.WriteType != helenus.WriteCounter {
			t.Errorf("the client got %v", err)
		}
		time.Sleep(time.Minute)
		for i := range 3 {
			if got := c.counted(i, "ks", k); got != 2 {
				t.Errorf("node %d has %d, want 2", i, got)
			}
		}
	})
}

// TestCounterBatchInvitesNoRetry: one partition of a batch is refused while others may be counted. Drivers repeat what
// is Unavailable or Overloaded, so the client gets a timeout.
func TestCounterBatchInvitesNoRetry(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}}, func(c *nodes) {
		for _, refusal := range []error{helenus.Unavailable(helenus.Quorum, 2, 1), &wire.Error{Kind: wire.Overloaded},
			helenus.Errorf(helenus.CodeOverloaded, "busy")} {
			for _, partitions := range []int{1, 2} {
				op := &counterWrite{coord: c.all[0].coord, write: &Write{Targets: make([]Target, partitions)}}
				p := counterPartition{op: op, target: Target{placement: c.state.Placement("ks")},
					request: CountRequest{Level: helenus.Quorum}}
				told, _ := errors.AsType[*helenus.Error](p.clientError(refusal))
				if (told.Code == helenus.CodeWriteTimeout) != (partitions > 1) {
					t.Errorf("%d partitions, %v: the client got %v", partitions, refusal, told)
				}
			}
		}
	})
}

func TestCountResponse(t *testing.T) {
	for _, e := range []*helenus.Error{nil,
		{Code: helenus.CodeWriteFailure, Consistency: helenus.Quorum, Required: 2, Alive: 1,
			WriteType: helenus.WriteCounter,
			Message:   "no", Failures: []helenus.Failure{{From: netip.MustParseAddrPort("127.0.0.3:7000"),
				Reason: 2}}}} {
		var got CountResponse
		b := (&CountResponse{e}).AppendTo(nil)
		if err := got.Decode(b); err != nil {
			t.Fatal(err)
		}
		if (e == nil && got.Err != nil) ||
			(e != nil && (got.Err.Error() != e.Error() || got.Err.Failures[0] != e.Failures[0] ||
				got.Err.Required != 2 || got.Err.Alive != 1)) {
			t.Errorf("%v, want %v", got.Err, e)
		}
		for n := 1; n < min(len(b), 20); n++ {
			if err := new(CountResponse).Decode(b[:n]); err == nil {
				t.Errorf("a response truncated to %d of %d bytes was decoded", n, len(b))
			}
		}
	}
	var _ wire.Message = new(CountRequest)
	if err := new(CountRequest).Decode([]byte(strings.Repeat("\x00", 3))); err == nil {
		t.Error("a request without an update")
	}
}

// One table of a batch has been dropped, and the other has been counted. Invalid would say that nothing was written.
func TestCounterBatchWithDroppedTable(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3", "other": "3"}},
		func(c *nodes) {
			key := keyOf(c.key(0))
			owner := &waiter{done: make(chan struct{}, 1)}
			w := &Write{State: c.state, Consistency: helenus.All, Type: helenus.WriteCounter, Done: owner}
			var b row.Builder
			b.Reset()
			for _, keyspace := range []string{"ks", "other"} {
				b.Begin(c.counters(keyspace), key.Bytes)
				b.BeginRow(keyBytes(1))
				b.Cell(c.counters(keyspace).Column("v"), row.Cell{Timestamp: 5, LocalTime: row.NoDeletionTime,
					Value: row.AppendCounterDelta(nil, 1)})
				b.EndRow()
				w.Targets = append(w.Targets, Target{Keyspace: keyspace, Key: key})
			}
			w.Mutation = b.Finish(nil)
			c.learn(c.apply(c.state, ddl.DropTable{Keyspace: "other", Name: "n"}), 0, 1, 2, 3)
			c.all[3].coord.Write(w)
			<-owner.done
			coded, ok := errors.AsType[*helenus.Error](w.Err)
			if got := c.counted(0, "ks", c.key(0)); got != 1 || !ok || coded.Code != helenus.CodeWriteFailure {
				c.Errorf("the remaining table has %d, and the client got %v", got, w.Err)
			}
		})
}

// TestFullCounterLeaderIsReplaced fills one replica after the other, unknown to the coordinators.
func TestFullCounterLeaderIsReplaced(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3"},
		latency: time.Millisecond}, func(c *nodes) {
		k := c.key(0)
		fill := func(i int) {
			u, _ := c.all[i].fs.DiskUsage("/") // the root exists
			c.all[i].fs.SetCapacity(int64(u.Total - u.Free))
			time.Sleep(2 * time.Second)
		}

		for full := range 2 {
			fill(full)
			for coordinator := range c.all {
				if err := c.add(coordinator, helenus.One, "ks", k, 1); err != nil {
					t.Fatalf("through node %d, beside %d full replicas: %v", coordinator, full+1, err)
				}
			}
		}

		fill(2)
		if err := c.add(3, helenus.One, "ks", k, 1); err == nil || !strings.Contains(err.Error(), "DISK_FULL") {
			t.Errorf("with all replicas full: %v", err)
		}
		if got := c.counted(2, "ks", k); got != int64(2*len(c.all)) {
			t.Errorf("the counter is %d, want %d", got, 2*len(c.all))
		}
	})
}
