package coord

import (
	"testing"
	"time"

	"helenus"
	"helenus/internal/meta"
)

// Node 3 is cut off between the decision of its round and the commit, and so cannot lower a repair. The round is too
// young for that repair to finish it. If the refused hints marked it as applied, its row would be lost.
func TestRefusedCommitLeavesRoundOpen(t *testing.T) {
	s := fourNodes
	s.hinted = true
	run(t, s, func(c *nodes) {
		k := c.key(0)
		commits := &withoutCommits{Caller: c.all[3].wire}
		commits.Store(true)
		c.all[3].coord.opts.Wire = commits
		done := c.startAdding(3, k, helenus.Quorum, func() {})
		time.Sleep(10 * soon)
		c.isolate(3, true)

		before := time.Now().Unix() - 10
		c.beginRepair(before)
		c.learn(c.state, 0, 1, 2)
		time.Sleep(15 * time.Second)
		if err := <-done; err == nil || c.hasUnfinished(0, before) || c.all[3].kept.Stats().Stored.Load() != 3 {
			c.Fatalf("want a failed commit, three hints, and no round for the repair; the statement returned %v", err)
		}
		c.change(meta.EndRepair{ID: meta.RepairID{1}, Success: true})

		c.isolate(3, false)
		time.Sleep(time.Minute)
		c.wantNoHints(3)
		c.wantRows(0, helenus.Serial, c.command("ks", k), "1=1")
	})
}
