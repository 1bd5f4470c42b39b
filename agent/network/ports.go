package network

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

// Ports are the sockets of a node, except for the client port.
type Ports struct {
	Peers, Operators net.Listener
	Loopback         net.Listener   // for operators, too; nil if admin_address covers loopback
	Socket           net.Listener   // for operators, too; may be nil
	Metrics          net.Listener   // nil unless metrics_address is set
	Packets          net.PacketConn // for memberlist; nil if it is not used
}

func (p *Ports) close() {
	for _, ln := range []net.Listener{p.Peers, p.Operators, p.Loopback, p.Socket, p.Metrics} {
		if ln != nil {
			_ = ln.Close() // never served
		}
	}
}

// Listen binds all ports before anything else starts, because a node that cannot serve must not become a member. It
// releases the client port again: load balancers consider a node ready once it accepts connections, so connections must
// be refused until the node serves. If memberlist is set, Listen also binds a UDP port.
func (n *Network) Listen(ctx context.Context, memberlist bool) (d Ports, err error) {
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

	cfg := &n.resources.Config
	for _, l := range []struct {
		to       *net.Listener
		who      string
		host     string
		port     int
		settings string
	}{
		{&d.Peers, "other nodes", cfg.ListenAddress, cfg.StoragePort, "listen_address, storage_port"},
		{&d.Operators, "operators", cfg.AdminAddress, cfg.AdminPort, "admin_address, admin_port"},
		{&clients, "clients", cfg.RPCAddress, cfg.NativePort, "rpc_address, native_transport_port"},
		{&d.Metrics, "metrics", cfg.MetricsAddress, cfg.MetricsPort, "metrics_address, metrics_port"},
	} {
		if l.host == "" {
			continue
		}
		*l.to, err = n.resources.Net.Listen(ctx, net.JoinHostPort(l.host, strconv.Itoa(l.port)))
		if err != nil {
			return d, fmt.Errorf("agent: listen for %s (%s): %w", l.who, l.settings, err)
		}
	}

	if c := &n.resources.Config; c.StartRPC {
		thrift, err := n.resources.Net.Listen(ctx, net.JoinHostPort(c.RPCAddress, strconv.Itoa(c.RPCPort)))
		if err != nil {
			return d, fmt.Errorf("agent: listen for Thrift clients (rpc_address, rpc_port): %w", err)
		}
		_ = thrift.Close() // like the CQL port, it is only checked here
	}

	if err := n.openLocal(ctx, &d); err != nil {
		return d, err
	}

	if !memberlist {
		return d, nil
	}
	storage := net.JoinHostPort(n.resources.Config.ListenAddress, strconv.Itoa(n.resources.Config.StoragePort))
	d.Packets, err = n.resources.Net.ListenPacket(ctx, storage)
	if err != nil {
		return d, fmt.Errorf("agent: listen for other nodes on UDP (listen_address, storage_port): %w", err)
	}
	d.Packets = n.Dialer.Packets(d.Packets)
	return d, nil
}

// openLocal adds the listeners through which operators reach the node from its own machine. By default the Unix socket
// is named after the admin port on loopback. This process has already bound that port, so no other node can be using
// the same socket name.
func (n *Network) openLocal(ctx context.Context, d *Ports) (err error) {
	port, _ := netip.ParseAddrPort(d.Operators.Addr().String())
	if bound := port.Addr(); bound.IsValid() && !bound.IsLoopback() {
		port = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port.Port())
		if !bound.IsUnspecified() {
			d.Loopback, err = n.resources.Net.Listen(ctx, port.String())
			if err != nil {
				return fmt.Errorf("agent: listen for operators on loopback (admin_port must differ between the nodes "+
					"of one machine): %w", err)
			}
		}
	}
	path := n.resources.Config.AdminSocket
	if n.resources.ListenSocket == nil || path == config.AdminSocketNone {
		return nil
	}
	if path == config.AdminSocketAuto {
		path = adminsocket.Default(port)
	}
	d.Socket, err = n.resources.ListenSocket(path)
	if err != nil {
		return fmt.Errorf("agent: listen for operators (admin_socket): %w", err)
	}
	n.resources.Log.Info("listening for local operators", "socket", path)
	return nil
}
