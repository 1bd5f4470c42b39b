package coord

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
)

// TestRoundRules forces for rules of docs/design/conditional.md the order of events that
// breaks a promise without them. TestPlantedFaults of internal/test/sim leaves them out.
func TestRoundRules(t *testing.T) {
	for _, test := range []struct {
		name string
		run  func(c *counters)
	}{
		{"promises hold", func(c *counters) { lateProposal(c, false) }},
		{"promises hold over restarts", func(c *counters) { lateProposal(c, true) }},
		{"found updates stay", foundUpdate},
		{"reads finish rounds", readsFinish},
	} {
		t.Run(test.name, func(t *testing.T) {
			run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3"},
				latency: time.Millisecond}, func(n *nodes) {
				c := &counters{nodes: n, k: n.key(0), start: time.Now(), failures: map[string]int{}}
				for i := range 3 {
					c.read(i) // connections are there then
				}
				test.run(c)
				synctest.Wait()
				c.judge()
				t.Logf("%+v, %v", c.told, c.failures)
			})
		})
	}
}

const soon = 10 * time.Millisecond // more than a round takes

// lateProposal: node 0 proposes, and has its own vote only. A round of node 1 is then promised
// by 1 and 2, and accepted by 0 and 1. After that the first proposal arrives: at node 1, or at
// node 2, which has restarted.
func lateProposal(c *counters, restarts bool) {
	first := make(chan struct{})
	go func() {
		defer close(first)
		c.addPast(0, func() {
			c.cut(0, 1, true)
			c.cut(0, 2, true)
		})
	}()
	time.Sleep(soon)
	c.addPast(1, func() {
		c.cut(1, 2, true)
		c.cut(0, 1, false)
		time.Sleep(soon)
	})
	if restarts {
		c.all[2].restart()
		c.cut(0, 2, false)
	}
	<-first
	if len(c.told) < 4 {
		c.Errorf("the second round was to succeed: %v", c.failures)
	}
}

// foundUpdate: nodes 0 and 1 have accepted a round of node 3, which was acknowledged, and
// nobody has applied it. The next one writes another row.
func foundUpdate(c *counters) {
	c.read(3)
	c.addPast(3, func() { c.cut(3, 2, true) })
	c.isolate(3, true)
	other := c.newAdding(c.k)
	c.all[0].coord.CAS(&CAS{Command: c.command("ks", c.k), State: c.state, Serial: helenus.Serial,
		Consistency: helenus.Any, Done: otherRow{other}})
	if err := <-other.done; err != nil {
		c.Error(err)
	}
	time.Sleep(soon)
	c.read(0)
}

// otherRow writes row 2.
type otherRow struct{ *adding }

// Mutation implements CASOwner.
func (o otherRow) Mutation(micros int64) ([]byte, error) {
	return o.mutation(fmt.Sprintf("partition %d\nrow 2 live=%d v=x@%[2]d", o.k, micros))
}

// readsFinish: only node 0 has accepted a round. A read by 0 and 1 shows it; so must the
// next one, by 1 and 2.
func readsFinish(c *counters) {
	c.addPast(0, func() {
		c.cut(0, 1, true)
		c.cut(0, 2, true)
	})
	c.net.Break(c.all[0].target.Addr.Addr()) // its proposals are lost
	c.cut(0, 1, false)
	time.Sleep(2 * time.Second) // they connect again
	c.read(0)
	c.cut(0, 1, true)
	time.Sleep(soon)
	c.read(1)
	if len(c.told) < 5 {
		c.Errorf("both reads were to succeed: %+v", c.told)
	}
}

// TestTornSerialRead: node 0 responds to a serial read. A round then writes two rows without node 1, and a read repair
// copies one of them to node 1, which responds next. The read must not return half of that round.
func TestTornSerialRead(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3"},
		latency: time.Millisecond}, func(c *nodes) {
		k := c.key(0)
		c.cut(3, 1, true)
		c.cut(3, 2, true)
		c.cut(0, 1, true)
		result := make(chan string)
		go func() {
			text, err := c.read(3, helenus.Serial, c.command("ks", k))
			result <- fmt.Sprintf("%s, %v", rowsOf(text), err)
		}()
		time.Sleep(10 * soon)
		a := c.newAdding(k)
		c.all[0].coord.CAS(&CAS{Command: c.command("ks", k), State: c.state, Serial: helenus.Serial,
			Consistency: helenus.Quorum, Done: twoRows{a}})
		if err := <-a.done; err != nil {
			t.Error(err)
		}
		c.applyAt(1, "ks", fmt.Sprintf("partition %d\nrow 1 live=5 v=x@5", k))
		c.cut(3, 1, false)
		if got := <-result; got != "1=x 2=y, <nil>" {
			t.Errorf("the read returned %s", got)
		}
	})
}

// twoRows writes rows 1 and 2.
type twoRows struct{ *adding }

// Mutation implements CASOwner.
func (o twoRows) Mutation(int64) ([]byte, error) {
	return o.mutation(fmt.Sprintf("partition %d\nrow 1 live=5 v=x@5\nrow 2 live=5 v=y@5", o.k))
}

// largeRow writes a row of its own with a value of rowBytes.
type largeRow struct {
	*adding
	row, rowBytes int
}

// Mutation implements CASOwner.
func (o largeRow) Mutation(micros int64) ([]byte, error) {
	return o.mutation(
		fmt.Sprintf("partition %d\nrow %d live=%d v=%s@%[3]d", o.k, o.row, micros, strings.Repeat("x", o.rowBytes)),
	)
}

// TestRoundsDoNotGrow makes the coordinator's own replica respond first and apply nothing, so that each round finds the
// previous one unapplied. Proposals must stay small, and no row may be lost.
func TestRoundsDoNotGrow(t *testing.T) {
	const rows, rowBytes = 20, 3000
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}, latency: time.Millisecond},
		func(c *nodes) {
			k := c.key(0)
			proposals := &proposalSizes{Caller: c.all[0].wire}
			c.all[0].coord.opts.Wire = proposals
			resume := c.all[0].disk.pause()
			for i := range rows {
				a := c.newAdding(k)
				c.all[0].coord.CAS(&CAS{Command: c.command("ks", k), State: c.state, Serial: helenus.Serial,
					Consistency: helenus.Any, Done: largeRow{a, i, rowBytes}})
				if err := <-a.done; err != nil {
					t.Errorf("row %d: %v", i, err)
				}
			}
			if n := proposals.largest.Load(); n < rowBytes || n > 5*rowBytes {
				t.Errorf("the largest proposal has %d bytes", n)
			}
			text, err := c.read(0, helenus.Serial, c.command("ks", k))
			if got := strings.Count(text, strings.Repeat("x", rowBytes)); got != rows || err != nil {
				t.Errorf("%d rows of %d are there: %v", got, rows, err)
			}
			resume()
		})
}

// proposalSizes records the largest update that one coordinator proposes.
type proposalSizes struct {
	wire.Caller
	largest atomic.Int64
}

func (p *proposalSizes) Call(to wire.Target, c *wire.Call) {
	if m, ok := c.Request.(*paxos.Proposal); ok {
		p.largest.Store(max(p.largest.Load(), int64(len(m.Update))))
	}
	p.Caller.Call(to, c)
}
