// Package fakenet is an in-process network with a fixed latency, for unit tests. A test can stall one direction between
// two hosts, as packet loss does, or reset a host's connections. It is meant for use inside a testing/synctest bubble;
// package sim has a deterministic network for whole clusters.
package fakenet

import (
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// Net is a network.
type Net struct {
	latency time.Duration
	window  int // limit on bytes written but not yet read
	// Near, if set before the first connection, reports whether two hosts have no latency between them.
	Near func(a, b netip.Addr) bool

	mu        sync.Mutex // guards what follows
	listeners map[string]*Listener
	conns     []*Conn
	stalled   map[[2]netip.Addr]bool
	dials     []time.Time
}

// New returns a network with the given one-way latency.
func New(latency time.Duration) *Net {
	return &Net{
		latency:   latency,
		window:    256 << 10,
		listeners: map[string]*Listener{},
		stalled:   map[[2]netip.Addr]bool{},
	}
}

// Listener accepts connections on one address.
type Listener struct {
	n      *Net
	addr   netip.AddrPort
	queue  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

// Listen binds an address until the Listener is closed.
func (n *Net) Listen(addr netip.AddrPort) *Listener {
	l := &Listener{n: n, addr: addr, queue: make(chan net.Conn, 1024), closed: make(chan struct{})}
	n.mu.Lock()
	n.listeners[addr.String()] = l
	n.mu.Unlock()
	return l
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *Listener) Close() error {
	l.once.Do(func() {
		l.n.mu.Lock()
		delete(l.n.listeners, l.addr.String())
		l.n.mu.Unlock()
		close(l.closed)
	})
	return nil
}

// Addr implements net.Listener.
func (l *Listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

// Host gives a host's view of the network.
func (n *Net) Host(addr netip.Addr) Host { return Host{n, addr} }

// Host is the source of outgoing connections.
type Host struct {
	n    *Net
	addr netip.Addr
}

// Dial connects to a Listener. If there is none, Dial fails after one round trip of virtual time and not immediately.
// That orders the failure after everything else that happens at the instant of the call.
func (h Host) Dial(ctx context.Context, address string) (net.Conn, error) {
	c := h.connect(address)
	if c == nil {
		time.Sleep(2 * h.n.latency)
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	return c, ctx.Err()
}

func (h Host) connect(address string) *Conn {
	h.n.mu.Lock()
	defer h.n.mu.Unlock()
	h.n.dials = append(h.n.dials, time.Now())
	l := h.n.listeners[address]
	if l == nil {
		return nil
	}
	from := netip.AddrPortFrom(h.addr, 1)
	there, back := newPipe(h.n, h.addr, l.addr.Addr()), newPipe(h.n, l.addr.Addr(), h.addr)
	client := &Conn{in: back, out: there, local: from, remote: l.addr}
	server := &Conn{in: there, out: back, local: l.addr, remote: from}
	h.n.conns = append(h.n.conns, client)
	l.queue <- server
	return client
}

// Stall holds back or releases traffic from one host to another.
func (n *Net) Stall(from, to netip.Addr, on bool) {
	n.mu.Lock()
	n.stalled[[2]netip.Addr{from, to}] = on
	conns := n.conns
	n.mu.Unlock()
	for _, c := range conns {
		c.in.wake()
		c.out.wake()
	}
}

func (n *Net) isStalled(from, to netip.Addr) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stalled[[2]netip.Addr{from, to}]
}

// Break resets every connection of a host.
func (n *Net) Break(of netip.Addr) {
	n.mu.Lock()
	conns := n.conns
	n.mu.Unlock()
	for _, c := range conns {
		if c.local.Addr() == of || c.remote.Addr() == of {
			c.in.end(syscall.ECONNRESET)
			c.out.end(syscall.ECONNRESET)
		}
	}
}

// Dials returns the times of all connection attempts.
func (n *Net) Dials() []time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	return append([]time.Time(nil), n.dials...)
}

type chunk struct {
	at   time.Time
	data []byte
}

// pipe is one direction of a connection.
type pipe struct {
	n        *Net
	from, to netip.Addr
	latency  time.Duration

	mu       sync.Mutex // guards what follows
	changed  *sync.Cond
	chunks   []chunk
	size     int
	err      error // if set, both reads and writes fail with it
	eof      bool
	readBy   time.Time
	writeBy  time.Time
	received int
}

func newPipe(n *Net, from, to netip.Addr) *pipe {
	p := &pipe{n: n, from: from, to: to}
	if n.Near == nil || !n.Near(from, to) {
		p.latency = n.latency
	}
	p.changed = sync.NewCond(&p.mu)
	return p
}

func (p *pipe) wake() {
	p.mu.Lock()
	p.changed.Broadcast()
	p.mu.Unlock()
}

func (p *pipe) end(err error) {
	p.mu.Lock()
	if p.err == nil {
		p.err = err
	}
	p.changed.Broadcast()
	p.mu.Unlock()
}

func passed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

func (p *pipe) read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.err != nil:
			return 0, p.err
		case passed(p.readBy):
			return 0, os.ErrDeadlineExceeded
		case p.n.isStalled(p.from, p.to):
		case len(p.chunks) > 0 && !time.Now().Before(p.chunks[0].at):
			c := &p.chunks[0]
			n := copy(b, c.data)
			c.data = c.data[n:]
			if len(c.data) == 0 {
				p.chunks = p.chunks[1:]
			}
			p.size -= n
			p.changed.Broadcast()
			return n, nil
		case len(p.chunks) == 0 && p.eof:
			return 0, io.EOF
		}
		p.changed.Wait()
	}
}

func (p *pipe) write(b []byte) (done int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(b) > 0 {
		switch {
		case p.err != nil || p.eof:
			return done, net.ErrClosed
		case passed(p.writeBy):
			return done, os.ErrDeadlineExceeded
		case p.size >= p.n.window:
			p.changed.Wait()
			continue
		}
		n := min(len(b), p.n.window-p.size)
		p.chunks = append(p.chunks, chunk{time.Now().Add(p.latency), append([]byte(nil), b[:n]...)})
		p.size += n
		p.received += n
		done += n
		b = b[n:]
		if p.latency > 0 {
			time.AfterFunc(p.latency, p.wake)
		}
		p.changed.Broadcast()
	}
	return done, nil
}

func (p *pipe) deadline(of *time.Time, t time.Time) {
	p.mu.Lock()
	*of = t
	p.changed.Broadcast()
	p.mu.Unlock()
	if !t.IsZero() {
		time.AfterFunc(time.Until(t), p.wake)
	}
}

// Conn is one end of a connection.
type Conn struct {
	in, out       *pipe
	local, remote netip.AddrPort
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) { return c.in.read(b) }

// Write implements net.Conn.
func (c *Conn) Write(b []byte) (int, error) { return c.out.write(b) }

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.out.mu.Lock()
	c.out.eof = true
	c.out.changed.Broadcast()
	c.out.mu.Unlock()
	c.in.end(net.ErrClosed)
	return nil
}

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(c.local) }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	c.in.deadline(&c.in.readBy, t)
	c.out.deadline(&c.out.writeBy, t)
	return nil
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.in.deadline(&c.in.readBy, t)
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	c.out.deadline(&c.out.writeBy, t)
	return nil
}

// Sent returns the number of bytes written to this end.
func (c *Conn) Sent() int {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	return c.out.received
}

// Received returns the number of bytes written to the other end.
func (c *Conn) Received() int {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	return c.in.received
}

// Connections returns the dialing ends of all connections, oldest first.
func (n *Net) Connections() []*Conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.conns
}
