package coord

import (
	"testing"
	"time"

	"helenus/internal/ring"
)

// TestStaleTimerIgnoresPreparedRead lets the timer of a pooled partRead's previous use fire between prepare and start.
// It must neither send a request nor end the read.
func TestStaleTimerIgnoresPreparedRead(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		past := time.Now().Add(-time.Hour)
		for name, deadline := range map[string]time.Time{"speculation": past.Add(2 * time.Hour), "deadline": past} {
			g := c.all[0].coord.newPartRead()
			g.fireAt, g.deadline, g.command = past, deadline, *c.command("ks", 1)
			g.contacts = contacts{nodes: []*ring.Node{{}, {}, {}}, blockFor: 2}
			g.prepare(&replicatedRead{r: &Read{State: c.state}}, false)
			if n := g.timerFired(nil); len(n.send) > 0 || n.notify != nil {
				t.Errorf("a stale %s timer sent %d requests; ended the read: %t", name, len(n.send), g.ended)
			}
		}
	})
}
