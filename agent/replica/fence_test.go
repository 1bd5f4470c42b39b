package replica

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestConfirmWaits for the requests that began before it.
func TestConfirmWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := fence{}
		before := f.enter()
		done := make(chan error, 1)
		go func() { done <- f.drain(t.Context()) }()
		synctest.Wait()
		after := f.enter()
		select {
		case <-done:
			t.Fatal("confirmed while an older request runs")
		default:
		}
		f.leave(before)
		f.leave(after)
		if err := <-done; err != nil {
			t.Error(err)
		}
		late := f.enter()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if f.drain(ctx) == nil {
			t.Error("confirmed while a request runs that began between two confirmations")
		}
		f.leave(late)
		if err := f.drain(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// Calls that wait together share one drain, but never one that began before them.
func TestDrainsAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const waiters = 40
		f := fence{}
		done := make(chan error, 1+waiters)
		drain := func() { done <- f.drain(t.Context()) }
		first := f.enter()
		go drain()
		synctest.Wait()
		second := f.enter()
		f.leave(first)
		synctest.Wait()
		third := f.enter() // in a counter that the running drain has already found empty
		for range waiters {
			go drain()
		}
		synctest.Wait()
		f.leave(second)
		synctest.Wait()
		if len(done) != 1 {
			t.Errorf("%d calls have returned while a request runs that only the first need not wait for", len(done))
		}
		f.leave(third)
		for range 1 + waiters {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		if drains := f.current.Load() / 2; drains != 2 {
			t.Errorf("got %d drains, want 2", drains)
		}
	})
}

// TestFenceUnderLoad: what enters before a change can be seen has left when drain
// returns.
func TestFenceUnderLoad(t *testing.T) {
	f := fence{}
	var epoch atomic.Uint64
	var running [64]atomic.Int64 // by epoch
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for ctx.Err() == nil {
				counter := f.enter()
				e := epoch.Load()
				running[e].Add(1)
				running[e].Add(-1)
				f.leave(counter)
			}
		})
	}
	for e := uint64(1); e < uint64(len(running)); e++ {
		epoch.Store(e)
		if err := f.drain(ctx); err != nil {
			t.Fatal(err)
		}
		for old := range e {
			if n := running[old].Load(); n != 0 {
				t.Fatalf("%d requests of epoch %d run after epoch %d was confirmed", n, old, e)
			}
		}
	}
	stop()
	wg.Wait()
}
