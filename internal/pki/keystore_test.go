package pki

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"os"
	"strings"
	"testing"
)

// TestStores loads key stores written by keytool and encrypted PEM written by OpenSSL. All contain node.crt, and those
// named key also contain its private key.
func TestStores(t *testing.T) {
	read := func(name string) []byte {
		data, err := os.ReadFile("testdata/" + name)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	text := read("node.crt")
	if same, err := Decode(text, ""); err != nil || !bytes.Equal(same, text) {
		t.Errorf("PEM is changed: %v", err)
	}
	want, _ := pem.Decode(text)
	for _, name := range []string{"key.jks", "key.p12", "key-aes.pem", "key-des3.pem", "key-old.pem", "trust.jks",
		"trust.p12"} {
		got, err := Decode(read(name), "cassandra")
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if strings.HasPrefix(name, "key") {
			if pair, err := tls.X509KeyPair(got, got); err != nil || !bytes.Equal(pair.Certificate[0], want.Bytes) {
				t.Errorf("%s: %v", name, err)
			}
		} else if first, _ := pem.Decode(got); !bytes.Equal(first.Bytes, want.Bytes) ||
			strings.Count(string(got), "BEGIN CERTIFICATE") != 2 {
			t.Errorf("%s: %s", name, got)
		}
		if _, err := Decode(read(name), "wrong"); err == nil || !strings.Contains(err.Error(), "password") {
			t.Errorf("%s with a wrong password: %v", name, err)
		}
	}
	if _, err := Decode(read("key-aes.pem"), ""); err == nil ||
		!strings.Contains(err.Error(), "no password is configured") {
		t.Errorf("without a password: %v", err)
	}
	for _, broken := range [][]byte{nil, []byte("hello"), read("key.jks")[:100], read("key.p12")[:100]} {
		if _, err := Decode(broken, "cassandra"); err == nil {
			t.Errorf("no error for %.20q", broken)
		}
	}
}
