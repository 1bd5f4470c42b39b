package acceptor

import (
	"net"
	"slices"
	"sync"
)

// Idle limits the number of connections that are waiting for a handshake or a request, so that they cannot exhaust the
// process's file descriptors. At the limit it closes the oldest idle connection instead of refusing the new one, so
// idle connections cannot lock out a real client.
type Idle struct {
	Max int // the maximum number of idle connections; 0 means no limit

	mu    sync.Mutex
	conns []net.Conn // guarded by mu; the oldest first
}

// Add registers an idle connection, and closes the oldest one if there are too many.
func (idle *Idle) Add(nc net.Conn) {
	if idle.Max == 0 {
		return
	}
	var oldest net.Conn
	idle.mu.Lock()
	idle.conns = append(idle.conns, nc)
	if len(idle.conns) > idle.Max {
		oldest = idle.conns[0]
		idle.conns = slices.Delete(idle.conns, 0, 1)
	}
	idle.mu.Unlock()
	if oldest != nil {
		_ = oldest.Close() // nothing is in progress on it
	}
}

// Remove unregisters a connection that became active or was closed.
func (idle *Idle) Remove(nc net.Conn) {
	idle.mu.Lock()
	defer idle.mu.Unlock()
	if i := slices.Index(idle.conns, nc); i >= 0 {
		idle.conns = slices.Delete(idle.conns, i, i+1)
	}
}
