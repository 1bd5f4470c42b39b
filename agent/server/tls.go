package server

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"sync/atomic"

	"helenus/internal/acceptor"
	"helenus/internal/pki"
)

// secure wraps nc in TLS if it is enabled. The handshake runs in the first read, so a slow client does not block the
// accept loop and is subject to the watchdog.
func (s *Server) secure(nc net.Conn) net.Conn {
	switch {
	case s.opts.TLS == nil:
		return nc
	case s.opts.TLSOptional:
		return &maybeTLS{Conn: nc, config: s.opts.TLS()}
	}
	return tls.Server(nc, s.opts.TLS())
}

// maybeTLS detects TLS from a connection's first byte: a handshake record starts with 22, a CQL frame with its protocol
// version.
type maybeTLS struct {
	net.Conn // the socket
	config   *tls.Config
	chosen   atomic.Pointer[net.Conn] // set by the first read, which precedes all writes
}

const handshakeRecord = 22

// Read implements net.Conn.
func (m *maybeTLS) Read(b []byte) (int, error) {
	if c := m.chosen.Load(); c != nil {
		return (*c).Read(b)
	}
	first := make([]byte, 1)
	if _, err := io.ReadFull(m.Conn, first); err != nil {
		return 0, err
	}
	var c net.Conn = acceptor.NewUnread(m.Conn, first...)
	if first[0] == handshakeRecord {
		c = tls.Server(c, m.config)
	}
	m.chosen.Store(&c)
	return c.Read(b)
}

// Write implements net.Conn.
func (m *maybeTLS) Write(b []byte) (int, error) {
	if c := m.chosen.Load(); c != nil {
		return (*c).Write(b)
	}
	return m.Conn.Write(b)
}

// Close implements net.Conn.
func (m *maybeTLS) Close() error {
	if c := m.chosen.Load(); c != nil {
		return (*c).Close()
	}
	return m.Conn.Close()
}

// CloseWrite half-closes the connection, so that the client can still read the final response.
func (m *maybeTLS) CloseWrite() error {
	if c := m.chosen.Load(); c != nil {
		if half, ok := (*c).(interface{ CloseWrite() error }); ok {
			return half.CloseWrite()
		}
	}
	return net.ErrClosed
}

// tlsState returns the state of a connection's TLS session, or false if it is not encrypted. Call it only after the
// first read has returned; before that, the handshake may hold the TLS connection's lock.
func tlsState(nc net.Conn) (tls.ConnectionState, bool) {
	if m, ok := nc.(*maybeTLS); ok {
		if c := m.chosen.Load(); c != nil {
			nc = *c
		}
	}
	if t, ok := nc.(*tls.Conn); ok {
		return t.ConnectionState(), true
	}
	return tls.ConnectionState{}, false
}

// tlsInfo returns the TLS version and cipher suite under their Java names; see tlsState.
func tlsInfo(nc net.Conn) (version, cipher string) {
	state, ok := tlsState(nc)
	if !ok {
		return "", ""
	}
	return pki.VersionName(state.Version), tls.CipherSuiteName(state.CipherSuite)
}

// peerCertificate returns the client's certificate, or nil if it presented none; see tlsState. Options.TLS must verify
// every certificate that it asks for.
func peerCertificate(nc net.Conn) *x509.Certificate {
	if state, _ := tlsState(nc); len(state.PeerCertificates) > 0 {
		return state.PeerCertificates[0]
	}
	return nil
}
