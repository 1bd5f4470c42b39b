package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"helenus"
	"helenus/internal/cql/proto"
)

// Config configures a connection.
type Config struct {
	// Dial makes the connection.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Version forces a protocol version. If it is 0, the highest is tried first, and then the one before it.
	Version proto.Version
	// Compression is the algorithm to negotiate. v5 supports only LZ4.
	Compression proto.Compression
	// Username and Password are used if the node requires authentication.
	Username, Password string
	// Consistency of Query and Execute; the zero value means LOCAL_ONE.
	Consistency helenus.Consistency
	// InFlightMax limits outstanding requests; 0 means 2048.
	InFlightMax int
	// FrameSizeMax limits the size of a response; 0 means 256 MiB, the protocol's limit.
	FrameSizeMax int
	// DriverName is announced to the node.
	DriverName string
	// ThrowOnOverload asks an overloaded node to return errors instead of applying backpressure.
	ThrowOnOverload bool
}

const (
	inFlightDefault  = 2048
	inFlightLimit    = 1 << 15 // stream ids are 0 to 32767
	frameSizeDefault = 256 << 20
	eventsMax        = 256
)

// ErrBusy is returned by Go when InFlightMax requests are outstanding.
var ErrBusy = errors.New("client: too many requests in flight")

// ErrClosed is the error of requests on a connection after Close.
var ErrClosed = errors.New("client: connection closed")

// Conn is a connection to one node. It is safe for concurrent use.
type Conn struct {
	cfg     Config
	addr    string
	nc      net.Conn
	version proto.Version
	dec     proto.Decoder

	events       chan proto.Event
	eventsMissed atomic.Int64
	try          func([]byte) int // non-blocking write
	freed        chan struct{}    // capacity 1; wakes a goroutine that is waiting for a stream
	kick         chan struct{}    // capacity 1; tells writeLoop to send the bytes in out
	dead         chan struct{}    // closed after err is set
	finished     sync.WaitGroup

	// spare is the buffer that is being written to the socket, and out is the part of it that is still unwritten. Only
	// the goroutine that set the flag writing may use them.
	spare, out []byte

	mu      sync.Mutex // guards the fields below
	w       *proto.Writer
	pending []*Call // by stream
	free    []int16 // free stream IDs
	waiting int     // goroutines waiting for a stream
	reading bool    // the reader is dispatching and will flush afterwards
	writing bool
	err     error
}

// forgotten reports whether call is the placeholder that forget leaves for a canceled call. The placeholder keeps the
// stream ID in use until the response arrives, so that the response is not mistaken for the response to a newer
// request.
func (c *Conn) forgotten(call *Call) bool { return call != nil && call.Done == nil }

// Connect dials addr, negotiates the version and compression, and authenticates.
func Connect(ctx context.Context, addr string, cfg Config) (*Conn, error) {
	if cfg.InFlightMax <= 0 {
		cfg.InFlightMax = inFlightDefault
	}
	cfg.InFlightMax = min(cfg.InFlightMax, inFlightLimit)
	if cfg.FrameSizeMax <= 0 {
		cfg.FrameSizeMax = frameSizeDefault
	}
	if cfg.Consistency == helenus.Any {
		cfg.Consistency = helenus.LocalOne
	}
	version := cfg.Version
	if version == 0 {
		version = proto.Highest
	}
	c, err := connect(ctx, addr, cfg, version)
	var refused *helenus.Error
	if cfg.Version == 0 && errors.As(err, &refused) && refused.Code == helenus.CodeProtocol {
		// The node may have rejected the protocol version. It has closed the connection, so dial again with the
		// previous version.
		c, err = connect(ctx, addr, cfg, version-1)
	}
	if err != nil {
		return nil, fmt.Errorf("client: connect to %s: %w", addr, err)
	}
	return c, nil
}

func connect(ctx context.Context, addr string, cfg Config, v proto.Version) (*Conn, error) {
	nc, err := cfg.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}

	c := &Conn{
		cfg: cfg, addr: addr, nc: nc, version: v,
		dec:     proto.Decoder{Responses: true, FrameSizeMax: cfg.FrameSizeMax},
		events:  make(chan proto.Event, eventsMax),
		try:     tryWrite(nc),
		freed:   make(chan struct{}, 1),
		kick:    make(chan struct{}, 1),
		dead:    make(chan struct{}),
		w:       proto.NewWriter(),
		pending: make([]*Call, cfg.InFlightMax),
	}

	// The handshake does not take a context, so cancellation interrupts it by closing the connection.
	stop := context.AfterFunc(ctx, func() { _ = nc.Close() })
	err = c.start()
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		_ = nc.Close()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, err
	}

	for i := range cfg.InFlightMax {
		c.free = append(c.free, int16(cfg.InFlightMax-1-i))
	}

	c.finished.Add(2)
	go c.readLoop()
	go c.writeLoop()
	return c, nil
}

// Version returns the version that was agreed on.
func (c *Conn) Version() proto.Version { return c.version }

// Addr returns the address given to Connect.
func (c *Conn) Addr() string { return c.addr }

// Events returns the channel of events requested with Register. It buffers eventsMax events and drops the rest; see
// EventsMissed. It is closed with the connection.
func (c *Conn) Events() <-chan proto.Event { return c.events }

// EventsMissed returns the number of events dropped because the channel was full.
func (c *Conn) EventsMissed() int64 { return c.eventsMissed.Load() }

// Dead is closed when the connection has ended; Err then says why.
func (c *Conn) Dead() <-chan struct{} { return c.dead }

// Err returns the error that closed the connection, or nil while it is open.
func (c *Conn) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// Close ends the connection, completes all calls with ErrClosed and waits for
// its goroutines. It must not be called from a Call's Done.
func (c *Conn) Close() error {
	c.fail(ErrClosed)
	c.finished.Wait()
	return nil
}

// fail closes the connection. Only the first error is kept.
func (c *Conn) fail(err error) {
	c.mu.Lock()
	first := c.err == nil
	if first {
		c.err = err
		close(c.dead)
	}
	c.mu.Unlock()
	if first {
		_ = c.nc.Close()
	}
}
