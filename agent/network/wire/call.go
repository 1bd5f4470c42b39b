package wire

import (
	"context"
	"fmt"
	"time"

	"helenus"
	"helenus/internal/assert"
)

// Caller sends requests. It is a Wire, except in tests.
type Caller interface {
	Call(to Target, c *Call)
}

// CallOwner is notified when a call has ended. CallDone can run on any goroutine, and must not block.
type CallOwner interface {
	CallDone(c *Call)
}

// Call is a request to a node, and later its result. The caller sets the first four fields and must not touch the Call
// until CallDone, after which it may be reused.
type Call struct {
	Verb    VerbID
	Request Message
	Timeout time.Duration // zero means the verb's default
	Owner   CallOwner

	// Response is nil if Err is set, and for a verb without a response. If it is Borrowed, it is valid only until
	// CallDone returns.
	Response Message
	Err      error // an *Error
	// Served is how long the other node took from reading the request to responding. It is 0 if Err is set, for a call
	// to this node itself, and for a response that is a Block.
	Served time.Duration
}

func (c *Call) fail(err error) {
	c.Response = nil
	c.Err = err
	c.Served = 0
	c.Owner.CallDone(c)
}

// Call sends a request without blocking. c.Owner is notified exactly once, possibly before Call returns.
//
// If the target is this node, the handler runs on the caller's goroutine. Only the handler ends such a call, so it must
// honor the deadline.
func (w *Wire) Call(to Target, c *Call) {
	v := w.verb(c.Verb)
	if v == nil || c.Owner == nil {
		assert.That(false, "wire: call of verb %d with owner %v", c.Verb, c.Owner)
	}
	timeout := c.Timeout
	if timeout <= 0 {
		timeout = v.Timeout
	}
	v.stats.called.Add(1)
	if to.ID == w.opts.Self.ID || (to.ID == (helenus.HostID{}) && to.Addr == w.opts.Self.Addr) {
		w.callSelf(v, c, timeout)
		return
	}
	for {
		p := w.peer(to)
		if p == nil {
			v.stats.overloaded.Add(1)
			c.fail(failed(to, helenus.CodeOverloaded, "too many peers"))
			return
		}
		if p.linkFor(v).call(v, c, timeout) {
			return
		}
	}
}

func (w *Wire) callSelf(v *verb, c *Call, timeout time.Duration) {
	v.stats.local.Add(1)
	if v.Handle == nil {
		v.stats.failed.Add(1)
		c.fail(failed(w.opts.Self, helenus.CodeProtocol, "this node has no handler for "+v.Name))
		return
	}
	m, err := v.requests.pass(c.Request)
	if err != nil {
		v.stats.failed.Add(1)
		c.fail(failed(w.opts.Self, helenus.CodeProtocol, fmt.Sprintf("cannot decode request %s: %v", v.Name, err)))
		return
	}
	r := w.newRequest(v)
	r.call = c
	r.deadline = w.now() + timeout
	r.Message = m
	r.From = w.opts.Self.ID
	if assert.Invariants && m != nil && m == c.Request {
		r.lent = m.AppendTo(nil)
	}
	v.stats.handled.Add(1)
	v.handle(r)
}

// Do sends a request and waits for the response, which must not be Borrowed. It sets c.Owner. If ctx ends first, Do
// returns ctx's error and leaves the call running. If ctx has ended already, Do sends nothing.
func Do(ctx context.Context, w Caller, to Target, c Call) (Message, error) {
	// Nobody would undo the request's effect. A cancelled copy, for example, would open a session for each of its
	// remaining tables, and the source would keep their SSTables until the sessions expire.
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	done := make(callDone)
	c.Owner = done
	w.Call(to, &c)
	select {
	case <-done:
		return c.Response, c.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// callDone is closed when a call has ended.
type callDone chan struct{}

// CallDone implements CallOwner.
func (done callDone) CallDone(*Call) { close(done) }
