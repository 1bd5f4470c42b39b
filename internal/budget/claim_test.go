package budget

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// TestClaims builds many growing responses at once, some of them larger than the Pool.
func TestClaims(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, step = 8 << 20, 100 << 10
		b := New("responses", limit)
		pool := NewPool(b)
		var mu sync.Mutex
		sizes := map[int]int{} // of the responses in memory
		note := func(i, size int) {
			mu.Lock()
			defer mu.Unlock()
			sizes[i] = size
			sum := 0
			for _, n := range sizes {
				sum += n
			}
			if (sum > size && copies*sum > limit && size > 0) || b.Used() > limit {
				t.Errorf("%d bytes of responses, %d charged", sum, b.Used())
			}
		}
		var all sync.WaitGroup
		for i := range 40 {
			all.Go(func() {
				var c Claim
				c.SetPool(pool)
				starts := 1
				for size := step; size <= (i+1)*3*step; size += step {
					if c.Cover(size) {
						note(i, size)
						time.Sleep(time.Millisecond)
						continue
					}
					note(i, 0)
					if err := c.Wait(t.Context()); err != nil {
						t.Error(err)
					}
					size, starts = 0, starts+1
				}
				note(i, 0)
				if starts > 4 {
					t.Errorf("response %d was started %d times", i, starts)
				}
				held := c.End()
				held.Release()
			})
		}
		all.Wait()
		if b.Used() != 0 {
			t.Errorf("%d bytes are left", b.Used())
		}
	})
}

func TestClaimOfFullPool(t *testing.T) {
	pool := NewPool(New("responses", 1<<20))
	var all, other Claim
	all.SetPool(pool)
	other.SetPool(pool)
	if !all.Cover(1<<30) || !other.Cover(unclaimedBytes) || other.Cover(unclaimedBytes+1) {
		t.Error("beside an oversized response, only small ones may be built")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := other.Wait(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("waited for a full pool: %v", err)
	}
}
