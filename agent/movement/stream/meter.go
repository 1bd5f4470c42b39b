package stream

import (
	"math"
	"time"

	"helenus/internal/checked"
)

const (
	// meterWindow is the time constant with which a meter forgets.
	meterWindow = 5 * time.Second
	// meterIdle is the pause after which a meter starts again, so that the pause does not lower its rate.
	meterIdle = time.Minute
)

// Speed describes the last few seconds of the streams in one direction.
type Speed struct {
	BytesPerSec float64
	// The following are the seconds per second that receivers have spent waiting for data, storing it, and giving way
	// to the commit log. They are 0 for the streams that a node sends.
	Waiting, Storing, Paced float64
}

// work is a piece of a stream, and the time that it took.
type work struct {
	bytes                   int64
	waiting, storing, paced time.Duration
}

// meter measures a Speed, as exponentially weighted averages. The zero value is ready for use.
type meter struct {
	mu          checked.Mutex // guards the fields below
	began, last time.Time
	sums        Speed // as of last
}

func (s Speed) times(factor float64) Speed {
	return Speed{s.BytesPerSec * factor, s.Waiting * factor, s.Storing * factor, s.Paced * factor}
}

// remaining returns the weight that a sample still has after some time.
func remaining(age time.Duration) float64 { return math.Exp(-age.Seconds() / meterWindow.Seconds()) }

func (m *meter) add(w work) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if now.Sub(m.last) > meterIdle {
		m.began = now
	}
	m.sums = m.sums.times(remaining(now.Sub(m.last)))
	m.last = now
	m.sums.BytesPerSec += float64(w.bytes)
	m.sums.Waiting += w.waiting.Seconds()
	m.sums.Storing += w.storing.Seconds()
	m.sums.Paced += w.paced.Seconds()
}

func (m *meter) speed() Speed {
	m.mu.Lock()
	defer m.mu.Unlock()
	// A meter that has just started has covered only a part of its window.
	seconds := meterWindow.Seconds() * (1 - remaining(max(time.Since(m.began), time.Second)))
	return m.sums.times(remaining(time.Since(m.last)) / seconds)
}

// Speeds returns how fast this node is sending and receiving.
func (s *Stream) Speeds() (sending, receiving Speed) { return s.sending.speed(), s.receiving.speed() }
