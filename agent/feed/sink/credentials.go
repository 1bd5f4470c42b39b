package sink

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"helenus/internal/textfile"
)

// credentials are the properties in a credentials file. No error may quote their values.
type credentials map[string]string

var credentialsName = regexp.MustCompile(`^[\w-]{1,48}$`)

// readCredentials reads feeds/NAME.properties, which may have the given properties, and the TLS properties if secure is
// set. An empty name stands for an empty file. The TLS configuration is nil unless secure is set.
func (e Env) readCredentials(name string, secure bool, known ...string) (c credentials, _ *tls.Config, err error) {
	if secure {
		known = append(known, "ca_file", "cert_file", "key_file")
	}
	if name != "" {
		if c, err = e.readProperties(name, known); err != nil {
			return nil, nil, err
		}
	}
	if !secure {
		return c, nil, nil
	}
	config, err := e.tlsConfig(c)
	return c, config, err
}

func (e Env) readProperties(name string, known []string) (credentials, error) {
	if !credentialsName.MatchString(name) {
		return nil, errors.New("invalid credentials: give the NAME of a file feeds/NAME.properties beside each " +
			"node's configuration file")
	}

	file := "feeds/" + name + ".properties"
	text := []byte(nil)
	err := fs.ErrNotExist
	if e.ReadFile != nil {
		text, err = e.ReadFile(file)
	}
	if err != nil {
		return nil, fmt.Errorf("read the credentials: %w; each node needs %s beside its configuration file", err, file)
	}
	if err := e.checkPrivate(file); err != nil {
		return nil, err
	}

	c := credentials{}
	for _, p := range textfile.Properties(text) {
		if !slices.Contains(known, p.Key) {
			return nil, fmt.Errorf("line %d of %s is not PROPERTY=VALUE; with this URL the properties are %s", p.Line,
				file, strings.Join(known, ", "))
		}
		c[p.Key] = p.Value
	}
	return c, nil
}

func (e Env) checkPrivate(file string) error {
	if file == "" || e.CheckPrivate == nil {
		return nil
	}
	if err := e.CheckPrivate(file); err != nil {
		return fmt.Errorf("read the credentials: %w", err)
	}
	return nil
}

func (e Env) tlsConfig(c credentials) (*tls.Config, error) {
	if err := e.checkPrivate(c["key_file"]); err != nil {
		return nil, err
	}
	files := map[string][]byte{}
	for _, key := range []string{"ca_file", "cert_file", "key_file"} {
		if c[key] == "" {
			continue
		}
		var err error
		files[key], err = e.ReadFile(c[key])
		if err != nil {
			return nil, fmt.Errorf("read the %s of the credentials: %w", key, cmp.Or(errors.Unwrap(err), err))
		}
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if c["ca_file"] != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(files["ca_file"]) {
			return nil, errors.New("the ca_file of the credentials has no PEM certificate")
		}
	}
	if c["cert_file"]+c["key_file"] != "" {
		pair, err := tls.X509KeyPair(files["cert_file"], files["key_file"])
		if err != nil {
			return nil, fmt.Errorf("load the cert_file and key_file of the credentials: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}
