package workers

import (
	"sync/atomic"
	"time"

	"helenus/internal/checked"
)

// corkTimeMax is the longest time for which a Cork holds back a wake-up.
const corkTimeMax = time.Millisecond

// Waker wakes a goroutine. Wake must not block.
type Waker interface{ Wake() }

// Cork holds back wake-ups during a batch, as TCP_CORK holds back packets. A goroutine that was woken at the batch's
// first item would take only a part of it, and need further system calls for the rest.
//
// Whatever the batch waits for, no wake-up is more than corkTimeMax late, so a Cork cannot cause a deadlock. Batches may
// overlap; the first End then ends them all. The zero value is ready to use, and a nil *Cork holds back nothing.
type Cork struct {
	corked atomic.Bool // cleared under mu

	mu    checked.Mutex
	held  []Waker
	spare []Waker
	timer *time.Timer // runs while held is not empty
}

// Begin begins a batch of that many items. The caller must call End after the last one.
func (c *Cork) Begin(items int) {
	if c != nil && items > 1 {
		c.corked.Store(true)
	}
}

// Hold reports whether a batch is in progress. If so, w is woken after it. Otherwise that is up to the caller.
func (c *Cork) Hold(w Waker) bool {
	if c == nil || !c.corked.Load() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.corked.Load() {
		return false
	}
	if c.timer == nil {
		c.timer = time.AfterFunc(corkTimeMax, c.End)
	} else if len(c.held) == 0 {
		c.timer.Reset(corkTimeMax)
	}
	c.held = append(c.held, w)
	return true
}

// End delivers the wake-ups that were held back. Anyone may call it, and should do so before a wait. The caller must
// hold no lock that a Waker takes.
func (c *Cork) End() {
	if c == nil || !c.corked.Load() {
		return
	}
	c.mu.Lock()
	c.corked.Store(false)
	held := c.held
	if len(held) == 0 {
		c.mu.Unlock()
		return
	}
	c.timer.Stop()
	c.held, c.spare = c.spare, nil
	c.mu.Unlock()

	for _, w := range held {
		w.Wake()
	}
	clear(held)
	c.mu.Lock()
	c.spare = held[:0]
	c.mu.Unlock()
}
