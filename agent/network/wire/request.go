package wire

import (
	"bytes"
	"fmt"
	"time"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
)

// Request is an incoming request. Its handler ends it by calling exactly one of Reply, Fail and Drop, and must not use
// it afterwards.
type Request struct {
	Message Message // if it is Borrowed, valid only until the request is ended
	From    helenus.HostID
	// Memory may be set by the handler. It is released when the response has been written or dropped.
	Memory budget.Reservation
	// ReplyBytesMax may be set by the handler, if the request shows that the caller accepts a response above
	// Options.FrameBytesMax. It must not exceed the caller's Options.ResponseBytesMax. The handler must then pay for a
	// large response with Memory.
	ReplyBytesMax int

	wire     *Wire
	verb     *verb
	open     bool
	deadline time.Duration

	call *Call // set for a request from this node
	// lent is the encoding of a message that this node has lent to itself. It is set only in the invariants build.
	lent []byte

	// Set for a request from another node.
	conn        *inbound
	id          uint64
	came, ended time.Duration // when it was read, and when wanted was called
	cost        int           // bytes charged for it
	body        []byte
	enc         encoder
}

// requestBytes is the memory charged for each request in addition to its body: for the Request itself, and for what its
// handler allocates.
const requestBytes = 1 << 10

// newRequest returns an open request. Only requests with Borrowed messages are pooled, together with their bodies.
func (w *Wire) newRequest(v *verb) (r *Request) {
	if v.requests.borrowed {
		r, _ = w.requests.Get().(*Request)
	}
	if r == nil {
		r = &Request{wire: w}
	}
	r.open = true
	r.verb = v
	r.ReplyBytesMax = 0
	return r
}

// Deadline returns the time at which the caller stops waiting.
func (r *Request) Deadline() time.Time { return r.wire.began.Add(r.deadline) }

// Expired reports whether the deadline has passed, so that work on the request would be wasted.
func (r *Request) Expired() bool { return r.wire.now() >= r.deadline }

// TimeLeft returns the time until the deadline, which is negative once that has passed.
func (r *Request) TimeLeft() time.Duration { return r.deadline - r.wire.now() }

// Reply sends the response m. The caller may reuse m once Reply returns. The exception is a Block, which Reply takes
// over and returns to its pool.
func (r *Request) Reply(m Message) {
	r.finish()
	b, _ := m.(*Block)
	if b != nil && b.frame != nil && len(b.Bytes) <= r.wire.opts.FrameBytesMax && r.call == nil && !r.Expired() {
		r.sendBlock(b)
		return
	}
	defer b.Release()
	if c := r.call; c != nil {
		r.replySelf(c, m)
		return
	}
	if r.wanted() {
		o := &r.wire.opts
		r.enc.encode(m, r.conn.lz4, o.CompressBytes)
		if n, limit := len(r.enc.body), max(o.FrameBytesMax, r.ReplyBytesMax); n > limit {
			r.encodeFailure(helenus.CodeServer,
				fmt.Sprintf("the response has %d bytes; the limit is %d", n, limit))
		} else {
			r.send(kindResponse, uint32((r.ended - r.came).Microseconds())) // less than the timeout, so it fits
		}
		return
	}
	r.conn.dropRequest(r)
}

func (r *Request) replySelf(c *Call, m Message) {
	v, self := r.verb, r.wire.opts.Self
	m, err := v.responses.pass(m)
	r.release()
	if err != nil {
		c.fail(errResponse(self, v, err))
		return
	}
	c.Response = m
	c.Err = nil
	c.Served = 0
	c.Owner.CallDone(c)
}

func errResponse(from Target, v *verb, err error) *Error {
	return failed(from, helenus.CodeProtocol, fmt.Sprintf("cannot decode the response to %s: %v", v.Name, err))
}

// Fail responds with an error. The code and message of a *helenus.Error are preserved.
func (r *Request) Fail(err error) {
	code, reason := failureOf(err)
	r.finish()
	if c := r.call; c != nil {
		r.verb.stats.failed.Add(1)
		to := r.wire.opts.Self
		r.release()
		c.fail(failed(to, code, reason))
		return
	}
	if r.wanted() {
		r.encodeFailure(code, reason)
		return
	}
	r.conn.dropRequest(r)
}

// Drop ends a request that expired before it was served. The caller gets a timeout.
func (r *Request) Drop() {
	r.finish()
	r.verb.stats.expired.Add(1)
	if c := r.call; c != nil {
		r.verb.stats.timedOut.Add(1)
		e := &Error{Kind: Timeout, To: r.wire.opts.Self, Reason: "no response to " + r.verb.Name + " in time"}
		r.release()
		c.fail(e)
		return
	}
	r.conn.dropRequest(r)
}

func (r *Request) finish() {
	assert.That(r.open, "wire: request completed twice")
	r.open = false
	if assert.Invariants && r.lent != nil {
		assert.That(bytes.Equal(r.lent, r.Message.AppendTo(nil)), "wire: a borrowed %s has changed", r.verb.Name)
		r.lent = nil
	}
}

// wanted reports whether the caller is still waiting for the response.
func (r *Request) wanted() bool {
	r.ended = r.wire.now()
	if r.ended >= r.deadline || r.conn.isClosed() {
		r.verb.stats.unanswered.Add(1)
		return false
	}
	return true
}

func (r *Request) encodeFailure(code helenus.ErrorCode, reason string) {
	r.enc.encodeText(reason)
	r.send(kindFailure, uint32(code))
}

func (e *encoder) encodeText(s string) {
	e.body = append(e.body[:0], s...)
	e.payload, e.flags = e.body, 0
	e.sum = checksum(e.payload)
}

func (r *Request) send(k kind, arg uint32) {
	h := r.enc.header(k, r.verb.ID, r.id, arg)
	r.conn.respond(r, h, nil)
}

// release frees what the request holds, and returns it to the pool if it came from there.
func (r *Request) release() {
	w, v := r.wire, r.verb
	r.Memory.Release()
	if !v.requests.borrowed {
		return
	}
	if r.call == nil {
		v.requests.recycle(r.Message)
	}
	if cap(r.body) > keepBytes {
		r.body = nil
	}
	checked.Poison(r.body)
	r.enc.shrink()
	r.Message = nil
	r.verb = nil
	r.call = nil
	r.conn = nil
	w.requests.Put(r)
}
