package cache

import (
	"math/rand/v2"
	"testing"

	"helenus/internal/budget"
)

// checkSlots verifies that the slots of a shard cover its slabs exactly, and that its counters agree with them.
func checkSlots(t *testing.T, s *shard) {
	t.Helper()
	address, cached := 0, 0
	bytesOf := map[slotState]int{}
	for i := s.next(byAddress, allSlots); i != allSlots; i = s.next(byAddress, i) {
		at := &s.slots[i]
		if int(at.slab)*s.cache.slabBytes()+int(at.offset) != address || address%at.spaceBytes() != 0 {
			t.Fatalf("the slot at address %d is %+v", address, at)
		}
		if at.state == private && at.pins == 0 {
			t.Fatalf("the slot %+v has leaked", at)
		}
		if at.isCached() {
			cached++
		}
		address += at.spaceBytes()
		bytesOf[at.state] += at.spaceBytes()
	}

	got := [...]int{address, cached, bytesOf[free], bytesOf[onProbation]}
	if want := [...]int{s.mappedBytes(), len(s.entries), s.freeBytes, s.probationBytes}; got != want {
		t.Fatalf("the slots add up to %v, but the shard has counted %v", got, want)
	}
}

// TestMovedBlocksKeepTheirBytes mixes all sizes in a small cache, so that most allocations move some blocks.
func TestMovedBlocksKeepTheirBytes(t *testing.T) {
	c := New(budget.New("cache", 512<<10))
	defer c.Close()
	r := rand.New(rand.NewPCG(1, 2))

	var shortcuts [100]Shortcut
	var pinned [4]struct {
		handle Handle
		key    Key
	}
	for range 3000 {
		pin := &pinned[r.IntN(len(pinned))]
		if pin.handle.Bytes() != nil {
			check(t, &pin.handle, pin.key)
			pin.handle.Release()
		}
		pin.key = Key{1, r.Uint64N(uint64(len(shortcuts)))}
		pin.handle = load(c, pin.key)
		pin.handle.Link(&shortcuts[pin.key.Block])
		if r.IntN(10) == 0 {
			c.Drop(Key{1, r.Uint64N(uint64(len(shortcuts)))}, func([]byte) bool { return true })
		}

		s := &c.shards[0]
		checkSlots(t, s)
		for k, i := range s.entries {
			want := WordsOf(s.bytesLocked(i))
			if to := shortcuts[k.Block].to.Load(); to == nil || (len(want) > 0 && &to.words[0] != &want[0]) {
				t.Fatalf("the Shortcut of block %v does not lead to it", k)
			}
		}
	}
}

// TestScatteredSpaceIsJoined frees every second small block, and then fills exactly that space with large ones.
func TestScatteredSpaceIsJoined(t *testing.T) {
	const cacheBytes = 1 << 20
	c := New(budget.New("cache", cacheBytes))
	defer c.Close()
	touchAll(c, 1, segmentBytes, cacheBytes)
	for block := uint64(0); block < cacheBytes/segmentBytes; block += 2 {
		c.Drop(Key{1, block}, func([]byte) bool { return true })
	}

	touchAll(c, 2, 64<<10, cacheBytes/2)
	if st := c.Stats(); st.Evictions > 0 || st.BytesUsed != cacheBytes {
		t.Errorf("got %+v, want a full cache without evictions", st)
	}
}

// TestPinsDoNotEmptyTheCache asks for a whole slab while each has a pinned block.
func TestPinsDoNotEmptyTheCache(t *testing.T) {
	const cacheBytes = 1 << 20
	c := New(budget.New("cache", cacheBytes))
	defer c.Close()
	touchAll(c, 1, segmentBytes, cacheBytes)
	for offset := 0; offset < cacheBytes; offset += c.slabBytes() {
		h, _ := c.Get(Key{1, uint64(offset / segmentBytes)})
		defer h.Release()
	}

	touchAll(c, 2, c.slabBytes(), cacheBytes)
	if st := c.Stats(); st.BytesUsed < cacheBytes/2 {
		t.Errorf("only %d bytes remain cached", st.BytesUsed)
	}
}
