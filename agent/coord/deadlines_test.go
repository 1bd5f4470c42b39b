package coord

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/ring"
)

// TestDeadlinesAreAppended: however many writes wait, and some of them for a
// second look first, none is put before another of its list.
func TestDeadlinesAreAppended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Options{})
		d := &c.deadlines
		for i := range 3000 {
			op := &replicatedWrite{coord: c, unsettled: 1}
			again := time.Duration(0)
			if i%3 == 0 {
				again = time.Second
			}
			d.watch(op, 2*time.Second, again)
			d.mu.Lock()
			if len(d.queues) > 3 || op.queue.last != op {
				t.Fatalf("write %d stands elsewhere, in one of %d lists", i, len(d.queues))
			}
			d.mu.Unlock()
			time.Sleep(time.Millisecond)
			synctest.Wait()
		}
		time.Sleep(2*time.Second + deadlineStep)
		synctest.Wait()
		if d.firstLocked() != nil {
			t.Error("a write is still listed")
		}
	})
}

// TestDeadlines lists writes with all kinds of times and takes some of them
// back: each other one is visited once, when it is due and not before.
func TestDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(3, 4))
		c := New(Options{})
		type listed struct {
			op  *replicatedWrite
			end time.Duration
		}
		var all []listed
		for range 3000 {
			switch rng.IntN(4) {
			case 0, 1:
				op := &replicatedWrite{coord: c, unsettled: 1, origin: fromTracing}
				op.copies = []replicaCopy{{node: new(ring.Node)}}
				timeout, again := time.Duration(1+rng.IntN(2000))*time.Millisecond, time.Duration(0)
				if rng.IntN(3) == 0 {
					again = timeout / 2
				}
				c.deadlines.watch(op, timeout, again)
				all = append(all, listed{op, c.deadlines.now() + timeout})
			case 2:
				if len(all) > 0 {
					i := rng.IntN(len(all))
					c.deadlines.remove(all[i].op)
					all = append(all[:i], all[i+1:]...)
				}
			}
			time.Sleep(time.Duration(rng.IntN(10)) * time.Millisecond)
			synctest.Wait()
			for _, x := range all {
				if now, ended := c.deadlines.now(), hasEnded(x.op); (ended && now < x.end) ||
					(!ended && now > x.end+deadlineStep) {
					t.Fatalf("at %v a write that is due at %v has ended: %v", now, x.end, ended)
				}
			}
		}
	})
}

func hasEnded(op *replicatedWrite) bool {
	op.mu.Lock()
	defer op.mu.Unlock()
	return op.ended
}

// TestLastResponseRacesWithIntermediateTimeout uses real threads. The write must end exactly once, and must not stay in
// the deadline queue.
func TestLastResponseRacesWithIntermediateTimeout(t *testing.T) {
	c := New(Options{})
	for range 5000 {
		var ends atomic.Int32
		op := &replicatedWrite{coord: c, unsettled: 1, settled: func(bool) { ends.Add(1) }}
		op.copies = []replicaCopy{{op: op, node: new(ring.Node)}}
		c.deadlines.watch(op, 2*time.Hour, time.Hour)
		c.deadlines.remove(op) // as the timer does
		var both sync.WaitGroup
		both.Go(op.intermediateTimeout)
		both.Go(func() { op.copies[0].CallDone(new(wire.Call)) })
		both.Wait()
		if ends.Load() != 1 || op.queue != nil {
			t.Fatalf("the write has ended %d times; still queued: %v", ends.Load(), op.queue != nil)
		}
	}
}

// TestDeadlineBeforeHints: also when this process stood still until the deadline, a replica
// that is down is counted once.
func TestDeadlineBeforeHints(t *testing.T) {
	three, err := ring.NewStrategy(ring.SimpleName, map[string]string{ring.FactorOption: "3"})
	if err != nil {
		t.Fatal(err)
	}
	op := &replicatedWrite{coord: New(Options{}), level: helenus.Quorum, tallies: make([]tally, 1)}
	op.tallies[0].reset(op.level, three, "dc1")
	op.copies = []replicaCopy{{op: op, node: &ring.Node{Datacenter: "dc1"}, parts: []copiedPartition{{0, firstSet}}}}
	op.expectResponses()
	op.expired()
	op.hintDead()
	if s := op.tallies[0].requirements[0]; s.open != 0 || s.received != 0 || op.unsettled != 0 {
		t.Errorf("%+v, and %d unsettled", s, op.unsettled)
	}
}
