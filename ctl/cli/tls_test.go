package cli

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// keystore writes a key and a self-signed certificate without a host name to a file.
func keystore(t *testing.T, serial int64) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(serial), NotAfter: time.Now().Add(time.Hour), IsCA: true,
		BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(t.TempDir(), "store.pem")
	text := append(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}),
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	if err := os.WriteFile(name, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// handshake connects a client to a TLS server, and returns how many certificates the client presented.
func handshake(t *testing.T, node tls.Certificate, config *tls.Config) (shown int, err error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	count := make(chan int)
	go func() {
		defer close(count)
		if c, err := ln.Accept(); err == nil {
			defer c.Close()
			server := tls.Server(c,
				&tls.Config{Certificates: []tls.Certificate{node}, ClientAuth: tls.RequestClientCert})
			_ = server.Handshake() // the client reports the error
			count <- len(server.ConnectionState().PeerCertificates)
		}
	}()
	c, err := tls.Dial("tcp", ln.Addr().String(), config)
	shown = <-count
	if err == nil {
		c.Close()
	}
	return shown, err
}

// TestJavaKeyStores checks that Java key stores work as trust store and as client certificate.
func TestJavaKeyStores(t *testing.T) {
	const stores = "../../internal/pki/testdata/"
	text, err := new(TLSOptions).readKeys(stores+"key.p12", "cassandra")
	if err != nil {
		t.Fatal(err)
	}
	node, err := tls.X509KeyPair(text, text)
	if err != nil {
		t.Fatal(err)
	}
	getenv := func(string) string { return "" }
	good := TLSOptions{Enabled: true, FlagName: "-transport", CAFile: stores + "trust.jks", CAPassword: "cassandra",
		CertFile: stores + "key.jks", KeyPassword: "cassandra"}
	config, err := good.Config(getenv)
	if err != nil {
		t.Fatal(err)
	}
	if shown, err := handshake(t, node, config); err != nil || shown != 1 {
		t.Errorf("%v, %d certificates shown", err, shown)
	}
	bad := good
	bad.CAPassword = "wrong"
	if _, err := bad.Config(getenv); err == nil ||
		!strings.Contains(err.Error(), "-transport: "+stores+"trust.jks: JKS: ") {
		t.Error(err)
	}
}

// TestTLSOptions checks which server certificates ctl cql --ssl accepts, and which it presents.
func TestTLSOptions(t *testing.T) {
	node, other := keystore(t, 1), keystore(t, 2)
	pair, err := tls.LoadX509KeyPair(node, node)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name  string
		flags TLSOptions
		env   map[string]string
		shown int    // certificates
		want  string // in the error
	}{
		{"its certificate", TLSOptions{CAFile: node}, nil, 0, ""},
		{"as cqlsh names it", TLSOptions{}, map[string]string{"SSL_CERTFILE": node}, 0, ""},
		{"another", TLSOptions{CAFile: other}, nil, 0, "certificate signed by unknown authority"},
		{"the system's", TLSOptions{}, nil, 0, "x509: "},
		{"any", TLSOptions{CAFile: other}, map[string]string{"SSL_VALIDATE": "false"}, 0, ""},
		{"one of our own", TLSOptions{CAFile: node, CertFile: other}, nil, 1, ""},
		{"no such file", TLSOptions{CAFile: "nope.pem"}, nil, 0, "--certfile: open nope.pem"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.flags.Enabled = true
			config, err := tt.flags.Config(func(name string) string { return tt.env[name] })
			shown := 0
			if err == nil {
				shown, err = handshake(t, pair, config)
			}
			if (tt.want == "" && err != nil) || (tt.want != "" &&
				(err == nil || !strings.Contains(err.Error(), tt.want))) || (err == nil && shown != tt.shown) {
				t.Errorf("%v, %d certificates shown", err, shown)
			}
		})
	}
	if _, err := (&TLSOptions{CAFile: node}).Config(nil); err == nil {
		t.Error("--certfile without --ssl says nothing")
	}
}
