package workers

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

type signal chan struct{}

func (s signal) Wake() { s <- struct{}{} }

func TestCork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Cork
		woken := make(signal, 2)
		c.Begin(1)
		if c.Hold(woken) {
			t.Fatal("a single item was held back")
		}
		for name, end := range map[string]func(){"End": c.End, "the time limit": func() { time.Sleep(corkTimeMax) }} {
			c.Begin(2)
			if !c.Hold(woken) || len(woken) != 0 {
				t.Fatal("a batch did not hold back a wake-up")
			}
			end()
			synctest.Wait()
			if len(woken) != 1 || c.Hold(woken) {
				t.Fatalf("after %s, there are %d wake-ups, or further ones are held back", name, len(woken))
			}
			<-woken
		}
	})
}

// Half of the batches wait for their own wake-up before they end. A lost one would block the test.
func TestCorkOnThreads(t *testing.T) {
	var c Cork
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			woken := make(signal, 1)
			for i := range 400 {
				c.Begin(2)
				if !c.Hold(woken) {
					woken.Wake()
				}
				if i%2 == 0 {
					c.End()
				}
				<-woken
				c.End()
			}
		})
	}
	all.Wait()
}
