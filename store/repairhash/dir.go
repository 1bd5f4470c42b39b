package repairhash

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sort"
	"strconv"
	"strings"

	"helenus/internal/checked"
	"helenus/internal/token"
	"helenus/internal/vfs"
)

const DirName = "hashes" // subdirectory of the table's first directory that holds the files

// hashDir is the directory of a table's saved hashes. It remembers the names of its files, because a table of 2 TB has
// 100,000 of them, and a repair asks for each in turn.
//
// Saved hashes are validated before they are used, so it is harmless if the list misses a file or has one too many.
type hashDir struct {
	fs   vfs.FS
	path string

	mu     checked.Mutex // guards the fields below
	listed bool
	spans  []span // ascending and disjoint
}

// dirOf returns the directory of saved hashes below a table's directory.
func (ha *Hasher) dirOf(tableDir string) *hashDir {
	ha.mu.Lock()
	defer ha.mu.Unlock()
	if ha.dirs == nil {
		ha.dirs = map[string]*hashDir{}
	}
	if ha.dirs[tableDir] == nil {
		ha.dirs[tableDir] = &hashDir{fs: ha.FS, path: tableDir + "/" + DirName}
	}
	return ha.dirs[tableDir]
}

// RemoveSaved deletes all saved hashes below a table's directory. It only frees space, so errors are logged.
func (ha *Hasher) RemoveSaved(tableDir string) {
	ha.mu.Lock()
	delete(ha.dirs, tableDir)
	ha.mu.Unlock()
	dir := tableDir + "/" + DirName
	if err := vfs.RemoveAll(ha.FS, dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		ha.Log.Warn("cannot remove saved repair hashes", "dir", dir, "error", err)
	}
}

// RemoveSavedIn deletes the files of saved hashes that overlap some ranges.
func (ha *Hasher) RemoveSavedIn(tableDir string, ranges []token.Range) {
	dir := ha.dirOf(tableDir)
	for _, r := range token.Normalize(ranges) {
		for _, one := range dir.overlapping(spanOf(r)) {
			dir.remove(one)
		}
	}
}

func (d *hashDir) file(s span) string { return fmt.Sprintf("%s/%016x-%016x", d.path, s.first, s.last) }

func parseHashFile(name string) (s span, ok bool) {
	first, last, _ := strings.Cut(name, "-")
	var errs [2]error
	s.first, errs[0] = strconv.ParseUint(first, 16, 64)
	s.last, errs[1] = strconv.ParseUint(last, 16, 64)
	return s, errs == [2]error{} && s.first <= s.last
}

// list reads the names of the files, unless that has been done.
func (d *hashDir) list() {
	d.mu.Lock()
	listed := d.listed
	d.mu.Unlock()
	if listed {
		return
	}
	names, err := d.fs.List(d.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return // all rows are read, and the next call tries again
	}
	for _, name := range names {
		if s, ok := parseHashFile(name); ok {
			d.add(s)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.listed = true
}

// findLocked returns the part of d.spans that overlaps s.
func (d *hashDir) findLocked(s span) (from, to int) {
	from = sort.Search(len(d.spans), func(i int) bool { return d.spans[i].last >= s.first })
	to = sort.Search(len(d.spans), func(i int) bool { return d.spans[i].first > s.last })
	return from, max(from, to)
}

// overlapping returns the spans of the files that overlap s, in ascending order.
func (d *hashDir) overlapping(s span) []span {
	d.list()
	d.mu.Lock()
	defer d.mu.Unlock()
	from, to := d.findLocked(s)
	return slices.Clone(d.spans[from:to])
}

// add records a file, and deletes the others that overlap it. Concurrent requests or a crash can leave such files.
func (d *hashDir) add(s span) {
	d.mu.Lock()
	from, to := d.findLocked(s)
	replaced := slices.Clone(d.spans[from:to])
	d.spans = slices.Replace(d.spans, from, to, s)
	d.mu.Unlock()
	for _, old := range replaced {
		if old != s {
			d.remove(old)
		}
	}
}

// remove deletes a file. If that fails, the file is found again after a restart.
func (d *hashDir) remove(s span) {
	d.mu.Lock()
	if from, to := d.findLocked(s); from < to && d.spans[from] == s {
		d.spans = slices.Delete(d.spans, from, from+1)
	}
	d.mu.Unlock()
	_ = d.fs.Remove(d.file(s))
}
