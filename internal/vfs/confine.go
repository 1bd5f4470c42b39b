package vfs

import (
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"strings"
	"time"
)

// ErrEscapes is the error of a Confine file system for a name that leads out of one of its own directories.
var ErrEscapes = errors.New(`the path has a ".." after a directory; write it without`)

// Confine returns a file system that refuses every name in which ".." follows a directory.
//
// A node builds each path from a configured directory and further names. If it does so with Join or by concatenation,
// then no name, wherever it came from, can lead out of the directory to which it was appended, not even to a sibling.
// Unlike os.Root, this leaves the operator free to link a directory to another disk; a node makes no links itself.
func Confine(fsys FS) FS {
	if times, ok := fsys.(modTimer); ok {
		return confinedWithTimes{confined{fsys}, times}
	}
	return confined{fsys}
}

// Join is like filepath.Join, but keeps a ".." that follows a directory, so that Confine can refuse it.
func Join(dir, name string) string {
	if joined := dir + "/" + name; escapes(joined) {
		return joined
	}
	return filepath.Join(dir, name)
}

// IsDir reports whether name is known to be a directory.
func IsDir(fsys FS, name string) bool {
	info, err := fsys.Stat(name)
	return err == nil && info.IsDir
}

func escapes(name string) bool {
	if !strings.Contains(name, "..") {
		return false
	}
	inside := false
	for element := range strings.SplitSeq(name, "/") {
		if element == ".." && inside {
			return true
		}
		isName := element != ".." && element != "." && element != ""
		inside = inside || isName
	}
	return false
}

// confine calls op unless the name escapes.
func confine[T any](kind, name string, op func(string) (T, error)) (result T, err error) {
	if err := checkNames(kind, name); err != nil {
		return result, err
	}
	return op(name)
}

func checkNames(kind string, names ...string) error {
	for _, name := range names {
		if escapes(name) {
			return &fs.PathError{Op: kind, Path: name, Err: ErrEscapes}
		}
	}
	return nil
}

type confined struct{ fs FS }

// Create implements FS.
func (c confined) Create(name string) (File, error) { return confine("create", name, c.fs.Create) }

// CreateNew implements FS.
func (c confined) CreateNew(name string) (File, error) {
	return confine("create", name, c.fs.CreateNew)
}

// OpenRead implements FS.
func (c confined) OpenRead(name string) (File, error) {
	return confine("open", name, c.fs.OpenRead)
}

// OpenReadWrite implements FS.
func (c confined) OpenReadWrite(name string) (File, error) {
	return confine("openrw", name, c.fs.OpenReadWrite)
}

// List implements FS.
func (c confined) List(dir string) ([]string, error) { return confine("list", dir, c.fs.List) }

// Stat implements FS.
func (c confined) Stat(name string) (Info, error) { return confine("stat", name, c.fs.Stat) }

// Resolve implements FS.
func (c confined) Resolve(name string) (Place, error) { return confine("stat", name, c.fs.Resolve) }

// Lock implements FS.
func (c confined) Lock(name string) (io.Closer, error) { return confine("lock", name, c.fs.Lock) }

// DiskUsage implements FS.
func (c confined) DiskUsage(dir string) (Usage, error) {
	return confine("df", dir, c.fs.DiskUsage)
}

// Rename implements FS.
func (c confined) Rename(oldName, newName string) error {
	if err := checkNames("rename", oldName, newName); err != nil {
		return err
	}
	return c.fs.Rename(oldName, newName)
}

// Link implements FS.
func (c confined) Link(oldName, newName string) error {
	if err := checkNames("link", oldName, newName); err != nil {
		return err
	}
	return c.fs.Link(oldName, newName)
}

// Remove implements FS.
func (c confined) Remove(name string) error {
	if err := checkNames("remove", name); err != nil {
		return err
	}
	return c.fs.Remove(name)
}

// MkdirAll implements FS.
func (c confined) MkdirAll(dir string) error {
	if err := checkNames("mkdir", dir); err != nil {
		return err
	}
	return c.fs.MkdirAll(dir)
}

// SyncDir implements FS.
func (c confined) SyncDir(dir string) error {
	if err := checkNames("syncdir", dir); err != nil {
		return err
	}
	return c.fs.SyncDir(dir)
}

type confinedWithTimes struct {
	confined
	times modTimer
}

// ModTime implements modTimer.
func (c confinedWithTimes) ModTime(name string) (time.Time, error) {
	return confine("stat", name, c.times.ModTime)
}
