package snapshot

import (
	"errors"
	"fmt"
	"io/fs"

	"helenus/internal/vfs"
	"helenus/store/sstable"
)

// ExclusiveBytes returns, for each table directory, the size of the files that only its snapshots and incremental
// backups keep on the disk. An SSTable with several hard links counts once.
//
// It reads all snapshot directories. It does not lock the Catalog, so it may count a part of a snapshot that is being
// taken or removed.
func (c *Catalog) ExclusiveBytes() (map[string]int64, error) {
	out := map[string]int64{}
	for _, table := range c.opts.ListTables() {
		for _, dir := range table.Dirs {
			bytes, err := exclusiveBytes(c.opts.FS, dir)
			if err != nil {
				return nil, fmt.Errorf("store: measure snapshots: %w", err)
			}
			out[dir] = bytes
		}
	}
	return out, nil
}

func exclusiveBytes(fsys vfs.FS, tableDir string) (int64, error) {
	tags, err := listIfExists(fsys, tableDir+"/"+DirName)
	if err != nil {
		return 0, err
	}
	dirs := []string{tableDir + "/" + BackupsName}
	for _, tag := range tags {
		dirs = append(dirs, tableDir+"/"+DirName+"/"+tag)
	}

	// A table never reuses the name of an SSTable, so equal names are links to the same file.
	live, err := listIfExists(fsys, tableDir)
	if err != nil {
		return 0, err
	}
	counted := map[string]bool{}
	for _, name := range live {
		counted[name] = true
	}

	var total int64
	for _, dir := range dirs {
		names, err := listIfExists(fsys, dir)
		if err != nil {
			return 0, err
		}
		for _, name := range names {
			if counted[name] || isClusterFile(name) {
				continue
			}

			info, err := fsys.Stat(dir + "/" + name)
			if errors.Is(err, fs.ErrNotExist) {
				continue
			}
			if err != nil {
				return 0, err
			}
			if !info.IsDir {
				total += info.Size
			}
			_, _, counted[name] = sstable.ParseFile(name)
		}
	}
	return total, nil
}

func listIfExists(fsys vfs.FS, dir string) ([]string, error) {
	names, err := fsys.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return names, err
}
