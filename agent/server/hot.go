package server

import (
	"cmp"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"helenus/internal/checked"
)

// Time slices protect connections from each other, but a flood on one partition usually arrives on the same connections
// as an application's other requests. During an overload the node therefore looks for hot partitions. On a connection
// that sheds requests, requests for hot partitions give way: such a request is started only if it has hardly waited,
// which shows that the node has time to spare, or from a small credit that each connection earns with its time slices.
// They do not count against the slice, which stays free for the other requests. Nothing has to be tuned, and the hot
// partitions still get whatever the others leave.

const (
	// A partition is hot if it has got 1/hotShare of all requests in the last period.
	hotShare = 8
	// A period lasts hotPeriod, or until it has hotSamplesMin samples. A partition needs 1/hotShare of that many.
	hotPeriod     = 250 * time.Millisecond
	hotSamplesMin = 64
	// hotPeriodMax is the length above which a period's counts are discarded, because they are from an earlier overload.
	hotPeriodMax = time.Minute
	// hotCounters bounds the error of a count to 1/hotCounters of all requests.
	hotCounters = 32

	// waitHot is the queueing time up to which requests for hot partitions are started freely. Waits this short are not
	// measured in the socket, so the time for which the reader has last yielded to other goroutines stands for that part.
	waitHot = time.Millisecond
	// hotRoundFactor lengthens all time slices while a partition is hot. Its requests keep the node busy, so the others
	// arrive in batches that a slice must be able to take, although they alone would not overload the node.
	hotRoundFactor = 4
	// hotCreditShare divides a time slice into the credit that a connection earns with it. Without that credit, a hot
	// partition would starve while other processes delay the node.
	hotCreditShare = 32
)

// partitionHash identifies a partition and its table.
type partitionHash uint64

// hotPartitions finds the partitions that get the most requests, with the algorithm of Misra and Gries. That never
// overestimates a count, so evenly spread requests have no hot partition.
type hotPartitions struct {
	found atomic.Int64 // when a period has last ended with a hot partition, in Unix nanoseconds

	mu       checked.Mutex // guards what follows
	began    time.Time     // of the period
	requests uint64        // total requests at the start of the period
	samples  int
	counters [hotCounters]partitionCount
	hot      []partitionCount // the result of the last period, heaviest first
}

type partitionCount struct {
	partition partitionHash
	requests  int64
	samples   int
}

// notHot is the rank of a partition that is not hot.
const notHot = -1

// observe counts a sample that stands for weight requests, and returns the rank of its partition among the hot ones.
// requests is the total number that the node has received.
func (h *hotPartitions) observe(now time.Time, p partitionHash, weight int64, requests uint64) (rank int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if lasted := now.Sub(h.began); lasted > hotPeriodMax || (lasted >= hotPeriod && h.samples >= hotSamplesMin) {
		h.endPeriodLocked(now, requests)
	}
	h.samples++
	h.countLocked(p, weight)
	for i := range h.hot {
		if h.hot[i].partition == p {
			return i
		}
	}
	return notHot
}

func (h *hotPartitions) countLocked(p partitionHash, weight int64) {
	least := &h.counters[0]
	for i := range h.counters {
		c := &h.counters[i]
		if c.partition == p {
			c.requests += weight
			c.samples++
			return
		}
		if c.requests < least.requests {
			least = c
		}
	}
	shared := min(weight, least.requests)
	for i := range h.counters {
		h.counters[i].requests -= shared
	}
	if weight > shared {
		*least = partitionCount{partition: p, requests: weight - shared, samples: 1}
	}
}

func (h *hotPartitions) endPeriodLocked(now time.Time, requests uint64) {
	h.hot = h.hot[:0]
	recent := now.Sub(h.began) <= hotPeriodMax
	for _, c := range h.counters {
		if recent && c.requests*hotShare >= int64(requests-h.requests) && c.samples*hotShare >= hotSamplesMin {
			h.hot = append(h.hot, c)
		}
	}
	slices.SortFunc(h.hot, func(a, b partitionCount) int { return cmp.Compare(b.requests, a.requests) })
	if len(h.hot) > 0 {
		h.found.Store(now.UnixNano())
	}
	h.began = now
	h.requests = requests
	h.samples = 0
	h.counters = [hotCounters]partitionCount{}
}

// round returns the sum of all time slices.
func (q *queue) round(now time.Time) time.Duration {
	round := roundTime * time.Duration(cmp.Or(q.processors, runtime.GOMAXPROCS(0)))
	if now.UnixNano()-q.partitions.found.Load() < int64(time.Second) {
		return hotRoundFactor * round
	}
	return round
}

// refusesPartition reports whether to reject the request that a connection has started last, now that its partition is
// known. rank is the result of hotPartitions.observe. It must be called only if t.watchesPartitions.
func (q *queue) refusesPartition(
	now time.Time,
	p partitionHash,
	t *timeSlice,
	requests uint64,
) (refuse bool, rank int) {
	rank = q.partitions.observe(now, p, t.weight.Load(), requests)
	if rank == notHot {
		return false, rank
	}
	if t.admitsHot.Load() {
		t.outcome.Store(startedHot)
		return false, rank
	}
	t.outcome.Store(refusedLate)
	q.noteRefusal(now, t)
	return true, rank
}
