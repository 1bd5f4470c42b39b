package admission

import (
	"math"
	"time"
)

// size adapts the number of places in a window so that its requests take a quarter of their timeout on average. A
// shorter target would throttle requests that are slow by nature, such as those across datacenters. A longer one would
// leave no margin for the slowest requests.
//
// Each request that ends changes the size by up to half a place, in proportion to the distance of its latency from the
// target. A window therefore grows or shrinks by at most half in one round trip. The limit per request also means that
// a minority of slow requests, such as those for one hot partition, cannot shrink it.
type size struct {
	now   float64
	least float64
	rest  float64 // the size of a window that has not been needed lately

	// load is the moving average of the latency, in units of the target.
	load      float64
	arrivedAt time.Time // when a request has last arrived
	neededAt  time.Time // when a role has last used half of its share
}

const (
	// targetShare divides a timeout into the target latency.
	targetShare = 4
	// gain is the most that the latency of one request changes the size by.
	gain = 0.5
	// increase is added to the size in each round trip. It lets the windows of several coordinators converge to equal
	// sizes.
	increase = 1
	// loadSamples is about how many requests make up size.load.
	loadSamples = 32
	// restAfter is the time after which an unneeded window halves. A large window would let the next flood start so many
	// requests at once that they time out.
	restAfter = 5 * time.Second
)

// newSize returns the size of an idle window.
//
// Reads begin with a large window. Those that wait for a slow disk keep their places, and would
// otherwise hold back the cached ones. A flood of reads that time out at first leaves no hints behind.
func newSize(k Kind) size {
	rest := [kinds]float64{Write: 64, Conditional: 64, Read: 1024, Scan: 32}[k]
	return size{now: rest, least: 8, rest: rest}
}

func (s *size) places() int { return int(s.now) }

// arrive is called for each new request. isNeeded is set if its role uses at least half of its share.
func (s *size) arrive(at time.Time, isNeeded bool) {
	if at.Sub(s.arrivedAt) > restAfter {
		s.load = 0
	}
	if at.After(s.arrivedAt) {
		s.arrivedAt = at
	}

	unneeded := at.Sub(s.neededAt)
	switch {
	case isNeeded && unneeded > 0:
		s.neededAt = at
	case unneeded > restAfter:
		s.now = max(math.Ldexp(s.now, -int(min(unneeded/restAfter, 64))), s.rest)
		s.neededAt = at
	}
}

// adapt is called when a request ends. used is the number of places in use, and isNeeded is as for arrive.
//
// Only a role that needs its share lets the window grow. The fast requests of a light role would otherwise widen it for
// the slow ones of a flood.
func (s *size) adapt(latency, timeout time.Duration, used int, isNeeded bool) {
	load := min(float64(latency)*targetShare/float64(timeout), 2)
	s.load += (load - s.load) / loadSamples

	// Shrinking has no effect until the size is near the number of places in use. That number says nothing about a window
	// that has just been full, because requests end in batches.
	if s.load > 1 && s.arrivedAt.Sub(s.neededAt) > timeout/2 {
		s.now = min(s.now, max(2*float64(used), s.least))
		s.neededAt = s.arrivedAt
	}
	if isNeeded || load > 1 {
		s.now += gain*(1-load) + increase/s.now
	}
	s.now = max(s.now, s.least)
}

// isSlow reports whether the latest requests have taken more than half of the target latency.
func (s *size) isSlow(now time.Time) bool { return s.load > 0.5 && now.Sub(s.arrivedAt) < restAfter }
