package admission

import (
	"sync/atomic"
	"time"

	"helenus/internal/assert"
	"helenus/internal/metrics"
)

// Kind is a kind of request. Each has its own window, because their normal latencies differ, and so that requests which
// wait for one resource do not hold back those that need another.
type Kind uint8

// The kinds of request.
const (
	Write       Kind = iota // including batches and counter updates
	Conditional             // lightweight transactions and serial reads
	Read                    // reads by key that involve other nodes
	Scan                    // range reads and index queries
	kinds
)

func (k Kind) String() string { return [kinds]string{"write", "lwt", "read", "scan"}[k] }

// Kinds is a set of kinds.
type Kinds uint8

// KindsOf returns the set of the given kinds.
func KindsOf(all ...Kind) (set Kinds) {
	for _, k := range all {
		set |= 1 << k
	}
	return set
}

// Timeouts are the times within which requests must end.
type Timeouts struct {
	// Request is the shorter of the timeouts of reads and writes. They share their queues at the replicas, so reads that
	// were allowed a longer queue would make writes time out.
	Request time.Duration
	Scan    time.Duration
}

// Windows are the windows of one coordinator. It is safe for concurrent use.
type Windows struct{ of [kinds]window }

// New returns empty windows. panics may be nil.
func New(t Timeouts, panics *assert.Panics) *Windows {
	ws := new(Windows)
	for k := range kinds {
		ws.of[k] = window{kind: k, panics: panics, size: newSize(k), watched: map[*Place]func() bool{}}
	}
	ws.SetTimeouts(t)
	return ws
}

// SetTimeouts changes the timeouts.
func (ws *Windows) SetTimeouts(t Timeouts) {
	for k := range kinds {
		w := &ws.of[k]
		w.mu.Lock()
		w.timeout = t.Request
		if k == Scan {
			w.timeout = t.Scan
		}
		w.mu.Unlock()
	}
}

// AreClientsSlow reports whether the reads by key or the writes of this node's clients are slow, so that work which can
// wait should give way to them. It returns false for nil Windows.
func (ws *Windows) AreClientsSlow() bool {
	return ws != nil && (ws.of[Write].isSlow() || ws.of[Conditional].isSlow() || ws.of[Read].isSlow())
}

// Metrics returns the state of the windows.
func (ws *Windows) Metrics() []metrics.Metric {
	gauge := func(name, help string, number func(*window) int) metrics.Metric {
		return metrics.Metric{Name: name, Help: help, Kind: metrics.GaugeKind, Labels: []string{"kind"},
			Read: func(emit func(metrics.Value)) {
				for k := range kinds {
					w := &ws.of[k]
					w.mu.Lock()
					n := number(w)
					w.mu.Unlock()
					emit(metrics.Value{Labels: []string{k.String()}, Number: float64(n)})
				}
			}}
	}
	return []metrics.Metric{
		gauge("admission_limit", "Client requests that the coordinator may have started. It adapts to their latency.",
			func(w *window) int { return w.size.places() }),
		gauge("admission_started", "Client requests that count towards admission_limit.",
			func(w *window) int { return w.used }),
		gauge("admission_waiting", "Client requests that wait to be started, because admission_limit is reached.",
			func(w *window) int { return w.waiting }),
	}
}

// Role is the state of all connections that share their places. The zero value is ready for use with one Windows.
type Role struct{ shares [kinds]share }

// Connection decides which waiting requests of a Client are rejected. Its methods are called on any goroutine.
type Connection interface {
	// HasWaitedTooLong reports whether to reject a request with the given timeout. It is called with a lock held.
	HasWaitedTooLong(waited, timeout time.Duration) bool
	// Reject returns the error for such a request.
	Reject(waited time.Duration) error
}

// Client is the state of one connection.
type Client struct {
	windows    *Windows
	connection Connection
	role       atomic.Pointer[Role]
	waiting    atomic.Int32 // requests in all queues
	queues     [kinds]queue
}

// NewClient returns the Client of a new connection. It returns nil for nil Windows, and the requests of a nil Client
// need no places.
func (ws *Windows) NewClient(c Connection, r *Role) *Client {
	if ws == nil {
		return nil
	}
	client := &Client{windows: ws, connection: c}
	client.role.Store(r)
	return client
}

// SetRole changes the role of the client's further requests.
func (c *Client) SetRole(r *Role) {
	if c != nil {
		c.role.Store(r)
	}
}

// IsWaiting reports whether any request of the client is waiting for a place.
func (c *Client) IsWaiting() bool { return c != nil && c.waiting.Load() > 0 }

// IsBacklogged reports whether the caller must reject a further request, which has one of the given kinds, instead of
// letting it wait. That holds while requests of the role keep being rejected, and the client has its part of a queue
// that is long enough to keep the role's places filled.
func (c *Client) IsBacklogged(set Kinds, now time.Time) bool {
	for k := range kinds {
		if set&KindsOf(k) != 0 && c.windows.of[k].isBacklogged(c, now) {
			return true
		}
	}
	return false
}

// Ticket marks a request as a client's. A request with the zero Ticket needs no place.
type Ticket struct {
	Client  *Client
	Arrived time.Time // when the request reached the node's socket, not counting Throttled
	// Throttled is how long a rate or memory limit has delayed the request. That is no sign of overload.
	Throttled time.Duration
}

// Waiter is a request that may have to wait for a place. If it does, exactly one of its methods is called, on a
// goroutine that may start writes but must not block.
type Waiter interface {
	// Admitted is called once the request has its place. waited is its time in the queue.
	Admitted(waited time.Duration)
	Rejected(err error)
}

// Enter uses up the ticket to fill p, and reports whether the request may start at once. If it returns false, the
// caller must not touch the request any more, because the Waiter may already have been called.
func (t *Ticket) Enter(k Kind, p *Place, w Waiter) bool {
	c := t.Client
	if c == nil {
		return true
	}
	t.Client = nil
	return c.windows.of[k].enter(c, waiter{request: w, place: p, arrived: t.Arrived})
}

// Place is a request's place in a window. The zero value holds none, and neither does a nil pointer; their methods then
// do nothing. A Place may be left several times, also concurrently, and only the first call counts.
type Place struct {
	share   atomic.Pointer[share]
	lingers bool // guarded by window.mu

	// These belong to the goroutine that calls Suspend and Resume, and that then leaves the place.
	isStalled   func() bool // see Watch
	suspended   *share
	suspendedAt time.Time
	pause       time.Duration // the total time without a place
}

// IsHeld reports whether the request has a place.
func (p *Place) IsHeld() bool { return p != nil && p.share.Load() != nil }

// MoveTo hands the place on to a longer-lived part of the request. It must not be watched yet.
func (p *Place) MoveTo(other *Place) {
	if p.IsHeld() {
		other.share.Store(p.share.Swap(nil))
	}
}

// Leave frees the place, and adapts the window to the latency of the request, less the time for which it was suspended.
func (p *Place) Leave(latency time.Duration) {
	if p.IsHeld() {
		p.free(max(latency-p.pause, 0))
	}
}

// Release frees the place of a request whose latency says nothing about the load.
func (p *Place) Release() { p.free(noLatency) }

func (p *Place) free(latency time.Duration) *share {
	if !p.IsHeld() {
		return nil
	}
	s := p.share.Swap(nil)
	if s != nil {
		s.window.leave(s, p, latency)
	}
	return s
}

// Watch lets the window take the place back once isStalled reports that the request waits for a replica that does not
// respond. Such requests would otherwise fill the window until they time out, and keep all others from starting.
//
// isStalled is called only while other requests are waiting, on any goroutine and with a lock held.
func (p *Place) Watch(isStalled func() bool) {
	s := p.share.Load()
	if s == nil {
		return
	}
	p.isStalled = isStalled

	s.window.mu.Lock()
	defer s.window.mu.Unlock()
	s.window.watchLocked(p)
}

// Suspend frees the place while the request merely waits for another request.
func (p *Place) Suspend() {
	if s := p.free(noLatency); s != nil {
		p.suspended = s
		p.suspendedAt = time.Now()
	}
}

// Resume takes a place again after Suspend, even if the window is full. The request cannot be rejected any more, but it
// must keep new ones from starting.
func (p *Place) Resume() {
	if p == nil || p.suspended == nil {
		return
	}
	s := p.suspended
	p.suspended = nil
	p.pause += time.Since(p.suspendedAt)

	s.window.mu.Lock()
	defer s.window.mu.Unlock()
	s.window.takeLocked(s, p)
	if p.isStalled != nil {
		s.window.watchLocked(p)
	}
}

// Linger reports whether a request that has its result may keep its place, to wait for further replicas. Such requests
// get at most half of a window. Otherwise a replica that has just been paused would stop all requests until they time
// out.
func (p *Place) Linger() bool {
	s := p.share.Load()
	if s == nil {
		return false
	}
	w := s.window
	w.mu.Lock()
	defer w.mu.Unlock()

	// If the place has been left meanwhile, nothing would decrement the count.
	if p.IsHeld() && !p.lingers && 2*w.lingering < w.size.places() {
		p.lingers = true
		w.lingering++
	}
	return p.lingers
}
