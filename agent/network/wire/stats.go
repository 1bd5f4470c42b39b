package wire

import (
	"slices"
	"time"

	"helenus"
)

// Stats describes a Wire for operators. Its counters start at zero with the process.
type Stats struct {
	Verbs    []VerbStats // by id
	Peers    []PeerStats // oldest first
	Inbound  int         // connections that other nodes have open
	Accepted uint64
	Refused  uint64 // connections refused in the handshake, or because there were too many
	Garbage  uint64 // connections closed because of a protocol error
	HalfOpen uint64 // connections closed because the peer was silent for too long
	Handed   uint64 // connections passed on to other packages
	// ServedBytes is the size of the requests from other nodes and of the responses to them, after compression.
	ServedBytes uint64
}

// VerbStats counts the requests of one verb that this node has sent and received.
type VerbStats struct {
	Name string
	Lane Lane

	Called     uint64
	Local      uint64 // calls to this node itself
	TimedOut   uint64
	Overloaded uint64 // calls that failed because this node or the peer was overloaded
	Broken     uint64 // the other node was unreachable or refused
	Failed     uint64 // the handler returned an error
	Late       uint64 // responses that arrived after the timeout

	Handled    uint64 // requests that this node served, its own included
	Expired    uint64 // requests that were not served because their deadline had passed
	Unanswered uint64 // requests that were served, but after their deadline
	Refused    uint64 // requests refused for lack of memory
}

// PeerStats describes the connections to one other node.
type PeerStats struct {
	Target  Target
	Feature uint32
	Bytes   int64 // memory of the requests that are queued or in flight
	Lanes   []LaneStats
}

// LaneStats describes one lane to another node.
type LaneStats struct {
	Lane     Lane
	State    string // down, connecting, up
	InFlight int
	Queued   int // bytes not written yet
	Error    string
	RetryIn  time.Duration // while it is down
}

// InboundStats describes the requests that one other node has sent on the connections that it has open.
type InboundStats struct {
	Received, ReceivedBytes int64
	InFlight                int64 // received, but not answered yet
	MemoryBytes             int64 // charged for those requests, and for responses that are not written yet
}

// Inbound returns the statistics of the connections from other nodes.
func (w *Wire) Inbound() map[helenus.HostID]InboundStats {
	w.mu.Lock()
	conns := slices.Clone(w.inbound)
	w.mu.Unlock()
	out := map[helenus.HostID]InboundStats{}
	for _, c := range conns {
		s := out[c.from]
		c.mu.Lock()
		out[c.from] = InboundStats{s.Received + c.received, s.ReceivedBytes + c.receivedBytes,
			s.InFlight + int64(c.inFlight), s.MemoryBytes + int64(c.charged)}
		c.mu.Unlock()
	}
	return out
}

// Stats returns the current statistics.
func (w *Wire) Stats() Stats {
	w.mu.Lock()
	order := w.order
	inbound := len(w.inbound)
	w.mu.Unlock()

	f := Stats{Inbound: inbound, Accepted: w.stats.accepted.Load(), Refused: w.stats.refused.Load(),
		Garbage: w.stats.garbage.Load(), HalfOpen: w.stats.halfOpen.Load(), Handed: w.stats.handedOver.Load(),
		ServedBytes: w.stats.servedBytes.Load()}
	for _, v := range w.verbs {
		if v == nil {
			continue
		}
		s := &v.stats
		f.Verbs = append(f.Verbs, VerbStats{
			Name:       v.Name,
			Lane:       v.Lane,
			Called:     s.called.Load(),
			Local:      s.local.Load(),
			TimedOut:   s.timedOut.Load(),
			Overloaded: s.overloaded.Load(),
			Broken:     s.broken.Load(),
			Failed:     s.failed.Load(),
			Late:       s.late.Load(),
			Handled:    s.handled.Load(),
			Expired:    s.expired.Load(),
			Unanswered: s.unanswered.Load(),
			Refused:    s.refused.Load(),
		})
	}

	now := w.now()
	for _, p := range order {
		pf := PeerStats{Target: p.to, Feature: p.feature.Load(), Bytes: p.budget.Used()}
		for i := range p.links {
			l := p.links[i].facts(now)
			if i < int(laneCount) {
				pf.Lanes = append(pf.Lanes, l)
			} else {
				pf.Lanes[Small].InFlight += l.InFlight
				pf.Lanes[Small].Queued += l.Queued
			}
		}
		f.Peers = append(f.Peers, pf)
	}
	return f
}

func (l *link) facts(now time.Duration) LaneStats {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := LaneStats{Lane: l.lane, State: l.state.String(), InFlight: l.calls.used(), Queued: len(l.out) + l.unwritten}
	if l.state == linkDown && l.refusalErr != nil {
		f.Error = l.refusalErr.Reason
		f.RetryIn = max(0, l.retryAt-now)
	}
	return f
}
