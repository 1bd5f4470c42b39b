package store

import (
	"errors"
	"fmt"
	"io/fs"
	"path"

	"helenus/internal/vfs"
	"helenus/store/snapshot"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// liveDirs are the data directories of all tables. An import must not take files from them. Moving the files would
// delete another table's data, and while they are copied a compaction may replace them.
type liveDirs struct {
	fs   vfs.FS
	dirs []liveDir
}

type liveDir struct {
	place vfs.Place
	table *table
}

func (s *Store) liveDirs() (liveDirs, error) {
	out := liveDirs{fs: s.opts.FS}
	for _, t := range s.tables.Load().byID {
		for _, dir := range t.dirs {
			switch place, err := s.opts.FS.Resolve(dir); {
			case err == nil:
				out.dirs = append(out.dirs, liveDir{place, t})
			case !errors.Is(err, fs.ErrNotExist):
				return out, err
			}
		}
	}
	return out, nil
}

// owner returns the table that a file or directory belongs to, or nil if it is not live data of any table. Everything
// below a table's directory counts as live data, except for its snapshots and incremental backups.
func (l liveDirs) owner(name string) (*table, error) {
	for child := ""; ; {
		place, err := l.fs.Resolve(name)
		if err != nil {
			return nil, err
		}
		for _, d := range l.dirs {
			if d.place.Same(place) && child != snapshot.DirName && child != snapshot.BackupsName {
				return d.table, nil
			}
		}
		name, child = path.Dir(place.Path), path.Base(place.Path)
		if name == place.Path {
			return nil, nil
		}
	}
}

// checkLinks returns an error if any file of the SSTables to import is a symbolic link that points into a table's live
// data.
func (l liveDirs) checkLinks(sets []transfer.Location) error {
	listed := make(map[string]bool)
	for _, x := range sets {
		if listed[x.Dir] {
			continue
		}
		listed[x.Dir] = true

		dir, err := l.fs.Resolve(x.Dir)
		if err != nil {
			return err
		}
		names, err := l.fs.List(x.Dir)
		if err != nil {
			return err
		}

		for _, name := range names {
			// Ignore a file that cannot be resolved. Either a compaction has removed it, or the import will report the
			// error later.
			file, err := l.fs.Resolve(x.Dir + "/" + name)
			if _, _, ok := sstable.ParseFile(name); !ok || err != nil || file.Path == vfs.Join(dir.Path, name) {
				continue
			}
			t, err := l.owner(file.Path)
			if err != nil {
				return err
			}
			if t != nil {
				return fmt.Errorf("%s is a link to %s", name, t.describeLiveData())
			}
		}
	}
	return nil
}

func (t *table) describeLiveData() string {
	return "live data of table " + t.def.Load().QualifiedName() + "; take a snapshot of that table and import the " +
		"snapshot"
}
