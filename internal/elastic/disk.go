package elastic

import (
	"context"
	"math"
	"time"

	"helenus/internal/checked"
	"helenus/internal/pause"
)

const (
	// A sync is slow if it takes slowFactor times as long as the fastest recent one, and at least slowMin.
	slowFactor = 4
	slowMin    = 4 * time.Millisecond
	// fastestDoubling is how quickly the fastest sync is forgotten.
	fastestDoubling = 5 * time.Minute

	// Slow syncs may take slowShare of the time, plus baselineFactor times their baseline, over slowWindow. Beyond
	// that, the limit is halved. The baseline is their share while bulk work is too slow to be the cause. Without it, a
	// disk that is slow for other reasons would keep bulk work at its minimum for no gain.
	slowShare      = 0.01
	slowWindow     = 5 * time.Second
	baselineFactor = 2
	// baselineWindow is the time constant of the baseline while it is measured. Otherwise it fades with baselineMemory,
	// or a bad minute of the disk would switch the pacer off for as long as bulk work stays fast.
	baselineWindow = 20 * time.Second
	baselineMemory = 15 * time.Minute
	// baselineSyncMax is the most that one sync adds to the baseline.
	baselineSyncMax = time.Second
	// quietBytesPerSec is the rate up to which bulk work without a backlog does not count as a cause of slow syncs.
	quietBytesPerSec = DiskBytesPerSecMin * 5 / 4
	// cutInterval is how long the disk gets to recover before the limit is halved again.
	cutInterval = 200 * time.Millisecond
	// limitDoubling is how quickly the limit grows back.
	limitDoubling = 10 * time.Second
	// idleAfter is how long the limit outlasts the last sync.
	idleAfter = 2 * time.Second

	// DiskBytesPerSecMin is the rate below which no kind of work is slowed down.
	DiskBytesPerSecMin = 16 << 20

	// rateWindow is the time constant of the measured rates.
	rateWindow = 500 * time.Millisecond
	// creditMax lets work make up for a sleep that was too long.
	creditMax = 10 * time.Millisecond
)

// diskPacer limits the disk throughput of each kind of work while the syncs of the commit log are slow.
type diskPacer struct {
	mu       checked.Mutex
	lastSync time.Time
	fastest  float64 // seconds
	baseline float64 // the share of the time that slow syncs take without bulk work
	excess   float64 // the seconds of slow syncs beyond their allowed share
	cutAt    time.Time
	cutTo    float64 // bytes per second; 0 before the first cut
	flows    [kinds]flow
}

// flow is the disk traffic of one kind of work.
type flow struct {
	last    time.Time
	rate    float64   // bytes per second, as of last
	paidAt  time.Time // when the bytes so far are within the limit
	delayed time.Duration
	backlog int // as of last
}

func (f *flow) rateAt(now time.Time) float64 {
	return f.rate * math.Exp(-now.Sub(f.last).Seconds()/rateWindow.Seconds())
}

// doubled returns the factor by which something grows in a time.
func doubled(elapsed, doubling time.Duration) float64 {
	return math.Exp2(min(elapsed.Seconds()/doubling.Seconds(), 64))
}

// limitLocked returns the limit in bytes per second, which is infinite if there is none.
func (p *diskPacer) limitLocked(now time.Time) float64 {
	if p.cutTo == 0 || now.Sub(p.lastSync) > idleAfter {
		return math.Inf(1)
	}
	return p.cutTo * doubled(now.Sub(p.cutAt), limitDoubling)
}

// NoteSync records the duration of a small commit log sync that a write was waiting for.
func (s *Scheduler) NoteSync(took time.Duration) {
	if s == nil {
		return
	}

	p, now := &s.disk, time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	elapsed := now.Sub(p.lastSync)
	p.lastSync = now

	p.fastest *= doubled(elapsed, fastestDoubling)
	if p.fastest == 0 || took.Seconds() < p.fastest {
		p.fastest = took.Seconds()
	}
	slow := 0.0
	if took >= slowMin && took.Seconds() >= slowFactor*p.fastest {
		slow = took.Seconds()
	}

	observed := min(elapsed, idleAfter).Seconds() // time without syncs says nothing about the disk
	if p.isQuietLocked(now) {
		p.baseline *= math.Exp(-observed / baselineWindow.Seconds())
		p.baseline += min(slow, baselineSyncMax.Seconds()) / baselineWindow.Seconds()
	} else {
		p.baseline *= math.Exp(-observed / baselineMemory.Seconds())
	}

	allowed := slowShare + baselineFactor*p.baseline
	p.excess = max(p.excess-allowed*elapsed.Seconds(), 0) + slow
	if p.excess > allowed*slowWindow.Seconds() {
		p.excess = 0
		p.cutLocked(now)
	}
}

// isQuietLocked reports whether all kinds of work are about as slow as the pacer can make them.
func (p *diskPacer) isQuietLocked(now time.Time) bool {
	for i := range p.flows {
		if f := &p.flows[i]; f.rateAt(now) > math.Ldexp(quietBytesPerSec, f.backlog) {
			return false
		}
	}
	return true
}

// cutLocked halves the rate of the busiest kind of work, unless that is too low to be the cause.
func (p *diskPacer) cutLocked(now time.Time) {
	busiest := 0.0
	for i := range p.flows {
		busiest = max(busiest, p.flows[i].rateAt(now))
	}
	if busiest >= DiskBytesPerSecMin/2 && now.Sub(p.cutAt) >= cutInterval {
		p.cutTo = max(min(busiest, p.limitLocked(now))/2, DiskBytesPerSecMin)
		p.cutAt = now
	}
}

// DiskBytesPerSec returns the limit that PaceDisk applies now to work without a backlog, or 0 if there is none.
func (s *Scheduler) DiskBytesPerSec() float64 {
	if s == nil {
		return 0
	}
	s.disk.mu.Lock()
	defer s.disk.mu.Unlock()
	if limit := s.disk.limitLocked(time.Now()); !math.IsInf(limit, 1) {
		return limit
	}
	return 0
}

// PaceDisk must be called for each piece that bulk work reads from or writes to the disk. It blocks while that work has
// to give way to the commit log, and fails only with ctx.Err(). Each job in the backlog of a kind doubles its limit.
func (s *Scheduler) PaceDisk(ctx context.Context, kind Kind, bytes int64) error {
	if s == nil {
		return nil
	}
	if wait := s.disk.reserve(kind, float64(bytes), int(s.backlog[kind].Load())); wait > 0 {
		pause.For(ctx, wait)
	}
	return ctx.Err()
}

// reserve counts bytes, and returns how long it takes until the earlier ones are within the limit.
func (p *diskPacer) reserve(kind Kind, bytes float64, backlog int) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	f, now := &p.flows[kind], time.Now()
	f.rate = f.rateAt(now) + bytes/rateWindow.Seconds()
	f.last = now
	f.backlog = backlog
	if earliest := now.Add(-creditMax); f.paidAt.Before(earliest) {
		f.paidAt = earliest
	}
	wait := max(f.paidAt.Sub(now), 0)
	f.delayed += wait
	f.paidAt = f.paidAt.Add(time.Duration(bytes / math.Ldexp(p.limitLocked(now), backlog) * float64(time.Second)))
	return wait
}

func (p *diskPacer) delayed(kind Kind) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.flows[kind].delayed
}
