package harness

import (
	"context"
	crand "crypto/rand"
	"crypto/x509"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/cluster/metalog"
	"helenus/agent/platform"
	"helenus/agent/security/ca"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/pki"
	"helenus/internal/test/sim"
	"helenus/internal/vfs"
)

// This file has the helpers for clusters with managed certificates or passwords.

// TrustStore returns the store of a node's managed certificates.
func TrustStore(n *sim.Node) ca.Store { return ca.Store{FS: n.Disk(), DataDir: "/data"} }

// StoredHostID returns the host ID on a node's disk, and creates one if there is none.
func StoredHostID(n *sim.Node) (helenus.HostID, error) {
	return metalog.HostID(n.Disk(), platform.MetadataDir("/data"), crand.Reader)
}

// initAndJoin does what init does on the first node, starts that node, and does what join does on the others.
func (r *Cluster) initAndJoin(isSecured bool) {
	first := r.Nodes[0]
	r.Authority, _ = pki.New("sim", time.Now().AddDate(-1, 0, 0), time.Now().AddDate(9, 0, 0))
	text, _ := r.Authority.PEM() // Found reports an error of either
	host, err := StoredHostID(first)
	if err == nil {
		err = ca.Found(TrustStore(first), host, text, first.Now())
	}
	if err == nil && isSecured {
		r.Restart(first)
		r.RunUntil(time.Minute, func() bool { return first.Up() && first.Agent().Ready() })
		r.readSuperuserPassword()
		r.ClientTrust = x509.NewCertPool()
		r.ClientTrust.AppendCertsFromPEM(text)
	}
	if err == nil {
		err = r.Form(r.Nodes[:1], time.Minute)
	}
	if err != nil {
		r.T.Fatalf("founding the cluster on the first node: %v\n%s", err, sim.Tail(first.Log()))
	}
	token := r.JoinToken(first, len(r.Nodes))
	for _, n := range r.Nodes[1:] {
		r.MustJoin(n, token)
	}
}

// JoinToken creates a token that lets the given number of nodes join within ten minutes.
func (r *Cluster) JoinToken(at *sim.Node, uses int) report.JoinToken {
	return Admin[report.JoinToken](r, at, "/join-tokens", fmt.Sprintf(`{"uses": %d, "ttl_seconds": 600}`, uses))
}

// Join does what helenus-agent join does on a stopped node.
func (r *Cluster) Join(n *sim.Node, t report.JoinToken, replace string) (err error) {
	r.Do("join of "+n.Name(), func(*sim.Actor) error {
		applicant := ca.Applicant{Store: TrustStore(n), Used: metalog.IsUsed(n.Disk(), platform.MetadataDir("/data")),
			Address: netip.AddrPortFrom(n.Host().Addr(), 7000), Replace: replace, Now: n.Now, Dial: n.Dial}
		token, parseErr := ca.ParseToken(t.Token)
		if applicant.Host, err = StoredHostID(n); err == nil {
			_, err = ca.Join(context.Background(), applicant, t.Address, token)
		}
		return parseErr
	})
	return err
}

// MustJoin is like Join for a new node that must be accepted.
func (r *Cluster) MustJoin(n *sim.Node, t report.JoinToken) {
	if err := r.Join(n, t, ""); err != nil {
		r.Errorf("join of %s: %v", n.Name(), err)
	}
}

// BlankNode returns a stopped node with an empty disk and the cluster's settings.
func (r *Cluster) BlankNode() *sim.Node {
	i := len(r.AllNodes())
	o := r.Nodes[0].Options
	o.Name = fmt.Sprint("n", i+1)
	o.Address = sim.NodeAddress(i)
	o.Disk = nil
	n, err := r.NewNode(o)
	if err != nil {
		r.T.Fatal(err)
	}
	return n
}

// SecuredCluster is a cluster of three nodes with passwords, permissions and masks, and the roles ann and bob.
type SecuredCluster struct {
	*Cluster
	Passwords map[string]string // by role
}

// RunSecured is like Run for a SecuredCluster.
func RunSecured(t *testing.T, test func(r *SecuredCluster)) { RunSecuredWith(t, nil, test) }

// RunSecuredWith is like RunSecured, whose storage ports are open, with further settings.
func RunSecuredWith(t *testing.T, settings map[string]string, test func(r *SecuredCluster)) {
	Run(t, 1, sim.Layout{Nodes: 3, Racks: 3, Settings: settings}, func(open *Cluster) {
		r := &SecuredCluster{Cluster: open}
		for _, n := range r.Nodes {
			n.Options.Settings = sim.WithSettings(settings, "authenticator", "PasswordAuthenticator",
				"authorizer", "CassandraAuthorizer", "dynamic_data_masking_enabled", "true",
				"user_defined_functions_enabled", "true")
			r.RestartWithOptions(n)
		}
		r.ReadFirstPassword()
		r.Administer(CreateRole("ann"), CreateRole("bob"))
		test(r)
	})
}

// ReadFirstPassword lets the helpers log in as the superuser, and as ann and bob once CreateRole has created them.
func (r *SecuredCluster) ReadFirstPassword() {
	r.readSuperuserPassword()
	r.Passwords = map[string]string{"ann": "abc", "bob": "abc", "cassandra": r.SuperuserPassword}
}

// readSuperuserPassword reads the password that the first node has generated.
func (r *Cluster) readSuperuserPassword() {
	password, err := vfs.ReadFile(r.Nodes[0].Disk(), "/data/first-superuser-password", 100)
	if err != nil {
		r.T.Fatal(err)
	}
	r.SuperuserPassword = strings.TrimSpace(string(password))
}

// CreateRole returns the statement that creates a role with the password abc.
func CreateRole(name string) string {
	return "CREATE ROLE " + name + " WITH LOGIN = true AND PASSWORD = 'abc'"
}

// RestartWithOptions stops a node and starts it with its current options.
func (r *SecuredCluster) RestartWithOptions(n *sim.Node) {
	r.Do("operator", func(*sim.Actor) (err error) {
		if err = n.Stop(); err == nil {
			err = n.Reconfigure()
		}
		return err
	})
	r.Restart(n)
	r.RunFor(20 * time.Second)
}

// Login connects to a node as a role. Call it from an actor.
func (r *SecuredCluster) Login(role string, n *sim.Node) (*client.Conn, error) {
	return client.Connect(context.Background(), n.Address(),
		client.Config{Dial: n.Dial, Username: role, Password: r.Passwords[role]})
}

// As runs f on a new connection of a role to a node.
func (r *SecuredCluster) As(role string, n *sim.Node, f func(c *client.Conn) error) {
	r.Do(role, func(*sim.Actor) error {
		c, err := r.Login(role, n)
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }() // no request is in flight
		return f(c)
	})
}

// Administer runs statements as the superuser, and lets them reach the other nodes.
func (r *SecuredCluster) Administer(statements ...string) {
	r.As("cassandra", r.Nodes[0], func(c *client.Conn) error {
		for _, text := range statements {
			if _, err := c.Query(context.Background(), text); err != nil {
				return fmt.Errorf("%s: %w", text, err)
			}
		}
		return nil
	})
	r.RunFor(5 * time.Second)
}

// WithPasswords calls f while the first node authenticates clients.
func (r *Cluster) WithPasswords(f func(s *SecuredCluster)) {
	n := r.Nodes[0]
	open := n.Options.Settings
	Configure(n, r.T, "authenticator", "PasswordAuthenticator", "authorizer", "CassandraAuthorizer",
		"dynamic_data_masking_enabled", "true")
	s := &SecuredCluster{Cluster: r}
	s.RestartWithOptions(n)
	f(s)
	n.Options.Settings = open
	s.RestartWithOptions(n)
}
