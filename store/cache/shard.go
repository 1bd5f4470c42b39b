package cache

import (
	"helenus/internal/assert"
	"helenus/internal/checked"
)

// shard is a part of the cache with its own lock. space.go places its blocks in memory, and evict.go chooses which of
// them stay.
type shard struct {
	mu    checked.Mutex
	cache *Cache

	// entries and slots contain no pointers, so the garbage collector does not scan them.
	entries   map[Key]int32
	slots     []slot
	unused    []int32         // indexes of slots that are on no list
	links     map[int32]*link // by slot, for the blocks that have a Shortcut
	usedBytes int64           // the size of the blocks in entries

	slabs     [][]byte
	freeBytes int // of the slabs

	probationBytes int // the space of the blocks on probationQueue
	ghosts         ghosts

	hits, misses, evictions uint64
	inserts, insertedBytes  uint64
}

// slot is a part of a slab, which is free or holds one block.
type slot struct {
	key    Key
	slab   int32
	offset int32
	size   int32 // of the block
	pins   int32
	order  uint8 // the slot has 2^order bytes
	state  slotState
	credit uint8 // see evict.go
	linked bool  // the block is listed in shard.links
	lists  [2]neighbors
}

type slotState uint8

const (
	private     slotState = iota // only Handles know the block: it is not yet inserted, or has been dropped
	free                         // on the free list of its order
	onProbation                  // in entries, and on probationQueue
	established                  // in entries, and on mainQueue
)

func (s *slot) isCached() bool { return s.state == onProbation || s.state == established }

func (s *slot) spaceBytes() int { return 1 << s.order }

// listKind selects one of the two circular lists that a slot can be on.
type listKind int

const (
	byAddress listKind = iota // allSlots
	byState                   // a free list or a queue, from oldest to newest
)

type neighbors struct{ previous, next int32 }

// The first slots of a shard have no memory. They are the heads of its lists.
const (
	allSlots = iota
	probationQueue
	mainQueue
	firstFreeList
	listHeads = firstFreeList + orderMax - orderMin + 1
)

func (s *shard) init(c *Cache) {
	s.cache = c
	s.entries = make(map[Key]int32)
	s.links = make(map[int32]*link)
	s.unused = nil
	s.usedBytes = 0
	s.slabs = nil
	s.freeBytes = 0
	s.probationBytes = 0
	s.ghosts = ghosts{}

	s.slots = make([]slot, listHeads)
	for i := range int32(listHeads) {
		s.slots[i].lists = [2]neighbors{{i, i}, {i, i}}
	}
}

func (s *shard) next(kind listKind, i int32) int32 { return s.slots[i].lists[kind].next }

func (s *shard) previous(kind listKind, i int32) int32 { return s.slots[i].lists[kind].previous }

// insertBefore puts slot i on the list of another slot. If that is the head, i becomes the last.
func (s *shard) insertBefore(kind listKind, i, other int32) {
	previous := s.previous(kind, other)
	s.slots[i].lists[kind] = neighbors{previous, other}
	s.slots[previous].lists[kind].next = i
	s.slots[other].lists[kind].previous = i
}

func (s *shard) remove(kind listKind, i int32) {
	n := s.slots[i].lists[kind]
	s.slots[n.previous].lists[kind].next = n.next
	s.slots[n.next].lists[kind].previous = n.previous
}

func (s *shard) bytesLocked(i int32) []byte {
	at := &s.slots[i]
	return s.slabs[at.slab][at.offset : at.offset+at.size : at.offset+at.size]
}

func (s *shard) pinLocked(i int32) Handle {
	s.slots[i].pins++
	return Handle{shard: s, slot: i, data: s.bytesLocked(i)}
}

func (s *shard) unpinLocked(i int32) {
	at := &s.slots[i]
	if at.pins <= 0 {
		assert.That(false, "cache: released more often than pinned")
	}
	at.pins--
	if at.pins == 0 && !at.isCached() {
		s.freeLocked(i)
	}
}

// dropLocked removes a block from the index, and frees it unless it is pinned.
func (s *shard) dropLocked(i int32) {
	s.dequeueLocked(i)
	at := &s.slots[i]
	delete(s.entries, at.key)
	s.usedBytes -= int64(at.size)

	// The Shortcut is cleared before the memory can be reused, or its readers would take other bytes for the block.
	if at.linked {
		s.unlinkLocked(i)
	}
	if at.pins == 0 {
		s.freeLocked(i)
	}
}
