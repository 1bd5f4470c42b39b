package coord

import (
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/checked"
)

// If several replicas in another datacenter need the same mutation, it crosses the WAN once: the first replica forwards
// it to the others, each of which sends an Ack directly to the coordinator. If the forwarder fails, or a replica has
// not acknowledged after half the write timeout, the coordinator sends to that replica directly. Applying a mutation
// twice is harmless.

// forwardedWrites holds the writes that have forwarded copies, so that an incoming Ack can be matched to its write by
// ID.
type forwardedWrites struct {
	mu   checked.Mutex // guards the fields below
	last uint64
	of   map[uint64]*replicatedWrite
}

func (w *forwardedWrites) add(op *replicatedWrite) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.of == nil {
		w.of = make(map[uint64]*replicatedWrite)
	}
	w.last++
	op.id = w.last
	w.of[op.id] = op
}

func (w *forwardedWrites) remove(op *replicatedWrite) {
	if op.id == 0 {
		return
	}
	w.mu.Lock()
	delete(w.of, op.id)
	w.mu.Unlock()
}

// chooseForwarders chooses, in each other datacenter, a replica that forwards the mutation.
func (r *replicatedWrite) chooseForwarders() {
	for i := range r.copies {
		x := &r.copies[i]
		if !x.alive || x.forwarded || x.node.Datacenter == r.coord.opts.Datacenter {
			continue
		}
		r.giveToForwarder(i)
	}
	if r.id == 0 {
		return
	}
	for i := range r.copies {
		if x := &r.copies[i]; len(x.message.Forward) > 0 {
			x.message.AckTo, x.message.ID = r.coord.opts.Self, r.id
		}
	}
}

// giveToForwarder makes the replica of copy i a forwarder. It will pass the mutation on to the other replicas in its
// datacenter that get the same payload and come later in the list of copies. The order of replicas depends on the key,
// so the work of forwarding is spread over the datacenter.
func (r *replicatedWrite) giveToForwarder(i int) {
	x := &r.copies[i]
	for j := i + 1; j < len(r.copies); j++ {
		y := &r.copies[j]
		if !y.alive || y.forwarded || y.node.Datacenter != x.node.Datacenter || &y.payload[0] != &x.payload[0] ||
			len(x.message.Forward) == forwardMax {
			continue
		}
		y.forwarded = true
		x.message.Forward = append(x.message.Forward, y.node.HostID)
		if r.id == 0 {
			r.coord.forwardedWrites.add(r)
		}
	}
}

// forwardMax limits how many replicas one forwarder serves.
const forwardMax = 255

// sendForwardedDirectly is called when the request to x, a forwarder, has failed. It sends the copies that x should
// have forwarded directly to their replicas.
func (r *replicatedWrite) sendForwardedDirectly(x *replicaCopy) {
	for i := range r.copies {
		y := &r.copies[i]
		if y.forwarded && y.node.Datacenter == x.node.Datacenter && &y.payload[0] == &x.payload[0] {
			r.sendUnacknowledged(y)
		}
	}
}

// intermediateTimeout is called partway to the write's deadline. It stops waiting for this node's own
// copy (see ownCopyWaitMax), and sends the forwarded copies that have not been acknowledged directly to their replicas.
// Then it queues the write again: for half of its timeout if it still holds a place, and otherwise for its final
// deadline.
func (r *replicatedWrite) intermediateTimeout() {
	r.mu.Lock()
	r.waitsForOwnCopy = false
	answer := r.outcomeLocked()
	r.mu.Unlock()
	r.updatePlace()
	answer.finishOrRetry(r.coord)
	for i := range r.copies {
		if y := &r.copies[i]; y.forwarded {
			r.sendUnacknowledged(y)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.ended { // otherwise nothing would remove it from the queue before its deadline
		r.coord.deadlines.requeue(r, r.place.IsHeld())
	}
}

// sendUnacknowledged sends a forwarded copy directly to its replica, unless its outcome is already known or it has
// already been sent directly.
func (r *replicatedWrite) sendUnacknowledged(y *replicaCopy) {
	left := r.end - r.coord.deadlines.now()
	r.mu.Lock()
	ask := !y.sentDirectly && !y.settled && left > 0
	y.sentDirectly = y.sentDirectly || ask
	r.mu.Unlock()
	if ask {
		r.sendCopy(y, left)
	}
}

func newAck() wire.Message { return new(replica.Ack) }

// Verbs returns the requests that this package serves for other nodes.
func (c *Coordinator) Verbs() []wire.Verb {
	return []wire.Verb{
		{
			ID:         replica.VerbAck,
			Name:       "MUTATION_ACK",
			Lane:       wire.Small,
			Timeout:    5 * time.Second,
			NewRequest: newAck,
			Handle:     c.acked,
		},
		{
			ID:          VerbCount,
			Name:        "COUNTER_MUTATION",
			Lane:        wire.Small,
			Timeout:     5 * time.Second,
			NewRequest:  newCountRequest,
			NewResponse: newCountResponse,
			Handle:      c.leadCounterWrite,
		},
		c.lwt.Verb(),
	}
}

// acked handles the Ack for a forwarded copy.
func (c *Coordinator) acked(q *wire.Request) {
	ack, from := *q.Message.(*replica.Ack), q.From
	q.Reply(nil)
	op, x := c.forwardedWrites.find(ack.ID, from)
	if op == nil {
		return // the write has already finished
	}
	var err error
	if ack.Failed {
		err = replica.Failed(ack.Reason, "replica failed to apply a forwarded mutation")
	}
	op.settleCopy(x, err)
}

// find looks up a write by ID, and returns it along with its copy for the given node. Both are nil if there is no such
// write or copy.
func (w *forwardedWrites) find(id uint64, from helenus.HostID) (*replicatedWrite, *replicaCopy) {
	w.mu.Lock()
	defer w.mu.Unlock()
	op := w.of[id]
	if op == nil {
		return nil, nil
	}
	for i := range op.copies {
		if x := &op.copies[i]; x.node.HostID == from {
			return op, x
		}
	}
	return nil, nil
}
