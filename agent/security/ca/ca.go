package ca

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/internal/checked"
	"helenus/internal/meta"
	"helenus/internal/pki"
)

// Options configure an Identity.
type Options struct {
	Store    Store
	Hosts    []string      // the addresses and names for the node's certificate
	Lifetime time.Duration // of the node's certificate
	Now      func() time.Time
	Log      *slog.Logger
}

// Identity is a node's key and its view of the cluster's credentials. It is safe for concurrent use.
type Identity struct {
	opts     Options
	key      *nodeKey // nil if the node has none; constant once Start has returned
	saved    saved    // the file as Open read it; Host is zero if there was none
	securing bool     // see Start
	version  atomic.Pointer[version]

	mu     checked.Mutex // guards what follows, and serializes changes of version
	host   helenus.HostID
	hosts  []string // see Options.Hosts
	cert   *tls.Certificate
	certOf *version // the version that cert was issued under
}

// version is one version of the cluster's credentials, decrypted and indexed. It is immutable.
type version struct {
	security *meta.Security // nil while an open cluster is being secured and has no CA yet
	epoch    meta.Epoch     // of the metadata in which this version was first seen
	hosts    map[meta.Fingerprint]helenus.HostID
	secrets  *secrets // nil if they have not been encrypted for this node
}

// Open reads a node's Store. It writes nothing, and succeeds if the files are missing; Start decides whether the node
// can run without them.
func Open(opts Options) (*Identity, error) {
	id := &Identity{hosts: opts.Hosts, opts: opts}
	var err error
	id.key, err = opts.Store.readKey()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	// The file is only a cache once the node has metadata, so Start decides whether its loss matters.
	id.saved, err = opts.Store.read()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		opts.Log.Warn("cannot read the node's copy of the cluster credentials; using the metadata", "error", err)
	}
	id.version.Store(id.newVersion(id.saved.Security, id.saved.Epoch))
	return id, nil
}

func (id *Identity) newVersion(s *meta.Security, epoch meta.Epoch) *version {
	v := &version{security: s, epoch: epoch, hosts: map[meta.Fingerprint]helenus.HostID{}}
	if s == nil {
		return v
	}
	for _, r := range s.Revoked {
		v.hosts[r.TLS] = r.Host
	}
	for _, k := range s.Nodes {
		v.hosts[k.TLS] = k.Host
		if id.key != nil && k.TLS == id.key.fingerprint && len(k.DataKey) > 0 {
			var err error
			v.secrets, err = id.key.decrypt(s, k.DataKey)
			if err != nil {
				id.opts.Log.Error("cannot decrypt the cluster's secrets", "error", err)
			}
		}
	}
	return v
}

// ErrNotJoined means that neither init nor join has prepared the node's data directory.
var ErrNotJoined = errors.New("this node has no key, so it does not belong to a cluster. Add it to one with " +
	"`helenus-agent join ADDRESS TOKEN` (`ctl join-token create` on a member prints that command), or create a new " +
	"cluster with `helenus-agent init`. To secure a running open cluster, see docs/operations/security.md")

// Prepared reports whether init or join has completed on this node.
func (id *Identity) Prepared() bool { return id.key != nil && id.saved.Security != nil }

// Founding returns the credentials that `helenus-agent init` has created for a new cluster. It returns nil if init was
// not run for this host, or if the node has already founded the cluster.
func (id *Identity) Founding(host helenus.HostID) *meta.Security {
	if id.Prepared() && id.saved.Epoch == 0 && id.saved.Host == host {
		return id.saved.Security
	}
	return nil
}

// Enrollment returns the settings that `helenus-agent join` has saved for the node's first start. The result is empty
// once the node has become a member.
func (id *Identity) Enrollment() Enrollment { return id.saved.Enrollment }

// Start checks that the node's key belongs to host. It is called once, when the metadata has been loaded. If
// securing is set, an open cluster is being secured, and the node gets a key if it has none.
func (id *Identity) Start(host helenus.HostID, securing bool) (err error) {
	id.mu.Lock()
	id.host, id.securing = host, securing
	id.mu.Unlock()
	registered := id.version.Load().security.Node(host)
	switch {
	case securing && id.key == nil:
		id.key, err = id.opts.Store.createKey()
		return err
	case securing:
		return nil
	case id.key == nil && registered == nil:
		return ErrNotJoined
	case id.key == nil || registered == nil || registered.TLS != id.key.fingerprint:
		return fmt.Errorf("%s is missing, or is not the key that the cluster knows for host %s; get a token with "+
			"`ctl join-token create` on another node, and run `helenus-agent join` here", id.opts.Store.KeyFile(), host)
	}
	return nil
}

// Follow adopts the cluster's credentials from the metadata s. It ignores s if the current credentials come from a
// later epoch. It does no I/O.
func (id *Identity) Follow(s *meta.State) {
	id.mu.Lock()
	defer id.mu.Unlock()
	if v := id.version.Load(); s.Security != nil && s.Security != v.security && s.Epoch >= v.epoch {
		id.version.Store(id.newVersion(s.Security, s.Epoch))
	}
}

// Identify returns the node that holds a certificate's key, or the zero host id if there is none. revoked reports that
// the node was removed from the cluster.
//
// The certificate's issuer and validity period do not matter. So neither a wrong clock nor a missed CA rotation can cut
// a member off, and a stolen CA key cannot be used to pose as a member.
func (id *Identity) Identify(c *x509.Certificate) (host helenus.HostID, revoked bool) {
	v := id.version.Load()
	host = v.hosts[pki.KeyFingerprint(c.PublicKey)]
	return host, v.security.IsRevoked(host)
}

// Issued reports whether c is a valid client certificate of this cluster: the cluster issued it, it has not expired,
// and it has not been revoked.
func (id *Identity) Issued(c *x509.Certificate) bool {
	s := id.version.Load().security
	fingerprint := pki.Fingerprint(c.Raw)
	return s != nil && id.opts.Now().Before(c.NotAfter) &&
		slices.ContainsFunc(s.Clients,
			func(issued meta.ClientCertificate) bool { return issued.Certificate == fingerprint })
}

// Trusted returns the CA certificates that clients should trust, as PEM. During a rotation that is only the new CA,
// because a client that kept trusting the previous one would defeat the rotation.
func (id *Identity) Trusted() []byte {
	s := id.version.Load().security
	if s == nil {
		return nil
	}
	return pki.Encode(s.Chain...)
}

// Expiry returns when the CA expires, or the zero time if there is none yet.
func (id *Identity) Expiry() time.Time {
	if s := id.version.Load().security; s != nil {
		return pki.Expiry(s.Chain[0])
	}
	return time.Time{}
}

// GossipKey returns the current gossip key, or nil if the node does not have the cluster's secrets.
func (id *Identity) GossipKey() []byte {
	if s := id.version.Load().secrets; s != nil {
		return s.gossipKey
	}
	return nil
}

// nodeURI is how a certificate names its node.
func nodeURI(host helenus.HostID) *url.URL {
	return &url.URL{Scheme: "urn", Opaque: "uuid:" + host.String()}
}

// backdating is how far a new certificate's validity starts in the past, so that clients whose clocks are behind accept
// it.
const backdating = time.Hour

// Certificate returns the node's certificate chain. It issues a new certificate when half of the lifetime has passed,
// or when the cluster's credentials have changed. The result is the same pointer until then.
func (id *Identity) Certificate() (*tls.Certificate, error) {
	id.mu.Lock()
	defer id.mu.Unlock()
	v := id.version.Load()
	now := id.opts.Now()
	if id.cert != nil && id.certOf == v {
		// The age is negative if the clock has been set back since.
		if age := now.Sub(id.cert.Leaf.NotBefore) - backdating; age >= 0 && age < id.opts.Lifetime/2 {
			return id.cert, nil
		}
	}
	if id.key == nil {
		return nil, ErrNotJoined
	}
	subject := pki.Subject{Name: "helenus node", Hosts: id.hosts,
		URI:       nodeURI(id.host),
		NotBefore: now.Add(-backdating), NotAfter: now.Add(id.opts.Lifetime)}
	cert, err := id.key.certify(subject, v)
	if err != nil {
		return nil, err
	}
	id.cert, id.certOf = cert, v
	return cert, nil
}

// SetHosts replaces Options.Hosts. The next call of Certificate issues a certificate for them.
func (id *Identity) SetHosts(hosts []string) {
	id.mu.Lock()
	defer id.mu.Unlock()
	id.hosts = hosts
	id.certOf = nil
}

// certify issues a certificate for the node key k, signed by the cluster's CA. If this node does not have the CA's
// private key, the certificate is self-signed.
func (k *nodeKey) certify(subject pki.Subject, v *version) (*tls.Certificate, error) {
	var leaf *x509.Certificate
	var issuers [][]byte
	var err error
	if v.secrets == nil {
		leaf, err = pki.SelfSign(subject, k.private)
	} else {
		leaf, err = v.secrets.authority.Sign(subject, k.private.Public())
		issuers = v.security.Chain
		if cross := v.security.Cross; cross != nil {
			// Some clients follow the chain strictly in order, so the path to the previous CA must come first.
			issuers = slices.Concat([][]byte{cross}, v.security.Previous, issuers)
		}
	}
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: append([][]byte{leaf.Raw}, issuers...), PrivateKey: k.private, Leaf: leaf}, nil
}
