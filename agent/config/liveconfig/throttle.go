package liveconfig

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"helenus/internal/checked"
)

// Throttle limits a throughput, such as compaction_throughput. The zero value has no limit.
//
// A request waits until enough time has passed for the bytes of all earlier requests. Its own bytes then become debt,
// which delays the next request. So a request may have any size, and an idle throttle does not accumulate a burst.
type Throttle struct {
	mu checked.Mutex
	// limiter is nil if there is no limit. Its burst size is zero, except briefly inside reserve.
	limiter *rate.Limiter
	changed chan struct{} // closed when limiter is replaced
}

// BytesPerSec returns the limit, or 0 if there is none.
func (t *Throttle) BytesPerSec() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.limiter == nil {
		return 0
	}
	return int64(t.limiter.Limit())
}

// set changes the limit. The new limit also applies to requests that are already waiting, and the debt of earlier
// requests is cleared. Calls must not overlap.
func (t *Throttle) set(bytesPerSec int64) {
	if t.BytesPerSec() == bytesPerSec {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.limiter != nil {
		close(t.changed)
	}
	t.limiter = nil
	t.changed = make(chan struct{})
	if bytesPerSec > 0 {
		t.limiter = rate.NewLimiter(rate.Limit(bytesPerSec), 0)
	}
}

// Wait blocks until the caller may transfer bytes, or returns ctx.Err().
func (t *Throttle) Wait(ctx context.Context, bytes int64) error {
	for ctx.Err() == nil {
		delay, reservation, changed := t.reserve(int(bytes))
		if delay <= 0 {
			break
		}
		select {
		case <-time.After(delay):
			return nil
		case <-changed:
		case <-ctx.Done():
			reservation.Cancel()
		}
	}
	return ctx.Err()
}

// reserve adds bytes to the debt, and returns the time until the earlier debt is paid.
func (t *Throttle) reserve(bytes int) (time.Duration, *rate.Reservation, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.limiter == nil {
		return 0, nil, nil
	}
	now := time.Now()
	delay := t.limiter.ReserveN(now, 0).DelayFrom(now)
	t.limiter.SetBurstAt(now, bytes) // a Limiter rejects reservations larger than its burst
	defer t.limiter.SetBurstAt(now, 0)
	return delay, t.limiter.ReserveN(now, bytes), t.changed
}

// Backlog returns how long a request would have to wait now.
func (t *Throttle) Backlog() time.Duration {
	delay, _, _ := t.reserve(0)
	return delay
}

// Seconds returns how long a transfer of bytes takes at the limit, rounded up, or 0 if there is no limit.
func (t *Throttle) Seconds(bytes int64) int64 {
	limit := t.BytesPerSec()
	if limit <= 0 {
		return 0
	}
	return (bytes + limit - 1) / limit
}
