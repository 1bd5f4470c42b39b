package usage

import (
	"math"
	"time"

	"helenus/internal/checked"
)

// Rate is a moving average of an amount per second, in which the last HalfLife counts half. It is safe for concurrent
// use. Its methods take the time as a duration since the Rate began.
type Rate struct {
	mu      checked.Mutex // guards the fields below
	amount  float64       // decayed
	decayed time.Duration // the time of the last decay
}

// Add adds an amount.
func (r *Rate) Add(amount float64, now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.amount = r.amount*decay(now-r.decayed) + amount
	r.decayed = now
}

// PerSecond returns the average.
func (r *Rate) PerSecond(now time.Duration) float64 {
	r.mu.Lock()
	defer r.mu.Unlock()

	// The seconds since the beginning, decayed like the amounts.
	seconds := HalfLife.Seconds() / math.Ln2 * (1 - decay(now))
	return r.amount * decay(now-r.decayed) / max(seconds, 1)
}

// decay returns how much something of an age counts.
func decay(age time.Duration) float64 { return math.Exp2(-age.Hours() / HalfLife.Hours()) }
