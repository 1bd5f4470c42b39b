package server

import (
	"errors"
	"io"
	"net"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// timedConn estimates how long the bytes it reads were queued in the socket. The kernel timestamps only the last bytes
// of a read. If data was already waiting, the first bytes may have arrived at any time since the previous read.
//
// Kernel timestamps cost several microseconds per read, so they are used only when at least awayMin has passed since
// the previous read. Otherwise nothing can have waited long.
type timedConn struct {
	*net.TCPConn
	raw     syscall.RawConn
	take    func(fd uintptr) bool // t.receive, bound once to avoid an allocation per read
	last    time.Time             // when the last read ended
	stamped bool                  // SO_TIMESTAMPNS is enabled
	short   bool                  // this read began less than awayMin after the previous one

	into    []byte
	n       int
	errno   error
	blocked bool // the read had to wait for data
	control [controlBytes]byte
	stamp   time.Time // arrival of the last bytes; zero if unknown
}

// awayMin is the gap between reads below which time spent in the socket is ignored. It must be less than waitLate.
const awayMin = 50 * time.Millisecond

// controlBytes is the buffer size for the timestamp control message.
const controlBytes = 64

// timeArrivals wraps nc and returns a function that estimates socket queueing time. The function is nil if nc is not a
// TCP connection.
func timeArrivals(nc net.Conn) (net.Conn, func(busy time.Duration) time.Duration) {
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return nc, nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nc, nil
	}
	t := &timedConn{TCPConn: tcp, raw: raw, last: time.Now()}
	t.take = t.receive
	return t, t.waited
}

// askForStamps enables kernel receive timestamps. If that fails, waited relies on the gap between reads alone.
func (t *timedConn) askForStamps() {
	t.stamped = true
	_ = t.raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1)
	})
}

// Read implements net.Conn.
func (t *timedConn) Read(b []byte) (int, error) {
	if t.short = time.Since(t.last) < awayMin; t.short {
		n, err := t.TCPConn.Read(b)
		t.last = time.Now()
		return n, err
	}
	if !t.stamped {
		t.askForStamps()
	}
	return t.readStamped(b)
}

func (t *timedConn) readStamped(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	defer func() { t.last = time.Now() }()
	t.into = b
	t.blocked = false
	t.stamp = time.Time{}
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

// waited estimates the median queueing time of the bytes just read. busy is the time since the previous read.
func (t *timedConn) waited(busy time.Duration) time.Duration {
	if t.short {
		return 0
	}
	last := time.Duration(0)
	if !t.stamp.IsZero() {
		last = min(max(0, time.Since(t.stamp)), busy) // clamp, in case the wall clock was stepped
	}
	if t.blocked {
		return last
	}
	return (busy + last) / 2
}

// receive makes one non-blocking read. It returns false if no data is available.
func (t *timedConn) receive(fd uintptr) bool {
	for {
		n, controlled, _, _, err := unix.Recvmsg(int(fd), t.into, t.control[:], 0)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, unix.EAGAIN):
			t.blocked = true
			return false
		}
		t.n, t.errno = max(0, n), err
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
