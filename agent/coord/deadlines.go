package coord

import (
	"time"

	"helenus/internal/assert"
	"helenus/internal/checked"
)

// deadlines times out all replicated writes with a single timer, which is cheaper than a timer per write. Writes with
// the same timeout share a queue. They expire in the order in which they started, so appending a new write keeps the
// queue sorted. There are only a few distinct timeouts, and so only a few queues.
type deadlines struct {
	began  time.Time
	panics *assert.Panics

	mu     checked.Mutex // guards the fields below, and some fields of replicatedWrite (see there)
	queues []*dueQueue
	timer  *time.Timer
	wakes  time.Duration // the time at which the timer fires, or 0 if it is not set
}

// dueQueue is a linked list of writes, sorted by the time at which they are due. after is the interval from the start
// of a write to that time. A write that has passed its intermediate timeout is queued again for its final deadline.
// These writes have queues of their own, marked as requeued, because they would arrive out of order among new writes.
type dueQueue struct {
	after       time.Duration
	requeued    bool
	first, last *replicatedWrite
}

// dueQueuesMax limits the number of queues. Once it is reached, writes with other timeouts are inserted into the last
// queue, in deadline order.
const dueQueuesMax = 16

// deadlineStep is the shortest time between two runs of the timer.
const deadlineStep = time.Millisecond

func (d *deadlines) now() time.Duration { return time.Since(d.began) }

// watch calls op.expired after the timeout, unless the write is removed first. If intermediate is not 0, it calls
// op.intermediateTimeout after that time instead, which must requeue the write.
func (d *deadlines) watch(op *replicatedWrite, timeout, intermediate time.Duration) {
	now := d.now()
	d.mu.Lock()
	defer d.mu.Unlock()
	op.began, op.end = now, now+timeout
	op.at, op.hasIntermediateTimeout = op.end, intermediate > 0
	if intermediate > 0 {
		op.at = now + intermediate
	}
	d.insertLocked(op, false)
	d.wakeLocked(now)
}

// requeue watches the final deadline of a write whose intermediate timeout has passed. With atHalf, the write has
// another intermediate timeout after half of its time, unless the one that has passed was that late.
func (d *deadlines) requeue(op *replicatedWrite, atHalf bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	half := op.began + (op.end-op.began)/2
	op.hasIntermediateTimeout = atHalf && op.at < half
	op.at = op.end
	if op.hasIntermediateTimeout {
		op.at = half
	}
	d.insertLocked(op, true)
	d.wakeLocked(d.now())
}

// queueLocked returns the queue for writes that are due after the given interval. If there is none, it reuses an empty
// queue or creates one.
func (d *deadlines) queueLocked(after time.Duration, secondHalf bool) *dueQueue {
	var free *dueQueue
	for _, q := range d.queues {
		switch {
		case q.after == after && q.requeued == secondHalf:
			return q
		case q.first == nil:
			free = q
		}
	}
	if free == nil && len(d.queues) == dueQueuesMax {
		return d.queues[dueQueuesMax-1]
	}
	if free == nil {
		free = new(dueQueue)
		d.queues = append(d.queues, free)
	}
	free.after, free.requeued = after, secondHalf
	return free
}

func (d *deadlines) insertLocked(op *replicatedWrite, secondHalf bool) {
	assert.That(op.queue == nil, "coord: a write is already in a queue of deadlines")
	q := d.queueLocked(op.at-op.began, secondHalf)
	op.queue = q
	op.prev = q.last
	for op.prev != nil && op.prev.at > op.at { // only if two writes start at nearly the same time
		op.prev = op.prev.prev
	}
	if op.prev != nil {
		op.next, op.prev.next = op.prev.next, op
	} else {
		op.next, q.first = q.first, op
	}
	if op.next != nil {
		op.next.prev = op
	} else {
		q.last = op
	}
}

func (d *deadlines) unlinkLocked(op *replicatedWrite) {
	q := op.queue
	if op.prev != nil {
		op.prev.next = op.next
	} else {
		q.first = op.next
	}
	if op.next != nil {
		op.next.prev = op.prev
	} else {
		q.last = op.prev
	}
	op.next = nil
	op.prev = nil
	op.queue = nil
}

// firstLocked returns the write that is due first, or nil if there is none.
func (d *deadlines) firstLocked() (first *replicatedWrite) {
	for _, q := range d.queues {
		if q.first != nil && (first == nil || q.first.at < first.at) {
			first = q.first
		}
	}
	return first
}

// wakeLocked makes sure that the timer fires by the earliest deadline. The timer is not stopped when a write completes
// early. It then fires and finds nothing to do.
func (d *deadlines) wakeLocked(now time.Duration) {
	first := d.firstLocked()
	if first == nil || (d.wakes != 0 && d.wakes <= first.at) {
		return
	}
	d.wakes = first.at
	wait := max(first.at-now, deadlineStep)
	if d.timer == nil {
		d.timer = time.AfterFunc(wait, d.fire)
	} else {
		d.timer.Reset(wait)
	}
}

// remove stops watching a write, if it is queued.
func (d *deadlines) remove(op *replicatedWrite) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if op.queue != nil {
		d.unlinkLocked(op)
	}
}

// fire handles the writes that are due.
func (d *deadlines) fire() {
	now := d.now()
	var due, again []*replicatedWrite
	d.mu.Lock()
	d.wakes = 0
	for op := d.firstLocked(); op != nil && op.at <= now; op = d.firstLocked() {
		d.unlinkLocked(op)
		if op.hasIntermediateTimeout {
			again = append(again, op)
		} else {
			due = append(due, op)
		}
	}
	d.wakeLocked(now)
	d.mu.Unlock()
	for _, op := range again {
		d.visit(op.intermediateTimeout)
	}
	for _, op := range due {
		d.visit(op.expired)
	}
}

func (d *deadlines) visit(f func()) {
	defer d.panics.Contain("coord")
	f()
}
