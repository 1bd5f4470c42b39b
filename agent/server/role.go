package server

import (
	"sync/atomic"

	"golang.org/x/time/rate"

	"helenus/agent/admission"
)

// role is the state shared by all connections that have logged in as one role. It exists while there are any.
type role struct {
	name string
	rate rateLimit
	shed atomic.Uint64 // requests rejected by load shedding
	// bytes is the memory charged for its requests and responses; see conn.exceedsMemoryShare.
	bytes  atomic.Int64
	places admission.Role

	connections int    // guarded by Server.mu
	reported    uint64 // guarded by Server.mu: the value of shed at the last report of an overload
}

// rateLimit is a limit on requests per second that can be changed. It holds nil if there is no limit.
type rateLimit struct{ atomic.Pointer[rate.Limiter] }

func (l *rateLimit) set(perSecond int) {
	switch r := l.Load(); {
	case perSecond < 1:
		l.Store(nil)
	case r == nil || int(r.Limit()) != perSecond:
		l.Store(rate.NewLimiter(rate.Limit(perSecond), 1+perSecond/10)) // bursts of 100 ms
	}
}

// setRole makes a connection count towards a role, instead of the one that it had.
func (s *Server) setRole(c *conn, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.roles[name]
	if r == nil {
		r = &role{name: name}
		r.rate.set(s.limits.Load().RequestsPerSecondPerRole)
		s.roles[name] = r
	}
	r.connections++
	s.leaveRoleLocked(c)
	c.role.Store(r)
	c.client.SetRole(&r.places)
	c.rejection = nil // it names the role
	s.roleCount.Store(int32(len(s.roles)))
}

func (s *Server) leaveRoleLocked(c *conn) {
	r := c.role.Swap(nil)
	if r == nil {
		return
	}
	r.connections--
	if r.connections == 0 {
		delete(s.roles, r.name)
		s.roleCount.Store(int32(len(s.roles)))
	}
}

// memoryShareFactor limits a role's memory to that many times what is still free. One role can then take three quarters
// of a limit, two can take six sevenths, and some memory always remains for a role that has little.
const memoryShareFactor = 3

// exceedsMemoryShare reports whether the connection's role must leave the remaining request memory to other roles.
// Without that, a flood would keep the limit of its address or of the node exhausted, and the other roles would wait
// with it.
func (c *conn) exceedsMemoryShare() bool {
	r, s := c.role.Load(), c.server
	if r == nil || s.roleCount.Load() < 2 {
		return false
	}
	ofRole := r.bytes.Load()
	ofHost := c.host.bytes.Load() - int64(c.held)
	freeOfHost := s.limits.Load().InFlightPerHost - ofHost
	free := s.opts.Budget.Limit() - s.opts.Budget.Used()
	return ofRole > 0 && (ofRole/memoryShareFactor > free || min(ofRole, ofHost)/memoryShareFactor > freeOfHost)
}

// reportMemoryLocked updates role.bytes. A connection may log in again, so it remembers where it has counted.
func (c *conn) reportMemoryLocked() {
	r := c.role.Load()
	if r == c.reportedRole && c.charged == c.reportedBytes {
		return
	}
	if c.reportedRole != nil {
		c.reportedRole.bytes.Add(-int64(c.reportedBytes))
	}
	if r != nil {
		r.bytes.Add(int64(c.charged))
	}
	c.reportedRole, c.reportedBytes = r, c.charged
}
