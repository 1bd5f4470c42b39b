package cli

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"helenus/ctl/adminclient"
	"helenus/ctl/cli/ctlconfig"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// selectCluster returns the route to the cluster with the given name, or to the default one. It returns nil if there is
// none, or if the command is for a node on this machine that the cluster's entry does not cover. given has the flags
// that the command line or a variable sets.
func (c *Context) selectCluster(
	ctx context.Context, f *ctlconfig.File, name string, given map[string]bool,
) (*route, error) {
	chosen, err := f.Cluster(name)
	if err != nil {
		return nil, Usagef("%v", err)
	}
	if chosen == nil {
		return nil, nil
	}
	r := newRoute(c, chosen, name != "")
	entryHost, entryPort, _ := net.SplitHostPort(r.entry) // newRoute has joined them
	if _, err := strconv.ParseUint(entryPort, 10, 16); err != nil {
		return nil, Usagef("invalid address for cluster %s: %v", chosen.Name, err)
	}

	stored, loginErr := f.Login(chosen) // the error matters only if the login is needed
	if stored != nil {
		if m, ok := r.labNode(stored.Roster, c.Host); ok {
			c.setAddress(m.Admin)
			given["port"] = true
		}
	}

	hostAddress, _ := adminclient.OwnAddress(ctx, c.Host)
	isImplied := c.AsNodetool() || given["port"] || given["socket"]
	isHostChosen := given["host"] || isImplied
	isThisMachine := hostAddress.IsLoopback() && isHostChosen && chosen.SSH == ""
	_, isEntryNear := adminclient.OwnAddress(ctx, entryHost)
	if isThisMachine && !isEntryNear && !(r.isSelected && chosen.IsStored()) {
		return nil, nil
	}

	if loginErr != nil {
		return nil, Error(loginErr)
	}
	if stored != nil {
		r.login = newLogin(*stored, r.entry)
	}

	// A nodetool script means the usual port, also while a lab on other ports is the default cluster.
	port := entryPort
	isLocalNodetool := isThisMachine && c.AsNodetool() && !r.isSelected
	if given["port"] || isLocalNodetool {
		port = strconv.Itoa(c.Port)
	}
	switch {
	case isThisMachine:
		if !r.aimAtThisMachine(ctx, net.JoinHostPort(hostAddress.String(), port), given["host"]) {
			return nil, nil
		}
	case chosen.SSH != "" && given["host"]:
		r.named = &target{name: c.Host} // which may mean something else here than at the other end
	case chosen.SSH != "" && c.AsNodetool():
		r.named = &target{address: r.entry}
	case given["host"]:
		r.named = &target{name: memberName(ctx, c.Host), address: net.JoinHostPort(c.Host, port)}
	}
	return r, nil
}

// aimAtThisMachine makes the node at a loopback address the target, and reports whether the cluster's entry applies to
// it. Scripts on a node say -h localhost, or nothing at all to nodetool, and must not end up at a different node
// because someone has run ctl login or ctl up there.
func (r *route) aimAtThisMachine(ctx context.Context, address string, hasHost bool) bool {
	if r.login == nil {
		host, port, _ := net.SplitHostPort(address)
		_, entryPort, _ := net.SplitHostPort(r.entry)
		if isSameNode(ctx, address, r.entry) {
			r.named = &target{address: r.entry}
			return true
		}
		r.named = &target{name: host} // one of several nodes that share the loopback interface
		return hasHost && port == entryPort
	}

	m, isMember := r.login.find(ctx, address, adminAddresses)
	if isMember && !r.isSelected && !r.login.stored.HasCredentials() {
		// A lab adds only its port. If it is gone, another cluster's node at that address must still be reached.
		r.cli.setAddress(address)
		return false
	}
	r.named = &target{address: m.Admin, isLocal: true}
	return isMember && r.cli.Access.Socket == "" && r.login.covers(ctx, m.Admin, adminAddresses)
}

// checkLocalNode is for a command that goes to this machine's node without an entry of ctl.yaml. If the operator has
// selected a cluster, it fails if that node belongs to another, and warns if it cannot tell. A nodetool script always
// means this machine's node.
func (c *Context) checkLocalNode(ctx context.Context, f *ctlconfig.File) error {
	if c.selected == "" || c.AsNodetool() || c.gateway != nil {
		return nil
	}
	cluster, err := f.Cluster(c.selected)
	if err != nil {
		return UsageError(err)
	}
	stored, err := f.Login(cluster)
	if err != nil {
		return Error(err)
	}

	var local report.Identity
	if stored != nil && stored.Roster.ClusterID != "" {
		local, _ = operation.Identity.Ask(ctx, c.Node(), report.Empty{}) // the command reports what is wrong
	}
	if local.ClusterID == "" {
		fmt.Fprintf(c.Err, "Warning: this command goes to this machine's node at %s, which may not belong to "+
			"cluster %s.\n", c.Address(), cluster.Name)
		return nil
	}
	if local.ClusterID != stored.Roster.ClusterID {
		return Errorf("this machine's node at %s is not a member of cluster %s; name a member with -h, or omit "+
			"--cluster and %s", c.Address(), cluster.Name, clusterVariable)
	}
	return nil
}

// useCluster directs requests through r, unless --host is not a member of a stored default cluster. The command then
// goes to that host as if there were no such cluster.
func (c *Context) useCluster(ctx context.Context, r *route) error {
	if c.gateway != nil {
		return nil
	}
	c.route = r
	c.ssh = r.cluster.SSH
	c.setAddress(r.entry)
	if !r.isDirect() || r.named == nil || r.named.isLocal {
		return nil
	}

	named := *r.named
	m, isMember, err := r.findMember(ctx, named.address, named.name, memberAddresses)
	switch {
	case isMember:
		if !r.login.covers(ctx, named.address, adminAddresses) {
			r.named.address = m.Admin
		}
		if named.name != m.HostID {
			r.named.name = cmp.Or(r.login.relayName(m), named.name)
		}
		c.setAddress(cmp.Or(r.named.address, r.entry))
		return nil
	case r.isSelected && err != nil:
		return err
	case r.isSelected:
		return Errorf("%s is not a member of cluster %s; ctl status lists the members", named.address, r.cluster.Name)
	}

	c.noteNonMember(named.address)
	c.route = nil
	c.setAddress(named.address)
	return nil
}

// setAddress sets Host and Port to the parts of a valid host:port.
func (c *Context) setAddress(address string) {
	host, port, _ := net.SplitHostPort(address)
	c.Host = host
	c.Port, _ = strconv.Atoi(port)
}

// entryPoint returns the address in a cluster's entry as host:port.
func entryPoint(cluster *ctlconfig.Cluster) string {
	if host, port, err := net.SplitHostPort(cluster.Address); err == nil {
		return net.JoinHostPort(host, port)
	}
	return net.JoinHostPort(cmp.Or(cluster.Address, defaultHost), strconv.Itoa(defaultPort))
}

// memberName translates --host for a relaying node, which knows its peers only by IP address and host ID.
func memberName(ctx context.Context, host string) string {
	if found := resolve(ctx, host); len(found) > 0 {
		return slices.MinFunc(found, netip.Addr.Compare).String()
	}
	return host // a host ID, or a mistake that the node will report
}

// resolve returns the IP addresses of a host, if it has any.
func resolve(ctx context.Context, host string) []netip.Addr {
	found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	for i := range found {
		found[i] = found[i].Unmap()
	}
	return found
}

// isSameNode reports whether the host:port that a user has given means the node that is known by another.
func isSameNode(ctx context.Context, given, known string) bool {
	givenHost, givenPort, _ := net.SplitHostPort(given)
	knownHost, knownPort, _ := net.SplitHostPort(known)
	if givenPort != knownPort {
		return false
	}
	if givenHost == knownHost {
		return true
	}

	// The node of a machine also listens on 127.0.0.1, unless several nodes share the loopback interface.
	givenOwn, isGivenOwn := adminclient.OwnAddress(ctx, givenHost)
	knownOwn, isKnownOwn := adminclient.OwnAddress(ctx, knownHost)
	if isGivenOwn && isKnownOwn {
		return givenOwn == knownOwn || (givenOwn.String() == defaultHost && !knownOwn.IsLoopback())
	}
	return false
}
