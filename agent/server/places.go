package server

import (
	"time"

	"helenus/agent/admission"
	"helenus/agent/query/stats"
	"helenus/internal/cql/proto"
	"helenus/internal/pause"
)

// This file applies load shedding to the requests that wait for a place in a window; see package admission.

// ticket returns the ticket of the request that the reader has taken last.
func (c *conn) ticket() admission.Ticket {
	return admission.Ticket{Client: c.client, Arrived: c.reachedNode(), Throttled: c.throttledTime()}
}

// rejectEarly rejects a call if the connection sheds requests, and already has enough of its kind waiting to fill the
// places that become free. It reports whether it did. Planning a request only to reject it later would take several
// times as long, and a flood would leave the node no time for anything else.
func (c *conn) rejectEarly(k *call) bool {
	s := c.server
	if s.opts.Statements == nil || k.traced != nil || !c.client.IsWaiting() || !c.slice.shedding.isActive(c.begins) {
		return false
	}
	if !c.client.IsBacklogged(s.opts.Statements.KindsOf(&k.request), c.begins) {
		return false
	}

	c.hasRejected = true
	c.slice.outcome.Store(refusedLate)
	s.queue.noteRefusal(c.begins, &c.slice)
	s.stats.Overloaded.Add(1)
	s.stats.Errors.Add(1)
	s.opts.Statements.CountFailure(&c.session, k.request.PreparedID(), stats.Overloaded)
	c.noteShed(c.begins)

	if c.rejection == nil {
		c.rejection = proto.AppendError(nil, c.version, c.errBacklog())
	}
	k.response = append(k.response[:0], c.rejection...)
	k.send(proto.OpError)
	return true
}

// collectTime is how long a reader that has rejected requests early lets further ones collect in its socket. Drivers
// retry at once, so it would otherwise spend its time on system calls for a few rejections each.
const collectTime = 50 * time.Millisecond

// letOthersRun is called between two socket reads of an overloaded node.
func (c *conn) letOthersRun() {
	hasRejected := c.hasRejected
	c.hasRejected = false
	if hasRejected && c.begins.Sub(c.arrivals.current()) < collectTime {
		pause.For(c.running, collectTime)
		return
	}
	c.yield() // more data is probably waiting
}

// HasWaitedTooLong implements admission.Connection.
func (c *conn) HasWaitedTooLong(waited, timeout time.Duration) bool {
	return c.server.queue.rejectsWaiter(c.server.now(), waited, timeout, &c.slice.shedding)
}

// Reject implements admission.Connection.
func (c *conn) Reject(waited time.Duration) error {
	now, q := c.server.now(), &c.server.queue
	if !q.isOverloaded(now) {
		c.beginOverload(now, waited)
	}
	q.noteRefusal(now, &c.slice)
	return c.shed(now, waited, true /* hasUsedShare */)
}
