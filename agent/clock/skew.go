package clock

import (
	"slices"
	"time"

	"helenus"
	"helenus/internal/metrics"
)

// Agreed reports whether the clocks of more than half of the members, or of a sample of them,
// agree with Now. It is false for a cluster of one node.
func (c *Clock) Agreed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.compareLocked()
	return c.agreed
}

// steadyAfter is how long a jump forward must last before Steady follows it.
const steadyAfter = time.Hour

// Steady is like Now, but follows a forward jump of the clock only after an hour. Use it to decide when to delete
// expired data, because correcting the clocks later cannot undo a deletion.
func (c *Clock) Steady() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.compareLocked()
	return time.UnixMicro(c.steady + time.Since(c.began).Microseconds())
}

func (c *Clock) noteJumpLocked(drift int64) {
	switch {
	case drift-c.steady <= JumpMin.Microseconds(), !c.jumped.IsZero() && time.Since(c.jumped) >= steadyAfter:
		c.steady, c.jumped = drift, time.Time{}
	case c.jumped.IsZero():
		c.jumped = time.Now()
	}
}

// Skews returns how far each member's clock is ahead of the majority's clock. If there is no majority, the skews are
// relative to this node's clock. The result covers up to 16 other members and this node, whose host ID is self.
func (c *Clock) Skews(self helenus.HostID) map[helenus.HostID]time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.compareLocked()
	samples := c.votingSamplesLocked()
	most := majorityOffset(append(offsetsOf(samples), 0))
	out := map[helenus.HostID]time.Duration{self: time.Duration(-most) * time.Microsecond}
	for _, s := range samples {
		out[s.id] = time.Duration(s.offset-most) * time.Microsecond
	}
	return out
}

// ownSkew returns how far the machine's clock is ahead of the median of the other members'.
func (c *Clock) ownSkew() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.compareLocked()
	others := offsetsOf(c.votingSamplesLocked())
	if len(others) == 0 {
		return 0
	}
	slices.Sort(others)
	// If there are two medians, use the one nearer to zero. Otherwise one wrong clock out of three would make the other
	// two look wrong.
	low, high := others[(len(others)-1)/2], others[len(others)/2]
	return -time.Duration(min(max(0, low), high)) * time.Microsecond
}

// Metrics returns the gauges of the clock.
func (c *Clock) Metrics() []metrics.Metric {
	gauge := func(name, help string, read func() time.Duration) metrics.Metric {
		return metrics.Metric{Name: name, Help: help, Unit: metrics.Nanoseconds, Kind: metrics.GaugeKind,
			Read: func(emit func(metrics.Value)) { emit(metrics.Value{Number: float64(read())}) }}
	}
	return []metrics.Metric{
		gauge("clock_skew",
			"How far this machine's clock is ahead of the median of the other nodes'; negative if it is behind.",
			c.ownSkew),
		gauge("clock_timestamps_ahead",
			"How far this node's write timestamps are ahead of the time, because a clock was set back.",
			func() time.Duration { return max(0, time.UnixMicro(c.stamps.last.Load()).Sub(c.Now())) }),
	}
}
