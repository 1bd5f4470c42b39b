package admission

import (
	"slices"
	"time"

	"helenus/internal/assert"
	"helenus/internal/checked"
)

// window has the places for one Kind of request, and the requests that wait for them.
//
// A role's share is the size divided by the number of roles that have requests. A role below its share always starts,
// even if that exceeds the size, and places that other roles leave free may be used by any.
//
// Places are left on goroutines that must not start a write, such as the commit log's. Waiting requests are therefore
// started, and rejected, by a goroutine that runs while there is something to do; see serve.
type window struct {
	kind   Kind
	panics *assert.Panics

	mu        checked.Mutex // guards the fields below, and all shares and queues of this Kind
	timeout   time.Duration
	size      size
	used      int
	lingering int // see Place.Linger
	waiting   int
	roles     int      // shares that have a place or a waiting request
	blocked   []*share // shares that have a waiting request
	isServing bool
	isDue     bool        // serve must look for requests that have waited too long
	timer     *time.Timer // sets isDue; nil unless it is running

	watched   map[*Place]func() bool // see Place.Watch
	watchedAt time.Time              // when they were last checked
}

// share is the part of a window that one Role uses.
type share struct {
	window *window
	used   int
	queues []*queue // those that are not empty, in the order of their turns
	// rejectedAt is when a request has last been rejected, after it had waited or because of IsBacklogged.
	rejectedAt time.Time
}

func (s *share) isActive() bool { return s.used > 0 || len(s.queues) > 0 }

// queue has the waiting requests of one Client, oldest first.
type queue struct {
	client  *Client
	waiters []waiter
	since   time.Time // when it has last been empty
}

type waiter struct {
	request Waiter
	place   *Place
	arrived time.Time
	queued  time.Time

	// These are set when it leaves the queue.
	rejectedBy Connection // nil if it has its place
	waited     time.Duration
}

const (
	// checkEvery is how often the waiting requests are checked for having waited too long.
	checkEvery = 25 * time.Millisecond
	// watchEvery is how often the started requests are checked for being stalled, while others are waiting.
	watchEvery = 200 * time.Millisecond
	// startsMax is how many requests serve takes out at once. They hold their places before they have started.
	startsMax = 64
	// spareMax limits the spare places of all roles together; see isOwedLocked.
	spareMax = 64
	// noLatency stands for a request that has no meaningful latency.
	noLatency = time.Duration(-1)
)

// enter gives a request a place, or queues it. It reports whether the request has its place.
func (w *window) enter(c *Client, r waiter) bool {
	s := &c.role.Load().shares[w.kind]
	w.mu.Lock()
	defer w.mu.Unlock()
	if s.window == nil {
		s.window = w
	}
	w.size.arrive(r.arrived, w.needsShareLocked(s))

	isFree := w.used < w.size.places() && w.waiting == 0
	isOwed := len(s.queues) == 0 && w.isOwedLocked(s)
	if isFree || isOwed {
		w.takeLocked(s, r.place)
		return true
	}

	r.queued = time.Now()
	q := &c.queues[w.kind]
	if len(q.waiters) == 0 {
		q.client = c
		q.since = r.queued
		w.blockLocked(s, q)
	}
	q.waiters = append(q.waiters, r)
	c.waiting.Add(1)
	w.waiting++

	w.wakeLocked()
	return false
}

// shareLocked returns how many places a role is entitled to.
func (w *window) shareLocked(s *share) int {
	roles := w.roles
	if !s.isActive() {
		roles++
	}
	return max(w.size.places()/roles, 1)
}

// isOwedLocked reports whether a role may start a request although the window is full.
//
// Replicas can stay slow however small the window is, for example while coordinators of an earlier release flood them.
// A share of the window is then too small even for a light load, so roles that have had no rejections lately get some
// spare places.
func (w *window) isOwedLocked(s *share) bool {
	if s.used < w.shareLocked(s) {
		return true
	}
	spare := min(int(w.size.rest), spareMax)
	hasSpare := w.roles > 1 && s.used < spare && w.used < w.size.places()+spare
	return hasSpare && w.size.arrivedAt.Sub(s.rejectedAt) > restAfter
}

func (w *window) needsShareLocked(s *share) bool {
	return len(s.queues) > 0 || 2*s.used >= w.shareLocked(s)
}

func (w *window) takeLocked(s *share, p *Place) {
	if !s.isActive() {
		w.roles++
	}
	s.used++
	w.used++
	p.share.Store(s)
}

func (w *window) blockLocked(s *share, q *queue) {
	if !s.isActive() {
		w.roles++
	}
	if len(s.queues) == 0 {
		w.blocked = append(w.blocked, s)
	}
	s.queues = append(s.queues, q)
}

func (w *window) leave(s *share, p *Place, latency time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if latency != noLatency {
		w.size.adapt(latency, w.timeout, w.used, w.needsShareLocked(s))
	}

	w.forgetLocked(p)
	w.freeLocked(s)
	w.wakeLocked()
}

// forgetLocked removes what the window knows about a place, other than that it is used.
func (w *window) forgetLocked(p *Place) {
	delete(w.watched, p)
	if p.lingers {
		p.lingers = false
		w.lingering--
	}
}

func (w *window) freeLocked(s *share) {
	assert.That(s.used > 0, "admission: a place was left twice")
	s.used--
	w.used--
	if !s.isActive() {
		w.roles--
	}
}

func (w *window) watchLocked(p *Place) {
	switch {
	case !p.IsHeld(): // it has been left meanwhile, so nothing would remove it again
	case w.waiting > 0 && p.isStalled():
		w.takeBackLocked(p)
		w.wakeLocked()
	default:
		w.watched[p] = p.isStalled
	}
}

// takeBackLocked frees the place of a stalled request. The size stays, because a smaller window would not help it.
func (w *window) takeBackLocked(p *Place) {
	// The request may reuse p as soon as it holds no place, so the swap must come last.
	w.forgetLocked(p)
	if s := p.share.Swap(nil); s != nil {
		w.freeLocked(s)
	}
}

func (w *window) isBacklogged(c *Client, now time.Time) bool {
	s := &c.role.Load().shares[w.kind]
	w.mu.Lock()
	defer w.mu.Unlock()
	isRejecting := now.Sub(s.rejectedAt) < w.timeout/2
	if !isRejecting || 2*len(c.queues[w.kind].waiters)*len(s.queues) <= w.shareLocked(s) {
		return false
	}
	s.rejectedAt = now
	return true
}

func (w *window) isSlow() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.size.isSlow(time.Now())
}

// wakeLocked makes sure that waiting requests are started when they can be, and rejected when they have waited too
// long.
func (w *window) wakeLocked() {
	if w.waiting == 0 {
		return
	}
	if w.timer == nil {
		w.timer = time.AfterFunc(checkEvery, func() {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.timer = nil
			w.isDue = true
			w.wakeLocked()
		})
	}
	if !w.isServing && (w.isDue || w.nextLocked() != nil) {
		w.isServing = true
		go w.serve()
	}
}

// nextLocked returns the role whose request starts next: the one with the fewest places. It returns nil if none can
// start.
func (w *window) nextLocked() *share {
	if len(w.blocked) == 0 {
		return nil
	}
	s := slices.MinFunc(w.blocked, func(a, b *share) int { return a.used - b.used })
	if w.used < w.size.places() || w.isOwedLocked(s) {
		return s
	}
	return nil
}

// serve starts and rejects waiting requests, until there is none that it can do either with.
func (w *window) serve() {
	var taken []waiter
	for {
		w.mu.Lock()
		taken = w.takeWaitersLocked(taken[:0], time.Now())
		w.isServing = len(taken) > 0
		w.mu.Unlock()
		if len(taken) == 0 {
			return
		}
		for i := range taken {
			w.notify(&taken[i])
		}
	}
}

// takeWaitersLocked appends the requests that have waited too long, and those that it has given a place.
func (w *window) takeWaitersLocked(taken []waiter, now time.Time) []waiter {
	if now.Sub(w.watchedAt) >= watchEvery {
		w.watchedAt = now
		for p, isStalled := range w.watched {
			if isStalled() {
				w.takeBackLocked(p)
			}
		}
	}

	if w.isDue {
		w.isDue = false
		for _, s := range slices.Clone(w.blocked) {
			before := len(taken)
			for _, q := range s.queues {
				taken = w.takeLateLocked(taken, q, now)
			}
			if len(taken) > before {
				s.rejectedAt = now
			}
			s.queues = slices.DeleteFunc(s.queues, func(q *queue) bool { return len(q.waiters) == 0 })
			w.unblockIfEmptyLocked(s)
		}
	}

	for range startsMax {
		s := w.nextLocked()
		if s == nil {
			break
		}
		q := s.queues[0]
		r := w.popLocked(q)
		r.waited = now.Sub(r.queued)
		w.takeLocked(s, r.place)
		taken = append(taken, r)

		s.queues = s.queues[1:]
		if len(q.waiters) > 0 {
			s.queues = append(s.queues, q)
		}
		w.unblockIfEmptyLocked(s)
	}
	return taken
}

// takeLateLocked appends the requests of a queue that have waited too long.
func (w *window) takeLateLocked(taken []waiter, q *queue, now time.Time) []waiter {
	for len(q.waiters) > 0 {
		// The time in the socket counts only as far as this queue can have caused it. After a pause of the machine, the
		// requests have waited for long although the node is not overloaded.
		waited := min(now.Sub(q.waiters[0].arrived), now.Sub(q.since))
		if !q.client.connection.HasWaitedTooLong(waited, w.timeout) {
			break
		}
		r := w.popLocked(q)
		r.rejectedBy = q.client.connection
		r.waited = waited
		taken = append(taken, r)
	}
	return taken
}

func (w *window) popLocked(q *queue) waiter {
	r := q.waiters[0]
	q.waiters[0] = waiter{}
	q.waiters = q.waiters[1:]
	if len(q.waiters) == 0 {
		q.waiters = nil // an idle connection must not keep the array of a flood
	}
	q.client.waiting.Add(-1)
	w.waiting--
	return r
}

// unblockIfEmptyLocked is called for a blocked role after some of its queues may have become empty.
func (w *window) unblockIfEmptyLocked(s *share) {
	if len(s.queues) > 0 {
		return
	}
	s.queues = nil
	w.blocked = slices.DeleteFunc(w.blocked, func(other *share) bool { return other == s })
	if !s.isActive() {
		w.roles--
	}
}

// notify starts or rejects a request that has left its queue.
func (w *window) notify(r *waiter) {
	isNotified := false
	defer func() {
		if !isNotified { // each panic would otherwise take a place for good
			r.place.Release()
		}
	}()
	defer w.panics.Contain("admission")

	if r.rejectedBy != nil {
		r.request.Rejected(r.rejectedBy.Reject(r.waited))
	} else {
		r.request.Admitted(r.waited)
	}
	isNotified = true
}
