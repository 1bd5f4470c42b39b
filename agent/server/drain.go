package server

import (
	"time"
)

// The native protocol cannot tell a client to stop sending, and a request that races with the close of its connection
// fails with an unknown outcome. So a stopping server keeps serving, and closes each connection when a request is least
// likely to be in transit. The longer the shutdown takes, the more readily it closes connections that are still in use.
const (
	// At first, a connection is closed when it has been silent for drainQuiet.
	drainQuiet = 100 * time.Millisecond
	// After drainHurry, it is closed as soon as it has no request in flight.
	drainHurry = time.Second
	// After drainRefuse, new requests are refused as overloaded, which drivers retry on another node.
	drainRefuse = 2 * time.Second

	drainPoll = 7 * time.Millisecond
)

// drain returns when all connections have been closed without losing a response, or after
// Options.DrainTimeout. The listener must be closed.
func (s *Server) drain() {
	if s.opts.DrainTimeout == nil {
		return
	}
	defer s.refusing.Store(false)

	type activity struct {
		moved uint64
		since time.Time
	}
	began := time.Now()
	timeout := s.opts.DrainTimeout()
	seen := map[*conn]activity{}
	ticker := time.NewTicker(drainPoll)
	defer ticker.Stop()

	for now := began; ; now = <-ticker.C {
		open := s.all()
		elapsed := now.Sub(began)
		if len(open) == 0 {
			return
		}
		if elapsed >= drainRefuse+timeout {
			s.opts.Log.Warn("closing client connections with requests in flight", "connections", len(open))
			return
		}

		s.refusing.Store(elapsed >= drainRefuse)
		for _, c := range open {
			last, ok := seen[c]
			if moved := c.activity.Load(); !ok || moved != last.moved {
				last = activity{moved, now}
				seen[c] = last
			}
			if (elapsed >= drainHurry || now.Sub(last.since) >= drainQuiet) && c.isIdle() {
				c.close()
			}
		}
	}
}

// isIdle reports whether the connection has no request in progress and no response to write.
func (c *conn) isIdle() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.inFlight == 0 && c.unreadLocked() == 0 && !c.draining && !c.partial.Load()
}
