package sim

import (
	"runtime"
	"runtime/metrics"
)

// Go runs the goroutines that one event wakes in a fixed order, unless it preempts one of them. It does so during a
// garbage collection, and when goroutines that wake each other have run for 10 ms of real time. The scheduler avoids
// both, by collecting and yielding between events, where all goroutines are blocked. Yielding is not enough on a busy
// machine, which may suspend the process for 10 ms within any event; see extendTimeSlices.

const (
	// preemptionCheckEvents is after how many events the scheduler calls avoidPreemption.
	preemptionCheckEvents = 16
	// heapCheckEvents is after how many events it looks at the heap. It is a multiple of preemptionCheckEvents.
	heapCheckEvents = 256
)

// avoidPreemption starts a new time slice, and collects garbage if the runtime would soon do so by itself. All
// goroutines must be blocked.
func (s *Sim) avoidPreemption() {
	if s.Events%preemptionCheckEvents != 0 {
		return
	}
	runtime.Gosched()
	if s.Events%heapCheckEvents == 0 && isCollectionNear() {
		runtime.GC()
	}
}

// isCollectionNear reports whether the heap has grown half of the way to the runtime's goal. The runtime starts no
// earlier than at 70%.
func isCollectionNear() bool {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}, {Name: "/gc/heap/goal:bytes"},
	}
	metrics.Read(samples)
	live := samples[0].Value.Uint64()
	current := samples[1].Value.Uint64()
	goal := samples[2].Value.Uint64()
	return 2*current > live+goal
}
