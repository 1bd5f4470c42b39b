package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
)

// ErrTooLarge is wrapped by ReadFile's error if the file is larger than maxBytes.
var ErrTooLarge = errors.New("file too large")

// ReadFile returns the content of a file of at most maxBytes.
func ReadFile(fsys FS, name string, maxBytes int64) ([]byte, error) {
	return ReadFileInto([]byte{}, fsys, name, maxBytes)
}

// ReadFileInto is like ReadFile, but reads into buf if that has enough capacity.
func ReadFileInto(buf []byte, fsys FS, name string, maxBytes int64) ([]byte, error) {
	f, err := fsys.OpenRead(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > maxBytes {
		err := fmt.Errorf("%w: %d bytes, the limit is %d", ErrTooLarge, size, maxBytes)
		return nil, &fs.PathError{Op: "read", Path: name, Err: err}
	}
	data := slices.Grow(buf[:0], int(size))[:size]
	if n, err := f.ReadAt(data, 0); err != nil && !(errors.Is(err, io.EOF) && int64(n) == size) {
		return nil, err
	}
	return data, nil
}

// WriteFile atomically and durably replaces the content of a file: after a crash it has either the old or the new
// content. It writes name.tmp and renames it. It never opens an existing name.tmp, which the owner of the
// directory may have made a link to another file.
func WriteFile(fsys FS, name string, data []byte) error {
	tmp := name + ".tmp"
	f, err := fsys.CreateNew(tmp)
	if errors.Is(err, fs.ErrExist) { // usually left by a crash
		if err = fsys.Remove(tmp); err == nil {
			f, err = fsys.CreateNew(tmp)
		}
	}
	if err != nil {
		return err
	}

	// Sync before the rename, or a crash could leave incomplete content under the final name.
	_, err = f.Write(data)
	if err == nil {
		err = f.Sync()
	}
	closeErr := f.Close()
	if err == nil {
		err = closeErr
	}
	if DiskFull(err) {
		_ = fsys.Remove(tmp) // free the space of the partial file
	}
	if err != nil {
		return err
	}

	if err := fsys.Rename(tmp, name); err != nil {
		return err
	}
	return fsys.SyncDir(filepath.Dir(name))
}

// RemoveAll removes name and everything below it, without syncing. It is not an error if name does not exist,
// or if another goroutine removes some of the files meanwhile.
func RemoveAll(fsys FS, name string) error {
	info, err := fsys.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if info.IsDir {
		names, err := fsys.List(name)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		for _, child := range names {
			if err := RemoveAll(fsys, Join(name, child)); err != nil {
				return err
			}
		}
	}
	if err := fsys.Remove(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
