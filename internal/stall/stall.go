// Package stall records the times in which the whole process did not run, as under SIGSTOP, heavy swapping or a pause
// of its virtual machine. No counter of the kernel covers all of these, so a Meter watches for a timer that fires late.
package stall

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"helenus/internal/checked"
	"helenus/internal/pause"
)

const (
	// Min is the shortest stall that counts by itself. A shorter one makes no request slow, and a busy machine can cause
	// it.
	Min = time.Second
	// shortMin is the shortest stall that is recorded. Those below Min count only if the process stalls most of the time.
	shortMin = 300 * time.Millisecond
	// Memory is how long a stall is remembered after its end.
	Memory = 2 * time.Minute

	// beatPeriod is also how much too early a stall may seem to have begun.
	beatPeriod = 100 * time.Millisecond
)

// Stall is a time in which the process did not run.
type Stall struct {
	Began, Ended time.Time
}

func (s Stall) length() time.Duration { return s.Ended.Sub(s.Began) }

// Summary adds up some stalls.
type Summary struct {
	Count int
	Total time.Duration
}

func (s *Summary) add(length time.Duration) {
	s.Count++
	s.Total += length
}

// Meter records stalls. It is safe for concurrent use. A nil Meter reports none.
type Meter struct {
	created time.Time
	beat    atomic.Int64 // when Run has last woken up, in nanoseconds since created; 0 unless it runs
	latest  atomic.Pointer[Stall]

	mu     checked.Mutex // guards the field below
	recent []Stall       // oldest first
}

// NewMeter returns a Meter, which knows no stall until Run or Record is called.
func NewMeter() *Meter { return &Meter{created: time.Now()} }

// Run watches for stalls until ctx is done.
func (m *Meter) Run(ctx context.Context) {
	defer m.beat.Store(0)
	for pause.For(ctx, beatPeriod) {
		m.wake(time.Now())
	}
}

func (m *Meter) wake(now time.Time) {
	// The beat moves last. Otherwise Latest could see neither the late beat nor the record.
	if s, isLate := m.sinceBeat(now, shortMin); isLate {
		m.Record(s)
	}
	m.beat.Store(int64(now.Sub(m.created)))
}

// sinceBeat returns the time since Run has last woken up, and reports whether that has reached a length.
func (m *Meter) sinceBeat(now time.Time, length time.Duration) (s Stall, isLate bool) {
	beat := time.Duration(m.beat.Load())
	if beat == 0 || now.Sub(m.created)-beat < length {
		return Stall{}, false
	}
	return Stall{Began: m.created.Add(beat), Ended: now}, true
}

// Record adds a stall that has just ended, unless it is very short. A simulation calls it instead of Run.
func (m *Meter) Record(s Stall) {
	if s.length() < shortMin {
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.recent = slices.DeleteFunc(m.recent, func(old Stall) bool { return s.Ended.Sub(old.Ended) > Memory })
	m.recent = append(m.recent, s)
	if s.length() >= Min {
		m.latest.Store(new(s))
	}
}

// Latest returns the last stall of at least Min, or the zero Stall. It takes no lock. All goroutines wake up together
// after a stall, so it also returns one that Run has yet to record.
func (m *Meter) Latest(now time.Time) Stall {
	if m == nil {
		return Stall{}
	}
	if s, isLate := m.sinceBeat(now, Min); isLate {
		return s
	}
	if s := m.latest.Load(); s != nil {
		return *s
	}
	return Stall{}
}

// Within adds up the recorded stalls of a period that ends now, and is no longer than Memory. It leaves out those below
// Min, unless all together have taken half of the period.
func (m *Meter) Within(period time.Duration) Summary {
	if m == nil {
		return Summary{}
	}

	from := time.Now().Add(-period)
	m.mu.Lock()
	defer m.mu.Unlock()
	var all, long Summary
	for _, s := range m.recent {
		if !s.Ended.After(from) {
			continue
		}

		inPeriod := min(s.length(), s.Ended.Sub(from))
		all.add(inPeriod)
		if s.length() >= Min {
			long.add(inPeriod)
		}
	}

	if all.Total >= period/2 {
		return all
	}
	return long
}
