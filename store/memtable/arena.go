package memtable

import (
	"sync/atomic"
	"unsafe"

	"helenus/internal/assert"
	"helenus/internal/budget"
)

// ref addresses arena memory: the slab number in the high 32 bits and the offset in the low 32. Zero is nil.
type ref uint64

const (
	firstSlabBytes = 64 << 10 // The first slab is small, so that a table that is rarely written needs little memory.
	slabBytesMax   = 1 << 20
	slabAlign      = 8
	poison         = 0xdb
)

// arena is a bump allocator: it hands out consecutive pieces of large slabs, and frees all of its memory at once. The
// shard's lock serializes the writers. Readers follow refs without locking, which is safe because data is fully written
// before a ref to it is published.
type arena struct {
	slabs     atomic.Pointer[[]slab] // copy-on-write
	used      int                    // bytes used in the last slab
	heap      bool                   // use the Go heap, so that the race detector works in tests
	budget    *budget.Budget
	total     *atomic.Int64 // the memory of all arenas of the memtable, in bytes
	mapped    int64
	allocated int64
}

type slab struct {
	bytes  []byte
	mapped bool
}

// alloc returns n zeroed bytes at an address divisible by 8.
func (a *arena) alloc(n int) (ref, []byte) {
	size := (n + slabAlign - 1) &^ (slabAlign - 1)
	slabs := *a.slabs.Load()
	if len(slabs) == 0 || a.used+size > len(slabs[len(slabs)-1].bytes) {
		slabs = a.grow(slabs, size)
	}
	last := len(slabs) - 1
	at := a.used
	a.used += size
	a.allocated += int64(size)
	return ref(last)<<32 | ref(at), slabs[last].bytes[at : at+n : at+n]
}

// grow appends a slab of at least size bytes. The rest of the previous slab, which is smaller than size, is wasted.
func (a *arena) grow(slabs []slab, size int) []slab {
	want := firstSlabBytes
	if n := len(slabs); n > 0 {
		want = min(2*len(slabs[n-1].bytes), slabBytesMax)
	}
	a.used = 0
	if len(slabs) == 0 {
		a.used = slabAlign // so that no ref is 0
	}
	want = max(want, (size+a.used+firstSlabBytes-1)&^(firstSlabBytes-1))
	var s slab
	if !a.heap {
		s.bytes = mapSlab(want)
		s.mapped = s.bytes != nil
	}
	if s.bytes == nil {
		s.bytes = make([]byte, want)
	}
	a.charge(int64(want))
	slabs = append(slabs[:len(slabs):len(slabs)], s)
	a.slabs.Store(&slabs)
	return slabs
}

// charge adds n bytes to the arena's memory use and to the budget, until release or free returns them. It ignores the
// budget's limit, because a write that is already in the commit log cannot be rejected.
func (a *arena) charge(n int64) {
	a.mapped += n
	a.total.Add(n)
	if a.budget != nil {
		a.budget.Force(n)
	}
}

// release undoes a charge of n bytes.
func (a *arena) release(n int64) {
	a.mapped -= n
	a.total.Add(-n)
	if a.budget != nil {
		a.budget.Release(n)
	}
}

// free releases all memory. No slice of the arena may be used afterwards.
func (a *arena) free() {
	for _, s := range *a.slabs.Load() {
		if assert.Invariants {
			for i := range s.bytes {
				s.bytes[i] = poison
			}
		}
		if s.mapped {
			unmapSlab(s.bytes)
		}
	}
	a.slabs.Store(new([]slab))
	if a.budget != nil {
		a.budget.Release(a.mapped)
	}
	a.total.Add(-a.mapped)
	a.mapped = 0
}

// from returns the memory from r to the end of its slab.
func (a *arena) from(r ref) []byte {
	return (*a.slabs.Load())[r>>32].bytes[uint32(r):]
}

// word returns a pointer to the 64-bit word at r, for atomic access. r must be 8-byte aligned.
func (a *arena) word(r ref) *uint64 {
	b := a.from(r)
	if len(b) < 8 {
		assert.That(false, "memtable: word extends beyond its slab")
	}
	return (*uint64)(unsafe.Pointer(unsafe.SliceData(b)))
}

func (a *arena) load(r ref) ref     { return ref(atomic.LoadUint64(a.word(r))) }
func (a *arena) store(r ref, v ref) { atomic.StoreUint64(a.word(r), uint64(v)) }
