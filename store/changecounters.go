package store

import (
	"sync/atomic"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/repairhash"
	"helenus/store/row"
)

// changeCounters count the changes to a table's rows since the store was opened. The token ring is divided into equal
// slices with one counter each, and wholeTable counts changes that may affect any token, such as a truncation. Repair
// reads the counters twice to find out whether a range has changed in between. Flushes and compactions change no rows
// and are not counted.
type changeCounters struct {
	wholeTable atomic.Uint64
	bySlice    atomic.Pointer[[1 << ringSliceBits]atomic.Uint64] // one counter per slice; nil means all are 0
}

const ringSliceBits = 10

// countChange counts a change to the partition k. It must be called after the change has become visible, so that a
// reader that sees the new count also sees the change.
func (c *changeCounters) countChange(k row.Key) {
	parts := c.bySlice.Load()
	if parts == nil {
		c.bySlice.CompareAndSwap(nil, new([1 << ringSliceBits]atomic.Uint64))
		parts = c.bySlice.Load()
	}
	parts[k.Prefix>>(64-ringSliceBits)].Add(1)
}

// sumIn returns the sum of the counters for a range that does not wrap around the ring.
func (c *changeCounters) sumIn(r token.Range) uint64 {
	parts := c.bySlice.Load()
	if parts == nil {
		return c.wholeTable.Load()
	}
	first, last := r.Left.Prefix>>(64-ringSliceBits), uint64(len(parts)-1)
	if !r.Right.IsMin() {
		last = r.Right.Prefix >> (64 - ringSliceBits)
	}
	sum := c.wholeTable.Load()
	for i := first; i <= last; i++ {
		sum += parts[i].Load()
	}
	return sum
}

// ChangeCount returns a number that changes whenever a row changes in one of the token ranges that grids cover. It is 0
// after Open, unless commit log replay has applied changes.
func (s *Store) ChangeCount(id schema.TableID, grids []repairhash.Grid) (sum uint64) {
	if t := s.table(id); t != nil {
		for i := range grids {
			sum += t.changeCounters.sumIn(grids[i].Range)
		}
	}
	return sum
}

// ContentID fingerprints a table's SSTables and columns. The result is stable across restarts, and is 0 if the table
// does not exist.
func (s *Store) ContentID(id schema.TableID) uint64 {
	t := s.table(id)
	if t == nil {
		return 0
	}
	v := t.acquireView()
	if v == nil {
		return 0
	}
	defer v.release()
	return repairhash.ContentID(t.def.Load(), v.files)
}

// IsFlushed reports whether all rows in the grids' ranges have been flushed to SSTables.
func (s *Store) IsFlushed(id schema.TableID, grids []repairhash.Grid) bool {
	t := s.table(id)
	if t == nil {
		return false
	}
	v := t.acquireView()
	if v == nil {
		return false
	}
	defer v.release()
	for _, g := range v.memtables() {
		for i := range grids {
			if some, err := repairhash.PrefixesIn(g.memtable, t.def.Load().WithDropped(), grids[i].Range,
				1); len(some) > 0 || err != nil {
				return false
			}
		}
	}
	return true
}
