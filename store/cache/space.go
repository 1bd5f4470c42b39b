package cache

import (
	"math/bits"

	"helenus/internal/assert"
	"helenus/internal/checked"
)

// A shard divides its slabs as a buddy allocator does. A slot is a whole slab, or one half of what could be a larger
// slot. The other half is its buddy, and may be divided further. Nearly all blocks of an SSTable have a size that is a
// power of two, so they fill their slots.
//
// Unlike the usual allocator, it can move the blocks that are not pinned. Any evicted blocks therefore make space for a
// block of their total size, and eviction need not care where a block is, or which size is wanted.

// orderOf returns the order of the smallest slot that holds size bytes.
func orderOf(size int) uint8 { return uint8(max(orderMin, bits.Len(uint(max(size, 1)-1)))) }

func freeList(order uint8) int32 { return firstFreeList + int32(order) - orderMin }

// allocLocked returns a private slot, mapping a new slab or evicting if necessary. It returns noSlot if it cannot.
func (s *shard) allocLocked(order uint8) int32 {
	for {
		if i := s.takeFreeLocked(order); i != noSlot {
			return i
		}
		if s.growLocked() || s.defragmentLocked(order) {
			continue
		}

		// If this much free space cannot be joined, pinned blocks divide it. Going on could empty the shard in vain.
		isDividedByPins := s.freeBytes >= 4<<order
		if isDividedByPins || !s.evictLocked() {
			return noSlot
		}
	}
}

// takeFreeLocked cuts a slot from the smallest free one that is large enough.
func (s *shard) takeFreeLocked(order uint8) int32 {
	for larger := order; larger <= s.cache.slabOrder; larger++ {
		i := s.previous(byState, freeList(larger)) // the newest is the most likely to be in the CPU's cache
		if i == freeList(larger) {
			continue
		}

		s.unlistFreeLocked(i)
		for s.slots[i].order > order {
			s.slots[i].order--
			lower := s.slots[i]
			upper := slot{slab: lower.slab, offset: lower.offset + int32(lower.spaceBytes()), order: lower.order}
			s.listFreeLocked(s.addSlotLocked(upper, s.next(byAddress, i)))
		}
		return i
	}
	return noSlot
}

// growLocked maps one more slab if the budget allows.
func (s *shard) growLocked() bool {
	c := s.cache
	size := int64(c.slabBytes())
	share := c.budget.Limit() / int64(len(c.shards))
	if int64(s.mappedBytes())+size > max(share, size) || !c.budget.Charge(size) {
		return false
	}
	mem, err := mapAnonymous(int(size))
	if err != nil {
		c.budget.Release(size)
		return false
	}

	s.listFreeLocked(s.addSlotLocked(slot{slab: int32(len(s.slabs)), order: c.slabOrder}, allSlots))
	s.slabs = append(s.slabs, mem)
	return true
}

func (s *shard) mappedBytes() int { return len(s.slabs) * s.cache.slabBytes() }

// freeLocked frees a private slot that is not pinned.
func (s *shard) freeLocked(i int32) {
	checked.Poison(s.bytesLocked(i))
	s.coalesceLocked(i)
}

// coalesceLocked joins a private slot with its buddy for as long as that is free, and lists the result as free.
func (s *shard) coalesceLocked(i int32) {
	for s.slots[i].order < s.cache.slabOrder {
		buddy := s.towardBuddy(i, i)
		if s.slots[buddy].state != free || s.slots[buddy].order != s.slots[i].order {
			break
		}
		s.absorbLocked(i, buddy)
	}
	s.listFreeLocked(i)
}

// absorbLocked makes a private slot cover its buddy too, and discards a free slot of the same order in exchange.
func (s *shard) absorbLocked(i, discarded int32) {
	s.unlistFreeLocked(discarded)
	s.remove(byAddress, discarded)
	s.unused = append(s.unused, discarded)

	at := &s.slots[i]
	at.offset &^= int32(at.spaceBytes())
	at.order++
}

// towardBuddy returns the neighbor of a slot on the side on which slot i has its buddy.
func (s *shard) towardBuddy(i, of int32) int32 {
	if isUpperHalf := int(s.slots[i].offset)&s.slots[i].spaceBytes() != 0; isUpperHalf {
		return s.previous(byAddress, of)
	}
	return s.next(byAddress, of)
}

// defragmentLocked makes one free slot out of two, if that helps to get a slot of the wanted order.
func (s *shard) defragmentLocked(wanted uint8) bool {
	if s.freeBytes < 1<<wanted {
		return false
	}

	for order := wanted - 1; order >= orderMin; order-- {
		head := freeList(order)
		for i := s.next(byState, head); i != head; i = s.next(byState, i) {
			target := s.next(byState, i)
			if target == head {
				target = s.next(byState, head)
			}
			if target == i {
				break
			}

			if first, ok := s.movableBuddy(i); ok {
				s.moveLocked(first, target)
				s.unlistFreeLocked(i)
				s.absorbLocked(i, target)
				s.coalesceLocked(i)
				return true
			}
		}
	}
	return false
}

// movableBuddy returns the first of the slots into which the buddy of slot i is divided, unless one of them is pinned.
func (s *shard) movableBuddy(i int32) (first int32, ok bool) {
	part := i
	for left := s.slots[i].spaceBytes(); left > 0; left -= s.slots[part].spaceBytes() {
		part = s.towardBuddy(i, part)
		if s.slots[part].pins > 0 {
			return noSlot, false
		}
	}

	if s.slots[part].offset < s.slots[i].offset {
		return part, true
	}
	return s.next(byAddress, i), true
}

// moveLocked fills the memory of a free slot with the slots that begin at first. The caller must discard the target.
func (s *shard) moveLocked(first, target int32) {
	to := s.slots[target]
	for i, filled := first, 0; filled < to.spaceBytes(); {
		at := &s.slots[i]
		assert.That(at.pins == 0, "cache: a pinned block is moved")
		old := s.bytesLocked(i)
		at.slab, at.offset = to.slab, to.offset+int32(filled)
		copy(s.bytesLocked(i), old)
		if at.linked {
			s.relinkLocked(i)
		}
		checked.Poison(old)

		next := s.next(byAddress, i)
		s.remove(byAddress, i)
		s.insertBefore(byAddress, i, target)
		filled += at.spaceBytes()
		i = next
	}
}

// addSlotLocked adds a slot whose memory precedes that of another one. It invalidates pointers to slots.
func (s *shard) addSlotLocked(added slot, before int32) int32 {
	i := int32(len(s.slots))
	if n := len(s.unused); n > 0 {
		i = s.unused[n-1]
		s.unused = s.unused[:n-1]
		s.slots[i] = added
	} else {
		s.slots = append(s.slots, added)
	}
	s.insertBefore(byAddress, i, before)
	return i
}

func (s *shard) listFreeLocked(i int32) {
	at := &s.slots[i]
	at.state = free
	at.size = 0
	s.freeBytes += at.spaceBytes()
	s.insertBefore(byState, i, freeList(at.order))
}

func (s *shard) unlistFreeLocked(i int32) {
	at := &s.slots[i]
	at.state = private
	s.freeBytes -= at.spaceBytes()
	s.remove(byState, i)
}
