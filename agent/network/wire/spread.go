package wire

// Each end of a connection has one goroutine that reads and one that writes, so one connection can keep only a few
// cores busy. A peer therefore has further links in the Small lane, which follow the links of the lanes in peer.links.
// They are used only while the earlier ones are busy, because calls that share a connection also share system calls.

// busyCalls is the number of calls in flight from which a link counts as busy.
const busyCalls = 64

// linkFor returns the link for a call: the first one that is connected and not busy, or else the least busy one.
func (p *peer) linkFor(v *verb) *link {
	best := &p.links[v.Lane]
	if !v.Spread {
		return best
	}
	least := best.load.Load()
	for i := int(laneCount); i < len(p.links) && least >= busyCalls; i++ {
		l := &p.links[i]
		load := l.load.Load()
		if load == notConnected {
			l.connectSoon()
			break
		}
		if load < least {
			best, least = l, load
		}
	}
	return best
}

// notConnected is the load of a link that is not up, or is being closed.
const notConnected = -1

// publishLoadLocked updates l.load.
func (l *link) publishLoadLocked() {
	if l.state == linkUp && l.closeErr == nil {
		l.load.Store(int32(l.calls.used()))
	} else {
		l.load.Store(notConnected)
	}
}

// connectSoon connects a further link in the background. No call depends on the outcome.
func (l *link) connectSoon() {
	now := l.wire.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state == linkDown && !l.gone && now > l.retryAt {
		l.lastCall = now
		l.connectLocked()
	}
}
