package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"time"
)

// Trust is a set of trusted CAs.
type Trust struct{ Pool *x509.CertPool }

// ParseTrust reads the certificates in PEM text.
func ParseTrust(text []byte) (Trust, error) {
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return Trust{}, errors.New("it contains no certificate")
	}
	return Trust{pool}, nil
}

// VerifyServer checks that a server's certificate is signed by a trusted CA. It does not check the host name. It fits
// tls.Config.VerifyConnection.
func (t Trust) VerifyServer(s tls.ConnectionState) error {
	return t.Verify(s.PeerCertificates, x509.ExtKeyUsageServerAuth, time.Time{})
}

// VerifyClient is like VerifyServer for a client's certificate.
func (t Trust) VerifyClient(s tls.ConnectionState) error {
	return t.Verify(s.PeerCertificates, x509.ExtKeyUsageClientAuth, time.Time{})
}

// Verify checks a certificate, which is followed by its intermediate CAs, for one usage. If at is zero, the current
// time is used.
func (t Trust) Verify(chain []*x509.Certificate, usage x509.ExtKeyUsage, at time.Time) error {
	if len(chain) == 0 {
		return errors.New("the peer presented no certificate")
	}
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: t.Pool, Intermediates: intermediates, CurrentTime: at,
		KeyUsages: []x509.ExtKeyUsage{usage}})
	return err
}

// SignedBy reports whether a certificate is followed in its chain by the CA with the given Fingerprint, and is signed
// by it. It ignores validity periods, so that the caller can tell a wrong CA from a wrong clock.
func SignedBy(chain []*x509.Certificate, ca [32]byte) bool {
	return len(chain) > 1 && IsServer(chain[0]) && slices.ContainsFunc(chain[1:], func(c *x509.Certificate) bool {
		return Fingerprint(c.Raw) == ca && chain[0].CheckSignatureFrom(c) == nil
	})
}

// IsServer reports whether a certificate may be used by a server. An application's client certificate may not.
func IsServer(c *x509.Certificate) bool {
	return len(c.ExtKeyUsage) == 0 || slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth) ||
		slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageAny)
}

// Expiry returns when a DER certificate expires, or the zero time if it cannot be parsed.
func Expiry(der []byte) time.Time {
	c, err := x509.ParseCertificate(der)
	if err != nil {
		return time.Time{}
	}
	return c.NotAfter
}
