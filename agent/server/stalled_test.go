package server

import (
	"slices"
	"testing"
	"time"

	"helenus/internal/stall"
)

// lastDataAge is a dataTimer for tests.
type lastDataAge time.Duration

func (a lastDataAge) SinceLastData() time.Duration { return time.Duration(a) }

func TestRequestsWaitDuringStall(t *testing.T) {
	const s = time.Second
	ended := time.Unix(1e9, 0)
	for name, tt := range map[string]struct {
		readAt, emptiedAt time.Duration // since the end of a stall of four seconds
		lastData          time.Duration // before the read
		want              []time.Duration
	}{
		"steady client":      {0, -5 * s, 0, []time.Duration{3 * s, 2 * s, s, 0}},
		"long idle before":   {0, -time.Hour, 2 * s, []time.Duration{3 * s, 2 * s}},
		"synchronous client": {0, -5 * s, 3 * s, []time.Duration{3 * s}},
		"next read":          {s / 10, s / 10, 0, []time.Duration{0, 0}},
		"idle in the stall":  {s, -5 * s, 0, []time.Duration{0, 0}},
	} {
		stalls := stall.NewMeter()
		stalls.Record(stall.Stall{Began: ended.Add(-4 * s), Ended: ended})
		c := newConn(New(Options{Budget: unlimited(), Stalls: stalls}), &sink{})
		c.data = lastDataAge(tt.lastData)
		c.emptied = ended.Add(tt.emptiedAt)

		now := ended.Add(tt.readAt)
		c.arrive(now, len(tt.want))
		var got []time.Duration
		for range tt.want {
			c.arrivals.take(1)
			got = append(got, now.Sub(c.ticket().Arrived))
			if queued := now.Sub(c.arrivals.current()); queued != 0 {
				t.Errorf("%s: load shedding sees a wait of %v", name, queued)
			}
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: the requests have waited for %v, want %v", name, got, tt.want)
		}
	}
}
