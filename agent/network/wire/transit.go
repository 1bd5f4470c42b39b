package wire

import "time"

// transit estimates how long the requests of an inbound connection have waited in the sockets of both ends. A replica
// that has fallen behind would otherwise give each request its whole timeout, and work only on those that have already
// failed.
//
// The sender puts a stamp with its monotonic clock between its requests. The two clocks have nothing in common, so only
// changes of their difference count: the stamp with the lowest difference has not waited, and any other has waited for
// as long as its difference is higher. The estimate is low rather than high. It leaves out the latency of the network,
// and is zero for a sender without stamps.
type transit struct {
	delay time.Duration // of the requests that follow the latest stamp

	stamp  uint32        // the latest one; 0 before the first
	sentAt time.Duration // its time on the sender's clock, counted from the first stamp

	// The lowest differences in the current period and in the previous one. Older ones are forgotten. Otherwise clocks
	// that drift apart, or a sender's clock that has stood still with its machine, would make all later requests look
	// expired.
	lowest, earlier time.Duration
	periodAt        time.Duration
}

const (
	// stampEvery is the longest time between a stamp and a request that is sent after it.
	stampEvery = 100 * time.Millisecond
	// transitPeriod is the least time for which a difference is remembered.
	transitPeriod = 2 * time.Second
)

// stampAt returns the stamp for a time since Wire.began. It has milliseconds, wraps around, and is never 0.
func stampAt(now time.Duration) uint32 { return max(uint32(now.Milliseconds()), 1) }

// hear notes a stamp that was read at the given time. It ignores 0.
func (t *transit) hear(stamp uint32, now time.Duration) {
	if stamp == 0 {
		return
	}
	isFirst := t.stamp == 0
	if !isFirst {
		t.sentAt += time.Duration(stamp-t.stamp) * time.Millisecond
	}
	t.stamp = stamp

	difference := now - t.sentAt
	if isFirst {
		t.lowest = difference
	}
	if isFirst || now-t.periodAt >= transitPeriod {
		t.earlier, t.lowest = t.lowest, difference
		t.periodAt = now
	}
	t.lowest = min(t.lowest, difference)
	t.delay = max(difference-min(t.lowest, t.earlier)-stampEvery, 0)
}
