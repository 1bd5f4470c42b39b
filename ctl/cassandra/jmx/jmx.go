// Package jmx is a client for Java Management Extensions (JMX) over RMI, the protocol of Cassandra's nodetool.
//
// A Client reads and writes attributes of MBeans, invokes their operations, and receives their notifications. It knows
// nothing about Cassandra. It follows the RMI wire protocol and the object serialization stream protocol of the Java SE
// specifications, and the interface javax.management.remote.rmi.RMIConnection.
//
// A serialization stream describes its own classes, so the client can read any object without knowing its class, and
// never runs code for it. Values have these Go types:
//
//	nil, bool, string       null, Boolean; String, ObjectName, InetAddress and enum constants
//	int64, float64          all integers; Float and Double
//	[]any                   arrays, lists, sets, and the rows of TabularData
//	map[string]any          maps, with their keys formatted by fmt.Sprint; CompositeData
//	*Exception              any Throwable
//
// Objects of other classes are opaque. Values may share memory, so callers must not modify them.
package jmx

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// idleMax limits the connections that a Client keeps for later calls.
	idleMax = 4
	// trustedIdleTime is how long an idle connection is used without a check. The server ends a session after two idle
	// minutes, and may also have restarted.
	trustedIdleTime = time.Second
	// checkTimeout bounds that check, because a firewall may have dropped the connection silently.
	checkTimeout = 10 * time.Second
)

// The errors of connecting and logging in. A rejected password is an *Exception of the class SecurityException.
var (
	ErrNotJMX     = errors.New("the port does not speak JMX")
	ErrNeedsTLS   = errors.New("the JMX server requires TLS")
	ErrNoTLS      = errors.New("the JMX server does not use TLS")
	ErrWithheld   = errors.New("the password would cross the network without TLS")
	ErrSecondPort = errors.New("JMX continues on a second port, which must be reachable too")
)

// Options say how a Client connects and logs in.
type Options struct {
	// Dial opens every connection. Those connections need not support deadlines.
	Dial               func(ctx context.Context, address string) (net.Conn, error)
	TLS                *tls.Config // nil means plaintext
	Username, Password string
	// WithholdPassword makes the client find the server, and then fail with ErrWithheld instead of logging in.
	WithholdPassword bool
}

// Client talks to one JMX server. It is safe for concurrent use, and opens one session for each concurrent caller. It
// never repeats a call.
type Client struct {
	address string
	opt     Options
	trusted time.Duration // trustedIdleTime, except in tests

	mu     sync.Mutex
	idle   []*session
	closed bool
}

// New returns a client for the server whose RMI registry is at host:port. It does not connect yet.
func New(address string, opt Options) *Client {
	return &Client{address: address, opt: opt, trusted: trustedIdleTime}
}

// Kind is what a Call does.
type Kind string

// The kinds of calls.
const (
	Get    Kind = "get"    // read the attribute Name
	GetAll Kind = "getall" // read the attributes that the arguments name, as a map; missing ones are omitted
	Set    Kind = "set"    // write the attribute Name, whose value is the only argument
	Invoke Kind = "invoke" // run the operation Name
	Query  Kind = "query"  // list the names of the MBeans that match the pattern in Bean
)

// Call is one request to an MBean.
type Call struct {
	Kind Kind
	Bean string // an object name
	Name string
	// Args also select among overloaded operations. The Go types string, int, int64, float64, bool, []string and
	// map[string]string stand for Java's String, int, long, double, boolean, String[] and Map.
	Args []any
}

// Result is the outcome of a Call: its value, or what the server threw.
type Result struct {
	Value  any
	Thrown *Exception
}

// Exception is a Java Throwable.
type Exception struct {
	Class   string // without its package
	Message string
	Cause   *Exception
	remote  bool // it is a RemoteException: RMI itself failed, and the connection is no longer usable
}

// Error returns the class and message of the innermost cause, because the outer ones only say who passed it on.
func (e *Exception) Error() string {
	root := e.Root()
	return strings.TrimSuffix(root.Class+": "+root.Message, ": ")
}

// Root returns the innermost cause.
func (e *Exception) Root() *Exception {
	for e.Cause != nil {
		e = e.Cause
	}
	return e
}

// Has reports whether the exception or one of its causes has one of the given classes.
func (e *Exception) Has(classes ...string) bool {
	return e != nil && (slices.Contains(classes, e.Class) || e.Cause.Has(classes...))
}

// Do runs calls in order, and returns a result for each. It sends them all without waiting for responses, so they take
// one round trip, and a call runs even if an earlier one has thrown. After an error, any of them may have run.
// Cancelling ctx ends the wait, but not the operation on the server.
func (c *Client) Do(ctx context.Context, calls ...Call) ([]Result, error) {
	s, err := c.acquire(ctx)
	if err != nil {
		return nil, err
	}
	requests := make([]request, len(calls))
	for i, call := range calls {
		requests[i] = s.encode(call)
	}
	results, err := s.exchange(ctx, requests...)
	if err != nil {
		_ = s.Close()
		return nil, err
	}
	c.release(s)
	return results, nil
}

// Close ends the idle sessions. Sessions in use end when their calls return.
func (c *Client) Close() {
	c.mu.Lock()
	idle := c.idle
	c.idle, c.closed = nil, true
	c.mu.Unlock()
	for _, s := range idle {
		s.logout()
	}
}

func (c *Client) acquire(ctx context.Context) (*session, error) {
	for s := c.takeIdle(); s != nil; s = c.takeIdle() {
		if time.Since(s.used) < c.trusted {
			return s, nil
		}
		check, cancel := context.WithTimeout(ctx, checkTimeout)
		_, err := s.call(check, s.object.method(getConnectionID))
		cancel()
		if err == nil {
			return s, nil
		}
		_ = s.Close()
	}
	return c.login(ctx)
}

func (c *Client) takeIdle() (s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := len(c.idle); n > 0 {
		s, c.idle = c.idle[n-1], c.idle[:n-1]
	}
	return s
}

func (c *Client) release(s *session) {
	s.used = time.Now()
	c.mu.Lock()
	keep := !c.closed && len(c.idle) < idleMax
	if keep {
		c.idle = append(c.idle, s)
	}
	c.mu.Unlock()
	if !keep {
		s.logout()
	}
}

// Notification is an event that an MBean has emitted.
type Notification struct {
	Source  string
	Message string
	Data    any
}

// Subscription receives the notifications of one MBean. It is not safe for concurrent use.
type Subscription interface {
	// Next waits for notifications for at most the given time. lost reports that the server's buffer overflowed, so
	// that some are missing before these.
	Next(ctx context.Context, wait time.Duration) (list []Notification, lost bool, err error)
	Close()
}

// subscription has a session of its own, because the server delivers the notifications of a session only once, and
// removes its listeners when it ends.
type subscription struct {
	session *session
	next    int64 // the sequence number of the first notification that has not been fetched
}

// notificationsMax limits the notifications in one response.
const notificationsMax = 1000

// Subscribe starts listening to an MBean. The caller must close the subscription.
func (c *Client) Subscribe(ctx context.Context, bean string) (Subscription, error) {
	s, err := c.acquire(ctx)
	if err != nil {
		return nil, err
	}
	sub := &subscription{session: s, next: -1}
	if _, err = s.call(ctx, s.addListener(bean)); err == nil {
		_, _, err = sub.Next(ctx, 0) // the response to -1 has the current sequence number
	}
	if err != nil {
		sub.Close()
		return nil, err
	}
	return sub, nil
}

// Next implements Subscription.
func (s *subscription) Next(ctx context.Context, wait time.Duration) (list []Notification, lost bool, err error) {
	v, err := s.session.call(ctx, s.session.object.method(fetchNotifications, s.next, int32(notificationsMax),
		wait.Milliseconds()))
	if err != nil {
		return nil, false, err
	}
	earliest, _ := field(v, "earliestSequenceNumber").(int64)
	next, ok := field(v, "nextSequenceNumber").(int64)
	if !ok {
		return nil, false, fmt.Errorf("expected notifications, got a %T", v)
	}
	lost, s.next = s.next >= 0 && earliest > s.next, next
	targeted, _ := field(v, "targetedNotifications").([]any)
	for _, one := range targeted {
		n := field(one, "notif")
		source, _ := field(n, "source").(string)
		message, _ := field(n, "message").(string)
		list = append(list, Notification{source, message, field(n, "userData")})
	}
	return list, lost, nil
}

// Close implements Subscription.
func (s *subscription) Close() { s.session.logout() }
