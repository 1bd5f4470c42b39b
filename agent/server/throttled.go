package server

import "time"

// This file measures how long the rate and memory limits delay requests. While the reader waits for one request, the
// later ones wait in its buffer and in the socket. Load shedding ignores that time, but the client does not.

// throttle is what a connection's reader knows about its waits at those limits.
type throttle struct {
	// hasBacklog is set from a wait until a read leaves the socket empty.
	hasBacklog bool
	// affectsRead is set if the requests of the last read may have been delayed. first and spread then replace the
	// fields of conn.arrivals, from which the waits are discounted.
	affectsRead bool
	first       time.Time
	spread      time.Duration
}

// beginThrottling is called before the reader waits at a limit.
func (c *conn) beginThrottling() {
	if !c.throttle.affectsRead {
		c.throttle = throttle{affectsRead: true, first: c.arrivals.first, spread: c.arrivals.spread}
	}
	c.throttle.hasBacklog = true
}

// dateThrottledRead is called after each read from the socket.
func (c *conn) dateThrottledRead() {
	c.throttle.affectsRead = c.throttle.hasBacklog && c.socket != nil
	if c.throttle.affectsRead {
		first, last := c.socket.arrived()
		c.throttle.first, c.throttle.spread = first, last.Sub(first)
	}
}

// throttledTime returns how long the limits have delayed the request that was taken last.
func (c *conn) throttledTime() time.Duration {
	if !c.throttle.affectsRead {
		return 0
	}

	actual := c.arrivals
	actual.first, actual.spread = c.throttle.first, c.throttle.spread
	return max(0, c.arrivals.current().Sub(actual.current()))
}
