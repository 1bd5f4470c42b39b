package pki

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"

	jks "github.com/pavlo-v-chernykh/keystore-go/v4"
	"github.com/youmark/pkcs8"
	"software.sslmate.com/src/go-pkcs12"
)

// Decode returns the private key and certificates in store as the unencrypted PEM that crypto/tls accepts. store may be
// PEM, with or without an encrypted key, or a Java keystore (JKS or PKCS #12).
func Decode(store []byte, password string) ([]byte, error) {
	switch {
	case bytes.Contains(store, []byte("-----BEGIN")):
		return unlock(store, password)
	case bytes.HasPrefix(store, []byte{0xfe, 0xed, 0xfe, 0xed}):
		return fromJKS(store, password)
	case bytes.HasPrefix(store, []byte{0x30}): // an ASN.1 sequence
		return fromPKCS12(store, password)
	}
	return nil, errors.New("unknown format: expected PEM or a Java keystore (JKS or PKCS #12)")
}

// unlock decrypts the private keys in a PEM file. A file without encrypted keys is returned unchanged.
func unlock(store []byte, password string) ([]byte, error) {
	var out bytes.Buffer
	locked := false
	for b, rest := pem.Decode(store); b != nil; b, rest = pem.Decode(rest) {
		content, isOld := b.Bytes, b.Headers["DEK-Info"] != ""
		if b.Type != "ENCRYPTED PRIVATE KEY" && !isOld {
			write(&out, b.Type, content)
			continue
		}

		locked = true
		if password == "" {
			return nil, errors.New("the private key is encrypted but no password is configured")
		}

		var err error
		if isOld {
			//nolint:staticcheck // old, but many keys are written so
			content, err = x509.DecryptPEMBlock(b,
				[]byte(password))
		} else {
			var key any
			if key, _, err = pkcs8.ParsePrivateKey(content, []byte(password)); err == nil {
				content, err = x509.MarshalPKCS8PrivateKey(key)
			}
		}
		if err != nil {
			return nil, fmt.Errorf("decrypt private key: %w; check the password", err)
		}
		write(&out, strings.TrimPrefix(b.Type, "ENCRYPTED "), content)
	}

	if !locked {
		return store, nil
	}
	return out.Bytes(), nil
}

func fromJKS(store []byte, password string) ([]byte, error) {
	s := jks.New(jks.WithOrderedAliases())
	if err := s.Load(bytes.NewReader(store), []byte(password)); err != nil {
		return nil, fmt.Errorf("JKS: %w; check the password", err)
	}
	var out bytes.Buffer
	for _, alias := range s.Aliases() {
		if s.IsTrustedCertificateEntry(alias) {
			e, err := s.GetTrustedCertificateEntry(alias)
			if err != nil {
				return nil, fmt.Errorf("JKS: %s: %w", alias, err)
			}
			write(&out, "CERTIFICATE", e.Certificate.Content)
			continue
		}
		e, err := s.GetPrivateKeyEntry(alias, []byte(password))
		if err != nil {
			return nil, fmt.Errorf("JKS: key %s: %w; the key must have the same password as the keystore", alias, err)
		}
		write(&out, "PRIVATE KEY", e.PrivateKey)
		for _, c := range e.CertificateChain {
			write(&out, "CERTIFICATE", c.Content)
		}
	}
	return out.Bytes(), nil
}

func fromPKCS12(store []byte, password string) ([]byte, error) {
	var out bytes.Buffer
	key, own, chain, err := pkcs12.DecodeChain(store, password)
	if err != nil { // it may be a truststore, which has no key
		if chain, err = pkcs12.DecodeTrustStore(store, password); err != nil {
			return nil, fmt.Errorf("PKCS #12: %w", err)
		}
	} else {
		text, err := x509.MarshalPKCS8PrivateKey(key)
		if err != nil {
			return nil, fmt.Errorf("PKCS #12: %w", err)
		}
		write(&out, "PRIVATE KEY", text)
		write(&out, "CERTIFICATE", own.Raw)
	}
	for _, c := range chain {
		write(&out, "CERTIFICATE", c.Raw)
	}
	return out.Bytes(), nil
}

func write(out *bytes.Buffer, kind string, content []byte) {
	_ = pem.Encode(out, &pem.Block{Type: kind, Bytes: content}) // writing to a bytes.Buffer cannot fail
}
