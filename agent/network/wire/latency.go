package wire

import (
	"time"

	"helenus"
)

// Latency sums up the calls to one peer in the lanes Urgent and Small. The size of other calls would dominate their time.
type Latency struct {
	Responses, Timeouts int64
	// Total is the time from each call to its response.
	Total time.Duration
	// Network is the part of Total that the peer has not spent on serving the request. It includes the time for which a
	// message has waited to be read, at either end.
	Network time.Duration
	// Fastest is the least network time of one call.
	Fastest time.Duration
}

// Add adds the calls of another Latency.
func (l *Latency) Add(other Latency) {
	if other.Responses > 0 && (l.Responses == 0 || other.Fastest < l.Fastest) {
		l.Fastest = other.Fastest
	}
	l.Responses += other.Responses
	l.Timeouts += other.Timeouts
	l.Total += other.Total
	l.Network += other.Network
}

// noteResponseLocked records a call whose response has arrived with the link's last read.
func (l *link) noteResponseLocked(s *callSlot, served time.Duration) {
	total := max(time.Duration(l.moved.Load())-s.sent, 0)
	network := max(total-served, 0)
	l.latency.Add(Latency{Responses: 1, Total: total, Network: network, Fastest: network})
}

// TakeLatencies returns the calls to each peer that have ended since it was last called.
func (w *Wire) TakeLatencies() map[helenus.HostID]Latency {
	out := map[helenus.HostID]Latency{}
	w.eachLink(func(l *link) {
		if (l.lane == Urgent || l.lane == Small) && l.latency != (Latency{}) {
			sum := out[l.peer.to.ID]
			sum.Add(l.latency)
			out[l.peer.to.ID] = sum
		}
		l.latency = Latency{}
	})
	return out
}
