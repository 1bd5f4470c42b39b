package wire

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// seconds is a clock that moves only when it is set or hears of a later second.
type seconds struct{ second, heard atomic.Int64 }

func (s *seconds) Second() (int64, uint32) { return s.second.Load(), 0 }

func (s *seconds) Hear(second int64) {
	if second != 0 {
		s.heard.Add(1)
		s.second.Store(max(second, s.second.Load()))
	}
}

func TestSecondPrecedesMessages(t *testing.T) {
	of := func(n *node) *seconds { return n.opts.Seconds.(*seconds) }
	var atHandler, atCaller atomic.Int64
	two(t, func(o *Options) {
		clock := new(seconds)
		o.Seconds = clock
		for i, v := range o.Verbs {
			o.Verbs[i].Handle = func(r *Request) {
				atHandler.Store(clock.second.Add(1) - 1)
				v.Handle(r)
			}
		}
	}, func(a, b *node) {
		for i, verb := range []VerbID{verbEcho, verbEcho, verbBlock, verbFail} {
			second := int64(100 * (i + 1))
			of(a).second.Store(second)
			w := &waiter{then: func() { atCaller.Store(of(a).second.Load()) }}
			w.call = Call{Verb: verb, Request: &text{make([]byte, 64)}, Owner: w}
			a.Call(b.self, &w.call)
			time.Sleep(100 * time.Millisecond)
			synctest.Wait()
			if atHandler.Load() != second || atCaller.Load() != second+1 {
				t.Errorf("verb %d in second %d: handled in %d, completed in %d", verb, second, atHandler.Load(),
					atCaller.Load())
			}
		}
		of(a).second.Add(1)
		time.Sleep(time.Minute) // only heartbeats
		for range 3 {
			a.ask(b.self, verbEcho, nil, 0)
			time.Sleep(stampEvery / 4) // each stamp repeats the second
			synctest.Wait()
			of(a).second.Store(402)
		}
		if n := of(b).heard.Load(); n != 5 {
			t.Errorf("%d seconds were sent, want 5", n)
		}
	})
}
