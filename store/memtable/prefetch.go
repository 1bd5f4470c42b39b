//go:build amd64 || arm64

package memtable

import "unsafe"

// prefetchLines prefetches five cache lines (320 bytes) starting at p. Invalid addresses are harmless.
//
//go:noescape
func prefetchLines(p unsafe.Pointer)

// prefetch asks the CPU to load the row node at r, and the row's first version, which usually follows the node in
// memory. The rows of a partition are scattered across the arena, so reading each of them would otherwise wait for a
// cache miss.
func (a *arena) prefetch(r ref) {
	if r != 0 {
		prefetchLines(unsafe.Pointer(unsafe.SliceData(a.from(r))))
	}
}
