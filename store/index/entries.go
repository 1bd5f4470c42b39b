package index

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"helenus/internal/vfs"
	"helenus/store/memtable"
	"helenus/store/row"
	"helenus/store/sstable"
)

// DirName is the subdirectory of a table's directory that holds index entries.
const DirName = "indexes"

// seekBytes is the granularity at which a page finds its first entry in a large term or bucket.
const seekBytes = 16 << 10

func entriesDir(dir string, x *Index) string { return dir + "/" + DirName + "/" + x.Name }

// writeEntries writes a memtable of entries to an SSTable.
func (se *Set) writeEntries(x *Index, base *sstable.Table, m *memtable.Memtable) error {
	f := new(Feed)
	f.Begin(x, m.Apply)
	if err := f.Mark(); err != nil {
		return err
	}
	return se.writeEntrySet(x, base, int64(m.Partitions()), m.All(x.Table))
}

// stampOf returns the value that ties entries to the SSTable whose rows they index. Its name is not enough, because an
// operator can put another SSTable in its place.
//
// The stamp is the SSTable's fingerprint, stored as the commit log interval of the entries. They have no other use for
// that field, and it is written atomically with them.
func stampOf(base *sstable.Table) []sstable.Interval {
	at := sstable.Position{Segment: int64(base.Fingerprint())}
	return []sstable.Interval{{Start: at, End: at}}
}

// writeEntrySet writes the SSTable of entries for base. terms must be at least the number of partitions in ps.
//
// It needs no transaction. Entries replace nothing, and those that a crash leaves without TOC.txt are built again.
func (se *Set) writeEntrySet(x *Index, base *sstable.Table, terms int64, ps row.Partitions) error {
	s, to := se.storage, entriesDir(base.Dir(), x)
	d := base.Descriptor()
	if err := s.opts.FS.MkdirAll(to); err != nil {
		return errors.Join(err, ps.Close())
	}

	if x.Vectors == nil {
		ps = &bucketWriter{storage: s, index: x, terms: ps, name: to + "/" + SortingPrefix + d.String() + ".runs",
			hasBuckets: x.servesRanges() && terms > s.shape.fanout}
	}
	_, err := sstable.Write(sstable.WriterOptions{
		FS:               s.opts.FS,
		Dir:              to,
		Table:            x.Table,
		Partitioner:      Partitioner{},
		Descriptor:       d,
		Keys:             terms,
		HostID:           s.opts.HostID,
		Intervals:        stampOf(base),
		Limits:           s.opts.Limits,
		Bases:            sstable.Bases{MinTimestamp: entryTimestamp},
		ColumnIndexBytes: seekBytes,
	}, ps)
	if err != nil {
		return errors.Join(err, se.removeForRebuild(to, d))
	}
	return nil
}

// checkComplete returns an error that matches fs.ErrNotExist unless the entries in dir have been written to their end.
func (se *Set) checkComplete(dir string, d sstable.Descriptor) error {
	_, err := se.storage.opts.FS.Stat(dir + "/" + d.File(sstable.TOC))
	return err
}

// removeForRebuild deletes incomplete, corrupt or foreign entries, so that new ones can take their name.
func (se *Set) removeForRebuild(dir string, d sstable.Descriptor) error {
	fsys := se.storage.opts.FS
	isIncomplete := errors.Is(se.checkComplete(dir, d), fs.ErrNotExist)
	if err := sstable.RemoveComponents(fsys, dir, d); err != nil || isIncomplete {
		return err
	}

	// Otherwise a crash could bring the old TOC.txt back, which would mark half-written entries as complete.
	return fsys.SyncDir(dir)
}

// Open opens the index entries that belong to f, one of the table's SSTables, as far as they exist. The caller must
// call Published once f is in the table.
func (se *Set) Open(f *sstable.Table) {
	for _, x := range se.All() {
		_ = se.openEntrySet(f, x) // Published finds the entries missing
	}
}

// Published requests a Build if some SSTables lack entries. Files.List must already return them, because a Build that
// does not find them is not repeated.
func (se *Set) Published(files []*sstable.Table) {
	if len(se.missingIn(files, se.All())) > 0 {
		se.storage.Wake()
	}
}

func (se *Set) openEntrySet(f *sstable.Table, x *Index) error {
	s, dir := se.storage, entriesDir(f.Dir(), x)
	if err := se.checkComplete(dir, f.Descriptor()); err != nil {
		return err
	}

	set, err := sstable.Open(sstable.OpenOptions{FS: s.opts.FS, Dir: dir, Descriptor: f.Descriptor(), Table: x.Table,
		Partitioner: Partitioner{}, Cache: s.opts.Cache, OnCorruption: se.onCorruption, Limits: s.opts.Limits})
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			s.opts.Log.Warn("cannot open index entries, will rebuild them", "index", x.Name, "file", f.Path(),
				"error", err)
		}
		return err
	}

	if !slices.Equal(set.Meta().Intervals, stampOf(f)) {
		s.opts.Log.Info("index entries lack the fingerprint of their SSTable, will rebuild them", "index", x.Name,
			"file", f.Path())
		return errors.Join(fmt.Errorf("index: %s was not built from %s", set.Path(), f.Path()), set.Unref())
	}

	se.mu.Lock()
	if se.entries == nil {
		se.entries = map[*sstable.Table]map[string]*sstable.Table{}
	}
	if se.entries[f] == nil {
		se.entries[f] = map[string]*sstable.Table{}
	}
	corrupt := se.entries[f][x.Name]
	se.entries[f][x.Name] = set
	se.mu.Unlock()

	if corrupt == nil {
		return nil
	}
	return corrupt.Unref()
}

// MoveEntries moves the entries of staged SSTables from the staging directory to the table's directory dir. It syncs
// nothing: after a crash, Recover removes the entries that have no SSTable, and incomplete ones are built again.
func (se *Set) MoveEntries(stagingDir, dir string) error {
	fsys := se.storage.opts.FS
	all, release := se.useIndexes()
	defer release()

	for _, x := range all {
		from, to := entriesDir(stagingDir, x), entriesDir(dir, x)
		names, err := fsys.List(from)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}

		if err := fsys.MkdirAll(to); err != nil {
			return err
		}
		for _, name := range names {
			if err := fsys.Rename(from+"/"+name, to+"/"+name); err != nil {
				return err
			}
		}
	}
	return nil
}

// onCorruption is called once per SSTable of entries, when corruption is first detected in it.
func (se *Set) onCorruption(set *sstable.Table, isFirst bool) {
	if !isFirst {
		return
	}
	err := set.Corruption()
	se.storage.opts.Log.Warn("index entries are corrupt, will rebuild them", "file", set.Path(), "error", err)
	se.storage.Wake()
}

// Entries returns the entries of index x for the SSTable f, or nil if they are missing or corrupt. The caller must
// Unref the result.
func (se *Set) Entries(f *sstable.Table, x *Index) *sstable.Table {
	se.mu.Lock()
	defer se.mu.Unlock()
	if set := se.entries[f][x.Name]; set != nil && set.Corruption() == nil && set.Ref() {
		return set
	}
	return nil
}

// hasEntries reports whether all of some SSTables have entries for index x.
func (se *Set) hasEntries(files []*sstable.Table, x *Index) bool {
	se.mu.Lock()
	defer se.mu.Unlock()
	return !slices.ContainsFunc(files, func(f *sstable.Table) bool {
		set := se.entries[f][x.Name]
		return set == nil || set.Corruption() != nil
	})
}

// HasOpenEntries reports whether an SSTable that is still open has entries.
func (se *Set) HasOpenEntries() bool {
	se.mu.Lock()
	defer se.mu.Unlock()
	for _, sets := range se.entries {
		if len(sets) > 0 {
			return true
		}
	}
	return false
}

// Closed must be called when f, one of the table's SSTables, is closed. It closes the index entries that belong to f,
// and deletes them if f is obsolete.
func (se *Set) Closed(f *sstable.Table, obsolete bool) {
	se.mu.Lock()
	sets := se.entries[f]
	delete(se.entries, f)
	delete(se.wasted, f)
	se.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(sets)) {
		err := sets[name].Unref()
		if obsolete {
			dir := f.Dir() + "/" + DirName + "/" + name
			err = errors.Join(err, sstable.RemoveComponents(se.storage.opts.FS, dir, f.Descriptor()))
		}
		if err != nil { // Recover removes orphaned entries at the next start
			se.storage.opts.Log.Warn("cannot remove index entries", "index", name, "error", err)
		}
	}
}

// removeEntrySets deletes the SSTables of entries in dir for which gone returns true.
func (se *Set) removeEntrySets(dir string, gone func(sstable.Descriptor) bool) error {
	names, err := se.storage.opts.FS.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		if d, _, ok := sstable.ParseFile(name); ok && gone(d) {
			err = errors.Join(err, vfs.RemoveAll(se.storage.opts.FS, dir+"/"+name)) // DROP INDEX may remove it too
		}
	}
	return err
}

// Recover runs at startup, before any SSTable is opened. It deletes the entries whose index or SSTable no longer
// exists, and finishes the transactions with which 0.6.0 wrote entries.
func (se *Set) Recover() error {
	fsys := se.storage.opts.FS
	for _, dir := range se.dirs {
		names, err := fsys.List(dir + "/" + DirName)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}

		sets, _, err := sstable.List(fsys, dir)
		if err != nil {
			return err
		}

		for _, name := range names {
			of := dir + "/" + DirName + "/" + name
			if !slices.ContainsFunc(se.All(), func(x *Index) bool { return x.Name == name }) {
				err = vfs.RemoveAll(fsys, of)
			} else if err = sstable.Recover(fsys, of); err == nil {
				err = errors.Join(se.removeEntrySets(of,
					func(d sstable.Descriptor) bool { return !slices.Contains(sets, d) }), se.removeSorting(of),
					fsys.SyncDir(of))
			}
			if err != nil {
				return err
			}
		}

		// Make the deletions durable. A new SSTable may reuse the name of a deleted one, and must not inherit its
		// entries after a power failure.
		if err := fsys.SyncDir(dir + "/" + DirName); err != nil {
			return err
		}
	}
	return nil
}

// removeSorting deletes the temporary files of an external sort that a crash interrupted.
func (se *Set) removeSorting(dir string) error {
	names, err := se.storage.opts.FS.List(dir)
	for _, name := range names {
		if strings.HasPrefix(name, SortingPrefix) {
			err = errors.Join(err, vfs.RemoveAll(se.storage.opts.FS, dir+"/"+name))
		}
	}
	return err
}

// removeDroppedIndexes closes and removes the entries of indexes that were dropped. It leaves the files of an index
// that a compaction is still writing; see useIndexes.
func (se *Set) removeDroppedIndexes() {
	had := se.ownNames()
	all := se.All()
	isGone := func(name string) bool {
		return slices.Contains(had, name) && !slices.ContainsFunc(all, func(x *Index) bool { return x.Name == name })
	}
	_ = se.closeEntries(isGone) // Errors do not matter, because the files are removed next.
	for _, dir := range se.dirs {
		names, _ := se.storage.opts.FS.List(dir + "/" + DirName)
		for _, name := range names {
			if isGone(name) && !se.isInUse(name) {
				if err := vfs.RemoveAll(se.storage.opts.FS, dir+"/"+DirName+"/"+name); err != nil {
					se.storage.opts.Log.Warn(
						"cannot remove the entries of a dropped index",
						"index",
						name,
						"error",
						err,
					)
				}
			}
		}
	}
}

// useIndexes returns the current indexes, and keeps their directories until release is called. If one of them has been
// dropped by then, release requests the Build that removes it.
func (se *Set) useIndexes() (all []*Index, release func()) {
	se.mu.Lock()
	defer se.mu.Unlock()
	all = se.All()
	for _, x := range all {
		se.users[x.Name]++
	}
	return all, func() {
		se.mu.Lock()
		defer se.mu.Unlock()
		for _, used := range all {
			se.users[used.Name]--
			if !slices.ContainsFunc(se.All(), func(x *Index) bool { return x.Name == used.Name }) {
				se.storage.Wake()
			}
		}
	}
}

func (se *Set) isInUse(name string) bool {
	se.mu.Lock()
	defer se.mu.Unlock()
	return se.users[name] > 0
}

// ownNames returns Set.names, sorted.
func (se *Set) ownNames() []string {
	se.mu.Lock()
	defer se.mu.Unlock()
	return slices.Sorted(maps.Keys(se.names))
}

// RemoveEmptyDirs removes those directories of a retired table's indexes whose entries Closed has deleted.
func (se *Set) RemoveEmptyDirs() (err error) {
	for _, name := range se.ownNames() {
		for _, dir := range se.dirs {
			err = errors.Join(err, vfs.RemoveEmpty(se.storage.opts.FS, dir+"/"+DirName+"/"+name))
		}
	}
	return err
}

// closeEntries closes the entries of the indexes whose Index.Name matches. Reads scan the rows until new entries are
// built.
func (se *Set) closeEntries(match func(name string) bool) (err error) {
	var old []*sstable.Table
	se.mu.Lock()
	for _, sets := range se.entries {
		for name, set := range sets {
			if match(name) {
				old = append(old, set)
				delete(sets, name)
			}
		}
	}
	se.mu.Unlock()
	for _, set := range old {
		err = errors.Join(err, set.Unref())
	}
	return err
}
