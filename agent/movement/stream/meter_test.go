package stream

import (
	"math"
	"testing"
	"testing/synctest"
	"time"
)

func TestMeterFollowsTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m meter
		const step = 10 * time.Millisecond
		expect := func(bytesPerSec int64, after time.Duration) {
			t.Helper()
			for range after / step {
				time.Sleep(step)
				m.add(work{bytes: bytesPerSec / int64(time.Second/step), waiting: step / 4, storing: step * 3 / 4})
			}
			got := m.speed()
			if math.Abs(got.BytesPerSec/float64(bytesPerSec)-1) > 0.03 || math.Abs(got.Waiting-0.25) > 0.01 {
				t.Errorf("after %v at %d bytes per second: %+v", after, bytesPerSec, got)
			}
		}
		expect(100<<20, 2*time.Second)
		expect(100<<20, time.Minute)
		expect(200<<20, 20*time.Second)
		time.Sleep(time.Hour)
		if got := m.speed(); got.BytesPerSec >= 1 {
			t.Errorf("an hour later: %+v", got)
		}
		expect(1<<20, 2*time.Second)
	})
}
