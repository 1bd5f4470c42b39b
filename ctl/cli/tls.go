package cli

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"

	"helenus/internal/keyfile"
)

// TLSOptions configures TLS for connections to a node, with cqlsh's semantics. The files may be PEM or Java key stores.
type TLSOptions struct {
	Enabled     bool
	CAFile      string // certificates to trust; defaults to $SSL_CERTFILE, then to the system's
	CAPassword  string
	CA          []byte // if set, the PEM certificates to trust instead of CAFile
	CertFile    string // client certificate
	KeyFile     string // client key, if it is not in CertFile
	KeyPassword string // for CertFile and KeyFile
	VerifyName  bool   // check the host name even with CAFile, which cqlsh does not do
	ServerName  string // the name to check instead of the host's
	FlagName    string // the flag to name in errors; defaults to cqlsh's flags
}

// Config returns the TLS configuration, or nil if TLS is disabled. Like cqlsh, it skips verification if $SSL_VALIDATE
// is "false".
func (o *TLSOptions) Config(getenv func(string) string) (*tls.Config, error) {
	if !o.Enabled {
		if o.CAFile+o.CertFile+o.KeyFile != "" {
			return nil, Usagef("--certfile, --usercert and --userkey require --ssl")
		}
		return nil, nil
	}
	c := &tls.Config{ServerName: o.ServerName}
	if o.CertFile+o.KeyFile != "" {
		cert, err := readKeys(cmp.Or(o.CertFile, o.KeyFile), o.KeyPassword)
		key, err2 := readKeys(cmp.Or(o.KeyFile, o.CertFile), o.KeyPassword)
		pair, err3 := tls.X509KeyPair(cert, key)
		if err = cmp.Or(err, err2, err3); err != nil {
			return nil, Usagef("%s: %v", cmp.Or(o.FlagName, "--usercert, --userkey"), err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	CAFile := cmp.Or(o.CAFile, getenv("SSL_CERTFILE"))
	switch {
	case strings.EqualFold(getenv("SSL_VALIDATE"), "false"):
		c.InsecureSkipVerify = true
	case CAFile != "" || o.CA != nil:
		text, err := o.CA, error(nil)
		if text == nil {
			text, err = readKeys(CAFile, o.CAPassword)
		}
		if err != nil {
			return nil, Usagef("%s: %v", cmp.Or(o.FlagName, "--certfile"), err)
		}
		signers := x509.NewCertPool()
		if !signers.AppendCertsFromPEM(text) {
			return nil, Usagef("%s: %s contains no certificate", cmp.Or(o.FlagName, "--certfile"), CAFile)
		}
		if c.RootCAs = signers; !o.VerifyName && o.ServerName == "" {
			c.InsecureSkipVerify, c.VerifyConnection = true, signedBy(signers)
		}
	}
	return c, nil
}

func readKeys(name, password string) ([]byte, error) {
	data, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	text, err := keyfile.PEM(data, password)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return text, nil
}

// signedBy verifies the certificate chain but not the host name, as cqlsh does, because a node is often reached through
// several addresses.
func signedBy(signers *x509.CertPool) func(tls.ConnectionState) error {
	return func(s tls.ConnectionState) error {
		between := x509.NewCertPool()
		for _, c := range s.PeerCertificates[1:] {
			between.AddCert(c)
		}
		_, err := s.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: signers, Intermediates: between})
		return err
	}
}
