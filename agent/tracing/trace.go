package tracing

import (
	"net/netip"
	"strconv"
	"strings"
	"time"

	"helenus"
	"helenus/internal/checked"
)

// Session describes a traced request.
type Session struct {
	Client     netip.Addr
	Owner      string // the role that sent the request, as passed to OwnedBy; empty if there is none
	Command    string // QUERY, PREPARE, EXECUTE, BATCH or REPAIR
	Request    string // such as "Execute CQL3 query"
	Parameters map[string]string
}

// Event is one step of a traced request.
type Event struct {
	Micros   int64 // when the coordinator learned of it, since 1970; unique within a trace
	Activity string
	Replica  helenus.Endpoint // where it happened; zero for the coordinator's own work
	Elapsed  time.Duration    // since the request reached the coordinator
	Served   time.Duration    // how long the replica worked on its request; 0 if it did not say
}

// Part is what a Trace has collected since it was last stored.
type Part struct {
	ID      [16]byte
	Session Session
	Started time.Time
	Ended   bool
	Took    time.Duration // valid if Ended is set
	Events  []Event
	// Stored, if set, must be called exactly once, when the part has been written or given up.
	Stored func()
}

// Trace collects the events of one request. It is safe for concurrent use. Event, Sent and Responded do nothing for a
// nil Trace, which stands for a request that is not traced.
type Trace struct {
	ID    [16]byte
	now   func() time.Time
	store func(Part)

	mu         checked.Mutex // guards the fields below
	part       Part
	textBytes  int // in part.Events
	dropped    int // events that did not fit into part
	lastMicros int64
	pending    int // requests to replicas that have no outcome yet
}

// The limits of one Part. They keep it well below the smallest limit on the size of a mutation.
const (
	eventsMax        = 1000
	textBytesMax     = 128 << 10
	activityBytesMax = 512
)

// lateReplicaWait is how long a trace that has ended waits for the replicas that the request did not need. Usually one
// write then stores the whole trace. The events of slower replicas are stored by a second write.
const lateReplicaWait = 50 * time.Millisecond

// NewTrace starts a trace. store is called with each part of it, and must not block.
func NewTrace(id [16]byte, s Session, now func() time.Time, store func(Part)) *Trace {
	return &Trace{ID: id, now: now, store: store, part: Part{ID: id, Session: s, Started: now()}}
}

// Event records a step of the coordinator.
func (t *Trace) Event(activity string) {
	// An event may follow the last response, as when a hint is stored after a timeout. The caller may hold a lock.
	if t != nil && t.add(0, Event{Activity: activity}) {
		time.AfterFunc(lateReplicaWait, t.Flush)
	}
}

// Sent records a request to a replica, whose address is appended to the activity. The caller must report the outcome
// with Responded.
func (t *Trace) Sent(activity string, to helenus.Endpoint) {
	if t != nil {
		t.add(1, Event{Activity: activity + " " + to.Addr().String()})
	}
}

// Responded records the outcome of a request to a replica: either an error, or the steps that the replica took. served
// is the time that the request spent there, or 0 if that is unknown. The caller must hold no lock, because the trace's
// request may complete on this goroutine.
func (t *Trace) Responded(from helenus.Endpoint, served time.Duration, err error, steps ...string) {
	if t == nil {
		return
	}
	last := Event{Activity: "Processing response from " + from.Addr().String()}
	if err != nil {
		steps, last.Activity = nil, "Failure at "+from.Addr().String()+": "+err.Error()
	}
	var events []Event
	for _, step := range steps {
		events = append(events, Event{Activity: step, Replica: from, Served: served})
	}
	if complete := t.add(-1, append(events, last)...); complete {
		t.Flush()
	}
}

// add appends events and changes the number of pending requests. It reports whether the trace is now complete.
func (t *Trace) add(pending int, events ...Event) (complete bool) {
	now := t.now()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range events {
		if len(t.part.Events) >= eventsMax || t.textBytes >= textBytesMax {
			t.dropped++
			continue
		}
		t.appendLocked(now, e)
	}
	t.pending += pending
	return t.part.Ended && t.pending == 0
}

func (t *Trace) appendLocked(now time.Time, e Event) {
	t.lastMicros = max(t.lastMicros+1, now.UnixMicro())
	e.Micros, e.Elapsed = t.lastMicros, now.Sub(t.part.Started)
	if len(e.Activity) > activityBytesMax {
		e.Activity = e.Activity[:activityBytesMax] + "…"
	}
	e.Activity = strings.ToValidUTF8(e.Activity, "")
	t.textBytes += len(e.Activity)
	t.part.Events = append(t.part.Events, e)
}

// End records the duration of the request and stores the trace. It must be called exactly once. stored is then called
// once, on any goroutine, when the trace can be read or could not be written.
func (t *Trace) End(stored func()) {
	now := t.now()
	t.mu.Lock()
	t.part.Ended = true
	t.part.Took = now.Sub(t.part.Started)
	t.part.Stored = stored
	complete := t.pending == 0
	t.mu.Unlock()
	if complete {
		t.Flush()
		return
	}
	time.AfterFunc(lateReplicaWait, t.Flush)
}

// Flush stores the events so far. A long-running operation calls it so that its trace can be followed.
func (t *Trace) Flush() {
	now := t.now()
	t.mu.Lock()
	if t.dropped > 0 {
		t.appendLocked(now, Event{Activity: strconv.Itoa(t.dropped) + " further events were not recorded"})
	}
	p := t.part
	t.part.Events = nil
	t.part.Stored = nil
	t.textBytes = 0
	t.dropped = 0
	t.mu.Unlock()
	if len(p.Events) > 0 || p.Stored != nil {
		t.store(p)
	}
}
