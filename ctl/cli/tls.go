package cli

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"strings"

	"helenus/internal/pki"
	"helenus/internal/textfile"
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
	// SkipVerify is the default for $SSL_VALIDATE=false.
	SkipVerify bool
	// IgnoreVariables keeps $SSL_CERTFILE and $SSL_VALIDATE from changing the trust of a stored login.
	IgnoreVariables bool
	// OnlyTo, if set, is the only host:port that CQLDialer connects to, with or without TLS.
	OnlyTo string
	// Files has the contents of the files above, after Embed.
	Files map[string][]byte
}

// Embed reads the files that o names into it, so that it can be used on another machine.
func (o *TLSOptions) Embed(getenv func(string) string) (err error) {
	if !o.Enabled {
		return nil
	}
	o.CAFile = o.caFile(getenv)
	o.Files = map[string][]byte{}
	for _, name := range []string{o.CAFile, o.CertFile, o.KeyFile} {
		if name != "" && err == nil {
			o.Files[name], err = textfile.Read(name)
		}
	}
	return err
}

func (o *TLSOptions) caFile(getenv func(string) string) string {
	if o.IgnoreVariables {
		return o.CAFile
	}
	return cmp.Or(o.CAFile, getenv("SSL_CERTFILE"))
}

// Config returns the TLS configuration, or nil if TLS is disabled. Like cqlsh, it skips verification if $SSL_VALIDATE
// is "false", except with VerifyName or IgnoreVariables.
func (o *TLSOptions) Config(getenv func(string) string) (*tls.Config, error) {
	if !o.Enabled {
		if o.CAFile+o.CertFile+o.KeyFile != "" {
			return nil, Usagef("--certfile, --usercert and --userkey require --ssl")
		}
		return nil, nil
	}

	c := &tls.Config{ServerName: o.ServerName}
	if o.CertFile+o.KeyFile != "" {
		cert, err := o.readKeys(cmp.Or(o.CertFile, o.KeyFile), o.KeyPassword)
		key, err2 := o.readKeys(cmp.Or(o.KeyFile, o.CertFile), o.KeyPassword)
		pair, err3 := tls.X509KeyPair(cert, key)
		if err = cmp.Or(err, err2, err3); err != nil {
			return nil, Usagef("%s: %v", cmp.Or(o.FlagName, "--usercert, --userkey"), err)
		}
		c.Certificates = []tls.Certificate{pair}
	}

	CAFile := o.caFile(getenv)
	mustVerify := o.VerifyName || o.IgnoreVariables
	validate := getenv("SSL_VALIDATE")
	skipsVerify := strings.EqualFold(validate, "false") || (validate == "" && o.SkipVerify)
	switch {
	case !mustVerify && skipsVerify:
		c.InsecureSkipVerify = true
	case CAFile != "" || o.CA != nil:
		text, err := o.CA, error(nil)
		if text == nil {
			text, err = o.readKeys(CAFile, o.CAPassword)
		}
		if err != nil {
			return nil, Usagef("%s: %v", cmp.Or(o.FlagName, "--certfile"), err)
		}
		trust, err := pki.ParseTrust(text)
		if err != nil {
			return nil, Usagef("%s: %s contains no certificate", cmp.Or(o.FlagName, "--certfile"), CAFile)
		}
		c.RootCAs = trust.Pool
		if !o.VerifyName && o.ServerName == "" {
			// Like cqlsh, verify the chain but not the name, because a node is often reached through several addresses.
			c.InsecureSkipVerify, c.VerifyConnection = true, trust.VerifyServer
		}
	}
	return c, nil
}

func (o *TLSOptions) readKeys(name, password string) (_ []byte, err error) {
	data, embedded := o.Files[name]
	if !embedded {
		data, err = textfile.Read(name)
	}
	if err != nil {
		return nil, err
	}
	text, err := pki.Decode(data, password)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return text, nil
}
