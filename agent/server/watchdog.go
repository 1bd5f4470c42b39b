package server

import (
	"context"
	"time"
)

const (
	// writeTimeout is how long a client may leave responses unread or a request incomplete.
	writeTimeout = 30 * time.Second
	// startTimeout is how long a connection may be silent before it has completed STARTUP and authentication.
	startTimeout = time.Minute
)

// watchdog closes stalled and idle connections. One goroutine that checks four times per timeout is cheaper than a
// deadline on every read and write, but a timeout may fire up to 25% late.
func (s *Server) watchdog(ctx context.Context) {
	every := func() time.Duration {
		every := writeTimeout
		if idle := s.limits.Load().IdleTimeout; idle > 0 {
			every = min(every, idle)
		}
		return max(every/4, time.Millisecond)
	}
	timer := time.NewTimer(every())
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-timer.C:
			for _, c := range s.all() {
				c.check(now)
			}
			timer.Reset(every())
		}
	}
}

func (c *conn) check(now time.Time) {
	moved := c.activity.Load()
	if moved != c.seen {
		c.seen, c.since = moved, now
		return
	}

	c.mu.Lock()
	writing, idle := c.unwritten > 0, c.owedLocked() == 0
	c.mu.Unlock()
	if idle && c.oversized.Swap(false) {
		// An expired deadline wakes the reader, which then shrinks its buffers.
		_ = c.nc.SetReadDeadline(time.Unix(1, 0)) // fails when the connection is gone
	}

	still := now.Sub(c.since)
	limit := c.server.limits.Load().IdleTimeout
	starting := c.driver.Load() == nil || (c.server.opts.Auth != nil && c.user.Load() == nil)
	switch {
	case writing && still >= writeTimeout:
		c.server.opts.Log.Info("closing client connection: client is not reading responses", "client", c.session.Client)
		c.close()
	case idle && c.partial.Load() && still >= writeTimeout:
		c.server.opts.Log.Info("closing client connection: timed out reading a partial request",
			"client", c.session.Client)
		c.close()
	case idle && starting && still >= startTimeout:
		c.close()
	case idle && limit > 0 && still >= limit:
		c.close()
	}
}
