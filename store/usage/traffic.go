// Package usage measures what a node's tables are used for: where on the ring the requests are (Traffic), which
// partitions are hot (Profile), and how much the directories take on the disk. Package store feeds it, and it knows
// nothing of memtables or versions. See balance/measured/doc.go.
package usage

import (
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"helenus/internal/checked"
	"helenus/internal/token"
)

const (
	// Samples is about how many samples a measurement has for all tables together.
	Samples = 4096
	// HalfLife is the age at which a request counts half.
	HalfLife = 3 * time.Hour
)

// Traffic keeps samples of the requests to each keyspace. It is safe for concurrent use. The zero value samples nothing
// until Start. Its methods take the time as a duration since any fixed moment.
type Traffic struct {
	// odds is the probability that a request is sampled, times 2^32.
	odds atomic.Uint64

	mu       checked.Mutex             // guards the fields below
	requests map[string][]token.Sample // by keyspace
	added    int                       // samples since they were last condensed
	seconds  float64                   // how long requests have been sampled, decayed like them
	decayed  time.Duration             // the time of the last decay
	// before and secondsBefore are the parts of the totals of requests and of seconds that precede RestartRate.
	before        map[string]float64
	secondsBefore float64
}

// Start begins to sample requests.
func (tr *Traffic) Start(now time.Duration) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.requests = map[string][]token.Sample{}
	tr.decayed = now
	tr.odds.Store(1 << 32)
}

// Draw decides whether a request is sampled. It returns the number of requests for which the sample stands, or 0. The
// more requests there have been, the fewer are sampled, so a busy node pays for one random number.
func (tr *Traffic) Draw() (weight float64) {
	odds := tr.odds.Load()
	if uint64(rand.Uint32()) >= odds {
		return 0
	}
	return 1 << 32 / float64(odds)
}

// Add adds a sample whose amount is a result of Draw.
func (tr *Traffic) Add(keyspace string, sample token.Sample) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.requests[keyspace] = append(tr.requests[keyspace], sample)
	tr.added++
	if tr.added < Samples {
		return
	}

	grain := tr.adjustLocked() / Samples * 2
	for name, samples := range tr.requests {
		tr.requests[name] = slices.Clone(token.Condense(samples, grain, nil))
	}
	tr.added = 0
}

// PerDay returns the samples of a keyspace, in no order. Their amounts are requests per day, and requests is the
// decayed number of requests from which that rate was computed.
func (tr *Traffic) PerDay(keyspace string, now time.Duration) (out []token.Sample, requests float64) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	out = slices.Clone(tr.requests[keyspace])
	requests = token.Total(out)

	days := max(1, tr.secondsLocked(now)) / (24 * 60 * 60)
	for i := range out {
		out[i].Amount /= days
	}
	return out, requests
}

// Rate returns the decayed number of a keyspace's requests since RestartRate, and their average per second.
func (tr *Traffic) Rate(keyspace string, now time.Duration) (requests, perSecond float64) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	requests = max(0, token.Total(tr.requests[keyspace])-tr.before[keyspace])
	return requests, requests / max(1, tr.secondsLocked(now)-tr.secondsBefore)
}

// RestartRate makes Rate ignore the requests so far. It does not affect PerDay.
func (tr *Traffic) RestartRate(now time.Duration) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.before = map[string]float64{}
	for name, samples := range tr.requests {
		tr.before[name] = token.Total(samples)
	}
	tr.secondsBefore = tr.secondsLocked(now)
}

func (tr *Traffic) secondsLocked(now time.Duration) float64 {
	return tr.seconds + (now - tr.decayed).Seconds()
}

// Decay ages the samples.
func (tr *Traffic) Decay(now time.Duration) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	factor := decay(now - tr.decayed)
	tr.seconds = tr.secondsLocked(now) * factor
	tr.decayed = now

	tr.secondsBefore *= factor
	for name := range tr.before {
		tr.before[name] *= factor
	}
	for _, samples := range tr.requests {
		for i := range samples {
			samples[i].Amount *= factor
		}
	}
	tr.adjustLocked()
}

// adjustLocked sets the odds from the total of the samples, and returns that total.
func (tr *Traffic) adjustLocked() (total float64) {
	for name, samples := range tr.requests {
		sum := token.Total(samples)
		total += sum
		if sum < 0.01 { // the keyspace is idle or was dropped
			delete(tr.requests, name)
		}
	}
	tr.odds.Store(max(1, uint64(1<<32/max(1, total/(4*Samples)))))
	return total
}
