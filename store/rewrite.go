package store

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// RewriteOptions choose the SSTables that Rewrite rewrites, and what it removes from them.
type RewriteOptions struct {
	All                 bool  // include the SSTables that already use the table's current compression
	CreatedBeforeMillis int64 // if not 0, skip the SSTables that were written at or after this Unix time
	Garbage             compact.Garbage
}

// Rewrite rewrites a table's SSTables one at a time, keeping their levels. It begins with the oldest data, so that the
// data that a tombstone shadows is gone by the time the tombstone could be purged. done is called with the size of each
// SSTable.
func (s *Store) Rewrite(ctx context.Context, id schema.TableID, o RewriteOptions, done func(bytes int64)) error {
	t := s.table(id)
	if t == nil {
		return errDropped(id)
	}

	// Keep no references, so that each SSTable leaves the disk as soon as it is replaced.
	type candidate struct {
		id                  sstable.Descriptor
		path                string
		bytes, maxTimestamp int64
	}
	var chosen []candidate
	for f := range s.readableFiles(id) {
		needsRewrite := o.All || !f.IsCompressedBy(t.def.Load().Options.Compression)
		if needsRewrite && (o.CreatedBeforeMillis == 0 || f.Created()*1000 < o.CreatedBeforeMillis) {
			chosen = append(chosen, candidate{f.Descriptor(), f.Path(), f.Bytes(), f.Meta().MaxTimestamp})
		} else {
			done(f.Bytes())
		}
	}
	slices.SortStableFunc(chosen, func(a, b candidate) int { return cmp.Compare(a.maxTimestamp, b.maxTimestamp) })

	kind := kindUpgrade
	if o.Garbage != compact.KeepGarbage {
		kind = kindGarbageCollect
	}
	for _, f := range chosen {
		// This does nothing if a compaction has replaced f in the meantime.
		if _, err := t.compact(ctx, kind, pickForRewrite(f.id, o.Garbage)); err != nil {
			return fmt.Errorf("store: rewrite %s: %w", f.path, err)
		}
		done(f.bytes)
	}
	return nil
}

// pickForRewrite returns a picker that chooses one SSTable, unless it is gone or corrupt.
func pickForRewrite(d sstable.Descriptor, garbage compact.Garbage) picker {
	return func(tables []compact.Info, _ compact.State, _ compact.Options) *compact.Task {
		i := slices.IndexFunc(tables, func(t compact.Info) bool { return t.ID == d && !t.Busy })
		if i < 0 {
			return nil
		}
		return &compact.Task{Inputs: []sstable.Descriptor{d}, Level: int32(tables[i].Level), Garbage: garbage}
	}
}
