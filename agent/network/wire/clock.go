package wire

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"helenus/internal/checked"
)

// clock is the Wire's only timer. It wakes watchClock at the earliest of all deadlines.
type clock struct {
	at atomic.Int64 // when the timer fires, as a time.Duration since Wire.began

	mu    checked.Mutex // guards setting at and timer together
	timer *time.Timer
}

const (
	noDeadline = time.Duration(math.MaxInt64)
	// clockStep is the minimum time between two scans of the deadlines, so a deadline may be noticed this late.
	clockStep = time.Millisecond
	// clockWalkMax is the maximum time between two scans, and the interval at which unused peers are forgotten.
	clockWalkMax = time.Minute
)

func (c *clock) init() {
	c.at.Store(int64(noDeadline))
	c.timer = time.NewTimer(noDeadline)
}

// wakeAt makes sure that the timer fires at that time or earlier.
func (w *Wire) wakeAt(at time.Duration) {
	c := &w.clock
	if int64(at) >= c.at.Load() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if int64(at) < c.at.Load() {
		c.at.Store(int64(at))
		c.timer.Reset(at - w.now())
	}
}

// watchClock scans all links and connections each time the timer fires.
func (w *Wire) watchClock(ctx context.Context) {
	defer w.clock.timer.Stop()
	forget := w.now() + clockWalkMax
	for {
		w.wakeAt(forget)
		select {
		case <-ctx.Done():
			return
		case <-w.clock.timer.C:
		}
		w.clock.mu.Lock()
		w.clock.at.Store(int64(noDeadline))
		w.clock.mu.Unlock()
		now := w.now()
		if now >= forget {
			w.forgetUnused(now)
			forget = now + clockWalkMax
		}
		w.wakeAt(max(w.tick(now), now+clockStep))
	}
}

// tick handles everything that is overdue and returns the next deadline.
func (w *Wire) tick(now time.Duration) time.Duration {
	w.mu.Lock()
	order, inbound := w.order, append([]*inbound(nil), w.inbound...)
	w.mu.Unlock()
	next := noDeadline
	for _, p := range order {
		for i := range p.links {
			next = min(next, p.links[i].tick(now))
		}
	}
	for _, c := range inbound {
		next = min(next, c.tick(now))
	}
	return next
}
