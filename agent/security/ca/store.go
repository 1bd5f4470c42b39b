package ca

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"helenus"
	"helenus/internal/codec"
	"helenus/internal/meta"
	"helenus/internal/pki"
	"helenus/internal/vfs"
)

// Store is the directory with a node's private key and its copy of the cluster's credentials. It is inside the data
// directory, so a node that loses its data also loses its identity, and cannot come back empty under its old one.
type Store struct {
	FS      vfs.FS
	DataDir string
}

// Dir returns the directory's path. The hyphen keeps it from colliding with a keyspace.
func (s Store) Dir() string { return vfs.Join(s.DataDir, "node-identity") }

// KeyFile returns the path of the private key.
func (s Store) KeyFile() string { return vfs.Join(s.Dir(), "node.key") }

func (s Store) credentialsFile() string { return vfs.Join(s.Dir(), "credentials") }

const keyFileBytesMax = 4 << 10

var credentialsEnvelope = vfs.Envelope{Kind: "credentials", Version: 1, MaxBytes: securityBytesMax}

// saved is the content of the credentials file. It lets the node authenticate its peers when it has no metadata: before
// its first start, and when the metadata is corrupt.
type saved struct {
	Host     helenus.HostID
	Security *meta.Security
	Epoch    meta.Epoch // of the metadata that Security is from; 0 until the founder has created the cluster
	Enrollment
	// Settings is a copy of Joined.Settings. They let a new host write the configuration for a data volume that was
	// moved to it.
	Settings map[string]string
}

// Enrollment holds what a node needs for its first start after `helenus-agent join`. It is stored apart from the
// configuration file, because that file may be left over from an earlier node on the same host.
type Enrollment struct {
	Seeds   []string // members at the time of the join
	Replace string   // the dead member to replace, by address or host id
}

func (s Store) read() (out saved, err error) {
	b, err := credentialsEnvelope.Read(s.FS, s.credentialsFile())
	if err == nil {
		err = codec.Decode(b, &out)
	}
	if err != nil {
		return saved{}, err
	}
	return out, nil
}

func (s Store) write(content saved) error {
	return credentialsEnvelope.Write(s.FS, s.credentialsFile(), codec.Append(nil, content))
}

// errCorruptKey marks a key file that can be read but not parsed.
var errCorruptKey = errors.New("the node's private key is corrupt")

func (s Store) readKey() (*nodeKey, error) {
	text, err := vfs.ReadFile(s.FS, s.KeyFile(), keyFileBytesMax)
	if err != nil {
		return nil, fmt.Errorf("cannot read the node's private key: %w; it must be readable by the user that runs "+
			"the agent, and by no other", err)
	}
	private, err := pki.ParseKey(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %w; run `helenus-agent join` with a new token to replace it", s.KeyFile(),
			errCorruptKey, err)
	}
	return newNodeKey(private)
}

func (s Store) createKey() (*nodeKey, error) {
	private, err := pki.NewKey()
	if err != nil {
		return nil, err
	}
	text, err := pki.Keystore(private)
	if err == nil {
		err = s.writeKey(text)
	}
	if err != nil {
		return nil, fmt.Errorf("create the node's private key: %w", err)
	}
	return newNodeKey(private)
}

func (s Store) writeKey(text []byte) error {
	if err := s.FS.MkdirAll(s.Dir()); err != nil {
		return err
	}
	if err := s.FS.SyncDir(s.DataDir); err != nil {
		return err
	}
	return vfs.WriteFile(s.FS, s.KeyFile(), text)
}

// ensureKey returns the node's key, and creates one if it is missing or corrupt.
func (s Store) ensureKey() (*nodeKey, error) {
	key, err := s.readKey()
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errCorruptKey) {
		return s.createKey()
	}
	return key, err
}

// CheckKey returns an error if the key file exists but cannot be read.
func (s Store) CheckKey() error {
	if _, err := s.readKey(); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Settings returns the cluster's settings at the time of the node's join, or nil for the founder.
func (s Store) Settings() map[string]string {
	content, _ := s.read() // empty after an error
	return content.Settings
}

// Belongs reports whether init or join has completed for the given host.
func (s Store) Belongs(host helenus.HostID) bool {
	content, _ := s.read() // empty after an error
	key, err := s.readKey()
	registered := content.Security.Node(host)
	return err == nil && registered != nil && registered.TLS == key.fingerprint
}

// MoveTo moves the key and the credentials to another data directory. It can be repeated after a crash for as long as s
// has the key, which is deleted last.
func (s Store) MoveTo(to Store) error {
	content, err := s.read()
	if err != nil {
		return err
	}
	key, err := vfs.ReadFile(s.FS, s.KeyFile(), keyFileBytesMax)
	if err != nil {
		return err
	}
	if err := errors.Join(to.writeKey(key), to.write(content)); err != nil {
		return err
	}
	return s.eraseKey()
}

// Found creates the credentials of a new cluster, which the node founds at its next start. authority is an
// organization's CA as PEM, or empty to generate one.
func Found(s Store, host helenus.HostID, authority []byte, now time.Time) error {
	key, err := s.ensureKey()
	if err != nil {
		return err
	}
	security, err := newSecurity(key.public(host), authority, now)
	if err != nil {
		return err
	}
	return s.write(saved{Host: host, Security: security})
}

// Erase deletes the node's key, so that its disk no longer gives access to the cluster's secrets.
func (id *Identity) Erase() error { return id.opts.Store.eraseKey() }

func (s Store) eraseKey() error {
	if err := s.FS.Remove(s.KeyFile()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return s.FS.SyncDir(s.Dir())
}

// save writes the node's current copy of the cluster's credentials to its Store. It leaves out the Enrollment, which is
// no longer needed once the node is a member.
func (id *Identity) save() error {
	id.mu.Lock()
	v := id.version.Load()
	host := id.host
	id.mu.Unlock()
	return id.opts.Store.write(saved{Host: host, Security: v.security, Epoch: v.epoch, Settings: id.saved.Settings})
}
