package elastic

import (
	"time"

	"helenus/internal/checked"
)

const (
	// slowReadMin is the duration from which a read counts as having waited for the disk.
	slowReadMin = time.Millisecond
	// A slow read counts for as long again as it has taken, but at most for slowReadMemory.
	slowReadMemory = 100 * time.Millisecond
	// syncIntervalMax is the longest that a sync is held back in favor of reads.
	syncIntervalMax = 3 * time.Millisecond
)

// slowRead is the latest read that has waited for the disk of the commit log.
type slowRead struct {
	mu    checked.Mutex
	ended time.Time
	took  time.Duration
}

// NoteRead reports how long a request has waited for a read from the commit log's volume.
func (s *Scheduler) NoteRead(took time.Duration) {
	if s == nil || took < slowReadMin {
		return
	}

	r := &s.slowRead
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ended = time.Now()
	r.took = took
}

// SyncInterval returns the least time between the starts of two syncs of the commit log. It is 0 unless reads are
// waiting for the disk. Each sync uses one of the volume's I/O operations per second, however few writes it has.
func (s *Scheduler) SyncInterval() time.Duration {
	if s == nil {
		return 0
	}

	r := &s.slowRead
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.ended) > min(r.took, slowReadMemory) {
		return 0
	}
	return min(r.took, syncIntervalMax)
}
