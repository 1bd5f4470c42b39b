package store

import (
	"context"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/compact"
	"helenus/store/loss"
	"helenus/store/row"
	"helenus/store/sstable"
)

// Selection chooses the SSTables of a compaction that an operator requests. At most one of Range, Keys and Files may be
// set. The zero value chooses all SSTables.
type Selection struct {
	Range *token.Range // SSTables that overlap this range
	Keys  [][]byte     // SSTables that may contain one of these partition keys
	Files []string     // SSTables by the path of their Data.db
	// Split writes several SSTables instead of a single large one.
	Split bool
	// PurgeKeys purges the tombstones of Keys however recent they are, unless they shadow data elsewhere on this node.
	// The deleted rows return if another replica or a hint still has them.
	PurgeKeys bool
}

func (sel *Selection) includes(f *sstable.Table, by token.Partitioner) bool {
	switch {
	case f.Corruption() != nil:
		return false
	case sel.Range != nil:
		return slices.ContainsFunc(sel.Range.Unwrap(), f.Overlaps)
	case len(sel.Keys) > 0:
		return slices.ContainsFunc(sel.Keys, func(key []byte) bool {
			k := row.Key{Prefix: by.Prefix(key), Bytes: key}
			return f.Covers(k) && f.MayContain(k)
		})
	}
	return len(sel.Files) == 0 || slices.Contains(sel.Files, f.Path())
}

// Compact runs a major compaction: it flushes a table and merges all its SSTables. It cancels the table's background
// compactions.
func (s *Store) Compact(ctx context.Context, id schema.TableID) error {
	return s.CompactSelected(ctx, id, Selection{})
}

// CompactSelected is like Compact, but merges only the selected SSTables. SSTables that must be kept apart because of
// their repair state (see compact.Pick) are merged group by group.
func (s *Store) CompactSelected(ctx context.Context, id schema.TableID, sel Selection) error {
	t := s.table(id)
	if t == nil {
		return nil
	}
	if err := t.flush(ctx); err != nil {
		return err
	}
	release, err := t.pauseCompactions(ctx, false)
	if err != nil {
		return err
	}
	defer release()
	wanted := map[sstable.Descriptor]bool{}
	for f := range s.readableFiles(id) {
		if sel.includes(f, s.opts.Partitioner) {
			wanted[f.Descriptor()] = true
		}
	}
	if sel.PurgeKeys {
		if t.lacksSSTableFor(sel.Keys) {
			return &LossError{t.def.Load()}
		}

		// Unlike other purges, this one changes what reads see.
		defer s.Caches.rows.clear(t)
	}
	for len(wanted) > 0 {
		c, err := t.chooseCompaction(kindMajor, sel.picker(wanted))
		if c == nil || err != nil {
			return err
		}
		for _, f := range c.files {
			delete(wanted, f.Descriptor())
		}
		if sel.PurgeKeys {
			c.purgeKeys = sel.Keys
		}
		if err := c.run(ctx); err != nil {
			return err
		}
	}
	return nil
}

// lacksSSTableFor reports whether an absent SSTable may have rows of one of the keys. They would return with it if
// their tombstones were purged.
func (t *table) lacksSSTableFor(keys [][]byte) bool {
	absent := t.health.currentLoss().Absent
	return slices.ContainsFunc(keys, func(key []byte) bool {
		at := t.store.opts.Partitioner.Prefix(key)
		return loss.Touches(absent, at, at)
	})
}

func (sel *Selection) picker(wanted map[sstable.Descriptor]bool) picker {
	return func(tables []compact.Info, s compact.State, o compact.Options) *compact.Task {
		for i := range tables {
			tables[i].Busy = tables[i].Busy || !wanted[tables[i].ID]
		}
		task := compact.PickAll(tables, s, o)
		if task != nil && sel.Split {
			task.Split(tables)
		}
		return task
	}
}
