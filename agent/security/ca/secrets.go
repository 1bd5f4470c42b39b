package ca

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/hpke"
	"crypto/rand"
	"fmt"
	"time"

	"helenus"
	"helenus/internal/codec"
	"helenus/internal/meta"
	"helenus/internal/pki"
)

// The secrets are protected by envelope encryption. AES-GCM with a random data key encrypts them once, and HPKE (RFC
// 9180) encrypts the data key for each node. FORMAT.md has the details.
const (
	keyBytes    = 32 // of the data key and the gossip key
	dataKeyInfo = "helenus data key"
)

// authorityYears is the lifetime of a generated CA.
const authorityYears = 10

// nodeKey is a node's private key.
type nodeKey struct {
	private     *ecdsa.PrivateKey
	fingerprint meta.Fingerprint
	recipient   hpke.PrivateKey // decrypts the data key; derived from private, so that there is only one key file
}

func newNodeKey(private *ecdsa.PrivateKey) (*nodeKey, error) {
	seed, err := private.Bytes()
	if err != nil {
		return nil, err
	}
	recipient, err := hpke.DHKEM(ecdh.X25519()).DeriveKeyPair(seed)
	return &nodeKey{private, pki.KeyFingerprint(private.Public()), recipient}, err
}

// public returns the metadata entry for k, without a data key.
func (k *nodeKey) public(host helenus.HostID) meta.NodeKey {
	return meta.NodeKey{Host: host, TLS: k.fingerprint, Recipient: k.recipient.PublicKey().Bytes()}
}

// secrets are the private parts of a meta.Security.
type secrets struct {
	dataKey   []byte
	authority *pki.Authority
	gossipKey []byte
}

// encodedSecrets is the plaintext of meta.Security.Secrets.
type encodedSecrets struct {
	Authority []byte // PEM
	GossipKey []byte
}

// decrypt returns the secrets of s. encryptedKey is this node's copy of the data key.
func (k *nodeKey) decrypt(s *meta.Security, encryptedKey []byte) (*secrets, error) {
	dataKey, err := hpke.Open(k.recipient, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(dataKeyInfo), encryptedKey)
	if err != nil {
		return nil, err
	}
	aead, err := newAEAD(dataKey)
	if err != nil {
		return nil, err
	}
	plaintext, err := aead.Open(nil, nil, s.Secrets, nil)
	if err != nil {
		return nil, err
	}
	var e encodedSecrets
	if err := codec.Decode(plaintext, &e); err != nil {
		return nil, err
	}
	authority, err := pki.Parse(e.Authority)
	if err != nil {
		return nil, err
	}
	return &secrets{dataKey, authority, e.GossipKey}, nil
}

func newAEAD(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// rekey replaces the secrets in s with the given CA and a newly generated gossip key. It encrypts them with a new data
// key, which only the nodes in s.Nodes can decrypt.
func rekey(s *meta.Security, authority *pki.Authority) error {
	text, err := authority.PEM()
	if err != nil {
		return err
	}
	dataKey := randomBytes(keyBytes)
	aead, err := newAEAD(dataKey)
	if err != nil {
		return err
	}
	s.Chain = authority.Chain()
	s.Rekey = false
	s.Secrets = aead.Seal(nil, nil, codec.Append(nil, encodedSecrets{text, randomBytes(keyBytes)}), nil)
	for i := range s.Nodes {
		if err := share(&s.Nodes[i], dataKey); err != nil {
			return err
		}
	}
	return nil
}

// share encrypts the data key for a node.
func share(to *meta.NodeKey, dataKey []byte) error {
	recipient, err := hpke.DHKEM(ecdh.X25519()).NewPublicKey(to.Recipient)
	if err == nil {
		to.DataKey, err = hpke.Seal(recipient, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(dataKeyInfo), dataKey)
	}
	if err != nil {
		return fmt.Errorf("encrypt the data key for host %s: %w", to.Host, err)
	}
	return nil
}

// newAuthority parses the CA that an operator has supplied in PEM format. If the argument is empty, it generates a new
// CA.
func newAuthority(supplied []byte, now time.Time) (*pki.Authority, error) {
	if len(supplied) == 0 {
		// The random suffix gives successive CAs different names, which keeps clients from confusing their chains.
		return pki.New(fmt.Sprintf("Helenus CA %x", randomBytes(4)), now.AddDate(0, 0, -1),
			now.AddDate(authorityYears, 0, 0))
	}
	authority, err := pki.Parse(supplied)
	if err != nil {
		return nil, fmt.Errorf("cannot use the CA: %w; it must have the private key, the CA's certificate, and then "+
			"the certificates of its issuers", err)
	}
	if c := authority.Certificate(); now.Before(c.NotBefore) || now.After(c.NotAfter) {
		return nil, fmt.Errorf("cannot use the CA: it is valid only from %s to %s; supply a current one, or correct "+
			"this host's clock", formatTime(c.NotBefore), formatTime(c.NotAfter))
	}
	if err := authority.Check(pki.Subject{
		Hosts:     []string{"localhost", "127.0.0.1"},
		URI:       nodeURI(helenus.HostID{}),
		NotBefore: now,
		NotAfter:  now.Add(time.Minute),
	}); err != nil {
		return nil, fmt.Errorf("cannot use the CA: clients would reject its certificates: %w; it needs the key usage "+
			"keyCertSign, and must have no name constraints", err)
	}
	return authority, nil
}

// newSecurity returns the credentials of a new cluster whose only node is founder.
func newSecurity(founder meta.NodeKey, supplied []byte, now time.Time) (*meta.Security, error) {
	authority, err := newAuthority(supplied, now)
	if err != nil {
		return nil, err
	}
	s := &meta.Security{Nodes: []meta.NodeKey{founder}}
	return s, rekey(s, authority)
}

// randomBytes always uses crypto/rand, never the node's seeded source, because the result is a secret.
func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // crashes the process rather than fail
	return b
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
