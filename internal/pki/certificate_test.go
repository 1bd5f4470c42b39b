package pki

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"
	"time"
)

// TestAuthority checks that issued certificates verify for their hosts against their own CA, also after it is reloaded,
// and not against another CA.
func TestAuthority(t *testing.T) {
	begins := time.Now().Truncate(time.Second)
	first, err := New("lab", begins, begins.Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	text, err := first.PEM()
	if err != nil {
		t.Fatal(err)
	}
	again, err := Parse(text)
	if err != nil || !bytes.Equal(again.Trusted(), first.Trusted()) {
		t.Fatalf("read again: %v", err)
	}
	other, err := New("lab", begins, begins.Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	store, err := again.Issue("node 1", "127.0.0.1", "node1")
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(store, store)
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		by    *Authority
		host  string
		trust bool
	}{{first, "127.0.0.1", true}, {first, "node1", true}, {first, "127.0.0.2", false}, {other, "127.0.0.1", false}} {
		pool := x509.NewCertPool()
		pool.AppendCertsFromPEM(test.by.Trusted())
		if _, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: pool, DNSName: test.host}); (err == nil) != test.trust {
			t.Errorf("%s: %v, want trust %v", test.host, err, test.trust)
		}
	}
	if _, err := Parse(store); err == nil || !strings.Contains(err.Error(), "is not a CA certificate") {
		t.Errorf("a node's certificate as an authority: %v", err)
	}
}
