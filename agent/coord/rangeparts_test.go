package coord

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/token"
	"helenus/store/row"
)

// aliveBut is who lives: all but one.
type aliveBut helenus.HostID

// Alive implements Liveness.
func (a aliveBut) Alive(id helenus.HostID) bool { return id != helenus.HostID(a) }
func (aliveBut) Healthy(helenus.HostID) bool    { return true }

func (aliveBut) Silence(wire.Target) time.Duration { return 0 }

// TestRangeParts: the parts of a range hold each of its keys once, in order, and those
// asked for a part are replicas of all of it.
func TestRangeParts(t *testing.T) {
	murmur := token.Murmur3Partitioner{}
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r1 dc1/r2 dc1/r3 dc1/r1",
		keyspaces: map[string]string{"wide": "7", "ks": "3", "one": "1"}}
	state := (&nodes{TB: t}).metadata(s)
	r := rand.New(rand.NewPCG(3, 4))
	for range 3000 {
		c := New(Options{Self: hostID(r.IntN(7)), Datacenter: "dc1", Partitioner: murmur, Tables: noTables{},
			Wire: noCalls{}, Liveness: aliveBut(hostID(9))})
		keyspace := []string{"wide", "ks", "one"}[r.IntN(3)]
		p := state.Placement(keyspace)
		start, end := randomBound(r), randomBound(r)
		cl := []helenus.Consistency{helenus.One, helenus.Quorum, helenus.All}[r.IntN(3)]
		var a rangeParts
		a.splitRange(c, p, cl, start, end)
		var bounds [][2]row.Bound
		var who []contacts
		for n := 0; ; n++ {
			var one contacts
			left := a.partsLeft()
			from, to, ok, err := a.next(&one)
			if err != nil || n > 8 {
				t.Fatalf("part %d: %v", n, err)
			}
			if ok != (left > 0) {
				t.Fatalf("%d parts are left, and another is there: %v", left, ok)
			}
			if !ok {
				break
			}
			bounds, who = append(bounds, [2]row.Bound{from, to}), append(who, one)
		}
		if keyspace == "wide" && len(bounds) != 1 {
			t.Fatalf("%d parts, though all nodes have everything", len(bounds))
		}
		for k := range 60 {
			key := keyOf(k)
			var in []int
			for i := range bounds {
				if bounds[i][0].AfterStart(key, murmur) && bounds[i][1].BeforeEnd(key, murmur) {
					in = append(in, i)
				}
			}
			if within := start.AfterStart(key, murmur) && end.BeforeEnd(key, murmur); within != (len(in) == 1) ||
				len(in) > 1 {
				t.Fatalf("key %d, in the range: %v, lies in parts %v", k, within, in)
			}
			for _, i := range in {
				for _, n := range who[i].nodes {
					if !slices.Contains(p.Replicas(murmur.Token(key.Bytes)), n) {
						t.Fatalf("%s is asked for key %d and does not have it", n.HostID, k)
					}
				}
			}
		}
	}
}

// noCalls is a way to others that no test uses.
type noCalls struct{ wire.Caller }

func randomBound(r *rand.Rand) row.Bound {
	k := keyOf(r.IntN(60))
	switch r.IntN(4) {
	case 0:
		return row.Bound{Open: true}
	case 1:
		return row.KeyBound(k, r.IntN(2) == 0)
	case 2:
		return row.TokenBound(token.FromInt64(tokenOf(r.IntN(7), 7)), r.IntN(2) == 0)
	}
	return row.TokenBound(token.Token{Prefix: k.Prefix}, r.IntN(2) == 0)
}

// impatient returns a cluster whose reads time out before the wire closes the connection to a paused node. A read
// would otherwise go around that node without speculation.
func impatient(size int) spec {
	return spec{places: strings.Repeat("dc1/r1 ", size), keyspaces: map[string]string{"ks": "3"},
		change: func(_ int, o *Options) {
			o.Timeouts = func() Timeouts { return Timeouts{Read: time.Second, Range: time.Second} }
		}}
}

// TestScansGoAroundPausedReplica pauses each replica in turn. Scans must return every row once and in order, although
// merged ranges have no spare in common, and must wait for the paused replica at most once.
func TestScansGoAroundPausedReplica(t *testing.T) {
	const partitions = 40
	for _, size := range []int{3, 4, 9} {
		for _, policy := range []string{"99p", "10ms", "ALWAYS"} {
			for paused := 1; paused < size; paused++ {
				runServing(t, impatient(size), func(c *nodes) {
					c.table("ks").Options.SpeculativeRetry = policy
					c.table("ks").Options.ReadRepair = "NONE" // so that filtered rows are read again by each scan
					for k := range partitions {
						text := fmt.Sprintf("partition %d\nrow %d live=5 v=a@5", k, k)
						if err := c.write(0, helenus.All, "ks", text); err != nil {
							t.Fatal(err)
						}
						c.writeSome(k, "ks", fmt.Sprintf("partition %d\nrow %d live=5 v=b@5", k, partitions+k), k)
					}
					c.checkScansAround(paused, fmt.Sprintf("%d nodes, %s, node %d paused", size, policy, paused))
				})
			}
		}
	}
}

// checkScansAround compares several scans before and after a node is paused.
func (c *nodes) checkScansAround(paused int, name string) {
	filter := func(value string) *row.Command {
		cmd := c.command("ks")
		cmd.Predicates = []row.Predicate{{Column: cmd.Table.Column("v"), Values: [][]byte{[]byte(value)}}}
		return cmd
	}
	limited := c.command("ks")
	limited.Limits.Rows = 60
	scans := []struct {
		name    string
		level   helenus.Consistency
		command *row.Command
		want    string
	}{
		{name: "whole table", level: helenus.Quorum, command: c.command("ks")},
		{name: "limit", level: helenus.Quorum, command: limited},
		{name: "filter with rereads", level: helenus.Quorum, command: filter("b")},
		{name: "filter at ONE", level: helenus.One, command: filter("a")},
	}
	for i, scan := range scans {
		text, err := c.read(0, scan.level, scan.command)
		if err != nil || text == "" {
			c.Fatalf("%s: %s before the pause: %q, %v", name, scan.name, text, err)
		}
		scans[i].want = rowsOf(text)
	}
	speculated := &c.all[0].coord.stats.Speculative
	for _, scan := range scans {
		time.Sleep(refreshInterval) // lets the connections recover, and the threshold follow the latencies
		synctest.Wait()
		c.isolate(paused, true)
		before := speculated.Load()
		text, err := c.read(0, scan.level, scan.command)
		c.isolate(paused, false)
		if got := rowsOf(text); err != nil || got != scan.want {
			c.Errorf("%s: %s: %q, %v; want %q", name, scan.name, got, err, scan.want)
		}
		// The parts of one batch speculate together, and at most four of them have the same replica.
		if n := speculated.Load() - before; n > 4 {
			c.Errorf("%s: %s: %d speculative retries", name, scan.name, n)
		}
	}
}

// TestScanSpeculationPolicy checks when a scan must not ask a spare replica.
func TestScanSpeculationPolicy(t *testing.T) {
	far := impatient(3)
	far.latency = 20 * time.Millisecond
	runServing(t, far, func(c *nodes) {
		c.table("ks").Options.SpeculativeRetry = "1ms"
		c.wantRows(0, helenus.Quorum, c.command("ks"), "")
		if n := c.all[0].coord.stats.Speculative.Load(); n != 0 {
			t.Errorf("a scan of healthy replicas made %d speculative retries", n)
		}
		c.table("ks").Options.SpeculativeRetry = "NEVER"
		c.isolate(1, true)
		_, err := c.read(0, helenus.Quorum, c.command("ks"))
		c.wantError(err, helenus.CodeReadTimeout, helenus.Quorum, 2, 1, true)
	})
}

// TestScanIsSplitAfterRowsWereReturned stalls a replica when the owner already reads rows, and needs further parts.
func TestScanIsSplitAfterRowsWereReturned(t *testing.T) {
	const size, partitions = 18, 180
	for _, paused := range []int{14, 15} { // replicas of the last parts, in both positions of a merged range
		runServing(t, impatient(size), func(c *nodes) {
			for k := range partitions {
				if err := c.put(0, helenus.All, "ks", k, 5, "x"); err != nil {
					t.Fatal(err)
				}
			}
			cmd := c.command("ks")
			// The limit ends the first phase early. It exceeds the rows of any part, so that no response is truncated.
			cmd.Limits.Rows = 35
			o := &partitionCounter{first: sync.OnceFunc(func() { c.isolate(paused, true) }), done: make(chan struct{})}
			r := &Read{State: c.state, Consistency: helenus.Quorum, Command: cmd, Done: o}
			c.all[0].coord.Read(r)
			<-o.done
			if r.Err != nil || o.partitions != partitions {
				t.Errorf("node %d paused: %d partitions, %v", paused, o.partitions, r.Err)
			}
			if c.all[0].coord.stats.Speculative.Load() == 0 {
				t.Errorf("node %d paused: the scan did not meet it", paused)
			}
		})
	}
}

// partitionCounter counts all partitions, whatever the command's limit. It calls first before it reads any.
type partitionCounter struct {
	first      func()
	partitions int
	done       chan struct{}
}

// Partitions implements ReadOwner.
func (o *partitionCounter) Partitions(ps row.Partitions) error {
	o.first()
	for o.partitions = 0; ; o.partitions++ {
		if p, err := ps.Next(); p == nil || err != nil {
			return err
		}
	}
}

// ReadDone implements ReadOwner.
func (o *partitionCounter) ReadDone(*Read) { close(o.done) }
