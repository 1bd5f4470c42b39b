package bucket

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"syscall"
	"time"

	"helenus/internal/vfs"
)

// fileSystem is the part of vfs.FS that a Dir uses.
type fileSystem interface {
	Create(name string) (vfs.File, error)
	OpenRead(name string) (vfs.File, error)
	Remove(name string) error
	Link(oldName, newName string) error
	MkdirAll(dir string) error
	List(dir string) ([]string, error)
	Stat(name string) (vfs.Info, error)
	SyncDir(dir string) error
}

// confined is a directory of the operating system that others can write to. Its methods take absolute names in it. No
// symbolic link leads them outside, no special file blocks them, and both count as missing objects.
//
// Each call opens the directory again, so that a file system that is mounted again is found.
type confined struct{ dir string }

// in calls do with the open directory and a name relative to it.
func (c confined) in(name string, do func(root *os.Root, name string) error) error {
	root, err := os.OpenRoot(c.dir + "/.") // the suffix keeps a named pipe in its place from blocking
	if err != nil {
		return err
	}
	defer root.Close()
	return do(root, c.relative(name))
}

func (c confined) relative(name string) string { return path.Join(".", name[len(c.dir):]) }

func errSpecial(name string) error {
	return fmt.Errorf("%s is a link or a special file: %w", name, fs.ErrNotExist)
}

// Create creates a file that must not exist.
func (c confined) Create(name string) (f vfs.File, err error) {
	err = c.in(name, func(root *os.Root, name string) error {
		file, err := root.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
		f = vfs.FromOS(file)
		return err
	})
	return f, err
}

// OpenRead opens a regular file.
func (c confined) OpenRead(name string) (f vfs.File, err error) {
	err = c.in(name, func(root *os.Root, name string) error {
		if info, err := root.Lstat(name); err != nil {
			return err
		} else if !info.Mode().IsRegular() {
			return errSpecial(name)
		}
		// The file may be replaced at any moment.
		file, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK|syscall.O_NOCTTY, 0)
		if err != nil {
			return err
		}
		if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
			return errors.Join(errSpecial(name), file.Close())
		}
		f = vfs.FromOS(file)
		return nil
	})
	return f, err
}

// Remove deletes a file, or a link and not its target.
func (c confined) Remove(name string) error { return c.in(name, (*os.Root).Remove) }

// Link creates a hard link.
func (c confined) Link(oldName, newName string) error {
	return c.in(oldName, func(root *os.Root, name string) error { return root.Link(name, c.relative(newName)) })
}

// MkdirAll durably creates a directory and its missing parents.
func (c confined) MkdirAll(dir string) error { return c.in(dir, mkdirAll) }

func mkdirAll(root *os.Root, dir string) error {
	info, err := root.Lstat(dir)
	switch {
	case err == nil && !info.IsDir():
		return fmt.Errorf("%s is not a directory, but a link or a file; remove it", dir)
	case !errors.Is(err, fs.ErrNotExist) || dir == ".":
		return err
	}
	if err := mkdirAll(root, path.Dir(dir)); err != nil {
		return err
	}
	if err := root.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return withDir(root, path.Dir(dir), (*os.File).Sync)
}

func withDir(root *os.Root, dir string, do func(*os.File) error) error {
	f, err := root.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	return do(f)
}

// List returns the sorted names in a directory.
func (c confined) List(dir string) (names []string, err error) {
	err = c.in(dir, func(root *os.Root, dir string) error {
		if info, err := root.Lstat(dir); err == nil && !info.IsDir() {
			return errSpecial(dir)
		}
		return withDir(root, dir, func(f *os.File) (err error) {
			names, err = f.Readdirnames(-1)
			return err
		})
	})
	slices.Sort(names)
	return names, err
}

// SyncDir makes the entries of a directory durable.
func (c confined) SyncDir(dir string) error {
	return c.in(dir, func(root *os.Root, dir string) error { return withDir(root, dir, (*os.File).Sync) })
}

func (c confined) lstat(name string) (info fs.FileInfo, err error) {
	err = c.in(name, func(root *os.Root, name string) (err error) {
		if info, err = root.Lstat(name); err == nil && !info.IsDir() && !info.Mode().IsRegular() {
			err = errSpecial(name)
		}
		return err
	})
	return info, err
}

// Stat describes a regular file or a directory.
func (c confined) Stat(name string) (vfs.Info, error) {
	info, err := c.lstat(name)
	if err != nil {
		return vfs.Info{}, err
	}
	return vfs.Info{Size: info.Size(), IsDir: info.IsDir()}, nil
}

// ModTime returns when a file was last modified.
func (c confined) ModTime(name string) (time.Time, error) {
	info, err := c.lstat(name)
	if err != nil {
		return time.Time{}, err
	}
	return info.ModTime(), nil
}
