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
	member groupMember // nil if the lock's holder cannot take the operation over
}

// groupMember is an operation that can share one read and one sync with others of its kind. The holder of the lock then
// leads the group, whose members all succeed or fail together.
type groupMember interface {
	mutationBytes() int
	startDeadline() time.Time // the operation must not enter the commit log after this
}

// A group has at most groupMembersMax operations and groupBytesMax of mutations, unless it has only one.
const (
	groupMembersMax = 256
	groupBytesMax   = 32 << 10
)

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
// A partition with views takes only one group per commit log sync, and the copy of a large row holds its lock for
// minutes. A waiter that stayed beyond its deadline would keep its memory and stall the barrier for that long.
func (q *LockQueue) Enter(deadline time.Time, panics *assert.Panics, resume func(locked bool)) {
	q.enter(deadline, panics, resume, nil)
}

func (q *LockQueue) enter(deadline time.Time, panics *assert.Panics, resume func(locked bool), m groupMember) {
	q.mu.Lock()
	if !q.busy {
		q.busy = true
		q.mu.Unlock()
		resume(true)
		return
	}
	defer q.mu.Unlock()
	w := &lockWaiter{resume: resume, member: m}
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

// takeFollowers removes the operations that join the group of leader, which holds the lock, from the first waiters. They
// are never resumed. canJoin sees the operations of the leader's type in their order, also those that do not fit any
// more. The deadline is the earliest of the group.
func takeFollowers[T groupMember](
	q *LockQueue, leader T, mutationBytesMax int, canJoin func(T) bool,
) (followers []T, deadline time.Time) {
	deadline = leader.startDeadline()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waiting.Len() == 0 {
		return nil, deadline
	}

	now := time.Now()
	freeBytes := min(groupBytesMax, mutationBytesMax/2) - leader.mutationBytes()
	next := q.waiting.Front()
	for seen := 1; next != nil && seen < groupMembersMax; seen++ {
		place := next
		next = place.Next()
		o, isSameKind := place.Value.(*lockWaiter).member.(T)
		if !isSameKind || !canJoin(o) || o.mutationBytes() > freeBytes || !now.Before(o.startDeadline()) {
			continue
		}

		q.removeLocked(place)
		followers = append(followers, o)
		freeBytes -= o.mutationBytes()
		if o.startDeadline().Before(deadline) {
			deadline = o.startDeadline()
		}
	}
	return followers, deadline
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
