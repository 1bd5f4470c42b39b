package network

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"

	"helenus"
	"helenus/agent/cluster/gossip"
	"helenus/agent/cluster/metalog"
	"helenus/agent/cluster/snitch"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/network/internode"
	"helenus/agent/network/wire"
	"helenus/agent/platform"
	"helenus/agent/replica"
	"helenus/agent/security"
	"helenus/agent/security/audit"
	"helenus/internal/meta"
)

// Options are the dependencies of a Network.
type Options struct {
	Self        meta.Node // with its host ID
	Log         *metalog.Log
	Snitch      *snitch.Snitch
	Credentials *security.Credentials
	Audit       *audit.Log
}

// Network connects a node to its peers, and binds its ports.
type Network struct {
	Dialer *internode.Dialer

	resources *platform.Resources
	opts      Options
}

// New returns a Network. It opens no connection.
func New(r *platform.Resources, opts Options) *Network {
	n := &Network{resources: r, opts: opts}
	var keys internode.Keys
	if opts.Credentials.Identity != nil {
		keys = opts.Credentials.Identity
	}
	n.Dialer = internode.NewDialer(internode.Options{
		Self:        opts.Self,
		States:      opts.Log,
		Dial:        n.dialPeer,
		PreferLocal: opts.Snitch.PreferLocal,
		Encryption:  r.Config.NodeTLS,
		TLS:         opts.Credentials.TLS.Outbound.Config,
		Keys:        keys,

		GuardsOpenPort: r.Config.GuardsOpenPort(),
	})
	return n
}

// dialPeer connects to another node. On a host with several addresses, the kernel might choose a source address that
// the peer does not know as this node's, so the connection is bound to listen_address.
func (n *Network) dialPeer(ctx context.Context, address string) (net.Conn, error) {
	return n.resources.Net.DialFrom(ctx, n.opts.Self.Listen.Addr(), address)
}

// WireOptions returns the options of a wire, except those that need gossip or the clock.
func (n *Network) WireOptions(check wire.LineageCheck) wire.Options {
	identity := func() wire.Identity {
		id := n.opts.Log.Identity()
		id.Key = gossip.KeyID(n.opts.Credentials.GossipKeyFile())
		return id
	}

	// A request is charged twice while it is received. With a smaller budget, a node could accept a cell that it cannot
	// deliver to any other replica, not even by repair.
	messageBytes := max(n.resources.Config.InFlightBytesMax, 2*n.resources.Config.MutationBytesMax)
	return wire.Options{
		Self:             wire.Target{ID: n.opts.Self.HostID, Addr: n.opts.Self.Broadcast},
		Identity:         identity,
		Net:              n.Dialer,
		Rand:             n.resources.Rand,
		Log:              n.resources.Loggers.For(liveconfig.LogRing),
		Panics:           n.resources.Panics,
		Budget:           n.resources.Budget.Child("messages", messageBytes),
		ResponseBytesMax: replica.ReplyBytesMax(n.resources.RowBytesMax()),
		ConnectTimeout:   n.resources.Config.InternodeConnectTimeout,
		Uncompressed:     n.uncompressed,
		Streamed:         n.streamed,
		StreamBudget:     n.resources.Budget.Child("compression of messages", n.resources.Config.MemoryLimitBytes/16),
		TLS:              n.opts.Credentials.TLS.Inbound.ForServer(),
		Gate:             n.Dialer.Gate(),
		Refusals:         n,
		LineageCheck:     check,
		SmallConnections: liveconfig.PeerConnections(n.resources.Cores),
		IdleMax:          liveconfig.IdleMax(n.resources.OpenFilesMax, n.resources.Config.MemoryLimitBytes),
	}
}

// uncompressed reports whether internode_compression excludes the messages to and from a peer.
func (n *Network) uncompressed(peer helenus.HostID) bool {
	if n.resources.Config.InternodeCompression != config.CompressDCs {
		return n.resources.Config.InternodeCompression == config.CompressNone
	}
	member := n.opts.Log.State().Node(peer) // nil while one of the two nodes is joining
	return member != nil && member.Datacenter == n.opts.Self.Datacenter
}

// streamed reports whether internode_compression asks for a zstd stream with a peer.
func (n *Network) streamed(peer helenus.HostID) bool {
	member := n.opts.Log.State().Node(peer)
	self := &n.opts.Self
	return n.resources.Config.InternodeCompression == config.CompressZstd && member != nil &&
		(member.Datacenter != self.Datacenter || member.Rack != self.Rack)
}

// PeerRefused records a refusal on the storage port.
func (n *Network) PeerRefused(from netip.AddrPort, reason string) {
	n.opts.Audit.Record(audit.Record{Type: audit.PeerRefused, Interface: audit.Internode, Source: from, Error: reason})
}

// Removed stops this node after a member has told it that its key is revoked. Such a node gets no more metadata, so it
// would otherwise keep serving clients from an outdated ring. A decommissioned node need not be stopped here, because
// it already knows that it has left.
func (n *Network) Removed() {
	if s := n.opts.Log.State(); len(s.Nodes) == 0 || s.Node(n.opts.Log.Self()) != nil {
		n.resources.RequestExit(metalog.ErrRemoved)
	}
}

// PlaintextDenied makes later connections to an address use TLS.
func (n *Network) PlaintextDenied(at helenus.Endpoint) { n.Dialer.RequireTLS(at) }

// WrongNode makes later connections to a member use its broadcast address.
func (n *Network) WrongNode(at helenus.Endpoint) { n.Dialer.AvoidLocal(at) }

// OtherCluster lets the metadata log find out whether this node has lost its data; see metalog.Log.Claimed.
func (n *Network) OtherCluster(peer wire.ForeignPeer) { n.opts.Log.Claimed(peer) }

// WithOutboundWire runs use with a wire that accepts no connections, for the steps of startup that need other members.
// It can call the verbs of the metadata log, and the given ones.
func (n *Network) WithOutboundWire(
	ctx context.Context, check wire.LineageCheck, use func(*wire.Wire) error, verbs ...wire.Verb,
) error {
	opts := n.WireOptions(check)
	opts.Verbs = append(n.opts.Log.Verbs(), verbs...)
	w, err := wire.New(opts)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx, newIdleListener()) }()
	<-w.Started()
	err = use(w)
	cancel()
	return errors.Join(err, <-ended)
}

// idleListener never accepts a connection. It lets a wire run for outbound calls only.
type idleListener struct {
	once   sync.Once
	closed chan struct{}
}

func newIdleListener() *idleListener {
	return &idleListener{closed: make(chan struct{})}
}

// Accept implements net.Listener.
func (l *idleListener) Accept() (net.Conn, error) {
	<-l.closed
	return nil, net.ErrClosed
}

// Close implements net.Listener.
func (l *idleListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (l *idleListener) Addr() net.Addr { return net.TCPAddrFromAddrPort(netip.AddrPort{}) }
