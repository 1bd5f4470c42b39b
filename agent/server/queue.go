package server

import (
	"cmp"
	"sync/atomic"
	"time"
)

// This file implements load shedding. On a saturated node, requests wait in sockets and read buffers. That slows down a
// client with a fixed number of requests in flight, and harms nothing while they still meet their deadline. A client
// that sends at a fixed rate does not slow down, so its requests would wait longer and longer, until all time out.
//
// A connection therefore starts to shed requests when they miss their deadline, and not before: a client whose
// requests are rejected sends the next ones at once, so even a few rejections can make most of a batch job fail.
//
// While any connection sheds requests, the node is overloaded, and all connections take turns in short time slices. One
// that sheds rejects the rest of what it has read, so that its client gets either a result or an error quickly.
// Rejecting is cheap, so the remaining requests keep a low latency. Any other connection only waits for its next slice.
//
// The slices may be all that a connection needs to stop shedding, as beside a batch job with many more connections. The
// overload therefore also continues while requests are late, but no longer than that connection could have shed.

const (
	// waitLate is the queueing time above which a request counts as late.
	waitLate = 100 * time.Millisecond
	// waitMax is the queueing time above which a connection that sheds requests starts none. It is long, because nearly
	// all requests wait when other processes compete for the CPU, and the node should still do as much as it can.
	waitMax = 500 * time.Millisecond
	// deadlineDefault is the default of Limits.Deadline.
	deadlineDefault = 2 * time.Second
	// waitUseless is the queueing time after which the client has certainly timed out.
	waitUseless = 12 * time.Second

	// queueGapMax is the longest time between two late requests of one queue. After a longer one the queue was empty,
	// or the whole machine has paused.
	queueGapMax = 500 * time.Millisecond

	// A connection stops shedding when it has rejected nothing for quietTime. It also stops after sheddingTime, to
	// probe whether its client would slow down. If it then resumes, that time doubles, up to sheddingTimeMax.
	quietTime       = 5 * time.Second
	sheddingTime    = time.Minute
	sheddingTimeMax = 10 * time.Minute
)

// queue decides from the queueing time of requests which of them are rejected. Times are in Unix nanoseconds.
type queue struct {
	until    atomic.Int64 // when the overload ends, unless it is prolonged
	probe    atomic.Int64 // the latest shedding.until of any connection; before it, late requests prolong an overload
	began    atomic.Int64 // since when the node has been starting late requests
	lastLate atomic.Int64

	shares     shares
	partitions hotPartitions

	deadline   atomic.Int64  // Limits.Deadline
	processors int           // 0: GOMAXPROCS
	timeout    time.Duration // Options.WaitMax
}

// shedding is the state of one connection's load shedding. Times are in Unix nanoseconds. The fields are atomic,
// because requests are rejected not only by the reader, but also for their partition, and while they wait for a place.
type shedding struct {
	until       atomic.Int64
	lasts       atomic.Int64 // the length of the last period of shedding
	lastRefusal atomic.Int64
}

// verdict is what becomes of a request.
type verdict uint8

const (
	startNow verdict = iota
	// startLater means that the connection has used up its time slice. Its reader must let the others run, begin a new
	// slice, and ask again.
	startLater
	reject
)

// admit decides what to do with the next request of a connection. waited is how long the request has been queued. began
// is true if the node has just become overloaded.
func (q *queue) admit(now time.Time, waited time.Duration, t *timeSlice) (_ verdict, began bool) {
	overloaded := q.isOverloaded(now)
	if !overloaded {
		t.ignorePartitions()
	}
	if !overloaded && waited < waitLate {
		return startNow, false // the common case
	}

	sheds := t.shedding.isActive(now)
	isLate := waited >= waitLate
	if isLate {
		q.noteProgress(now)
	}
	if isLate && !sheds && q.missesDeadline(now, waited) {
		q.beginShedding(now, &t.shedding)
		q.noteRefusal(now, t)
		sheds = true
	}

	switch {
	case !sheds && waited >= q.waitLimit():
		return reject, false
	case !sheds && !overloaded:
		return startNow, false
	}

	if isLate && now.UnixNano() < q.probe.Load() {
		q.prolong(now)
	}
	t.finish(now)
	if t.second != now.Unix() {
		q.shares.renew(now, t, q.round(now))
	}

	a := t.admit(now, waited, sheds)
	if a == reject {
		q.noteRefusal(now, t)
	}
	return a, !overloaded
}

// rejectsWaiter decides about a request that waits for a place. As in the socket, a connection begins to shed when a
// request has waited for its timeout, and then allows only a part of that.
func (q *queue) rejectsWaiter(now time.Time, waited, timeout time.Duration, s *shedding) bool {
	deadline := min(timeout, q.waitLimit())
	if s.isActive(now) {
		return waited >= deadline/(deadlineDefault/waitMax)
	}
	if waited < deadline {
		return false
	}
	q.beginShedding(now, s)
	return true
}

func (q *queue) beginShedding(now time.Time, s *shedding) {
	s.begin(now)
	q.probe.Store(max(q.probe.Load(), s.until.Load()))
}

// missesDeadline reports whether the queue has made a late request miss its deadline. A pause of the whole machine does
// not count, and neither does a single burst: their requests have waited for longer than the queue exists, and those
// that arrive now may be served in time.
func (q *queue) missesDeadline(now time.Time, waited time.Duration) bool {
	deadline := min(cmp.Or(time.Duration(q.deadline.Load()), deadlineDefault), q.waitLimit())
	return waited >= deadline && waited <= time.Duration(now.UnixNano()-q.began.Load())
}

// noteProgress records that the node is working on late requests, and so has not paused.
func (q *queue) noteProgress(now time.Time) {
	switch gap := time.Duration(now.UnixNano() - q.lastLate.Load()); {
	case gap > queueGapMax:
		q.began.Store(now.UnixNano())
		q.lastLate.Store(now.UnixNano())
	case gap > time.Millisecond: // more frequent stores would take the cache line from the other readers
		q.lastLate.Store(now.UnixNano())
	}
}

// noteRefusal prolongs the shedding of a connection, and the node's overload.
func (q *queue) noteRefusal(now time.Time, t *timeSlice) {
	t.shedding.lastRefusal.Store(now.UnixNano())
	q.prolong(now)
}

func (q *queue) prolong(now time.Time) { q.until.Store(now.Add(quietTime).UnixNano()) }

// waitLimit returns how long a request may wait before it is rejected.
func (q *queue) waitLimit() time.Duration { return cmp.Or(q.timeout, waitUseless) }

// isOverloaded reports whether the connections take turns in time slices.
func (q *queue) isOverloaded(now time.Time) bool { return now.UnixNano() < q.until.Load() }

func (s *shedding) isActive(now time.Time) bool {
	return now.UnixNano() < s.until.Load() && now.UnixNano()-s.lastRefusal.Load() < int64(quietTime)
}

func (s *shedding) begin(now time.Time) {
	lasts := sheddingTime
	sinceEnd := time.Duration(now.UnixNano() - s.until.Load())
	if probeFailed := sinceEnd > 0 && sinceEnd < sheddingTime; probeFailed {
		lasts = min(2*time.Duration(s.lasts.Load()), sheddingTimeMax)
	}
	s.lasts.Store(int64(lasts))
	s.until.Store(now.Add(lasts).UnixNano())
	s.lastRefusal.Store(now.UnixNano())
}
