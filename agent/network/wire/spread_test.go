package wire

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestBusyPeerGetsFurtherConnections(t *testing.T) {
	for _, spread := range []bool{false, true} {
		two(t, func(o *Options) { o.SmallConnections = 3 }, func(a, b *node) {
			a.verb(verbPark).Spread = spread
			// perConnection sends calls one by one, and returns how many have arrived on each connection.
			perConnection := func(calls int) []int {
				var waiters []*waiter
				for range calls {
					waiters = append(waiters, a.ask(b.self, verbPark, nil, time.Minute))
					time.Sleep(5 * time.Millisecond)
					synctest.Wait()
				}
				counts := map[*inbound]int{}
				for _, r := range b.unpark() {
					counts[r.conn]++
					r.Reply(r.Message)
				}
				time.Sleep(5 * time.Millisecond)
				for _, w := range waiters {
					w.want(t, 0)
				}
				return slices.Sorted(maps.Values(counts))
			}
			want := []int{300}
			if spread {
				want = []int{100, 100, 100}
			}
			if got := perConnection(300); !slices.Equal(got, want) {
				t.Errorf("spread %v: the connections carried %v calls, want %v", spread, got, want)
			}
			if got := perConnection(busyCalls); len(got) != 1 {
				t.Errorf("a light load was spread as %v", got)
			}
		})
	}
}

func TestClosingLinkGetsNoCalls(t *testing.T) {
	p := &peer{links: make([]link, laneCount+1)}
	first, further := &p.links[Small], &p.links[laneCount]
	first.load.Store(busyCalls)
	two(t, nil, func(a, _ *node) {
		further.wire = a.Wire
		further.state = linkUp
		further.closeErr = errIdle
		further.publishLoadLocked()
		if p.linkFor(&verb{Verb: Verb{Lane: Small, Spread: true}}) != first {
			t.Error("a call was given to a connection that is being closed")
		}
	})
}
