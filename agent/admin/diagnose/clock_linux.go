package diagnose

import "golang.org/x/sys/unix"

// errorMicrosMax is the value at which the kernel stops raising its estimate of the clock's error, which it does while
// no time service resets it.
const errorMicrosMax = 16_000_000

// clockSynchronized returns nil if the kernel does not say. It ignores the flag STA_UNSYNC, which chrony leaves set
// unless it also maintains the hardware clock.
func clockSynchronized() *bool {
	var t unix.Timex
	if _, err := unix.Adjtimex(&t); err != nil {
		return nil
	}
	synchronized := t.Maxerror < errorMicrosMax
	return &synchronized
}
