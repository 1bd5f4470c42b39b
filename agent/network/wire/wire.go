package wire

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"helenus"
	"helenus/internal/acceptor"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
)

// Target is the node that a call goes to. If ID is zero, it is whatever node is at the
// address.
type Target struct {
	ID   helenus.HostID
	Addr helenus.Endpoint
}

func (t Target) String() string {
	if t.ID == (helenus.HostID{}) {
		return t.Addr.String()
	}
	return t.Addr.String() + " (" + t.ID.String() + ")"
}

// Net opens connections to other nodes.
type Net interface {
	Dial(ctx context.Context, address string) (net.Conn, error)
}

// Identity is what a node announces about itself in the handshake.
type Identity struct {
	Cluster ClusterID // zero until it has joined a cluster
	Feature uint32    // the feature level
	Key     KeyID     // identifies the gossip key
	Name    NameID    // identifies the name of Cluster; zero is not sent
}

// ForeignPeer is a member of a cluster that this node is not in.
type ForeignPeer struct {
	Address netip.Addr
	Name    NameID // of its cluster; zero if it has sent none
	// Expected is the member that it has looked for at this node's address, or zero if it has looked for a seed.
	Expected helenus.HostID
}

// FrameBytesDefault is the default size limit of a message.
const FrameBytesDefault = 32 << 20

// Refusals is notified of refused connections, in both directions. Its methods must not block.
type Refusals interface {
	// PeerRefused is called for each connection or request that this node refuses.
	PeerRefused(from netip.AddrPort, reason string)
	// PlaintextDenied is called when the node at an address has refused a connection because it did not use TLS.
	PlaintextDenied(at helenus.Endpoint)
	// WrongNode is called when the node that was reached for an address may not be the member that has it.
	WrongNode(at helenus.Endpoint)
	// Removed is called when an authenticated peer refuses this node's connection with ErrRemoved.
	Removed()
	// OtherCluster is called when a ForeignPeer has connected, and the Gate has admitted it.
	OtherCluster(ForeignPeer)
}

// Options configures a Wire. Zero sizes and durations get the default in their comment.
type Options struct {
	Self     Target
	Identity func() Identity
	Verbs    []Verb
	Net      Net
	// Locate returns the current address of a node, which may differ from that in its
	// Target. If it is nil, the Target's address is used.
	Locate func(to Target) helenus.Endpoint
	Rand   func(b []byte)
	Log    *slog.Logger
	Panics *assert.Panics // recovers from panics in handlers and callbacks; if nil, a panic crashes the node
	Budget *budget.Budget // memory of all requests and responses in flight on this node
	// OtherProtocol takes over connections whose first byte is not FirstMessages, such as memberlist's. The first byte
	// can still be read from nc. OtherProtocol must not block. If it returns false, the connection is closed.
	OtherProtocol func(first byte, nc net.Conn) bool
	// TLS returns the configuration for the next encrypted connection that another node
	// opens. nil: encrypted connections are refused.
	TLS func() *tls.Config
	// Join serves a connection whose first byte, which has been read, is FirstJoin. It is the only entry point that
	// does not pass the Gate. It may block, and must set its own deadline; the connection is closed when it returns. An
	// error counts as a refusal. If Join is nil, such connections are refused.
	Join func(nc net.Conn, from Peer) error
	// Gate decides which peers may connect, and which verbs they may use. If it is nil, all may use all.
	Gate     Gate
	Refusals Refusals // may be nil
	// LineageCheck decides which process may speak for a host. If it is nil, any may.
	LineageCheck LineageCheck
	// Seconds receives the seconds of other nodes, and supplies the one that is sent to them. It may be nil.
	Seconds Seconds

	// Uncompressed reports whether to do without compression on the connections with a peer. It may be nil.
	Uncompressed func(peer helenus.HostID) bool
	// Streamed reports whether to compress the connections of the Small lane with a peer as a stream. It may be nil.
	// StreamBudget pays StreamBytes for each of them. A connection for which it has no memory does without a stream.
	Streamed     func(peer helenus.HostID) bool
	StreamBudget *budget.Budget

	CompressBytes     int           // 4 KiB: shorter messages are not compressed
	FrameBytesMax     int           // 32 MiB
	ResponseBytesMax  int           // the largest response that this node accepts; at least FrameBytesMax
	PeerBytes         int           // 32 MiB: in flight to or from one peer
	InFlightMax       int           // 32768: calls per lane, and requests per inbound connection
	SmallConnections  int           // 1: the most connections to one peer in the Small lane
	ConnectionsMax    int           // 16384 inbound connections
	IdleMax           int           // no limit: inbound connections that have not completed the handshake
	ConnectTimeout    time.Duration // 2 s, including the handshake
	BackoffMin        time.Duration // 100 ms; doubles with each failure
	BackoffMax        time.Duration // 10 s; see also urgentBackoffMax
	HeartbeatInterval time.Duration // 2 s of silence before a heartbeat is sent
	SilenceMax        time.Duration // 8 s of silence before a connection is closed
	IdleTimeout       time.Duration // 5 min without a call
}

func (o *Options) setDefaults() {
	o.CompressBytes = cmp.Or(o.CompressBytes, 4<<10)
	o.FrameBytesMax = cmp.Or(o.FrameBytesMax, FrameBytesDefault)
	o.ResponseBytesMax = max(o.ResponseBytesMax, o.FrameBytesMax)
	o.PeerBytes = cmp.Or(o.PeerBytes, 32<<20)
	o.InFlightMax = cmp.Or(o.InFlightMax, 32768)
	o.SmallConnections = max(o.SmallConnections, 1)
	o.ConnectionsMax = cmp.Or(o.ConnectionsMax, 16384)
	o.ConnectTimeout = cmp.Or(o.ConnectTimeout, 2*time.Second)
	o.BackoffMin = cmp.Or(o.BackoffMin, 100*time.Millisecond)
	o.BackoffMax = cmp.Or(o.BackoffMax, 10*time.Second)
	o.HeartbeatInterval = cmp.Or(o.HeartbeatInterval, 2*time.Second)
	o.SilenceMax = cmp.Or(o.SilenceMax, 8*time.Second)
	o.IdleTimeout = cmp.Or(o.IdleTimeout, 5*time.Minute)

	if o.Locate == nil {
		o.Locate = func(to Target) helenus.Endpoint { return to.Addr }
	}
	if o.Gate == nil {
		o.Gate = openGate{}
	}
	if o.Join == nil {
		o.Join = func(net.Conn, Peer) error { return errors.New("this node does not accept join requests") }
	}
	if o.Seconds == nil {
		o.Seconds = noSeconds{}
	}
	if o.LineageCheck == nil {
		o.LineageCheck = noLineageCheck{}
	}
	if o.OtherProtocol == nil {
		o.OtherProtocol = func(byte, net.Conn) bool { return false }
	}
}

// Wire is a node's connections to all others.
type Wire struct {
	// oversized is held by the one connection that may receive a response beyond the Budget; see frameReader.takeTurn.
	oversized chan struct{}

	started chan struct{} // closed by the first Run
	start   sync.Once

	idle       acceptor.Idle
	opts       Options
	verbs      []*verb
	began      time.Time
	jitterSeed uint64 // for backoffs
	clock      clock
	stats      stats
	requests   checked.Pool // *Request
	encoders   checked.Pool // *encoder
	peers      atomic.Pointer[map[Target]*peer]
	refusalLog *rate.Limiter // limits how often refusals are logged

	unreachable atomic.Pointer[map[helenus.HostID]bool] // see Unreachable
	publishing  checked.Mutex                           // keeps an older result from replacing a newer one

	mu       checked.Mutex // guards what follows; only clock.mu is taken under it
	order    []*peer       // the peers, oldest first; copied on write
	inbound  []*inbound
	accepted map[net.Conn]struct{} // connections that have not said hello yet
	running  bool

	run sync.WaitGroup
}

// refusalLogBurst is how many refused connections may be logged in quick succession. After that, at most one is logged
// per minute.
const refusalLogBurst = 5

// stats count since the start.
type stats struct {
	accepted, refused, garbage, halfOpen, handedOver, servedBytes atomic.Uint64
}

// New returns a Wire. Calls to this node work immediately, calls to others only while Run is running.
func New(opts Options) (*Wire, error) {
	opts.setDefaults()
	if opts.Self.ID == (helenus.HostID{}) {
		return nil, errors.New("wire: this node has no host id")
	}
	w := &Wire{oversized: make(chan struct{}, 1),
		started:    make(chan struct{}),
		opts:       opts,
		began:      time.Now(),
		idle:       acceptor.Idle{Max: opts.IdleMax},
		accepted:   make(map[net.Conn]struct{}),
		refusalLog: rate.NewLimiter(rate.Every(time.Minute), refusalLogBurst),
	}
	var seed [8]byte
	opts.Rand(seed[:])
	w.jitterSeed = binary.BigEndian.Uint64(seed[:])
	w.clock.init()
	w.encoders.New = func() any { return new(encoder) }
	w.peers.Store(&map[Target]*peer{})
	if err := w.Register(opts.Verbs); err != nil {
		return nil, err
	}
	return w, nil
}

// Register sets the verbs that w sends and serves, replacing Options.Verbs. It exists because the packages that define
// verbs need the Wire in order to be created. It must be called before Run and before the first Call.
func (w *Wire) Register(verbs []Verb) (err error) {
	w.verbs, err = newTable(verbs, w.opts.Panics)
	return err
}

// now returns the time since New. Deadlines are stored as such times.
func (w *Wire) now() time.Duration { return time.Since(w.began) }

func (w *Wire) verb(id VerbID) *verb {
	if int(id) >= len(w.verbs) {
		return nil
	}
	return w.verbs[id]
}

// Run accepts and serves connections until ctx ends, then fails all calls and waits for its goroutines. It may be
// called only once. It returns an error if it can no longer accept connections.
func (w *Wire) Run(ctx context.Context, ln net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.mu.Lock()
	w.running = true
	w.mu.Unlock()
	w.start.Do(func() { close(w.started) })
	w.run.Go(func() { w.watchClock(ctx) })
	err := acceptor.Run(ctx, ln, w.opts.Log, w.accept)
	cancel()
	w.closeAll()
	w.run.Wait()
	if err != nil {
		return fmt.Errorf("wire: %w", err)
	}
	return nil
}

// Started returns a channel that is closed once Run has begun. Until then, calls to other nodes fail.
func (w *Wire) Started() <-chan struct{} { return w.started }

// goIfRunning runs f on a new goroutine that Run waits for. It returns false if Run is ending.
func (w *Wire) goIfRunning(f func()) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.running {
		w.run.Go(f)
	}
	return w.running
}

func (w *Wire) closeAll() {
	w.mu.Lock()
	w.running = false
	order, inbound := w.order, append([]*inbound(nil), w.inbound...)
	for nc := range w.accepted {
		_ = nc.Close() // it has not been served
	}
	w.mu.Unlock()
	for _, p := range order {
		for i := range p.links {
			p.links[i].cut(errClosing)
		}
	}
	for _, c := range inbound {
		c.close()
	}
}

var errClosing = errors.New("this node is stopping")

// peersMax limits how many peers are tracked. Unused ones are forgotten after retireAfter.
const peersMax = 4096

// peer finds a peer or adds it. It returns nil if there are peersMax already.
func (w *Wire) peer(to Target) *peer {
	if p := (*w.peers.Load())[to]; p != nil {
		return p
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	old := *w.peers.Load()
	if p := old[to]; p != nil {
		return p
	}
	if len(old) >= peersMax {
		return nil
	}
	p := newPeer(w, to)
	w.order = append(w.order[:len(w.order):len(w.order)], p)
	w.publishLocked()
	return p
}

// forgetUnused removes peers that have not been called for retireAfter.
func (w *Wire) forgetUnused(now time.Duration) {
	w.mu.Lock()
	order := w.order
	w.mu.Unlock()
	var gone map[*peer]bool
	for _, p := range order {
		if p.retire(now) {
			if gone == nil {
				gone = make(map[*peer]bool)
			}
			gone[p] = true
		}
	}
	if gone == nil {
		return
	}
	defer w.publishUnreachable()
	w.mu.Lock()
	defer w.mu.Unlock()
	var kept []*peer
	for _, p := range w.order {
		if !gone[p] {
			kept = append(kept, p)
		}
	}
	w.order = kept
	w.publishLocked()
}

func (w *Wire) publishLocked() {
	m := make(map[Target]*peer, len(w.order))
	for _, p := range w.order {
		m[p.to] = p
	}
	w.peers.Store(&m)
}

// ServeJoins sets Options.Join, for a server that needs the Wire in order to be created. It must be called before Run.
func (w *Wire) ServeJoins(serve func(nc net.Conn, from Peer) error) { w.opts.Join = serve }
