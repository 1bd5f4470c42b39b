package cache

import (
	"encoding/binary"
	"testing"

	"helenus/internal/budget"
)

// insertWord caches a block that starts with the given word, and links it to a Shortcut if that is not nil.
func insertWord(c *Cache, word uint64, size int, to *Shortcut) {
	k := Key{File: 1, Block: word}
	h := c.Reserve(k, size)
	binary.LittleEndian.PutUint64(h.Bytes(), word)
	h = c.Insert(k, h)
	if to != nil {
		h.Link(to)
	}
	h.Release()
}

func TestShortcutDetectsReuse(t *testing.T) {
	c := New(budget.New("cache", 1<<20))
	defer c.Close()
	var s Shortcut
	var got uint64
	insertWord(c, 7, 4096, &s)
	if ok := s.Read(func(w Words) { got = w.At(0) }); !ok || got != 7 {
		t.Fatalf("read %d, %t", got, ok)
	}
	if s.Read(func(w Words) {
		c.Clear()
		insertWord(c, 8, 4096, &s) // takes the same memory and the same Shortcut
		got = w.At(0)
	}) || got != 8 {
		t.Errorf("a read that saw %d counts as valid", got)
	}
}

// TestShortcutReadsKeepBlocks checks that reads without a lock protect blocks from eviction, by blocks of the same
// size and of another.
func TestShortcutReadsKeepBlocks(t *testing.T) {
	for _, otherSize := range []int{4 << 10, 16 << 10} {
		c := New(budget.New("cache", 1<<20))
		for i := range uint64(1000) {
			insertWord(c, 1<<20+i, 4<<10, nil)
		}
		var used, unused Shortcut
		insertWord(c, 0, 4<<10, &used)
		insertWord(c, 1, 4<<10, &unused)
		lost := 0
		for i := range uint64(5000) {
			if !used.Read(func(Words) {}) {
				lost++
				insertWord(c, 0, 4<<10, &used)
			}
			insertWord(c, 2+i, otherSize, nil)
		}
		if lost > 2 || (otherSize == 4<<10 && unused.Read(func(Words) {})) {
			t.Errorf("beside blocks of %d bytes, the block in use was evicted %d times", otherSize, lost)
		}
		c.Close()
	}
}
