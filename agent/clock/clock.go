package clock

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"helenus/internal/checked"
	"helenus/internal/vfs"
)

// reserve is how far the upper bound stored on disk is ahead of the clock. After a crash the node waits until the clock
// has passed that bound, because any timestamp below it may have been issued.
const reserve = 1500 * time.Millisecond

// JumpMin is the smallest time difference that counts as a clock jump. If the last timestamp is ahead of the clock by
// less than this, new timestamps count up from the last one until the clock has caught up.
const JumpMin = 30 * time.Second

// Clock generates timestamps and ballots. A node's plain writes and lightweight transactions share one, so that the
// later of two writes has the greater timestamp. It is safe for concurrent use.
type Clock struct {
	machine func() time.Time
	fs      vfs.FS // nil if the bounds are not stored
	name    string
	log     *slog.Logger
	began   time.Time     // reference point for the monotonic clock
	wake    chan struct{} // makes Run survey all members now

	stamps, ballots series
	offset          atomic.Int64 // microseconds to add to the machine's clock to get the majority's time
	drift           atomic.Int64 // the machine's clock minus the monotonic clock; see driftAt. Written under mu
	setBack         atomic.Bool  // the machine's clock has jumped back, and the other members have not been asked since
	failed          atomic.Bool  // the last write of the bounds failed
	second          atomic.Pointer[secondState]

	mu           checked.Mutex // guards what follows; never held during I/O
	raising      chan struct{} // closed when the bounds have been written; nil if no write is in progress
	running      bool          // Run is running
	requested    chan struct{} // closed when the next survey (see Run) has ended; nil if none is requested
	surveying    chan struct{} // closed when the survey in progress has ended; nil if there is none
	samples      []sample      // oldest first
	members      int           // the number of other members
	jumps        jumpHistory   // of the machine's clock
	agreed       bool          // see Agreed
	loggedOffset int64         // the offset that was last logged
	steady       int64         // Steady minus the monotonic clock; it lags behind a forward jump
	jumped       time.Time     // when a forward jump that Steady has not followed yet was seen; zero if there is none
}

// series is an increasing sequence of times: the timestamps or the ballots. last is the latest time that was issued,
// and bound is the upper bound that is stored on disk. A time beyond the bound is not issued until the bound has been
// raised, so a restarted node can continue above everything it issued before.
type series struct{ last, bound atomic.Int64 }

func (s *series) start(at int64) {
	s.last.Store(at)
	s.bound.Store(at)
}

// New returns a Clock that follows now and stores nothing on disk.
func New(now func() time.Time) *Clock {
	c := &Clock{machine: now, log: slog.New(slog.DiscardHandler), began: time.Now(), wake: make(chan struct{}, 1)}
	c.stamps.bound.Store(math.MaxInt64)
	c.ballots.bound.Store(math.MaxInt64)
	c.steady = c.driftAt(now())
	c.drift.Store(c.steady)
	return c
}

// envelope is the format of the file that stores the two upper bounds, as decimal numbers.
var envelope = vfs.Envelope{Kind: "clock", Version: 1, MaxBytes: 1 << 10}

// Open returns a Clock that stores its bounds in a file.
func Open(disk vfs.FS, name string, now func() time.Time, log *slog.Logger) (*Clock, error) {
	c := New(now)
	c.fs = disk
	c.name = name
	c.log = log
	text, err := envelope.Read(disk, name)
	var stamps, ballots int64
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil && !errors.Is(err, vfs.ErrCorrupt):
		return nil, fmt.Errorf("clock: %w", err)
	default:
		if _, err = fmt.Sscanf(string(text), "%d %d", &stamps, &ballots); err != nil {
			stamps, ballots = 0, now().Add(reserve).UnixMicro()
			log.Warn("timestamp bound file is corrupt; if the clock was set back, new writes may lose to older ones",
				"file", name)
		}
	}
	c.stamps.start(stamps)
	c.ballots.start(ballots)
	if behind := c.behind(); behind > errorMax {
		log.Warn("clock is behind this node's last write", "behind", behind.Round(time.Millisecond))
	}
	return c, nil
}

// behind returns how far the machine's clock is behind the last timestamp.
func (c *Clock) behind() time.Duration {
	return time.Duration(c.stamps.last.Load()-c.machine().UnixMicro()) * time.Microsecond
}

// StartupWait returns how long a starting node must wait until the clock has passed every timestamp that it may have
// issued before a crash. If the clock is behind by more than reserve, it must have been set back. Waiting could then
// take arbitrarily long, so the result is 0.
func (c *Clock) StartupWait() time.Duration {
	if d := c.behind(); d > 0 && d <= reserve {
		return d
	}
	return 0
}

// Now returns the machine's time or, if that is wrong, the time of the majority of the members.
func (c *Clock) Now() time.Time {
	return c.machine().Add(time.Duration(c.offset.Load()) * time.Microsecond)
}

// Micros returns the next timestamp. It waits for the disk only if no timestamp has been requested for a while (see
// keepAhead). It waits for other members only if the machine's clock has just jumped back.
func (c *Clock) Micros() int64 {
	askedAt := int64(math.MaxInt64) // the time at which this call has last begun to wait for the disk
	for {
		last := c.stamps.last.Load()
		bound := c.stamps.bound.Load()
		now := c.Now().UnixMicro()
		if (last-now > JumpMin.Microseconds() || c.setBack.Load()) && c.awaitSurvey() {
			continue
		}

		// If writing the bound takes longer than reserve, the clock has always passed it by then, and this call would never
		// return. Any time during the call is a valid timestamp.
		if askedAt <= bound && bound < now {
			now = askedAt
		}
		next := max(now, last+1)
		if next > bound {
			askedAt = now
			c.writeBounds()
			continue
		}
		if c.stamps.last.CompareAndSwap(last, next) {
			return next
		}
	}
}

// Ballot returns the time for a new ballot. The result is later than the argument, and later than every ballot that
// this node has issued or promised, even before a restart.
func (c *Clock) Ballot(after int64) int64 {
	for {
		last := c.ballots.last.Load()
		if next := max(last, after) + 1; c.ballots.last.CompareAndSwap(last, next) {
			c.coverBallot(next)
			return next
		}
	}
}

// Promise records that this node has promised a ballot with time t, by raising LastBallot to at least t. It returns
// false if the bound on disk could not be written, in which case the promise would not survive a crash. Unlike Pass, it
// accepts a time that is arbitrarily far in the future, because ballots only order Paxos rounds and are never used as
// write timestamps.
func (c *Clock) Promise(t int64) bool {
	for {
		if last := c.ballots.last.Load(); t <= last || c.ballots.last.CompareAndSwap(last, t) {
			c.coverBallot(t)
			return !c.failed.Load()
		}
	}
}

func (c *Clock) coverBallot(t int64) {
	for t > c.ballots.bound.Load() {
		c.writeBounds()
	}
}

// LastBallot returns the greatest ballot that this node may have issued or promised.
func (c *Clock) LastBallot() int64 { return c.ballots.last.Load() }

// passMax is how far another node's timestamp may be ahead of the clock for Pass to accept it. Without the limit, one
// node with a wrong clock would push the timestamps of all others into the future.
const passMax = time.Second

// Pass advances the clock past t, a timestamp from another node, so that all later timestamps are greater. It returns
// false, and does nothing, if t is too far in the future.
func (c *Clock) Pass(t int64) bool {
	for {
		last := c.stamps.last.Load()
		bound := c.stamps.bound.Load()
		switch {
		case t <= last:
			return true
		case t > c.Now().UnixMicro()+passMax.Microseconds():
			return false
		case t > bound:
			c.writeBounds()
		case c.stamps.last.CompareAndSwap(last, t):
			return true
		}
	}
}

// Last returns the greatest timestamp or ballot that may have been issued or passed.
func (c *Clock) Last() int64 { return max(c.stamps.last.Load(), c.ballots.last.Load()) }

// idleAfter is how long the clock keeps raising its bound on disk after the last timestamp was requested. An idle node
// thus writes nothing.
const idleAfter = time.Minute

func (s *series) inUse(now int64) bool { return now-s.last.Load() < idleAfter.Microseconds() }

// headroom returns how far the bound is ahead of the next time to be issued.
func (s *series) headroom(now int64) time.Duration {
	return time.Duration(s.bound.Load()-max(now, s.last.Load())) * time.Microsecond
}

func (s *series) nextBound(now int64) int64 {
	return max(now, s.last.Load()+1) + reserve.Microseconds()
}

// keepAhead raises the bounds on disk before they are reached, so that requests need not wait for the write. It also
// lowers the timestamp bound if a wrong clock has left it far ahead, because timestamps would continue from there after
// a restart.
func (c *Clock) keepAhead(first bool) {
	if c.fs == nil {
		return
	}
	now := c.Now().UnixMicro()
	stamps := c.stamps.headroom(now)
	stampsLow := (first || c.stamps.inUse(now)) && stamps < 2*interval
	ballotsLow := c.ballots.inUse(now) && c.ballots.headroom(now) < 2*interval
	// After a failure, the bounds on disk are behind the bounds in memory, and Promise fails until they have been
	// written.
	if stampsLow || ballotsLow || stamps > JumpMin || c.failed.Load() {
		c.writeBounds()
	}
}

// writeBounds moves the bounds on disk just ahead of the clock. Concurrent callers share one write.
func (c *Clock) writeBounds() {
	c.mu.Lock()
	if done := c.raising; done != nil {
		c.mu.Unlock()
		<-done
		return
	}

	done := make(chan struct{})
	c.raising = done
	// If the machine's clock has just been set, update the offset first, so that the bounds are not based on a wrong
	// time.
	c.compareLocked()
	c.mu.Unlock()

	now := c.Now().UnixMicro()
	stamps := c.stamps.nextBound(now)
	ballots := c.ballots.bound.Load()
	// The ballot bound must never be lowered, so a wrong clock would leave it too high for good. To limit that risk,
	// the bound is advanced with the clock only while ballots are in use.
	if c.ballots.inUse(now) || c.ballots.last.Load() > ballots {
		ballots = max(ballots, c.ballots.nextBound(now))
	}
	if stamps < c.stamps.bound.Load() {
		c.stamps.bound.Store(stamps)
	}

	err := c.save(stamps, ballots)
	if failed := err != nil; c.failed.Swap(failed) != failed && failed {
		c.log.Warn("cannot write the timestamp bound; after a crash with a wrong clock, new writes may lose",
			"error", err)
	}

	// Raise the bounds in memory even if saving failed. Holding back timestamps would gain nothing, because the writes
	// that use them need the same disk.
	c.stamps.bound.Store(stamps)
	c.ballots.bound.Store(ballots)

	c.mu.Lock()
	c.raising = nil
	c.mu.Unlock()
	close(done)
}

func (c *Clock) save(stamps, ballots int64) error {
	return envelope.Write(c.fs, c.name, fmt.Appendf(nil, "%d %d", stamps, ballots))
}

// Close stores the last timestamp and ballot as the bounds, so that the next start need not wait.
func (c *Clock) Close() error {
	stamp := c.stamps.last.Load()
	ballot := c.ballots.last.Load()
	if c.fs == nil || (c.stamps.bound.Load() <= stamp && c.ballots.bound.Load() <= ballot) {
		return nil
	}
	if err := c.save(stamp, ballot); err != nil {
		return fmt.Errorf("clock: %w", err)
	}
	return nil
}
