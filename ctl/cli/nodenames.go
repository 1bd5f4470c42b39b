package cli

import (
	"context"
	"net"
	"net/netip"
	"slices"

	"helenus"
	"helenus/ctl/cli/ctlconfig"
)

// ResolveNodeNames replaces the host names, and the names of a lab's nodes, with what helenus.ParseNodeName accepts. It
// keeps a name that does not resolve, which the node then reports as unknown.
func (c *Context) ResolveNodeNames(ctx context.Context, names []string) {
	for i, name := range names {
		names[i] = c.ResolveNodeName(ctx, name)
	}
}

// ResolveNodeName is ResolveNodeNames for one name. It prefers an IPv4 address.
func (c *Context) ResolveNodeName(ctx context.Context, name string) string {
	if name == "" || helenus.ParseNodeName(name) != (helenus.NodeName{}) {
		return name
	}
	if c.hasLogin() {
		if m, ok := c.route.labNode(c.route.login.currentRoster(), name); ok {
			return m.HostID
		}
	}

	host, port, err := net.SplitHostPort(name)
	if err != nil {
		host = name
	}
	all := resolve(ctx, host)
	if len(all) == 0 {
		return name
	}
	address := all[max(0, slices.IndexFunc(all, netip.Addr.Is4))].String()
	if port == "" {
		return address
	}
	return net.JoinHostPort(address, port)
}

// labNode returns the node of a lab with a name such as node2. The lab must have been selected, because a real host can
// have that name too.
func (r *route) labNode(roster ctlconfig.Roster, name string) (ctlconfig.Member, bool) {
	i := slices.IndexFunc(roster.Members, func(m ctlconfig.Member) bool { return m.Name != "" && m.Name == name })
	if i < 0 || !r.isSelected {
		return ctlconfig.Member{}, false
	}
	return roster.Members[i], true
}
