package elastic

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"time"

	"golang.org/x/sys/unix"
)

// OS implements Threads. It needs no privileges.
type OS struct{}

// kernelSlice is longer than the time slice of ordinary threads. Since Linux 6.12, that lets them preempt the thread as
// soon as they wake up. Older kernels ignore it.
const kernelSlice = 10 * time.Millisecond

// Run implements Threads. A panic continues in the caller, who may contain it.
func (OS) Run(nice int, work func(ThreadID)) {
	done := make(chan string, 1)
	go func() {
		defer close(done)
		defer func() {
			if p := recover(); p != nil {
				done <- fmt.Sprintf("%v\n\n%s", p, debug.Stack())
			}
		}()
		// A thread cannot get its priority back. It is never unlocked, so the runtime discards it.
		runtime.LockOSThread()
		// If a sandbox refuses this, the work runs at normal priority.
		_ = unix.SchedSetAttr(0,
			&unix.SchedAttr{Policy: unix.SCHED_BATCH, Nice: int32(nice), Runtime: uint64(kernelSlice)}, 0)
		work(ThreadID(unix.Gettid()))
	}()
	if text, panicked := <-done; panicked {
		panic(text)
	}
}

// CPUTime implements Threads. The clock's ID is the one that pthread_getcpuclockid(3) returns.
func (OS) CPUTime(thread ThreadID) time.Duration {
	const perThread, scheduled = 4, 2
	var t unix.Timespec
	_ = unix.ClockGettime(int32(^thread<<3|perThread|scheduled), &t) // fails only for a thread that has exited
	return time.Duration(t.Nano())
}

// Yield implements Threads. The raw call keeps the goroutine on its processor.
func (OS) Yield() { unix.RawSyscallNoError(unix.SYS_SCHED_YIELD, 0, 0, 0) }
