package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"
)

// Network connects hosts with TCP-like connections. Bytes arrive once and in order after a delay, and are held back
// while their link is cut. A writer blocks when the window is full. There is no ordering between connections.
type Network struct {
	sim *Sim
	// unscheduled is true for the private network of an unscheduled node. Such a network delivers everything
	// immediately, without the scheduler.
	unscheduled bool

	mu       sync.Mutex // guards the fields below; no other lock is acquired while it is held
	hosts    []*Host    // oldest first
	byIP     map[netip.Addr]*Host
	byName   map[string]*Host
	dns      map[string]*Host // names that nodes look up
	links    map[[2]*Host]*link
	pairs    []*pair        // open connections, oldest first
	serial   map[string]int // how many connections have had each provisional name
	defaults Link
}

// Link describes one direction between two hosts.
type Link struct {
	Delay  time.Duration // minimum latency
	Jitter time.Duration // maximum additional random latency
	// Loss is the fraction of packets lost. Their data arrives late, as if retransmitted.
	Loss float64
	// BytesPerSecond limits the bandwidth; 0 means unlimited.
	BytesPerSecond int
}

const (
	// windowBytes limits the bytes in flight or unread on a connection.
	windowBytes = 256 << 10
	// resendAfter is the retransmission timeout. It doubles with each attempt.
	resendAfter = 200 * time.Millisecond
	resendMax   = 6
	// backlog is how many connections may wait to be accepted.
	backlog = 1024
)

// defaultLink models a link within one datacenter.
var defaultLink = Link{Delay: 50 * time.Microsecond, Jitter: 300 * time.Microsecond}

type link struct {
	Link
	cut     bool
	noDials bool      // see Network.RejectDials
	busy    time.Time // with a bandwidth limit: when the data sent so far will have been transmitted
}

func newNetwork(s *Sim) *Network {
	return &Network{
		sim:      s,
		byIP:     map[netip.Addr]*Host{},
		byName:   map[string]*Host{},
		dns:      map[string]*Host{},
		links:    map[[2]*Host]*link{},
		serial:   map[string]int{},
		defaults: defaultLink,
	}
}

// Host is a machine on the network, with one address.
type Host struct {
	net  *Network
	name string
	addr netip.Addr

	// Guarded by net.mu.
	listeners map[uint16]*listener
	life      int
	nextPort  uint16
	down      bool // the power is off
	paused    bool
	pausedAt  time.Time
	noDials   bool // see RejectDials
	sentBytes int64
}

func (h *Host) String() string { return h.name }

// Addr returns the host's IP address.
func (h *Host) Addr() netip.Addr { return h.addr }

// Listen opens a port as the host's current process, so the listener is closed if that process crashes.
func (h *Host) Listen(ctx context.Context, address string) (net.Listener, error) {
	h.net.mu.Lock()
	process := &nic{h, h.life}
	h.net.mu.Unlock()
	return process.Listen(ctx, address)
}

// SentBytes returns how much the host has sent so far.
func (h *Host) SentBytes() int64 {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	return h.sentBytes
}

// RejectDials controls whether the host's outgoing connections are rejected. Incoming and established connections are
// not affected.
func (h *Host) RejectDials(on bool) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.noDials = on
}

// clientsAt is the start of the address range for client hosts.
var clientsAt = netip.MustParseAddr("10.9.0.0")

// Host returns the named host, creating it with a new address if necessary.
func (n *Network) Host(name string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	if h := n.byName[name]; h != nil {
		return h
	}
	b := clientsAt.As4()
	b[2], b[3] = byte(len(n.hosts)>>8), byte(len(n.hosts))
	return n.addLocked(name, netip.AddrFrom4(b))
}

func (n *Network) addLocked(name string, addr netip.Addr) *Host {
	h := &Host{net: n, name: name, addr: addr, listeners: map[uint16]*listener{}, nextPort: 40000}
	n.hosts = append(n.hosts, h)
	n.byName[name], n.byIP[addr] = h, h
	return h
}

// add creates the host of a node.
func (n *Network) add(name, address string) (*Host, error) {
	addr, err := netip.ParseAddr(address)
	if err != nil {
		return nil, fmt.Errorf("sim: address of %s: %w", name, err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.byName[name] != nil || n.byIP[addr] != nil {
		return nil, fmt.Errorf("sim: host %s or address %s already exists", name, addr)
	}
	return n.addLocked(name, addr), nil
}

func (n *Network) linkLocked(from, to *Host) *link {
	l := n.links[[2]*Host{from, to}]
	if l == nil {
		l = &link{Link: n.defaults}
		n.links[[2]*Host{from, to}] = l
	}
	return l
}

// SetLink changes one direction for data sent from now on. A nil Link restores the default.
func (n *Network) SetLink(from, to *Host, l *Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if l == nil {
		l = &n.defaults
	}
	n.linkLocked(from, to).Link = *l
}

// SetDefaultLink sets the default for links that have not been used or configured yet.
func (n *Network) SetDefaultLink(l Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.defaults = l
}

// Cut blocks or unblocks one direction.
func (n *Network) Cut(from, to *Host, cut bool) {
	n.mu.Lock()
	n.linkLocked(from, to).cut = cut
	n.mu.Unlock()
	n.sim.unhold()
}

// RejectDials controls whether the connections that one host opens to another are rejected, as by a firewall. The
// opposite direction and established connections are not affected.
func (n *Network) RejectDials(from, to *Host, on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.linkLocked(from, to).noDials = on
}

// Break resets all connections between two hosts.
func (n *Network) Break(a, b *Host) {
	for _, p := range n.open() {
		if p.hosts == [2]*Host{a, b} || p.hosts == [2]*Host{b, a} {
			p.reset(0, syscall.ECONNRESET)
			p.reset(1, syscall.ECONNRESET)
		}
	}
}

// DropConnections resets the connections between two hosts immediately and drops the data in flight.
func (n *Network) DropConnections(a, b *Host) {
	for _, p := range n.open() {
		if p.hosts == [2]*Host{a, b} || p.hosts == [2]*Host{b, a} {
			p.ends[0].fail(syscall.ECONNRESET)
			p.ends[1].fail(syscall.ECONNRESET)
		}
	}
}

func (n *Network) open() []*pair {
	n.mu.Lock()
	defer n.mu.Unlock()
	return append([]*pair(nil), n.pairs...)
}

// blocked reports whether traffic from one host to another is currently held back.
func (n *Network) blocked(from, to *Host) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.linkLocked(from, to).cut || from.paused || to.paused || to.down
}

// delay returns a random transfer time for the given number of bytes.
func (n *Network) delay(r *rand.Rand, from, to *Host, bytes int) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	from.sentBytes += int64(bytes)
	l := n.linkLocked(from, to)
	d := 1 + l.Delay
	if l.Jitter > 0 {
		d += time.Duration(r.Int64N(int64(l.Jitter)))
	}
	again := resendAfter
	for range resendMax {
		if l.Loss <= 0 || r.Float64() >= l.Loss {
			break
		}
		d += again
		again *= 2
	}
	if l.BytesPerSecond > 0 {
		now := time.Now()
		if l.busy.Before(now) {
			l.busy = now
		}
		l.busy = l.busy.Add(time.Duration(bytes) * time.Second / time.Duration(l.BytesPerSecond))
		d += l.busy.Sub(now)
	}
	return d
}

// begin powers the host on for a new incarnation of its node, and returns the network interface that this incarnation
// must use.
func (h *Host) begin() *nic {
	h.net.mu.Lock()
	h.life++
	h.down = false
	p := &nic{h, h.life}
	h.net.mu.Unlock()
	// An unscheduled node may start while the scheduler runs, and no event waits for it.
	if !h.net.unscheduled {
		h.net.sim.unhold()
	}
	return p
}

// end closes the listeners and connections of the host's current incarnation. Normally the peers receive a reset, as
// they do when a process crashes. With silent they receive nothing, as when the machine loses power.
func (h *Host) end(silent bool) {
	n := h.net
	n.mu.Lock()
	listeners := h.listeners
	h.listeners = map[uint16]*listener{}
	h.life++ // leftover goroutines of this incarnation can no longer use the network
	h.down = silent
	n.mu.Unlock()
	pairs := n.open()
	// Sever all connections before sending any reset, so that the crashed node cannot react by sending more data.
	for _, p := range pairs {
		for side, host := range p.hosts {
			if host == h {
				p.sever(side)
			}
		}
	}
	for _, p := range pairs {
		for side, host := range p.hosts {
			if host == h && !silent {
				p.reset(1-side, syscall.ECONNRESET)
			}
		}
	}
	for _, l := range listeners {
		l.shut()
	}
}

// pause suspends or resumes all traffic of a host.
func (h *Host) pause(on bool) {
	h.net.mu.Lock()
	if on && !h.paused {
		h.pausedAt = time.Now()
	}
	h.paused = on
	h.net.mu.Unlock()
	h.net.sim.unhold()
}

// pausedSince returns when the host was paused, or the zero time if it runs.
func (h *Host) pausedSince() time.Time {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if !h.paused {
		return time.Time{}
	}
	return h.pausedAt
}

// nic is a host's network interface as seen by one incarnation of its node. It implements platform.Net, and stops
// working once that incarnation has ended.
type nic struct {
	host *Host
	life int
}

type listener struct {
	host   *Host
	life   int
	addr   netip.AddrPort
	queue  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

var errNoPackets = errors.New("sim: UDP is not simulated; give the node a replacement for gossip's Members")

// ListenPacket always fails.
func (p *nic) ListenPacket(_ context.Context, address string) (net.PacketConn, error) {
	return nil, &net.OpError{Op: "listen", Net: "udp", Err: fmt.Errorf("%s: %w", address, errNoPackets)}
}

// Listen implements platform.Net. Each host has its own loopback addresses.
func (p *nic) Listen(_ context.Context, address string) (net.Listener, error) {
	addr, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	h := p.host
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	switch {
	case p.life != h.life:
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: net.ErrClosed}
	case addr.Addr() != h.addr && !addr.Addr().IsLoopback() && !addr.Addr().IsUnspecified():
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: fmt.Errorf("%s: %w", address, syscall.EADDRNOTAVAIL)}
	case h.listeners[addr.Port()] != nil:
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: fmt.Errorf("%s: %w", address, syscall.EADDRINUSE)}
	}
	l := &listener{host: h, life: p.life, addr: addr, queue: make(chan net.Conn, backlog), closed: make(chan struct{})}
	h.listeners[addr.Port()] = l
	return l, nil
}

// Accept returns a connection only after its first bytes have arrived. The comment on pair explains why.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case <-l.closed:
		return nil, &net.OpError{Op: "accept", Net: "tcp", Err: net.ErrClosed}
	default:
	}
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.closed:
		return nil, &net.OpError{Op: "accept", Net: "tcp", Err: net.ErrClosed}
	}
}

func (l *listener) Close() error {
	n := l.host.net
	n.mu.Lock()
	if l.host.listeners[l.addr.Port()] == l {
		delete(l.host.listeners, l.addr.Port())
	}
	n.mu.Unlock()
	l.shut()
	return nil
}

// shut closes the listener and the connections in its backlog.
func (l *listener) shut() {
	l.once.Do(func() { close(l.closed) })
	for {
		select {
		case c := <-l.queue:
			_ = c.Close()
		default:
			return
		}
	}
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

// Dial opens a connection from this host to an address, on behalf of the host's current incarnation.
func (h *Host) Dial(ctx context.Context, address string) (net.Conn, error) {
	h.net.mu.Lock()
	p := &nic{h, h.life}
	h.net.mu.Unlock()
	return p.Dial(ctx, address)
}

// dialing holds the result of a Dial in progress. The first call of end sets it, and later calls are ignored.
type dialing struct {
	ended chan struct{}
	mu    sync.Mutex // guards the fields below
	over  bool       // the dial has completed or was canceled
	conn  net.Conn
	err   error
}

func (d *dialing) end(c net.Conn, err error) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.over {
		return false
	}
	d.over = true
	d.conn = c
	d.err = err
	close(d.ended)
	return true
}

// DialFrom implements platform.Net. A host has only one address.
func (p *nic) DialFrom(ctx context.Context, _ netip.Addr, address string) (net.Conn, error) {
	return p.Dial(ctx, address)
}

// Dial implements platform.Net. It takes one round trip.
func (p *nic) Dial(ctx context.Context, address string) (net.Conn, error) {
	addr, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	h, n := p.host, p.host.net
	n.mu.Lock()
	to, life := n.byIP[addr.Addr()], h.life
	if addr.Addr().IsLoopback() && to == nil {
		to = h
	}
	rejected := to != nil && to != h && (h.noDials || n.linkLocked(h, to).noDials)
	n.mu.Unlock()
	switch {
	case p.life != life || n.sim.isOver():
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: net.ErrClosed}
	case to == nil || rejected:
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: fmt.Errorf("%s: %w", address, syscall.EHOSTUNREACH)}
	case n.unscheduled:
		return n.connect(p, to, addr)
	}
	d := &dialing{ended: make(chan struct{})}
	gone := func() { d.end(nil, &net.OpError{Op: "dial", Net: "tcp", Err: net.ErrClosed}) }
	n.sendControl(h, to, fmt.Sprintf("%s>%s:%d dial", h, to, addr.Port()), gone, func() {
		c, err := n.connect(p, to, addr)
		result := "accepted"
		if err != nil {
			result = "refused"
		}
		n.sendControl(to, h, fmt.Sprintf("%s>%s:%d %s", h, to, addr.Port(), result), gone, func() {
			if !d.end(c, err) && c != nil {
				_ = c.Close()
			}
		})
	})
	select {
	case <-d.ended:
	case <-ctx.Done():
		n.awaitDialTimeout(fmt.Sprintf("%s>%s:%d gives up", h, to, addr.Port()))
		d.end(nil, &net.OpError{Op: "dial", Net: "tcp", Err: fmt.Errorf("%s: %w", address, ctx.Err())})
	}
	return d.conn, d.err
}

// awaitDialTimeout blocks a dial whose context has expired until the scheduler lets it continue. Dials that started
// together time out at the same instant, and without this their goroutines would resume in an order that does not
// depend on the seed.
func (n *Network) awaitDialTimeout(name string) {
	given := make(chan struct{})
	end := func() { close(given) }
	n.sim.post(&event{name: name, do: end, abandon: end, delay: UpTo(time.Microsecond)})
	<-given
}

// sendControl simulates a packet without data, such as a SYN or RST. It calls do when the packet arrives, or abandon if
// the simulation ends first. abandon may be nil.
func (n *Network) sendControl(from, to *Host, name string, abandon, do func()) {
	n.sim.post(&event{name: name, do: do, abandon: abandon, blocked: func() bool { return n.blocked(from, to) },
		delay: func(r *rand.Rand) time.Duration { return n.delay(r, from, to, 64) }})
}

// connect creates a connection if the address has a listener.
func (n *Network) connect(from *nic, to *Host, addr netip.AddrPort) (net.Conn, error) {
	n.mu.Lock()
	l := to.listeners[addr.Port()]
	if l == nil || from.life != from.host.life {
		n.mu.Unlock()
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: fmt.Errorf("%s: %w", addr, syscall.ECONNREFUSED)}
	}
	p := newPair(n, [2]*Host{from.host, to}, l)
	n.pairs = append(n.pairs, p)
	n.mu.Unlock()
	if n.unscheduled {
		p.identify(nil)
		p.finalizeName()
		if !p.accept() {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: fmt.Errorf("%s: %w", addr, syscall.ECONNREFUSED)}
		}
	}
	return p.ends[0], nil
}

func (n *Network) forget(p *pair) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for i := range n.pairs {
		if n.pairs[i] == p {
			n.pairs = append(n.pairs[:i], n.pairs[i+1:]...)
			return
		}
	}
}
