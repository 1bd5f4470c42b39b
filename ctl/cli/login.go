package cli

import (
	"bytes"
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"

	"helenus/ctl/adminclient"
	"helenus/ctl/cli/ctlconfig"
	"helenus/internal/adminapi/report"
	"helenus/internal/textfile"
)

// login is a stored login while a command uses it. Its password leaves this file only through Context.credentials, and
// only for an address that the login covers.
type login struct {
	stored ctlconfig.Login // as it was read
	entry  string          // the address that the user has logged in to

	mu     sync.Mutex
	roster ctlconfig.Roster
}

func newLogin(stored ctlconfig.Login, entry string) *login {
	l := &login{stored: stored, entry: entry, roster: stored.Roster}
	if len(l.roster.Members) == 0 {
		l.roster.Members = []ctlconfig.Member{{Admin: entry}}
	}
	return l
}

func (l *login) currentRoster() ctlconfig.Roster {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.roster
}

// An addressKind returns the addresses of a member for one purpose, as host:port.
type addressKind func(ctlconfig.Member) []string

func cqlAddresses(m ctlconfig.Member) []string { return []string{m.CQL} }

// adminAddresses has two addresses if the user has logged in through another one than the members use.
func adminAddresses(m ctlconfig.Member) []string {
	_, port, _ := net.SplitHostPort(m.Admin)
	if m.Address == "" {
		return []string{m.Admin}
	}
	return []string{m.Admin, net.JoinHostPort(m.Address, port)}
}

// memberAddresses also has the host that drivers know, by which --host may name a member too.
func memberAddresses(m ctlconfig.Member) []string {
	host, _, _ := net.SplitHostPort(m.CQL)
	_, port, _ := net.SplitHostPort(m.Admin)
	return append(adminAddresses(m), net.JoinHostPort(host, port))
}

// find returns the member at a host:port. A host name counts if it resolves to the address of a member.
func (l *login) find(ctx context.Context, address string, kind addressKind) (ctlconfig.Member, bool) {
	members := l.currentRoster().Members
	search := func(matches func(known string) bool) int {
		return slices.IndexFunc(members, func(m ctlconfig.Member) bool { return slices.ContainsFunc(kind(m), matches) })
	}
	if i := search(func(known string) bool { return known == address }); i >= 0 {
		return members[i], true
	}

	host, port, _ := net.SplitHostPort(address)
	for _, ip := range resolve(ctx, host) {
		resolved := net.JoinHostPort(ip.String(), port)
		if i := search(func(known string) bool { return known == resolved }); i >= 0 {
			return members[i], true
		}
	}
	if _, isOwn := adminclient.OwnAddress(ctx, host); !isOwn {
		return ctlconfig.Member{}, false
	}
	if i := search(func(known string) bool { return isSameNode(ctx, address, known) }); i >= 0 {
		return members[i], true
	}
	return ctlconfig.Member{}, false
}

// isLocalOnly reports whether the login has credentials, but no TLS that could verify a node.
func (l *login) isLocalOnly() bool { return l.stored.HasCredentials() && !l.stored.TLS }

// relayName returns the name by which a relay finds a member. That is its address if it can be, because a replacement
// may have taken that over since the last refresh.
func (l *login) relayName(m ctlconfig.Member) string {
	isShared := slices.ContainsFunc(l.currentRoster().Members, func(other ctlconfig.Member) bool {
		return other.Address == m.Address && other.Admin != m.Admin
	})
	if isShared {
		return m.HostID
	}
	return m.Address
}

// covers reports whether the login may be used for a connection to a host:port.
func (l *login) covers(ctx context.Context, address string, kind addressKind) bool {
	m, isMember := l.find(ctx, address, kind)
	if !isMember || !l.isLocalOnly() {
		return isMember
	}
	// Without TLS, only the address itself says who listens, so an address that is merely equivalent does not count.
	host, port, _ := net.SplitHostPort(address)
	own, isOwn := adminclient.OwnAddress(ctx, host)
	isExact := slices.Contains(kind(m), address) || slices.Contains(kind(m), net.JoinHostPort(own.String(), port))
	return m.Admin == l.entry && isOwn && isExact
}

// RosterOf returns the members that a node at the admin address host:port has reported. They keep their admin addresses
// from known. A new member is assumed to have the same admin port as that node, unless it shares its address.
func RosterOf(id report.Identity, address string, known ctlconfig.Roster) ctlconfig.Roster {
	_, port, _ := net.SplitHostPort(address)
	roster := ctlconfig.Roster{ClusterID: id.ClusterID, ShowsClusterID: known.ShowsClusterID || id.ShowsClusterID}
	for _, contact := range id.Members {
		ip, err := netip.ParseAddr(contact.Address)
		if err != nil {
			continue
		}
		m := ctlconfig.Member{HostID: contact.HostID, Address: ip.String()}
		if native, err := netip.ParseAddrPort(contact.CQLAddress); err == nil {
			m.CQL = native.String()
		}

		isSame := func(k ctlconfig.Member) bool { return k.HostID == m.HostID && k.Address == m.Address }
		switch i := slices.IndexFunc(known.Members, isSame); {
		case i >= 0:
			m.Admin = known.Members[i].Admin
			m.Name = known.Members[i].Name
		case contact.HostID == id.Self.HostID:
			m.Admin = address
		case !id.SharesAddress(contact):
			m.Admin = net.JoinHostPort(m.Address, port)
		}
		roster.Members = append(roster.Members, m)
	}
	return roster
}

// Credentials say who the user is on one connection, and how to trust the node.
type Credentials struct {
	TLS                TLSOptions
	Username, Password string

	isStored bool // Password comes from a stored login
}

// WithTLS returns the credentials for a connection that trusts the node as o says. A stored password is sent only under
// the trust of its own login, so the result has neither that password nor its user.
func (cr Credentials) WithTLS(o TLSOptions) Credentials {
	if cr.isStored {
		return Credentials{TLS: o}
	}
	cr.TLS = o
	return cr
}

// WithUser returns the credentials of another user, with the same trust.
func (cr Credentials) WithUser(username, password string) Credentials {
	cr.TLS.OnlyTo = ""
	return Credentials{TLS: cr.TLS, Username: username, Password: password}
}

// credentials returns the credentials of the global flags. If isCovered is set, the stored login fills in what they
// leave open. The caller must have checked that the login covers the address.
func (c *Context) credentials(isCovered bool) (Credentials, error) {
	cr := Credentials{TLS: c.tlsOptions(), Username: c.Access.Username}
	if isCovered {
		cr = c.withLogin(cr)
	}
	if cr.isStored {
		return cr, nil
	}

	var err error
	cr.Password, err = c.password(cr.Username)
	return cr, err
}

// withLogin completes the credentials of the flags with the stored login.
func (c *Context) withLogin(cr Credentials) Credentials {
	stored := &c.route.login.stored
	if cr.TLS.CertFile+cr.TLS.KeyFile == "" {
		cr.Username = cmp.Or(cr.Username, stored.Username)
	}
	if stored.TLS && !c.Access.RefusesTLS() {
		cr.TLS.Enabled = true
		cr.TLS.ServerName = cmp.Or(cr.TLS.ServerName, stored.ServerName)
		if cr.TLS.CertFile+cr.TLS.KeyFile == "" {
			cr.TLS.CertFile, cr.TLS.KeyFile = stored.CertFile, stored.KeyFile
		}
		if cr.TLS.CAFile == "" || c.keepsTrust() {
			cr.TLS.CA = stored.CA
			cr.TLS.IgnoreVariables = true
		}
	}

	switch {
	case stored.Password == "":
	case c.usesWholeLogin():
		cr.Password = stored.Password
		cr.isStored = true
	case !c.Access.hasPassword():
		c.connections.note("the stored password of " + c.route.cluster.Name + " was not used, because a flag or " +
			"variable changes the user or the trust")
	}
	return cr
}

// keepsTrust reports whether the flags leave it to the stored login how a node is verified.
func (c *Context) keepsTrust() bool {
	a, stored := &c.Access, &c.route.login.stored
	switch {
	case a.JMX:
		return false
	case stored.TLS && a.RefusesTLS():
		return false
	case a.TLS.ServerName != "" && a.TLS.ServerName != stored.ServerName:
		return false
	case a.TLS.CAFile == "":
		return true
	}
	named, err := textfile.Read(a.TLS.CAFile)
	return err == nil && len(named) > 0 && bytes.Equal(named, stored.CA)
}

// usesWholeLogin reports whether the flags change neither the user, nor the password, nor the trust of the login.
func (c *Context) usesWholeLogin() bool {
	a, stored := &c.Access, &c.route.login.stored
	hasOwnCertificate := a.TLS.CertFile+a.TLS.KeyFile != ""
	keepsUser := a.Username == stored.Username || (a.Username == "" && !hasOwnCertificate)
	return keepsUser && !a.hasPassword() && c.keepsTrust()
}

// hasLogin reports whether the command has a stored login.
func (c *Context) hasLogin() bool { return c.route != nil && c.route.login != nil }

// noteNonMember explains, if the command fails, why it has not logged in at an address.
func (c *Context) noteNonMember(address string) {
	l, name := c.route.login, c.route.cluster.Name
	switch {
	case l.isLocalOnly():
		c.connections.note("the login " + name + " was not used for " + address + ", because it has no TLS and works " +
			"only for its own node; pass --username and --password-file")
	case l.stored.HasCredentials():
		c.connections.note("the login " + name + " was not used, because " + address + " is not a known member of " +
			"that cluster")
	}
}
