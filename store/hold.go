package store

import (
	"iter"
	"slices"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/store/sstable"
)

// An SSTable stays open, and on the disk, for as long as somebody has a reference on it. Reads hold a whole version.
// Longer work must not, because a version also pins memtables, for whose memory writers may be waiting. It holds
// SSTables in one of two ways:
//
//   - acquireFiles holds some SSTables of one version together, for work that needs a consistent set or ends soon.
//   - useFile holds one SSTable at a time, for work that reads a whole table. Compactions expect to free their inputs,
//     so if that work held all SSTables for hours, the compactions would fill the disk.

// fileFilter reports whether an SSTable is wanted.
type fileFilter func(*sstable.Table) bool

func anyFile(*sstable.Table) bool { return true }

func isCorrupt(f *sstable.Table) bool { return f.Corruption() != nil }

// acquireFiles returns the version's SSTables that keep accepts, with a reference on each for releaseFiles to drop.
func (v *version) acquireFiles(keep fileFilter) (files []*sstable.Table) {
	for _, f := range v.files {
		if keep(f) {
			isOpen := f.Ref()
			assert.That(isOpen, "store: an SSTable was closed while a version had it")
			files = append(files, f)
		}
	}
	return files
}

// acquireFiles is version.acquireFiles for the current version. It fails only if the table was dropped.
func (t *table) acquireFiles(keep fileFilter) ([]*sstable.Table, error) {
	v := t.acquireVersion()
	if v == nil {
		return nil, errDropped(t.id)
	}
	defer v.release()
	return v.acquireFiles(keep), nil
}

// releaseFiles drops one reference to each SSTable. Dropping the last reference to an obsolete SSTable deletes it. If
// the deletion fails, it is retried at the next startup.
func (t *table) releaseFiles(files []*sstable.Table) {
	for _, f := range files {
		if err := f.Unref(); err != nil {
			t.store.opts.Log.Warn("cannot remove obsolete SSTable", "dir", t.dirs[0], "error", err)
		}
	}
	if t.dropped.Load() && len(files) > 0 {
		_ = t.removeDir() // succeeds only after the last SSTable is gone
	}
}

// readableFiles iterates over a table's readable SSTables, and holds all of them meanwhile. A dropped table has none.
func (s *Store) readableFiles(id schema.TableID) iter.Seq[*sstable.Table] {
	return func(yield func(*sstable.Table) bool) {
		t := s.table(id)
		if t == nil {
			return
		}
		files, _ := t.acquireFiles(func(f *sstable.Table) bool { return !f.Unreadable() })
		defer t.releaseFiles(files)
		slices.Values(files)(yield)
	}
}

// listFiles returns the table's SSTables without references, for useFile. It fails only if the table was dropped.
func (t *table) listFiles() ([]*sstable.Table, error) {
	v := t.version.Load()
	if v == nil {
		return nil, errDropped(t.id)
	}
	return slices.Clone(v.files), nil
}

// useFile calls visit while it holds an SSTable open, and does nothing if a compaction has closed that.
func (t *table) useFile(f *sstable.Table, visit func() error) error {
	if !f.Ref() {
		return nil
	}
	defer t.releaseFiles([]*sstable.Table{f})
	return visit()
}
