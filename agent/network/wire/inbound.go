package wire

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/internal/acceptor"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
)

// inbound is a connection that another node has opened: requests come in and responses go out. Fields that are neither
// atomic nor guarded by mu belong to the reading goroutine.
type inbound struct {
	wire       *Wire
	nc         net.Conn
	frames     io.ReadWriter // nc, or a stream over it
	streamed   bool
	from       helenus.HostID
	peer       Peer
	access     Access // what the Gate grants the peer
	accessAt   uint64 // the Gate's version when it granted access
	generation uint64 // of the peer's process
	lane       Lane
	lz4        bool
	pressed    bool    // many responses are queued, so the reader should flush them
	enc        encoder // for responses that the reader itself generates
	transit    transit

	moved atomic.Int64 // when a byte was last read or written, since Wire.began

	mu            checked.Mutex // guards what follows
	room          *sync.Cond    // only the reader waits here
	work          *sync.Cond    // only the writer waits here
	out           []byte
	queued        budget.Reservation // pays for the large responses in out
	spare         []byte
	blocks        []*Block // responses to write after c.out, without copying them into it
	unwritten     int      // bytes taken from c.out or queued in c.blocks, but not yet written
	prepaid       int      // bytes in c.out and c.unwritten that only Request.Memory pays for
	inFlight      int      // number of requests in flight
	bodies        int      // bytes charged for the requests in flight
	charged       int      // bytes charged, never less than owedLocked
	received      int64    // number of requests that were admitted
	receivedBytes int64    // their size, uncompressed
	writing       bool
	draining      bool // the reader will flush, so the writer need not be woken
	closed        bool
	second        int64 // the last second that was sent; see withSecond
}

// flushBytes is how many bytes of responses the reader collects before it writes them, and writeBytesMax is the size of
// one write to the socket.
const (
	flushBytes    = 64 << 10
	writeBytesMax = 256 << 10
)

func (w *Wire) accept(nc net.Conn) {
	w.stats.accepted.Add(1)
	w.idle.Add(nc)
	w.mu.Lock()
	ok := w.running && len(w.accepted)+len(w.inbound) < w.opts.ConnectionsMax
	if ok {
		w.accepted[nc] = struct{}{}
		w.run.Go(func() { w.serveInbound(nc) })
	}
	w.mu.Unlock()
	if !ok {
		w.idle.Remove(nc)
		w.stats.refused.Add(1)
		_ = nc.Close() // it has not been served
	}
}

// serveInbound identifies a new connection's protocol by its first bytes, and serves it.
func (w *Wire) serveInbound(nc net.Conn) {
	c, err := w.readHello(nc)
	w.opts.Panics.Note(err, "wire")
	w.idle.Remove(nc)
	if c != nil {
		if w.superseded(process{c.from, c.generation}) {
			c.close()
		}
		w.peerConnected(c.from)
		w.run.Go(c.writeLoop) // safe: this goroutine is itself counted in run
		c.logEnd(c.readLoop())
		c.close()
		w.releaseStream(c.streamed)
		w.removeInbound(c)
		return
	}
	w.mu.Lock()
	delete(w.accepted, nc)
	w.mu.Unlock()
	if err == nil {
		return // handed over to another package
	}
	_ = nc.Close() // err is the more useful error
	w.noteGreeting(nc, err)
}

// errRefused marks a connection that this node has refused in the handshake.
var errRefused = errors.New("refused")

func (w *Wire) noteGreeting(nc net.Conn, err error) {
	switch {
	case errors.Is(err, errRefused):
		w.stats.refused.Add(1)
		w.logRefusal("refused inbound connection", addressOf(nc), err)
	case isGarbage(err):
		w.stats.garbage.Add(1)
		w.logRefusal("closed connection after a protocol error in the handshake", addressOf(nc), err)
	default:
		w.opts.Log.Debug("connection closed before the handshake", "address", nc.RemoteAddr().String(),
			"reason", err.Error())
	}
}

// logRefusal reports a refused peer to Options.Refusals and to the log. The log is rate-limited, because
// misconfigured peers keep retrying and attackers could fill the disk.
func (w *Wire) logRefusal(message string, from netip.AddrPort, cause error) {
	if w.opts.Refusals != nil {
		w.opts.Refusals.PeerRefused(from, cause.Error())
	}
	if w.refusalLog.Allow() {
		w.opts.Log.Warn(message, "address", from.String(), "reason", cause.Error())
	}
}

// readHello reads the first byte and the hello. It returns nil and no error if another package
// takes the connection.
func (w *Wire) readHello(socket net.Conn) (_ *inbound, err error) {
	defer assert.Recover(&err)
	if err := socket.SetDeadline(time.Now().Add(w.opts.ConnectTimeout)); err != nil {
		return nil, err
	}
	nc, first, err := w.readFirstByte(socket)
	if err != nil {
		return nil, err
	}

	peer := peerOf(nc)
	switch first {
	case FirstMessages:
	case FirstJoin:
		if err := w.opts.Join(nc, peer); err != nil {
			return nil, fmt.Errorf("%w: %w", errRefused, err)
		}
		return nil, net.ErrClosed
	default:
		return nil, w.handOver(nc, first, peer)
	}

	h, err := readHello(nc, first)
	if err != nil {
		return nil, err
	}

	peer.Host = h.from
	peer.IsNew = h.cluster == ClusterID{}
	c := &inbound{wire: w, nc: nc, from: h.from, peer: peer, lane: h.lane, accessAt: w.opts.Gate.Version()}
	answer := c.greet(&h)
	defer func() { w.releaseStream(c.streamed && err != nil) }()
	if _, err := nc.Write(appendWelcome(nil, &answer)); err != nil {
		return nil, err
	}
	if answer.status != statusWelcome {
		return nil, fmt.Errorf("%w: host %s: %s", errRefused, h.from, answer.reason)
	}

	if err := nc.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	c.frames = countedSocket{nc, &w.stats.servedBytes}
	if c.streamed {
		c.frames, err = newStream(c.frames)
		if err != nil {
			return nil, err
		}
	}

	return w.register(socket, c)
}

// greet decides whether to accept a hello, and fills in what it negotiates. It consults the Gate before all other
// checks, so that an unauthorized peer learns nothing about this node.
func (inb *inbound) greet(h *hello) welcome {
	w := inb.wire
	var err error
	inb.access, err = w.opts.Gate.Admit(inb.peer)
	switch {
	case errors.Is(err, ErrRemoved):
		return refusal(statusRemoved, err.Error())
	case err != nil:
		return refusal(statusDenied, err.Error())
	}

	me := w.hello(h.lane, h.from)
	answer := answerHello(&me, h, inb.peer.Encrypted)
	isOfOtherCluster := !inb.peer.IsNew && h.cluster != me.cluster && h.to != me.from
	if isOfOtherCluster && answer.status != statusKey && w.opts.Refusals != nil {
		w.opts.Refusals.OtherCluster(ForeignPeer{Address: inb.peer.Address.Addr(), Name: h.name, Expected: h.to})
	}
	if answer.status != statusWelcome {
		return answer
	}

	from, err := w.checkClaim(h.from, h.claim, h.lane)
	if err != nil {
		answer = welcome{status: statusClaimRefused, feature: me.feature, from: me.from,
			reason: err.Error()}
	}
	answer.claim = string(w.opts.LineageCheck.Claim(h.from)) // lets a stale peer find out that it is stale

	if err == nil && h.zstd {
		inb.streamed = w.reserveStream(h.lane, h.from)
	}
	if inb.streamed {
		answer.zstd, answer.lz4 = true, false
	}
	inb.generation, inb.lz4 = from.generation, answer.lz4
	return answer
}

// handOver passes a connection of another protocol to Options.OtherProtocol.
func (w *Wire) handOver(nc net.Conn, first byte, from Peer) error {
	if _, err := w.opts.Gate.Admit(from); err != nil {
		return fmt.Errorf("%w: %w", errRefused, err)
	}
	if err := nc.SetDeadline(time.Time{}); err != nil {
		return err
	}
	if !w.opts.OtherProtocol(first, acceptor.NewUnread(nc, first)) {
		return garbagef("connection begins with byte %#02x", first)
	}
	w.stats.handedOver.Add(1)
	return nil
}

// register moves a connection from the set of connections in the handshake to the set of served connections.
func (w *Wire) register(socket net.Conn, c *inbound) (*inbound, error) {
	c.room, c.work = sync.NewCond(&c.mu), sync.NewCond(&c.mu)
	now := w.now()
	c.moved.Store(int64(now))
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.running {
		return nil, errClosing
	}
	delete(w.accepted, socket)
	w.inbound = append(w.inbound, c)
	w.wakeAt(now + w.opts.SilenceMax)
	return c, nil
}

func (w *Wire) removeInbound(c *inbound) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if i := slices.Index(w.inbound, c); i >= 0 {
		w.inbound = slices.Delete(w.inbound, i, i+1)
	}
}

// readLoop reads requests and starts their handlers until the connection ends.
func (inb *inbound) readLoop() error {
	r := frameReader{bodyMax: inb.wire.opts.FrameBytesMax + rawBytes, budget: inb.wire.opts.Budget}
	defer r.release()
	for {
		n, err := inb.frames.Read(r.buffer())
		now := inb.wire.now()
		inb.moved.Store(int64(now))
		r.fill(n)
		if revoked := inb.checkAccess(); revoked != nil {
			return revoked
		}
		inb.setDraining()
		broken := inb.drain(&r, now)
		inb.flush()
		switch {
		case broken != nil:
			return broken
		case err != nil:
			return err
		case !inb.waitForRoom():
			return net.ErrClosed
		}
	}
}

// checkAccess asks the Gate again if its answer may have changed, so that a removed node also loses the connections
// that it already has.
func (inb *inbound) checkAccess() (err error) {
	if version := inb.wire.opts.Gate.Version(); version != inb.accessAt {
		inb.accessAt = version
		inb.access, err = inb.wire.opts.Gate.Admit(inb.peer)
	}
	return err
}

func (inb *inbound) logEnd(err error) {
	log := inb.wire.opts.Log.With(
		"host",
		inb.from.String(),
		"address",
		inb.nc.RemoteAddr().String(),
		"lane",
		inb.lane.String(),
		"reason",
		err.Error(),
	)
	if isGarbage(err) {
		inb.wire.stats.garbage.Add(1)
		log.Warn("closed connection after a protocol error")
		return
	}
	log.Debug("inbound connection closed")
}

func (inb *inbound) setDraining() {
	inb.mu.Lock()
	inb.draining = true
	inb.mu.Unlock()
}

func (inb *inbound) drain(r *frameReader, came time.Duration) error {
	for {
		h, body, denied, ok, err := r.next()
		switch {
		case err != nil:
			return err
		case !ok:
			return nil
		case h.kind == kindPing && h.id != 0: // see withSecond
			if inb.access >= MemberAccess {
				inb.wire.opts.Seconds.Hear(int64(h.id))
			}
			inb.transit.hear(h.arg, came)
			continue
		case h.kind == kindPing:
			inb.append(header{kind: kindPong}, nil)
			continue
		case h.kind != kindRequest:
			return garbagef("unexpected frame kind %d for a request", h.kind)
		}

		if err := inb.startHandler(&h, body, denied, came); err != nil {
			return err
		}

		if inb.pressed {
			inb.pressed = false
			inb.flush()
			if !inb.waitForRoom() {
				return net.ErrClosed
			}
			inb.setDraining()
		}
	}
}

// startHandler passes a request to its handler, unless it has expired or there is no memory for it. When the handler
// returns, the Request may already have ended and been reused.
func (inb *inbound) startHandler(h *header, body []byte, denied bool, came time.Duration) error {
	v := inb.wire.verb(h.verb)
	if v == nil || v.Handle == nil {
		inb.refuse(h, helenus.CodeProtocol, fmt.Sprintf("this node does not know verb %d", h.verb))
		return nil
	}
	if inb.access < v.Access {
		v.stats.refused.Add(1)
		reason := fmt.Sprintf("%s is accepted only from %s", v.Name, v.Access)
		inb.wire.logRefusal("refused request", inb.peer.Address, errors.New(reason))
		inb.refuse(h, helenus.CodeUnauthorized, reason)
		return nil
	}

	timeout := time.Duration(h.arg) * time.Microsecond
	n, err := h.rawLen(body, inb.wire.opts.FrameBytesMax)
	if err != nil && !denied { // the body of a denied frame was skipped
		return err
	}
	if cost := requestBytes + n; denied || !inb.charge(cost) {
		v.stats.refused.Add(1)
		inb.refuse(h, helenus.CodeOverloaded, "too many requests in flight on this node")
		return nil
	}

	r := inb.wire.newRequest(v)
	r.conn = inb
	r.id = h.id
	r.cost = requestBytes + n
	r.came = came
	r.deadline = came + timeout
	r.From = inb.from
	if h.flags&frameLZ4 == 0 {
		r.body = append(r.body[:0], body...)
	} else {
		r.body, err = h.unpack(r.body, body, n)
		if err != nil {
			r.open = false
			inb.dropRequest(r)
			return err
		}
	}

	r.Message, err = v.requests.decode(r.body)
	if err != nil {
		r.open = false
		r.encodeFailure(helenus.CodeProtocol, bounded(fmt.Sprintf("cannot decode request %s: %v", v.Name, err)))
		return nil
	}

	now := inb.wire.now()
	if v.Expiry != nil {
		switch v.Expiry(r.Message) {
		case ExpiresAfterSend:
			r.deadline -= inb.transit.delay
		case ExpiresAfterStart:
			r.deadline = now + max(timeout, time.Microsecond)
		case ExpiresAfterRead:
		}
	}
	if now >= r.deadline {
		r.Drop()
		return nil
	}

	v.stats.handled.Add(1)
	v.handle(r)
	return nil
}

func (inb *inbound) refuse(h *header, code helenus.ErrorCode, reason string) {
	inb.enc.encodeText(reason)
	inb.append(inb.enc.header(kindFailure, h.verb, h.id, uint32(code)), inb.enc.payload)
}

// charge reserves memory for a request. It returns false if the connection or the node has
// reached its limit.
func (inb *inbound) charge(cost int) bool {
	inb.mu.Lock()
	defer inb.mu.Unlock()
	o := &inb.wire.opts
	if inb.inFlight >= o.InFlightMax || inb.bodies+cost > o.PeerBytes || !inb.coverLocked(cost) {
		return false
	}
	inb.inFlight++
	inb.bodies += cost
	inb.received++
	inb.receivedBytes += int64(cost - requestBytes)
	inb.pressed = len(inb.out) >= flushBytes || len(inb.blocks) > 0
	return true
}

// coverLocked increases the connection's memory charge, if necessary, to cover n more bytes.
func (inb *inbound) coverLocked(n int) bool {
	need := inb.owedLocked() + n - inb.charged
	if need <= 0 {
		return true
	}
	b := inb.wire.opts.Budget
	for _, n := range [...]int{max(need, chargeBytes), need} {
		if b.Charge(int64(n)) {
			inb.charged += n
			return true
		}
	}
	return false
}

// owedLocked returns the memory that this connection's requests use. It is computed on each call, because a running
// total could accumulate errors.
func (inb *inbound) owedLocked() int {
	return inb.bodies + max(0, len(inb.out)+inb.unwritten-inb.prepaid)
}

func (inb *inbound) settleLocked() {
	if inb.closed {
		inb.queued.Release()
	}
	if d := inb.charged - inb.owedLocked(); d > 0 {
		inb.wire.opts.Budget.Release(int64(d))
		inb.charged -= d
	}
}

// append queues a short response that the reader itself generates. Its memory is charged even over the limit.
func (inb *inbound) append(h header, body []byte) {
	inb.mu.Lock()
	defer inb.mu.Unlock()
	inb.appendLocked(h, body)
	inb.pressed = len(inb.out) >= flushBytes
}

func (inb *inbound) appendLocked(h header, body []byte) {
	if inb.closed {
		return
	}
	inb.out = appendFrame(inb.out, h, body)
	if d := inb.owedLocked() - inb.charged; d > 0 {
		inb.wire.opts.Budget.Force(int64(d))
		inb.charged += d
	}
}

// respond queues the response to a request and ends the request. The response is the frame in b or, if b is nil, the
// contents of the request's encoder. If too much is queued already, a short error is sent instead.
func (inb *inbound) respond(r *Request, h header, b *Block) {
	const reason = "this node has no memory for the response"
	inb.mu.Lock()
	inb.dropLocked(r)

	size := headerBytes + int(h.length)
	waiting := len(inb.out) + inb.unwritten
	queueFull := waiting > 0 && waiting+size > 2*inb.wire.opts.PeerBytes
	if prepaid := r.ReplyBytesMax > 0 && isOversized(size, inb.wire.opts.Budget); prepaid && !queueFull {
		inb.prepaid += size
	} else if queueFull || !inb.coverLocked(size) {
		r.enc.encodeText(reason)
		h = r.enc.header(kindFailure, h.verb, h.id, uint32(helenus.CodeOverloaded))
		r.verb.stats.refused.Add(1)
		b.Release()
		b = nil
	}

	if b == nil {
		inb.appendLocked(h, r.enc.payload)
	} else if !inb.closed {
		inb.blocks = append(inb.blocks, b)
		inb.unwritten = inb.unwritten + size
	}
	inb.queued.Add(r.Memory.Take())
	if !inb.draining && !inb.writing {
		inb.work.Signal()
	}
	if inb.closed {
		inb.settleLocked()
	}
	inb.mu.Unlock()

	r.release()
}

// dropRequest ends a request without a response.
func (inb *inbound) dropRequest(r *Request) {
	inb.mu.Lock()
	inb.dropLocked(r)
	inb.settleLocked()
	inb.mu.Unlock()
	r.release()
}

func (inb *inbound) dropLocked(r *Request) {
	inb.inFlight--
	inb.bodies -= r.cost
}

func (inb *inbound) isClosed() bool {
	inb.mu.Lock()
	defer inb.mu.Unlock()
	return inb.closed
}

// flush sends, in one write, the responses that handlers produced while the reader was dispatching, unless the writer
// is already writing.
func (inb *inbound) flush() {
	inb.mu.Lock()
	defer inb.mu.Unlock()
	inb.draining = false
	if !inb.writing {
		inb.writeLocked()
	}
	inb.settleLocked()
}

// writeLocked writes until the queue is empty. It releases mu during each write.
func (inb *inbound) writeLocked() {
	inb.writing = true
	for !inb.closed && len(inb.out)+len(inb.blocks) > 0 {
		dated := len(inb.blocks) > 0 // a block that is queued during the next write may need a later second
		if dated || !isHeartbeat(inb.out) {
			inb.out = inb.wire.withSecond(inb.out, header{kind: kindPong}, &inb.second)
		}
		if b := inb.out; len(b) > 0 {
			inb.out = inb.spare[:0]
			inb.spare = nil
			inb.unwritten += len(b)
			held := inb.queued.Take()
			prepaid := inb.prepaid
			inb.sendLocked(b)
			inb.prepaid -= prepaid
			held.Release()
			if cap(b) <= 2*keepBytes {
				inb.spare = b
			}
		}
		if dated && !inb.closed {
			b := inb.blocks[0]
			inb.blocks = slices.Delete(inb.blocks, 0, 1)
			inb.sendLocked(b.frame)
			b.Release()
		}
	}
	inb.writing = false
	inb.settleLocked()
}

func (inb *inbound) sendLocked(b []byte) {
	inb.mu.Unlock()
	if err := inb.write(b); err != nil {
		inb.close()
	}
	inb.mu.Lock()
	inb.unwritten -= len(b)
	inb.room.Signal()
}

func (inb *inbound) write(b []byte) error {
	for len(b) > 0 {
		n, err := inb.frames.Write(b[:min(len(b), writeBytesMax)])
		if err != nil {
			return err
		}
		inb.moved.Store(int64(inb.wire.now()))
		b = b[n:]
	}
	return nil
}

// writeLoop writes the responses that handlers produce asynchronously.
func (inb *inbound) writeLoop() {
	inb.mu.Lock()
	defer inb.mu.Unlock()
	for !inb.closed {
		if len(inb.out)+len(inb.blocks) > 0 && !inb.writing && !inb.draining {
			inb.writeLocked()
			continue
		}
		inb.work.Wait()
	}
}

// waitForRoom applies backpressure: it blocks the reader while the peer is not reading its responses. It returns false
// if the connection was closed.
func (inb *inbound) waitForRoom() bool {
	inb.mu.Lock()
	defer inb.mu.Unlock()
	for len(inb.out)+inb.unwritten > inb.wire.opts.PeerBytes && !inb.closed {
		inb.room.Wait()
	}
	return !inb.closed
}

// tick closes a connection that has been silent for too long. A live peer sends heartbeats and reads its responses.
func (inb *inbound) tick(now time.Duration) time.Duration {
	due := time.Duration(inb.moved.Load()) + inb.wire.opts.SilenceMax
	if now < due {
		return due
	}
	if !inb.isClosed() {
		inb.wire.stats.halfOpen.Add(1)
		inb.close()
	}
	return noDeadline
}

func (inb *inbound) close() {
	inb.mu.Lock()
	was := inb.closed
	inb.closed = true
	for _, b := range inb.blocks {
		inb.unwritten -= len(b.frame)
	}
	inb.out, inb.blocks = nil, nil
	inb.settleLocked()
	inb.room.Broadcast()
	inb.work.Broadcast()
	inb.mu.Unlock()
	if !was {
		_ = inb.nc.Close() // the connection is finished either way
	}
}
