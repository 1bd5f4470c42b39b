package hint

import (
	"testing"
	"time"
)

// However many nodes send, they get the rate together.
func TestPacerLimitsAllSenders(t *testing.T) {
	const bytesPerSec, seconds = 1000, 1000
	for _, senders := range []int{1, 3, 55} {
		var p pacer
		grants := make([]int, senders)
		received := 0
		for elapsed := time.Duration(0); elapsed < seconds*time.Second; elapsed += grantPause {
			for i, granted := range grants {
				received += granted
				p.owed += int64(granted)
				grants[i] = p.allowance(100, 1<<20, bytesPerSec, time.Unix(0, 0).Add(elapsed))
			}
		}
		burst := (senders + 1) * bytesPerSec
		if excess := received - bytesPerSec*seconds; excess < -burst || excess > burst {
			t.Errorf("%d senders have delivered %d bytes in %d seconds", senders, received, seconds)
		}
	}
}
