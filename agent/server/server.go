package server

import (
	"context"
	"crypto/tls"
	"fmt"
	"hash/maphash"
	"log/slog"
	"maps"
	"math"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/query"
	"helenus/agent/query/stats"
	"helenus/agent/security/audit"
	"helenus/agent/tracing"
	"helenus/internal/acceptor"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
	"helenus/internal/meta"
	"helenus/internal/stall"
	"helenus/internal/workers"
)

// Engine executes requests. It is a *query.Engine except in tests.
type Engine interface {
	Execute(*query.Request)
}

// Statements knows the prepared statements; see query.Engine.
type Statements interface {
	PreparedText(id []byte) string
	Detach(*query.Request) (detached, writes bool)
	KindsOf(*query.Request) admission.Kinds
	CountFailure(s *query.Session, id []byte, outcome stats.Outcome)
}

// Tracer records traced requests.
type Tracer interface {
	// Begin starts a trace, which the caller must End. It may return nil, and the request then runs without one.
	Begin(tracing.Session) *tracing.Trace
	// Sampled reports whether to trace a request for which the client did not request tracing.
	Sampled() bool
}

// Peers reports which other nodes accept client connections.
type Peers interface {
	// Serving returns 0 if the member is down or not serving clients. Otherwise it returns a number that changes each
	// time the member restarts.
	Serving(id helenus.HostID) (start int64)
	// NodesForClients returns the members with their current addresses, which may be newer than the metadata.
	NodesForClients(*meta.State) []*meta.Node
	Changed() <-chan struct{}
}

// Options configures a Server.
type Options struct {
	Engine     Engine
	State      meta.Source    // for schema and topology events
	Peers      Peers          // nil for a single node
	Self       helenus.HostID // no events are sent about this node
	Auth       Authenticator  // nil disables authentication
	Audit      *audit.Log     // records logins; may be nil
	Tracer     Tracer
	Statements Statements // if it is nil, each request is started by itself
	// Windows bound the requests that the engine's coordinator has started. It may be nil.
	Windows *admission.Windows
	// SyncCork is corked while a connection starts a batch of writes. ResponseCork holds back the writing of responses.
	// Both may be nil.
	SyncCork, ResponseCork *workers.Cork
	// Workers is the number of goroutines that help busy connections to start their requests; less than 2 means none.
	Workers int
	Log     *slog.Logger
	Stalls  *stall.Meter   // dates the requests that arrive while the process does not run; may be nil
	Panics  *assert.Panics // counts and logs panics in requests; may be nil
	Budget  *budget.Budget // memory for the requests and responses of all connections
	// Responses pays for large results from their first row until they have been written. It may be nil.
	Responses *budget.Pool

	// TLS returns the configuration for a new connection. If it is nil, connections are unencrypted. TLSOptional also
	// accepts unencrypted connections on the same port.
	TLS         func() *tls.Config
	TLSOptional bool

	// DrainTimeout returns how long a server that stops waits for requests in flight. If it is nil,
	// connections are closed at once.
	DrainTimeout func() time.Duration

	FrameBytesMax int
	// InFlightBytes limits one connection's outstanding requests and unsent responses. Above it, the server stops
	// reading from the connection. Values below 1 mean inFlightBytesDefault.
	InFlightBytes int
	// WaitMax is how long a request may wait for its turn or under backpressure. 0 means waitUseless.
	WaitMax time.Duration
	// ThrowOnOverload treats all clients as if they had set THROW_ON_OVERLOAD.
	ThrowOnOverload bool
	// OnOverload is called about once a minute while the server sheds load. It must not block, and may be nil.
	OnOverload func(Overload)
	Limits
}

// Limits are the client limits that can be changed while the server runs.
type Limits struct {
	NewestOnly         bool          // accept only the newest protocol version
	ConnectionsMax     int           // below 1: no limit
	ConnectionsPerHost int           // below 1: no limit
	IdleTimeout        time.Duration // below 1: none; may fire up to 25% late
	// InFlightPerHost is like InFlightBytes, but for all connections from one address. Values below 1 mean no limit.
	InFlightPerHost int64
	// RequestsPerSecond limits all clients together. Values below 1 mean no limit.
	RequestsPerSecond int
	// RequestsPerSecondPerRole limits the clients of each role together. Values below 1 mean no limit.
	RequestsPerSecondPerRole int
	// Deadline is the queueing time at which a connection starts to shed requests. 0 means deadlineDefault.
	Deadline time.Duration
}

const inFlightBytesDefault = 8 << 20

// Server serves the CQL native protocol, or another Protocol, on one listener.
type Server struct {
	*clients
	opts     Options
	protocol Protocol      // nil for CQL
	calls    checked.Pool  // *call
	workers  *workers.Pool // exists during Run

	refusing atomic.Bool      // the server is stopping and takes no more requests
	now      func() time.Time // clock for queueing times
	closed   bool             // guarded by mu

	run sync.WaitGroup
}

// clients is what the Servers of a node share, so that each limit covers the clients of all protocols together.
type clients struct {
	stats      Stats
	limits     atomic.Pointer[Limits]
	rate       rateLimit
	queue      queue
	rejections rejections
	seed       maphash.Seed   // of partitionHash
	anonymous  admission.Role // of the connections that have not logged in
	roleCount  atomic.Int32   // len(roles)
	overdrawn  atomic.Bool    // a connection may exceed the budget; see conn.overdraw

	mu      checked.Mutex // guards what follows
	conns   map[*conn]struct{}
	hosts   map[netip.Addr]*host
	roles   map[string]*role
	refused time.Time // when a refused connection was last logged
}

// Stats holds the server's counters, cumulative since New unless noted.
type Stats struct {
	Connections atomic.Int64 // current
	Accepted    atomic.Uint64
	Refused     atomic.Uint64
	Requests    atomic.Uint64
	Bytes       atomic.Uint64 // received and sent
	Errors      atomic.Uint64
	InFlight    atomic.Int64  // current
	Delayed     atomic.Uint64 // requests delayed by backpressure
	Holding     atomic.Int64  // delayed requests that are still waiting
	Overloaded  atomic.Uint64 // requests rejected by a limit or by load shedding
}

// New returns a Server. Call Run to accept connections.
func New(opts Options) *Server {
	if opts.InFlightBytes < 1 {
		opts.InFlightBytes = inFlightBytesDefault
	}
	s := &Server{opts: opts, now: steadyClock(),
		clients: &clients{conns: make(map[*conn]struct{}), hosts: make(map[netip.Addr]*host),
			roles: make(map[string]*role), seed: maphash.MakeSeed()}}
	s.queue.timeout = opts.WaitMax
	s.SetLimits(opts.Limits)
	s.calls.New = func() any {
		k := new(call)
		k.memory.SetPool(opts.Responses)
		return k
	}
	return s
}

// steadyClock returns a clock that ignores steps of the wall clock. The queue compares Unix times, so after a step back
// it would neither detect an overload nor end one until the wall clock had caught up.
func steadyClock() func() time.Time {
	began := time.Now()
	return func() time.Time { return began.Add(time.Since(began)) }
}

// SetLimits changes the limits. Connections that are already open stay open if a connection limit is lowered.
func (s *Server) SetLimits(l Limits) {
	if l.InFlightPerHost < 1 {
		l.InFlightPerHost = math.MaxInt64
	}
	s.limits.Store(&l)
	s.queue.deadline.Store(int64(l.Deadline))
	s.rate.set(l.RequestsPerSecond)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.roles {
		r.rate.set(l.RequestsPerSecondPerRole)
	}
}

// Stats returns the live counters.
func (s *Server) Stats() *Stats { return &s.stats }

// Run accepts connections until ctx is done, then drains and closes them and waits for their requests. It returns an
// error if the listener fails. Run may be called again after it returns.
func (s *Server) Run(ctx context.Context, ln net.Listener) error {
	s.mu.Lock()
	s.closed = false
	s.mu.Unlock()
	s.workers = workers.New(s.opts.Workers)
	defer s.workers.Close()
	open, cancel := context.WithCancel(context.WithoutCancel(ctx)) // connections outlive the listener
	defer cancel()
	s.run.Go(func() { s.watch(open) })
	s.run.Go(func() { s.watchdog(open) })
	err := acceptor.Run(ctx, ln, s.opts.Log, func(nc net.Conn) { s.accept(open, nc) })
	s.drain()
	cancel()
	s.closeAll()
	s.run.Wait()
	if err != nil {
		return fmt.Errorf("server: %w", err)
	}
	return nil
}

func (s *Server) accept(ctx context.Context, nc net.Conn) {
	s.stats.Accepted.Add(1)
	nc, timer := timeArrivals(nc)
	c := newConn(s, s.secure(nc))
	c.socket = timer
	c.data, _ = nc.(dataTimer)
	c.decoder.AtRest = restBytes
	c.running, c.cancel = context.WithCancel(ctx)
	if !s.add(c) {
		s.stats.Refused.Add(1)
		c.cancel()
		_ = nc.Close() // nothing has been sent on it
		return
	}
	s.run.Go(func() {
		defer s.remove(c)
		if s.protocol != nil {
			c.serveFramed()
			return
		}
		s.run.Go(c.writeLoop)
		c.readLoop(ctx)
	})
}

func (s *Server) add(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	address := c.session.Client.Addr()
	h := s.hosts[address]
	if h == nil {
		h = c.host // first connection from this address
	}
	switch l := s.limits.Load(); {
	case l.ConnectionsMax > 0 && len(s.conns) >= l.ConnectionsMax && !s.evictLocked(h.connections):
		s.logRefusedLocked(address, "native_transport_max_concurrent_connections", l.ConnectionsMax)
		return false
	case l.ConnectionsPerHost > 0 && h.connections >= l.ConnectionsPerHost:
		s.logRefusedLocked(address, "native_transport_max_concurrent_connections_per_ip", l.ConnectionsPerHost)
		return false
	}
	c.host = h
	h.connections++
	s.hosts[address] = h
	s.conns[c] = struct{}{}
	s.stats.Connections.Add(1)
	return true
}

// evictionSample is how many unauthenticated connections evictLocked compares.
const evictionSample = 16

// evictLocked closes a connection that has not logged in, to make room for one from a host that has the given number of
// connections. It reports whether it found one. Without this, anyone could lock all clients out by opening connections
// and sending nothing. The victim belongs to a host with many connections, so such an attacker mostly evicts itself.
func (s *Server) evictLocked(connections int) bool {
	if s.opts.Auth == nil {
		return false
	}
	var victim *conn
	sampled := 0
	for c := range s.conns { // in random order
		if c.user.Load() != nil || c.revoked.Load() {
			continue
		}
		if victim == nil || c.host.connections > victim.host.connections {
			victim = c
		}
		sampled++
		if sampled == evictionSample {
			break
		}
	}
	if victim == nil || victim.host.connections < connections {
		return false
	}
	victim.revoked.Store(true)
	s.opts.Audit.Record(audit.Record{Type: audit.LoginError, Source: victim.session.Client,
		Error: "closed before its login, because the connection limit was reached"})
	s.run.Go(victim.close) // closing a TLS connection may block
	return true
}

// logRefusedLocked logs a rejected connection, at most once a minute.
func (s *Server) logRefusedLocked(client netip.Addr, setting string, limit int) {
	if now := time.Now(); now.Sub(s.refused) >= time.Minute {
		s.refused = now
		s.opts.Log.Warn("rejected client connection: connection limit reached", "client", client, "setting", setting,
			"limit", limit)
	}
}

func (s *Server) remove(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
	s.leaveRoleLocked(c)
	c.host.connections--
	if c.host.connections == 0 {
		delete(s.hosts, c.session.Client.Addr())
	}
	s.stats.Connections.Add(-1)
}

func (s *Server) closeAll() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	for _, c := range s.all() {
		c.close()
	}
}

// all returns the connections of this Server's listener.
func (s *Server) all() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(s.conns)), func(c *conn) bool { return c.server != s })
}

// registered returns the connections that registered for an event type.
func (s *Server) registered(bit eventBits) []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []*conn
	for c := range s.conns {
		if c.server == s && c.events.Load()&uint32(bit) != 0 {
			out = append(out, c)
		}
	}
	return out
}

// Client describes a connection to operators.
type Client struct {
	Address  netip.AddrPort
	Version  int
	Keyspace string
	User     string // empty if not authenticated
	Driver   string
	Release  string // driver version
	TLS      string // TLS version; empty if unencrypted
	Cipher   string
	Requests uint64
}

// Clients lists the connections.
func (s *Server) Clients() []Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]Client, 0, len(s.conns))
	for c := range s.conns {
		out = append(out, c.describe())
	}
	return out
}
