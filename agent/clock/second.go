package clock

import "time"

// secondsAheadMax is how far the node's second may be ahead of Now, and how far Now may move against the monotonic
// clock, before that counts as a jump.
const secondsAheadMax = 10

// secondState is the immutable state behind Clock.Second.
type secondState struct {
	second int64
	jumps  uint32
	now    int64 // Now, in Unix seconds, when the state was computed
	drift  int64 // Now minus the monotonic clock at that time, in microseconds
}

// Second returns the node's second, which dates commit log records for point-in-time restores. It is the greater of Now
// in Unix seconds and the greatest second passed to Hear, so an effect never has an earlier second than its cause on
// another node.
//
// The second never decreases, except at a jump: Now has moved by more than 10 s against the monotonic clock, or is more
// than 10 s behind the second. The second then restarts from Now, and jumps is incremented.
func (c *Clock) Second() (second int64, jumps uint32) {
	s := c.currentSecond()
	return s.second, s.jumps
}

// Hear advances the node's second to one that another node, or this node before a restart, has reached. It ignores a
// second that is more than 10 s ahead of Now, so that one wrong clock cannot misdate the writes of all nodes.
func (c *Clock) Hear(second int64) {
	for {
		old := c.currentSecond()
		if second <= old.second || second > old.now+secondsAheadMax {
			return
		}
		next := *old
		next.second = second
		if c.second.CompareAndSwap(old, &next) {
			return
		}
	}
}

func (c *Clock) currentSecond() *secondState {
	for {
		// The state is loaded before the clock is read, so a reading is never older than the state that it replaces.
		old := c.second.Load()
		now := c.Now()
		if old != nil && old.now == now.Unix() {
			return old
		}
		next := &secondState{second: now.Unix(), now: now.Unix(), drift: c.driftAt(now)}
		if old != nil {
			next.jumps = old.jumps
			moved := time.Duration(next.drift-old.drift) * time.Microsecond
			if moved.Abs() > secondsAheadMax*time.Second || old.second > next.now+secondsAheadMax {
				next.jumps++
			} else {
				next.second = max(next.second, old.second)
			}
		}
		if c.second.CompareAndSwap(old, next) {
			return next
		}
	}
}
