package store

import "testing"

// TestSampledTimer: one operation in eight is timed, the first one among them.
func TestSampledTimer(t *testing.T) {
	var timer sampledTimer
	timed := 0
	for i := range 80 {
		if timer.shouldTime() {
			timed++
			if i%timedEvery != 0 {
				t.Errorf("operation %d is timed", i)
			}
		}
	}
	if timed != 10 {
		t.Errorf("%d of 80 operations are timed", timed)
	}
}
