package cache

import (
	"math/bits"
	"slices"

	"helenus/internal/checked"
)

// shard is a part of the cache with its own lock. Its memory consists of slabs, each of which is divided into blocks of
// one size class. Within a class, blocks are evicted by the CLOCK algorithm, an approximation of LRU.
//
// Slabs move between the classes: a class that evicts heavily takes a slab from the class with the fewest hits per
// slab. This keeps small, frequently used entries (index segments) from being displaced by large ones (data chunks).
type shard struct {
	mu    checked.Mutex
	cache *Cache

	// entries and slots contain no pointers, so the garbage collector does not scan them.
	entries    map[Key]int32
	slots      []slot
	unused     []int32 // indexes of slots no slab owns
	slabs      []slab
	free       [slabClasses][]int32
	hands      [slabClasses]hand
	nextVictim int // the last slab considered for reassignment
	use        [slabClasses]classUsage
	links      map[int32]*link // by slot, for the blocks that have a Shortcut
	usedBytes  int64           // the size of the blocks in entries

	hits, misses, evictions uint64
	inserts, insertedBytes  uint64
}

// slabClasses is the number of size classes: the powers of two from 2^classMin to slabMax.
const slabClasses = 12

type slot struct {
	key    Key
	slab   int32
	offset int32
	size   int32
	pins   int32
	cached bool // the block is listed in shard.entries
	recent bool // the CLOCK reference bit
	linked bool // the block is listed in shard.links
}

// classUsage measures how well a size class uses its slabs; see takeSlabLocked.
type classUsage struct {
	slabs int
	hits  int // recent hits; halved periodically
}

// worse reports whether u has fewer hits per slab than o.
func (u classUsage) worse(o classUsage) bool { return u.hits*o.slabs < o.hits*u.slabs }

type slab struct {
	mem   []byte
	class int
	slots []int32
}

// hand is the CLOCK hand of a size class.
type hand struct {
	slab, slot int
	evictions  int // since a slab was last taken for this class
}

func (s *shard) init(c *Cache) {
	s.cache = c
	s.entries, s.links = make(map[Key]int32), make(map[int32]*link)
	s.usedBytes = 0
	s.slots = nil
	s.unused = nil
	s.slabs = nil
	s.free = [slabClasses][]int32{}
	s.hands = [slabClasses]hand{}
	s.use = [slabClasses]classUsage{}
}

// classOf returns the exponent of the block size for size bytes.
func classOf(size int) int { return max(classMin, bits.Len(uint(max(size, 1)-1))) }

func (s *shard) bytesLocked(i int32) []byte {
	sl := &s.slots[i]
	return s.slabs[sl.slab].mem[sl.offset : sl.offset+sl.size : sl.offset+sl.size]
}

func (s *shard) pinLocked(i int32) Handle {
	s.slots[i].pins++
	s.slots[i].recent = true
	return Handle{shard: s, slot: i, data: s.bytesLocked(i)}
}

// allocLocked returns a free slot of the class, mapping a new slab or evicting if necessary. It returns noSlot if it
// cannot.
func (s *shard) allocLocked(class int) int32 {
	c := class - classMin
	if len(s.free[c]) == 0 && !s.growLocked(class) {
		h := &s.hands[c]
		// Try to take a slab from another class after every two slabs' worth of evictions.
		if h.evictions > 2*(s.cache.slabSize>>class) || !s.evictLocked(class) {
			h.evictions = 0
			for i := range s.links {
				s.collectHitsLocked(i)
			}
			if !s.takeSlabLocked(class) && !s.evictLocked(class) {
				return noSlot
			}
			for i := range s.use {
				s.use[i].hits /= 2
			}
		}
	}
	list := s.free[c]
	i := list[len(list)-1]
	s.free[c] = list[:len(list)-1]
	return i
}

// growLocked maps one more slab if the budget allows.
func (s *shard) growLocked(class int) bool {
	c := s.cache
	share := c.budget.Limit() / int64(len(c.shards))
	if int64(len(s.slabs)+1)*int64(c.slabSize) > max(share, int64(c.slabSize)) || !c.budget.Charge(int64(c.slabSize)) {
		return false
	}
	mem, err := mapAnonymous(c.slabSize)
	if err != nil {
		c.budget.Release(int64(c.slabSize))
		return false
	}
	s.slabs = append(s.slabs, slab{mem: mem})
	s.splitSlabLocked(len(s.slabs)-1, class)
	return true
}

// splitSlabLocked divides a slab into blocks of a class.
func (s *shard) splitSlabLocked(index, class int) {
	sl := &s.slabs[index]
	sl.class, sl.slots = class, sl.slots[:0]
	s.use[class-classMin].slabs++
	for off := 0; off < len(sl.mem); off += 1 << class {
		var i int32
		if n := len(s.unused); n > 0 {
			i, s.unused = s.unused[n-1], s.unused[:n-1]
		} else {
			i = int32(len(s.slots))
			s.slots = append(s.slots, slot{})
		}
		s.slots[i] = slot{slab: int32(index), offset: int32(off)}
		sl.slots = append(sl.slots, i)
		s.free[class-classMin] = append(s.free[class-classMin], i)
	}
}

// evictLocked evicts one unpinned block of the class.
func (s *shard) evictLocked(class int) bool {
	if len(s.slabs) == 0 {
		return false
	}

	h := &s.hands[class-classMin]
	// Two passes, since the first may only clear the recent bits.
	for visited := 0; visited <= 2*len(s.slabs); {
		if h.slab >= len(s.slabs) {
			h.slab, h.slot = 0, 0
		}
		sl := &s.slabs[h.slab]
		if sl.class != class || h.slot >= len(sl.slots) {
			h.slab, h.slot = h.slab+1, 0
			visited++
			continue
		}

		i := sl.slots[h.slot]
		h.slot++
		at := &s.slots[i]
		if at.pins > 0 || !at.cached {
			continue
		}

		if at.linked {
			s.collectHitsLocked(i)
		}
		if at.recent {
			at.recent = false
			continue
		}

		s.evictions++
		h.evictions++
		s.dropLocked(i)
		return true
	}
	return false
}

// dropLocked removes a block from the index, and frees it unless it is pinned.
func (s *shard) dropLocked(i int32) {
	at := &s.slots[i]
	delete(s.entries, at.key)
	s.usedBytes -= int64(at.size)
	at.cached = false
	if at.linked {
		s.unlinkLocked(i)
	}
	if at.pins == 0 {
		s.freeLocked(i)
	}
}

func (s *shard) freeLocked(i int32) {
	at := &s.slots[i]
	checked.Poison(slices.Clip(s.bytesLocked(i)))
	*at = slot{slab: at.slab, offset: at.offset}
	c := s.slabs[at.slab].class - classMin
	s.free[c] = append(s.free[c], i)
}

// takeSlabLocked reassigns an unpinned slab from a class with fewer hits per slab, evicting its blocks.
func (s *shard) takeSlabLocked(class int) bool {
	var tried [slabClasses]bool
	tried[class-classMin] = true
	for range s.use {
		worst := -1
		for c, u := range s.use {
			isCandidate := !tried[c] && u.slabs > 0
			if isCandidate && (worst < 0 || u.worse(s.use[worst])) {
				worst = c
			}
		}
		if worst < 0 {
			break
		}
		// Normally the other class must have fewer hits per slab than this one. There are two exceptions. A class
		// without any hits always gives up a slab. A class without any slabs may always take one, because it could not
		// have had hits.
		mine, least := s.use[class-classMin], s.use[worst]
		if mine.slabs > 0 && least.hits > 0 && !least.worse(mine) {
			break
		}
		if s.takeFromLocked(worst+classMin, class) {
			return true
		}
		tried[worst] = true
	}
	return false
}

// takeFromLocked reassigns one unpinned slab of class from, chosen round-robin.
func (s *shard) takeFromLocked(from, class int) bool {
	for range s.slabs {
		s.nextVictim = (s.nextVictim + 1) % len(s.slabs)
		sl := &s.slabs[s.nextVictim]
		if sl.class != from || s.pinnedLocked(sl) {
			continue
		}
		for _, i := range sl.slots {
			if s.slots[i].cached {
				s.evictions++
				s.dropLocked(i)
			}
		}
		old := from - classMin
		s.use[old].slabs--
		kept := s.free[old][:0]
		for _, i := range s.free[old] {
			if int(s.slots[i].slab) != s.nextVictim {
				kept = append(kept, i)
			}
		}
		s.free[old] = kept
		s.unused = append(s.unused, sl.slots...)
		s.splitSlabLocked(s.nextVictim, class)
		return true
	}
	return false
}

func (s *shard) pinnedLocked(sl *slab) bool {
	for _, i := range sl.slots {
		if s.slots[i].pins > 0 {
			return true
		}
	}
	return false
}
