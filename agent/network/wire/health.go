package wire

import (
	"context"
	"slices"
	"time"

	"helenus"
	"helenus/internal/pause"
)

// Unreachable returns the hosts to which the last attempt to connect, on any lane, has failed. It is cheap enough for
// every request. The caller must not modify the set.
func (w *Wire) Unreachable() map[helenus.HostID]bool {
	if hosts := w.unreachable.Load(); hosts != nil {
		return *hosts
	}
	return nil
}

// publishUnreachable recomputes the result of Unreachable. The caller must hold no lock.
func (w *Wire) publishUnreachable() {
	w.publishing.Lock()
	defer w.publishing.Unlock()
	hosts := map[helenus.HostID]bool{}
	w.eachLink(func(l *link) {
		further := l != &l.peer.links[l.lane] // no call depends on it; see linkFor
		if id := l.peer.to.ID; l.connectFailed && !further && id != (helenus.HostID{}) {
			hosts[id] = true
		}
	})
	w.unreachable.Store(&hosts)
}

// Silence returns for how long a peer has owed a response to a read or a write, and has sent nothing on any lane. It
// takes no lock.
func (w *Wire) Silence(to Target) time.Duration {
	p := (*w.peers.Load())[to]
	if p == nil {
		return 0
	}

	now := w.now()
	heard, owedSince := time.Duration(0), now
	for i := range p.links {
		l := &p.links[i]
		moved, asked := l.moved.Load(), l.asked.Load()
		heard = max(heard, time.Duration(moved))
		if l.lane.carriesData() && (asked > moved || l.load.Load() > 0) {
			owedSince = min(owedSince, time.Duration(asked))
		}
	}
	return max(now-max(heard, owedSince), 0)
}

// Redial retries the failed connections to the given hosts now, without waiting for a call or for the backoff.
func (w *Wire) Redial(hosts []helenus.HostID) {
	w.eachLink(func(l *link) {
		if l.connectFailed && l.state == linkDown && !l.gone && slices.Contains(hosts, l.peer.to.ID) {
			l.connectLocked()
		}
	})
}

// eachLink calls visit for every link, with its lock held.
func (w *Wire) eachLink(visit func(*link)) {
	w.mu.Lock()
	order := w.order
	w.mu.Unlock()
	for _, p := range order {
		for i := range p.links {
			l := &p.links[i]
			l.mu.Lock()
			visit(l)
			l.mu.Unlock()
		}
	}
}

// drainPoll is how often Drain looks for requests in flight.
const drainPoll = 3 * time.Millisecond

// Drain waits until no read or write is in flight from or to this node, or until ctx ends. It does not block new ones.
func (w *Wire) Drain(ctx context.Context) {
	for w.busy() && pause.For(ctx, drainPoll) {
	}
}

func (w *Wire) busy() (busy bool) {
	w.eachLink(func(l *link) { busy = busy || (l.lane.carriesData() && l.calls.used() > 0) })
	w.mu.Lock()
	conns := slices.Clone(w.inbound)
	w.mu.Unlock()
	return busy || slices.ContainsFunc(conns, func(c *inbound) bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.lane.carriesData() && c.owedLocked() > 0
	})
}
