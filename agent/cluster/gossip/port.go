package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// firstMemberlist is the first byte of every memberlist connection, and tells such connections apart from others on
	// the storage port. The byte introduces memberlist's label header, and this package always sets a label.
	firstMemberlist byte = 244
	// streamsMax limits inbound connections, because a header alone can make memberlist allocate up to 110 MB.
	streamsMax = 4
	// streamBytesMax limits what is read from one connection; it is enough for the state of 10,000 nodes.
	streamBytesMax = 4 << 20
	// packetReadBytes is the maximum size of a UDP packet.
	packetReadBytes = 64 << 10
	dialTimeout     = 2 * time.Second
	readPause       = 50 * time.Millisecond
)

// port implements memberlist.NodeAwareTransport on the storage port.
type port struct {
	net     Net
	pc      net.PacketConn
	self    netip.AddrPort
	packets chan *memberlist.Packet
	streams chan net.Conn
	open    atomic.Int32 // the number of inbound connections
	closed  chan struct{}
	once    sync.Once
	reader  sync.WaitGroup
}

func newPort(n Net, pc net.PacketConn, self netip.AddrPort) *port {
	t := &port{
		net:     n,
		pc:      pc,
		self:    self,
		packets: make(chan *memberlist.Packet),
		streams: make(chan net.Conn, streamsMax),
		closed:  make(chan struct{}),
	}
	t.reader.Go(t.read)
	return t
}

func (po *port) read() {
	buf := make([]byte, packetReadBytes)
	for {
		n, from, err := po.pc.ReadFrom(buf)
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil || n == 0:
			// The error may concern an earlier send, such as "port unreachable". The pause keeps a persistent error
			// from causing a busy loop.
			pause := time.NewTimer(readPause)
			select {
			case <-po.closed:
				pause.Stop()
				return
			case <-pause.C:
				continue
			}
		}
		p := &memberlist.Packet{Buf: append([]byte(nil), buf[:n]...), From: from, Timestamp: time.Now()}
		select {
		case po.packets <- p:
		case <-po.closed:
			return
		}
	}
}

// accept queues an inbound connection for memberlist, or closes it if there are too many.
func (po *port) accept(nc net.Conn) bool {
	s := &stream{Conn: nc, port: po, left: streamBytesMax}
	if po.open.Add(1) > streamsMax {
		_ = s.Close() // the peer will retry
		return true
	}
	po.streams <- s // never blocks: the capacity is streamsMax
	select {
	case <-po.closed:
		po.discard()
	default:
	}
	return true
}

// discard closes the queued connections after a shutdown.
func (po *port) discard() {
	for {
		select {
		case nc := <-po.streams:
			_ = nc.Close() // it has not been served
		default:
			return
		}
	}
}

// stream is an inbound connection that counts towards streamsMax and has a read limit.
type stream struct {
	net.Conn
	port *port
	left int
	once sync.Once
}

func (s *stream) Read(b []byte) (int, error) {
	if s.left <= 0 {
		return 0, fmt.Errorf("gossip: more than %d bytes on one connection: %w", streamBytesMax, io.ErrUnexpectedEOF)
	}
	n, err := s.Conn.Read(b[:min(len(b), s.left)])
	s.left -= n
	return n, err
}

func (s *stream) Close() error {
	s.once.Do(func() { s.port.open.Add(-1) })
	return s.Conn.Close()
}

// FinalAdvertiseAddr implements memberlist.Transport.
func (po *port) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return po.self.Addr().Unmap().AsSlice(), int(po.self.Port()), nil
}

// WriteTo implements memberlist.Transport.
func (po *port) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, err
	}
	now := time.Now()
	_, err = po.pc.WriteTo(b, net.UDPAddrFromAddrPort(to))
	return now, err
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (po *port) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return po.WriteTo(b, a.Addr)
}

// PacketCh implements memberlist.Transport.
func (po *port) PacketCh() <-chan *memberlist.Packet { return po.packets }

// StreamCh implements memberlist.Transport.
func (po *port) StreamCh() <-chan net.Conn { return po.streams }

// DialTimeout implements memberlist.Transport.
func (po *port) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), min(timeout, dialTimeout))
	defer cancel()
	go func() {
		select {
		case <-po.closed:
			cancel()
		case <-ctx.Done():
		}
	}()
	return po.net.Dial(ctx, addr)
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (po *port) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return po.DialTimeout(a.Addr, timeout)
}

// Shutdown implements memberlist.Transport.
func (po *port) Shutdown() error {
	var err error
	po.once.Do(func() {
		close(po.closed)
		err = po.pc.Close()
		po.reader.Wait()
		po.discard()
	})
	return err
}
