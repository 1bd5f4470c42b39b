package sstable

import (
	"slices"
	"strings"

	"helenus/internal/vfs"
)

// Cassandra needs only Data, Index, Statistics and, for a compressed SSTable, CompressionInfo. Operators rely on that:
// a common way to restore a table is to replace its *.db files. The SSTables then arrive without Digest.crc32 and
// TOC.txt, or beside these two files from an earlier SSTable that had the same name. Helenus never reads an SSTable by
// its TOC.txt, so that file may be missing or stale.

// optionalComponents are the components that Checksums.db may list although the SSTable does not have them.
var optionalComponents = [...]Component{Filter, Summary, CRC, Digest}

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
