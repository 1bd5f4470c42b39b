package budget

import (
	"context"
	"errors"
	"math"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"helenus/internal/checked"
)

// ErrNoMemory ends a read whose Claim cannot grow. The read's owner drops what it has built, calls Claim.Wait, and
// starts the read again.
var ErrNoMemory = errors.New("no memory for the response")

// Pool shares a Budget among the responses that are being built or sent.
//
// Nobody waits for a Pool while holding a part of it, so waiting cannot deadlock. Waiters are served in order. A
// response that needs more than the limit takes the whole Pool, and is then the only one.
type Pool struct {
	// RowBytesMax is the most memory that one row of a read may take. It bounds a response that has the whole Pool,
	// because such a response ends after a large row. Zero means no limit. It must be set before the Pool is used.
	RowBytesMax int

	budget *Budget
	free   *semaphore.Weighted
}

// NewPool returns a Pool that is limited by b, which nothing else may charge.
func NewPool(b *Budget) *Pool { return &Pool{budget: b, free: semaphore.NewWeighted(b.Limit())} }

const (
	// unclaimedBytes is the size up to which a response needs nothing from the Pool, so that small requests share no
	// lock and never wait behind large ones. The limits on requests in flight bound their sum.
	unclaimedBytes = 64 << 10
	// copies is how often a response is in memory at its peak: as the rows that were read, encoded, and in the
	// connection's buffer.
	copies = 3
	// growth is the multiple of its last size that a response waits for. A Claim cannot grow while others wait, and the
	// work done before each new start is lost, so there must be few starts.
	growth = 4
)

// Claim is the part of a Pool that one response holds. A nil Claim, and one without a Pool, allow any size. It is safe
// for concurrent use.
type Claim struct {
	covered     atomic.Int64 // the response size that held pays for
	rowBytesMax int

	mu     checked.Mutex
	pool   *Pool
	held   int64
	wanted int64 // the largest response size that Cover has refused
}

// SetPool sets the Pool from which a new Claim grows.
func (c *Claim) SetPool(p *Pool) {
	c.pool = p
	if p != nil {
		c.rowBytesMax = p.RowBytesMax
	}
}

// RowBytesMax returns the Pool's RowBytesMax, or math.MaxInt if there is no limit.
func (c *Claim) RowBytesMax() int {
	if c == nil || c.rowBytesMax == 0 {
		return math.MaxInt
	}
	return c.rowBytesMax
}

// Close releases the Claim of an abandoned response, and keeps goroutines that still work on it from growing it again.
func (c *Claim) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	held := c.detachLocked()
	held.Release()
	c.pool = nil
}

// Cover grows the Claim, if necessary, to what a response of the given size needs, and reports whether it could. It
// never waits.
func (c *Claim) Cover(sizeBytes int) bool {
	return sizeBytes <= unclaimedBytes || c == nil || c.grow(int64(sizeBytes))
}

// Covers reports whether the Claim holds memory for a response of the given size.
func (c *Claim) Covers(sizeBytes int64) bool { return c != nil && sizeBytes <= c.covered.Load() }

func (c *Claim) grow(size int64) bool {
	if size <= c.covered.Load() {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pool == nil || size <= c.covered.Load() {
		return true
	}
	size += size / 8 // so that the next rows do not have to come here
	more := c.pool.cost(size) - c.held
	if more > 0 && !c.pool.free.TryAcquire(more) {
		c.wanted = max(c.wanted, size)
		return false
	}
	c.addLocked(more, size)
	return true
}

func (p *Pool) cost(size int64) int64 { return min(copies*size, p.budget.Limit()) }

func (c *Claim) addLocked(n, size int64) {
	c.pool.budget.Force(n)
	c.held += n
	c.covered.Store(size)
}

// Wait releases what the Claim holds, and blocks until it covers a multiple of the size that Cover has refused.
func (c *Claim) Wait(ctx context.Context) error {
	c.mu.Lock()
	p, size := c.pool, growth*c.wanted
	held := c.detachLocked()
	c.mu.Unlock()
	held.Release()
	if p == nil {
		return nil
	}
	if err := p.free.Acquire(ctx, p.cost(size)); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pool == nil { // the response was abandoned in the meantime
		p.free.Release(p.cost(size))
		return nil
	}
	c.addLocked(p.cost(size), size)
	return nil
}

// End makes the Claim ready for the next response. It returns what the Claim held, for the caller to release when the
// response has been sent.
func (c *Claim) End() Reservation {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wanted = 0
	return c.detachLocked()
}

func (c *Claim) detachLocked() Reservation {
	h := Reservation{c.pool, c.held}
	if c.held > 0 {
		c.held = 0
		c.covered.Store(0)
	}
	return h
}

// Reservation is the memory of finished responses that have not been sent yet. The zero value is empty.
type Reservation struct {
	pool  *Pool
	bytes int64
}

// Add takes over other, which must be of the same Pool.
func (r *Reservation) Add(other Reservation) {
	if other.bytes > 0 {
		r.pool, r.bytes = other.pool, r.bytes+other.bytes
	}
}

// Take returns what r holds and empties it.
func (r *Reservation) Take() Reservation {
	all := *r
	*r = Reservation{}
	return all
}

// Release returns the memory to its Pool and empties r.
func (r *Reservation) Release() {
	if all := r.Take(); all.bytes > 0 {
		all.pool.budget.Release(all.bytes)
		all.pool.free.Release(all.bytes)
	}
}
