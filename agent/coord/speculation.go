package coord

import (
	"math"
	"math/bits"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// speculation is a parsed speculative_retry (when to read from one more replica) or additional_write_policy (when to
// repair one more).
type speculation struct {
	always, never bool
	percentile    float64       // a percentile of the table's latencies; 0 if not set
	fixed         time.Duration // 0: not set
	max           bool          // use the longer of the two delays instead of the shorter
}

// parseSpeculation parses the option, in the spelling that meta stores.
func parseSpeculation(s string) speculation {
	u := strings.ToUpper(s)
	switch u {
	case "ALWAYS":
		return speculation{always: true}
	case "NEVER", "NONE", "":
		return speculation{never: true}
	}
	var out speculation
	terms := u
	if inner, ok := strings.CutPrefix(u, "MIN("); ok {
		terms = strings.TrimSuffix(inner, ")")
	} else if inner, ok := strings.CutPrefix(u, "MAX("); ok {
		terms = strings.TrimSuffix(inner, ")")
		out.max = true
	}
	for _, term := range strings.Split(terms, ",") {
		term = strings.TrimSpace(term)
		if n, ok := strings.CutSuffix(term, "MS"); ok {
			out.fixed = parseDelay(n)
			continue
		}
		n := strings.TrimSuffix(strings.TrimSuffix(term, "ERCENTILE"), "P")
		out.percentile, _ = strconv.ParseFloat(n, 64)
	}
	out.never = out.percentile == 0 && out.fixed == 0
	return out
}

// parseDelay parses a number of milliseconds. Like Cassandra it saturates at 24 days, so a Duration cannot overflow.
func parseDelay(text string) time.Duration {
	ms, _ := strconv.ParseFloat(text, 64) // meta has checked it
	// meta rejects negative numbers, but on amd64 it stores a number above the range of int64 as the lowest int64.
	ms = min(math.Abs(ms), math.MaxInt32)
	return time.Duration(ms * float64(time.Millisecond))
}

// after returns how long to wait before contacting one more replica. Zero means immediately, and a negative value
// never.
func (s *speculation) after(percentile func(float64) time.Duration) time.Duration {
	switch {
	case s.always:
		return 0
	case s.never:
		return -1
	case s.percentile == 0:
		return s.fixed
	case s.fixed == 0:
		return percentile(s.percentile)
	case s.max:
		return max(s.fixed, percentile(s.percentile))
	}
	return min(s.fixed, percentile(s.percentile))
}

// latencies is a histogram of how long the reads or read repairs of one table took. Its buckets grow exponentially,
// with four buckets for each power of two in microseconds.
type latencies struct {
	policy    speculation
	text      string // the option that policy was parsed from
	buckets   [4 * 40]atomic.Uint32
	refreshAt atomic.Int64 // when threshold is next recomputed, in Unix nanoseconds
	threshold atomic.Int64 // the delay before speculating, as computed at the last refresh
	retries   atomic.Int64 // how often the delay was exceeded and another replica was asked
	rowBytes  atomic.Int64 // size of the large rows that were read recently; see replicatedRead.batchSize
}

func bucketOf(d time.Duration) int {
	us := uint64(max(d.Microseconds(), 1))
	e := bits.Len64(us) - 1
	sub := 0
	if e >= 2 {
		sub = int(us>>(e-2)) & 3
	}
	return min(4*e+sub, 4*40-1)
}

// bucketUpperBound returns the longest duration that belongs to a bucket.
func bucketUpperBound(bucket int) time.Duration {
	e, sub := bucket/4, bucket%4
	return time.Duration((uint64(5+sub)<<e)>>2) * time.Microsecond
}

// Record adds one latency.
func (l *latencies) Record(d time.Duration) { l.buckets[bucketOf(d)].Add(1) }

// percentile returns the p-th percentile of the latencies, or the given default if there are no samples.
func (l *latencies) percentile(p float64, otherwise time.Duration) time.Duration {
	total := 0.0
	for i := range l.buckets {
		total += float64(l.buckets[i].Load())
	}
	if total == 0 {
		return otherwise
	}
	seen := 0.0
	for i := range l.buckets {
		seen += float64(l.buckets[i].Load())
		if seen*100 >= p*total {
			return bucketUpperBound(i)
		}
	}
	return otherwise
}

// decay halves all counts, so that recent reads count more.
func (l *latencies) decay() {
	for i := range l.buckets {
		b := &l.buckets[i]
		for {
			n := b.Load()
			if n == 0 || b.CompareAndSwap(n, n/2) {
				break
			}
		}
	}
}

const (
	refreshInterval = time.Second
	// With fewer than fewReads samples the threshold is still unreliable, so it is refreshed more often.
	fewReads           = 64
	fewRefreshInterval = 50 * time.Millisecond
	// decayFrom is the sample count above which old samples start to decay.
	decayFrom = 4096
)

// scanSpeculationMin is the shortest delay before a part of a range read speculates. A table's scans differ widely in
// size, and a fixed speculative_retry is chosen for reads by key. Without this bound, a large scan could send every
// part to an additional replica.
const scanSpeculationMin = 200 * time.Millisecond

// Wait returns how long a read that begins now should wait for the first replicas; see speculation.after. timeout is
// the timeout of the read.
func (l *latencies) Wait(now time.Time, timeout time.Duration) time.Duration {
	next := l.refreshAt.Load()
	if now.UnixNano() < next || !l.refreshAt.CompareAndSwap(next, now.Add(refreshInterval).UnixNano()) {
		return time.Duration(l.threshold.Load())
	}
	d := l.policy.after(func(p float64) time.Duration { return l.percentile(p, timeout/2) })
	l.threshold.Store(int64(d))
	total := uint64(0)
	for i := range l.buckets {
		total += uint64(l.buckets[i].Load())
	}
	switch {
	case total > decayFrom:
		l.decay()
	case total < fewReads:
		l.refreshAt.Store(now.Add(fewRefreshInterval).UnixNano())
	}
	return d
}

// tableLatencies holds one histogram for each table.
type tableLatencies struct {
	all atomic.Pointer[map[schema.TableID]*latencies] // replaced as a whole, never changed
	mu  checked.Mutex                                 // for changing all
}

// of returns the histogram of a table, creating it if needed. A change of the policy starts a new histogram.
func (t *tableLatencies) of(table *schema.Table, policy string, state *meta.State) *latencies {
	if m := t.all.Load(); m != nil {
		if l := (*m)[table.ID]; l != nil && l.text == policy {
			return l
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	next := map[schema.TableID]*latencies{}
	if m := t.all.Load(); m != nil {
		for id, l := range *m {
			if state.Schema.Table(id) != nil {
				next[id] = l
			}
		}
	}
	l := next[table.ID]
	if l == nil || l.text != policy {
		old := l
		l = &latencies{text: policy, policy: parseSpeculation(policy)}
		if old != nil {
			l.retries.Store(old.retries.Load())
		}
		next[table.ID] = l
	}
	t.all.Store(&next)
	return l
}

// Speculated returns the number of speculative retries of a table's reads.
func (c *Coordinator) Speculated(id schema.TableID) int64 {
	if m := c.latencies.all.Load(); m != nil && (*m)[id] != nil {
		return (*m)[id].retries.Load()
	}
	return 0
}
