package sstable

import (
	"errors"
	"io/fs"
	"slices"
	"strings"

	"helenus/internal/vfs"
)

// componentPaths returns the paths that the files of a complete SSTable may have. It does not list the directory, which
// has thousands of files on a large node. TOC.txt comes last, so that an interrupted deletion can be repeated.
func componentPaths(fsys vfs.FS, dir string, d Descriptor) []string {
	components := slices.Concat(streamableComponents[:], []Component{partitionTrie, rowTrie})

	// Cassandra may have added components, such as those of its indexes. If TOC.txt cannot be read they stay, which
	// only wastes space.
	toc, _ := vfs.ReadFile(fsys, vfs.Join(dir, d.File(TOC)), tocBytesMax)
	for name := range strings.FieldsSeq(string(toc)) {
		isFileName := !strings.ContainsAny(name, "/\\\x00") && len(name) <= componentLengthMax
		if isFileName {
			components = append(components, Component(name))
		}
	}

	var paths []string
	slices.Sort(components)
	for _, c := range slices.Compact(components) {
		if c != TOC {
			paths = append(paths, vfs.Join(dir, d.File(c)))
		}
	}
	return append(paths, vfs.Join(dir, d.File(TOC)))
}

// componentLengthMax keeps the file name of a component within the 255 bytes that file systems allow.
const componentLengthMax = 200

// RemoveComponents deletes the files that a complete SSTable has in dir, if any. It does not sync the directory.
func RemoveComponents(fsys vfs.FS, dir string, d Descriptor) error {
	for _, path := range componentPaths(fsys, dir, d) {
		if err := fsys.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// removeComplete durably deletes some complete SSTables.
func removeComplete(fsys vfs.FS, dir string, gone []Descriptor) error {
	if len(gone) == 0 {
		return nil
	}
	for _, d := range gone {
		if err := RemoveComponents(fsys, dir, d); err != nil {
			return err
		}
	}
	return fsys.SyncDir(dir)
}

// removeSSTables durably deletes all files of some SSTables. They may be unfinished, and have temporary files.
func removeSSTables(fsys vfs.FS, dir string, gone []Descriptor) error {
	if len(gone) == 0 {
		return nil
	}
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}
	for _, d := range gone {
		for _, name := range namesOf(d, names) {
			if err := fsys.Remove(vfs.Join(dir, name)); err != nil {
				return err
			}
		}
	}
	return fsys.SyncDir(dir)
}

// namesOf returns the file names in sorted that belong to the SSTable d. A cleanup or a TRUNCATE can remove thousands
// of SSTables, so it does not compare each with every name.
func namesOf(d Descriptor, sorted []string) []string {
	prefix := d.String() + "-"
	first, _ := slices.BinarySearch(sorted, prefix)
	end := first
	for end < len(sorted) && strings.HasPrefix(sorted[end], prefix) {
		end++
	}
	return sorted[first:end]
}
