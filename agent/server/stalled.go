package server

import "time"

// This file dates the requests that have arrived while the whole process was stalled. A read that is blocked during a
// stall seems to get its data when the process resumes, so these requests would never count as slow.
//
// Only their tickets get the earlier time. Load shedding keeps the socket's estimate, because a stall is no overload.

// resumeTime is how long the readers may take to wake up after a stall.
const resumeTime = 250 * time.Millisecond

// dataTimer is a connection that knows when it has last received data, even if nobody was reading.
type dataTimer interface {
	// SinceLastData returns the time since then, or 0 if it is unknown. It may take a system call.
	SinceLastData() time.Duration
}

// arrivalsInStall estimates when the requests of a read have arrived, if the process has just resumed from a stall.
// Otherwise it returns nil.
func (c *conn) arrivalsInStall(now time.Time) *arrivals {
	s := c.server.opts.Stalls.Latest(now)
	if s.Ended.IsZero() || now.Sub(s.Ended) > resumeTime {
		return nil
	}

	// A client that waits for each response has sent its only request early in the stall, and not at its end.
	last := now
	if c.data != nil {
		last = latest(now.Add(-c.data.SinceLastData()), s.Began)
	}

	first := latest(s.Began, c.emptied)
	if first.After(last) {
		first = last
	}
	return &arrivals{first: first, spread: last.Sub(first)}
}

// reachedNode returns when the request that was taken last has reached the node.
func (c *conn) reachedNode() time.Time {
	at := c.arrivals.current()
	if c.inStall == nil {
		return at
	}

	inStall := c.arrivals
	inStall.first, inStall.spread = c.inStall.first, c.inStall.spread
	if earlier := inStall.current(); earlier.Before(at) {
		return earlier
	}
	return at
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
