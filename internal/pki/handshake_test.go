package pki

import (
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"
)

// The errors come from real handshakes, so the test fails if a release of Go changes their text.
func TestDescribeHandshakeError(t *testing.T) {
	authority, err := New("test", time.Now(), time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	text, err := authority.Issue("node", "localhost")
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(text, text)
	if err != nil {
		t.Fatal(err)
	}

	sparkDefaults := []uint16{tls.TLS_RSA_WITH_AES_128_CBC_SHA, tls.TLS_RSA_WITH_AES_256_CBC_SHA}
	for want, client := range map[string]*tls.Config{
		"the client offered TLS_RSA_WITH_AES_128_CBC_SHA, TLS_RSA_WITH_AES_256_CBC_SHA; enable": {
			MaxVersion: tls.VersionTLS12, CipherSuites: sparkDefaults},
		"the client offered TLSv1.1, TLSv1; enable": {MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11},
	} {
		near, far := net.Pipe()
		client.ServerName = "localhost"
		go func() { _ = tls.Client(far, client).Handshake() }() // the server's error is the one under test
		err := tls.Server(near, &tls.Config{Certificates: []tls.Certificate{pair}}).Handshake()
		if got := DescribeHandshakeError(err); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}

	if got := DescribeHandshakeError(net.ErrClosed); got != net.ErrClosed.Error() {
		t.Errorf("another error became %q", got)
	}
	got := namesOf(strings.Repeat("ff 2f ", 1000), tls.CipherSuiteName)
	if strings.Count(got, "TLS_") != offerListedMax {
		t.Errorf("a long offer became %q", got)
	}
}
