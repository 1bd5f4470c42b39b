package batchlog

import (
	"testing"
	"time"
)

func TestPauseAfterScanIsBounded(t *testing.T) {
	for scanTime, want := range map[time.Duration]time.Duration{
		0:                 10 * time.Second,
		time.Second:       20 * time.Second,
		130 * time.Second: time.Minute,
	} {
		if got := pauseAfter(scanTime); got != want {
			t.Errorf("after a scan of %v: got %v, want %v", scanTime, got, want)
		}
	}
}
