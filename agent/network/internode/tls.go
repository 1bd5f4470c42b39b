package internode

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"helenus/agent/config"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
)

// dialSecured opens a connection, with TLS if server_encryption_options requires it for that peer.
func (d *Dialer) dialSecured(ctx context.Context, at netip.AddrPort) (net.Conn, error) {
	c, err := d.reach(ctx, at)
	if err != nil {
		d.plain.remove(at) // the peer may be restarting, and then require TLS
	}
	if err != nil || !d.encrypts(at) || d.plain.has(at) {
		return c, err
	}

	settings := d.opts.TLS().Clone()
	settings.ServerName = at.Addr().String()
	if d.opts.checksKeys() {
		// Check the key already in the handshake, so that neither a hello nor gossip is sent to an impostor.
		settings.VerifyConnection = func(s tls.ConnectionState) error {
			return d.Gate().Verify(wire.Peer{Certificate: s.PeerCertificates[0]})
		}
	}

	secured := tls.Client(c, settings)
	if err = secured.HandshakeContext(ctx); err == nil {
		return wire.Secured{Conn: secured}, nil
	}

	_ = c.Close() // the handshake error is the one to report
	mayUsePlaintext := withoutTLS(err) && d.opts.Encryption.Optional
	if ctx.Err() == nil && !mayUsePlaintext {
		d.AvoidLocal(at)
	}

	switch {
	case ctx.Err() != nil: // a timeout, as with a paused node, is not a refusal
		return nil, err
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return nil, &wire.Error{
			Kind:   wire.Refused,
			To:     wire.Target{Addr: at},
			Reason: "TLS handshake failed: " + err.Error() + "; give both nodes the same cluster_secret or truststore",
		}
	case !withoutTLS(err):
		return nil, &wire.Error{
			Kind:   wire.Refused,
			To:     wire.Target{Addr: at},
			Reason: "TLS handshake failed: " + err.Error(),
		}
	case !d.opts.Encryption.Optional && d.member(at) == nil && wire.IsCassandra(ctx, d.opts.Dial, at.String()):
		return nil, &wire.Error{
			Kind:      wire.Unreachable,
			To:        wire.Target{Addr: at},
			Reason:    "it " + wire.CassandraRemedy,
			Cassandra: true,
		}
	case !d.opts.Encryption.Optional:
		return nil, &wire.Error{
			Kind: wire.Refused,
			To:   wire.Target{Addr: at},
			Reason: "the peer does not use TLS, or is stopping; give it this node's cluster_secret or " +
				"server_encryption_options, or set optional: true on this node to allow plaintext",
		}
	}

	d.plain.add(at)
	return d.reach(ctx, at)
}

// withoutTLS reports whether a handshake failed because the peer does not use TLS: it closed the connection, or sent
// something that is not a TLS record.
func withoutTLS(err error) bool {
	var other tls.RecordHeaderError
	return errors.As(err, &other) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET)
}

// encrypts reports whether connections to an address need TLS. A peer that is not in the metadata needs TLS, because
// its location is unknown.
func (d *Dialer) encrypts(at netip.AddrPort) bool {
	if d.opts.Encryption.Internode == config.EncryptNone {
		return false
	}
	if _, strict := d.strict.Load(at); strict {
		return true
	}
	m := d.member(at)
	return m == nil || !d.opts.exempt(m)
}

// member returns the member with a broadcast address, or nil.
func (d *Dialer) member(at netip.AddrPort) *meta.Node {
	nodes := d.opts.States.State().Nodes
	if i := slices.IndexFunc(nodes, func(m *meta.Node) bool { return m.Broadcast == at }); i >= 0 {
		return nodes[i]
	}
	return nil
}

// exempt reports whether internode_encryption allows plaintext between this node and m.
func (o *Options) exempt(m *meta.Node) bool {
	switch o.Encryption.Internode {
	case config.EncryptNone:
		return true
	case config.EncryptDCs:
		return m.Datacenter == o.Self.Datacenter
	case config.EncryptRacks:
		return m.Datacenter == o.Self.Datacenter && m.Rack == o.Self.Rack
	}
	return false
}
