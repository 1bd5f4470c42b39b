package store

import (
	"sync"
	"sync/atomic"

	"helenus/internal/assert"
	"helenus/internal/checked"
)

// sharedMutex is a sync.RWMutex whose readers may block on the disk. Waiters block on a sync.Cond, which, unlike a
// mutex, lets the simulation's virtual clock advance.
type sharedMutex struct {
	readers   atomic.Int64
	exclusive atomic.Bool // a writer holds the mutex or waits for the readers; written under changed.L
	changed   *sync.Cond
}

func newSharedMutex() *sharedMutex { return &sharedMutex{changed: sync.NewCond(new(checked.Mutex))} }

// TryRLock takes the mutex for reading, unless a writer has it or waits for it.
func (m *sharedMutex) TryRLock() bool {
	m.readers.Add(1)
	if !m.exclusive.Load() {
		return true
	}
	m.RUnlock()
	return false
}

// RLock takes the mutex for reading.
func (m *sharedMutex) RLock() {
	if m.TryRLock() {
		return
	}
	m.changed.L.Lock()
	defer m.changed.L.Unlock()
	for m.exclusive.Load() {
		m.changed.Wait()
	}
	m.readers.Add(1)
}

// RUnlock undoes RLock.
func (m *sharedMutex) RUnlock() {
	readers := m.readers.Add(-1)
	assert.That(readers >= 0, "store: RUnlock of a sharedMutex without readers")
	if readers == 0 && m.exclusive.Load() {
		m.changed.L.Lock()
		defer m.changed.L.Unlock()
		m.changed.Broadcast()
	}
}

// Lock blocks new readers and waits for the current readers to finish.
func (m *sharedMutex) Lock() {
	m.changed.L.Lock()
	defer m.changed.L.Unlock()
	for m.exclusive.Swap(true) {
		m.changed.Wait()
	}
	for m.readers.Load() != 0 {
		m.changed.Wait()
	}
}

// Unlock undoes Lock.
func (m *sharedMutex) Unlock() {
	m.changed.L.Lock()
	defer m.changed.L.Unlock()
	assert.That(m.exclusive.Load(), "store: Unlock of an unlocked sharedMutex")
	m.exclusive.Store(false)
	m.changed.Broadcast()
}
