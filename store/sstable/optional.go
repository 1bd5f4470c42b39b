package sstable

import (
	"errors"
	"io/fs"
	"slices"
	"strings"

	"helenus/internal/vfs"
)

// Cassandra needs only Data, Index, Statistics and, for a compressed SSTable, CompressionInfo. Operators rely on that:
// a common way to restore a table is to replace its *.db files. The SSTables then arrive without Digest.crc32 and
// TOC.txt, or beside those of an earlier SSTable that had the same name. Helenus never reads an SSTable by its TOC.txt,
// so that file may be missing or stale.

// optionalComponents are those that Checksums.db may list although the SSTable does not have them.
var optionalComponents = [...]Component{Filter, Summary, CRC, Digest}

// forgetAbsent makes verification and streaming skip the optional components that are missing, and a Digest.crc32 that
// does not match Checksums.db.
func (t *Table) forgetAbsent() error {
	for _, c := range optionalComponents {
		if _, listed := t.sums[c]; !listed {
			continue
		}
		_, err := t.o.FS.Stat(path(t.o.Dir, t.o.Descriptor, c))
		if errors.Is(err, fs.ErrNotExist) {
			delete(t.sums, c)
		} else if err != nil {
			return err
		}
	}
	if _, err := t.read(Digest); !errors.Is(err, ErrCorrupt) {
		return err
	}
	delete(t.sums, Digest)
	if t.o.ReadOnly {
		return nil
	}
	// Cassandra's tools would take the file as proof that Data is corrupt.
	return t.o.FS.Remove(path(t.o.Dir, t.o.Descriptor, Digest))
}

// Leftovers returns the names of the files in dir that remain of SSTables whose *.db files were all removed, such as
// TOC.txt and Digest.crc32.
func Leftovers(fsys vfs.FS, dir string) ([]string, error) {
	names, err := fsys.List(dir)
	if err != nil {
		return nil, err
	}
	hasDB := map[Descriptor]bool{}
	for _, name := range names {
		if d, _, ok := ParseFile(name); ok && strings.HasSuffix(name, ".db") {
			hasDB[d] = true
		}
	}
	return slices.DeleteFunc(names, func(name string) bool {
		d, _, ok := ParseFile(name)
		return !ok || hasDB[d]
	}), nil
}
