package internode

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"helenus"
	"helenus/agent/cluster/metalog"
	"helenus/agent/config"
)

// Resolver looks up the addresses of a host name. nil uses the system resolver.
type Resolver func(ctx context.Context, host string) ([]netip.Addr, error)

// Resolve returns the address of a host, which may be an IP literal. It prefers IPv4, as Cassandra does for localhost.
func (re Resolver) Resolve(ctx context.Context, host string) (netip.Addr, error) {
	if at, err := netip.ParseAddr(host); err == nil {
		return at, nil
	}
	if re == nil {
		re = func(ctx context.Context, host string) ([]netip.Addr, error) {
			return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		}
	}
	all, err := re(ctx, host)
	if err != nil {
		return netip.Addr{}, err
	}
	for _, at := range all {
		if at = at.Unmap(); at.Is4() {
			return at, nil
		}
	}
	if len(all) == 0 {
		return netip.Addr{}, fmt.Errorf("%s has no address", host)
	}
	return all[0], nil
}

// Replaced returns the member that replace_address_first_boot names. An error is returned in Problem, because it
// matters only if this node is new.
func (re Resolver) Replaced(cfg *config.Config) (r metalog.Replacement) {
	text := cfg.ReplaceAddress
	if text == "" {
		return r
	}
	if !cfg.AutoBootstrap {
		r.Problem = errors.New("cannot be combined with auto_bootstrap: false, because a node without " +
			"data would serve the ranges of the replaced one")
		return r
	}
	r.NodeName, r.Problem = re.NodeName(context.Background(), text)
	return r
}

// NodeName is like helenus.ParseNodeName, but also resolves a host name.
func (re Resolver) NodeName(ctx context.Context, text string) (helenus.NodeName, error) {
	if name := helenus.ParseNodeName(text); name != (helenus.NodeName{}) {
		return name, nil
	}
	names, err := parseSeeds([]string{text}, 0)
	if err != nil {
		return helenus.NodeName{}, err
	}
	at, err := re.Resolve(ctx, names[0].host)
	return helenus.NodeName{Address: netip.AddrPortFrom(at, names[0].port)}, err
}
