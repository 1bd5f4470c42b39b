package stall

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestLateBeatIsStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMeter()
		wakeAfter := func(d time.Duration) {
			time.Sleep(d)
			m.wake(time.Now())
		}
		wakeAfter(time.Hour) // the time before the first beat is unknown
		wakeAfter(Min - 1)
		if got := m.Latest(time.Now()); got != (Stall{}) {
			t.Errorf("got %v before any stall", got)
		}

		want := Stall{Began: time.Now(), Ended: time.Now().Add(3 * time.Second)}
		if got := m.Latest(want.Ended); got != want {
			t.Errorf("got %v before the meter has woken up, want %v", got, want)
		}
		wakeAfter(3 * time.Second)
		wakeAfter(beatPeriod)
		if got := m.Latest(time.Now()); got != want {
			t.Errorf("got %v, want %v", got, want)
		}

		wakeAfter(2 * time.Second)
		for period, want := range map[time.Duration]Summary{
			Memory:                     {2, 5 * time.Second},
			3*time.Second + beatPeriod: {2, 3 * time.Second},
			time.Second:                {1, time.Second},
		} {
			if got := m.Within(period); got != want {
				t.Errorf("within %v: got %v, want %v", period, got, want)
			}
		}

		wakeAfter(2 * Memory)
		if len(m.recent) != 1 {
			t.Errorf("%d stalls are kept, want 1", len(m.recent))
		}
	})
}

func TestStoppedMeterReportsNoStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMeter()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		m.Run(ctx)

		time.Sleep(time.Minute)
		if got := m.Latest(time.Now()); got != (Stall{}) {
			t.Errorf("got %v", got)
		}
	})
}
