package replica

import (
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// TestWaitForTheDisk: of reads that come faster than the disk can respond, some are refused at once, and no other waits
// for much longer than its deadline.
func TestWaitForTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const readers, service = 4, 20 * time.Millisecond
		r := New(Options{States: fixed{meta.New(nil)}, Readers: readers, QueueMax: 4096})
		defer r.Close()
		disk := func(mode store.ReadMode) error {
			if mode == store.NonBlocking {
				return store.ErrWouldBlock
			}
			time.Sleep(service)
			return nil
		}
		type end struct {
			took time.Duration
			err  error
		}
		ends := make(chan end, 10000)
		asked := 0
		// twice what it can do
		for began := time.Now(); time.Since(began) < 10*time.Second; time.Sleep(service / readers / 2) {
			asked++
			came := time.Now()
			r.ReadSeveral(0, schema.TableID{}, nil, disk, func(err error) { ends <- end{time.Since(came), err} })
		}
		refused := 0
		for range asked {
			e := <-ends
			var told *helenus.Error
			switch {
			case e.err == nil && e.took > waitLimitDefault*5/4:
				t.Errorf("a read took %v", e.took)
			case errors.As(e.err, &told) && told.Code == helenus.CodeOverloaded && e.took == 0:
				refused++
			case e.err != nil:
				t.Fatalf("after %v: %v", e.took, e.err)
			}
		}
		if refused < asked/4 || refused > asked/2 {
			t.Errorf("%d of %d were refused", refused, asked)
		}
	})
}

// expiry cancels a read at a fixed time.
type expiry time.Time

func (e expiry) TimeLeft() time.Duration { return time.Until(time.Time(e)) }

func (e expiry) Canceled() error {
	if e.TimeLeft() <= 0 {
		return errAbandoned
	}
	return nil
}

// TestOverloadedDiskKeepsGoodput checks that the reads which an overloaded disk performs end before their deadline.
func TestOverloadedDiskKeepsGoodput(t *testing.T) {
	const (
		readers = 32
		service = 50 * time.Millisecond
		timeout = 5 * time.Second
		lasts   = 30 * time.Second
	)
	for _, load := range []time.Duration{2, 5} {
		synctest.Test(t, func(t *testing.T) {
			r := New(Options{States: fixed{meta.New(nil)}, Readers: readers, QueueMax: 4096})
			defer r.Close()
			random := rand.New(rand.NewPCG(1, 2))
			var inTime, late atomic.Int64
			for began := time.Now(); time.Since(began) < lasts; time.Sleep(service / readers / load) {
				deadline := expiry(time.Now().Add(timeout))
				enqueueRead(r, deadline, time.Duration(random.ExpFloat64()*float64(service)), func() {
					if deadline.Canceled() == nil {
						inTime.Add(1)
					} else {
						late.Add(1)
					}
				})
			}
			if late.Load() > inTime.Load()/100 || inTime.Load() < int64(readers*lasts/service)*9/10 {
				t.Errorf("at %d times the disk's capacity, %d reads ended in time and %d too late", load,
					inTime.Load(), late.Load())
			}
		})
	}
}

func TestReadThatExpiresInTheQueueDoesNotRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := New(Options{States: fixed{meta.New(nil)}, Readers: 1, QueueMax: 10})
		defer r.Close()

		enqueueRead(r, expiry(time.Now().Add(time.Minute)), 2*time.Second, func() {})
		enqueueRead(r, expiry(time.Now().Add(time.Second)), 0, func() { t.Error("the expired read has run") })
		time.Sleep(3 * time.Second)
		if r.Waiting() > 0 {
			t.Error("the expired read is still queued")
		}
	})
}

// enqueueRead queues a read that occupies the disk for the time takes, and then calls performed.
func enqueueRead(r *Replica, deadline expiry, takes time.Duration, performed func()) {
	read := func(store.ReadMode) error {
		time.Sleep(takes)
		performed()
		return nil
	}
	counter, _ := r.admit(0, replicasEpoch, func(*meta.State) error { return nil }) // the epoch never changes
	r.enqueue(queuedRead{command: &row.Command{Cancel: deadline}, counter: counter,
		several: &severalReads{read: read, done: func(error) {}}})
}

// TestChooseLeadDoesNotWaitForBusyReaders checks that a stalled disk on a coordinator does not stall its indexed reads.
func TestChooseLeadDoesNotWaitForBusyReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := New(Options{States: fixed{meta.New(nil)}, Readers: 1, QueueMax: 4096})
		defer r.Close()
		counter, _ := r.admit(0, replicasEpoch, func(*meta.State) error { return nil }) // the epoch never changes
		r.enqueue(queuedRead{counter: counter, several: &severalReads{done: func(error) {},
			read: func(store.ReadMode) error {
				time.Sleep(time.Minute)
				return nil
			}}})
		synctest.Wait()
		// So many values keep the estimate from running on the caller's goroutine.
		command := &row.Command{Table: &schema.Table{}, Predicates: []row.Predicate{{Values: make([][]byte, 100)}, {}}}
		var calls atomic.Int32
		r.ChooseLead(0, command, func() { calls.Add(1) })
		for _, step := range []struct {
			sleep time.Duration
			calls int32
		}{{leadWaitMax / 2, 0}, {leadWaitMax, 1}, {time.Hour, 1}} {
			time.Sleep(step.sleep)
			if calls.Load() != step.calls {
				t.Fatalf("after %v more: %d calls, want %d", step.sleep, calls.Load(), step.calls)
			}
		}
		if len(command.Predicates[0].Values) == 0 {
			t.Error("the order of the predicates has changed")
		}
	})
}
