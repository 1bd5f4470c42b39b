package server

import (
	"encoding/binary"
	"errors"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/query"
	"helenus/agent/security/auth"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/cql/proto"
)

// Protocol is a protocol whose clients send one request at a time, in a frame that begins with a 32-bit length.
type Protocol interface {
	// Name is shown to operators in place of a driver's name.
	Name() string
	Open(*Link) Handler
}

// Handler serves one connection of a Protocol, on one goroutine. Requests come without their length, and responses
// include it.
type Handler interface {
	// Cost returns the memory that serving a request takes, apart from the request's own bytes and the response.
	Cost(request []byte) int
	// Serve blocks until it has the response. failed is counted in Stats.Errors.
	Serve(request []byte) (response []byte, failed bool)
	// Refuse returns the response to a request, or to the beginning of one, that is not served.
	Refuse(request []byte, why error) []byte
	Close()
}

// For returns a Server for another protocol. It shares the options, limits, counters and client list of s.
func (s *Server) For(p Protocol, frameBytesMax int) *Server {
	other := &Server{clients: s.clients, opts: s.opts, protocol: p, now: s.now}
	other.opts.FrameBytesMax, other.opts.Workers = frameBytesMax, 0
	return other
}

// Link is a connection as its Handler sees it.
type Link struct {
	conn    *conn
	handler Handler
	memory  *budget.Claim
	cost    int // for which the current request was admitted
	charged int // by Charge
}

// Session returns the connection's session.
func (l *Link) Session() *query.Session { return &l.conn.session }

// Ticket returns the query.Request.Ticket for the current request.
func (l *Link) Ticket() admission.Ticket { return l.conn.ticket() }

// Memory returns the Claim that pays for the current response.
func (l *Link) Memory() *budget.Claim { return l.memory }

// Charge takes memory for the current request that Handler.Cost could not foresee. It does not wait.
func (l *Link) Charge(n int) error {
	memory := l.conn.server.opts.Budget
	switch {
	case n == 0:
	case int64(l.conn.held+l.cost+l.charged+n) > memory.Limit():
		return l.errTooBig()
	case !memory.Charge(int64(n)):
		return l.errNoMemory()
	}
	l.charged += n
	return nil
}

func (l *Link) errTooBig() error { return errNeverFits(l.conn.server.opts.Budget) }

func (l *Link) errNoMemory() error {
	return l.conn.overloaded("Request breached limit on bytes in flight")
}

// LoggedIn reports whether the client has logged in, or does not have to.
func (l *Link) LoggedIn() bool { return !l.conn.unauthenticated }

// Login replaces the connection's login. A client that needs no password stays as it is.
func (l *Link) Login(user, password string) error {
	c, a := l.conn, l.conn.server.opts.Auth
	if a == nil || a.WantsCertificate(peerCertificate(c.nc)) {
		return nil
	}
	c.unauthenticated = true
	c.user.Store(nil)
	token := []byte("\x00" + user + "\x00" + password)
	p, err := a.Login(c.running, c.session.Client.Addr(), token)
	if codedErr := c.recordLogin("password", auth.ClaimedName(token), p, err); codedErr != nil {
		return codedErr
	}
	return nil
}

// serveFramed is the readLoop of a Protocol. It also writes the responses.
func (c *conn) serveFramed() {
	defer c.end()
	c.ready = true
	c.unauthenticated = c.server.opts.Auth != nil
	c.throwOnOverload = c.server.opts.ThrowOnOverload
	c.slice.cost = framedCost

	l := &Link{conn: c}
	l.handler = c.server.protocol.Open(l)
	defer l.handler.Close()

	for {
		request, err := l.readFrame()
		var codedErr *helenus.Error
		if errors.As(err, &codedErr) { // the rest of the frame is unread, so the connection cannot continue
			c.server.stats.Errors.Add(1)
			response := l.handler.Refuse(request, codedErr)
			c.chargeBuffers(0)
			c.endOverdraft()
			c.tooBig = true
			if l.respond(response) == nil {
				c.linger()
			}
			return
		}

		if err == nil {
			err = l.serve(request)
		}
		if err != nil {
			c.logError(err)
			return
		}
	}
}

// loginFrameMax limits frames before the login. Nothing pays for them, or for the copies that a waiting login holds.
const loginFrameMax = preAuthFrameMax / 4

// headBytes is how much of a refused frame is read, so that the response can name the request.
const headBytes = 64

// readFrame returns the next request. If the error is a *helenus.Error, it also returns the part read so far.
func (l *Link) readFrame() (frame []byte, err error) {
	c := l.conn
	if frame, err = l.readTo(nil, 4); err != nil {
		return nil, err
	}
	size := int(int32(binary.BigEndian.Uint32(frame)))
	limit := c.server.opts.FrameBytesMax
	if size < 0 {
		return nil, helenus.Errorf(helenus.CodeProtocol, "The unframed transport is not supported; use the framed one")
	}

	if frame, err = l.readTo(nil, min(size, headBytes)); err != nil {
		return nil, err
	}
	if err := l.welcome(); err != nil {
		return frame, err
	}

	switch {
	case c.unauthenticated && size > loginFrameMax:
		return frame, helenus.Invalid("Frame of %d bytes is too big for a client that has not logged in", size)
	case size > limit:
		return frame, helenus.Invalid("Frame of %d bytes is larger than the limit of %d bytes. Send smaller "+
			"requests, or raise thrift_framed_transport_size", size, limit)
	case int64(size) > c.server.opts.Budget.Limit():
		return frame, l.errTooBig()
	}

	for len(frame) < size && err == nil {
		next := min(size, max(2*len(frame), restBytes)) // grow with what arrives, not with what the client claims
		if !c.growBuffers(next) {
			return frame, l.errNoMemory()
		}
		frame, err = l.readTo(frame, next)
	}
	return frame, err
}

// readTo returns a copy of b that is filled up to size bytes from the socket.
func (l *Link) readTo(b []byte, size int) ([]byte, error) {
	b = append(make([]byte, 0, size), b...)
	for len(b) < size {
		n, err := l.conn.nc.Read(b[len(b):size])
		if b = b[:len(b)+n]; err != nil && len(b) < size {
			return nil, err
		}
		l.conn.partial.Store(true)
		l.conn.activity.Add(1)
	}
	return b, nil
}

// welcome does for the first request what STARTUP does in CQL. The TLS handshake is complete by then.
func (l *Link) welcome() *helenus.Error {
	c, a := l.conn, l.conn.server.opts.Auth
	if c.driver.Load() != nil {
		return nil
	}
	c.driver.Store(&proto.Startup{DriverName: c.server.protocol.Name()})
	c.endAtExpiry()
	if cert := peerCertificate(c.nc); a != nil && a.WantsCertificate(cert) {
		p, err := a.LoginCertificate(cert)
		return c.recordLogin("certificate", "", p, err)
	}
	return nil
}

// serve admits a request, runs it and writes its response.
func (l *Link) serve(request []byte) error {
	c := l.conn
	c.arrive(c.server.now(), len(request))
	c.setDraining()
	defer c.flush()
	c.partial.Store(false)
	c.requests++
	l.memory = new(budget.Claim)
	l.memory.SetPool(c.server.opts.Responses)
	defer l.memory.Close()
	response, failed := l.run(request)
	if failed {
		c.server.stats.Errors.Add(1)
	}
	c.keyspace.Store(new(c.session.Keyspace))
	c.chargeBuffers(0)
	c.server.opts.Budget.Release(int64(l.charged))
	l.charged = 0
	return l.respond(response)
}

func (l *Link) run(request []byte) (response []byte, failed bool) {
	c := l.conn
	defer func() {
		if caught := assert.Caught(recover()); caught != nil {
			c.server.opts.Panics.Report(caught, "client", c.session.Client)
			response = l.handler.Refuse(request, caught)
			failed = true
		}
	}()
	if c.unauthenticated { // as in CQL, such a client must not use up the memory and the rate of all the others
		return l.handler.Serve(request)
	}
	l.cost = callBytes + len(request) + l.handler.Cost(request)
	_, codedErr := c.enter(len(request), l.cost)
	c.endOverdraft()
	if codedErr != nil {
		c.countRefusal(nil, codedErr)
		return l.handler.Refuse(request, codedErr), true
	}
	c.mu.Lock()
	c.settleLocked()
	c.mu.Unlock()
	return l.handler.Serve(request)
}

// respond ends the request in flight, if there is one, and writes a response.
func (l *Link) respond(response []byte) error {
	c := l.conn
	l.owe(len(response))
	defer l.owe(0)
	err := c.write(response)
	c.discountWait(c.begins) // the next request cannot be read before this one has ended
	return err
}

// owe makes n bytes of unwritten output all that the connection is charged for, apart from its read buffer.
func (l *Link) owe(n int) {
	c := l.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inFlight = 0
	c.bodies = 0
	c.unwritten = n
	c.force(n)
	c.charged += n
	c.settleLocked()
}
