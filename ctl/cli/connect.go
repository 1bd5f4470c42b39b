package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/spf13/pflag"
	"golang.org/x/term"

	"helenus/ctl/adminclient"
	"helenus/ctl/cassandra/jmxadmin"
	"helenus/internal/adminapi/operation"
	"helenus/internal/escape"
	"helenus/internal/textfile"
)

// Access holds the global flags that say who the user is and how to trust the node. They apply alike to the admin API
// and to CQL.
type Access struct {
	Username     string // --username
	PasswordFile string // --password-file
	TLS          TLSOptions
	Socket       string // --socket
	JMX          bool   // --jmx

	password string
	ssl      *pflag.Flag
	once     sync.Once // reads the password
	read     string    // the password from the file or the prompt
	err      error     // of reading it
}

func (a *Access) addFlags(flags *pflag.FlagSet) {
	flags.StringVarP(&a.Username, "username", "u", "", "Role to log in as")
	flags.StringVar(&a.password, "password", "", "Password of the role (-pw; prompted for if omitted)")
	flags.StringVar(&a.PasswordFile, "password-file", "", "Read the password from this file (-pwf)")
	flags.BoolVar(&a.TLS.Enabled, "ssl", false, "Connect with TLS (implied by --certfile and --usercert)")
	flags.StringVar(&a.TLS.CAFile, "certfile", "",
		"PEM file of CA certificates to trust (default: $SSL_CERTFILE, or the system's)")
	flags.StringVar(&a.TLS.ServerName, "server-name", "",
		"Name or address to expect in the node's certificate (default: --host)")
	flags.StringVar(&a.TLS.CertFile, "usercert", "", "PEM file with a client certificate")
	flags.StringVar(&a.TLS.KeyFile, "userkey", "", "PEM file with its private key, if that is not in --usercert")
	flags.StringVar(&a.Socket, "socket", "", "Unix socket of the node, if its admin_socket is not the default")
	flags.BoolVar(&a.JMX, "jmx", false,
		"The node is Apache Cassandra: skip detection, and log in as nodetool does, even without TLS")
	a.ssl = flags.Lookup("ssl")
}

// RefusesTLS reports whether the command line has --ssl=false.
func (a *Access) RefusesTLS() bool { return !a.TLS.Enabled && a.ssl != nil && a.ssl.Changed }

// hasPassword reports whether a flag, a variable or ctl.yaml gives a password.
func (a *Access) hasPassword() bool { return a.password+a.PasswordFile != "" }

// tlsOptions returns the TLS flags. Naming a file turns TLS on, unless the command line has --ssl=false.
func (c *Context) tlsOptions() TLSOptions {
	if c.Access.RefusesTLS() {
		return TLSOptions{}
	}
	o := c.Access.TLS
	o.Enabled = o.Enabled || o.CAFile+o.CertFile+o.KeyFile != ""
	return o
}

// password returns the password of a user: from --password, from --password-file, or from a prompt if ctl runs in a
// terminal. It is empty if there is none of these. It never returns the password of a stored login.
func (c *Context) password(username string) (string, error) {
	a := &c.Access
	if a.password != "" || (username == "" && a.PasswordFile == "") {
		return a.password, nil
	}
	a.once.Do(func() {
		switch {
		case a.PasswordFile != "":
			var err error
			a.read, err = c.ReadPassword(a.PasswordFile, username)
			if err != nil {
				a.err = Usagef("--password-file: %v", err)
			}
		case isTerminal(c.In) && isTerminal(escape.Raw(c.Err)):
			a.read, a.err = c.prompt("Password of " + username + ": ")
		}
	})
	return a.read, a.err
}

// GivenCredentials returns the credentials of the global flags, ignoring any stored login.
func (c *Context) GivenCredentials() (Credentials, error) { return c.credentials(false) }

// ReadPassword returns a user's password from a file in the format of --password-file.
func (c *Context) ReadPassword(file, username string) (string, error) {
	text, err := c.ReadInput(file)
	return passwordIn(string(text), username), err
}

// passwordIn returns the password in a file that has either just that, or nodetool's lines of a name and a password.
func passwordIn(text, name string) string {
	for _, line := range textfile.Lines(text) {
		if words := strings.Fields(line); len(words) == 2 && words[0] == name {
			return words[1]
		}
	}
	return strings.TrimRight(text, "\r\n")
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Keys puts the terminal into raw mode, and returns its input, in which Ctrl-C is the byte 3. The caller must call
// restore. ok is false if the input is not a terminal.
func (c *Context) Keys() (keys io.Reader, restore func(), ok bool) {
	if !isTerminal(c.In) {
		return nil, nil, false
	}
	fd := int(c.In.(*os.File).Fd())
	before, err := term.MakeRaw(fd)
	if err != nil {
		return nil, nil, false
	}
	return c.In, func() { _ = term.Restore(fd, before) }, true // which fails only if the terminal is gone
}

// prompt reads a line from the terminal without echoing it. The terminal is in raw mode meanwhile, so that Ctrl-C ends
// the prompt instead of only cancelling a context.
func (c *Context) prompt(text string) (string, error) {
	in := c.In.(*os.File)
	before, err := term.MakeRaw(int(in.Fd()))
	if err != nil {
		return "", Errorf("read the password: %v", err)
	}
	line, err := term.NewTerminal(&pipes{Reader: in, Writer: escape.Raw(c.Err)}, "").ReadPassword(escape.Line(text))
	if err = errors.Join(err, term.Restore(int(in.Fd()), before)); err != nil {
		return "", Errorf("read the password: %v", err)
	}
	return line, nil
}

// Node returns a client for what the global flags and ctl.yaml select. It does not connect yet. With a cluster of
// ctl.yaml and without --host, each request goes where its operation belongs; see route.
func (c *Context) Node() operation.Node { return c.node(byOperation) }

// AnyNode is Node for a command about the whole cluster: without --host, any member may answer its reading requests.
func (c *Context) AnyNode() operation.Node { return c.node(onlyChanges) }

// Target is Node for a command that prepares to change one node. All its requests go where that change would go, or
// fail as it would.
func (c *Context) Target() operation.Node { return c.node(everything) }

// CheckTarget returns the error with which ctl would refuse a change of one node. A command calls it before it prints
// that it has requested that change.
func (c *Context) CheckTarget(ctx context.Context) error {
	if c.route == nil || c.route.named != nil {
		return nil
	}
	_, err := c.route.impliedTarget(ctx, true)
	return err
}

func (c *Context) node(s scope) operation.Node {
	var n operation.Node
	switch {
	case c.gateway != nil:
		n = Member(c.gateway, c.member)
	case c.route != nil:
		n = c.forOutput(routedNode{route: c.route, scope: s})
	default:
		n = c.NodeAt(c.Address())
	}
	return announcingNode{c, n, s}
}

// UsesCluster reports whether the command is for a cluster of ctl.yaml.
func (c *Context) UsesCluster() bool { return c.route != nil }

// ReachesDirectly reports whether Client can connect to the member at host:port without an ssh host, and log in there.
func (c *Context) ReachesDirectly(address string) bool {
	return c.ssh == "" && (!c.hasLogin() || c.isCovered(address))
}

// Address returns --host and --port as one address.
func (c *Context) Address() string { return net.JoinHostPort(c.Host, strconv.Itoa(c.Port)) }

// NodeAt returns a client for the admin API of Helenus, or the JMX server of Cassandra, at host:port. It has the
// credentials of the global flags, and is valid until the command ends.
func (c *Context) NodeAt(address string) operation.Node { return c.forOutput(c.exactNodeAt(address)) }

func (c *Context) forOutput(n operation.Node) operation.Node {
	if c.Output == "json" || c.Output == "yaml" {
		return n
	}
	return textNode{n}
}

// socketNode returns a client that acts as the operating system user on the node of this machine at host:port.
func (c *Context) socketNode(address string) operation.Node {
	if c.Dial != nil {
		return c.Dial(address)
	}
	return adminclient.New(address).With(adminclient.Options{Dial: adminclient.DialSocketOrPort})
}

func (c *Context) exactNodeAt(address string) operation.Node {
	s := c.connections
	if s == nil { // in a Context that Build has not made
		return c.Dial(address)
	}
	s.mu.Lock()
	n := s.nodes[address]
	s.mu.Unlock()
	if n != nil {
		return n
	}
	n, err := c.newNode(address)
	if err != nil {
		return unusable{err}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nodes[address] = n
	return n
}

func (c *Context) newNode(address string) (operation.Node, error) {
	if c.Dial != nil {
		return c.Dial(address), nil
	}
	if c.Access.JMX {
		return c.cassandraAt(address)
	}
	client, err := c.Client(address)
	if c.isCovered(address) {
		return client, err // only Helenus has logins
	}
	return &detector{helenus: client,
		cassandra: sync.OnceValues(func() (*jmxadmin.Node, error) { return c.cassandraAt(address) })}, err
}

// Client returns the HTTP client for a Helenus node, for those who need more of it than its operations.
//
// A user who has named a role or a client certificate acts as that role, over TCP. Anyone else acts as their operating
// system user, over the Unix socket if the node has one on this machine or on the ssh host.
func (c *Context) Client(address string) (*adminclient.Client, error) {
	cr, err := c.credentials(c.isCovered(address))
	if err != nil {
		return nil, err
	}

	a := &c.Access
	named := cr.Username != "" || cr.TLS.CertFile+cr.TLS.KeyFile != ""
	plainTunnel := c.ssh != "" && !cr.TLS.Enabled
	local := isOwn(address) || a.Socket != "" || plainTunnel
	switch {
	case named && a.Socket != "":
		return nil, Usagef("--socket logs in as your operating system user; omit --username and --usercert")
	case cr.Username == "" && a.hasPassword():
		return nil, Usagef("a password needs a role; add --username")
	case !named && local:
		return c.localClient(address), nil
	}
	return c.clientWith(address, cr)
}

// isCovered reports whether a stored login applies to the admin API at host:port.
func (c *Context) isCovered(address string) bool {
	return c.hasLogin() && c.route.login.covers(context.Background(), address, adminAddresses)
}

// isOwn reports whether a host:port is on this machine.
func isOwn(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	_, own := adminclient.OwnAddress(context.Background(), host)
	return own
}

// clientWith returns a client for an admin port.
func (c *Context) clientWith(address string, cr Credentials) (*adminclient.Client, error) {
	options := adminclient.Options{Username: cr.Username, Password: cr.Password, Dial: adminclient.DialPort}
	if c.ssh != "" {
		options.Dial = sshForward(c.ssh)
	}
	if cr.Password != "" && c.isCovered(address) {
		roster := c.route.login.currentRoster()
		options.Cluster = adminclient.Cluster{ID: roster.ClusterID, MustShowID: roster.ShowsClusterID}
	}

	// A password never crosses the network in plaintext.
	cr.TLS.Enabled = cr.TLS.Enabled || (cr.Username != "" && !isOwn(address))
	cr.TLS.VerifyName = true
	var err error
	options.TLS, err = cr.TLS.Config(c.Getenv)
	if err != nil {
		return nil, err
	}
	if err := cr.checkPassword(); err != nil {
		return nil, err
	}
	return adminclient.New(address).With(options), nil
}

// checkPassword fails if there is a user without a password.
func (cr Credentials) checkPassword() error {
	if cr.Username != "" && cr.Password == "" {
		return Usagef("no password for %s; use --password-file or --password", cr.Username)
	}
	return nil
}

// localClient returns a client that acts as the operating system user.
func (c *Context) localClient(address string) *adminclient.Client {
	dial := socketDialer(c.Access.Socket)
	if c.ssh != "" {
		dial = sshSocket(c.ssh, c.Access.Socket)
	}
	return adminclient.New(address).With(adminclient.Options{Dial: dial, PrefersSocket: true})
}

// socketDialer returns a dialer for the socket at path or, if that is empty, for the node's default socket.
func socketDialer(path string) adminclient.Dialer {
	if path == "" {
		return adminclient.DialSocketOrPort
	}
	return func(ctx context.Context, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}
}

// CQLDialer returns a function that opens CQL connections for some credentials, or nil if they are plain TCP to any
// address.
func (c *Context) CQLDialer(cr Credentials) (func(ctx context.Context, address string) (net.Conn, error), error) {
	o := cr.TLS
	config, err := o.Config(c.Getenv)
	if err != nil || (config == nil && o.OnlyTo+cr.Username == "") {
		return nil, err
	}
	return func(ctx context.Context, address string) (net.Conn, error) {
		if o.OnlyTo != "" && address != o.OnlyTo {
			return nil, fmt.Errorf("the stored login has no TLS, so it works only for %s; pass --username and "+
				"--password-file", o.OnlyTo)
		}
		if config != nil {
			return (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address)
		}
		return adminclient.DialTrusted(ctx, dialTCP, address)
	}, nil
}

func dialTCP(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// unusable stands in for a node if the flags do not allow a connection. Every operation on it fails.
type unusable struct{ err error }

// Do implements operation.Node.
func (u unusable) Do(context.Context, *operation.Spec, any) (any, error) { return nil, u.err }

// withRemedy adds advice to the errors that come from a wrong choice of --host or the flags in Access.
func withRemedy(err error) error {
	var unknown x509.UnknownAuthorityError
	var name x509.HostnameError
	var dial *net.OpError
	var alert *net.OpError // crypto/tls has no exported type for the alerts of a peer
	switch {
	case errors.As(err, &dial) && errors.Is(dial, syscall.ECONNREFUSED) && isRemote(dial.Addr):
		return fmt.Errorf("%w; the node is down, or accepts only local operators because it has no admin_address. "+
			"In that case run ctl on its host, or on any node with --all. Cassandra's JMX is also local by default",
			err)
	case errors.As(err, &unknown):
		return fmt.Errorf("%w; name the cluster's CA with --certfile, or run ctl login", err)
	case errors.As(err, &name):
		return fmt.Errorf("%w; use one of the node's own addresses, or name one with --server-name", err)
	case errors.As(err, &alert) && alert.Op == "remote error" && strings.Contains(alert.Error(), "certificate"):
		return fmt.Errorf("%w; the node needs a valid client certificate in --usercert, and ctl cert list shows "+
			"those that have neither expired nor been revoked", err)
	case errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf("%w; the node has no TLS certificate (client_encryption_options), so run ctl on its "+
			"machine or over ssh, without --ssl", err)
	}
	return err
}

func isRemote(a net.Addr) bool {
	tcp, ok := a.(*net.TCPAddr)
	return ok && !tcp.IP.IsLoopback()
}
