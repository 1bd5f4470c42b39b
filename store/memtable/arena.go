package memtable

import (
	"sync/atomic"
	"unsafe"

	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
)

// ref addresses arena memory: the chunk number in the high 32 bits and the offset in the low 32. Zero is nil.
type ref uint64

const (
	// An arena's chunks grow from firstChunkBytes to chunkBytesMax, so that its unused memory stays in proportion to
	// its data. A node may have thousands of tables with a few rows each.
	firstChunkBytes = 256
	chunkBytesMax   = 1 << 20
	// slabBytes is the unit in which memory is mapped. Smaller mappings would exhaust the kernel's limit on their
	// number.
	slabBytes = 64 << 10
	// heapBytesMax is how much a memtable takes from the Go heap before it maps its first slab.
	heapBytesMax = 8 << 10
	arenaAlign   = 8
	poison       = 0xdb
)

// arena is a bump allocator: it hands out consecutive pieces of chunks, and frees all of its memory at once. The
// shard's lock serializes the writers. Readers follow refs without locking, which is safe because data is fully written
// before a ref to it is published.
type arena struct {
	*memory
	chunks    atomic.Pointer[[][]byte] // copy-on-write
	used      int                      // bytes used in the last chunk
	allocated int64
}

// memory supplies the chunks for all arenas of a memtable, and accounts for them. Small chunks share slabs, so the
// memory of a small memtable does not depend on its number of shards.
type memory struct {
	heap   bool // use only the Go heap, so that the race detector works in tests
	budget *budget.Budget
	total  atomic.Int64 // bytes charged

	mu        checked.Mutex // guards the fields below; it is taken after a shard's lock
	slabs     []slab
	rest      []byte // the unused part of the slab that small chunks are cut from
	heapBytes int
}

type slab struct {
	bytes  []byte
	mapped bool
}

// alloc returns n zeroed bytes at an address divisible by 8.
func (a *arena) alloc(n int) (ref, []byte) {
	size := roundUp(n, arenaAlign)
	chunks := *a.chunks.Load()
	if len(chunks) == 0 || a.used+size > len(chunks[len(chunks)-1]) {
		chunks = a.grow(chunks, size)
	}
	last := len(chunks) - 1
	at := a.used
	a.used += size
	a.allocated += int64(size)
	return ref(last)<<32 | ref(at), chunks[last][at : at+n : at+n]
}

// grow appends a chunk of at least size bytes. The rest of the previous chunk, which is smaller than size, is wasted.
func (a *arena) grow(chunks [][]byte, size int) [][]byte {
	want := firstChunkBytes
	a.used = arenaAlign // so that no ref is 0
	if n := len(chunks); n > 0 {
		want = min(2*len(chunks[n-1]), chunkBytesMax)
		a.used = 0
	}
	grown := append(chunks[:len(chunks):len(chunks)], a.chunk(max(want, size+a.used)))
	a.chunks.Store(&grown)
	return grown
}

// roundUp rounds n up to a multiple of unit, which is a power of two.
func roundUp(n, unit int) int { return (n + unit - 1) &^ (unit - 1) }

// chunk returns at least size zeroed bytes.
func (m *memory) chunk(size int) []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	size = roundUp(size, firstChunkBytes)
	switch {
	case size > slabBytes/4:
		return m.addSlabLocked(roundUp(size, slabBytes), m.heap)
	case size <= len(m.rest):
	case m.heapBytes+size <= heapBytesMax:
		// The Go allocator packs the first chunks of all memtables into shared pages.
		m.heapBytes += size
		return m.addSlabLocked(size, true)
	default:
		m.rest = m.addSlabLocked(slabBytes, m.heap)
	}
	chunk := m.rest[:size:size]
	m.rest = m.rest[size:]
	return chunk
}

func (m *memory) addSlabLocked(size int, heap bool) []byte {
	var s slab
	if !heap {
		s.bytes = mapSlab(size)
		s.mapped = s.bytes != nil
	}
	if s.bytes == nil {
		s.bytes = make([]byte, size)
	}
	m.charge(int64(size))
	m.slabs = append(m.slabs, s)
	return s.bytes
}

// charge adds n bytes to the memtable's memory use and to the budget, until release or free returns them. It ignores
// the budget's limit, because a write that is already in the commit log cannot be rejected.
func (m *memory) charge(n int64) {
	m.total.Add(n)
	if m.budget != nil {
		m.budget.Force(n)
	}
}

// release undoes a charge of n bytes.
func (m *memory) release(n int64) {
	m.total.Add(-n)
	if m.budget != nil {
		m.budget.Release(n)
	}
}

// free releases all memory. No slice of any arena may be used afterwards.
func (m *memory) free() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.slabs {
		if assert.Invariants {
			for i := range s.bytes {
				s.bytes[i] = poison
			}
		}
		if s.mapped {
			unmapSlab(s.bytes)
		}
	}
	m.slabs, m.rest = nil, nil
	m.release(m.total.Load())
}

// from returns the memory from r to the end of its chunk.
func (a *arena) from(r ref) []byte {
	return (*a.chunks.Load())[r>>32][uint32(r):]
}

// word returns a pointer to the 64-bit word at r, for atomic access. r must be 8-byte aligned.
func (a *arena) word(r ref) *uint64 {
	b := a.from(r)
	if len(b) < 8 {
		assert.That(false, "memtable: word extends beyond its chunk")
	}
	return (*uint64)(unsafe.Pointer(unsafe.SliceData(b)))
}

func (a *arena) load(r ref) ref     { return ref(atomic.LoadUint64(a.word(r))) }
func (a *arena) store(r ref, v ref) { atomic.StoreUint64(a.word(r), uint64(v)) }
