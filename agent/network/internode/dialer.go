package internode

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"sync"
	"time"

	"helenus"
	"helenus/agent/config"
	"helenus/agent/network/wire"
	"helenus/internal/checked"
	"helenus/internal/meta"
)

const (
	// localTimeout bounds the attempt on a local address, before the fallback to the broadcast address.
	localTimeout = time.Second
	// failureTTL is how long a failure is remembered.
	failureTTL = time.Minute
)

// recentFailures is a set of peers whose entries expire after failureTTL.
type recentFailures struct {
	mu    checked.Mutex
	until map[netip.AddrPort]time.Time // by broadcast address, so at most one entry per member
}

func (f *recentFailures) has(broadcast netip.AddrPort) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	until, ok := f.until[broadcast]
	if ok && !time.Now().Before(until) {
		delete(f.until, broadcast)
		return false
	}
	return ok
}

func (f *recentFailures) add(broadcast netip.AddrPort) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.until == nil {
		f.until = make(map[netip.AddrPort]time.Time)
	}
	f.until[broadcast] = time.Now().Add(failureTTL)
}

func (f *recentFailures) remove(broadcast netip.AddrPort) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.until, broadcast)
}

// Dialer opens connections to other nodes. Callers always pass the broadcast address. If the snitch has prefer_local,
// members of the same datacenter are dialed at their listen address first. The fallback is essential: the metadata may
// have a listen address from before a restart, and cannot be updated until the members reach each other.
type Dialer struct {
	gossip Locator // nil during the steps of startup that precede gossip
	opts   Options
	far    recentFailures // peers whose local address is unreachable
	plain  recentFailures // peers without TLS, while TLS is optional
	misled sync.Map       // by broadcast address, the local address at which another node has responded
	strict sync.Map       // the addresses that were passed to RequireTLS
}

// Options configure a Dialer and its Gate.
type Options struct {
	Self        meta.Node // this node's host ID and location
	States      meta.Reader
	Dial        func(ctx context.Context, address string) (net.Conn, error)
	PreferLocal func() bool // the snitch's prefer_local
	Encryption  config.NodeTLS
	TLS         func() *tls.Config // for outbound connections; called only if Encryption requires it
	Keys        Keys               // nil unless certificates are managed
	// GuardsOpenPort is config.Config.GuardsOpenPort.
	GuardsOpenPort bool
}

// NewDialer returns a Dialer.
func NewDialer(opts Options) *Dialer { return &Dialer{opts: opts} }

// RequireTLS makes all further connections to an address use TLS, if this node has a certificate. With
// internode_encryption dc or rack, a peer accepts plaintext only from the address that the metadata has for this node.
// It refuses after this node's address has changed, and behind NAT.
func (d *Dialer) RequireTLS(at helenus.Endpoint) {
	d.strict.Store(at, true)
	d.plain.remove(at)
}

// AvoidLocal is called when the wrong node has responded for a broadcast address. Containers on different machines
// often have the same local address. The member is then dialed at its broadcast address, until that fails or its local
// address changes. A timer would not do, because packets to the wrong node cause no error that could restart it.
func (d *Dialer) AvoidLocal(at helenus.Endpoint) {
	if local := d.local(at); local != at {
		d.misled.Store(at, local)
	}
}

// Packets wraps conn so that its packets take the same routes as connections.
func (d *Dialer) Packets(conn net.PacketConn) net.PacketConn { return &localPackets{conn, d} }

// Dial implements wire.Net and gossip.Net.
func (d *Dialer) Dial(ctx context.Context, address string) (net.Conn, error) {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	return d.dialSecured(ctx, at)
}

// reach opens a plain connection to the node with the given broadcast address.
func (d *Dialer) reach(ctx context.Context, at netip.AddrPort) (net.Conn, error) {
	if local := d.local(at); local != at {
		c, err := d.dialLocal(ctx, local)
		if err == nil || ctx.Err() != nil {
			return c, err
		}
		d.far.add(at)
	}

	c, err := d.opts.Dial(ctx, at.String())
	if err != nil {
		d.misled.Delete(at) // the local address may be the only one that works from here
	}
	return c, err
}

func (d *Dialer) dialLocal(ctx context.Context, local netip.AddrPort) (net.Conn, error) {
	patience := localTimeout
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return d.opts.Dial(ctx, local.String())
}

// local returns the preferred address of the node with the given broadcast address.
func (d *Dialer) local(address netip.AddrPort) netip.AddrPort {
	if !d.opts.PreferLocal() || d.far.has(address) {
		return address
	}
	wrong, _ := d.misled.Load(address)
	for _, m := range d.opts.States.State().Nodes {
		if m.Listen == wrong || m.Listen == d.opts.Self.Listen {
			continue
		}
		// Skip this node's own entry: another machine may have taken over its old address.
		if m.Broadcast == address && m.Datacenter == d.opts.Self.Datacenter && m.HostID != d.opts.Self.HostID &&
			d.isAt(m) {
			return m.Listen
		}
	}
	return address
}

// localPackets sends packets to the addresses that its Dialer prefers.
type localPackets struct {
	net.PacketConn
	dialer *Dialer
}

// WriteTo implements net.PacketConn.
func (p *localPackets) WriteTo(b []byte, to net.Addr) (int, error) {
	if udp, ok := to.(*net.UDPAddr); ok {
		at := udp.AddrPort()
		at = netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
		if local := p.dialer.local(at); local != at {
			to = net.UDPAddrFromAddrPort(local)
		}
	}
	return p.PacketConn.WriteTo(b, to)
}

// Locator returns the address that a node advertises in gossip.
type Locator interface {
	Locate(wire.Target) helenus.Endpoint
}

// UseGossip adds gossip, which dials through d and is therefore created after it. No dial may be in progress.
func (d *Dialer) UseGossip(l Locator) { d.gossip = l }

// isAt reports whether a member still has the address that the metadata gives it.
func (d *Dialer) isAt(m *meta.Node) bool {
	return d.gossip == nil || d.gossip.Locate(wire.Target{ID: m.HostID, Addr: m.Broadcast}) == m.Broadcast
}
