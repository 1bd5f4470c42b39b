package metrics

import (
	"sync"
	"time"
)

// RecentSpan is how far Recent looks back.
const RecentSpan = recentMinutes * time.Minute

const recentMinutes = 5

// Recent is a Histogram that can also report just the last RecentSpan. The zero value is ready to use. Its owner must
// call Tick once a minute.
type Recent struct {
	Histogram

	mu sync.Mutex // guards the fields below
	// a ring buffer with one snapshot per minute; nil while the histogram was empty
	past [recentMinutes]*Snapshot
	next int // index of the oldest snapshot
}

// Tick advances the window by one minute.
func (r *Recent) Tick() {
	r.mu.Lock()
	defer r.mu.Unlock()
	// Share unchanged snapshots, so that an idle histogram uses no extra memory.
	last := r.past[(r.next+recentMinutes-1)%recentMinutes]
	if now := r.Snapshot(); now.Count > 0 && (last == nil || last.Count != now.Count) {
		last = &now
	}
	r.past[r.next] = last
	r.next = (r.next + 1) % recentMinutes
}

// Window returns the values recorded in the last four to five minutes.
func (r *Recent) Window() Snapshot {
	s := r.Snapshot()
	r.mu.Lock()
	before := r.past[r.next]
	r.mu.Unlock()
	if before != nil {
		s.subtract(before)
	}
	return s
}

// Since returns the values recorded after an earlier snapshot of the same histogram.
func (s Snapshot) Since(before *Snapshot) Snapshot {
	s.subtract(before)
	return s
}

// subtract removes the values of an earlier snapshot from s. The exact maximum of the remaining values is unknown, so
// Max is capped at the upper bound of the highest non-empty bucket.
func (s *Snapshot) subtract(before *Snapshot) {
	s.Sum -= before.Sum
	s.Count = 0
	top := -1
	for i := range s.counts {
		s.counts[i] -= before.counts[i]
		s.Count += s.counts[i]
		if s.counts[i] > 0 {
			top = i
		}
	}
	if top < 0 {
		s.Max = 0
		return
	}
	s.Max = min(s.Max, bucketEnd(top))
}

// Min approximates the minimum by the lower bound of the first non-empty bucket.
func (s *Snapshot) Min() int64 {
	for i, n := range s.counts {
		if n > 0 {
			return bucketEnd(i-1) + 1 // bucketEnd(-1) is -1
		}
	}
	return 0
}

// Merge adds the values of another snapshot.
func (s *Snapshot) Merge(o *Snapshot) {
	s.Count += o.Count
	s.Sum += o.Sum
	s.Max = max(s.Max, o.Max)
	for i, n := range o.counts {
		s.counts[i] += n
	}
}

// Pad adds the value v until the snapshot has at least count values. It completes a histogram whose most common value
// is not recorded, to save time.
func (s *Snapshot) Pad(v, count int64) {
	if n := count - s.Count; n > 0 {
		s.Count = count
		s.Sum += n * v
		s.Max = max(s.Max, v)
		s.counts[bucketOf(v)] += n
	}
}
