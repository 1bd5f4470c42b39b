package sim

import (
	"fmt"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// pair is a simulated TCP connection, made of two ends. End 0 belongs to the host that dialed.
//
// The scheduler orders events by name, so each connection needs a name that is the same in every run. The order of
// dialing cannot provide one, because goroutines that dial concurrently run in a random order. The name is therefore
// derived from the first bytes that the dialer writes. Until those bytes are known, the connection has no name and no
// source port, and the listener does not see it.
type pair struct {
	net      *Network
	hosts    [2]*Host
	listener *listener
	ends     [2]*conn

	base string // the name without its serial number; used only by the scheduler

	mu       sync.Mutex // guards the fields below, and both streams
	name     string
	from     netip.AddrPort // the dialer's address
	accepted bool
}

// conn is one end of a connection.
type conn struct {
	pair    *pair
	side    int
	in, out *stream
	// Guarded by pair.mu.
	closed  bool
	severed bool // the owning process has crashed
}

// stream is one direction of a connection. Written bytes start in fresh, move to segments when the scheduler assigns
// them an arrival time, and move to ready when they arrive. All fields are guarded by pair.mu.
type stream struct {
	changed  sync.Cond
	fresh    []byte    // written since the scheduler last ran
	segments []segment // in flight, oldest first
	ready    []byte    // arrived and unread
	size     int       // bytes written and unread
	posted   bool      // an event that will move fresh to segments has been posted
	finished bool      // the writer has closed the stream
	eof      bool      // the close has reached the reader
	readErr  error
	writeErr error
	last     time.Time // arrival time of the newest segment; keeps segments in order
	lastSent time.Time // when the newest bytes in ready were sent
	readBy   deadline
	writeBy  deadline
}

type segment struct {
	data []byte
	fin  bool
	sent time.Time
}

type deadline struct {
	at    time.Time
	timer *time.Timer
}

func (d *deadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

func (d *deadline) stop() {
	if d.timer != nil {
		d.timer.Stop()
	}
}

func newPair(n *Network, hosts [2]*Host, l *listener) *pair {
	p := &pair{net: n, hosts: hosts, listener: l}
	var streams [2]*stream
	for i := range streams {
		streams[i] = &stream{changed: sync.Cond{L: &p.mu}}
	}
	for i := range p.ends {
		p.ends[i] = &conn{pair: p, side: i, in: streams[1-i], out: streams[i]}
	}
	return p
}

// identify returns the connection's provisional name, which is made of its hosts and a hash of the first bytes that
// were written. Several connections may have the same provisional name; see finalizeName.
func (p *pair) identify(firstBytes []byte) string {
	if p.base == "" {
		h := fnv.New32a()
		_, _ = h.Write(firstBytes) // never fails
		p.base = fmt.Sprintf("%s>%s:%d/%04x", p.hosts[0], p.hosts[1], p.listener.addr.Port(), h.Sum32()&0xffff)
	}
	return p.base
}

// finalizeName returns the connection's unique name. The first call creates it by appending a serial number to the
// provisional name, and assigns the source port.
func (p *pair) finalizeName() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.name == "" {
		p.net.mu.Lock()
		p.net.serial[p.base]++
		p.name = fmt.Sprintf("%s#%d", p.base, p.net.serial[p.base])
		h := p.hosts[0]
		h.nextPort++
		p.from = netip.AddrPortFrom(h.addr, h.nextPort)
		p.net.mu.Unlock()
	}
	return p.name
}

// accept queues the server's end on the listener. It returns false if the listener is closed or its backlog is full.
func (p *pair) accept() bool {
	select {
	case <-p.listener.closed:
		return false
	default:
	}
	p.mu.Lock()
	p.accepted = true
	p.mu.Unlock()
	select {
	case p.listener.queue <- p.ends[1]:
		return true
	default:
		return false
	}
}

// String returns the connection's name, or its endpoints if it has no name yet.
func (p *pair) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.name != "" {
		return p.name
	}
	return fmt.Sprintf("%s>%s:%d", p.hosts[0], p.hosts[1], p.listener.addr.Port())
}

// reset simulates a TCP RST: after the network delay, reads and writes on the given end fail with err.
func (p *pair) reset(side int, err error) {
	if p.net.unscheduled {
		p.ends[side].fail(err)
		return
	}
	p.net.sendControl(p.hosts[1-side], p.hosts[side], fmt.Sprintf("%s reset %d", p, side), nil,
		func() { p.ends[side].fail(err) })
}

// fail makes all reads and writes on this end return err.
func (c *conn) fail(err error) {
	c.pair.mu.Lock()
	defer c.pair.mu.Unlock()
	if c.closed || c.severed {
		return
	}
	c.failLocked(err)
}

func (c *conn) failLocked(err error) {
	if c.in.readErr == nil {
		c.in.readErr = err
	}
	if c.out.writeErr == nil {
		c.out.writeErr = err
	}
	c.in.changed.Broadcast()
	c.out.changed.Broadcast()
}

// sever disconnects one end because the process that owns it has crashed. The peer is not notified.
func (p *pair) sever(side int) {
	c := p.ends[side]
	p.mu.Lock()
	c.severed = true
	c.failLocked(net.ErrClosed)
	over := p.unusedLocked()
	p.mu.Unlock()
	if over {
		p.net.forget(p)
	}
}

// unusedLocked reports whether the network can forget the connection: neither end is still open, and no data is in
// flight that would make the listener accept it.
func (p *pair) unusedLocked() bool {
	held := func(c *conn) bool { return !c.closed && !c.severed }
	there := p.ends[0].out
	coming := !p.accepted && (there.posted || len(there.segments) > 0)
	return !held(p.ends[0]) && !coming && (!p.accepted || !held(p.ends[1]))
}

func (c *conn) Read(b []byte) (int, error) {
	c.pair.mu.Lock()
	defer c.pair.mu.Unlock()
	s := c.in
	for {
		switch {
		case s.readErr != nil:
			return 0, s.readErr
		case s.readBy.passed():
			return 0, os.ErrDeadlineExceeded
		case len(s.ready) > 0:
			n := copy(b, s.ready)
			s.ready = s.ready[n:]
			s.size -= n
			s.changed.Broadcast()
			return n, nil
		case s.eof:
			return 0, io.EOF
		}
		s.changed.Wait()
	}
}

// SinceLastData stands for the kernel's time since data has last arrived. It counts from when the data was sent,
// because the network holds back what the kernel of a paused process would receive.
func (c *conn) SinceLastData() time.Duration {
	c.pair.mu.Lock()
	defer c.pair.mu.Unlock()
	if c.in.lastSent.IsZero() {
		return 0
	}
	return time.Since(c.in.lastSent)
}

func (c *conn) Write(b []byte) (int, error) {
	c.pair.mu.Lock()
	defer c.pair.mu.Unlock()
	s, n := c.out, 0
	for {
		switch {
		case s.writeErr != nil:
			return n, s.writeErr
		case s.writeBy.passed():
			return n, os.ErrDeadlineExceeded
		case n == len(b):
			return n, nil
		case s.size < windowBytes:
			k := min(len(b)-n, windowBytes-s.size)
			c.sendLocked(b[n : n+k])
			n += k
		default:
			s.changed.Wait()
		}
	}
}

func (c *conn) sendLocked(b []byte) {
	s := c.out
	s.size += len(b)
	if c.pair.net.unscheduled {
		s.ready = append(s.ready, b...)
		s.changed.Broadcast()
		return
	}
	s.fresh = append(s.fresh, b...)
	c.postLocked()
}

// postLocked posts an event that delivers the bytes in c.out.fresh to the peer, unless one is already posted.
func (c *conn) postLocked() {
	s := c.out
	if s.posted {
		return
	}
	s.posted = true
	p, n := c.pair, c.pair.net
	from, to := p.hosts[c.side], p.hosts[1-c.side]
	arrow := [...]string{" ->", " <-"}[c.side]
	size := 0
	n.sim.post(&event{
		identify: func() string {
			p.mu.Lock()
			defer p.mu.Unlock()
			return p.identify(s.fresh) + arrow
		},
		finalizeName: func() string {
			name := p.finalizeName() + arrow
			p.mu.Lock()
			defer p.mu.Unlock()
			s.posted = false
			size = len(s.fresh)
			s.segments = append(s.segments, segment{s.fresh, s.finished, time.Now()})
			s.fresh = nil
			return name
		},
		delay: func(r *rand.Rand) time.Duration {
			at := time.Now().Add(n.delay(r, from, to, size))
			p.mu.Lock()
			defer p.mu.Unlock()
			if at.Before(s.last) {
				at = s.last
			}
			s.last = at
			return time.Until(at)
		},
		detail: func() string {
			p.mu.Lock()
			defer p.mu.Unlock()
			seg := s.segments[0]
			if seg.fin {
				return fmt.Sprintf(" %d and the end", len(seg.data))
			}
			return fmt.Sprintf(" %d", len(seg.data))
		},
		blocked: func() bool { return n.blocked(from, to) },
		do:      func() { p.arrive(c.side) },
	})
}

// arrive delivers the oldest segment to its reader.
func (p *pair) arrive(side int) {
	p.mu.Lock()
	s, reader := p.ends[side].out, p.ends[1-side]
	seg := s.segments[0]
	s.segments = s.segments[1:]
	unheard := side == 0 && !p.accepted && len(seg.data) > 0
	p.mu.Unlock()
	if unheard && !p.accept() {
		p.reset(side, syscall.ECONNRESET)
	}
	p.mu.Lock()
	over, dead := p.unusedLocked(), reader.severed
	p.deliverLocked(s, reader, seg)
	p.mu.Unlock()
	if dead {
		p.reset(side, syscall.ECONNRESET)
	}
	if over {
		p.net.forget(p)
	}
}

func (p *pair) deliverLocked(s *stream, reader *conn, seg segment) {
	if reader.closed || reader.severed {
		s.size -= len(seg.data)
		return
	}
	s.ready = append(s.ready, seg.data...)
	if len(seg.data) > 0 {
		s.lastSent = seg.sent
	}
	s.changed.Broadcast()
	if seg.fin {
		s.eof = true
		if reader.out.writeErr == nil {
			reader.out.writeErr = syscall.EPIPE
			reader.out.changed.Broadcast()
		}
	}
}

func (c *conn) Close() error {
	p := c.pair
	p.mu.Lock()
	if c.closed {
		p.mu.Unlock()
		return nil
	}
	c.closed = true
	lives := c.out.writeErr == nil
	c.failLocked(net.ErrClosed)
	c.in.readErr, c.in.ready = net.ErrClosed, nil
	c.out.writeErr = net.ErrClosed
	c.in.readBy.stop()
	c.out.writeBy.stop()
	if lives {
		c.finishLocked()
	}
	over := p.unusedLocked()
	p.mu.Unlock()
	if over {
		p.net.forget(p)
	}
	return nil
}

// finishLocked ends the outgoing stream, like a TCP FIN.
func (c *conn) finishLocked() {
	s := c.out
	s.finished = true
	if !c.pair.net.unscheduled {
		c.postLocked()
		return
	}
	s.eof = true
	s.changed.Broadcast()
	if back := c.in; back.writeErr == nil {
		back.writeErr = syscall.EPIPE
		back.changed.Broadcast()
	}
}

func (c *conn) addr(side int) net.Addr {
	c.pair.mu.Lock()
	defer c.pair.mu.Unlock()
	if side == 1 {
		return net.TCPAddrFromAddrPort(netip.AddrPortFrom(c.pair.hosts[1].addr, c.pair.listener.addr.Port()))
	}
	if !c.pair.from.IsValid() {
		return net.TCPAddrFromAddrPort(netip.AddrPortFrom(c.pair.hosts[0].addr, 0))
	}
	return net.TCPAddrFromAddrPort(c.pair.from)
}

func (c *conn) LocalAddr() net.Addr  { return c.addr(c.side) }
func (c *conn) RemoteAddr() net.Addr { return c.addr(1 - c.side) }

func (c *conn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t) // never fails
	return c.SetWriteDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.setDeadline(c.in, &c.in.readBy, t)
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.setDeadline(c.out, &c.out.writeBy, t)
	return nil
}

func (c *conn) setDeadline(s *stream, d *deadline, t time.Time) {
	mu := &c.pair.mu
	mu.Lock()
	defer mu.Unlock()
	d.stop()
	d.at, d.timer = t, nil
	if t.IsZero() || c.closed {
		return
	}
	s.changed.Broadcast() // the deadline may already have passed
	d.timer = time.AfterFunc(time.Until(t), func() {
		mu.Lock()
		defer mu.Unlock()
		s.changed.Broadcast()
	})
}
