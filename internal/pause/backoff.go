package pause

import "time"

// Backoff is an exponential backoff policy. It has no state and no jitter, so that simulations are reproducible; a
// caller that needs jitter adds it from its own seeded source.
type Backoff struct{ Min, Max time.Duration }

// Delay returns the delay before a retry, where n is the number of earlier retries. The delay is Min doubled n times,
// capped at Max.
func (b Backoff) Delay(n int) time.Duration {
	if b.Min > b.Max>>n {
		return b.Max
	}
	return b.Min << n
}
