package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"
)

// TestUrgentStreamGetsMostOfTheLimit runs one urgent and six ordinary streams through one limit, in virtual time.
func TestUrgentStreamGetsMostOfTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const chunksPerSec, seconds = 100, 10
		limit := rate.NewLimiter(chunksPerSec, 1)
		ctx, cancel := context.WithCancel(t.Context())
		var priority streamPriority
		var urgent, ordinary atomic.Int64
		var streams sync.WaitGroup
		for i := range 7 {
			sent := &ordinary
			if i == 0 {
				sent = &urgent
			}
			streams.Go(func() {
				for priority.pass(ctx, i == 0, func() error { return limit.Wait(ctx) }) == nil {
					sent.Add(1)
				}
			})
		}
		time.Sleep(seconds * time.Second)
		cancel()
		streams.Wait()
		total := urgent.Load() + ordinary.Load()
		if urgent.Load() < total*3/4 || ordinary.Load() < total/10 || total < chunksPerSec*seconds*95/100 {
			t.Errorf("the urgent stream has sent %d chunks, and the others %d", urgent.Load(), ordinary.Load())
		}
	})
}
