package liveconfig

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// Five requests of 1 MiB at 1 MiB/s take four seconds, and a cancelled context ends the wait.
func TestThrottle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		th := new(Throttle)
		th.set(1 << 20)
		started := time.Now()
		for range 5 {
			if err := th.Wait(context.Background(), 1<<20); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(started); took != 4*time.Second {
			t.Errorf("took %v", took)
		}
		ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
		defer cancel()
		if err := th.Wait(ctx, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
	})
}

// A new rate also applies to requests that are already waiting.
func TestThrottleChanges(t *testing.T) {
	for _, rate := range []int64{0, 1 << 30} {
		synctest.Test(t, func(t *testing.T) {
			th := new(Throttle)
			th.set(1)
			granted := make(chan error, 2)
			for range 2 {
				go func() { granted <- th.Wait(t.Context(), 1<<20) }()
			}
			synctest.Wait()
			before := len(granted)
			th.set(rate)
			synctest.Wait()
			if before != 1 || len(granted) != 2 {
				t.Errorf("rate %d: %d granted before, %d after", rate, before, len(granted))
			}
		})
	}
}
