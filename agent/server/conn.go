package server

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/query"
	"helenus/agent/security/audit"
	"helenus/agent/security/auth"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
	"helenus/internal/cql/proto"
	"helenus/internal/pki"
	"helenus/internal/workers"
)

// conn is one client connection. Fields that are neither atomic nor guarded by mu belong to the reader goroutine. That
// includes the session, since the reader starts in arrival order all requests that can change it.
//
// The reader repeats a read cycle: it reads from the socket, starts every complete request, and then writes the
// responses that are ready.
type conn struct {
	server          *Server
	host            *host
	running         context.Context // done when the connection is closed or the server stops
	cancel          context.CancelFunc
	nc              net.Conn
	decoder         proto.Decoder
	request         proto.Request // reused for control messages
	session         query.Session
	client          *admission.Client
	version         proto.Version // 0 until the first frame; fixed from then on
	ready           bool          // STARTUP is done
	throwOnOverload bool          // the client set THROW_ON_OVERLOAD
	unauthenticated bool          // STARTUP is done but the client has not authenticated
	pressed         bool          // so much output is pending that it must be flushed before further requests start
	held            int           // bytes charged for the decoder's buffers
	overdrawn       bool          // this connection has set Server.overdrawn
	neverFits       bool          // a frame needs more memory than the whole budget
	tooBig          bool          // the connection is closing because of an oversized frame
	wrongVersion    bool          // it is closing because the client's protocol version is not supported
	requests        uint64
	arrivals        arrivals  // of the requests of the last socket read
	begins          time.Time // approximate start time of the current request; see beginTime
	sinceRead       int       // number of requests started since begins was last updated
	slice           timeSlice
	hasRejected     bool             // rejectEarly has rejected a request of this read cycle
	rejection       []byte           // its response, once it is known for the current role
	writes, reads   []*query.Request // admitted but not started; see execute
	starting        []*query.Request // the requests that batch starts
	batch           workers.Batch
	socket          socketTimer // nil if the platform cannot time the socket
	data            dataTimer   // likewise
	emptied         time.Time   // when a read has last left the socket empty
	inStall         *arrivals   // set if the last read has followed a stall of the process
	throttle        throttle

	driver    atomic.Pointer[proto.Startup]
	keyspace  atomic.Pointer[string]         // copy of the session's keyspace, for Clients
	user      atomic.Pointer[auth.Principal] // copy of the session's login
	role      atomic.Pointer[role]           // nil until the client has logged in
	revoked   atomic.Bool                    // the connection is being closed, by endRevoked or evictLocked
	events    atomic.Uint32                  // eventBits
	count     atomic.Uint64                  // requests, as of the last flush
	activity  atomic.Uint64                  // incremented on every socket read and write
	partial   atomic.Bool                    // the reader waits for the rest of a request
	oversized atomic.Bool                    // the read buffers are larger than restBytes

	mu        checked.Mutex // guards what follows
	cond      *sync.Cond    // only the reader waits on this
	out       output
	inFlight  int // requests
	bodies    int // bytes charged for requests in flight
	unwritten int // bytes taken from out but not yet written to the socket
	charged   int // bytes charged to the budget, never less than owedLocked
	reported  int // the value of inFlight last added to the server's stats
	// reportedBytes is the value of charged that was last added to the bytes of reportedRole.
	reportedBytes int
	reportedRole  *role
	queued        budget.Reservation // pays for the large responses in out
	spare         []byte             // buffer for the next write
	writing       bool               // a goroutine is in writeLocked
	draining      bool               // the reader is starting requests, and will flush their responses afterwards
	late          bool               // those requests are late, so their responses do not wait for that flush
	corked        bool               // Options.ResponseCork holds back a wake-up of the writer
	closed        bool               // nothing is appended or written any more
	gone          bool               // nc is closed

	wake chan struct{} // wakes the writer goroutine

	// The parts of one socket write, and their storage. They belong to the goroutine that writes.
	vector      net.Buffers
	firstVector [8][]byte

	// Owned by the watchdog.
	seen  uint64 // value of moved at the last check
	since time.Time
}

const (
	// inFlightMax limits the outstanding requests of one connection. Stream IDs would allow 32768, each costing
	// callBytes.
	inFlightMax = 4096
	// restBytes is the size of an idle connection's read buffers.
	restBytes = 4 << 10
	// flushBytes is how many bytes of responses the reader may collect before it writes them to the socket, even if it
	// has more requests to start.
	flushBytes = 64 << 10
	// chargeBytes is the smallest amount that is reserved from the memory budget at a time, so that several small
	// requests share one reservation.
	chargeBytes = 16 << 10
	// bufferFree is how much read buffer a connection may hold without being charged, so that idle connections do not
	// use up the budget for requests. The connection limit bounds the total.
	bufferFree = 64 << 10
)

func newConn(s *Server, nc net.Conn) *conn {
	c := &conn{
		server:   s,
		running:  context.Background(),
		cancel:   func() {},
		host:     new(host),
		nc:       nc,
		out:      output{Writer: proto.NewWriter()},
		wake:     make(chan struct{}, 1),
		since:    time.Now(),
		arrivals: arrivals{first: time.Now()},
	}
	c.cond = sync.NewCond(&c.mu)
	c.batch.Do = c.startPart
	c.session.Gate = c
	c.client = s.opts.Windows.NewClient(c, &s.anonymous)
	c.decoder.FrameSizeMax = min(s.opts.FrameBytesMax, preAuthFrameMax)
	if s.limits.Load().NewestOnly {
		c.decoder.Oldest = proto.Highest
	}
	c.decoder.Reserve = c.growBuffers
	if a, err := netip.ParseAddrPort(nc.RemoteAddr().String()); err == nil {
		c.session.Client = netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
	}
	return c
}

func (c *conn) describe() Client {
	d := Client{Address: c.session.Client, Requests: c.count.Load()}
	if s := c.driver.Load(); s != nil { // version was set before driver
		d.Driver = s.DriverName
		d.Release = s.DriverVersion
		d.Version = int(c.version)
		d.TLS, d.Cipher = tlsInfo(c.nc)
	}
	if ks := c.keyspace.Load(); ks != nil {
		d.Keyspace = *ks
	}
	if user := c.user.Load(); user != nil {
		d.User = user.User
	}
	return d
}

// readLoop reads and starts requests until the connection closes. It then waits for the requests in flight, which share
// memory with the connection.
func (c *conn) readLoop(ctx context.Context) {
	for ctx.Err() == nil {
		room := c.decoder.Buffer()
		held := c.decoder.BufferBytes()
		c.partial.Store(c.decoder.Partial())
		c.oversized.Store(held > restBytes)
		if !c.chargeBuffers(held) && !c.wait(func() bool { return c.chargeBuffers(held) }) {
			c.server.opts.Log.Warn("closing client connection: not enough memory to buffer its frames",
				"client", c.session.Client)
			break
		}

		n, err := c.read(room)
		c.server.stats.Bytes.Add(uint64(n))
		if n == 0 && errors.Is(err, os.ErrDeadlineExceeded) && c.nc.SetReadDeadline(time.Time{}) == nil {
			c.decoder.Rest() // the watchdog asked us to shrink the buffers
			continue
		}

		c.arrive(c.server.now(), n)
		if n < len(room) {
			c.emptied = c.begins
			c.throttle.hasBacklog = false
		}
		c.decoder.Fill(n)
		c.activity.Add(1)
		c.setDraining()
		alive := c.drain()
		if !c.slice.started.IsZero() {
			c.slice.finish(c.server.now())
		}
		c.flush()

		if !alive {
			c.linger()
			break
		}
		if err != nil {
			c.logError(err)
			break
		}

		if !c.waitForCapacity() {
			break
		}
		if c.server.queue.isOverloaded(c.begins) {
			c.letOthersRun()
		}
	}

	c.end()
}

// read waits for data, and returns as much as has arrived. TLS returns one record at a time, and a driver may send one
// for each request. The responses of a busy connection would then take a system call each.
func (c *conn) read(room []byte) (n int, err error) {
	n, err = c.nc.Read(room)
	if c.socket == nil || err != nil {
		return n, err
	}

	c.socket.setBlocking(false)
	defer c.socket.setBlocking(true)
	for more := 0; n < len(room) && err == nil; n += more {
		more, err = c.nc.Read(room[n:])
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return n, nil
	}
	return n, err
}

// socketTimer estimates how long requests wait in a socket.
type socketTimer interface {
	// waited returns for how long the first byte of the last read may have been queued, and for how long its last has.
	waited(now time.Time) (first, last time.Duration)
	// arrived is like waited, but returns the times of arrival, and ignores what has been discounted.
	arrived() (first, last time.Time)
	// discount excludes some time, which has just passed, from the queueing time of the bytes that are still unread.
	discount(d time.Duration)
	// setBlocking says whether reads wait for data. Otherwise they fail with os.ErrDeadlineExceeded, which TLS survives.
	setBlocking(bool)
}

// arrivals estimates when the requests of one socket read have arrived. It assumes that they came at a steady pace.
type arrivals struct {
	first  time.Time
	spread time.Duration // from the first to the last
	// sizeBytes is the size of the read, and takenBytes is the size of the requests taken so far.
	sizeBytes, takenBytes int
}

// take moves on to the next request, which has the given size.
func (a *arrivals) take(sizeBytes int) { a.takenBytes = min(a.takenBytes+sizeBytes, a.sizeBytes) }

// current returns the time of arrival of the request that was taken last.
func (a *arrivals) current() time.Time {
	if a.spread == 0 {
		return a.first
	}
	return a.first.Add(time.Duration(float64(a.spread) * float64(a.takenBytes) / float64(max(a.sizeBytes, 1))))
}

// arrive is called after each read from the socket.
func (c *conn) arrive(now time.Time, sizeBytes int) {
	var first, last time.Duration
	if c.socket != nil {
		first, last = c.socket.waited(now)
	}
	c.arrivals = arrivals{first: now.Add(-first), spread: first - last, sizeBytes: sizeBytes}
	c.inStall = c.arrivalsInStall(now)
	c.dateThrottledRead()
	c.begins, c.sinceRead = now, 0
	c.slice.begin()
}

// clockEvery is how many requests from one socket read share one reading of the clock.
const clockEvery = 8

// beginTime returns the approximate start time of the current request. It is exact during an overload, for the time
// slices, and for late requests, because a few slow ones would otherwise look like a pause of the machine.
func (c *conn) beginTime() time.Time {
	c.sinceRead++
	if c.sinceRead > clockEvery || c.late || c.server.queue.isOverloaded(c.begins) {
		c.begins = c.server.now()
		c.sinceRead = 0
	}
	return c.begins
}

// discountWait excludes the time that the reader has just spent blocked, beginning at the given time, from the queueing
// time of requests and from their cost. It is called after waits that the client or backpressure has caused, because
// those do not indicate overload.
func (c *conn) discountWait(since time.Time) {
	d := c.server.now().Sub(since)
	c.arrivals.first = c.arrivals.first.Add(d)
	c.slice.discount(d)
	if c.socket != nil {
		c.socket.discount(d)
	}
}

// discountBackpressure is discountWait for a wait at one of the connection's limits. isQueued reports whether requests
// of the connection were waiting for places when that began. Those have then used up the limit, and the socket only
// continues their queue.
func (c *conn) discountBackpressure(since time.Time, isQueued bool) {
	if isQueued {
		c.slice.discount(c.server.now().Sub(since))
		return
	}
	c.discountWait(since)
}

func (c *conn) logError(err error) {
	if errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) {
		return
	}
	// A failed handshake is how a revoked or forged client certificate is refused. A reset is no attempt to log in:
	// load balancers end their health checks that way.
	if state, secured := tlsState(c.nc); secured && !state.HandshakeComplete && !errors.Is(err, syscall.ECONNRESET) {
		c.server.opts.Audit.Record(audit.Record{Type: audit.LoginError, Source: c.session.Client,
			Operation: "TLS handshake", Error: pki.DescribeHandshakeError(err)})
	}
	c.server.opts.Log.Debug("connection lost", "client", c.session.Client, "error", err)
}

// chargeBuffers adjusts the budget charge to the size of the decoder's buffers, and reports whether it succeeded.
// Partial frames are the only memory that a client can hold without a request.
func (c *conn) chargeBuffers(held int) bool {
	want := max(0, held-bufferFree)
	switch {
	case want > c.held:
		if !c.charge(want - c.held) {
			return false
		}
	case want < c.held:
		c.release(c.held - want)
	}
	c.held = want
	return true
}

// drain starts all complete requests in the buffer. It returns false if the connection must be closed.
func (c *conn) drain() bool {
	for {
		e, ok, perr := c.decoder.Next()
		switch {
		case perr != nil:
			if c.neverFits {
				perr.Err = errNeverFits(c.server.opts.Budget)
			}
			c.refuse(perr)
			c.wrongVersion = perr.VersionMismatch
			// Skipping an oversized frame would also skip later requests if its length is wrong.
			c.tooBig = perr.Err.Code == helenus.CodeInvalid
			if perr.Fatal || c.tooBig {
				return false
			}
		case !ok:
			return true
		case !c.envelope(e):
			return false
		}
		c.endOverdraft()
		if c.pressed && !c.relieve() {
			return false
		}
	}
}

func errNeverFits(memory *budget.Budget) *helenus.Error {
	return helenus.Invalid("Request is too big: all requests together may use %d bytes of memory. Send smaller "+
		"requests, or raise native_transport_max_request_data_in_flight or memory_limit.", memory.Limit())
}

// relieve writes the pending responses although the reader still has requests to start. It then waits if the connection
// is still over its limits.
func (c *conn) relieve() bool {
	c.pressed = false
	c.flush()
	if !c.waitForCapacity() {
		return false
	}
	c.setDraining()
	return true
}

func (c *conn) setDraining() {
	c.mu.Lock()
	c.draining = true
	c.late = c.begins.Sub(c.arrivals.first) >= waitLate
	c.mu.Unlock()
}

// refuse responds to a frame that could not be decoded. If no protocol version has been negotiated yet, the response
// uses the server's highest version, which tells the client which version to retry with.
func (c *conn) refuse(perr *proto.ProtocolError) {
	c.respondError(cmp.Or(c.version, proto.Highest), perr.Stream, perr.Err)
}

// envelope handles one request. It returns false if the connection must be closed.
func (c *conn) envelope(e proto.Envelope) bool {
	if c.version == 0 {
		c.version = e.Version
		c.session.Version = int(e.Version)
		c.decoder.SetVersion(e.Version)
	}
	c.requests++
	if !c.ready && e.Op.IsRequest() && e.Op != proto.OpStartup && e.Op != proto.OpOptions {
		c.respondError(e.Version, e.Stream,
			helenus.Errorf(helenus.CodeProtocol, "Unexpected message %s, expecting STARTUP or OPTIONS", e.Op))
		return false
	}
	if c.unauthenticated && e.Op != proto.OpAuthResponse {
		c.respondError(e.Version, e.Stream,
			helenus.Errorf(helenus.CodeProtocol, "Unexpected message %s, expecting SASL_RESPONSE", e.Op))
		return true
	}
	switch e.Op {
	case proto.OpQuery, proto.OpPrepare, proto.OpExecute, proto.OpBatch:
		c.start(e)
		return true
	}
	c.startCollected()
	if err := c.handle(e); err != nil {
		c.server.opts.Panics.Report(err, "client", c.session.Client, "message", e.Op.String())
		c.respondError(e.Version, e.Stream, helenus.Errorf(helenus.CodeServer, "%s", err.Error()))
	}
	return true
}

// handle processes a control message and returns the panic it caught, if any.
func (c *conn) handle(e proto.Envelope) (caught *assert.Panic) {
	defer func() { caught = assert.Caught(recover()) }()
	if err := c.request.Decode(e); err != nil {
		c.respondError(e.Version, e.Stream, err)
		return nil
	}
	c.control(e)
	return nil
}

// owedLocked returns the memory held for this client: requests in flight plus unsent responses. It is computed on each
// call, because a running total could become wrong when framing and compression change the size of a response.
func (c *conn) owedLocked() int { return c.bodies + c.unreadLocked() }

func (c *conn) unreadLocked() int { return c.out.Len() + c.unwritten }

func (c *conn) fullLocked() bool {
	return c.owedLocked() > c.server.opts.InFlightBytes || c.inFlight >= inFlightMax
}

// hasCapacityLocked reports whether the connection is at or below half of its limits. The hysteresis lets a blocked
// reader wake up for more than one request.
func (c *conn) hasCapacityLocked() bool {
	return c.owedLocked() <= c.server.opts.InFlightBytes/2 && c.inFlight <= inFlightMax/2
}

// waitForCapacity blocks the reader while the connection has too many requests in flight or unsent responses. It
// returns false if the connection is closed.
func (c *conn) waitForCapacity() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.fullLocked() {
		// Capacity is freed by writing responses, and every write signals us when it ends.
		defer c.discountBackpressure(c.server.now(), c.client.IsWaiting())
		for !c.hasCapacityLocked() && !c.closed {
			c.cond.Wait()
		}
	}
	return !c.closed
}

// settleLocked updates the server's counters, and returns to the budget any memory that the connection has reserved but
// no longer uses. The counters and the budget may be out of date until the reader has started all requests from its
// current socket read.
func (c *conn) settleLocked() {
	if d := c.inFlight - c.reported; d != 0 {
		c.server.stats.InFlight.Add(int64(d))
		c.reported = c.inFlight
	}
	if d := c.charged - c.owedLocked(); d > 0 {
		c.release(d)
		c.charged -= d
	}
	c.reportMemoryLocked()
}

// linger lets the client read the final error before the socket is closed. Closing a socket with unread input resets
// the connection, which could discard that response.
func (c *conn) linger() {
	c.mu.Lock()
	owesResponse := func() bool { return c.writing || c.out.Len() > 0 || (c.tooBig && c.inFlight > 0) }
	for owesResponse() && !c.closed {
		c.cond.Wait()
	}
	c.closed = true
	c.mu.Unlock()
	half, ok := c.nc.(interface{ CloseWrite() error })
	if !ok || c.nc.SetReadDeadline(time.Now().Add(writeTimeout)) != nil {
		return
	}
	// A client that negotiates its version closes first, as with Cassandra. A proxy that sees the end of the stream
	// may drop its own client without passing the error on.
	if !c.wrongVersion && half.CloseWrite() != nil {
		return
	}
	buf := make([]byte, 4<<10)
	// A client may read the error only after it has written all of an oversized frame.
	for left := lingerBytes; left > 0 || c.tooBig; {
		n, err := c.nc.Read(buf)
		c.server.stats.Bytes.Add(uint64(n))
		if err != nil {
			return
		}
		left -= n
	}
}

// lingerBytes limits how much input linger reads and discards.
const lingerBytes = 1 << 20

// close closes the connection, which stops the reader and the writer. It is idempotent.
func (c *conn) close() {
	c.session.Closed.Store(true)
	c.cancel() // or a login that waits for its turn would keep an evicted connection in memory
	c.mu.Lock()
	was := c.gone
	c.closed, c.gone = true, true
	c.queued.Release()
	c.cond.Signal()
	c.mu.Unlock()
	if !was {
		_ = c.nc.Close() // nothing to do about an error
		close(c.wake)    // safe: nothing sends on wake once closed is set
	}
}

// end is called by the reader when it exits. It waits for all calls and writes that share the connection's memory, then
// releases the connection's charges.
func (c *conn) end() {
	c.close()
	c.mu.Lock()
	for c.inFlight > 0 || c.writing {
		c.cond.Wait()
	}
	c.out.takeAll(nil)
	c.spare = nil
	c.settleLocked()
	c.mu.Unlock()
	c.release(c.held)
	c.held = 0
	c.endOverdraft()
}
