package lab

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"helenus/internal/pki"
)

// authorityFile holds the lab's certificate authority, including its private key. trustedFile holds only its
// certificate, and is the nodes' trust store.
func (l lab) authorityFile() string { return filepath.Join(l.dir, "authority.pem") }
func (l lab) trustedFile() string   { return filepath.Join(l.dir, "trusted.pem") }

// certificateFile holds a node's private key and certificate.
func (n labNode) certificateFile() string { return filepath.Join(n.dir, "certificate.pem") }

// labYears is the validity period of the lab's certificates.
const labYears = 20

// makeAuthority creates the certificate authority if it does not exist.
func (l lab) makeAuthority() error {
	if exists(l.authorityFile()) {
		return nil
	}
	now := time.Now()
	authority, err := pki.New("lab "+l.dir, now.Add(-time.Hour), now.AddDate(labYears, 0, 0))
	if err != nil {
		return fmt.Errorf("create the lab's certificate authority: %w", err)
	}
	text, err := authority.PEM()
	if err == nil {
		err = os.WriteFile(l.trustedFile(), authority.Trusted(), 0o644)
	}
	if err == nil {
		err = writeSecret(l.authorityFile(), text)
	}
	if err != nil {
		return fmt.Errorf("create the lab's certificate authority: %w", err)
	}
	return nil
}

// certify issues the node's certificate for the given host.
func (n labNode) certify(authorityFile, host string) error {
	text, err := os.ReadFile(authorityFile)
	if err != nil {
		return err
	}
	authority, err := pki.Parse(text)
	if err != nil {
		return fmt.Errorf("%s: %w", authorityFile, err)
	}
	text, err = authority.Issue(fmt.Sprint("node ", n.number), host)
	if err != nil {
		return err
	}
	return writeSecret(n.certificateFile(), text)
}

// writeSecret atomically writes a file that only its owner can read.
func writeSecret(name string, text []byte) error {
	part := name + ".new"
	if err := os.WriteFile(part, text, 0o600); err != nil {
		return err
	}
	return os.Rename(part, name)
}
