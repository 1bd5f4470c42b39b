package replication

import (
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/token"
)

// repairedSince returns the time up to which ks.h is fully repaired, according to a node's metadata.
func (h *hinting) repairedSince(n *sim.Node) time.Time {
	s := n.State()
	if s == nil {
		return time.Time{}
	}
	return time.Unix(s.RepairedSince(s.Schema.Keyspaces["ks"].Tables["h"].ID, token.Whole()), 0)
}

// TestAutomaticRepair checks that scheduled repair delivers missed writes without hints, although the repairing node is
// killed repeatedly, and that no repair remains registered.
func TestAutomaticRepair(t *testing.T) {
	inHinting(t, map[string]string{"hinted_handoff_enabled": "false"}, func(h *hinting) {
		h.Operate(h.other, "/repair/schedule", `{"interval_seconds": 60}`)
		h.KillAndWait(h.absent)
		h.write("h", 0, 200)
		h.RestartAndWait(h.absent)
		back := time.Now()
		for range 3 {
			var runner *sim.Node
			found := h.RunUntil(5*time.Minute, func() bool {
				for _, n := range h.Nodes {
					s := h.coordinator.State()
					if s != nil && len(s.Repairs) > 0 && s.Repairs[0].Host == n.HostID() {
						runner = n
					}
				}
				return runner != nil
			})
			if !found {
				h.Errorf("no repair started")
				return
			}
			h.RunFor(time.Duration(h.Rand().IntN(8)) * time.Second)
			h.Kill(runner)
			h.RunFor(time.Duration(h.Rand().IntN(40)) * time.Second)
			h.RestartAndWait(runner)
		}
		if !h.RunUntil(10*time.Minute, func() bool { return h.repairedSince(h.coordinator).After(back) }) {
			h.Errorf("not repaired since %v: %+v", h.repairedSince(h.coordinator), h.coordinator.State().Repairs)
		}
		h.Operate(h.coordinator, "/repair/schedule", `{"paused": true}`)
		if !h.RunUntil(3*time.Minute, func() bool { return len(h.coordinator.State().Repairs) == 0 }) {
			h.Errorf("repairs remain in the metadata: %+v", h.coordinator.State().Repairs)
		}
		h.wantHas("h", 200)
		h.Want(h.coordinator, helenus.Quorum, "SELECT count(*) FROM ks.h", "200")
	})
}
