package store

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestSharedMutex: a writer is alone, and virtual time passes while others wait.
func TestSharedMutex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writer = 100
		m := newSharedMutex()
		var inside atomic.Int64
		var all sync.WaitGroup
		for i := range 8 {
			lock := m.RLock
			unlock := m.RUnlock
			weight := int64(1)
			if i%3 == 0 {
				lock = m.Lock
				unlock = m.Unlock
				weight = writer
			}
			all.Go(func() {
				for n := range 300 {
					lock()
					if inside.Add(weight) > writer {
						t.Error("a writer is not alone")
					}
					time.Sleep(time.Duration(n % 2))
					inside.Add(-weight)
					unlock()
					time.Sleep(time.Duration(n % 5))
				}
			})
		}
		all.Wait()
	})
}
