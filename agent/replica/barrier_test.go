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
		b := epochBarrier{}
		before := b.enter()
		done := make(chan error, 1)
		go func() { done <- b.drain(t.Context()) }()
		synctest.Wait()
		after := b.enter()
		select {
		case <-done:
			t.Fatal("confirmed while an older request runs")
		default:
		}
		b.leave(before)
		b.leave(after)
		if err := <-done; err != nil {
			t.Error(err)
		}
		late := b.enter()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if b.drain(ctx) == nil {
			t.Error("confirmed while a request runs that began between two confirmations")
		}
		b.leave(late)
		if err := b.drain(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// Calls that wait together share one drain, but never one that began before them.
func TestDrainsAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const waiters = 40
		b := epochBarrier{}
		done := make(chan error, 1+waiters)
		drain := func() { done <- b.drain(t.Context()) }
		first := b.enter()
		go drain()
		synctest.Wait()
		second := b.enter()
		b.leave(first)
		synctest.Wait()
		third := b.enter() // in a counter that the running drain has already found empty
		for range waiters {
			go drain()
		}
		synctest.Wait()
		b.leave(second)
		synctest.Wait()
		if len(done) != 1 {
			t.Errorf("%d calls have returned while a request runs that only the first need not wait for", len(done))
		}
		b.leave(third)
		for range 1 + waiters {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		if drains := b.current.Load() / 2; drains != 2 {
			t.Errorf("got %d drains, want 2", drains)
		}
	})
}

// TestBarrierUnderLoad: what enters before a change can be seen has left when drain
// returns.
func TestBarrierUnderLoad(t *testing.T) {
	b := epochBarrier{}
	var epoch atomic.Uint64
	var running [64]atomic.Int64 // by epoch
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for ctx.Err() == nil {
				counter := b.enter()
				e := epoch.Load()
				running[e].Add(1)
				running[e].Add(-1)
				b.leave(counter)
			}
		})
	}
	for e := uint64(1); e < uint64(len(running)); e++ {
		epoch.Store(e)
		if err := b.drain(ctx); err != nil {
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
