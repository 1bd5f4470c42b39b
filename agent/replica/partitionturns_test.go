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

type testMember struct {
	name     string
	bytes    int
	deadline time.Time
}

func (m *testMember) mutationBytes() int       { return m.bytes }
func (m *testMember) startDeadline() time.Time { return m.deadline }

func TestTakeFollowers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q LockQueue
		in := func(d time.Duration) time.Time { return time.Now().Add(d) }
		leader := &testMember{"leader", 10, in(time.Minute)}
		var resumed []string
		for _, m := range []*testMember{
			leader,
			{"fits", 50, in(time.Hour)},
			{"too large", 50, in(time.Hour)},
			{"expired", 1, in(0)},
			{"rejected", 1, in(time.Hour)},
			{"urgent", 40, in(time.Second)},
		} {
			q.enter(in(time.Hour), nil, func(bool) { resumed = append(resumed, m.name) }, m)
		}

		followers, deadline := takeFollowers(&q, leader, 200, func(m *testMember) bool { return m.name != "rejected" })
		if len(followers) != 2 || followers[1].name != "urgent" || !deadline.Equal(in(time.Second)) {
			t.Errorf("the followers are %v, with the deadline %v", followers, deadline)
		}
		for range 4 {
			q.Leave(nil)
			synctest.Wait()
		}
		if want := []string{"leader", "too large", "expired", "rejected"}; !slices.Equal(resumed, want) || q.busy {
			t.Errorf("%q were resumed, want %q and a free lock", resumed, want)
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
