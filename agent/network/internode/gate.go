package internode

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"helenus"
	"helenus/agent/config"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
	"helenus/internal/pki"
)

// Keys looks up the node that holds a certificate's key. *trust.Identity implements it.
type Keys interface {
	Identify(*x509.Certificate) (host helenus.HostID, revoked bool)
}

// Gate implements wire.Gate: it decides what a peer may do on the storage port.
//
// With managed certificates, a peer is identified by its key. Otherwise it is who it claims to be, as far as
// server_encryption_options lets it connect at all, and only its source address protects admin operations.
type Gate struct{ opts *Options }

// Gate returns the Gate that matches the Dialer's configuration.
func (d *Dialer) Gate() Gate { return Gate{&d.opts} }

// checksKeys reports whether peers are identified by their keys. While an open cluster is being secured, some have
// none.
func (o *Options) checksKeys() bool { return o.Keys != nil && !o.Encryption.Optional }

// Version implements wire.Gate.
func (g Gate) Version() uint64 { return uint64(g.opts.States.State().Epoch) }

// Admit implements wire.Gate.
func (g Gate) Admit(p wire.Peer) (wire.Access, error) {
	s := g.opts.States.State()
	if err := g.authenticate(s, p); err != nil {
		return wire.JoinAccess, err
	}
	if g.opts.GuardsOpenPort && !g.passesOpenPort(s, p) {
		return wire.JoinAccess, errNeedsSecret
	}

	member := s.Node(p.Host)
	switch {
	case member != nil && (g.opts.checksKeys() || g.isAt(member, p.Address.Addr())):
		return wire.OperateAccess, nil
	case member != nil || slices.Contains(s.Departing, p.Host):
		return wire.MemberAccess, nil
	case len(s.Nodes) == 0:
		// This node is joining. Members send it requests as soon as they have registered it, which may be before it
		// knows them. It has no data yet.
		return wire.MemberAccess, nil
	}
	return wire.JoinAccess, nil
}

var errNeedsSecret = errors.New("this node has an authenticator, so it admits no node without a secret. To add " +
	"one, first give all nodes the same cluster_secret, or see docs/operations/security.md#close-the-storage-port")

// passesOpenPort reports whether a node that authenticates its clients, but not all of its peers, accepts a peer.
// Without this check, any host could join the cluster and serve its rows without a login.
func (g Gate) passesOpenPort(s *meta.State, p wire.Peer) bool {
	switch {
	case slices.Contains(s.Departing, p.Host):
		return true
	case len(s.Nodes) == 1:
		// A second member would make this an open cluster, in which any host can claim to be that member.
		return false
	case len(s.Nodes) > 1 && (!p.IsNew || s.Node(p.Host) != nil):
		// The cluster is open already. A former member must get through, or it would never learn of its removal.
		return true
	case p.Certificate == nil:
		return false
	case g.opts.Keys == nil:
		return true // TLS has verified the certificate against the truststore
	}
	host, revoked := g.opts.Keys.Identify(p.Certificate)
	return host == p.Host && host != helenus.HostID{} && !revoked
}

// authenticate returns an error if an inbound connection does not meet server_encryption_options.
func (g Gate) authenticate(s *meta.State, p wire.Peer) error {
	e := &g.opts.Encryption
	switch {
	case p.Encrypted:
	case e.Optional || e.Internode == config.EncryptNone:
		return nil
	case slices.ContainsFunc(s.Nodes, func(m *meta.Node) bool {
		// The location comes from the metadata and the source address, never from what the peer claims.
		return g.opts.exempt(m) && g.isAt(m, p.Address.Addr()) && (p.Host == m.HostID || p.Host == helenus.HostID{})
	}):
		return nil
	default:
		return errors.New("this node accepts encrypted connections only: give the peer the same " +
			"server_encryption_options or cluster_secret")
	}
	// Reject certificates that are valid only for clients. Skip this check if outbound_keystore is set, because nodes
	// then connect with such certificates too.
	if p.Certificate != nil && !pki.IsServer(p.Certificate) && e.OutboundKeyFile == "" {
		return errors.New("a client certificate is not a node certificate: its extended key usage lacks serverAuth")
	}
	return g.Verify(p)
}

var errUnknownKey = errors.New("the certificate does not belong to a node of this cluster; " +
	"add the node with `helenus-agent join`")

// Verify implements wire.Gate.
func (g Gate) Verify(p wire.Peer) error {
	if g.opts.checksKeys() {
		if p.Certificate == nil {
			return errUnknownKey
		}
		switch host, revoked := g.opts.Keys.Identify(p.Certificate); {
		case revoked:
			return wire.ErrRemoved
		case host == helenus.HostID{}:
			return errUnknownKey
		case host != p.Host && p.Host != helenus.HostID{}:
			return fmt.Errorf("the certificate does not belong to host %s", p.Host)
		}
		return nil
	}

	// With require_endpoint_verification, a certificate must contain the member's address. A node that is not
	// a member yet may use any trusted certificate.
	if p.Certificate == nil || !g.opts.Encryption.VerifyHost || g.opts.Keys != nil {
		return nil
	}
	m := g.opts.States.State().Node(p.Host)
	if m == nil {
		return nil
	}
	if p.Certificate.VerifyHostname(m.Broadcast.Addr().String()) != nil {
		return fmt.Errorf("the certificate does not belong to host %s: it must contain the node's address, and both "+
			"addresses while that changes", p.Host)
	}
	return nil
}

// isAt reports whether a connection from the given address may come from member m. Linux gives all connections between
// loopback addresses the source 127.0.0.1, so those addresses count as one.
func (Gate) isAt(m *meta.Node, source netip.Addr) bool {
	return source == m.Broadcast.Addr() || source == m.Listen.Addr() ||
		(source.IsLoopback() && m.Listen.Addr().IsLoopback())
}
