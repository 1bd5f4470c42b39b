package cli

import (
	"context"
	"io"
	"os"
	"strings"

	"helenus/ctl/adminclient"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// CQLAccess says how to open a CQL connection.
type CQLAccess struct {
	Address            string // empty unless FindCQL has set it
	TLS                TLSOptions
	Username, Password string
}

// GivenCQL returns the access that the global flags and ctl.yaml specify.
func (c *Context) GivenCQL() (CQLAccess, error) {
	password, err := c.Password()
	return CQLAccess{TLS: c.TLSOptions(), Username: c.Access.Username, Password: password}, err
}

// FindCQL is GivenCQL, completed by the node at --host with its address, its need for TLS and its CA. On the machine of
// a new cluster's first node, a user who can read the initial superuser's password also logs in with that.
func (c *Context) FindCQL(ctx context.Context) (CQLAccess, error) {
	access, err := c.GivenCQL()
	if err != nil {
		return access, err
	}
	n, ready, err := c.askReady(ctx)
	if err != nil {
		return access, err
	}
	access.Address = ready.CQLAddress
	if ready.CQLRequiresTLS && (c.Access.ssl == nil || !c.Access.ssl.Changed) {
		access.TLS.Enabled = true
	}
	if access.TLS.Enabled && access.TLS.CAFile+c.Getenv("SSL_CERTFILE") == "" {
		// Without the cluster's CA, the system's CAs apply, and a failed handshake names the remedy.
		certificates, err := operation.Verified(operation.Certificates).Ask(ctx, n, report.Empty{})
		if err == nil && certificates.Trusted != "" {
			access.TLS.CA = []byte(certificates.Trusted)
		}
	}
	hasLogin := access.Username+access.TLS.CertFile+access.TLS.KeyFile != ""
	if hasLogin || !c.NodeIsLocal(ctx) {
		return access, nil
	}
	// Any local user could have responded on the plaintext port, and have named an address that collects passwords.
	if ready, err = operation.Verified(operation.Ready).Ask(ctx, n, report.Empty{}); err == nil {
		if password := firstPassword(ready.FirstPasswordDir); password != "" {
			access.Address = ready.CQLAddress
			access.Username, access.Password = report.InitialSuperuser, password
		}
	}
	return access, nil
}

// firstPassword returns the initial superuser's password from a node's directory, or "" if it cannot be read.
func firstPassword(dir string) string {
	const passwordBytesMax = 1 << 10
	// The node controls dir and its links, and must not be able to read other files with the rights of sudo.
	file, err := os.OpenInRoot(dir, report.FirstPasswordFile)
	if err != nil {
		return ""
	}
	defer file.Close()
	text, _ := io.ReadAll(io.LimitReader(file, passwordBytesMax)) // a partial password fails the login
	return strings.TrimSpace(string(text))
}

// CQLAddress returns the address at which the node at --host serves clients.
func (c *Context) CQLAddress(ctx context.Context) (string, error) {
	_, ready, err := c.askReady(ctx)
	return ready.CQLAddress, err
}

// askReady asks the node at --host whether it serves, and returns the client that was used. On the node's own machine
// it asks without credentials first, because those that were given for CQL need not suit the admin port.
func (c *Context) askReady(ctx context.Context) (operation.Node, report.Ready, error) {
	if c.isOwnHost(ctx) {
		var n operation.Node = c.localClient(c.Address())
		if c.member != "" {
			n = Member(n, c.member)
		}
		ready, err := operation.Ready.Ask(ctx, n, report.Empty{})
		if report.KindOf(err) != report.Unauthenticated {
			return n, ready, err
		}
	}
	n := c.Node()
	ready, err := operation.Ready.Ask(ctx, n, report.Empty{})
	return n, ready, err
}

// isOwnHost reports whether --host is an address of this machine.
func (c *Context) isOwnHost(ctx context.Context) bool {
	_, own := adminclient.OwnAddress(ctx, c.Host)
	return own && c.Dial == nil
}

// NodeIsLocal reports whether the selected node is on this machine.
func (c *Context) NodeIsLocal(ctx context.Context) bool {
	return c.isOwnHost(ctx) && c.ssh == "" && c.member == ""
}
