package agent

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus/agent/config"
	"helenus/agent/platform"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/pki"
	"helenus/internal/vfs/vfstest"
)

// keystore returns a PEM file with a key, its certificate and the CA's certificate.
func keystore(t *testing.T) string {
	t.Helper()
	authority, err := pki.New("test", time.Now(), time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	store, err := authority.Issue("node", "node")
	if err != nil {
		t.Fatal(err)
	}
	return string(store) + string(authority.Trusted())
}

// A client with a certificate can connect, and is listed as using TLS.
func TestClientTLS(t *testing.T) {
	store := keystore(t)
	r := start(t, vfstest.NewMem(),
		fmt.Sprintf("client_encryption_options={enabled: true, optional: true, require_client_auth: true, "+
			"ssl_context_factory: {class_name: PEMBasedSslContextFactory, parameters: {private_key: %q, "+
			"trusted_certificates: %q}}}", store, store))
	pair, err := tls.X509KeyPair([]byte(store), []byte(store))
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM([]byte(store))
	connect := func(certificates ...tls.Certificate) (*client.Conn, error) {
		return client.Connect(t.Context(), r.Address(),
			client.Config{DriverName: "secured", Dial: func(ctx context.Context, addr string) (net.Conn, error) {
				return (&tls.Dialer{Config: &tls.Config{ServerName: "node", RootCAs: pool,
					Certificates: certificates}}).DialContext(ctx, "tcp", addr)
			}})
	}
	c, err := connect(pair)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	r.wants("SELECT ssl_enabled, ssl_protocol FROM system_views.clients WHERE driver_name = 'secured' ALLOW FILTERING",
		"true 'TLSv1.3'\n")
	r.wants("SELECT ssl_enabled, ssl_protocol FROM system_views.clients WHERE driver_name = 'ours' ALLOW FILTERING",
		"false null\n")
	for _, one := range get[report.Clients](r, "/clients").Clients {
		if secured := one.DriverName == "secured"; one.SSL != secured || (one.Protocol == "TLSv1.3") != secured ||
			(one.Cipher != "") != secured {
			t.Errorf(`client = %+v, want SSL, TLSv1.3 and a cipher if and only if its driver is "secured"`, one)
		}
	}
	if stranger, err := connect(); err == nil {
		stranger.Close()
		t.Error("a client without a certificate was let in")
	}
}

// javaStore is a key store as Java's keytool wrote it, or PEM of OpenSSL.
func javaStore(t *testing.T, name string) string {
	store, err := os.ReadFile("../internal/pki/testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(store)
}

// Invalid TLS files are reported before startup, with a remedy.
func TestTLSFiles(t *testing.T) {
	good := keystore(t)
	files := map[string]string{"good.pem": good, "java.jks": "\xfe\xed\xfe\xed",
		"locked.pem":      javaStore(t, "key-aes.pem"),
		"certificate.pem": good[strings.Index(good, "-----BEGIN CERT"):]}
	for _, name := range []string{"key.jks", "trust.p12"} {
		files[name] = javaStore(t, name)
	}
	files["words.txt"], files["secret"] = "hello", "cassandra\n"
	env := platform.Env{
		FS:  vfstest.NewMem(),
		Log: slog.New(slog.DiscardHandler),
		Net: platform.RealNet(),
		ReadFile: func(name string) ([]byte, error) {
			if text, ok := files[name]; ok {
				return []byte(text), nil
			}
			return nil, fs.ErrNotExist
		},
	}
	load := func(options string) config.Config {
		l, err := config.Load(config.Sources{Flags: map[string]string{"client_encryption_options": "{enabled: true, " +
			options + "}"}})
		if err != nil {
			t.Fatal(err)
		}
		return l.Config
	}
	for options, want := range map[string]string{
		"keystore: good.pem":                              "",
		"keystore: gone.pem":                              "client_encryption_options: keystore gone.pem: file does not exist",
		"keystore: java.jks":                              "keystore java.jks: JKS: ",
		"keystore: words.txt":                             "keystore words.txt: unknown format: expected PEM or a Java keystore",
		"keystore: key.jks":                               "check the password",
		"keystore: key.jks, keystore_password: cassandra": "",
		"keystore: key.jks, keystore_password_file: secret, require_client_auth: true, truststore: trust.p12, " +
			"truststore_password: cassandra": "",
		"keystore: locked.pem":                               "the private key is encrypted but no password is configured",
		"keystore: locked.pem, keystore_password: cassandra": "",
		"ssl_context_factory: {class_name: PEMBasedSslContextFactory, parameters: {private_key_password: cassandra, " +
			"private_key: " + strconv.Quote(files["locked.pem"]) + "}}": "",
		"ssl_context_factory: {class_name: PEMBasedSslContextFactory, parameters: {private_key_password: wrong, " +
			"private_key: " + strconv.Quote(files["locked.pem"]) + "}}": "check the password",
		"keystore: certificate.pem":                                               `keystore certificate.pem: tls: failed to find PEM block with type ending in "PRIVATE KEY"`,
		"keystore: good.pem, require_client_auth: true":                           "no truststore file is configured",
		"keystore: good.pem, accepted_protocols: [SSLv3]":                         `"SSLv3" is not one of TLSv1`,
		"keystore: good.pem, cipher_suites: [TLS_NONE]":                           "unknown cipher suite TLS_NONE",
		"keystore: good.pem, cipher_suites: [TLS_RSA_WITH_AES_128_CBC_SHA]":       "",
		"keystore: good.pem, require_client_auth: optional, truststore: good.pem": "",
	} {
		err := Check(load(options), env)
		if (want == "" && err != nil) || (want != "" && (err == nil || !strings.Contains(err.Error(), want))) {
			t.Errorf("%s: %v, want %q", options, err, want)
		}
	}
}
