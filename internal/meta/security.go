package meta

import (
	"fmt"
	"slices"

	"helenus"
)

// Security holds the credentials of a cluster that manages its own certificates. Package agent/security/ca interprets
// it; see agent/security/ca/doc.go. It contains no secret in plaintext.
type Security struct {
	// Version counts the changes of this struct.
	Version uint64
	// Chain is the CA's certificate, followed by the certificates of its issuers if it is an organization's
	// intermediate CA. All certificates are in DER.
	Chain [][]byte
	// Previous is the Chain that a CA rotation replaces, until the rotation is finished. Cross is the new CA's
	// certificate signed by the previous CA, for clients that trust only that one. It is nil if both have the same
	// root.
	Previous [][]byte
	Cross    []byte
	// Secrets holds the CA's private key and the gossip key, encrypted with a data key. Each node has a copy of the
	// data key that only it can decrypt.
	Secrets []byte
	// Nodes are the keys of all members, and of nodes that have redeemed a join token but have not started yet.
	Nodes []NodeKey
	// Revoked lists removed nodes. Their host ids can never be used again.
	Revoked []Revocation
	// Rekey is set when a node has been revoked, until the data key and the gossip key, which it knows, are replaced.
	Rekey bool
	// Exposed reports that a node that held the current CA key was removed without erasing it.
	Exposed bool
	Tokens  []JoinToken
	Clients []ClientCertificate
	// InstanceToken is the public key of the standing join token of EC2 instances, or nil. That token neither expires
	// nor is used up, but it admits only a caller that EC2 vouches for; see agent/cluster/ec2/doc.go.
	InstanceToken []byte `cbor:",omitzero"`
}

// Fingerprint is the SHA-256 hash of a public key or of a certificate.
type Fingerprint = [32]byte

// NodeKey binds a host id to the node's keys.
type NodeKey struct {
	Host helenus.HostID
	TLS  Fingerprint // of the public key in the node's certificates
	// Address is where the node has joined from. It lets operators recognize a node that has not started yet.
	Address string `cbor:",omitzero"`
	// Recipient is the public key with which DataKey is encrypted. DataKey is empty until a node that has the data key
	// has encrypted it for this one.
	Recipient, DataKey []byte
	// Instance is the zero value unless the node runs on EC2.
	Instance Instance `cbor:",omitzero"`
	// Replaces is the member that this node was admitted to replace. It reserves that member from the moment of the
	// admission, which is before the node first starts.
	Replaces helenus.HostID `cbor:",omitzero"`
}

// Instance is the EC2 instance that a node runs on.
type Instance struct {
	Region, Zone, ID string
	Group            string // its Auto Scaling group, or ""
	// Terminated records that EC2 has reported the instance as terminated, which it does for only about an hour.
	Terminated bool
}

// Revocation identifies a removed node.
type Revocation struct {
	Host helenus.HostID
	TLS  Fingerprint
	// Instance is the ID of the node's EC2 instance, if it had one.
	Instance string `cbor:",omitzero"`
}

// JoinToken is the verifier of a join token. The token itself, which is the private key, is not stored.
type JoinToken struct {
	PublicKey []byte // Ed25519
	Expires   int64  // Unix seconds
	Uses      int    // how many more nodes can join with it
	Creator   string
}

// ClientCertificate records a client certificate that the cluster has issued. Only recorded certificates are accepted,
// so deleting the record revokes the certificate.
type ClientCertificate struct {
	Certificate Fingerprint
	Identity    string
	Expires     int64 // Unix seconds
	// Creator says who has issued it; see report.Creator.
	Creator string `cbor:",omitzero"`
}

// Node returns the key of a host, or nil if there is none. s may be nil.
func (s *Security) Node(host helenus.HostID) *NodeKey {
	if s == nil {
		return nil
	}
	if i := slices.IndexFunc(s.Nodes, func(k NodeKey) bool { return k.Host == host }); i >= 0 {
		return &s.Nodes[i]
	}
	return nil
}

// IsRevoked reports whether a host was removed from the cluster. s may be nil.
func (s *Security) IsRevoked(host helenus.HostID) bool {
	return s != nil && slices.ContainsFunc(s.Revoked, func(r Revocation) bool { return r.Host == host })
}

// Clone returns a copy of s whose lists can be modified.
func (s *Security) Clone() *Security {
	c := *s
	c.Nodes, c.Revoked = slices.Clone(s.Nodes), slices.Clone(s.Revoked)
	c.Tokens, c.Clients = slices.Clone(s.Tokens), slices.Clone(s.Clients)
	return &c
}

// Revoke moves a host's key to the revoked ones. It modifies s, which must be a clone. erased reports that the node
// deletes its private key, which makes its copy of the secrets unreadable.
func (s *Security) Revoke(host helenus.HostID, erased bool) {
	key := s.Node(host)
	if key == nil {
		return
	}
	s.Revoked = append(s.Revoked, Revocation{host, key.TLS, key.Instance.ID})
	s.Rekey, s.Exposed = true, s.Exposed || !erased
	s.InstanceToken = nil // the node has read it, and could pose as a member to the next instance
	s.Nodes = slices.DeleteFunc(s.Nodes, func(k NodeKey) bool { return k.Host == host })
}

// SetSecurity replaces the State's Security. It is a compare-and-set: Security.Version must still equal the version of
// the State's Security, or be zero if the State has no Security.
type SetSecurity struct{ Security Security }

// Depart ends the access of a decommissioned node; see State.Departing.
type Depart struct {
	Host   helenus.HostID
	Erased bool // the node has deleted its private key
}

// Kind implements Change.
func (SetSecurity) Kind() string { return "set_security" }

// Kind implements Change.
func (Depart) Kind() string { return "depart" }

func (ss SetSecurity) apply(s *State) (*State, error) {
	var was uint64
	if s.Security != nil {
		was = s.Security.Version
	}
	switch {
	case len(ss.Security.Chain) == 0:
		return nil, fmt.Errorf("meta: the security settings have no CA certificate")
	case was != ss.Security.Version:
		return nil, helenus.Invalid("the cluster's credentials were changed concurrently; retry")
	}
	n := s.clone()
	n.Security = &ss.Security
	n.Security.Version++
	return n, nil
}

func (d Depart) apply(s *State) (*State, error) {
	if !slices.Contains(s.Departing, d.Host) {
		return s, nil
	}
	n := s.clone()
	n.Departing = slices.DeleteFunc(slices.Clone(s.Departing), func(id helenus.HostID) bool { return id == d.Host })
	if len(n.Departing) == 0 {
		n.Departing = nil
	}
	n.revoke(d.Host, d.Erased)
	return n, nil
}

// dismiss ends the access of the nodes that are members in old but not in s. Doing this in the same change that removes
// them leaves no window in which a removed node is still trusted. Decommissioned nodes become Departing instead.
func (s *State) dismiss(old *State) {
	if slices.Equal(old.Nodes, s.Nodes) {
		return
	}
	for _, n := range old.Nodes {
		switch m := old.Movement; {
		case s.Node(n.HostID) != nil:
		case m != nil && slices.Contains(m.Voluntary, n.HostID) && !slices.Contains(m.Lost, n.HostID):
			s.Departing = append(slices.Clip(s.Departing), n.HostID)
		default:
			s.revoke(n.HostID, false)
		}
	}
}

// revoke revokes a host's key, if it has one, in the State that Apply is building.
func (s *State) revoke(host helenus.HostID, erased bool) {
	if s.Security.Node(host) != nil {
		s.Security = s.Security.Clone()
		s.Security.Revoke(host, erased)
		s.Security.Version++
	}
}

// moveReservation makes the key that was admitted to replace one member, if there is such a key, replace another. It
// modifies s, which must be unpublished.
func (s *State) moveReservation(from, to helenus.HostID) {
	if s.Security == nil {
		return
	}
	if i := slices.IndexFunc(s.Security.Nodes, func(k NodeKey) bool { return k.Replaces == from }); i >= 0 {
		s.Security = s.Security.Clone()
		s.Security.Nodes[i].Replaces = to
		s.Security.Version++
	}
}

// revokeTokensOfDropped revokes the join tokens that were created by roles that old has and s lacks. It modifies s,
// which must be unpublished.
func (s *State) revokeTokensOfDropped(old *State) {
	orphaned := func(t JoinToken) bool { return old.Roles.Find(t.Creator) != nil && s.Roles.Find(t.Creator) == nil }
	if s.Security == nil || !slices.ContainsFunc(s.Security.Tokens, orphaned) {
		return
	}
	s.Security = s.Security.Clone()
	s.Security.Tokens = slices.DeleteFunc(s.Security.Tokens, orphaned)
	s.Security.Version++
}
