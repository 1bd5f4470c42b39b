package stress

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// preciseSleep sleeps in the kernel, because Go's timers can fire a millisecond late, which is longer than most
// requests take.
func preciseSleep(d time.Duration) {
	ts := unix.NsecToTimespec(int64(d))
	// An interruption is harmless: the caller checks the clock again.
	_ = unix.ClockNanosleep(unix.CLOCK_MONOTONIC, 0, &ts, nil)
}

// reduceTimerSlack locks the goroutine to its thread and turns off the kernel's timer slack, which by default delays
// wake-ups by up to 50 µs.
func reduceTimerSlack() (release func()) {
	runtime.LockOSThread()
	// The error is ignored: if wake-ups stay imprecise, the run reports operations that started late.
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0)
	return func() {
		_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 0, 0, 0, 0) // 0 is the thread's default
		runtime.UnlockOSThread()
	}
}
