package client

import (
	"net"
	"syscall"
)

// tryWrite returns a function that writes as many bytes as the socket accepts without blocking, and returns their
// number. The function writes nothing if nc is not a socket, and it is not safe for concurrent use.
//
// Writing on the caller's goroutine costs half as much as waking writeLoop. But the caller may be the goroutine that
// reads responses, and that goroutine must never block on a write: the node may have stopped reading requests until its
// responses are read, which would be a deadlock.
func tryWrite(nc net.Conn) func([]byte) int {
	var raw syscall.RawConn
	if s, ok := nc.(syscall.Conn); ok {
		raw, _ = s.SyscallConn() // nil if closed; the next write reports that
	}
	if raw == nil {
		return func([]byte) int { return 0 }
	}
	var out []byte
	var n int
	once := func(fd uintptr) bool {
		n, _ = syscall.Write(int(fd), out) // ignore errors; writeLoop retries the write and reports them
		return true
	}
	return func(b []byte) int {
		out, n = b, 0
		if err := raw.Write(once); err != nil {
			return 0
		}
		out = nil
		return max(n, 0)
	}
}
