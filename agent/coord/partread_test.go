package coord

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"

	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/budget"
	"helenus/internal/ring"
	"helenus/store/row"
)

// TestStaleTimerIgnoresPreparedRead lets the timer of a pooled partRead's previous use fire between prepare and start.
// It must neither send a request nor end the read.
func TestStaleTimerIgnoresPreparedRead(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		past := time.Now().Add(-time.Hour)
		for name, deadline := range map[string]time.Time{"speculation": past.Add(2 * time.Hour), "deadline": past} {
			g := c.all[0].coord.newPartRead()
			g.fireAt = past
			g.deadline = deadline
			g.command = *c.command("ks", 1)
			g.contacts = contacts{nodes: []*ring.Node{{}, {}, {}}, blockFor: 2}
			g.prepare(&replicatedRead{request: &Read{State: c.state}}, false)
			if n := g.timerFired(nil); len(n.send) > 0 || n.notify != nil {
				t.Errorf("a stale %s timer sent %d requests; ended the read: %t", name, len(n.send), g.ended)
			}
		}
	})
}

// startClaimedRead starts a read of some keys at node 0, with a Claim on pool.
func (c *nodes) startClaimedRead(pool *budget.Pool, keys ...int) (*Read, *countedRows) {
	o := &countedRows{c: c.command("ks", keys...), done: make(chan struct{}, 2)}
	r := &Read{State: c.state, Consistency: helenus.All, Command: o.c, Done: o, Memory: new(budget.Claim),
		Abandoned: new(atomic.Bool)}
	r.Memory.SetPool(pool)
	c.all[0].coord.Read(r)
	return r, o
}

// withLargeRows runs a test on two replicas that have a row of 100 KiB in each of the partitions 0 to 3.
func withLargeRows(t *testing.T, test func(*nodes)) {
	runServing(t, spec{places: "dc1/r1 dc1/r2", keyspaces: map[string]string{"ks": "2"}}, func(c *nodes) {
		for i := range 8 {
			c.applyAt(i%2, "ks", fmt.Sprintf("partition %d\nrow 1 live=5 v=%s@5", i/2, strings.Repeat("x", 100<<10)))
		}
		test(c)
	})
}

func TestClaimCoversAllParts(t *testing.T) {
	withLargeRows(t, func(c *nodes) {
		memory := budget.New("responses", 64<<20)
		r, o := c.startClaimedRead(budget.NewPool(memory), 0, 1, 2, 3)
		<-o.done
		if r.Err != nil || memory.Used() < 3*400<<10 {
			t.Errorf("a read of 400 KiB has claimed %d bytes: %v", memory.Used(), r.Err)
		}
	})
}

// TestRowsLargerThanTheirShare reads rows of which only one fits into Options.Memory, by key and by range.
func TestRowsLargerThanTheirShare(t *testing.T) {
	const partitions, rowBytes = 6, 600 << 10
	memory := budget.New("answers", 1<<20)
	runServing(t, spec{places: "dc1/r1 dc1/r1 dc1/r1 dc1/r1", keyspaces: map[string]string{"ks": "3"},
		change: func(_ int, o *Options) { o.Memory = memory }}, func(c *nodes) {
		for k := range partitions {
			c.writeSome(0, "ks", fmt.Sprintf("partition %d\nrow 1 live=5 v=%s@5", k, strings.Repeat("x", rowBytes)), k)
		}
		for _, keys := range [][]int{{0, 1, 2, 3, 4, 5}, nil} {
			r, o := c.startClaimedRead(budget.NewPool(budget.New("responses", 1<<20)), keys...)
			<-o.done
			if r.Err != nil || o.rows != partitions || !r.oneByOne {
				t.Errorf("keys %v: %d rows, %v; one part at a time: %t", keys, o.rows, r.Err, r.oneByOne)
			}
		}
		synctest.Wait()
		if memory.Used() != 0 {
			t.Errorf("%d bytes are still charged", memory.Used())
		}
	})
}

func TestBatchesShrinkAfterLargeRows(t *testing.T) {
	x := &replicatedRead{lat: new(latencies), keys: make([]row.Key, 100)}
	x.request = &Read{Command: &row.Command{Keys: x.keys}}
	g := &partRead{coord: new(Coordinator), read: x}
	if _, err := g.claimLocked(&replica.ReadResponse{Data: make([]byte, 8<<20), Rows: 1}); err != nil {
		t.Fatal(err)
	}
	for i, want := range []int{1, 1, 2, 4, 8, 16, 32, 32} {
		if got := x.batchSize(); got != want {
			t.Errorf("batch %d has %d parts, want %d", i, got, want)
		}
	}
}

func TestWaitForMemoryIsCanceled(t *testing.T) {
	for name, cancel := range map[string]func(*Read, *budget.Claim){
		"shutdown":       func(r *Read, _ *budget.Claim) { r.coord.cancel() },
		"abandoned read": func(r *Read, other *budget.Claim) { r.Abandoned.Store(true); other.Close() },
	} {
		withLargeRows(t, func(c *nodes) {
			pool := budget.NewPool(budget.New("responses", 1<<20))
			var other budget.Claim
			other.SetPool(pool)
			other.Cover(1 << 30)
			r, o := c.startClaimedRead(pool, 0)
			time.Sleep(100 * time.Millisecond)
			synctest.Wait()
			cancel(r, &other)
			var e *helenus.Error
			<-o.done
			if !errors.As(r.Err, &e) || e.Code != helenus.CodeReadTimeout {
				t.Errorf("%s: the read ended with %v", name, r.Err)
			}
		})
	}
}

// gatedReads holds the read requests to other nodes until the test passes them on.
type gatedReads struct {
	wire.Caller
	self helenus.HostID
	held map[helenus.HostID]chan func()
}

// Call implements wire.Caller.
func (g *gatedReads) Call(to wire.Target, call *wire.Call) {
	if _, isRead := call.Request.(*replica.ReadRequest); !isRead || to.ID == g.self {
		g.Caller.Call(to, call)
		return
	}
	g.held[to.ID] <- func() { g.Caller.Call(to, call) }
}

// pass sends the request that is held for node i, if there is one, and waits for the response.
func (g *gatedReads) pass(i int) {
	synctest.Wait()
	select {
	case send := <-g.held[hostID(i)]:
		send()
	default:
	}
	synctest.Wait()
}

// TestDigestOutstandingAtMismatch has a digest mismatch between nodes 0 and 1 while the speculative digest request to
// node 2 is outstanding. Node 1 then fails to send its data. The two other replicas are healthy and form a quorum.
func TestDigestOutstandingAtMismatch(t *testing.T) {
	for name, failNode1 := range map[string]func(*nodes, *gatedReads){
		"hangs": func(*nodes, *gatedReads) {},
		"dies": func(c *nodes, gate *gatedReads) {
			c.all[1].stop()
			gate.pass(1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			gate := &gatedReads{self: hostID(0)}
			s := three
			s.change = func(i int, o *Options) {
				if i == 0 {
					gate.Caller = o.Wire
					gate.held = map[helenus.HostID]chan func(){
						hostID(1): make(chan func(), 1),
						hostID(2): make(chan func(), 1),
					}
					o.Wire = gate
				}
			}
			runServing(t, s, func(c *nodes) {
				c.table("ks").Options.SpeculativeRetry = "10ms"
				c.applyAt(1, "ks", "partition 1\nrow 1 live=5 v=x@5")
				c.applyAt(2, "ks", "partition 1\nrow 1 live=5 v=x@5")
				o := &shownRows{c: c.command("ks", 1), done: make(chan struct{}, 1)}
				r := &Read{State: c.state, Consistency: helenus.Quorum, Command: o.c, Done: o}
				c.all[0].coord.Read(r)
				time.Sleep(20 * time.Millisecond)
				gate.pass(1) // the digest that differs
				failNode1(c, gate)
				gate.pass(2) // the speculative digest
				gate.pass(2) // the data
				<-o.done
				if got := rowsOf(o.text); r.Err != nil || got != "1=x" {
					t.Errorf("got %q, %v", got, r.Err)
				}
			})
		})
	}
}
