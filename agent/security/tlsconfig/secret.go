package tlsconfig

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"helenus/agent/config"
	"helenus/internal/pki"
	"helenus/internal/textfile"
)

// The limits of cluster_secret. Each secret takes a fraction of a second to derive, and a change needs only two.
const (
	secretBytesMin = 16
	secretsMax     = 2
)

// fromSecret returns the keystore and the truststore that follow from cluster_secret, as PEM. The first secret signs
// this node's certificate, and all are trusted, so that a rolling restart can replace one.
func (f Files) fromSecret(secret config.Password) (keystore, truststore string, err error) {
	text := secret.Text
	if secret.File != "" {
		content, err := f(secret.File)
		if err != nil {
			return "", "", err
		}
		text = string(content)
	}
	secrets, err := parseSecrets(text)
	if err != nil {
		return "", "", err
	}

	var signer *pki.Authority
	for _, one := range secrets {
		authority, err := pki.Derive(one)
		if err != nil {
			return "", "", err
		}
		signer = cmp.Or(signer, authority)
		truststore += string(authority.Trusted())
	}
	own, err := signer.Issue("helenus node", "localhost") // peers do not check the name
	return string(own), truststore, err
}

// parseSecrets returns the lines of text that are not blank. Its errors do not repeat them.
func parseSecrets(text string) (secrets []string, _ error) {
	const remedy = "; create one with `openssl rand -hex 16`"
	// A secret from a variable has not been decoded as a file, but may be a copy of one.
	for _, line := range textfile.Lines(strings.TrimPrefix(text, "\ufeff")) {
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}
		if len(line) < secretBytesMin {
			return nil, fmt.Errorf("a secret needs at least %d characters"+remedy, secretBytesMin)
		}
		secrets = append(secrets, line)
	}

	if len(secrets) == 0 {
		return nil, errors.New("it has no secret" + remedy)
	}
	if len(secrets) > secretsMax {
		return nil, fmt.Errorf("it has %d lines; give one secret, or %d while you change it", len(secrets), secretsMax)
	}
	return secrets, nil
}
