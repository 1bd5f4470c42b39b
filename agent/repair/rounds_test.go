package repair

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus/agent/network/wire"
	"helenus/agent/repair/plan"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/token"
)

// loseCommitLog restarts a node without its commit log, and returns the time that a repair must exceed to end the loss.
func (c *nodes) loseCommitLog(i int) (staleAt int64) {
	c.Helper()
	n := c.all[i]
	c.put(i, "partition 1\nrow 1 v=x@1")
	if err := n.store.Flush(c.Context(), c.def.ID); err != nil {
		c.Fatal(err)
	}
	disk := n.fs.Kill()
	n.end(c)
	names, _ := disk.List("/log")
	for _, name := range names {
		if strings.HasSuffix(name, ".log") || strings.HasSuffix(name, "catalog") {
			_ = disk.Remove("/log/" + name) // the check below shows the outcome
		}
	}
	c.restart(i, disk)
	loss := c.all[i].store.Loss(c.def.ID)
	if len(loss.Stale) == 0 {
		c.Fatal("the node is not stale")
	}
	return loss.StaleAt
}

// A repair skips the rounds with later ballots, so it must not let a replica that has forgotten them vote again.
func TestLossOutlastsLostVotes(t *testing.T) {
	for _, tt := range []struct {
		ahead, wait time.Duration // of the ballots, and before the repair
		ends        bool
	}{
		{0, time.Minute, true},
		{10 * time.Minute, time.Minute, false},
		{10 * time.Minute, 11 * time.Minute, true},
		{24 * time.Hour, (meta.PurgeMargin + 60) * time.Second, true},
	} {
		run(t, 3, func(c *nodes) {
			staleAt := c.loseCommitLog(1)
			c.all[1].repairs.opts.BallotAtStart = time.Now().Add(tt.ahead).UnixMicro()
			time.Sleep(tt.wait)
			synctest.Wait()
			c.repair(0, c.session())
			if ends := c.State().RepairedSince(c.def.ID, token.Whole()) > staleAt; ends != tt.ends {
				c.Errorf("with ballots %s ahead, a repair after %s ends the loss: %t", tt.ahead, tt.wait, ends)
			}
		})
	}
}

// pagingReplica responds for node 1 with one unfinished round per range, and a page per range. It records the ranges
// that it was asked for, and in which it has been asked to hash.
type pagingReplica struct {
	wire.Caller
	table schema.TableID

	mu              sync.Mutex
	scanned, hashed []token.Range
	hashedEarly     bool // before the scan of some range
}

func (p *pagingReplica) Call(to wire.Target, c *wire.Call) {
	if response := p.respond(to, c); response != nil {
		c.Response = response
		c.Owner.CallDone(c)
		return
	}
	p.Caller.Call(to, c)
}

func (p *pagingReplica) respond(to wire.Target, c *wire.Call) *roundsResponse {
	p.mu.Lock()
	defer p.mu.Unlock()
	if to.ID != hostID(1) {
		return nil
	}

	switch q := c.Request.(type) {
	case *roundsRequest:
		p.scanned = append(p.scanned, q.Ranges[0])
		return &roundsResponse{Keys: []tableKey{{p.table, fmt.Sprint(q.Ranges[0])}}, Rest: q.Ranges[1:]}
	case *hashRequest:
		for _, g := range q.Grids {
			p.hashed = append(p.hashed, g.Range)
		}
		p.hashedEarly = p.hashedEarly || len(token.Subtract(p.hashed, p.scanned)) > 0
	}
	return nil
}

type idleProposer struct{}

func (idleProposer) Finish(*schema.Table, []byte) error { return nil }

// A session scans the ranges that it repairs, and no others: once for all its tables, and before it compares them.
func TestRoundsAreScannedStepByStep(t *testing.T) {
	for _, limit := range []time.Duration{0, time.Nanosecond} {
		runWith(t, 2, thresholds{repair: Thresholds{SegmentPartitions: 1}}, func(c *nodes) {
			for k := range 200 {
				c.put(0, fmt.Sprintf("partition %d\nrow 1 v=x@1", k))
			}
			replica := &pagingReplica{Caller: c.all[0].wire, table: c.def.ID}
			opts := &c.all[0].repairs.opts
			opts.Wire = replica
			opts.Proposer = idleProposer{}

			s := c.session()
			s.Tables = append(s.Tables, c.State().Schema.Find("ks", "single").ID)
			s.Ranges = plan.Halve(opts.Partitioner, token.Whole(), 16)
			s.Limit = limit
			s.Progress = func(Progress) { pause.For(c.Context(), time.Second) }
			finished := c.repair(0, s).Finished

			unrepaired := c.checkRecordedRanges([]*schema.Table{c.def}, s.Ranges)
			repaired := s.Ranges[:len(s.Ranges)-len(unrepaired)]
			if !slices.Equal(replica.scanned, repaired) || finished != int64(len(repaired)) || replica.hashedEarly {
				c.Errorf("limit %v: %d ranges scanned, %d repaired and %d rounds finished; hashed early: %t",
					limit, len(replica.scanned), len(repaired), finished, replica.hashedEarly)
			}
			if (limit > 0) != (len(unrepaired) > 0) {
				c.Errorf("limit %v: %d ranges are left", limit, len(unrepaired))
			}
		})
	}
}
