//go:build linux

package sim

import (
	"runtime"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// monitorPeriod is for how long the runtime's monitor thread sleeps during a simulation. It still preempts a goroutine
// that never blocks, so the timeout of go test keeps working.
const monitorPeriod = 10 * time.Second

// extendTimeSlices keeps Go from preempting goroutines after 10 ms, until the test ends.
//
// Go has no setting for that. Its monitor thread (sysmon) wakes every 10 ms, and preempts if it finds the same time
// slice as before. A timer slack lets Linux delay those wake-ups. On one processor, no other thread of the runtime
// sleeps with a timeout while a goroutine can run.
func extendTimeSlices(t testing.TB) {
	if runtime.GOMAXPROCS(0) > 1 {
		return // goroutines run in parallel, so they have no fixed order anyway
	}
	previous, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err == nil {
		err = setTimerSlack(monitorPeriod)
	}
	if err != nil {
		return // a binary with cgo cannot change its other threads; the simulation works, but may not be reproducible
	}

	t.Cleanup(func() {
		if err := setTimerSlack(time.Duration(previous)); err != nil {
			t.Errorf("sim: restore the timer slack: %v", err)
		}
	})
}

// setTimerSlack sets by how much Linux may delay the end of a sleep, in all threads of the process.
func setTimerSlack(slack time.Duration) error {
	if _, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(slack), 0); errno != 0 {
		return errno
	}
	return nil
}
