package coord

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/budget"
	"helenus/internal/elastic"
	"helenus/store"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

const longRows = 5 * row.InlineRows

// applyLong writes a partition of longRows rows to every node.
func (c *nodes) applyLong(k int) {
	var text strings.Builder
	fmt.Fprintf(&text, "partition %d", k)
	for i := range longRows {
		fmt.Fprintf(&text, "\nrow %d live=5", i)
	}
	for i := range c.all {
		c.applyAt(i, "ks", text.String())
	}
}

// stalledRows is the owner of a read that stalls when it has seen more rows than an inline read may.
type stalledRows struct {
	command *row.Command
	resume  chan struct{}
	done    chan struct{}
	rows    int
}

func (o *stalledRows) Partitions(ps row.Partitions) error {
	o.rows = 0
	p, err := row.Visible(ps, o.command, true, nil).Next()
	for p != nil && err == nil {
		var u *row.Unfiltered
		if u, err = p.Next(); u == nil {
			break
		}
		if o.rows++; o.rows == 2*row.InlineRows {
			<-o.resume
		}
	}
	return err
}

func (o *stalledRows) ReadDone(*Read) { close(o.done) }

func (c *nodes) startStalled(cl helenus.Consistency, abandoned *atomic.Bool) (*Read, *stalledRows) {
	o := &stalledRows{command: c.command("ks", 1), resume: make(chan struct{}), done: make(chan struct{})}
	r := &Read{State: c.state, Consistency: cl, Command: o.command, Done: o, Abandoned: abandoned}
	c.all[0].coord.Read(r)
	synctest.Wait()
	return r, o
}

// TestLongReadsLeaveTheConnection: while a long read runs, its caller goes on, and so do the readers
// of the connections to its replicas. If either ran the read, this test would deadlock.
func TestLongReadsLeaveTheConnection(t *testing.T) {
	for _, cl := range []helenus.Consistency{helenus.One, helenus.All} {
		runServing(t, three, func(c *nodes) {
			c.applyLong(1)
			if err := c.put(0, helenus.All, "ks", 2, 5, "x"); err != nil {
				c.Fatal(err)
			}
			r, o := c.startStalled(cl, nil)
			if text, err := c.read(0, cl, c.command("ks", 2)); err != nil || !strings.Contains(text, "v=x") {
				c.Errorf("%s: the short read returned %q, %v", cl, text, err)
			}
			close(o.resume)
			<-o.done
			if r.Err != nil || o.rows != longRows {
				c.Errorf("%s: the long read returned %d rows, %v", cl, o.rows, r.Err)
			}
		})
	}
}

// TestLongReadsStop: a read ends soon after its deadline has passed or its client has gone.
func TestLongReadsStop(t *testing.T) {
	for _, disconnect := range []bool{false, true} {
		runServing(t, three, func(c *nodes) {
			c.applyLong(1)
			var abandoned atomic.Bool
			r, o := c.startStalled(helenus.One, &abandoned)
			abandoned.Store(disconnect)
			if !disconnect {
				time.Sleep(c.all[0].coord.timeouts().Read)
			}
			close(o.resume)
			<-o.done
			c.wantError(r.Err, helenus.CodeReadTimeout, helenus.One, 1, 0, false)
			if o.rows > 3*row.InlineRows+3 {
				c.Errorf("disconnect=%v: the read went on to row %d", disconnect, o.rows)
			}
		})
	}
}

// TestHiddenRowsCountAsWork: rows under a tombstone cost as much to read as others, in a memtable and
// in a cached SSTable, although the read returns none of them.
func TestHiddenRowsCountAsWork(t *testing.T) {
	for _, flushed := range []bool{false, true} {
		runServing(t, three, func(c *nodes) {
			c.applyLong(1)
			s := c.all[0].store
			read := func(mode store.ReadMode, keys ...int) error {
				cmd := c.command("ks", keys...)
				ps, err := s.Read(cmd, mode)
				if err == nil {
					_, err = rowtest.PrintAll(nil, cmd.Table, row.Visible(ps, cmd, true, nil))
					ps.Close()
				}
				return err
			}
			if flushed {
				// A row that is newer than the tombstone keeps the read from seeking past the SSTable.
				c.applyAt(0, "ks", "partition 1\nrow 100000 v=x@10")
				if err := s.FlushAll(context.Background()); err != nil {
					c.Fatal(err)
				}
				if err := read(store.Blocking, 1); err != nil { // fills the cache
					c.Fatal(err)
				}
				if err := read(store.Blocking, 2); err != nil { // so that the next read starts inline
					c.Fatal(err)
				}
			}
			c.applyAt(0, "ks", "partition 1\nrange >=0 <=99999 del=9/900")
			for _, keys := range [][]int{{1}, nil} {
				if err := read(store.NonBlocking,
					keys...); err != store.ErrWouldBlock { //nolint:errorlint // not wrapped
					c.Errorf("flushed=%v, keys %v: got %v", flushed, keys, err)
				}
			}
		})
	}
}

// TestSlowReadIsReported checks that the owner of a long read learns when half of its time has passed.
func TestSlowReadIsReported(t *testing.T) {
	for tenths, want := range map[int]bool{4: false, 6: true} {
		runServing(t, three, func(c *nodes) {
			c.applyLong(1)
			r, o := c.startStalled(helenus.One, nil)
			time.Sleep(c.all[0].coord.timeouts().Read * time.Duration(tenths) / 10)
			close(o.resume)
			<-o.done
			if r.Err != nil || r.Slow != want {
				c.Errorf("after %d tenths of the timeout: slow is %v, error %v", tenths, r.Slow, r.Err)
			}
		})
	}
}

// TestLongReadsAreScheduled stalls a long read on a replica, and one on a coordinator. It must hold a slot until it ends.
func TestLongReadsAreScheduled(t *testing.T) {
	for _, cl := range []helenus.Consistency{helenus.One, helenus.All} {
		scheduler, nodesSpec := elastic.New(elastic.OS{}, 1, 1), three
		nodesSpec.replica = func(_ int, o *replica.Options) { o.Scheduler = scheduler }
		runServing(t, nodesSpec, func(c *nodes) {
			c.all[0].coord.opts.Scheduler = scheduler
			c.applyLong(1)
			r, o := c.startStalled(cl, nil)
			during := scheduler.Usage()[elastic.LongRead].Tasks
			close(o.resume)
			<-o.done
			if after := scheduler.Usage()[elastic.LongRead].Tasks; during != 1 || after != 0 || r.Err != nil {
				c.Errorf("%s: %d tasks during the read, %d after it, error %v", cl, during, after, r.Err)
			}
		})
	}
}

// TestLargeRowsWaitOnReplicas checks that no replica sends a large row before its coordinator has memory for it.
func TestLargeRowsWaitOnReplicas(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		coordinator, value := c.all[0].coord, strings.Repeat("x", 10_000)
		coordinator.opts.RowBytesMax = 1 << 20
		for i := range c.all {
			c.applyAt(i, "ks", rowText(1, 5, strings.Repeat(value, 30)))
		}
		pool := budget.NewPool(budget.New("responses", 1<<19))
		var own, other budget.Claim
		own.SetPool(pool)
		other.SetPool(pool)
		other.Cover(1 << 19)
		o := &shownRows{c: c.command("ks", 1), done: make(chan struct{}, 2)}
		r := &Read{State: c.state, Consistency: helenus.All, Command: o.c, Done: o, Memory: &own}
		received := &coordinator.latencies.of(o.c.Table, o.c.Table.Options.SpeculativeRetry, c.state).rowBytes
		coordinator.Read(r)
		time.Sleep(time.Second)
		if n := received.Load(); n != 0 {
			c.Errorf("a row of %d bytes has arrived", n)
		}
		other.Close()
		<-o.done
		if r.Err != nil || strings.Count(o.text, value) != 30 || received.Load() == 0 {
			c.Errorf("the read returned %d bytes, %v", len(o.text), r.Err)
		}
	})
}
