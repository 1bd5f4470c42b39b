//go:build invariants

package checked

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"
)

const enabled = true

// Mutex is a sync.Mutex that sometimes sleeps after it is unlocked.
type Mutex struct{ sync.Mutex }

// Unlock unlocks m.
func (m *Mutex) Unlock() {
	m.Mutex.Unlock()
	jitter()
}

// RWMutex is a sync.RWMutex that sometimes sleeps after it is unlocked.
type RWMutex struct{ sync.RWMutex }

// Unlock unlocks m for writing.
func (m *RWMutex) Unlock() {
	m.RWMutex.Unlock()
	jitter()
}

// RUnlock undoes one RLock.
func (m *RWMutex) RUnlock() {
	m.RWMutex.RUnlock()
	jitter()
}

// Each place that unlocks a mutex may sleep once per sleepInterval on average, and sleepBurst times in a row. Rare
// paths, where races hide, therefore sleep nearly always, and hot paths stay fast.
const (
	sleepInterval = time.Second
	sleepBurst    = 16
	sleepMax      = 4 * time.Millisecond
)

// sleepDebt has, for a hash of each such place, the time in Unix nanoseconds up to which it has used its allowance. It
// affects only timing. It is not synchronized, because that would hide races from the race detector.
var sleepDebt [4093]int64

// jitter delays the caller of Unlock at random. It does nothing in a test binary, whose clock may be virtual: that
// clock cannot advance while another goroutine waits for a mutex that the sleeper still holds.
//
//go:norace
func jitter() {
	if testing.Testing() || rand.IntN(2) == 0 {
		return
	}
	var caller [1]uintptr
	runtime.Callers(3, caller[:])
	debt := &sleepDebt[caller[0]%uintptr(len(sleepDebt))]
	now := time.Now().UnixNano()
	if *debt < now {
		*debt = max(*debt, now-sleepBurst*int64(sleepInterval)) + int64(sleepInterval)
		time.Sleep(rand.N(sleepMax))
	}
}

// One in stallEvery syncs takes up to stallMax longer.
const (
	stallEvery = 50
	stallMax   = 300 * time.Millisecond
)

// Stall sometimes delays a disk sync.
func Stall() {
	if !testing.Testing() && rand.IntN(stallEvery) == 0 {
		time.Sleep(rand.N(stallMax))
	}
}

// Pool is like sync.Pool, but panics if an object is put while it is in the pool. Objects must be pointers.
type Pool struct {
	New func() any

	mu   sync.Mutex // guards free
	free []any      // oldest first
}

// An object is reused only after quarantine others have been put, and a pool keeps at most poolMax.
const (
	quarantine = 32
	poolMax    = 2 * quarantine
)

// Get removes an object from the pool. If there is none, it returns the result of New, or nil without New.
func (p *Pool) Get() (x any) {
	p.mu.Lock()
	if len(p.free) > quarantine {
		x = p.free[0]
		p.free = slices.Delete(p.free, 0, 1)
	}
	p.mu.Unlock()
	if x == nil && p.New != nil {
		x = p.New()
	}
	return x
}

// Put adds an object to the pool.
func (p *Pool) Put(x any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if slices.Contains(p.free, x) {
		panic(fmt.Sprintf("checked: a %T was released twice", x))
	}
	if len(p.free) == poolMax {
		p.free = slices.Delete(p.free, 0, 1)
	}
	p.free = append(p.free, x)
}
