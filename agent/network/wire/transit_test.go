package wire

import (
	"math"
	"testing"
	"testing/synctest"
	"time"
)

// Requests wait in a socket for longer than their timeout. Only those that expire after they are sent are dropped.
func TestTimeInSocketCounts(t *testing.T) {
	const (
		timeout  = time.Second
		requests = 30
	)
	for expiry, want := range map[Expiry]uint64{ExpiresAfterRead: 0, ExpiresAfterSend: 19, ExpiresAfterStart: 0} {
		two(t, func(o *Options) {
			clock := new(seconds)
			clock.second.Store(1)
			o.Seconds = clock
			for i := range o.Verbs {
				o.Verbs[i].Expiry = func(Message) Expiry { return expiry }
			}
		}, func(a, b *node) {
			time.Sleep(stampEvery)
			a.ask(b.self, verbEcho, nil, timeout)
			time.Sleep(2 * stampEvery)

			a.net.Stall(a.self.Addr.Addr(), b.self.Addr.Addr(), true)
			for range requests {
				a.ask(b.self, verbEcho, nil, timeout)
				time.Sleep(stampEvery)
			}
			a.net.Stall(a.self.Addr.Addr(), b.self.Addr.Addr(), false)
			time.Sleep(stampEvery)
			synctest.Wait()

			if f := facts(b, "ECHO"); f.Expired != want || f.Expired+f.Handled != 1+requests {
				t.Errorf("expiry %d: %d requests were dropped and %d handled, want %d dropped", expiry, f.Expired,
					f.Handled, want)
			}
		})
	}
}

func TestTransitTrustsNoClock(t *testing.T) {
	const step = 100 * time.Millisecond
	var tr transit
	sender, receiver := math.MaxUint32*time.Millisecond-time.Minute, time.Hour // the stamps wrap around
	run := func(lasts, senderStep time.Duration) (longest time.Duration) {
		for range lasts / step {
			sender += senderStep
			receiver += step
			tr.hear(stampAt(sender), receiver)
			longest = max(longest, tr.delay)
		}
		return longest
	}

	for _, senderStep := range []time.Duration{step, step * 99 / 100, step * 101 / 100} {
		if d := run(time.Hour, senderStep); d > 0 {
			t.Errorf("a clock that advances by %v in %v gives a delay of %v", senderStep, step, d)
		}
	}

	receiver += time.Minute // the sender's machine was suspended
	run(2*transitPeriod, step)
	if d := run(time.Minute, step); d > 0 {
		t.Errorf("a clock that has stood still gives a lasting delay of %v", d)
	}

	if d := run(time.Second, 0); d != time.Second-stampEvery {
		t.Errorf("a queue of a second gives a delay of %v", d)
	}
}
