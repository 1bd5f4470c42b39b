package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"strconv"

	"helenus"
	"helenus/agent/config"
	"helenus/internal/adminapi/adminsocket"
)

// realNet is the host's network.
type realNet struct{}

// RealNet returns the host's network.
func RealNet() Net { return realNet{} }

// Listen implements Net.
func (realNet) Listen(ctx context.Context, address string) (net.Listener, error) {
	var lc net.ListenConfig
	return lc.Listen(ctx, "tcp", address)
}

// ListenPacket implements Net.
func (realNet) ListenPacket(ctx context.Context, address string) (net.PacketConn, error) {
	var lc net.ListenConfig
	return lc.ListenPacket(ctx, "udp", address)
}

// Dial implements Net.
func (realNet) Dial(ctx context.Context, address string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", address)
}

// DialFrom implements Net. It does not bind to a loopback address, because the kernel treats those differently, and
// internode.Gate allows for that.
func (realNet) DialFrom(ctx context.Context, source netip.Addr, address string) (net.Conn, error) {
	var d net.Dialer
	if to, err := netip.ParseAddrPort(address); err == nil && !source.IsLoopback() && source.Is4() == to.Addr().Is4() {
		d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(source, 0))
	}
	return d.DialContext(ctx, "tcp", address)
}

// dialPeer connects to another node. On a host with several addresses, the kernel might choose a source address that
// the peer does not know as this node's, so the connection is bound to listen_address.
func (a *Agent) dialPeer(ctx context.Context, address string) (net.Conn, error) {
	return a.env.Net.DialFrom(ctx, a.node.Listen.Addr(), address)
}

// listeners are the sockets of a node.
type listeners struct {
	peers, operators net.Listener
	loopback         net.Listener   // for operators, too; nil if admin_address covers loopback
	socket           net.Listener   // for operators, too; may be nil
	metrics          net.Listener   // nil unless metrics_address is set
	packets          net.PacketConn // for memberlist; nil if Env.Members replaces it
}

func (d *listeners) close() {
	for _, ln := range []net.Listener{d.peers, d.operators, d.loopback, d.socket, d.metrics} {
		if ln != nil {
			_ = ln.Close() // never served
		}
	}
}

// open binds all ports before anything else starts, because a node that cannot serve must not become a member. It
// releases the client port again: load balancers take a node that accepts connections for ready, so they must be
// refused until the node serves.
func (a *Agent) open(ctx context.Context) (d listeners, err error) {
	var clients net.Listener
	defer func() {
		if clients != nil {
			_ = clients.Close() // never served
		}
		if err != nil {
			d.close()
		}
		if errors.Is(err, fs.ErrPermission) { // unlike a port that is in use, this does not pass
			err = helenus.Misconfigured(err)
		}
	}()
	for _, l := range []struct {
		to       *net.Listener
		who      string
		host     string
		port     int
		settings string
	}{
		{&d.peers, "other nodes", a.cfg.ListenAddress, a.cfg.StoragePort, "listen_address, storage_port"},
		{&d.operators, "operators", a.cfg.AdminAddress, a.cfg.AdminPort, "admin_address, admin_port"},
		{&clients, "clients", a.cfg.RPCAddress, a.cfg.NativePort, "rpc_address, native_transport_port"},
		{&d.metrics, "metrics", a.cfg.MetricsAddress, a.cfg.MetricsPort, "metrics_address, metrics_port"},
	} {
		if l.host == "" {
			continue
		}
		if *l.to, err = a.env.Net.Listen(ctx, net.JoinHostPort(l.host, strconv.Itoa(l.port))); err != nil {
			return d, fmt.Errorf("agent: listen for %s (%s): %w", l.who, l.settings, err)
		}
	}
	if err := a.openLocal(ctx, &d); err != nil {
		return d, err
	}
	if a.env.Members != nil {
		return d, nil
	}
	storage := net.JoinHostPort(a.cfg.ListenAddress, strconv.Itoa(a.cfg.StoragePort))
	if d.packets, err = a.env.Net.ListenPacket(ctx, storage); err != nil {
		return d, fmt.Errorf("agent: listen for other nodes on UDP (listen_address, storage_port): %w", err)
	}
	d.packets = a.dialer.Packets(d.packets)
	return d, nil
}

// openLocal adds the listeners through which operators reach the node from its own machine. By default the Unix socket
// is named after the admin port on loopback. This process has already bound that port, so no other node can be using
// the same socket name.
func (a *Agent) openLocal(ctx context.Context, d *listeners) (err error) {
	port, _ := netip.ParseAddrPort(d.operators.Addr().String())
	if bound := port.Addr(); bound.IsValid() && !bound.IsLoopback() {
		port = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port.Port())
		if !bound.IsUnspecified() {
			if d.loopback, err = a.env.Net.Listen(ctx, port.String()); err != nil {
				return fmt.Errorf("agent: listen for operators on loopback (admin_port must differ between the nodes "+
					"of one machine): %w", err)
			}
		}
	}
	path := a.cfg.AdminSocket
	if a.env.ListenSocket == nil || path == config.AdminSocketNone {
		return nil
	}
	if path == config.AdminSocketAuto {
		path = adminsocket.Default(port)
	}
	if d.socket, err = a.env.ListenSocket(path); err != nil {
		return fmt.Errorf("agent: listen for operators (admin_socket): %w", err)
	}
	a.env.Log.Info("listening for local operators", "socket", path)
	return nil
}

// ownAddresses returns the IP addresses that the configuration gives this node, by the name or address that it uses.
func (a *Agent) ownAddresses() map[string]netip.Addr {
	out := map[string]netip.Addr{}
	for _, host := range []string{a.cfg.ListenAddress, a.cfg.BroadcastAddress, a.cfg.RPCAddress,
		a.cfg.BroadcastRPCAddress, a.cfg.AdminAddress} {
		if host == "" {
			continue
		}
		// 0.0.0.0 is left out, because some browsers let any web page reach this machine by it.
		if addr, err := a.env.Resolve.Resolve(context.Background(), host); err == nil && !addr.IsUnspecified() {
			out[host] = addr
		}
	}
	return out
}
