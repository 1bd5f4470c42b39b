package adminclient

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"helenus/internal/adminapi/adminsocket"
)

const dialTimeout = 5 * time.Second

// OwnAddress returns the IP address of host if it is one of this machine's, such as a loopback address.
func OwnAddress(ctx context.Context, host string) (netip.Addr, bool) {
	found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return netip.Addr{}, false
	}
	for i := range found {
		found[i] = found[i].Unmap()
	}
	slices.SortFunc(found, netip.Addr.Compare) // IPv4 first, because nodes listen on 127.0.0.1 by default
	own, _ := net.InterfaceAddrs()             // if they are unknown, only loopback addresses count
	for _, a := range found {
		if name, _ := os.Hostname(); a.IsLoopback() && host == name {
			return loopback(), true // Debian maps the host name to 127.0.1.1, where no node listens
		}
		if a.IsLoopback() || slices.ContainsFunc(own, func(o net.Addr) bool {
			prefix, err := netip.ParsePrefix(o.String())
			return err == nil && prefix.Addr().Unmap() == a
		}) {
			return a, true
		}
	}
	return netip.Addr{}, false
}

func loopback() netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, 1}) }

// ownPort is OwnAddress for a host and port.
func ownPort(ctx context.Context, address string) (netip.AddrPort, bool) {
	host, text, err := net.SplitHostPort(address)
	port, portErr := strconv.ParseUint(text, 10, 16)
	if err != nil || portErr != nil {
		return netip.AddrPort{}, false
	}
	a, own := OwnAddress(ctx, host)
	return netip.AddrPortFrom(a, uint16(port)), own
}

// DialPort connects to the admin port at address. A node may listen only on loopback, so that is tried next if the
// address is one of this machine's. The node checks by the Host header that the request was meant for it.
func DialPort(ctx context.Context, address string) (net.Conn, error) {
	d := net.Dialer{Timeout: dialTimeout}
	at, own := ownPort(ctx, address)
	if !own {
		return d.DialContext(ctx, "tcp", address)
	}
	nc, err := d.DialContext(ctx, "tcp", at.String())
	if errors.Is(err, syscall.ECONNREFUSED) && !at.Addr().IsLoopback() {
		return d.DialContext(ctx, "tcp", netip.AddrPortFrom(loopback(), at.Port()).String())
	}
	return nc, err
}

// DialSocketOrPort connects to the Unix socket of the node at address if that node runs on this machine and has one,
// and otherwise to its admin port.
func DialSocketOrPort(ctx context.Context, address string) (net.Conn, error) {
	if at, own := ownPort(ctx, address); own {
		if !at.Addr().IsLoopback() {
			at = netip.AddrPortFrom(loopback(), at.Port())
		}
		if nc, err := adminsocket.Dial(ctx, at); err == nil {
			return nc, nil
		}
	}
	return DialPort(ctx, address)
}
