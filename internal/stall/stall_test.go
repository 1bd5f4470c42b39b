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

func TestShortStallsCountIfTheyTakeHalfOfTheTime(t *testing.T) {
	for _, tt := range []struct {
		stalled, running time.Duration
		want             Summary
	}{
		{900 * time.Millisecond, beatPeriod, Summary{60, 54 * time.Second}},
		{400 * time.Millisecond, beatPeriod, Summary{120, 48 * time.Second}},
		{400 * time.Millisecond, 6 * beatPeriod, Summary{}},
		{2 * beatPeriod, beatPeriod, Summary{}},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := NewMeter()
			for began := time.Now(); time.Since(began) < time.Minute; {
				for range tt.running / beatPeriod {
					time.Sleep(beatPeriod)
					m.wake(time.Now())
				}
				time.Sleep(tt.stalled)
				m.wake(time.Now())
			}

			if got := m.Within(time.Minute); got != tt.want {
				t.Errorf("%v of stall after %v: got %v, want %v", tt.stalled, tt.running, got, tt.want)
			}
			if got := m.Latest(time.Now()); got != (Stall{}) {
				t.Errorf("%v of stall: the latest long stall is %v", tt.stalled, got)
			}
		})
	}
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
