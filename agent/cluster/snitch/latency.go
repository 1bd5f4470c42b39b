package snitch

import (
	"math"
	"math/bits"
	"sync/atomic"
	"time"
)

// Latencies are counted in 16 buckets per power of two, so a bucket is at most 6% wide. Latencies below a millisecond
// are treated as equal: at that scale, a replica with warm caches is worth more than a slightly faster one.
const (
	latencyUnit   = time.Millisecond / bucketParts
	bucketParts   = 16
	bucketDoubles = 16 // up to 65 seconds
	bucketCount   = 1 + bucketParts*bucketDoubles
)

// bucketOf returns the bucket index of a latency.
func bucketOf(d time.Duration) int {
	n := uint64(max(d, 0)) / uint64(latencyUnit)
	if n < bucketParts {
		return 0
	}
	doubles := bits.Len64(n) - bits.Len64(bucketParts)
	if doubles >= bucketDoubles {
		return bucketCount - 1
	}
	return 1 + doubles*bucketParts + int(n>>doubles) - bucketParts
}

// boundsOf returns a bucket's bounds in milliseconds.
func boundsOf(bucket int) (low, high float64) {
	if bucket == 0 {
		return 1, 1
	}
	doubles, part := (bucket-1)/bucketParts, (bucket-1)%bucketParts
	step := float64(uint64(1)<<doubles) / bucketParts
	low = float64(bucketParts+part) * step
	return low, low + step
}

// decayPerSecond is the exponential decay rate of a sample's weight. After one second the weight is 0.47.
const decayPerSecond = 0.75

// reservoir is a latency histogram with exponentially decaying weights.
type reservoir struct {
	weights [bucketCount]float32
	at      time.Time // when the weights were last decayed
}

// fold decays the existing weights and adds new samples. Decay can wait until samples arrive, because it does not
// change the relative weights of the old ones.
func (r *reservoir) fold(fresh *[bucketCount]uint32, now time.Time) {
	keep := float32(0)
	if !r.at.IsZero() {
		keep = float32(math.Exp(-decayPerSecond * now.Sub(r.at).Seconds()))
	}
	r.at = now
	for i := range r.weights {
		r.weights[i] = r.weights[i]*keep + float32(fresh[i])
	}
}

// median returns the weighted median in milliseconds, or 0 if there are no samples.
func (r *reservoir) median() float64 {
	total := 0.0
	for _, w := range r.weights {
		total += float64(w)
	}
	if total == 0 {
		return 0
	}
	below := 0.0
	for i, w := range r.weights {
		if weight := float64(w); below+weight >= total/2 && weight > 0 {
			low, high := boundsOf(i)
			return low + (high-low)*(total/2-below)/weight
		}
		below += float64(w)
	}
	return 0
}

// latencies holds the latency samples and score of one node.
type latencies struct {
	fresh [bucketCount]atomic.Uint32 // samples since the last update
	score atomic.Uint64              // bits of a float64

	// The remaining fields are accessed only by Dynamic.update.
	kept   reservoir
	median float64
}

// record counts a latency.
func (l *latencies) record(d time.Duration) { l.fresh[bucketOf(d)].Add(1) }

// drain moves the fresh samples into the reservoir.
func (l *latencies) drain(now time.Time) {
	var fresh [bucketCount]uint32
	any := false
	for i := range l.fresh {
		if l.fresh[i].Load() > 0 {
			fresh[i] = l.fresh[i].Swap(0)
			any = true
		}
	}
	if any {
		l.kept.fold(&fresh, now)
		l.median = l.kept.median()
	}
}

func (l *latencies) loadScore() float64 { return math.Float64frombits(l.score.Load()) }
