package store

import (
	"slices"
	"sync/atomic"
	"time"

	"helenus/internal/budget"
	"helenus/internal/checked"
)

// memtableMemory tracks the memory of all memtables, including those that are being flushed. Above the limit flushes
// start, and above twice the limit writers block.
type memtableMemory struct {
	budget *budget.Budget // charged by the memtables
	limit  int64
	pinned atomic.Int64  // the memory of unflushable tables; see usage
	full   chan struct{} // wakes flusher.run: more than the limit is in use, or the disk is short of space

	mu            checked.Mutex   // guards the fields below
	waiting       []chan struct{} // one per blocked writer, in arrival order
	stalls        int64           // how many writers have been blocked
	closed        bool
	stallDisabled bool // writers do not block, because writes are refused anyway
}

func (m *memtableMemory) init(b *budget.Budget, limit int64) {
	m.budget = b
	m.limit = limit
	m.full = make(chan struct{}, 1)
}

// usage returns the memory that flushes can free, and its limit. Pinned memory does not count, or writers would wait
// for it forever. It lowers the limit instead, so that the total stays below twice the configured limit until little is
// left for the other tables.
func (m *memtableMemory) usage() (used, limit int64) {
	pinned := m.pinned.Load()
	return m.budget.Used() - pinned, max(m.limit-pinned/2, m.limit/8)
}

// setPinned sets the memory of unflushable tables, which may unblock writers.
func (m *memtableMemory) setPinned(bytes int64) {
	m.pinned.Store(bytes)
	m.wakeWriter()
}

// isOverLimit reports whether more than the limit is in use.
func (m *memtableMemory) isOverLimit() bool {
	used, limit := m.usage()
	return used > limit
}

// wakeFlusher wakes flusher.run if more than the limit is in use.
func (m *memtableMemory) wakeFlusher() {
	if m.isOverLimit() {
		m.signalFlusher()
	}
}

func (m *memtableMemory) signalFlusher() {
	select {
	case m.full <- struct{}{}:
	default:
	}
}

// mustStall reports whether writers must wait.
func (m *memtableMemory) mustStall() bool {
	used, limit := m.usage()
	return used > 2*limit
}

// waitForSpace blocks a writer while more than twice the limit is in use, and reports whether it had to wait. A writer
// that has waited must call wakeWriter after its write. Blocked writers thus wake each other one at a time, in arrival
// order, instead of all overshooting the limit at once. The wait fails with ErrDeadline at the deadline, unless that
// is zero.
func (m *memtableMemory) waitForSpace(deadline time.Time) (waited bool, err error) {
	for m.mustStall() {
		m.mu.Lock()
		if m.closed || m.stallDisabled {
			m.mu.Unlock()
			return waited, nil
		}
		woken := make(chan struct{})
		m.waiting = append(m.waiting, woken)
		if !waited {
			m.stalls++
		}
		m.mu.Unlock()
		m.wakeFlusher()
		if !m.mustStall() { // memory may have been freed just before this writer was queued
			m.wakeWriter()
		}
		waited = true
		if !m.awaitWakeup(woken, deadline) {
			return waited, ErrDeadline
		}
	}
	return waited, nil
}

// awaitWakeup reports whether a blocked writer was woken before its deadline. If not, it removes it from the queue. A
// wakeup at that very moment is not lost, because the writer still calls wakeWriter.
func (m *memtableMemory) awaitWakeup(woken chan struct{}, deadline time.Time) bool {
	var expired <-chan time.Time
	if !deadline.IsZero() {
		expired = time.After(time.Until(deadline))
	}
	select {
	case <-woken:
		return true
	case <-expired:
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if i := slices.Index(m.waiting, woken); i >= 0 {
		m.waiting = slices.Delete(m.waiting, i, i+1)
	}
	return false
}

// wakeWriter wakes the writer that has waited longest, unless memory use is still above twice the limit.
func (m *memtableMemory) wakeWriter() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.waiting) > 0 && !m.mustStall() {
		close(m.waiting[0])
		m.waiting = m.waiting[1:]
	}
}

// close unblocks all writers, and keeps later ones from blocking.
func (m *memtableMemory) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	m.releaseLocked()
}

// setStallDisabled sets whether writers may proceed however much memory is in use. It also wakes all blocked writers,
// so that they check again.
func (m *memtableMemory) setStallDisabled(free bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stallDisabled = free
	m.releaseLocked()
}

func (m *memtableMemory) releaseLocked() {
	for _, woken := range m.waiting {
		close(woken)
	}
	m.waiting = nil
}
