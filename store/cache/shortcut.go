package cache

import (
	"encoding/binary"
	"sync/atomic"
	"unsafe"
)

// Shortcut reads one cached block without a lock or a pin. It is meant for bloom filters and summaries, of which every
// lookup reads a few words: Get and Release would cost several times as much as that.
//
// The read is optimistic. The cache changes the Shortcut before it reuses the block's memory, and never unmaps that
// memory before Close. A reader that finds the Shortcut unchanged after reading has therefore seen only its block.
//
// The zero Shortcut leads nowhere. It is safe for concurrent use.
type Shortcut struct{ to atomic.Pointer[link] }

// link connects a Shortcut with a block. A link is never reused, so comparing pointers detects every eviction or
// move.
type link struct {
	words Words
	from  *Shortcut
	hits  atomic.Int32 // reads since the shard last collected them, up to about linkHitsMax
}

// linkHitsMax stops the counting, so that readers on different cores do not keep writing to the same cache line.
const linkHitsMax = creditMax / hitCredit

// Words is a block that is read as little-endian 64-bit integers.
type Words []atomic.Uint64

// WordsOf returns the words of a block, which must be aligned to 8 bytes, as the blocks of a Cache are.
func WordsOf(block []byte) Words {
	return unsafe.Slice((*atomic.Uint64)(unsafe.Pointer(unsafe.SliceData(block))), len(block)/8)
}

// At returns word i. The load is atomic so that the CPU cannot move it after the check in Shortcut.Read.
func (w Words) At(i int) uint64 {
	var b [8]byte
	binary.NativeEndian.PutUint64(b[:], w[i].Load())
	return binary.LittleEndian.Uint64(b[:])
}

// Read calls fn with the block and reports whether it stayed in its place all the while. If not, fn may have seen
// arbitrary words, and the caller must discard what fn has computed.
func (s *Shortcut) Read(fn func(Words)) bool {
	v := s.to.Load()
	if v == nil {
		return false
	}
	fn(v.words)
	if v.hits.Load() < linkHitsMax {
		v.hits.Add(1)
	}
	return s.to.Load() == v
}

// Keep makes the Shortcut lead to a block on the Go heap, which is never evicted.
func (s *Shortcut) Keep(block []byte) { s.to.Store(&link{words: WordsOf(block)}) }

// Link makes a Shortcut lead to the block for as long as that is cached. A block can have only one Shortcut.
func (h *Handle) Link(from *Shortcut) {
	s := h.shard
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if at := &s.slots[h.slot]; at.isCached() && !at.linked {
		v := &link{words: WordsOf(h.data), from: from}
		at.linked, s.links[h.slot] = true, v
		from.to.Store(v)
	}
}

// unlinkLocked clears the Shortcut of a block that leaves the cache.
func (s *shard) unlinkLocked(i int32) {
	v := s.links[i]
	v.from.to.CompareAndSwap(v, nil)
	delete(s.links, i)
	s.slots[i].linked = false
}

// relinkLocked makes the Shortcut of a block that has been moved lead to its new place.
func (s *shard) relinkLocked(i int32) {
	s.collectHitsLocked(i)
	old := s.links[i]
	s.links[i] = &link{words: WordsOf(s.bytesLocked(i)), from: old.from}
	old.from.to.CompareAndSwap(old, s.links[i])
}

// collectHitsLocked credits a block with the reads through its Shortcut.
func (s *shard) collectHitsLocked(i int32) { s.slots[i].addHits(int(s.links[i].hits.Swap(0))) }
