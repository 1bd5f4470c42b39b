package server

import (
	"cmp"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"helenus"
	"helenus/agent/query/stats"
	"helenus/internal/cql/proto"
	"helenus/internal/pause"
)

// When a request exceeds a memory or rate limit, the server applies backpressure: it stops reading from the connection
// until the request fits, which the client sees as latency. The client gets an Overloaded error instead if it set
// THROW_ON_OVERLOAD, or after Options.WaitMax.

// host is the state shared by all connections from one address.
type host struct {
	connections int          // guarded by Server.mu
	bytes       atomic.Int64 // charged for requests, responses and partial frames
}

const (
	// A blocked reader polls with exponential backoff between these bounds. It cannot be signalled, because memory is
	// also released by packages that know nothing about clients.
	holdMin = time.Millisecond
	holdMax = 64 * time.Millisecond
)

// enter admits a request of sizeBytes that needs cost bytes of memory. The warning is set if the request was delayed
// by backpressure.
func (c *conn) enter(sizeBytes, cost int) (warning string, refused *helenus.Error) {
	if c.server.refusing.Load() {
		return "", helenus.Errorf(helenus.CodeOverloaded, "Server is shutting down")
	}
	if refused := c.awaitSlice(sizeBytes); refused != nil {
		return "", refused
	}

	// Check the role's limit first, so that requests that exceed it do not use up the limit shared by all clients.
	if r := c.role.Load(); r != nil {
		if warning, refused = c.awaitRate(r.rate.Load(), r.name); refused != nil {
			return "", refused
		}
	}
	global, refused := c.awaitRate(c.server.rate.Load(), "")
	if refused != nil {
		return "", refused
	}
	warning = cmp.Or(warning, global)

	if c.admit(cost) {
		return warning, nil
	}

	limit := c.server.limits.Load().InFlightPerHost
	memory := c.server.opts.Budget
	if need := int64(cost + c.held); need > memory.Limit() {
		// Drivers retry Overloaded, which cannot help here.
		return "", helenus.Invalid("Request of %d bytes needs %d bytes of memory, but all "+
			"requests together may use %d. Send smaller requests, use bind markers instead of many literals, or "+
			"raise native_transport_max_request_data_in_flight or memory_limit.",
			sizeBytes, need, memory.Limit())
	}

	if c.throwOnOverload || !c.hold(func() bool { return c.admit(cost) }) {
		return "", c.overloaded("Request breached limit on bytes in flight. (Endpoint: %d/%d bytes, "+
			"Global: %d/%d bytes.) Server is currently in an overloaded state and cannot accept more requests.",
			c.host.bytes.Load(), limit, memory.Used(), memory.Limit())
	}
	return fmt.Sprintf("Request breached limit(s) on bytes in flight (Endpoint: %d, Global: %d) and triggered "+
		"backpressure.", limit, memory.Limit()), nil
}

// countRefusal counts a request that enter has refused. id is that of its prepared statement, or nil.
func (c *conn) countRefusal(id []byte, refused *helenus.Error) {
	// Drivers send the requests that a stopping node refuses to the next one, so a restart must not raise an alert.
	if s := c.server; s.opts.Statements != nil && !s.refusing.Load() {
		s.opts.Statements.CountFailure(&c.session, id, stats.OutcomeOf(refused, 0))
	}
}

// peekPreparedID returns the statement ID of an EXECUTE without decoding the frame, or nil. Behind a custom payload it
// returns other bytes, which match no statement.
func peekPreparedID(e proto.Envelope) []byte {
	const lengthBytes, idBytes = 2, 16
	if e.Op != proto.OpExecute || len(e.Body) < lengthBytes+idBytes {
		return nil
	}
	return e.Body[lengthBytes:][:idBytes]
}

// awaitSlice applies load shedding to the next request. It returns once that may start, or an error if it is rejected.
func (c *conn) awaitSlice(sizeBytes int) *helenus.Error {
	c.arrivals.take(proto.HeaderSize + sizeBytes)
	for {
		now := c.beginTime()
		waited := now.Sub(c.arrivals.current())
		a, began := c.server.queue.admit(now, waited, &c.slice)
		if began {
			c.beginOverload(now, waited)
		}
		switch a {
		case startNow:
			// A hot partition gets only the places that the connection's other requests leave.
			if c.slice.watchesPartitions() && c.client.IsWaiting() && c.slice.shedding.isActive(now) {
				c.slice.admitsHot.Store(false)
			}
			return nil
		case reject:
			return c.shed(now, waited, waited < waitMax)
		}
		c.flush()
		c.yield()
		c.slice.begin()
		c.setDraining()
	}
}

func (c *conn) beginOverload(now time.Time, waited time.Duration) {
	c.server.opts.Log.Warn("node is overloaded, shedding requests", "waited", waited, "client", c.session.Client)
	c.server.rejections.begin(now)
}

// yield lets the readers of other connections run.
func (c *conn) yield() {
	began := c.server.now()
	runtime.Gosched()
	c.slice.yielded = c.server.now().Sub(began)
}

// awaitRate applies the rate limit of a role or, if role is empty, the limit for all clients. r may be nil.
func (c *conn) awaitRate(r *rate.Limiter, role string) (warning string, _ *helenus.Error) {
	if r == nil || r.Allow() {
		return "", nil
	}
	breached := fmt.Sprintf("Request breached global limit of %d requests/second", int(r.Limit()))
	if role != "" {
		breached = fmt.Sprintf("Request breached limit of %d requests/second for role %s", int(r.Limit()), role)
	}

	// If each request waited for the whole limit in turn, a client that keeps sending would never be served in time.
	hasWaitedEnough := c.throttledTime() >= c.server.queue.waitLimit()
	if c.throwOnOverload || hasWaitedEnough || !c.hold(r.Allow) {
		return "", c.overloaded("%s. Server is currently in an overloaded state and cannot accept more requests.",
			breached)
	}
	return breached + " and triggered backpressure.", nil
}

func (c *conn) overloaded(format string, args ...any) *helenus.Error {
	c.server.stats.Overloaded.Add(1)
	return helenus.Errorf(helenus.CodeOverloaded, format, args...)
}

// growBuffers charges for growth of the decoder's buffers while the reader is decoding the bytes of one socket read. It
// waits even if the client set THROW_ON_OVERLOAD, because a partial message cannot be answered.
func (c *conn) growBuffers(heldBytes int) bool {
	if int64(heldBytes-bufferFree) > c.server.opts.Budget.Limit() { // waiting cannot help
		c.neverFits = true
		return false
	}
	return c.chargeBuffers(heldBytes) || c.hold(func() bool { return c.chargeBuffers(heldBytes) })
}

// hold is like wait, but first writes the pending responses. The reader can therefore call it while it is still
// starting the requests from one socket read.
func (c *conn) hold(enter func() bool) bool {
	c.flush()
	defer c.setDraining()
	return c.wait(enter)
}

// wait blocks the reader until the callback enter returns true. It gives up and returns false after Options.WaitMax or
// when the connection ends. It does not block at all if the client has not completed STARTUP and authentication.
func (c *conn) wait(enter func() bool) bool {
	if !c.ready || c.unauthenticated {
		return false
	}
	c.beginThrottling()
	defer c.discountBackpressure(c.server.now(), c.client.IsWaiting())
	c.server.stats.Delayed.Add(1)
	c.server.stats.Holding.Add(1)
	defer c.server.stats.Holding.Add(-1)
	began := time.Now()
	for try := 0; time.Since(began) < c.server.queue.waitLimit(); try++ {
		timer := time.NewTimer(pause.Backoff{Min: holdMin, Max: holdMax}.Delay(try))
		select {
		case <-timer.C:
		case <-c.running.Done():
			timer.Stop()
			return false
		}
		if enter() {
			return true
		}
	}
	return false
}

// charge reserves n bytes for the connection. The per-address limit may be exceeded by one charge; otherwise a request
// larger than the limit could never be admitted.
func (c *conn) charge(n int) bool {
	if !c.overdrawn && c.host.bytes.Load()-int64(c.held) >= c.server.limits.Load().InFlightPerHost {
		return false
	}
	if !c.server.opts.Budget.Charge(int64(n)) {
		return c.overdraw(n)
	}
	c.host.bytes.Add(int64(n))
	return true
}

// overdraw charges n bytes beyond the budget, and reports whether it may. A connection keeps the part of a large
// request that it has read while it waits for more memory, so such connections could all wait for each other. To
// prevent that, one of them at a time may exceed the budget until its request has started. The next one can do so only
// once the budget is within its limit again.
func (c *conn) overdraw(n int) bool {
	memory := c.server.opts.Budget
	if c.held == 0 || int64(c.held+n) > memory.Limit() {
		return false
	}
	if !c.overdrawn && (memory.Used() > memory.Limit() || !c.server.overdrawn.CompareAndSwap(false, true)) {
		return false
	}
	c.overdrawn = true
	c.force(n)
	return true
}

// endOverdraft lets another connection exceed the budget.
func (c *conn) endOverdraft() {
	if c.overdrawn {
		c.overdrawn = false
		c.server.overdrawn.Store(false)
	}
}

// force charges n bytes that are already allocated, ignoring the limits.
func (c *conn) force(n int) {
	c.server.opts.Budget.Force(int64(n))
	c.host.bytes.Add(int64(n))
}

func (c *conn) release(n int) {
	c.server.opts.Budget.Release(int64(n))
	c.host.bytes.Add(-int64(n))
}
