package httpapi

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"sync"

	"helenus/agent/security/audit"
	"helenus/internal/acceptor"
	"helenus/internal/adminapi/adminsocket"
	"helenus/internal/adminapi/operation"
	"helenus/internal/pki"
)

// tlsHandshake is the first byte of every TLS connection, and of no HTTP request.
const tlsHandshake = 0x16

// connection is an accepted connection, which may turn out to use TLS. One port serves both, so that nodetool's single
// port number is enough. The first Read decides, on the connection's own goroutine and under the server's timeouts.
type connection struct {
	net.Conn
	server *Server
	idle   *acceptor.Idle
	user   func() (adminsocket.Peer, error) // nil unless this is the Unix socket
	ctx    context.Context                  // of the connection's requests
	cancel context.CancelFunc               // ends ctx

	stream io.ReadWriter        // nil until the first Read
	tls    *tls.ConnectionState // nil without TLS
}

type connectionKey struct{}

// connectionOf returns the connection of a request. If the request did not arrive through Server.Run, it is treated as
// coming from a plain TCP connection.
func connectionOf(r *http.Request) *connection {
	if c, ok := r.Context().Value(connectionKey{}).(*connection); ok {
		return c
	}
	return &connection{idle: new(acceptor.Idle)}
}

// listener wraps the connections that it accepts.
type listener struct {
	net.Listener
	server *Server
	idle   *acceptor.Idle
}

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &connection{Conn: nc, server: l.server, idle: l.idle}
	if socket, ok := nc.(*net.UnixConn); ok {
		c.stream, c.user = nc, sync.OnceValues(func() (adminsocket.Peer, error) { return adminsocket.PeerOf(socket) })
	}
	return c, nil
}

// Read implements net.Conn.
func (c *connection) Read(b []byte) (int, error) {
	if c.stream == nil {
		if err := c.negotiate(); err != nil {
			return 0, err
		}
	}
	return c.stream.Read(b)
}

// Write implements net.Conn.
func (c *connection) Write(b []byte) (int, error) {
	if c.stream == nil {
		return c.Conn.Write(b)
	}
	return c.stream.Write(b)
}

// Close implements net.Conn.
func (c *connection) Close() error {
	c.cancel()
	return c.Conn.Close()
}

// CloseWrite lets net/http deliver a response before it closes a connection with an unread request body.
func (c *connection) CloseWrite() error {
	if s, ok := c.stream.(interface{ CloseWrite() error }); ok {
		return s.CloseWrite()
	}
	return nil
}

func (c *connection) negotiate() error {
	var first [1]byte
	if _, err := io.ReadFull(c.Conn, first[:]); err != nil {
		return err
	}
	plain := acceptor.NewUnread(c.Conn, first[0])
	c.stream = plain
	if first[0] != tlsHandshake {
		return nil
	}
	if c.server.opt.TLS == nil {
		// Reply in plain HTTP at once, from which the client can tell that this port has no TLS. Left to itself, the
		// HTTP parser might keep waiting for a line break in the TLS handshake.
		_, _ = io.WriteString(c.Conn, "HTTP/1.1 400 Bad Request\r\n\r\n")
		return io.EOF
	}
	secure := tls.Server(plain, c.server.opt.TLS())
	c.stream = secure
	if err := secure.Handshake(); err != nil {
		if !errors.Is(err, io.EOF) && !errors.Is(err, os.ErrDeadlineExceeded) {
			c.server.opt.Audit.Record(recordOf(audit.AdminRefused, operation.Caller{Address: c.RemoteAddr().String()},
				"TLS handshake", pki.DescribeHandshakeError(err)))
		}
		return io.EOF
	}
	state := secure.ConnectionState()
	c.tls = &state
	acceptor.AtExpiry(c.ctx, state, func() { _ = c.Close() }) // the client sees any error
	return nil
}

// remoteAddr returns the IP address from which a request came. It is invalid for the Unix socket.
func remoteAddr(r *http.Request) netip.Addr {
	at, _ := netip.ParseAddrPort(r.RemoteAddr)
	return at.Addr().Unmap()
}

// localAddr returns the IP address at which a request arrived. It is invalid for the Unix socket.
func localAddr(r *http.Request) netip.Addr {
	if at, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr); ok {
		return at.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// confidential reports whether a request is safe from eavesdroppers: it uses TLS, or never left this machine.
func confidential(r *http.Request) bool {
	from := remoteAddr(r)
	if r.TLS != nil || connectionOf(r).user != nil {
		return true
	}
	return from.IsLoopback() || (from.IsValid() && from == localAddr(r))
}
