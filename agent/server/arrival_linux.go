package server

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// timedConn estimates how long the bytes it reads were queued in the socket. The kernel timestamps only the last bytes
// of a read. If data was already waiting, the first bytes arrived at any time after the last ones of the previous read.
//
// Kernel timestamps cost several microseconds per read, so they are used only when at least awayMin has passed since
// the socket was last empty. Otherwise nothing can have waited long, unless the process stalled; see stalled.go.
type timedConn struct {
	*net.TCPConn
	raw     syscall.RawConn
	take    func(fd uintptr) bool // t.receive, bound once to avoid an allocation per read
	stamped bool                  // SO_TIMESTAMPNS is enabled
	// nonBlocking is set by setBlocking. mayHaveMore is set if the last read has not left the socket empty.
	nonBlocking, mayHaveMore bool

	emptied time.Time // when a read has last left the socket empty
	// The bytes of the last read have arrived between first and last. counts is the part of their wait before that read
	// that is not discounted.
	first, last time.Time
	counts      float64
	// The time that is discounted for the oldest unread bytes, before and since the last read.
	discountedBefore, discountedSince time.Duration

	into    []byte
	n       int
	errno   error
	blocked bool // the read had to wait for data, or none can have waited long
	control [controlBytes]byte
	stamp   time.Time // arrival of the last bytes; zero if unknown
}

// awayMin is the time since the socket was empty below which waits in it are ignored. It must be less than waitLate.
const awayMin = 50 * time.Millisecond

// controlBytes is the buffer size for the timestamp control message.
const controlBytes = 64

// timeArrivals wraps nc and returns its timer, which is nil if nc is not a TCP connection.
func timeArrivals(nc net.Conn) (net.Conn, socketTimer) {
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return nc, nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nc, nil
	}
	t := &timedConn{TCPConn: tcp, raw: raw, emptied: time.Now()}
	t.take = t.receive
	return t, t
}

// askForStamps enables kernel receive timestamps. If that fails, waited relies on the gap between reads alone.
func (t *timedConn) askForStamps() {
	t.stamped = true
	_ = t.raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1)
	})
}

// Read implements net.Conn.
func (t *timedConn) Read(b []byte) (n int, err error) {
	if t.nonBlocking && !t.mayHaveMore {
		return 0, os.ErrDeadlineExceeded
	}

	t.stamp = time.Time{}
	t.blocked = true
	if !t.nonBlocking && time.Since(t.emptied) < awayMin {
		n, err = t.TCPConn.Read(b)
	} else {
		n, err = t.readStamped(b)
	}
	t.mayHaveMore = n == len(b)
	if n == 0 && t.nonBlocking { // the bytes of the previous read have not been handled yet, and keep their times
		t.emptied = time.Now()
		return n, err
	}
	t.noteRead(time.Now(), !t.mayHaveMore)
	return n, err
}

func (t *timedConn) setBlocking(on bool) { t.nonBlocking = !on }

// noteRead estimates when the bytes of a read have arrived. isEmpty is false if the socket may have more.
func (t *timedConn) noteRead(now time.Time, isEmpty bool) {
	t.first = t.emptied
	if t.last.After(t.first) {
		t.first = t.last
	}
	t.last = now
	if !t.stamp.IsZero() {
		// The age is clamped, in case the wall clock was stepped.
		t.last = now.Add(-max(min(now.Sub(t.stamp), now.Sub(t.emptied)), 0))
	}
	if t.blocked || t.first.After(t.last) {
		t.first = t.last
	}
	// It is unknown when the discounted time has passed, so it is spread evenly over the wait of the first byte. Spread
	// over all the time since emptied, it would shrink to nothing on a connection that has long been idle or busy.
	discounted := t.discountedBefore + t.discountedSince
	if t.blocked {
		discounted = 0
	}
	t.counts = max(1-float64(discounted)/float64(max(now.Sub(t.first), 1)), 0)
	t.discountedBefore = time.Duration((1 - t.counts) * float64(now.Sub(t.last)))
	t.discountedSince = 0
	if isEmpty {
		t.emptied = now
		t.discountedBefore = 0
	}
}

func (t *timedConn) readStamped(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	if !t.stamped && time.Since(t.emptied) >= awayMin {
		t.askForStamps()
	}
	t.into = b
	t.blocked = false
	err := t.raw.Read(t.take)
	t.into = nil
	switch {
	case err != nil:
		return 0, err
	case t.errno != nil:
		return 0, &net.OpError{Op: "read", Net: "tcp", Source: t.LocalAddr(), Addr: t.RemoteAddr(), Err: t.errno}
	case t.n == 0:
		return 0, io.EOF
	}
	return t.n, nil
}

func (t *timedConn) waited(now time.Time) (first, last time.Duration) {
	now = now.Add(-t.discountedSince) // TLS may have held bytes of the last read meanwhile
	since := func(at time.Time) time.Duration { return time.Duration(t.counts * float64(max(now.Sub(at), 0))) }
	return since(t.first), since(t.last)
}

func (t *timedConn) arrived() (first, last time.Time) { return t.first, t.last }

func (t *timedConn) discount(d time.Duration) { t.discountedSince += d }

// SinceLastData implements dataTimer. Unlike a timestamp, it need not be enabled before the data arrives.
func (t *timedConn) SinceLastData() (age time.Duration) {
	_ = t.raw.Control(func(fd uintptr) { // fails when the connection is gone
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			age = time.Duration(info.Last_data_recv) * time.Millisecond
		}
	})
	return age
}

// receive makes one non-blocking read. It returns false if no data is available.
func (t *timedConn) receive(fd uintptr) bool {
	for {
		n, controlled, _, _, err := unix.Recvmsg(int(fd), t.into, t.control[:], 0)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, unix.EAGAIN) && t.nonBlocking:
			err = os.ErrDeadlineExceeded
		case errors.Is(err, unix.EAGAIN):
			t.blocked = true
			return false
		}
		t.n = max(0, n)
		t.errno = err
		if err == nil {
			t.stamp = stampOf(t.control[:controlled])
		}
		return true
	}
}

// stampOf reads the timestamp of a control message.
func stampOf(control []byte) time.Time {
	const head = unix.SizeofCmsghdr
	if len(control) < head+int(unsafe.Sizeof(unix.Timespec{})) {
		return time.Time{}
	}
	h := (*unix.Cmsghdr)(unsafe.Pointer(&control[0]))
	if h.Level != unix.SOL_SOCKET || h.Type != unix.SO_TIMESTAMPNS {
		return time.Time{}
	}
	return time.Unix((*unix.Timespec)(unsafe.Pointer(&control[head])).Unix())
}
