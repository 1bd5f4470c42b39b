package replica

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// The holder of the lock never leaves in time, as one that copies a large row may not.
func TestWaitersLeaveAtTheirDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := new(Replica)
		q := &r.partitionLocks.queues[0]
		events := make(chan string, 10)
		for i, wait := range []time.Duration{time.Second, time.Hour, 2 * time.Second, time.Second, time.Hour} {
			q.Enter(time.Now().Add(wait), nil, func(locked bool) { events <- fmt.Sprint(i, " ", locked) })
		}
		time.Sleep(time.Minute)
		if n := r.LockWaiters(); n != 2 {
			t.Errorf("%d waiters are left, want 2", n)
		}
		for range 3 {
			q.Leave(nil)
			synctest.Wait()
		}
		time.Sleep(2 * time.Hour)
		var got []string
		for len(events) > 0 {
			got = append(got, <-events)
		}
		if want := []string{"0 true", "3 false", "2 false", "1 true", "4 true"}; !slices.Equal(got, want) || q.busy {
			t.Errorf("got %q, want %q and a free lock", got, want)
		}
	})
}

func TestWindow(t *testing.T) {
	var w Window
	for i, step := range []struct {
		count int
		slow  bool
		want  int
	}{{4, true, 4}, {3, false, 4}, {4, false, 8}, {8, false, 16}, {16, false, 16}, {1, true, 8}} {
		took := time.Second
		if step.slow {
			took++
		}
		w.Adjust(step.count, took, time.Second, 16)
		if w.Size() != step.want {
			t.Errorf("step %d: the size is %d, want %d", i, w.Size(), step.want)
		}
	}
}
