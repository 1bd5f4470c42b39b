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
	w          *Wire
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
	c := &inbound{w: w, nc: nc, from: h.from, peer: peer, lane: h.lane, accessAt: w.opts.Gate.Version()}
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
		if c.frames, err = newStream(c.frames); err != nil {
			return nil, err
		}
	}

	return w.register(socket, c)
}

// greet decides whether to accept a hello, and fills in what it negotiates. It consults the Gate before all other
// checks, so that an unauthorized peer learns nothing about this node.
func (c *inbound) greet(h *hello) welcome {
	w := c.w
	var err error
	switch c.access, err = w.opts.Gate.Admit(c.peer); {
	case errors.Is(err, ErrRemoved):
		return refusal(statusRemoved, err.Error())
	case err != nil:
		return refusal(statusDenied, err.Error())
	}

	me := w.hello(h.lane, h.from)
	if err := w.opts.CheckFeature("the connecting node", h.feature); err != nil {
		return versionRefusal(&me, err.Error())
	}
	answer := answerHello(&me, h, c.peer.Encrypted)
	if answer.status == statusCluster && h.to != (helenus.HostID{}) && h.to != me.from && h.cluster != (ClusterID{}) &&
		w.opts.Refusals != nil {
		w.opts.Refusals.WrongCluster(h.to)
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
		c.streamed = w.reserveStream(h.lane, h.from)
	}
	if c.streamed {
		answer.zstd, answer.lz4 = true, false
	}
	c.generation, c.lz4 = from.generation, answer.lz4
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

// register moves a connection from those in the handshake to those that are served.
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
func (c *inbound) readLoop() error {
	r := frameReader{bodyMax: c.w.opts.FrameBytesMax + rawBytes, budget: c.w.opts.Budget}
	defer r.release()
	for {
		n, err := c.frames.Read(r.buffer())
		now := c.w.now()
		c.moved.Store(int64(now))
		r.fill(n)
		if revoked := c.checkAccess(); revoked != nil {
			return revoked
		}
		c.setDraining()
		broken := c.drain(&r, now)
		c.flush()
		switch {
		case broken != nil:
			return broken
		case err != nil:
			return err
		case !c.waitForRoom():
			return net.ErrClosed
		}
	}
}

// checkAccess asks the Gate again if its answer may have changed, so that a removed node also loses the connections
// that it already has.
func (c *inbound) checkAccess() (err error) {
	if version := c.w.opts.Gate.Version(); version != c.accessAt {
		c.accessAt = version
		c.access, err = c.w.opts.Gate.Admit(c.peer)
	}
	return err
}

func (c *inbound) logEnd(err error) {
	log := c.w.opts.Log.With("host", c.from.String(), "address", c.nc.RemoteAddr().String(), "lane", c.lane.String(),
		"reason", err.Error())
	if isGarbage(err) {
		c.w.stats.garbage.Add(1)
		log.Warn("closed connection after a protocol error")
		return
	}
	log.Debug("inbound connection closed")
}

func (c *inbound) setDraining() {
	c.mu.Lock()
	c.draining = true
	c.mu.Unlock()
}

func (c *inbound) drain(r *frameReader, came time.Duration) error {
	for {
		h, body, denied, ok, err := r.next()
		switch {
		case err != nil:
			return err
		case !ok:
			return nil
		case h.kind == kindPing && h.id != 0: // see withSecond
			if c.access >= MemberAccess {
				c.w.opts.Seconds.Hear(int64(h.id))
			}
			continue
		case h.kind == kindPing:
			c.append(header{kind: kindPong}, nil)
			continue
		case h.kind != kindRequest:
			return garbagef("unexpected frame kind %d for a request", h.kind)
		}

		if err := c.startHandler(&h, body, denied, came); err != nil {
			return err
		}

		if c.pressed {
			c.pressed = false
			c.flush()
			if !c.waitForRoom() {
				return net.ErrClosed
			}
			c.setDraining()
		}
	}
}

// startHandler passes a request to its handler, unless it has expired or there is no memory for it. When the handler
// returns, the Request may already have ended and been reused.
func (c *inbound) startHandler(h *header, body []byte, denied bool, came time.Duration) error {
	deadline := came + time.Duration(h.arg)*time.Microsecond
	v := c.w.verb(h.verb)
	if v == nil || v.Handle == nil {
		c.refuse(h, helenus.CodeProtocol, fmt.Sprintf("this node does not know verb %d", h.verb))
		return nil
	}
	if c.access < v.Access {
		v.stats.refused.Add(1)
		reason := fmt.Sprintf("%s is accepted only from %s", v.Name, v.Access)
		c.w.logRefusal("refused request", c.peer.Address, errors.New(reason))
		c.refuse(h, helenus.CodeUnauthorized, reason)
		return nil
	}

	if c.w.now() >= deadline {
		v.stats.expired.Add(1)
		return nil
	}

	n, err := h.rawLen(body, c.w.opts.FrameBytesMax)
	if err != nil && !denied { // the body of a denied frame was skipped
		return err
	}
	if cost := requestBytes + n; denied || !c.charge(cost) {
		v.stats.refused.Add(1)
		c.refuse(h, helenus.CodeOverloaded, "too many requests in flight on this node")
		return nil
	}

	r := c.w.newRequest(v)
	r.conn = c
	r.id = h.id
	r.cost = requestBytes + n
	r.came = came
	r.deadline = deadline
	r.From = c.from
	if h.flags&frameLZ4 == 0 {
		r.body = append(r.body[:0], body...)
	} else if r.body, err = h.unpack(r.body, body, n); err != nil {
		r.open = false
		c.dropRequest(r)
		return err
	}

	if r.Message, err = v.requests.decode(r.body); err != nil {
		r.open = false
		r.encodeFailure(helenus.CodeProtocol, bounded(fmt.Sprintf("cannot decode request %s: %v", v.Name, err)))
		return nil
	}

	v.stats.handled.Add(1)
	v.handle(r)
	return nil
}

func (c *inbound) refuse(h *header, code helenus.ErrorCode, reason string) {
	c.enc.encodeText(reason)
	c.append(c.enc.header(kindFailure, h.verb, h.id, uint32(code)), c.enc.payload)
}

// charge reserves memory for a request. It returns false if the connection or the node has
// reached its limit.
func (c *inbound) charge(cost int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.w.opts
	if c.inFlight >= o.InFlightMax || c.bodies+cost > o.PeerBytes || !c.coverLocked(cost) {
		return false
	}
	c.inFlight++
	c.bodies += cost
	c.received++
	c.receivedBytes += int64(cost - requestBytes)
	c.pressed = len(c.out) >= flushBytes || len(c.blocks) > 0
	return true
}

// coverLocked increases the connection's memory charge, if necessary, to cover n more bytes.
func (c *inbound) coverLocked(n int) bool {
	need := c.owedLocked() + n - c.charged
	if need <= 0 {
		return true
	}
	b := c.w.opts.Budget
	for _, n := range [...]int{max(need, chargeBytes), need} {
		if b.Charge(int64(n)) {
			c.charged += n
			return true
		}
	}
	return false
}

// owedLocked returns the memory that this connection's requests use. It is computed on each call, because a running
// total could accumulate errors.
func (c *inbound) owedLocked() int { return c.bodies + max(0, len(c.out)+c.unwritten-c.prepaid) }

func (c *inbound) settleLocked() {
	if c.closed {
		c.queued.Release()
	}
	if d := c.charged - c.owedLocked(); d > 0 {
		c.w.opts.Budget.Release(int64(d))
		c.charged -= d
	}
}

// append queues a short response that the reader itself generates. Its memory is charged even over the limit.
func (c *inbound) append(h header, body []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.appendLocked(h, body)
	c.pressed = len(c.out) >= flushBytes
}

func (c *inbound) appendLocked(h header, body []byte) {
	if c.closed {
		return
	}
	c.out = appendFrame(c.out, h, body)
	if d := c.owedLocked() - c.charged; d > 0 {
		c.w.opts.Budget.Force(int64(d))
		c.charged += d
	}
}

// respond queues the response to a request and ends the request. The response is the frame in b or, if b is nil, the
// contents of the request's encoder. If too much is queued already, a short error is sent instead.
func (c *inbound) respond(r *Request, h header, b *Block) {
	const reason = "this node has no memory for the response"
	c.mu.Lock()
	c.dropLocked(r)

	size := headerBytes + int(h.length)
	waiting := len(c.out) + c.unwritten
	queueFull := waiting > 0 && waiting+size > 2*c.w.opts.PeerBytes
	if prepaid := r.ReplyBytesMax > 0 && isOversized(size, c.w.opts.Budget); prepaid && !queueFull {
		c.prepaid += size
	} else if queueFull || !c.coverLocked(size) {
		r.enc.encodeText(reason)
		h = r.enc.header(kindFailure, h.verb, h.id, uint32(helenus.CodeOverloaded))
		r.verb.stats.refused.Add(1)
		b.Release()
		b = nil
	}

	if b == nil {
		c.appendLocked(h, r.enc.payload)
	} else if !c.closed {
		c.blocks, c.unwritten = append(c.blocks, b), c.unwritten+size
	}
	c.queued.Add(r.Memory.Take())
	if !c.draining && !c.writing {
		c.work.Signal()
	}
	if c.closed {
		c.settleLocked()
	}
	c.mu.Unlock()

	r.release()
}

// dropRequest ends a request without a response.
func (c *inbound) dropRequest(r *Request) {
	c.mu.Lock()
	c.dropLocked(r)
	c.settleLocked()
	c.mu.Unlock()
	r.release()
}

func (c *inbound) dropLocked(r *Request) {
	c.inFlight--
	c.bodies -= r.cost
}

func (c *inbound) isClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// flush sends, in one write, the responses that handlers produced while the reader was dispatching, unless the writer
// is already writing.
func (c *inbound) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.draining = false
	if !c.writing {
		c.writeLocked()
	}
	c.settleLocked()
}

// writeLocked writes until the queue is empty. It releases mu during each write.
func (c *inbound) writeLocked() {
	c.writing = true
	for !c.closed && len(c.out)+len(c.blocks) > 0 {
		dated := len(c.blocks) > 0 // a block that is queued during the next write may need a later second
		if dated || !isHeartbeat(c.out) {
			c.out = c.w.withSecond(c.out, kindPong, &c.second)
		}
		if b := c.out; len(b) > 0 {
			c.out = c.spare[:0]
			c.spare = nil
			c.unwritten += len(b)
			held, prepaid := c.queued.Take(), c.prepaid
			c.sendLocked(b)
			c.prepaid -= prepaid
			held.Release()
			if cap(b) <= 2*keepBytes {
				c.spare = b
			}
		}
		if dated && !c.closed {
			b := c.blocks[0]
			c.blocks = slices.Delete(c.blocks, 0, 1)
			c.sendLocked(b.frame)
			b.Release()
		}
	}
	c.writing = false
	c.settleLocked()
}

func (c *inbound) sendLocked(b []byte) {
	c.mu.Unlock()
	if err := c.write(b); err != nil {
		c.close()
	}
	c.mu.Lock()
	c.unwritten -= len(b)
	c.room.Signal()
}

func (c *inbound) write(b []byte) error {
	for len(b) > 0 {
		n, err := c.frames.Write(b[:min(len(b), writeBytesMax)])
		if err != nil {
			return err
		}
		c.moved.Store(int64(c.w.now()))
		b = b[n:]
	}
	return nil
}

// writeLoop writes the responses that handlers produce asynchronously.
func (c *inbound) writeLoop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for !c.closed {
		if len(c.out)+len(c.blocks) > 0 && !c.writing && !c.draining {
			c.writeLocked()
			continue
		}
		c.work.Wait()
	}
}

// waitForRoom applies backpressure: it blocks the reader while the peer is not reading its responses. It returns false
// if the connection was closed.
func (c *inbound) waitForRoom() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.out)+c.unwritten > c.w.opts.PeerBytes && !c.closed {
		c.room.Wait()
	}
	return !c.closed
}

// tick closes a connection that has been silent for too long. A live peer sends heartbeats and reads its responses.
func (c *inbound) tick(now time.Duration) time.Duration {
	due := time.Duration(c.moved.Load()) + c.w.opts.SilenceMax
	if now < due {
		return due
	}
	if !c.isClosed() {
		c.w.stats.halfOpen.Add(1)
		c.close()
	}
	return noDeadline
}

func (c *inbound) close() {
	c.mu.Lock()
	was := c.closed
	c.closed = true
	for _, b := range c.blocks {
		c.unwritten -= len(b.frame)
	}
	c.out, c.blocks = nil, nil
	c.settleLocked()
	c.room.Broadcast()
	c.work.Broadcast()
	c.mu.Unlock()
	if !was {
		_ = c.nc.Close() // the connection is finished either way
	}
}
