package repair

import (
	"strings"
	"testing"
	"time"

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
			c.repair(0, c.session())
			if ends := c.State().RepairedSince(c.def.ID, token.Whole()) > staleAt; ends != tt.ends {
				c.Errorf("with ballots %s ahead, a repair after %s ends the loss: %t", tt.ahead, tt.wait, ends)
			}
		})
	}
}
