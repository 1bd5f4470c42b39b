package offline

import (
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"helenus/agent/cluster/catalog"
	"helenus/internal/vfs"
)

// setAsidePrefix begins the names of the directories with the files of an earlier node. The hyphen prevents a clash
// with a keyspace.
const setAsidePrefix = "set-aside."

// walk visits the files that belong to a node.
type walk struct {
	fs   vfs.FS
	kept []string // clean paths that are skipped, with everything below them
	// file is called for each file. root is the highest directory on its volume that belongs to the node.
	file func(name, root string, size int64) error
	// dir is called after the contents of a directory. It may be nil.
	dir func(name string, isRoot bool) error
}

// all visits the given directories.
func (w *walk) all(dirs []string) error {
	for _, dir := range dirs {
		if err := w.below(dir, dir); err != nil {
			return err
		}
	}
	return nil
}

func (w *walk) below(dir, root string) error {
	names, err := w.fs.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	resolved, err := w.fs.Resolve(dir)
	if err != nil {
		return err
	}

	for _, name := range names {
		isKept := slices.Contains(w.kept, vfs.Join(dir, name)) || slices.Contains(w.kept, vfs.Join(resolved.Path, name))
		if isKept || name == "lost+found" || strings.HasPrefix(name, setAsidePrefix) {
			continue
		}
		if err := w.entry(vfs.Join(dir, name), root); err != nil {
			return err
		}
	}

	if w.dir == nil {
		return nil
	}
	return w.dir(dir, dir == root)
}

func (w *walk) entry(name, root string) error {
	info, err := w.fs.Stat(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a dangling link counts as a file
		return err
	}
	if !info.IsDir {
		return w.file(name, root, info.Size)
	}

	isElsewhere, err := w.isElsewhere(name)
	switch {
	case err != nil:
		return err
	case !isElsewhere:
		return w.below(name, root)
	case catalog.HasTables(w.fs, name):
		return w.below(name, name) // the operator has given a table or a keyspace its own volume
	}
	return nil // it may be anything, such as the directory of a backup
}

// isElsewhere reports whether a directory is a mount point or a symbolic link.
func (w *walk) isElsewhere(dir string) (bool, error) {
	place, err1 := w.fs.Resolve(dir)
	parent, err2 := w.fs.Resolve(path.Dir(dir))
	volume, err3 := w.fs.DiskUsage(dir)
	parentVolume, err4 := w.fs.DiskUsage(path.Dir(dir))

	isLink := place.Path != vfs.Join(parent.Path, path.Base(dir))
	return isLink || volume.Volume != parentVolume.Volume, errors.Join(err1, err2, err3, err4)
}

// measure returns the size of the node's files. A file with hard links counts once for each.
func (r *recovery) measure() (bytes int64, err error) {
	w := walk{fs: r.fs, kept: r.keptPaths(false)}
	w.file = func(_, _ string, size int64) error {
		bytes += size
		return nil
	}
	err = w.all(directories(r.cfg))
	return bytes, err
}

// discard durably sets the node's files aside. If it must make space, it first deletes the files that hold the node's
// data. Any other file may be the operator's, and is never deleted.
func (r *recovery) discard(state *rejoinState) error {
	w := walk{fs: r.fs, kept: r.keptPaths(state.KeepsKey), dir: r.removeIfEmpty}
	if state.DeletesData {
		w.file = func(name, _ string, _ int64) error {
			if !r.holdsData(name) {
				return nil
			}
			return r.fs.Remove(name)
		}
		if err := w.all(directories(r.cfg)); err != nil {
			return err
		}
	}

	var targets []string
	w.file = func(name, root string, _ int64) error {
		target := vfs.Join(vfs.Join(root, state.SetAside), strings.TrimPrefix(name, root))
		if dir := path.Dir(target); !slices.Contains(targets, dir) {
			targets = append(targets, dir)
			if err := r.fs.MkdirAll(dir); err != nil {
				return err
			}
		}
		return r.fs.Rename(name, target)
	}
	if err := w.all(directories(r.cfg)); err != nil {
		return err
	}

	for _, dir := range targets {
		if err := r.fs.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// holdsData reports whether a file belongs to a table, the commit log or the hints, or only reserves space.
func (r *recovery) holdsData(name string) bool {
	for _, dir := range r.cfg.DataDirectories {
		relative, isBelow := strings.CutPrefix(name, path.Clean(dir)+"/")
		if parts := strings.Split(relative, "/"); isBelow && len(parts) > 2 && catalog.IsTableDir(parts[1]) {
			return true
		}
	}

	switch dir := path.Dir(name); {
	case dir == path.Clean(r.cfg.CommitLogDirectory) && path.Ext(name) == ".log":
		return true
	case dir == path.Clean(r.cfg.HintsDir()) && path.Ext(name) == ".hints":
		return true
	}
	return path.Base(name) == vfs.ReserveName
}

// removeIfEmpty makes the removal of a directory's files durable, and removes the directory unless it is still needed.
func (r *recovery) removeIfEmpty(dir string, isRoot bool) error {
	if err := r.fs.SyncDir(dir); err != nil || isRoot {
		return err
	}

	names, err := r.fs.List(dir)
	if err != nil || len(names) > 0 {
		return err
	}
	return r.fs.Remove(dir)
}
