package wire

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"syscall"
	"time"

	"helenus"
	"helenus/internal/checked"
	"helenus/internal/pause"
)

// run is a link's goroutine: it connects, writes until the connection ends, and then fails the remaining calls. If a
// call arrived while an idle connection was being closed, it connects again.
func (l *link) run() {
	for {
		nc, frames, err := l.connect()
		l.mu.Lock()
		changed := l.connectFailed != (err != nil)
		l.connectFailed = err != nil
		l.mu.Unlock()
		if changed {
			l.wire.publishUnreachable()
		}
		if err == nil {
			l.peer.peerConnected(l)
			l.serve(nc, frames)
		} else if nc != nil {
			_ = nc.Close() // err is the more useful error
		}
		l.releaseStream()
		if !l.down(err) {
			return
		}
	}
}

// connect dials, and exchanges hello and welcome. frames is nc, or a stream over it.
func (l *link) connect() (nc net.Conn, frames io.ReadWriter, err error) {
	if nc, err = l.dial(); err != nil {
		return nc, nil, err
	}
	if frames, err = l.greet(nc); err != nil {
		return nc, nil, err
	}
	return nc, frames, nc.SetDeadline(time.Time{})
}

// dial returns a connection with the deadline of the handshake set. It may return a connection with an error.
func (l *link) dial() (net.Conn, error) {
	o := &l.wire.opts
	ctx, cancel := context.WithTimeout(context.Background(), o.ConnectTimeout)
	defer cancel()
	l.mu.Lock()
	l.stop = cancel
	cause := l.closeErr
	l.mu.Unlock()
	if cause != nil {
		return nil, cause
	}
	nc, err := o.Net.Dial(ctx, o.Locate(l.peer.to).String())
	if err != nil {
		return nil, fmt.Errorf("connect: %w", err)
	}
	l.mu.Lock()
	l.nc = nc
	cause = l.closeErr
	l.mu.Unlock()
	if cause != nil {
		return nc, cause
	}
	if err := nc.SetDeadline(time.Now().Add(o.ConnectTimeout)); err != nil {
		return nc, fmt.Errorf("connect: %w", err)
	}
	return nc, nil
}

func (l *link) greet(nc net.Conn) (frames io.ReadWriter, err error) {
	l.streamed = l.wire.reserveStream(l.lane, l.peer.to.ID)
	me := l.wire.hello(l.lane, l.peer.to.ID)
	me.claim = string(l.wire.opts.LineageCheck.Claim(l.peer.to.ID))
	me.zstd = l.streamed
	if _, err := nc.Write(appendHello(nil, &me)); err != nil {
		return nil, fmt.Errorf("send hello: %w", err)
	}
	answer, err := readWelcome(nc)
	if alerted(err) {
		return nil, &Error{Kind: Refused, To: l.peer.to, Reason: "it rejected this node's certificate: " + err.Error()}
	}
	if err != nil && l.reachesCassandra(err) {
		return nil, &Error{Kind: Unreachable, To: l.peer.to, Cassandra: true, Reason: "it " + CassandraRemedy}
	}
	if err != nil {
		return nil, fmt.Errorf("read hello response: %w", err)
	}
	if err := l.accepts(nc, &answer); err != nil {
		return nil, err
	}
	l.peer.feature.Store(answer.feature)
	l.lz4.Store(answer.lz4)
	switch {
	case !answer.zstd:
		l.releaseStream()
		return nc, nil
	case !l.streamed:
		return nil, garbagef("the peer accepted a stream that was not offered")
	}
	return newStream(nc)
}

// reachesCassandra reports whether a hello has failed with err because the peer is Apache Cassandra. It asks only a
// peer that is known by its address alone, such as a seed, and that has closed the connection.
func (l *link) reachesCassandra(err error) bool {
	isClosed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
	return isClosed && l.peer.to.ID == helenus.HostID{} &&
		IsCassandra(context.Background(), l.wire.opts.Net.Dial, l.peer.to.Addr.String())
}

func (l *link) releaseStream() {
	l.wire.releaseStream(l.streamed)
	l.streamed = false
}

func (w *Wire) hello(lane Lane, to helenus.HostID) hello {
	id := w.opts.Identity()
	return hello{
		min:     versionMin,
		max:     versionMax,
		lane:    lane,
		lz4:     lane != Bulk && (w.opts.Uncompressed == nil || !w.opts.Uncompressed(to)),
		feature: id.Feature,
		cluster: id.Cluster,
		from:    w.opts.Self.ID,
		to:      to,
		key:     id.Key,
		name:    id.Name,
	}
}

// accepts checks the peer's welcome, and returns an error if either side refuses the other.
func (l *link) accepts(nc net.Conn, a *welcome) error {
	refused := func(reason string) error { return &Error{Kind: Refused, To: l.peer.to, By: a.from, Reason: reason} }
	shown := peerOf(nc)
	shown.Host = a.from
	wrongNode := func(reason string) error {
		if o := &l.wire.opts; o.Refusals != nil {
			o.Refusals.WrongNode(o.Locate(l.peer.to))
		}
		return refused(reason)
	}

	switch want := l.peer.to.ID; {
	case a.status == statusRemoved:
		if o := &l.wire.opts; o.Refusals != nil && shown.Certificate != nil && o.Gate.Verify(shown) == nil {
			o.Refusals.Removed()
		}
		return refused(a.reason)
	case a.status == statusDenied && !shown.Encrypted && l.wire.opts.Refusals != nil:
		l.wire.opts.Refusals.PlaintextDenied(l.wire.opts.Locate(l.peer.to))
		return refused(a.reason)
	case slices.Contains([]status{statusOwnID, statusOtherHost, statusCluster, statusKey}, a.status):
		return wrongNode(a.reason)
	case a.status != statusWelcome && a.status != statusClaimRefused:
		return refused(a.reason)
	case a.status == statusWelcome && (a.version < versionMin || a.version > versionMax):
		return garbagef("the peer chose version %d of %d to %d", a.version, versionMin, versionMax)
	case want != (helenus.HostID{}) && a.from != want:
		return wrongNode(fmt.Sprintf("this is host %s", a.from))
	}

	if err := l.wire.opts.Gate.Verify(shown); err != nil {
		return wrongNode(err.Error())
	}
	peer, err := l.wire.checkClaim(a.from, a.claim, l.lane)
	switch {
	case a.status == statusClaimRefused:
		return refused(a.reason)
	case err != nil:
		return refused(err.Error())
	}

	l.mu.Lock()
	l.process = peer
	l.mu.Unlock()
	if l.wire.superseded(peer) {
		return errSuperseded
	}
	return nil
}

// serve writes requests while another goroutine reads responses. It returns when both have ended.
func (l *link) serve(nc net.Conn, frames io.ReadWriter) {
	now := l.wire.now()
	l.moved.Store(int64(now))
	l.mu.Lock()
	l.state = linkUp
	l.upSince = now
	l.lastPing = now
	l.publishLoadLocked()
	l.dueLocked(now + min(l.wire.opts.HeartbeatInterval, l.idleTimeout()))
	l.mu.Unlock()
	read := make(chan struct{})
	go func() {
		defer close(read)
		l.cut(l.readLoop(frames, peerOf(nc)))
	}()
	l.writeLoop(frames)
	_ = nc.Close() // ends the reader
	<-read
}

func (l *link) writeLoop(frames io.Writer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var sentSecond int64
	var stampedAt time.Duration
	for {
		for len(l.out) == 0 && l.closeErr == nil {
			l.work.Wait()
		}
		if l.closeErr != nil {
			return
		}

		now := l.wire.now()
		b := l.takeLocked(now)
		if len(b) == 0 {
			continue // all queued calls have timed out
		}

		l.writing = true
		l.mu.Unlock()
		if !isHeartbeat(b) {
			if l.lane.carriesData() && now-stampedAt >= stampEvery {
				stampedAt = now
				sentSecond = 0 // so that the frame is sent
			}
			b = l.wire.withSecond(b, header{kind: kindPing, arg: stampAt(now)}, &sentSecond)
		}
		_, err := frames.Write(b)

		l.mu.Lock()
		l.writing = false
		l.unwritten = 0
		if cap(b) <= 2*keepBytes {
			l.spare = b
		}
		if err != nil && l.closeErr == nil {
			l.closeErr = fmt.Errorf("write: %w", err)
			l.publishLoadLocked()
		}
	}
}

// readLoop reads responses and ends their calls. It never writes, because the peer may be blocked until it reads.
func (l *link) readLoop(frames io.Reader, peer Peer) error {
	r := frameReader{bodyMax: l.wire.opts.ResponseBytesMax + rawBytes, budget: l.wire.opts.Budget}
	if l.wire.opts.ResponseBytesMax > l.wire.opts.FrameBytesMax {
		r.oversized = l.wire.oversized
	}
	defer r.release()
	defer r.endTurn()

	var scratch []byte
	gate := l.wire.opts.Gate
	verifiedAt := uint64(0)
	peer.Host = l.connectedTo().host
	for {
		n, err := frames.Read(r.buffer())
		if version := gate.Version(); version != verifiedAt { // the peer may have been removed since
			if err := gate.Verify(peer); err != nil {
				return err
			}
			verifiedAt = version
		}

		l.moved.Store(int64(l.wire.now()))
		r.fill(n)
		l.setDraining(true)
		broken := l.drain(&r, &scratch)
		l.setDraining(false)
		if cap(scratch) > keepBytes {
			scratch = nil
		}

		switch {
		case broken != nil:
			return broken
		case errors.Is(err, io.EOF):
			return errors.New("the peer closed the connection")
		case err != nil:
			return fmt.Errorf("read: %w", err)
		}
	}
}

func (l *link) setDraining(on bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.draining = on
	if !on {
		l.settleLocked()
		if len(l.out) > 0 {
			l.wakeLocked()
		}
	}
}

func (l *link) drain(r *frameReader, scratch *[]byte) error {
	for {
		h, body, denied, ok, err := r.next()
		switch {
		case err != nil:
			return err
		case !ok:
			return nil
		case h.kind == kindPong:
			l.wire.opts.Seconds.Hear(int64(h.id))
			continue
		case h.kind != kindResponse && h.kind != kindFailure:
			return garbagef("unexpected frame kind %d for a response", h.kind)
		}

		o, err := l.removeCall(&h)
		if err != nil {
			return err
		}
		if o.call == nil {
			continue
		}
		if denied {
			o.fail(failed(l.peer.to, helenus.CodeOverloaded, "this node has no memory for the response"))
			continue
		}

		if err := l.finishCall(o, &h, body, r, scratch); err != nil {
			return err
		}
	}
}

// removeCall finds the call that a response belongs to and removes it from the link. The result is zero if the call has
// timed out.
func (l *link) removeCall(h *header) (endedCall, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s, known := l.calls.get(h.id)
	switch {
	case !known:
		return endedCall{}, garbagef("response to unknown request id %#x", h.id)
	case s == nil:
		if v := l.wire.verb(h.verb); v != nil {
			v.stats.late.Add(1)
		}
		return endedCall{}, nil
	case s.verb.ID != h.verb:
		return endedCall{}, garbagef("response to %s has verb %d", s.verb.Name, h.verb)
	}

	// A failure does not say how long the peer has taken.
	if h.kind == kindResponse {
		l.noteResponseLocked(s, time.Duration(h.arg)*time.Microsecond)
	}
	o := endedCall{s.call, s.verb}
	l.calls.remove(h.id)
	return o, nil
}

// finishCall ends a call with its response. The call has left its slot, so its owner must be notified even if the
// response is corrupt.
func (l *link) finishCall(o endedCall, h *header, body []byte, r *frameReader, scratch *[]byte) error {
	broken := func(err error) error {
		o.fail(l.errorOf(err))
		return err
	}

	n, err := h.rawLen(body, l.wire.opts.ResponseBytesMax)
	if err != nil {
		return broken(err)
	}
	extra := int64(n - len(body))
	switch {
	case extra <= 0:
	case l.wire.opts.Budget.Charge(extra):
		defer l.wire.opts.Budget.Release(extra)
	case !r.takeTurn(n):
		o.fail(failed(l.peer.to, helenus.CodeOverloaded, "this node has no memory for the response"))
		return nil
	}

	raw, err := h.unpack(*scratch, body, n)
	if err != nil {
		return broken(err)
	}
	if h.flags&frameLZ4 != 0 {
		*scratch = raw
	}

	if h.kind == kindFailure {
		o.fail(failed(l.peer.to, helenus.ErrorCode(h.arg), bounded(string(raw))))
		return nil
	}
	m, err := o.verb.responses.receive(raw)
	if err != nil {
		o.fail(errResponse(l.peer.to, o.verb, err))
		return nil
	}

	o.call.Served = time.Duration(h.arg) * time.Microsecond
	o.succeed(m)
	if len(raw) <= keepBytes { // in the pool, m would keep a large buffer alive, for which nothing pays
		o.verb.responses.recycle(m)
	}
	checked.Poison(slices.Clip(raw))
	return nil
}

func (c endedCall) succeed(m Message) {
	defer c.verb.panics.Contain(c.verb.Name)
	c.call.Response, c.call.Err = m, nil
	c.call.Owner.CallDone(c.call)
}

// down fails the calls of a lost connection. It returns true if calls are waiting for a new connection instead.
func (l *link) down(err error) bool {
	l.lz4.Store(false)
	now := l.wire.now()
	l.mu.Lock()
	if l.closeErr != nil {
		err = l.closeErr
	}
	l.nc = nil
	l.stop = nil
	l.closeErr = nil
	l.unwritten = 0
	l.spare = nil
	l.process = process{}

	if errors.Is(err, errIdle) {
		l.failures, l.retryAt = 0, longAgo
		again := l.calls.used() > 0
		l.state = linkDown
		if again {
			l.state = linkConnecting
		}
		l.settleLocked()
		l.mu.Unlock()
		return again
	}

	stood := l.state == linkUp && now-l.upSince >= l.wire.opts.SilenceMax
	l.state = linkDown
	l.refusalErr = l.errorOf(err)
	l.endedAt = now
	switch {
	case stood:
		// The connection had been healthy, so reconnect without a backoff: the network may be back already.
		l.retryAt, l.failures = now, 0
	case l.heardAt == now:
		// Use the same backoff as if peerConnected ran right after this.
		l.retryAt, l.failures = now+l.wire.opts.BackoffMin/2, 0
	default:
		l.retryAt = now + l.backoff(now)
		l.failures++
	}

	over := l.calls.takeAll()
	l.out = nil
	l.settleLocked()

	refusal := l.refusalErr
	reason := ""
	if refusal.Kind == Refused {
		reason = refusal.Reason
	}
	news := reason == "" || reason != l.told
	l.told = reason
	l.mu.Unlock()

	if news { // retries fail for the same reason; log it once
		l.logEnd(err)
	}
	endAll(over, refusal)
	return false
}

// urgentBackoffMax limits the backoff of the Urgent lane. A seed that has lost its data waits only a few seconds to
// hear from its old cluster, and then founds a second one.
const urgentBackoffMax = 500 * time.Millisecond

// backoff returns how long to wait before the next attempt to connect. Half of it is random, so that nodes do not all
// reconnect at once. Each link has its own random numbers, so that simulations do not depend on which link asks first.
func (l *link) backoff(now time.Duration) time.Duration {
	d := pause.Backoff{Min: l.wire.opts.BackoffMin, Max: l.wire.opts.BackoffMax}.Delay(l.failures)
	if l.lane == Urgent {
		d = min(d, urgentBackoffMax)
	}
	h := fnv.New64a()
	_, _ = fmt.Fprint(h, l.peer.to, l.lane) // writing to a hash cannot fail
	jitter := rand.New(rand.NewPCG(l.wire.jitterSeed^h.Sum64(), uint64(now)))
	return d/2 + time.Duration(jitter.Int64N(int64(d/2+1)))
}

func (l *link) logEnd(err error) {
	var e *Error
	log := l.wire.opts.Log.With("peer", l.peer.to.String(), "lane", l.lane.String())
	switch {
	case isGarbage(err):
		l.wire.stats.garbage.Add(1)
		log.Warn("closed connection after a protocol error", "reason", err.Error())
	case errors.As(err, &e) && e.Kind == Refused:
		log.Warn("peer refused this node", "reason", e.Reason)
	case !errors.Is(err, errClosing):
		log.Debug("connection lost", "reason", err.Error())
	}
}
