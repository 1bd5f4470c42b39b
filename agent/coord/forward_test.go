package coord

import (
	"testing"

	"helenus"
	"helenus/internal/ring"
)

// TestAckFromBeforeRestart: an Ack for a write that this node sent before it was started again
// does not count for another write, which that replica may never have got.
func TestAckFromBeforeRestart(t *testing.T) {
	replica := &ring.Node{HostID: helenus.HostID{2}}
	forward := func() (*Coordinator, uint64) {
		c := New(Options{})
		op := &replicatedWrite{coord: c, copies: []replicaCopy{{node: replica}}}
		c.forwardedWrites.add(op)
		return c, op.id
	}
	_, old := forward()
	after, id := forward()
	if op, _ := after.forwardedWrites.find(id, replica.HostID); op == nil {
		t.Error("an Ack finds no write")
	}
	if op, _ := after.forwardedWrites.find(old, replica.HostID); op != nil {
		t.Error("an Ack from before the start counts for a write after it")
	}
}
