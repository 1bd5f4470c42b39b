// Package checked provides the mutexes and pools of a node. Normally they are the types of package sync. In a build
// with the tag invariants they make races on shared and reused memory likely to happen, and easy to see:
//
//   - A mutex sometimes sleeps after it is unlocked, so that other threads get between two critical sections.
//   - A pool panics if an object is released twice, and delays reuse so that the second release is noticed.
//   - A disk sync sometimes stalls, so that responses meet timeouts and requests queue behind locks.
//   - Poison overwrites a buffer that is released, so that whoever still refers to it reads garbage.
//
// The race detector cannot find these faults if every access is properly locked. TestConcurrency in internal/test/e2e
// runs such a build.
package checked

// PoisonByte is what Poison writes.
const PoisonByte = 0xDB

// Poison overwrites a buffer, up to its capacity, whose contents must not be used any more. It does nothing in builds
// without the tag invariants.
func Poison(b []byte) {
	if enabled {
		b = b[:cap(b)]
		for i := range b {
			b[i] = PoisonByte
		}
	}
}
