// Package cache is the block cache. It holds uncompressed SSTable blocks outside the Go heap, within a memory budget.
//
// A Key identifies a block, and a Handle pins it in memory until Release. The cache does no I/O: after a miss, the
// caller calls Reserve, fills the block, and calls Insert.
//
// The cache is sharded by key. Each shard has its own lock, and no code holds two at once. Within a shard, blocks of
// all sizes share the memory (space.go) and one order of eviction (evict.go).
package cache

import (
	"math/bits"
	"sync/atomic"

	"helenus/internal/assert"
	"helenus/internal/budget"
)

// Key identifies a block. File numbers come from NextFile and are never reused, so blocks of a deleted SSTable cannot
// be mistaken for blocks of a new SSTable.
type Key struct {
	File  uint64
	Block uint64
}

const (
	orderMin = 9 // the smallest slot has 512 bytes
	orderMax = 20
	slabMax  = 1 << orderMax
	slabMin  = 64 << 10
	shardMax = 64
	perShard = 8 * slabMax // minimum capacity of a shard
	noSlot   = -1
)

// Cache is a block cache. It is safe for concurrent use.
type Cache struct {
	budget    *budget.Budget
	slabOrder uint8 // a slab, and thus the largest block, has 2^slabOrder bytes
	shards    []shard
	nextFile  atomic.Uint64
}

// Stats holds cumulative counters and the current usage.
type Stats struct {
	Hits, Misses, Evictions uint64
	Inserts, InsertedBytes  uint64
	Entries                 int
	BytesMapped             int64
	BytesUsed               int64
	LimitBytes              int64
}

// New returns a cache whose size is bounded by b, to which it charges all its memory. If the limit is smaller than one
// slab, nothing is cached.
func New(b *budget.Budget) *Cache {
	n := min(shardMax, max(1, b.Limit()/perShard))
	n = 1 << (bits.Len64(uint64(n)) - 1)
	slab := int64(slabMax)
	for slab > slabMin && b.Limit()/n/slab < 8 {
		slab /= 2
	}
	c := &Cache{budget: b, slabOrder: orderOf(int(slab)), shards: make([]shard, n)}
	for i := range c.shards {
		c.shards[i].init(c)
	}
	return c
}

func (c *Cache) slabBytes() int { return 1 << c.slabOrder }

// NextFile returns a new file number for use in Keys.
func (c *Cache) NextFile() uint64 { return c.nextFile.Add(1) }

// hash spreads keys over shards; blocks of one file land in different ones.
func (k Key) hash() uint64 {
	h := (k.File*0x9e3779b97f4a7c15 ^ k.Block) * 0xff51afd7ed558ccd
	return h ^ h>>32
}

func (c *Cache) shardOf(k Key) int { return int(k.hash() & uint64(len(c.shards)-1)) }

// Get returns the block for k, pinned, if it is cached. It never waits for I/O.
func (c *Cache) Get(k Key) (Handle, bool) {
	s := &c.shards[c.shardOf(k)]
	s.mu.Lock()
	i, ok := s.entries[k]
	if !ok {
		s.misses++
		s.mu.Unlock()
		return Handle{}, false
	}
	s.hits++
	s.slots[i].addHits(1)
	h := s.pinLocked(i)
	s.mu.Unlock()
	return h, true
}

// Contains reports whether the block for k is cached. It does not count as a use of the block.
func (c *Cache) Contains(k Key) bool {
	s := &c.shards[c.shardOf(k)]
	s.mu.Lock()
	defer s.mu.Unlock()

	_, ok := s.entries[k]
	return ok
}

// Reserve allocates a pinned block of size bytes that is not yet visible to Get. It always succeeds: if the cache has
// no space, it returns heap memory that Insert will not cache.
func (c *Cache) Reserve(k Key, size int) Handle {
	if order := orderOf(size); order <= c.slabOrder {
		s := &c.shards[c.shardOf(k)]
		s.mu.Lock()
		if i := s.allocLocked(order); i != noSlot {
			s.slots[i].size = int32(size)
			h := s.pinLocked(i)
			s.mu.Unlock()
			return h
		}
		s.mu.Unlock()
	}
	return Uncached(make([]byte, size))
}

// Insert publishes a reserved and filled block under k and returns it. If another goroutine inserted k first, it
// returns that block instead. Either way, h must not be used again.
func (c *Cache) Insert(k Key, h Handle) Handle {
	if h.shard == nil {
		return h
	}
	s := h.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	assert.Invariant(s == &c.shards[c.shardOf(k)],
		"cache: block inserted under a different key than it was reserved for")
	if i, ok := s.entries[k]; ok {
		s.unpinLocked(h.slot)
		return s.pinLocked(i)
	}
	slot := &s.slots[h.slot]
	slot.key = k
	s.admitLocked(h.slot)
	s.entries[k] = h.slot
	s.usedBytes += int64(slot.size)
	s.inserts++
	s.insertedBytes += uint64(slot.size)
	return h
}

// Drop removes the block for k if it is cached and the predicate returns true for it. The predicate runs under the
// shard's lock.
func (c *Cache) Drop(k Key, which func(block []byte) bool) {
	s := &c.shards[c.shardOf(k)]
	s.mu.Lock()
	defer s.mu.Unlock()
	if i, ok := s.entries[k]; ok && which(s.bytesLocked(i)) {
		s.dropLocked(i)
	}
}

// Clear removes all blocks. Pinned blocks are freed when they are released. It visits every entry under its shard's
// lock, so it is only for an operator's command. The blocks of a deleted file need no removal: nothing reads them
// again, so they run out of credit.
func (c *Cache) Clear() {
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		for _, queue := range []int32{probationQueue, mainQueue} {
			for s.next(byState, queue) != queue {
				s.dropLocked(s.next(byState, queue))
			}
		}
		s.mu.Unlock()
	}
}

// Stats sums over all shards.
func (c *Cache) Stats() Stats {
	st := Stats{LimitBytes: c.budget.Limit()}
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		st.Hits += s.hits
		st.Misses += s.misses
		st.Evictions += s.evictions
		st.Inserts += s.inserts
		st.InsertedBytes += s.insertedBytes
		st.Entries += len(s.entries)
		st.BytesMapped += int64(s.mappedBytes())
		st.BytesUsed += s.usedBytes
		s.mu.Unlock()
	}
	return st
}

// Close frees all memory. All handles must have been released.
func (c *Cache) Close() {
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		for i := range s.links {
			s.unlinkLocked(i)
		}
		for _, slab := range s.slabs {
			unmap(slab)
			c.budget.Release(int64(len(slab)))
		}
		s.init(c)
		s.mu.Unlock()
	}
}

// Handle is a pinned block. The zero Handle holds nothing and may be released.
type Handle struct {
	shard *shard // nil for uncached heap memory
	slot  int32
	data  []byte
}

// Uncached returns a Handle for a block on the Go heap.
func Uncached(block []byte) Handle { return Handle{data: block} }

// Bytes returns the block, valid until Release.
func (h *Handle) Bytes() []byte { return h.data }

// Release unpins the block and resets the Handle. A reserved block that was not inserted is freed.
func (h *Handle) Release() {
	s := h.shard
	if s == nil {
		h.data = nil
		return
	}
	s.mu.Lock()
	s.unpinLocked(h.slot)
	s.mu.Unlock()
	*h = Handle{}
}
