package replica

import (
	"context"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
)

// The verbs of this package. Every request but an Ack begins with the coordinator's metadata epoch; see atEpoch.
// The code of a failure has a reason; see Failed.
const (
	VerbMutation wire.VerbID = 32
	// VerbAck is sent to the coordinator by a replica that received a forwarded mutation. Package coord handles it.
	VerbAck       wire.VerbID = 33
	VerbRead      wire.VerbID = 34
	VerbReadLarge wire.VerbID = 36 // like VerbRead, but on the lane for large responses
	VerbConfirm   wire.VerbID = 37
)

// Verbs returns the requests that this node serves for others.
func (r *Replica) Verbs() []wire.Verb { return append(r.writeVerbs(), r.readVerbs()...) }

// Run resumes parked requests when the metadata that they wait for arrives, until ctx is done.
func (r *Replica) Run(ctx context.Context) error {
	for {
		changed := r.opts.States.Changed()
		r.parked.release(r)
		select {
		case <-ctx.Done():
			r.parked.refuseAll()
			return nil
		case <-changed:
		}
	}
}

// AtEpoch calls run for a request once this node's store has the tables of epoch e. run must complete the request.
func (r *Replica) AtEpoch(e meta.Epoch, q *wire.Request, run func(*wire.Request)) {
	r.atEpoch(e, q, func(_ *Replica, q *wire.Request) { run(q) })
}

// atEpoch calls run for a request whose coordinator has the metadata of epoch e. Usually it does so at once. If this
// node's metadata is older, the request is parked until epoch e arrives or the request's deadline passes. run must end
// the request.
func (r *Replica) atEpoch(e meta.Epoch, q *wire.Request, run func(*Replica, *wire.Request)) {
	if e <= r.opts.States.State().Epoch {
		run(r, q)
		return
	}
	from := q.From // another goroutine may complete q once it is parked
	if !r.parked.park(r, parkedRequest{e, q, run}) {
		q.Fail(helenus.Errorf(helenus.CodeOverloaded, "too many requests are waiting for newer metadata (limit %d)",
			parkedMax))
	}
	if r.opts.Fetcher != nil {
		r.opts.Fetcher.Behind(from, e)
	}
	if e <= r.opts.States.State().Epoch { // the epoch arrived while q was being parked
		r.parked.release(r)
	}
}

// CallSlack is added by coordinators to the timeout of a call, so that the request's own deadline always fires first.
// Otherwise the outcome would depend on a race between two timers.
const CallSlack = 50 * time.Millisecond
