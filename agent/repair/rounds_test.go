package repair

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus/agent/network/wire"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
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

// busyReplica responds for node 1 that it has new unfinished rounds. The first response is full.
type busyReplica struct {
	wire.Caller
	table    schema.TableID
	requests atomic.Int64
}

func (b *busyReplica) Call(to wire.Target, c *wire.Call) {
	if c.Verb != verbRounds || to.ID != hostID(1) {
		b.Caller.Call(to, c)
		return
	}
	request, count := b.requests.Add(1), 1
	if request == 1 {
		count = roundsMax
	} else if request > 5 {
		count = 0
	}
	response := new(roundsResponse)
	for i := range count {
		response.Keys = append(response.Keys, tableKey{b.table, fmt.Sprint(request, "/", i)})
	}
	c.Response = response
	c.Owner.CallDone(c)
}

type idleProposer struct{}

func (idleProposer) Finish(*schema.Table, []byte) error { return nil }

func TestRoundsAreRequestedAgainOnlyAfterFullResponse(t *testing.T) {
	run(t, 2, func(c *nodes) {
		opts := &c.all[0].repairs.opts
		opts.Wire = &busyReplica{Caller: c.all[0].wire, table: c.def.ID}
		opts.Proposer = idleProposer{}
		if got := c.repair(0, c.session()).Finished; got != roundsMax+1 {
			c.Errorf("the repair has finished %d rounds, want %d", got, roundsMax+1)
		}
	})
}
