package agent

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"helenus/internal/cql/client"
	"helenus/internal/vfs/vfstest"
)

// selfSigned returns a client certificate with the given identity, and the same as PEM for a truststore.
func selfSigned(t *testing.T, identity string) (tls.Certificate, string) {
	t.Helper()
	uri, err := url.Parse(identity)
	if err != nil {
		t.Fatal(err)
	}
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: identity}, URIs: []*url.URL{uri},
		NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private},
		string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

const mutualAuthenticator = "authenticator={class_name: " +
	"org.apache.cassandra.auth.MutualTlsWithPasswordFallbackAuthenticator, " +
	"parameters: {validator_class_name: org.apache.cassandra.auth.SpiffeCertificateValidator}}"

func mutualEncryption(t *testing.T, trusted string) string {
	return fmt.Sprintf("client_encryption_options={enabled: true, optional: true, require_client_auth: true, "+
		"ssl_context_factory: {class_name: PEMBasedSslContextFactory, parameters: {private_key: %q, "+
		"trusted_certificates: %q}}}", keystore(t), trusted)
}

// TestMutualTLS logs in with a certificate on a node that also accepts passwords.
func TestMutualTLS(t *testing.T) {
	const identity = "spiffe://shop/orders"
	orders, trusted := selfSigned(t, identity)
	forged, _ := selfSigned(t, identity)
	n := start(t, vfstest.NewMem(), mutualEncryption(t, trusted), mutualAuthenticator, "authorizer=CassandraAuthorizer")
	connect := func(cert tls.Certificate) (*client.Conn, error) {
		dialer := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{cert}}}
		return client.Connect(t.Context(), n.Address(), client.Config{DriverName: "mutual",
			Dial: func(ctx context.Context, addr string) (net.Conn, error) {
				return dialer.DialContext(ctx, "tcp", addr)
			}})
	}
	if _, err := connect(orders); err == nil || !strings.Contains(err.Error(), identity+"' not authorized") {
		t.Fatalf("before ADD IDENTITY: %v", err)
	}
	n.cql("CREATE ROLE app WITH LOGIN = true", "ADD IDENTITY '"+identity+"' TO ROLE app")
	if _, err := connect(forged); err == nil {
		t.Fatal("logged in with a certificate that is not trusted")
	}
	c, err := connect(orders)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Query(t.Context(), "SELECT * FROM system_auth.roles"); err == nil ||
		!strings.Contains(err.Error(), "User app has no SELECT permission") {
		t.Errorf("got %v", err)
	}
	n.cql("DROP IDENTITY '" + identity + "'")
	<-c.Dead()
}

// TestIdentities covers who may add and drop identities, and the limit on password changes.
func TestIdentities(t *testing.T) {
	disk := vfstest.NewMem()
	n := start(t, disk, "authenticator=PasswordAuthenticator", "authorizer=CassandraAuthorizer",
		"role_password_update_min_interval=1h")
	u := &users{addr: n.Address(), password: firstPassword(t, disk), conns: map[string]*client.Conn{}}
	datadriven.RunTest(t, "testdata/identities.txt", u.command)
}

// A role that takes away its own LOGIN still gets the response.
func TestRevokingOwnLogin(t *testing.T) {
	n := start(t, vfstest.NewMem(), "authenticator=PasswordAuthenticator")
	n.cql("ALTER ROLE cassandra WITH LOGIN = false")
	<-n.Dead()
}
