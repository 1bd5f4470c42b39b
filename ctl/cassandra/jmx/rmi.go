package jmx

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha1"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	// loginTimeout bounds connecting and logging in. It leaves time to answer a prompt of ssh.
	loginTimeout  = time.Minute
	logoutTimeout = time.Second
)

// The bytes of RMI's transport protocol.
const (
	// greeting selects version 2 of the stream protocol, and gives the client's address, which the server ignores. Its
	// port is a line feed, so that an HTTP server rejects the greeting at once instead of waiting for more.
	greeting        = "JRMI\x00\x02\x4b" + "\x00\x00" + "\x00\x00\x00\n"
	protocolAck     = 0x4e
	callMessage     = 0x50
	returnMessage   = 0x51
	exceptionReturn = 2
	tlsAlert        = 0x15 // the first byte with which a TLS server rejects plaintext
)

// The remote methods, each as its name and descriptor.
const (
	jName    = "Ljavax/management/ObjectName;"
	jPacked  = "Ljava/rmi/MarshalledObject;"
	jSubject = "Ljavax/security/auth/Subject;"
	jString  = "Ljava/lang/String;"
	jObject  = "Ljava/lang/Object;"

	newClient          = "newClient(" + jObject + ")Ljavax/management/remote/rmi/RMIConnection;"
	getConnectionID    = "getConnectionId()" + jString
	closeConnection    = "close()V"
	getAttribute       = "getAttribute(" + jName + jString + jSubject + ")" + jObject
	getAttributes      = "getAttributes(" + jName + "[" + jString + jSubject + ")Ljavax/management/AttributeList;"
	setAttribute       = "setAttribute(" + jName + jPacked + jSubject + ")V"
	invoke             = "invoke(" + jName + jString + jPacked + "[" + jString + jSubject + ")" + jObject
	queryNames         = "queryNames(" + jName + jPacked + jSubject + ")Ljava/util/Set;"
	addListeners       = "addNotificationListeners([" + jName + "[" + jPacked + "[" + jSubject + ")[Ljava/lang/Integer;"
	fetchNotifications = "fetchNotifications(JIJ)Ljavax/management/remote/NotificationResult;"
)

// objectID identifies a remote object. The zero value is the registry.
type objectID [22]byte

// request is an encoded call of a remote method.
type request struct {
	*encoder
	void bool // the method returns nothing
}

// start begins a call with its primitive arguments. The caller appends the others.
func (id objectID) start(operation int32, hash uint64, primitives ...any) *encoder {
	e := &encoder{data: []byte{callMessage}}
	e.raw(uint32(streamHeader))
	e.block(append([]any{id, operation, hash}, primitives...)...)
	return e
}

// method begins a call of a method, which RMI identifies by a hash of its name and descriptor.
func (id objectID) method(descriptor string, primitives ...any) request {
	var text encoder
	text.utf(descriptor)
	sum := sha1.Sum(text.data)
	return request{id.start(-1, binary.LittleEndian.Uint64(sum[:]), primitives...), strings.HasSuffix(descriptor, ")V")}
}

// with appends arguments that are objects.
func (r request) with(args ...any) request {
	for _, arg := range args {
		r.value(arg)
	}
	return r
}

// lookup asks the registry for the JMX server. The registry predates method hashes, and numbers its methods.
func lookup() request {
	const method, interfaceHash = 2, 0x44154dc9d4e63bdf
	return request{encoder: objectID{}.start(method, interfaceHash)}.with("jmxrmi")
}

// conn is a connection of RMI's transport protocol.
type conn struct {
	net.Conn
	in     *bufio.Reader
	secure bool
}

// session is a connection with the server's RMIConnection object for it.
type session struct {
	*conn
	object objectID
	used   time.Time
}

func (s *session) encode(c Call) request {
	bean := objectName(c.Bean)
	switch c.Kind {
	case Get:
		return s.object.method(getAttribute).with(bean, c.Name, nil)
	case GetAll:
		return s.object.method(getAttributes).with(bean, array{jString, c.Args}, nil)
	case Set:
		return s.object.method(setAttribute).with(bean, packed{attribute{c.Name, c.Args[0]}}, nil)
	case Query:
		return s.object.method(queryNames).with(bean, nil, nil)
	}
	signature := make([]string, len(c.Args))
	for i, arg := range c.Args {
		signature[i] = parameterType(arg)
	}
	return s.object.method(invoke).with(bean, c.Name, packed{array{jObject, c.Args}}, signature, nil)
}

func (s *session) addListener(bean string) request {
	return s.object.method(addListeners).with(array{jName, []any{objectName(bean)}}, array{jPacked, []any{nil}}, nil)
}

// logout frees the session on the server, which otherwise keeps a thread for it until it times out.
func (s *session) logout() {
	ctx, cancel := context.WithTimeout(context.Background(), logoutTimeout)
	defer cancel()
	_, _ = s.call(ctx, s.object.method(closeConnection))
	_ = s.Close()
}

// login finds the JMX server in the registry, and opens a session with it.
//
// The registry's response has the server's host and port. The host is ignored: it is often a loopback or private
// address that means nothing to the client, and the password must go only to the host that the user named.
func (c *Client) login(ctx context.Context) (*session, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, loginTimeout, fmt.Errorf("no response within %s", loginTimeout))
	defer cancel()

	registry, err := c.connect(ctx, c.address, c.opt.TLS)
	if c.opt.TLS != nil && errors.Is(err, ErrNoTLS) {
		registry, err = c.connect(ctx, c.address, nil) // a server may use TLS although its registry does not
	}
	if err != nil {
		return nil, err
	}

	server, err := registry.reference(ctx, lookup())
	switch {
	case err != nil:
	case server.secure && c.opt.TLS == nil:
		err = ErrNeedsTLS
	case !server.secure && c.opt.TLS != nil:
		err = ErrNoTLS
	case c.opt.WithholdPassword:
		err = ErrWithheld
	}
	if err != nil {
		_ = registry.Close()
		return nil, err
	}

	host, port, _ := net.SplitHostPort(c.address) // it has been dialed, so it is valid
	if port == server.port && server.secure == registry.secure {
		return c.open(ctx, registry, server)
	}

	second, err := c.connect(ctx, net.JoinHostPort(host, server.port), c.opt.TLS)
	if err == nil {
		var s *session
		if s, err = c.open(ctx, second, server); s != nil || !isGone(err) {
			_ = registry.Close()
			return s, err
		}
	}

	// The server may share the registry's port, which is forwarded under another number, as containers often do.
	if server.secure == registry.secure {
		if s, again := c.open(ctx, registry, server); s != nil || !isGone(again) {
			return s, again
		}
	}
	_ = registry.Close()
	return nil, fmt.Errorf("%w: %w", ErrSecondPort, err)
}

// isGone reports whether err says that the connection does not lead to the remote object.
func isGone(err error) bool {
	var thrown *Exception
	return !errors.As(err, &thrown) || thrown.Has("NoSuchObjectException")
}

// open logs in. It closes nc if that fails.
func (c *Client) open(ctx context.Context, nc *conn, server reference) (*session, error) {
	var credentials any
	if c.opt.Username != "" {
		credentials = []string{c.opt.Username, c.opt.Password}
	}
	own, err := nc.reference(ctx, server.id.method(newClient).with(credentials))
	if err != nil {
		_ = nc.Close()
		return nil, err
	}
	return &session{conn: nc, object: own.id}, nil
}

func (c *Client) connect(ctx context.Context, address string, config *tls.Config) (*conn, error) {
	nc, err := c.opt.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	if config != nil {
		config = config.Clone()
		host, _, _ := net.SplitHostPort(address)
		config.ServerName = cmp.Or(config.ServerName, host)
		secure := tls.Client(nc, config)
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = nc.Close()
			if hungUp(err) || errors.As(err, new(tls.RecordHeaderError)) {
				err = ErrNoTLS
			}
			return nil, err
		}
		nc = secure
	}
	out := &conn{nc, bufio.NewReader(nc), config != nil}
	if err := out.guard(ctx, out.greet); err != nil {
		return nil, err
	}
	return out, nil
}

func (c *conn) greet() error {
	if _, err := c.Write([]byte(greeting)); err != nil {
		return err
	}
	d := newDecoder(c.in)
	switch first := d.byte(); {
	case d.err != nil && !hungUp(d.err):
		return d.err
	case first == tlsAlert:
		return ErrNeedsTLS
	case first != protocolAck:
		return ErrNotJMX
	}
	d.utf() // the client's host and port, as the server sees them
	d.number(4)
	return d.err
}

// guard runs I/O on the connection until ctx ends. It closes the connection after any failure.
func (c *conn) guard(ctx context.Context, run func() error) error {
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	err := run()
	if !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		_ = c.Close()
	}
	return err
}

// exchange sends requests and reads their responses. It does both at once, because the server stops reading while its
// responses are not being read.
func (c *conn) exchange(ctx context.Context, requests ...request) ([]Result, error) {
	var out []byte
	for _, r := range requests {
		out = append(out, r.data...)
	}
	results, written := make([]Result, len(requests)), make(chan struct{})
	go func() {
		defer close(written)
		_, _ = c.Write(out) // if it fails, so does reading
	}()
	err := c.guard(ctx, func() (err error) {
		d := newDecoder(c.in)
		for i, r := range requests {
			results[i], err = d.response(r.void)
			if err != nil {
				return err
			}
		}
		<-written
		return nil
	})
	<-written
	return results, err
}

// call is exchange for one request. It returns an exception as an error.
func (c *conn) call(ctx context.Context, r request) (any, error) {
	results, err := c.exchange(ctx, r)
	if err == nil && results[0].Thrown != nil {
		err = results[0].Thrown
	}
	return results[0].Value, err
}

// response reads the response to one call.
func (d *decoder) response(void bool) (Result, error) {
	d.handles = nil
	const headerBytes = 15 // the kind of return, and an ID that only the distributed garbage collector uses
	if d.byte() != returnMessage || d.number(4) != streamHeader || d.byte() != tagBlock || d.byte() != headerBytes {
		d.failf("not a response to a call")
	}
	threw := d.byte() == exceptionReturn
	d.bytes(headerBytes - 1)
	if void && !threw {
		return Result{}, d.err
	}
	v := d.value()
	thrown, ok := v.(*Exception)
	switch {
	case d.err != nil:
		return Result{}, d.err
	case !threw:
		return Result{Value: v}, nil
	case !ok:
		return Result{}, fmt.Errorf("the server threw a %T", v)
	case thrown.remote:
		return Result{}, thrown
	}
	return Result{Thrown: thrown}, nil
}

// reference says where a remote object is.
type reference struct {
	id     objectID
	port   string
	secure bool
}

// reference makes a call that returns the stub of a remote object.
func (c *conn) reference(ctx context.Context, r request) (reference, error) {
	stub, err := c.call(ctx, r)
	if err != nil {
		return reference{}, err
	}
	return parseStub(stub)
}

// parseStub decodes the serialized form of java.rmi.server.RemoteObject.
func parseStub(stub any) (r reference, err error) {
	if handler := field(stub, "h"); handler != nil { // the stub is a dynamic proxy
		stub = handler
	}
	o, ok := stub.(*object)
	if !ok {
		return r, ErrNotJMX
	}
	d := newDecoder(bufio.NewReader(bytes.NewReader(o.data)))
	if d.utf() == "UnicastRef2" {
		d.byte() // whether there is a socket factory
	}
	d.utf() // the host
	r.port = strconv.FormatUint(d.number(4), 10)
	copy(r.id[:], d.bytes(len(r.id)))
	r.secure = slices.ContainsFunc(o.extra, func(v any) bool {
		factory, ok := v.(*object)
		return ok && strings.Contains(strings.ToLower(factory.class.name), "ssl")
	})
	if d.err != nil {
		return r, fmt.Errorf("cannot decode the address of the JMX server: %w", d.err)
	}
	return r, nil
}

// hungUp reports whether err means that the server closed the connection.
func hungUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)
}
