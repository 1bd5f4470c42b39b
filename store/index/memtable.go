package index

import (
	"slices"

	"helenus/store/memtable"
	"helenus/store/row"
)

// A Memtable holds the index entries for one memtable of rows. It covers the indexes that existed when it was created;
// a read that uses a newer index has to scan the memtable's rows instead.
type Memtable struct {
	rows    *memtable.Memtable
	indexes []*Index                      // the covered indexes
	entries map[string]*memtable.Memtable // by Index.Name
}

// Unindexed returns a Memtable that has no entries for any index, so that index reads scan the given rows instead.
func Unindexed(rows *memtable.Memtable) Memtable { return Memtable{rows: rows} }

// NewMemtable returns a Memtable for rows, which must be empty. The caller holds one reference.
func (se *Set) NewMemtable(rows *memtable.Memtable) Memtable {
	g, o := Memtable{rows: rows, entries: map[string]*memtable.Memtable{}}, &se.storage.opts
	for _, x := range se.All() {
		// A vector index has no entries in memory; a search compares all vectors in the memtable.
		if x.Vectors == nil {
			g.indexes = append(g.indexes, x)
			g.entries[x.Name] = memtable.New(memtable.Options{
				Partitioner: Partitioner{},
				Shards:      1,
				Budget:      o.MemtableBudget,
				Pools:       o.MemtablePools,
			})
		}
	}
	return g
}

// Ref adds a reference to the entries, but not to the rows.
func (mem *Memtable) Ref() {
	for _, m := range mem.entries {
		m.Ref()
	}
}

// Unref drops a reference to the entries.
func (mem *Memtable) Unref() {
	for _, m := range mem.entries {
		m.Unref()
	}
}

// Bytes returns the memory that the entries have charged to the budget.
func (mem *Memtable) Bytes() (n int64) {
	for _, m := range mem.entries {
		n += m.Bytes()
	}
	return n
}

// UsedBytes returns the part of Bytes that holds entries.
func (mem *Memtable) UsedBytes() (n int64) {
	for _, m := range mem.entries {
		n += m.Stats().Used
	}
	return n
}

// Covers reports whether g has entries for all current indexes that keep entries in memory.
func (se *Set) Covers(g *Memtable) bool {
	return !slices.ContainsFunc(se.All(), func(x *Index) bool { return x.Vectors == nil && g.entries[x.Name] == nil })
}

// Add adds the entries for an update that was applied to the rows of g.
func (se *Set) Add(g *Memtable, u *row.Update) error {
	if len(g.indexes) == 0 {
		return nil
	}
	f, ok := se.storage.feeds.Get().(*Feed)
	if !ok {
		f = new(Feed)
	}
	defer se.storage.feeds.Put(f)
	for _, x := range g.indexes {
		u.Rewind()
		f.Begin(x, g.entries[x.Name].Apply)
		if err := f.Partition(u.Table(), u); err != nil {
			return err
		}
	}
	return nil
}
