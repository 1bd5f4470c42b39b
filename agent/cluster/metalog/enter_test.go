package metalog

import (
	"testing"
	"time"

	"helenus"
)

type nobodyAlive struct{}

func (nobodyAlive) Alive(helenus.HostID) bool { return false }

// A node that is registered, but fails before it has stored the metadata, still joins. Its gossip knows no member.
func TestNodeFailsJustAfterRegistration(t *testing.T) {
	inBubble(t, 4, 1, func(b *bubble) {
		b.start(0, 1, 2)
		pass(40 * time.Second)
		n := b.nodes[3]
		n.start()
		for len(b.nodes[b.leader()].log.State().Nodes) < 4 {
			pass(100 * time.Microsecond)
		}
		b.net.set(func(from, to helenus.Endpoint) bool { return from == n.at || to == n.at })
		n.stop()
		b.net.set(nil)
		n.start()
		pass(time.Microsecond)
		n.log.loop.transport.Store(&transport{n.log.loop.transport.Load().wire, nobodyAlive{}})
		pass(10 * time.Minute)
		if !n.log.State().Founded() {
			t.Errorf("never joins: %s", n.log.Status().Waiting)
		}
	})
}
