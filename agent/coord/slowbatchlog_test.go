package coord

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/hint"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/row"
)

// slowBatchlog is a replica that takes a minute to read a page of system.batches while isSlow is set.
type slowBatchlog struct {
	Replica
	isSlow *atomic.Bool
}

func (r slowBatchlog) Read(planned meta.Epoch, command *row.Command, owner replica.ReadOwner) {
	if command.Table.Name == "batches" && r.isSlow.Load() {
		time.Sleep(time.Minute)
	}
	r.Replica.Read(planned, command, owner)
}

// A repair begins and ends in less time than the batchlog takes to read.
func TestSlowBatchlogCostsNoBatch(t *testing.T) {
	var isSlow atomic.Bool
	var commit atomic.Pointer[func(meta.Change) *meta.State]
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}, hinted: true}
	s.change = func(_ int, o *Options) { o.Replica = slowBatchlog{o.Replica, &isSlow} }
	s.hints = func(o *hint.Options) {
		o.Commit = func(_ context.Context, c meta.Change) (*meta.State, error) { return (*commit.Load())(c), nil }
	}
	run(t, s, func(c *nodes) {
		isSlow.Store(true)
		c.keepBatch(1, "ks")
		var mu sync.Mutex
		apply := func(change meta.Change) *meta.State {
			mu.Lock()
			defer mu.Unlock()
			c.change(change)
			return c.state
		}
		commit.Store(&apply)
		apply(meta.BeginRepair{Repair: c.repairOfAll("t")})
		time.Sleep(10 * time.Second)
		apply(meta.EndRepair{ID: meta.RepairID{1}, Success: true})
		isSlow.Store(false)
		time.Sleep(3 * time.Minute)
		synctest.Wait()
		if got := c.holders("ks", 1); got != "0 1 2" {
			c.Errorf("nodes %q have the batch, want all", got)
		}
	})
}

// repairOfAll returns a repair of a table of ks that begins now.
func (c *nodes) repairOfAll(table string) meta.Repair {
	return meta.Repair{ID: meta.RepairID{1}, Host: hostID(0), Ranges: []token.Range{token.Whole()},
		Tables: []schema.TableID{c.state.Schema.Find("ks", table).ID}, Before: time.Now().Unix(), AllReplicas: true}
}

// lowers reports whether the batchlog of node i lowers a repair of a table of ks that begins now.
func (c *nodes) lowers(i int, table string) bool {
	s := c.apply(c.state, meta.BeginRepair{Repair: c.repairOfAll(table)})
	return c.all[i].coord.batchlog.LowerRepairs(s.Repairs)[0] != s.Repairs[0].Unlowered()
}

// View updates lower the repairs of their views for as long as they are stored, whether they were staged or not.
func TestViewUpdatesLowerRepairs(t *testing.T) {
	for _, rows := range [][]string{{"row 1 live=5 v=x@5"}, wideRows()} {
		run(t, viewSpec(), func(c *nodes) {
			k := c.key(0)
			for _, text := range rows {
				c.ok(c.write(0, helenus.All, "ks", fmt.Sprintf("partition %d\n%s", k, text)))
			}
			time.Sleep(time.Second)
			if c.lowers(0, "byv") {
				c.Errorf("%d rows: delivered updates lower a repair", len(rows))
			}
			c.isolate(0, true)
			done := make(written, 1)
			w, _ := c.newWrite(helenus.One, "ks", fmt.Sprintf("partition %d del=9/1", k))
			c.all[0].replica.Write(&replica.LocalWrite{Epoch: c.state.Epoch, Mutation: w.Mutation, Owner: done})
			c.ok(<-done)
			if !c.lowers(0, "byv") || c.lowers(0, "t") {
				c.Errorf("%d rows: want the view's repair lowered, and not that of the table", len(rows))
			}
			c.isolate(0, false)
			time.Sleep(5 * time.Minute)
			if c.lowers(0, "byv") {
				c.Errorf("%d rows: replayed updates lower a repair", len(rows))
			}
		})
	}
}

// If a batch counted although the store has refused it, a node with a full disk would lower all repairs.
func TestRefusedBatchLowersNoRepair(t *testing.T) {
	run(t, three, func(c *nodes) {
		w, _ := c.newWrite(helenus.One, "ks", rowText(1, 5, strings.Repeat("a", 2<<20))) // too large for the log
		n, done := c.all[0], make(written, 1)
		n.replica.Write(&replica.LocalWrite{Epoch: c.state.Epoch, Owner: done, Mutation: replica.AppendBatch(nil,
			c.state.Schema.Find("system", "batches"), n.NewID(), c.state.Epoch, w.Mutation)})
		if err := <-done; err == nil || c.lowers(0, "t") {
			c.Errorf("the write has returned %v; want an error, and no lowered repair", err)
		}
	})
}
