package server

import (
	"sync/atomic"
	"time"

	"helenus/internal/checked"
)

// During an overload, the readers of all busy connections run in turn, so the lengths of their time slices divide the
// node. Each role gets the same time per round, and its connections split that evenly. A client therefore gains nothing
// from more connections, deeper pipelines or more expensive requests. Time that a role does not use goes to the others,
// because the round ends sooner.

// roundTime is the sum of all time slices, per processor, unless one request per connection takes longer.
const roundTime = 10 * time.Millisecond

// framedCost is the assumed work per request of a Protocol. Its reader blocks until the response is ready, so a
// measurement would count the time that other clients take.
const framedCost = 100 * time.Microsecond

// timeSlice tracks a connection's work during an overload. It belongs to the connection's reader.
type timeSlice struct {
	role     string // empty without authentication
	length   time.Duration
	second   int64 // the Unix time for which length was computed
	shedding shedding

	cost    time.Duration // moving average of the reader's time per request
	used    time.Duration // estimated work in this slice
	started time.Time     // when the request in progress was admitted; zero if there is none
	refused int64         // requests rejected since the last one that was admitted
	yielded time.Duration // how long other goroutines ran before the last socket read
	credit  time.Duration // what requests for hot partitions may take although they have waited; see hot.go
	// countsHot is set if the request in progress uses up the slice even if its partition is hot. Nothing else limits
	// such requests on a connection that does not shed.
	countsHot bool

	// The engine learns the partition of the request in progress, nearly always on the reader. Otherwise these fields
	// may already describe a later request, which only makes one decision less exact.
	weight    atomic.Int64 // how many requests it stands for, including rejected ones; 0 unless the node is overloaded
	admitsHot atomic.Bool  // it may continue if its partition is hot
	outcome   atomic.Int32
}

// The values of timeSlice.outcome.
const (
	startedOther = iota
	startedHot
	refusedLate // after its slice had admitted it
)

// begin resets the slice after a socket read, or after the reader has let the others run.
func (t *timeSlice) begin() {
	t.used, t.started = 0, time.Time{}
	whole := max(t.length, t.cost)
	t.credit = min(t.credit+whole/hotCreditShare, whole)
}

// admit starts a request, unless the slice is used up, or the connection sheds requests and this one has waited too
// long. The first request of a slice always fits.
func (t *timeSlice) admit(now time.Time, waited time.Duration, sheds bool) verdict {
	isUsedUp := t.used > t.length
	if isUsedUp && !sheds {
		return startLater
	}
	if sheds && (isUsedUp || waited >= waitMax) {
		t.refused++
		return reject
	}
	t.started = now
	t.weight.Store(1 + t.refused)
	t.refused = 0
	t.admitsHot.Store(!sheds || t.yielded+waited < waitHot || t.credit > 0)
	t.countsHot = !sheds
	t.outcome.Store(startedOther)
	return startNow
}

// watchesPartitions reports whether the last request was admitted during an overload.
func (t *timeSlice) watchesPartitions() bool { return t.weight.Load() > 0 }

func (t *timeSlice) ignorePartitions() {
	if t.watchesPartitions() { // a store would take the cache line from the workers
		t.weight.Store(0)
		t.refused = 0
	}
}

// discount excludes some time, which has just passed, from the cost of the request in progress.
func (t *timeSlice) discount(d time.Duration) {
	if !t.started.IsZero() {
		t.started = t.started.Add(d)
	}
}

// finish accounts for the request in progress, if there is one.
func (t *timeSlice) finish(now time.Time) {
	if t.started.IsZero() {
		return
	}
	took := now.Sub(t.started)
	outcome := t.outcome.Load()
	t.started = time.Time{}
	if outcome == refusedLate {
		return // like any rejection, it is free
	}
	if t.cost < time.Microsecond {
		t.cost = min(took, time.Millisecond)
	}
	// Cap the sample: it may include time that the reader spent waiting for a CPU.
	t.cost += (min(took, 8*t.cost) - t.cost) / 16
	if outcome == startedOther || t.countsHot {
		t.used += t.cost
	} else if t.credit > 0 {
		t.credit -= t.cost
	}
}

// shares computes the length of time slices from the connections that were busy in this second and the previous one.
type shares struct {
	mu                checked.Mutex
	second            int64                 // Unix time
	current, previous map[string]roleDemand // by role
}

// roleDemand describes the busy connections of a role.
type roleDemand struct {
	connections int
	cost        time.Duration // of one request on each of them, which the role gets in every round
}

// renew counts a connection as busy, and sets the length of its slices for the current second. round is the sum of
// all slices.
func (s *shares) renew(now time.Time, t *timeSlice, round time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// A reader that was preempted may still be in the previous second.
	t.second = now.Unix()
	if t.second != s.second && t.second != s.second-1 {
		s.second = t.second
		s.previous = s.current
		s.current = map[string]roleDemand{}
	}
	own := s.current[t.role]
	own.connections, own.cost = own.connections+1, own.cost+t.cost
	s.current[t.role] = own

	perRole := round / time.Duration(max(len(s.current), len(s.previous)))
	for role, other := range s.previous {
		if role != t.role {
			perRole = max(perRole, other.cost)
		}
	}
	t.length = perRole / time.Duration(max(own.connections, s.previous[t.role].connections))
}
