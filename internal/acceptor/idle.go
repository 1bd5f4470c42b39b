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
func (d *Idle) Add(nc net.Conn) {
	if d.Max == 0 {
		return
	}
	var oldest net.Conn
	d.mu.Lock()
	if d.conns = append(d.conns, nc); len(d.conns) > d.Max {
		oldest = d.conns[0]
		d.conns = slices.Delete(d.conns, 0, 1)
	}
	d.mu.Unlock()
	if oldest != nil {
		_ = oldest.Close() // nothing is in progress on it
	}
}

// Remove unregisters a connection that became active or was closed.
func (d *Idle) Remove(nc net.Conn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if i := slices.Index(d.conns, nc); i >= 0 {
		d.conns = slices.Delete(d.conns, i, i+1)
	}
}
