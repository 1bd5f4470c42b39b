package store

import (
	"errors"
	"path"
	"slices"

	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/store/sstable"
)

// dirBytes counts some files of each data directory.
type dirBytes struct {
	mu    checked.Mutex
	byDir map[string]int64 // by data directory
}

func (o *dirBytes) add(dir string, bytes int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byDir == nil {
		o.byDir = map[string]int64{}
	}
	o.byDir[dir] += bytes
}

func (o *dirBytes) set(byDir map[string]int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.byDir = byDir
}

func (o *dirBytes) bytesIn(dir string) int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.byDir[path.Clean(dir)]
}

// obsoleteFiles are the replaced SSTables that are still open, including those of dropped tables.
type obsoleteFiles struct {
	mu       checked.Mutex
	isLinked map[*sstable.Table]bool // when it was replaced
}

func (o *obsoleteFiles) add(f *sstable.Table, isLinked bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.isLinked == nil {
		o.isLinked = map[*sstable.Table]bool{}
	}
	o.isLinked[f] = isLinked
}

func (o *obsoleteFiles) remove(f *sstable.Table) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.isLinked, f)
}

// bytesIn returns the size of those in a data directory, and of those among them that nothing pins.
func (o *obsoleteFiles) bytesIn(dir string) (all, unpinned int64) {
	dir = path.Clean(dir)

	o.mu.Lock()
	defer o.mu.Unlock()
	for f, isLinked := range o.isLinked {
		if dataDirOf(f.Dir()) != dir {
			continue
		}
		all += f.Bytes()
		if !isLinked && !f.IsBeingSent() {
			unpinned += f.Bytes()
		}
	}
	return all, unpinned
}

// retire counts SSTables as obsolete once a transaction has replaced them, and remembers their removal for
// finishRemovals. The caller holds filesMutex, and a reference on each.
func (t *table) retire(files []*sstable.Table, removal *sstable.Removal) {
	for _, f := range files {
		isLinked := f.IsLinked()
		t.obsoleteBytes.Add(f.Bytes())
		t.store.obsolete.add(f, isLinked)

		// Waiting for the next measurement would let many merges in a row each take the same part of the budget.
		if isLinked {
			t.store.Snapshots.exclusive.add(dataDirOf(f.Dir()), f.Bytes())
		}
	}
	t.removals = append(slices.DeleteFunc(t.removals, (*sstable.Removal).IsDone), removal)
}

// fileClosed is called when the last reference to an SSTable has been dropped, and before an obsolete one is deleted.
func (t *table) fileClosed(f *sstable.Table, obsolete bool) {
	t.indexes.Closed(f, obsolete)
	if obsolete {
		left := t.obsoleteBytes.Add(-f.Bytes())
		assert.That(left >= 0, "store: an SSTable is deleted that was not retired")
		t.store.obsolete.remove(f)
	}
}

// finishRemovals deletes the obsolete SSTables of a dropped table that are still being read. An operator may next copy
// a snapshot with the same names into the directories, and a later deletion would hit those copies. The caller holds
// filesMutex.
func (t *table) finishRemovals() (err error) {
	t.removals = slices.DeleteFunc(t.removals, (*sstable.Removal).IsDone)
	if len(t.removals) == 0 {
		return nil
	}
	t.store.Snapshots.taking.Lock()
	defer t.store.Snapshots.taking.Unlock()
	for _, r := range t.removals {
		err = errors.Join(err, r.Finish())
	}
	return err
}
