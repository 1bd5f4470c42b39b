package security

import (
	"context"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"helenus/internal/pause"
)

const (
	// hostNamesTimeout bounds one lookup of the host's names. Startup waits for it.
	hostNamesTimeout = 2 * time.Second
	// hostNamesRefresh is how often the names are looked up again. The name server may have been down when the node
	// started, and a new host often gets its records only after it has booted.
	hostNamesRefresh = time.Minute
	// hostNamesMax keeps the certificate small if an address has very many names.
	hostNamesMax = 32
)

// dnsName matches the names that all clients can parse. One invalid name would make some reject the whole certificate,
// and a wildcard from a name server would let the node pass for other hosts.
var dnsName = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?(\.[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)*$`)

// certificateHosts are the addresses and names at which clients may reach this node.
type certificateHosts struct {
	configured []string
	addresses  []netip.Addr // the node's own
	found      []string     // by the last lookup
}

// configuredHosts returns the hosts that need no lookup. public is as in LoadCredentials.
func (c *Credentials) configuredHosts(public netip.Addr) certificateHosts {
	own := c.resources.OwnAddresses()
	if public.IsValid() {
		own[public.String()] = public
	}

	h := certificateHosts{configured: []string{"localhost", "127.0.0.1", "::1"}}
	h.addresses = slices.Compact(slices.SortedFunc(maps.Values(own), netip.Addr.Compare))
	for host, at := range own {
		// Drivers connect to the addresses in system.peers, so a name is not enough.
		h.configured = append(h.configured, host, at.String())
	}
	h.configured = append(h.configured, c.resources.Config.CertificateNames...)
	if name := c.resources.Config.EC2ContactName; name != "" {
		h.configured = append(h.configured, name)
	}
	return h
}

func (h *certificateHosts) all() []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(h.configured, h.found))))
}

// update takes the result of a lookup, and reports whether the hosts have changed.
func (h *certificateHosts) update(names []string, lookupErr error) (changed bool) {
	before := h.all()
	// Clients that use a name must still be able to connect while the node's name server is down.
	if lookupErr == nil {
		h.found = nil
	}
	for _, name := range slices.Sorted(slices.Values(names)) {
		name = strings.ToLower(strings.TrimSuffix(name, "."))
		_, notAddress := netip.ParseAddr(name)
		isValid := dnsName.MatchString(name) && notAddress != nil
		if isValid && len(h.found) < hostNamesMax && !slices.Contains(h.found, name) {
			h.found = append(h.found, name)
		}
	}
	return !slices.Equal(before, h.all())
}

// lookUpHostNames adds the host's names to c.hosts, and reports whether that has changed them.
func (c *Credentials) lookUpHostNames(ctx context.Context) (changed bool) {
	if c.resources.HostNames == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, hostNamesTimeout)
	defer cancel()
	names, err := c.resources.HostNames(ctx, c.hosts.addresses)
	if err != nil {
		c.resources.Log.Debug("cannot look up all names of this host", "error", err)
	}

	if !c.hosts.update(names, err) {
		return false
	}
	c.resources.Log.Info("names in the node's certificate", "names", strings.Join(c.hosts.all(), ","))
	return true
}

// FollowHostNames keeps the host's names in a managed certificate current, until ctx is done.
func (c *Credentials) FollowHostNames(ctx context.Context) error {
	if c.Identity == nil || c.resources.HostNames == nil {
		<-ctx.Done()
		return nil
	}
	for pause.For(ctx, hostNamesRefresh) {
		if c.lookUpHostNames(ctx) {
			c.Identity.SetHosts(c.hosts.all())
		}
	}
	return nil
}
