package cluster

import (
	"context"
	"sync/atomic"
	"time"

	"helenus/internal/lock"
	"helenus/internal/pause"
)

const (
	// yieldFactor is how much longer than the throttle has held it an ordinary stream then pauses beside an urgent one.
	yieldFactor = 3
	// yieldMax bounds that pause, so that a very low limit does not make the requests of ordinary streams time out.
	yieldMax = time.Second
	// urgentFor is how long an urgent stream counts as active after it has last passed the throttle.
	urgentFor = 2 * time.Second
)

// streamPriority gives urgent streams most of what a throttle allows. It costs the other streams nothing while the
// throttle does not limit them, and never stops them.
type streamPriority struct {
	lastUrgent atomic.Pointer[time.Time]
	turn       lock.Mutex // held by the one ordinary stream that passes the throttle beside urgent ones
}

// pass calls throttle, which blocks until a stream may send its next bytes.
func (p *streamPriority) pass(ctx context.Context, isUrgent bool, throttle func() error) error {
	if isUrgent {
		err := throttle()
		now := time.Now()
		p.lastUrgent.Store(&now)
		return err
	}
	if last := p.lastUrgent.Load(); last == nil || time.Since(*last) > urgentFor {
		return throttle()
	}
	if err := p.turn.LockContext(ctx); err != nil {
		return err
	}
	defer p.turn.Unlock()
	began := time.Now()
	if err := throttle(); err != nil {
		return err
	}
	pause.For(ctx, min(yieldFactor*time.Since(began), yieldMax))
	return ctx.Err()
}
