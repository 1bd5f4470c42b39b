// Package bufpool recycles the large buffers that a request needs for a short time.
//
// A node's heap is only a few MiB, because its data lives elsewhere. Without reuse, a few large values would therefore
// start a garbage collection, and each new buffer would have to be faulted in and zeroed.
//
// A buffer is charged to a budget by its user, while it is in use. The garbage collector frees the ones that stay
// unused, and those that are never put back.
package bufpool

import (
	"math/bits"
	"sync"

	"helenus/internal/checked"
)

const (
	minShift = 16
	maxShift = 23
	// MinBytes is the size from which buffers are recycled. Smaller ones are cheap, or stay with their pooled owners.
	MinBytes = 1 << minShift
	// maxBytes is the size from which they are not. Such buffers are rare, and would hold much memory until the next
	// collection.
	maxBytes = 1 << maxShift
	// Each doubling of the size has 1<<stepShift classes, so a buffer is at most a quarter larger than was asked for.
	stepShift = 2
)

// pools[i] has buffers, as *[]byte, with a capacity of at least classBytes(i).
var pools [(maxShift - minShift) << stepShift]sync.Pool

func classBytes(class int) int {
	const steps = 1 << stepShift
	return (steps + class%steps) << (minShift - stepShift + class/steps)
}

// classBelow returns the largest class whose buffers may have this capacity, which must be at least MinBytes.
func classBelow(capacity int) int {
	shift := bits.Len(uint(capacity)) - 1
	step := capacity>>(shift-stepShift) - 1<<stepShift
	return (shift-minShift)<<stepShift + step
}

// Get returns an empty buffer with at least this capacity. The bytes beyond its length are undefined.
func Get(capacity int) []byte {
	if capacity < MinBytes || capacity > classBytes(len(pools)-1) {
		return make([]byte, 0, capacity)
	}

	class := classBelow(capacity)
	if classBytes(class) < capacity {
		class++
	}
	if b, ok := pools[class].Get().(*[]byte); ok {
		return (*b)[:0]
	}
	return make([]byte, 0, classBytes(class))
}

// Grow returns b with space for n more bytes if they are many, in a recycled buffer if necessary. Otherwise it leaves the
// growing to append. It never recycles b, to which the caller may have other references.
func Grow(b []byte, n int) []byte {
	if n < MinBytes || n <= cap(b)-len(b) {
		return b
	}
	return grow(b, n)
}

func grow(b []byte, n int) []byte {
	const slackBytes = 1 << 10 // so that the fields after a large value do not move it again
	return append(Get(len(b)+max(n, len(b)/4)+slackBytes), b...)
}

// Put recycles a buffer, which need not come from Get. Nothing may use any part of it afterwards.
func Put(b []byte) {
	checked.Poison(b)
	if cap(b) >= MinBytes && cap(b) < maxBytes {
		pools[classBelow(cap(b))].Put(new(b))
	}
}
