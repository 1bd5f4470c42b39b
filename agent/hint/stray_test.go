package hint

import (
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// storeFor stores 30 hints for a node, all of partitions that it replicates.
func (c *lateWrites) storeFor(node int) {
	state := c.s.State()
	for stored := 0; stored < 30; {
		c.keys++
		at := state.Partitioner.Token([]byte{0, 0, byte(c.keys >> 8), byte(c.keys)})
		if state.Placement("ks").Replicates(hostID(node), at) {
			began := state.WriteStartAt(c.s.now().UnixMilli())
			c.s.all[0].hints.Store(hostID(node), state, c.s.mutation(c.keys, "t"), began)
			stored++
		}
	}
	time.Sleep(2 * time.Second)
}

// nudge makes a node give up one token, which changes the replicas of no other node's ranges.
func (c *lateWrites) nudge(node int) {
	to := token.FromInt64(c.s.State().Node(hostID(node)).Tokens[0].Int64() - 1)
	c.s.apply(meta.BeginMovement{Moving: []meta.Relocation{{Host: hostID(node), Tokens: []token.Token{to}}}})
	c.endMovement()
}

func isNode1(n *ring.Node) bool { return n.HostID == hostID(1) }

// While tokens are balanced, every long repair sees a movement. Hints for a dead node would stop all purging.
func TestMovementLowersNoRunningRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLateWrites(t, 1)
		defer c.s.end()
		c.setFault(1, isDown)
		c.storeFor(1)
		isLowered := c.repairWithout(isNode1, func() {
			c.nudge(1)
			if len(c.s.State().Repairs) == 0 {
				t.Fatal("the movement has canceled the repair")
			}
		})
		if isLowered {
			t.Error("the repair of other ranges is lowered")
		}
	})
}

// In a large cluster, a holder's share of the rate limit is so small that a delivery takes hours.
func TestSearchDoesNotWaitForSlowDelivery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLateWrites(t, 1)
		defer c.s.end()
		c.s.mu.Lock()
		c.s.settings.BytesPerSec = lateNodes
		c.s.mu.Unlock()
		c.storeFor(1)
		c.nudge(1)
		time.Sleep(2 * time.Second)
		if c.repairWithout(isNode1, func() {}) {
			t.Error("the repair of other ranges is lowered")
		}
		if c.s.all[0].hints.undelivered(nil) == 0 {
			t.Error("the delivery has ended too early")
		}
	})
}

// The queues of unreachable nodes must not take all slots in turn.
func TestUnreachableNodesStarveNoDelivery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLateWrites(t, 1)
		defer c.s.end()
		c.s.adjust = func(opts *Options) {
			opts.DeliveriesMax = 1
			opts.Interval = retryAfter // so that a few nodes have the effect of a dozen
		}
		c.s.all[0].end()
		c.s.all[0].start()
		for node := 1; node < lateNodes-1; node++ {
			c.setFault(node, isUnreachable)
			c.storeFor(node)
		}
		c.storeFor(lateNodes - 1)
		time.Sleep(2 * time.Minute)
		if delivered := c.s.all[0].hints.Stats().Delivered.Load(); delivered != 30 {
			t.Errorf("the reachable node has received %d hints, want 30", delivered)
		}
	})
}

// A repair that begins right after a movement is not canceled by it, and may cover hints that are now stray.
func TestRepairBeforeSearchDropsNoHint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLateWrites(t, 1)
		defer c.s.end()
		c.setFault(1, isDown)
		c.storeFor(1)
		c.beginMovement(1)
		c.endMovement()
		if !c.repair() {
			t.Error("the repair is not lowered")
		}
		if c.s.all[0].hints.Stats().Delivered.Load() == 0 {
			t.Error("no stray hint has reached its new replicas")
		}
	})
}
