package config

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
)

// Listener is a TCP address that a node binds, with the names of the settings that give it.
type Listener struct {
	HostSetting, Host string
	PortSetting       string
	Port              int // 0 lets the kernel choose
}

const loopbackHost = "127.0.0.1"

// Listeners returns the TCP addresses that a node with this configuration binds.
func (c *Config) Listeners() []Listener {
	all := []Listener{
		{"listen_address", c.ListenAddress, "storage_port", c.StoragePort},
		{"rpc_address", c.RPCAddress, "native_transport_port", c.NativePort},
		{"admin_address", c.AdminAddress, "admin_port", c.AdminPort},
		{"metrics_address", c.MetricsAddress, "metrics_port", c.MetricsPort},
	}
	if c.StartRPC {
		all = append(all, Listener{"rpc_address", c.RPCAddress, "rpc_port", c.RPCPort})
	}
	// Operators can always connect on loopback.
	if ip, err := netip.ParseAddr(c.AdminAddress); err == nil && !ip.IsLoopback() && !ip.IsUnspecified() {
		all = append(all, Listener{"admin_address", loopbackHost, "admin_port", c.AdminPort})
	}
	return slices.DeleteFunc(all, func(l Listener) bool { return l.Host == "" })
}

// String returns the address in the form of net.Listen.
func (l Listener) String() string { return net.JoinHostPort(l.Host, strconv.Itoa(l.Port)) }

// Collides reports whether l and other cannot both be bound. It resolves no host name except localhost.
func (l Listener) Collides(other Listener) bool {
	a, b := canonicalHost(l.Host), canonicalHost(other.Host)
	hostsOverlap := a == b || a == "" || b == ""
	return l.Port != 0 && l.Port == other.Port && hostsOverlap
}

// canonicalHost returns the same text for all spellings of an address, and "" for a wildcard address.
func canonicalHost(host string) string {
	switch ip, err := netip.ParseAddr(host); {
	case host == "localhost":
		return loopbackHost
	case err != nil:
		return host
	case ip.IsUnspecified():
		return ""
	default:
		return ip.Unmap().String()
	}
}

// checkPorts rejects listeners that collide.
func (l *loader) checkPorts() {
	all := l.config.Listeners()
	for i, a := range all {
		if j := slices.IndexFunc(all[:i], a.Collides); j >= 0 {
			b := all[j]
			if l.origins[a.PortSetting].From == "default" {
				a, b = b, a // blame the setting that the operator has written
			}
			l.fail(l.origins[a.PortSetting].From, "%s and %s are both %d; choose different ports", a.PortSetting,
				b.PortSetting, a.Port)
		}
	}
}
