//go:build linux

package e2e

import (
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"helenus/internal/cql/client"
	"helenus/internal/pki"
	"helenus/internal/test/testagent"
)

var (
	tlsFlag   = flag.Bool("tls", false, "TestBenchPeer: encrypt client and internode connections on both sides")
	auditFlag = flag.Bool("audit", false, "TestBenchPeer: write every statement to the audit log on both sides")

	passwordsFlag = flag.Bool("passwords", false, "TestBenchPeer: log in as an ordinary role on both sides")
)

// benchRole is the name and the password of the role for -passwords.
const benchRole = "bench"

// benchSecurity produces the settings that the flags ask for. Helenus and Cassandra get the same YAML.
type benchSecurity struct {
	t         *testing.T
	authority *pki.Authority
}

// newBenchSecurity returns the settings of one cluster.
func newBenchSecurity(t *testing.T) benchSecurity {
	t.Helper()
	authority, err := pki.New("bench", time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	return benchSecurity{t, authority}
}

// yaml returns the settings of the node with the given address and directory, and writes its certificates.
func (s benchSecurity) yaml(host, dir string) (text string) {
	s.t.Helper()
	if *passwordsFlag {
		text += "authenticator: PasswordAuthenticator\nauthorizer: CassandraAuthorizer\n"
	}
	if *auditFlag {
		// Cassandra enforces max_log_size only when a roll cycle ends, so the cycle is short.
		text += fmt.Sprintf("audit_logging_options:\n  enabled: true\n  logger: [{class_name: BinAuditLogger}]\n"+
			"  audit_logs_dir: %s/audit\n  block: true\n  roll_cycle: MINUTELY\n  max_log_size: %d\n"+
			"  max_queue_weight: %d\n", dir, 1<<30, 256<<20)
	}
	if !*tlsFlag {
		return text
	}
	key, err := s.authority.Issue(host, host)
	if err != nil {
		s.t.Fatal(err)
	}
	for name, pem := range map[string][]byte{"node.pem": key, "trusted.pem": s.authority.Trusted()} {
		if err := os.WriteFile(filepath.Join(dir, name), pem, 0o600); err != nil {
			s.t.Fatal(err)
		}
	}
	both := fmt.Sprintf("  optional: false\n  keystore: %[1]s/node.pem\n  truststore: %[1]s/trusted.pem\n"+
		"  accepted_protocols: [TLSv1.3]\n"+
		"  ssl_context_factory: {class_name: org.apache.cassandra.security.PEMBasedSslContextFactory}\n", dir)
	return text + "client_encryption_options:\n  enabled: true\n" + both +
		"server_encryption_options:\n  internode_encryption: all\n  require_client_auth: true\n" + both
}

// agentYAML is yaml for a Helenus node. It also makes the test's own connections to that node use TLS.
func (s benchSecurity) agentYAML(p *process) string {
	if *tlsFlag {
		p.dial = func(ctx context.Context, _, address string) (net.Conn, error) { return benchDial(ctx, address) }
	}
	if !*passwordsFlag {
		return s.yaml(p.host, p.dir)
	}
	socket := p.dir + "/admin.sock" // which needs no password
	p.dialAdmin = func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", socket) }
	return s.yaml(p.host, p.dir) + "admin_socket: " + socket + "\n"
}

// benchDial connects to a server's client port. It does not verify the certificate, which costs the server nothing.
func benchDial(ctx context.Context, address string) (net.Conn, error) {
	if !*tlsFlag {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	return (&tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}}).DialContext(ctx, "tcp", address)
}

// noteCipher reports the cipher suite that a running server chooses, since the comparison is fair only if they agree.
func (s *server) noteCipher() {
	s.t.Helper()
	if !*tlsFlag {
		return
	}
	c, err := benchDial(s.t.Context(), s.addresses()[0])
	if err != nil {
		s.t.Fatalf("%s: %v", s.name, err)
	}
	defer c.Close()
	s.note("clients use %s", tls.CipherSuiteName(c.(*tls.Conn).ConnectionState().CipherSuite))
}

// noteAuditLog reports the size of a server's audit log, as evidence that it was written.
func (s *server) noteAuditLog() {
	if *auditFlag {
		s.note("%d MiB of audit log files at the end", s.dirSize("audit")>>20)
	}
}

// createRole creates a role whose password is its name, if -passwords is set. A superuser would skip the checks of
// permissions.
func (s *server) createRole(name string) {
	if !*passwordsFlag {
		return
	}
	testagent.Eventually(s.t, "the role", func() string {
		login := client.Config{Dial: benchDial, Username: "cassandra", Password: "cassandra"}
		for _, n := range s.nodes {
			if password, err := os.ReadFile(n.dir + "/data/first-superuser-password"); err == nil {
				login.Password = strings.TrimSpace(string(password))
			}
		}
		c, err := client.Connect(s.t.Context(), s.nodes[0].address, login)
		if err != nil {
			return err.Error()
		}
		defer c.Close()
		for _, text := range []string{"CREATE ROLE IF NOT EXISTS %[1]s WITH LOGIN = true AND PASSWORD = '%[1]s'",
			"GRANT ALL ON ALL KEYSPACES TO %s"} {
			if _, err := c.Query(s.t.Context(), fmt.Sprintf(text, name)); err != nil {
				return err.Error()
			}
		}
		return ""
	})
}
