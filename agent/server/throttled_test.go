package server

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestWaitBehindRateLimit sends at once what the limit allows in half a minute.
func TestWaitBehindRateLimit(t *testing.T) {
	const (
		sent      = 150
		perSecond = 5
		waitMax   = 10 * time.Second
	)
	limit := func(o *Options) { o.RequestsPerSecond, o.WaitMax = perSecond, waitMax }
	inBubble(t, limit, func(h *harness) {
		nc := h.raw("10.0.0.1")
		defer nc.Close()
		send(nc, queries(sent, "park"))
		time.Sleep(2 * waitMax)
		synctest.Wait()

		rejected := int(h.server.stats.Overloaded.Load())
		started := h.engine.takeParked(h.T, sent-rejected)
		if want := perSecond * int(waitMax/time.Second); len(started) < want*3/4 || len(started) > want+2 {
			h.Errorf("%d requests have started, want about %d", len(started), want)
		}
		first, last := started[0].Ticket.Throttled, started[len(started)-1].Ticket.Throttled
		if first != 0 || (last-waitMax).Abs() > time.Second {
			h.Errorf("the first request was throttled for %v, and the last for %v", first, last)
		}

		for _, r := range started {
			r.Owner.RequestDone(r)
		}
		h.readAnswers(nc, sent)
	})
}

// backlog is a socketTimer whose bytes have arrived between four and two seconds ago, all of which is discounted.
type backlog struct {
	fixedWait
	now time.Time
}

func (b *backlog) arrived() (first, last time.Time) {
	return b.now.Add(-4 * time.Second), b.now.Add(-2 * time.Second)
}

func TestWaitInSocketBehindLimit(t *testing.T) {
	now := time.Unix(1e9, 0)
	c := newConn(New(Options{Budget: unlimited()}), &sink{})
	c.socket = &backlog{now: now}
	throttled := func() time.Duration {
		c.arrive(now, 2)
		c.arrivals.take(1)
		return c.ticket().Throttled
	}

	if got := throttled(); got != 0 {
		t.Errorf("a client that is slow to read counts as throttled for %v", got)
	}
	c.beginThrottling()
	if got := throttled(); got != 3*time.Second {
		t.Errorf("the request in the middle was throttled for %v, want 3s", got)
	}
}
