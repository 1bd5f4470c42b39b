package store

import (
	"slices"

	"helenus/internal/cql/schema"
	"helenus/store/loss"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// An SSTable is unlisted if it is in a table's directories, but neither a manifest nor a transaction log names it. It
// may be a restore, or an obsolete SSTable that a copy of the volume has kept, whose rows have been deleted since. The
// store cannot tell which, so only Refresh loads it, and only an operator deletes it.

// UnlistedSSTables returns the paths of the Data.db files of the unlisted SSTables that a table's directories had at
// the start, and still have. It reads the directories only if there were any.
func (s *Store) UnlistedSSTables(id schema.TableID) []string {
	t := s.table(id)
	if t == nil {
		return nil
	}
	return t.unlistedSSTables()
}

func (t *table) unlistedSSTables() (paths []string) {
	atStart := t.directory.unlisted.Load()
	if atStart == nil {
		return nil
	}
	found, err := t.allSSTables()
	file, _ := t.manifest.current()
	for _, x := range *atStart {
		// An operator may delete whatever is returned, so it must not be a name that the table has come to use.
		isLeft := err != nil || slices.Contains(found, x)
		e, isListed := file.SSTables[x.Descriptor.String()]
		if isLeft && (!isListed || e.Cause == loss.Absent) {
			paths = append(paths, x.Dir+"/"+x.Descriptor.File(sstable.Data))
		}
	}
	return paths
}

// noteUnlisted logs and remembers the unlisted SSTables that were found when the table was opened.
func (t *table) noteUnlisted(unlisted []transfer.Location) {
	if len(unlisted) == 0 {
		return
	}
	t.directory.unlisted.Store(&unlisted)
	for _, x := range unlisted {
		t.store.opts.Log.Warn("ignoring an SSTable that is not part of its table; see ctl status",
			"table", t.def.Load().QualifiedName(), "file", x.Dir+"/"+x.Descriptor.File(sstable.Data))
	}
}
