package snapshot

import (
	"errors"
	"fmt"
	"slices"

	"helenus/internal/vfs"
	"helenus/store/sstable"
)

// BackupsName is the subdirectory of a table's directory that holds incremental backups, as in Cassandra: a hard link
// to each flushed or streamed SSTable, kept until an operator removes it.
const BackupsName = "backups"

// Backup hard-links the files of a new SSTable into the backup directory. It must be called before the SSTable becomes
// live. If it fails, it removes the links that it made, and the caller must not make the SSTable live; this ensures
// that every live SSTable has a backup. If the node crashes between the two steps, the next start flushes the same rows
// again, so the backup may contain them twice.
func Backup(fsys vfs.FS, dir string, d sstable.Descriptor) error {
	to := dir + "/" + BackupsName
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}
	if err := fsys.MkdirAll(to); err != nil {
		return err
	}

	var linked []string
	link := func(name string) {
		if err == nil {
			if err = fsys.Link(dir+"/"+name, to+"/"+name); err == nil {
				linked = append(linked, name)
			}
		}
	}

	toc := d.File(sstable.TOC)
	for _, name := range names {
		if of, _, ok := sstable.ParseFile(name); ok && of == d && name != toc {
			link(name)
		}
	}
	if slices.Contains(names, toc) { // an imported SSTable may have none
		link(toc) // last, so that a visible TOC implies a complete backup
	}

	if err == nil {
		err = fsys.SyncDir(to)
	}
	if err == nil {
		return nil
	}

	for _, name := range linked {
		if e := fsys.Remove(to + "/" + name); e != nil {
			err = errors.Join(err, e)
		}
	}
	return fmt.Errorf("incremental backup in %s: %w", to, err)
}
