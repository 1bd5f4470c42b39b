package replica

import (
	"container/list"
	"time"

	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/store/row"
)

// lockStripes is the number of lock stripes. Partitions that share a stripe wait for each other.
const lockStripes = 1024

// partitionLocks are striped locks that serialize the read-modify-write operations on a partition: counter updates and
// writes to tables with views. Waiters are callbacks and use no goroutine.
type partitionLocks struct{ queues [lockStripes]LockQueue }

// LockQueue is a FIFO lock whose waiters leave at their deadline. The zero value is unlocked.
type LockQueue struct {
	mu      checked.Mutex // guards the fields below
	busy    bool
	waiting list.List // of *lockWaiter, in arrival order
}

// lockWaiter is an operation in a LockQueue.
type lockWaiter struct {
	resume func(locked bool) // nil once the waiter has left the queue
	timer  *time.Timer
	count  *Count // set if the operation is a counter update, which the lock's holder may take over
}

func (l *partitionLocks) of(k row.Key) *LockQueue { return &l.queues[l.index(k)] }

func (l *partitionLocks) index(k row.Key) int { return int(k.Prefix >> 32 % lockStripes) }

// LockWaiters returns how many operations are waiting for a partition lock.
func (r *Replica) LockWaiters() (count int64) {
	for i := range r.partitionLocks.queues {
		q := &r.partitionLocks.queues[i]
		q.mu.Lock()
		count += int64(q.waiting.Len())
		q.mu.Unlock()
	}
	return count
}

// Enter calls resume once: with true when it holds the lock, in FIFO order, or with false at the deadline. After true,
// resume must arrange for Leave to be called.
//
// A partition with views takes only one write per commit log sync, and the copy of a large row holds its lock for
// minutes. A waiter that stayed beyond its deadline would keep its memory and stall the barrier for that long.
func (q *LockQueue) Enter(deadline time.Time, panics *assert.Panics, resume func(locked bool)) {
	q.enter(deadline, panics, resume, nil)
}

func (q *LockQueue) enter(deadline time.Time, panics *assert.Panics, resume func(locked bool), count *Count) {
	q.mu.Lock()
	if !q.busy {
		q.busy = true
		q.mu.Unlock()
		resume(true)
		return
	}
	defer q.mu.Unlock()
	w := &lockWaiter{resume: resume, count: count}
	place := q.waiting.PushBack(w)
	w.timer = time.AfterFunc(time.Until(deadline), func() {
		defer panics.Contain("replica")
		q.mu.Lock()
		expired := q.removeLocked(place)
		q.mu.Unlock()
		if expired != nil {
			expired(false)
		}
	})
}

// removeLocked removes a waiter and returns its callback, or nil if it has left the queue already.
func (q *LockQueue) removeLocked(place *list.Element) (resume func(locked bool)) {
	w := q.waiting.Remove(place).(*lockWaiter)
	w.timer.Stop()
	resume = w.resume
	w.resume = nil
	return resume
}

// takeCounts removes from the first waiters the counter updates that accept returns true for. They are never resumed.
// The caller must hold the lock.
func (q *LockQueue) takeCounts(waiters int, accept func(*Count) bool) (taken []*Count) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for place := q.waiting.Front(); place != nil && waiters > 0; waiters-- {
		next := place.Next()
		if c := place.Value.(*lockWaiter).count; c != nil && accept(c) {
			q.removeLocked(place)
			taken = append(taken, c)
		}
		place = next
	}
	return taken
}

// Leave passes the lock to the next waiter, on a new goroutine: the caller may be the commit log, which must not block,
// and a long queue must not grow the stack.
func (q *LockQueue) Leave(panics *assert.Panics) {
	q.mu.Lock()
	defer q.mu.Unlock()
	first := q.waiting.Front()
	if first == nil {
		q.busy = false
		return
	}
	next := q.removeLocked(first)
	go func() {
		defer panics.Contain("replica")
		next(true)
	}()
}
