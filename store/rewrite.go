package store

import (
	"context"
	"fmt"

	"helenus/internal/cql/schema"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// Rewrite rewrites a table's SSTables one at a time, keeping their levels. Unless all is set, it skips those that
// already use the table's current compression. done is called with the size of each SSTable.
func (s *Store) Rewrite(ctx context.Context, id schema.TableID, all bool, done func(bytes int64)) error {
	t := s.table(id)
	if t == nil {
		return errDropped(id)
	}
	files, err := t.acquireFiles()
	if err != nil {
		return err
	}
	defer t.releaseFiles(files)
	for _, f := range files {
		if all || !f.IsCompressedBy(t.def.Load().Options.Compression) {
			// This does nothing if a compaction has replaced f in the meantime.
			if _, err := t.compact(ctx, pickForRewrite(f)); err != nil {
				return fmt.Errorf("store: rewrite %s: %w", f.Path(), err)
			}
		}
		done(f.Bytes())
	}
	return nil
}

// pickForRewrite returns a picker that chooses one SSTable, unless it is gone or corrupt.
func pickForRewrite(f *sstable.Table) picker {
	return func(tables []compact.Info, _ compact.State, _ compact.Options) *compact.Task {
		for i := range tables {
			if tables[i].ID == f.Descriptor() && !tables[i].Busy {
				return &compact.Task{
					Reason: "options have changed",
					Inputs: []sstable.Descriptor{tables[i].ID},
					Level:  f.Level(),
				}
			}
		}
		return nil
	}
}
