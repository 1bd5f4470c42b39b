package platform

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// LookUpHostNames implements Env.HostNames with the system's resolver. It returns the host's name with and without its
// domain, and the names that a reverse lookup finds for each address. Java clients make that lookup, and expect its
// result in the certificate. After an error it still returns the names that it has found.
func LookUpHostNames(ctx context.Context, addresses []netip.Addr) (names []string, _ error) {
	var failures []error
	add := func(err error, found ...string) {
		if dnsErr, ok := errors.AsType[*net.DNSError](err); err != nil && (!ok || !dnsErr.IsNotFound) {
			failures = append(failures, err)
		}
		names = append(names, found...)
	}

	// A node on a loopback address is reached as localhost, and must not wait for a name server.
	for _, address := range addresses {
		if !address.IsLoopback() {
			found, err := net.DefaultResolver.LookupAddr(ctx, address.String())
			add(err, found...)
		}
	}
	isReachable := slices.ContainsFunc(addresses, func(a netip.Addr) bool { return !a.IsLoopback() })

	name, err := os.Hostname()
	short, _, _ := strings.Cut(name, ".")
	add(err, name, short)
	if err == nil && isReachable {
		qualified, err := net.DefaultResolver.LookupCNAME(ctx, name)
		add(err, qualified)
	}
	return names, errors.Join(failures...)
}
