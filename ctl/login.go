package ctl

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/adminclient"
	"helenus/ctl/cli"
	"helenus/ctl/cli/ctlconfig"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/pki"
	"helenus/internal/textfile"
)

func loginCmd(c *cli.Context) *cobra.Command {
	var fingerprint string
	var forget bool
	cmd := &cobra.Command{
		Long: `The command checks the credentials with the node at --host, and stores them under NAME
in ~/.config/helenus/ctl.yaml. The first cluster becomes the default; select others with
--cluster. The password and the CA certificate are kept in files that only you can read.

A login names a cluster, not a node. ctl keeps a list of the members, and uses any that is
up. A command that changes one node goes to the node of -h, or to this machine's node. The
stored password is sent only to members, and not if a flag changes the user or the CA.

Trust the cluster's CA with --certfile or --fingerprint. To get either, run ctl cert ca on
a node.`,
		Args: oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			return login(cmd.Context(), c, args[0], fingerprint, forget)
		},
	}
	cmd.Flags().StringVar(&fingerprint, "fingerprint", "",
		"Trust the CA whose certificate has this SHA-256 fingerprint")
	cmd.Flags().BoolVar(&forget, "no-save-password", false, "Prompt for the password each time instead of storing it")
	return cli.Define("login NAME", "Store a cluster's address and your credentials in ctl.yaml",
		"ctl login prod -h 10.0.0.1 -u ops --certfile ca.pem\nctl login prod -h 10.0.0.1 --usercert ops.pem "+
			"--certfile ca.pem",
		cmd)
}

func logoutCmd(c *cli.Context) *cobra.Command {
	return cli.Define("logout NAME", "Remove a cluster and its stored password from ctl.yaml", "ctl logout prod",
		&cobra.Command{Args: oneName, RunE: func(_ *cobra.Command, args []string) error {
			path, err := ctlconfig.Own(c.Getenv)
			if err == nil {
				err = ctlconfig.Remove(path, args[0])
			}
			if err != nil {
				return cli.Error(err)
			}
			return nil
		}})
}

func whoamiCmd(c *cli.Context) *cobra.Command {
	return cli.Define("whoami", "Print who the node takes you for, and your access level", "ctl whoami",
		cli.Query(c, func(ctx context.Context) (report.Caller, error) {
			return operation.WhoAmI.Ask(ctx, c.AnyNode(), report.Empty{})
		}, func(w io.Writer, who report.Caller) {
			fmt.Fprintf(w, "Name: %s\nIdentified by: %s\nAccess level: %s\n", who.Name, who.Via, who.Level)
		}))
}

func oneName(_ *cobra.Command, args []string) error {
	if len(args) == 0 {
		return cli.Usagef("give a name for the cluster, such as prod")
	}
	if err := ctlconfig.CheckName(args[0]); err != nil {
		return cli.UsageError(err)
	}
	return cli.CheckMaxArgs(args, 1)
}

// login stores nothing unless the node has accepted the credentials.
func login(ctx context.Context, c *cli.Context, name, fingerprint string, forget bool) error {
	a := &c.Access
	path, err := ctlconfig.Own(c.Getenv)
	switch {
	case err != nil:
		return cli.Error(err)
	case a.Username == "" && a.TLS.CertFile == "":
		return cli.Usagef("name a role with --username, or a client certificate with --usercert")
	case a.JMX:
		return cli.Usagef("only Helenus has logins; for Cassandra, define the cluster by hand in ctl.yaml")
	case fingerprint != "" && a.TLS.CAFile != "":
		return cli.Usagef("--fingerprint and --certfile cannot be used together")
	}
	given, err := c.GivenCredentials()
	if err != nil {
		return err
	}

	l := ctlconfig.Login{Address: c.Address(), Username: a.Username, ServerName: a.TLS.ServerName,
		CertFile: absolute(a.TLS.CertFile), KeyFile: absolute(a.TLS.KeyFile)}
	_, near := adminclient.OwnAddress(ctx, c.Host)
	switch {
	case near && fingerprint == "" && c.Access.RefusesTLS():
	case near && fingerprint == "" && !given.TLS.Enabled:
		l.CA = localCA(ctx, c)
		l.TLS = l.CA != nil
	default:
		l.CA, err = findCA(ctx, c, fingerprint)
		if err != nil {
			return err
		}
		l.TLS = true
	}
	a.TLS.Enabled = l.TLS
	a.TLS.CA = l.CA
	if !forget {
		l.Password = given.Password
	}

	who, err := operation.WhoAmI.Ask(ctx, c.Node(), report.Empty{})
	if err != nil {
		return err
	}
	if who.Via == string(operation.ViaOpenPort) {
		return cli.Errorf("%s has no authenticator, so there is nothing to log in to", l.Address)
	}
	id, err := operation.Identity.Ask(ctx, c.Node(), report.Empty{})
	if err != nil {
		return err
	}
	if id.HasLeft {
		return cli.Errorf("%s has left its cluster; name a member with -h", l.Address)
	}
	l.Roster = cli.RosterOf(id, l.Address, ctlconfig.Roster{})

	isDefault, err := ctlconfig.Save(path, name, l)
	if err != nil {
		return cli.Errorf("store the login: %v", err)
	}
	return c.Print(who, func(w io.Writer) {
		fmt.Fprintf(w, "Logged in to %s as %s, with access level %s. Stored as %s in %s.\n", l.Address, who.Name,
			who.Level, name, path)
		if !l.TLS {
			fmt.Fprintln(w, "The login has no CA, so it works only for this node, and only on this machine.")
		}
		if !isDefault {
			fmt.Fprintf(w, "It is not the default cluster; use %s --cluster %s.\n", c.Name, name)
		}
	})
}

func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil && path != "" {
		return abs
	}
	return path
}

// handshakeTimeout bounds the connection that fetches a node's certificates.
const handshakeTimeout = 30 * time.Second

// findCA returns the CA to trust: the file that the user named, or the certificate with the given fingerprint in the
// chain that the node presents. It returns nil if the system's CAs vouch for the node. It never trusts a node on first
// use, because the next step sends it a password.
func findCA(ctx context.Context, c *cli.Context, fingerprint string) ([]byte, error) {
	if file := cmp.Or(c.Access.TLS.CAFile, c.Getenv("SSL_CERTFILE")); file != "" && fingerprint == "" {
		text, err := textfile.Read(file)
		if err != nil {
			return nil, cli.Usagef("--certfile: %v", err)
		}
		return text, nil
	}

	chain, isTrusted, err := presented(ctx, c, adminclient.DialPort)
	if err != nil || (isTrusted && fingerprint == "") {
		return nil, err
	}

	want := strings.ReplaceAll(strings.TrimPrefix(strings.ToLower(fingerprint), "sha256:"), ":", "")
	for _, cert := range chain {
		if fingerprintOf(cert) == want {
			return asPEM(cert), nil
		}
	}

	top := fingerprintOf(chain[len(chain)-1])
	if fingerprint != "" {
		return nil, cli.Errorf("%s presents the fingerprint sha256:%s, not the one that you gave; check the address, "+
			"or use --certfile", c.Address(), top)
	}
	return nil, cli.Errorf(
		"%s presents an unknown CA with the fingerprint sha256:%s; if ctl cert list on a node shows "+
			"the same, pass it with --fingerprint, or use --certfile",
		c.Address(),
		top,
	)
}

// localCA returns the CA that the node on this machine presents, or nil if it has none for this address. Its
// owner is trusted, so the password would otherwise go to that port in plaintext.
func localCA(ctx context.Context, c *cli.Context) []byte {
	chain, _, err := presented(ctx, c, func(ctx context.Context, address string) (net.Conn, error) {
		return adminclient.DialTrusted(ctx, adminclient.DialPort, address)
	})
	if err != nil {
		return nil
	}
	top := chain[len(chain)-1]
	if !top.IsCA || chain[0].VerifyHostname(cmp.Or(c.Access.TLS.ServerName, c.Host)) != nil {
		return nil
	}
	return asPEM(top)
}

// presented returns the certificates of the node at --host, and whether the system's CAs vouch for it.
func presented(
	ctx context.Context, c *cli.Context, dial adminclient.Dialer,
) (chain []*x509.Certificate, isTrusted bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	nc, err := dial(ctx, c.Address())
	if err != nil {
		return nil, false, &operation.Unreachable{Address: c.Address(), Cause: err}
	}
	defer nc.Close()

	conn := tls.Client(nc, &tls.Config{ServerName: cmp.Or(c.Access.TLS.ServerName, c.Host)})
	err = conn.HandshakeContext(ctx)
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return untrusted.UnverifiedCertificates, false, nil
	}
	if err != nil {
		return nil, false, &operation.Unreachable{Address: c.Address(), Cause: err}
	}
	return conn.ConnectionState().PeerCertificates, true, nil
}

func asPEM(cert *x509.Certificate) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})
}

func fingerprintOf(cert *x509.Certificate) string {
	sum := pki.Fingerprint(cert.Raw)
	return hex.EncodeToString(sum[:])
}
