//go:build !linux

package elastic

import (
	"runtime"
	"time"
)

// OS implements Threads without priorities or CPU times, which are specific to Linux.
type OS struct{}

// Run implements Threads.
func (OS) Run(_ int, work func(ThreadID)) { work(0) }

// CPUTime implements Threads.
func (OS) CPUTime(ThreadID) time.Duration { return 0 }

// Yield implements Threads.
func (OS) Yield() { runtime.Gosched() }
