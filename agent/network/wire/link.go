package wire

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/internal/budget"
	"helenus/internal/checked"
)

// peer is another node, with this node's connections to it.
type peer struct {
	to      Target
	budget  *budget.Budget // memory of the calls in flight to it, on all lanes
	feature atomic.Uint32  // its feature level at the last handshake
	links   []link         // by lane, followed by further links in the Small lane; see linkFor
}

func newPeer(w *Wire, to Target) *peer {
	p := &peer{to: to, budget: budget.New(to.String(), int64(w.opts.PeerBytes))}
	p.links = make([]link, int(laneCount)+w.opts.SmallConnections-1)
	for i := range p.links {
		l := &p.links[i]
		l.wire = w
		l.peer = p
		l.lane = Small
		l.lastCall = w.now()
		if i < int(laneCount) {
			l.lane = Lane(i)
		}
		l.load.Store(notConnected)
		l.retryAt = longAgo
		l.endedAt = longAgo
		l.heardAt = longAgo
		l.overloadedErr = failed(to, helenus.CodeOverloaded, "too many requests in flight to this peer")
		l.work = sync.NewCond(&l.mu)
		l.due.Store(int64(noDeadline))
	}
	return p
}

// longAgo is earlier than any time since Wire.began.
const longAgo = time.Duration(-1)

// retireAfter is how long a peer is remembered after the last call to it.
const retireAfter = time.Hour

// retire marks a peer's links as gone if none of them has been used for retireAfter, and reports whether it did.
func (p *peer) retire(now time.Duration) bool {
	for i := range p.links {
		p.links[i].mu.Lock()
		defer p.links[i].mu.Unlock()
	}
	for i := range p.links {
		if l := &p.links[i]; l.state != linkDown || now-l.lastCall < retireAfter {
			return false
		}
	}
	for i := range p.links {
		p.links[i].gone = true
	}
	return true
}

// peerConnected is called when a node has connected to this one. It cuts short the backoff of the links to that node,
// because the cause of their failures has probably passed.
func (w *Wire) peerConnected(id helenus.HostID) {
	w.mu.Lock()
	order := w.order
	w.mu.Unlock()
	for _, p := range order {
		if p.to.ID == id {
			p.peerConnected(nil)
		}
	}
}

// peerConnected ends the reconnect backoff of the peer's links early. It skips the link given as the argument, which
// has just connected itself. Without this, gossip could report a node as alive while calls on the other lanes still
// fail.
func (p *peer) peerConnected(by *link) {
	for i := range p.links {
		l := &p.links[i]
		if l == by {
			continue
		}
		now := l.wire.now()
		l.mu.Lock()
		l.heardAt, l.failures = now, 0
		l.retryAt = min(l.retryAt, max(now, l.endedAt+l.wire.opts.BackoffMin/2))
		l.mu.Unlock()
	}
}

type linkState uint8

const (
	linkDown linkState = iota
	linkConnecting
	linkUp
)

func (s linkState) String() string { return [...]string{"down", "connecting", "up"}[s] }

// link is one lane to a peer: at most one connection, opened on demand, and the calls that wait for responses on it. It
// has a goroutine only while it is connected or connecting.
type link struct {
	wire          *Wire
	peer          *peer
	lane          Lane
	overloadedErr *Error
	streamed      bool // the memory of a stream is reserved; used only by the link's goroutine

	lz4   atomic.Bool  // the peer accepts compressed frames
	moved atomic.Int64 // when a byte was last read, since Wire.began
	asked atomic.Int64 // when the first call after that byte was queued; written under mu
	load  atomic.Int32 // the calls in flight, or notConnected; written under mu
	// due is the time at which the link's tick method next has work, measured from Wire.began. It is written under mu.
	// It is read without mu, so that the timer can cheaply skip the many idle links of a large cluster.
	due atomic.Int64

	mu       checked.Mutex // guards what follows
	work     *sync.Cond    // only the writer waits here
	state    linkState
	gone     bool // the peer was retired; callers must look it up again
	nc       net.Conn
	process  process            // the process at the other end of nc
	stop     context.CancelFunc // cancels an attempt to connect
	closeErr error              // why the connection is being closed
	// refusalErr is the error with which calls fail until retryAt.
	//
	// Calls also fail with it at the exact instant at which the connection ended or the peer connected. The outcome in
	// a simulation then does not depend on the order of simultaneous events.
	refusalErr    *Error
	told          string // the last logged reason for which the peer refused this node
	retryAt       time.Duration
	endedAt       time.Duration
	heardAt       time.Duration // when the peer last connected, on another lane or to this node
	failures      int
	connectFailed bool // whether the last attempt to connect failed
	upSince       time.Duration
	lastCall      time.Duration
	lastPing      time.Duration

	calls     callSlots
	latency   Latency // since TakeLatencies
	out       []byte  // frames to be written
	outSince  time.Duration
	unwritten int // bytes taken from l.out but not yet written
	spare     []byte
	charged   int  // bytes charged, never less than owedLocked
	draining  bool // the reader will wake the writer
	writing   bool // the writer is busy, and will look at l.out again when it is done
}

const (
	// callBytes is the memory charged for each call in addition to its frame.
	callBytes = 256
	// chargeBytes is the minimum charge, so that several calls share one update of the budgets.
	chargeBytes = 16 << 10
	// adjustAfter is how long frames may be queued before the timeouts in their headers must be reduced by the time
	// spent in the queue.
	adjustAfter = 2 * time.Millisecond
)

// call queues a call, or fails it. It returns false if the link is gone and the call was not handled.
func (l *link) call(v *verb, c *Call, timeout time.Duration) bool {
	o := &l.wire.opts
	e := l.wire.encoders.Get().(*encoder)
	e.encode(c.Request, l.lz4.Load(), o.CompressBytes)
	var err *Error
	if len(e.body) > o.FrameBytesMax {
		// Not CodeInvalid, which means that the replica has a different schema.
		err = failed(l.peer.to, helenus.CodeServer, "the request exceeds the maximum frame size")
	} else {
		now := l.wire.now()
		l.mu.Lock()
		if l.gone {
			l.mu.Unlock()
			l.wire.encoders.Put(e)
			return false
		}
		if err = l.admitLocked(now, headerBytes+len(e.payload)); err == nil {
			l.enqueueLocked(v, c, e, now, timeout)
		}
		l.mu.Unlock()
	}
	e.shrink()
	l.wire.encoders.Put(e)
	if err != nil {
		count(v, err)
		c.fail(err)
	}
	return true
}

// count records a failed call in the verb's statistics.
func count(v *verb, err *Error) {
	switch err.Kind {
	case Timeout:
		v.stats.timedOut.Add(1)
	case Overloaded:
		v.stats.overloaded.Add(1)
	case Failed:
		v.stats.failed.Add(1)
	default:
		v.stats.broken.Add(1)
	}
}

// admitLocked returns an error if a frame of this size may not be queued now.
func (l *link) admitLocked(now time.Duration, size int) *Error {
	l.lastCall = now
	if l.calls.used() >= l.wire.opts.InFlightMax {
		return l.overloadedErr
	}
	if l.closeErr != nil && !errors.Is(l.closeErr, errIdle) {
		return l.errorOf(l.closeErr)
	}
	if l.state == linkDown && now <= l.retryAt {
		return l.refusalErr
	}
	if need := l.owedLocked() + size + callBytes - l.charged; need > 0 &&
		!l.chargeLocked(max(need, chargeBytes)) && !l.chargeLocked(need) {
		return l.overloadedErr
	}
	if l.state == linkDown && !l.connectLocked() {
		l.settleLocked()
		return l.errorOf(errClosing)
	}
	return nil
}

// connectLocked starts to connect a link that is down. It returns false if the Wire does not run.
func (l *link) connectLocked() bool {
	running := l.wire.goIfRunning(l.run)
	if running {
		l.state = linkConnecting
	}
	return running
}

func (l *link) enqueueLocked(v *verb, c *Call, e *encoder, now, timeout time.Duration) {
	id := l.calls.put(c, v, now+timeout)
	slot, _ := l.calls.get(id)
	slot.sent = now
	if l.asked.Load() <= l.moved.Load() {
		l.asked.Store(int64(now))
	}
	l.publishLoadLocked()
	if len(l.out) == 0 {
		l.outSince = now
	}
	l.out = appendFrame(l.out, e.header(kindRequest, v.ID, id, micros(timeout)), e.payload)
	if at, _ := l.calls.first(); at == now+timeout {
		l.dueLocked(at)
	}
	l.wakeLocked()
}

// dueLocked makes sure that tick runs at that time or earlier.
func (l *link) dueLocked(at time.Duration) {
	l.due.Store(min(l.due.Load(), int64(at)))
	l.wire.wakeAt(at)
}

func (l *link) wakeLocked() {
	if !l.draining && !l.writing {
		l.work.Signal()
	}
}

func micros(d time.Duration) uint32 {
	return uint32(min(max(d.Microseconds(), 0), math.MaxUint32))
}

// owedLocked returns the memory that this link's calls use. It is recomputed each time, so it cannot drift.
func (l *link) owedLocked() int { return len(l.out) + l.unwritten + l.calls.used()*callBytes }

// peerShare is how many times the free memory for messages one peer may hold. One peer that has stopped reading then
// leaves a third of that memory, and n that stall together leave 1/(2n+1). Switches share their packet buffers by the
// same rule, which is called a dynamic threshold.
const peerShare = 2

func (l *link) chargeLocked(n int) bool {
	// With only a fixed limit per peer, stalled peers could take all memory, and the writes to healthy ones would fail.
	// Gossip and metadata are exempt, or a peer that is only behind with its writes would seem to be down.
	all := l.wire.opts.Budget
	exceedsShare := l.peer.budget.Used() > peerShare*(all.Limit()-all.Used())
	if exceedsShare && l.lane != Urgent {
		return false
	}

	if !l.peer.budget.Charge(int64(n)) {
		return false
	}
	if !all.Charge(int64(n)) {
		l.peer.budget.Release(int64(n))
		return false
	}
	l.charged += n
	return true
}

// settleLocked is called after calls have ended or the state has changed.
func (l *link) settleLocked() {
	l.publishLoadLocked()
	if d := l.charged - l.owedLocked(); d > 0 {
		l.peer.budget.Release(int64(d))
		l.wire.opts.Budget.Release(int64(d))
		l.charged -= d
	}
}

func (l *link) errorOf(err error) *Error {
	var e *Error
	if errors.As(err, &e) {
		return e
	}
	return &Error{Kind: Unreachable, To: l.peer.to, Reason: err.Error()}
}

// takeLocked returns the queued frames. If they have been queued for a long time, it updates the remaining timeouts in
// their headers and drops the requests that have timed out.
func (l *link) takeLocked(now time.Duration) []byte {
	b := l.out
	if now-l.outSince > adjustAfter {
		b = l.sweepLocked(b, now)
	}
	l.out = l.spare[:0]
	l.spare = nil
	l.unwritten = len(b)
	return b
}

func (l *link) sweepLocked(b []byte, now time.Duration) []byte {
	kept := b[:0]
	for len(b) > 0 {
		n := headerBytes + int(binary.BigEndian.Uint32(b))
		frame := b[:n]
		b = b[n:]
		if kind(frame[4]) == kindRequest {
			s, _ := l.calls.get(binary.BigEndian.Uint64(frame[8:]))
			if s == nil {
				continue
			}
			patchArg(frame, micros(s.deadline-now))
		}
		kept = append(kept, frame...)
	}
	return kept
}

// tick ends calls that are overdue, and sends heartbeats.
func (l *link) tick(now time.Duration) time.Duration {
	if due := time.Duration(l.due.Load()); now < due {
		return due
	}

	l.mu.Lock()
	var over []endedCall
	for {
		at, id := l.calls.first()
		if at > now {
			break
		}
		s, _ := l.calls.get(id)
		over = append(over, endedCall{s.call, s.verb})
		l.latency.Timeouts++
		l.calls.remove(id)
	}

	next, _ := l.calls.first()
	var nc net.Conn // to be closed
	var lost []endedCall
	if l.state == linkUp && l.closeErr == nil {
		var due time.Duration
		due, l.closeErr = l.healthLocked(now)
		next = min(next, due)
		if l.closeErr != nil { // fail the calls here, so that links that time out together do so in a fixed order
			nc, lost = l.nc, l.calls.takeAll()
			l.work.Broadcast()
		}
	}

	l.settleLocked()
	l.due.Store(int64(next))
	l.mu.Unlock()

	for _, o := range over {
		o.fail(&Error{Kind: Timeout, To: l.peer.to, Reason: "no response to " + o.verb.Name + " in time"})
	}
	if nc != nil {
		endAll(lost, l.errorOf(errSilent)) // an idle connection has none
		_ = nc.Close()                     // closeErr has the reason
	}
	return next
}

// endedCall is a call that was removed from its slot and must be ended.
type endedCall struct {
	call *Call
	verb *verb
}

func (c endedCall) fail(e *Error) {
	count(c.verb, e)
	defer c.verb.panics.Contain(c.verb.Name)
	c.call.fail(e)
}

func endAll(calls []endedCall, e *Error) {
	for _, o := range calls {
		o.fail(e)
	}
}

var (
	errSilent = errors.New("connection closed because the peer was silent for too long")
	errIdle   = errors.New("connection closed because it was idle")
)

// healthLocked sends a heartbeat if nothing has arrived for a while. It returns when to check next, and an error if the
// connection should be closed because it is silent or idle.
func (l *link) healthLocked(now time.Duration) (next time.Duration, cut error) {
	o := &l.wire.opts
	moved := time.Duration(l.moved.Load())
	switch {
	case now-moved >= o.SilenceMax:
		l.wire.stats.halfOpen.Add(1)
		return noDeadline, errSilent
	case l.calls.used() == 0 && len(l.out) == 0 && l.unwritten == 0 && now-l.lastCall >= l.idleTimeout():
		return noDeadline, errIdle
	}
	beat := max(moved, l.lastPing) + o.HeartbeatInterval
	if beat <= now {
		l.lastPing = now
		beat = now + o.HeartbeatInterval
		if len(l.out) == 0 {
			l.outSince = now
		}
		l.out = appendFrame(l.out, header{kind: kindPing}, nil)
		l.wakeLocked()
	}
	next = min(beat, moved+o.SilenceMax)
	if idle := l.lastCall + l.idleTimeout(); idle > now {
		next = min(next, idle)
	}
	return next, nil
}

// addressIdleTimeout is the IdleTimeout of a target without a host id. Its caller wants whichever node has the address
// now. A connection that was kept would stay half-open after the host is replaced, and hide the new one for SilenceMax.
const addressIdleTimeout = 500 * time.Millisecond

func (l *link) idleTimeout() time.Duration {
	if l.peer.to.ID == (helenus.HostID{}) {
		return min(addressIdleTimeout, l.wire.opts.IdleTimeout)
	}
	return l.wire.opts.IdleTimeout
}

// cut closes the connection or cancels the attempt to open one. The link's goroutine then fails the calls.
func (l *link) cut(cause error) {
	l.mu.Lock()
	if l.state == linkDown {
		l.mu.Unlock()
		return
	}
	if l.closeErr == nil || errors.Is(cause, errClosing) {
		l.closeErr = cause
	}
	l.publishLoadLocked()
	nc, stop := l.nc, l.stop
	l.work.Broadcast()
	l.mu.Unlock()
	if stop != nil {
		stop()
	}
	if nc != nil {
		_ = nc.Close() // closeErr has the reason
	}
}
