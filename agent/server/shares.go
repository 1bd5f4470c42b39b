package server

import (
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
	role   string // empty without authentication
	length time.Duration
	second int64 // the Unix time for which length was computed

	cost    time.Duration // moving average of the reader's time per request
	used    time.Duration // estimated work since the last socket read
	started time.Time     // when the request in progress was admitted; zero if there is none
}

// begin resets the slice after a socket read.
func (t *timeSlice) begin() { t.used, t.started = 0, time.Time{} }

// admit starts a request, unless the slice is used up. The first request of a slice is always admitted.
func (t *timeSlice) admit(now time.Time) bool {
	if t.used > t.length {
		return false
	}
	t.started = now
	return true
}

// finish accounts for the request in progress, if there is one.
func (t *timeSlice) finish(now time.Time) {
	if t.started.IsZero() {
		return
	}
	took := now.Sub(t.started)
	if t.cost < time.Microsecond {
		t.cost = min(took, time.Millisecond)
	}
	// Cap the sample: it may include time that the reader spent waiting for a CPU.
	t.cost += (min(took, 8*t.cost) - t.cost) / 16
	t.used, t.started = t.used+t.cost, time.Time{}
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

// renew counts a connection as busy, and sets the length of its slices for the current second.
func (s *shares) renew(now time.Time, t *timeSlice, processors int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// A reader that was preempted may still be in the previous second.
	if t.second = now.Unix(); t.second != s.second && t.second != s.second-1 {
		s.second = t.second
		s.previous = s.current
		s.current = map[string]roleDemand{}
	}
	own := s.current[t.role]
	own.connections, own.cost = own.connections+1, own.cost+t.cost
	s.current[t.role] = own

	perRole := roundTime * time.Duration(processors) / time.Duration(max(len(s.current), len(s.previous)))
	for role, other := range s.previous {
		if role != t.role {
			perRole = max(perRole, other.cost)
		}
	}
	t.length = perRole / time.Duration(max(own.connections, s.previous[t.role].connections))
}
