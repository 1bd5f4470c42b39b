package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sort"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"helenus/internal/checked"
)

// Real is the operating system's file system.
type Real struct{}

// NewReal returns the operating system's file system. Names may be absolute or
// relative to the working directory.
func NewReal() Real { return Real{} }

var _ FS = Real{}

// The files contain user data and password hashes, so only their owner may access them.
const (
	fileMode = 0o600
	dirMode  = 0o700
)

// Create implements FS.
func (Real) Create(name string) (File, error) {
	return openReal(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
}

// CreateNew implements FS.
func (Real) CreateNew(name string) (File, error) {
	return openReal(name, os.O_RDWR|os.O_CREATE|os.O_EXCL)
}

// OpenRead implements FS. It refuses pipes and devices, which may be among the files of an import.
func (Real) OpenRead(name string) (File, error) {
	f, err := openReal(name, os.O_RDONLY|unix.O_NONBLOCK) // opening a pipe would wait for a writer
	if err != nil {
		return nil, err
	}
	info, err := f.(*realFile).Stat()
	if err == nil && !info.Mode().IsRegular() && !info.IsDir() {
		err = &fs.PathError{Op: "open", Path: name, Err: errors.New("not a regular file")}
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// OpenReadWrite implements FS.
func (Real) OpenReadWrite(name string) (File, error) {
	f, err := openReal(name, os.O_RDWR)
	if err != nil {
		return nil, err
	}
	if _, err := f.(*realFile).Seek(0, io.SeekEnd); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func openReal(name string, flags int) (File, error) {
	f, err := os.OpenFile(name, flags, fileMode)
	if err != nil {
		return nil, err
	}
	return &realFile{File: f}, nil
}

// Rename implements FS.
func (Real) Rename(oldName, newName string) error { return os.Rename(oldName, newName) }

// Remove implements FS.
func (Real) Remove(name string) error { return os.Remove(name) }

// Link implements FS.
func (Real) Link(oldName, newName string) error { return os.Link(oldName, newName) }

// MkdirAll implements FS. It syncs the parent of every directory that it creates.
func (r Real) MkdirAll(dir string) error {
	dir = filepath.Clean(dir)
	info, err := os.Stat(dir)
	if err == nil {
		if !info.IsDir() {
			return &fs.PathError{Op: "mkdir", Path: dir, Err: syscall.ENOTDIR}
		}
		return nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(dir)
	if err := r.MkdirAll(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, dirMode); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return r.SyncDir(parent)
}

// List implements FS.
func (Real) List(dir string) ([]string, error) {
	d, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	names, err := d.Readdirnames(-1)
	if err != nil {
		return nil, err
	}
	sort.Strings(names)
	return names, nil
}

// Stat implements FS.
func (Real) Stat(name string) (Info, error) {
	info, err := os.Stat(name)
	if err != nil {
		return Info{}, err
	}

	stat, ok := info.Sys().(*syscall.Stat_t)
	linked := ok && !info.IsDir() && stat.Nlink > 1
	return Info{Size: info.Size(), IsDir: info.IsDir(), Linked: linked}, nil
}

// Resolve implements FS.
func (Real) Resolve(name string) (Place, error) {
	// Links are followed first, because Abs removes ".." without regard to them.
	path, err := filepath.EvalSymlinks(name)
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err != nil {
		return Place{}, err
	}
	var stat unix.Stat_t
	if err := unix.Stat(path, &stat); err != nil {
		return Place{}, &fs.PathError{Op: "stat", Path: name, Err: err}
	}
	return Place{Path: path, device: uint64(stat.Dev), inode: stat.Ino}, nil //nolint:unconvert // int32 on macOS
}

// ModTime returns the modification time of a file. It is not part of FS because Mem has no clock; callers check for it
// with a type assertion.
func (Real) ModTime(name string) (time.Time, error) {
	i, err := os.Stat(name)
	if err != nil {
		return time.Time{}, err
	}
	return i.ModTime(), nil
}

// SyncDir implements FS.
func (Real) SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}

// Lock implements FS with flock, which the kernel releases when the process exits.
func (Real) Lock(name string) (io.Closer, error) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, fileMode)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			err = ErrLocked
		}
		return nil, &fs.PathError{Op: "lock", Path: name, Err: err}
	}
	return f, nil
}

// DiskUsage implements FS.
func (Real) DiskUsage(dir string) (Usage, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return Usage{}, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return usageOf(&st), nil
}

func usageOf(st *unix.Statfs_t) Usage {
	block := blockBytes(st)
	volume := uint64(uint32(st.Fsid.Val[0]))<<32 | uint64(uint32(st.Fsid.Val[1]))
	reserved := st.Bfree - min(st.Bavail, st.Bfree)
	return Usage{Total: st.Blocks * block, Free: st.Bavail * block, Reserved: reserved * block, Volume: volume}
}

type realFile struct {
	*os.File
	dirtyBytes int // appended since the last writeback
	mapping    fileMapping
}

func (f *realFile) Close() error {
	f.mapping.release()
	return f.File.Close()
}

// FromOS returns the File for a file that the caller has opened itself.
func FromOS(f *os.File) File { return &realFile{File: f} }

// writebackBytes is how much Write appends before it hands the data to the disk.
const writebackBytes = 1 << 20

// Write keeps a large file from piling up in the page cache. Its Sync would write it all at once, and every sync of the
// commit log would wait behind that. Instead, the writer slows down to the speed that the disk has left for it.
func (f *realFile) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	f.dirtyBytes += n
	if err != nil || f.dirtyBytes < writebackBytes {
		return n, err
	}
	f.dirtyBytes = 0
	if err := writeBack(f.File); err != nil { // Sync would not report it again
		return n, &fs.PathError{Op: "write", Path: f.Name(), Err: err}
	}
	return n, nil
}

func (f *realFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (f *realFile) Sync() error {
	checked.Stall()
	if err := fdatasync(f.File); err != nil {
		return pathError("fdatasync", f.Name(), err)
	}
	return nil
}

func (f *realFile) Preallocate(size int64) error {
	if size <= 0 {
		return nil
	}
	if err := preallocate(f.File, size); err != nil {
		return pathError("preallocate", f.Name(), err)
	}
	return nil
}

// extend grows f to at least size bytes, for file systems that do not support preallocation.
func extend(f *os.File, size int64) error {
	info, err := f.Stat()
	if err != nil || info.Size() >= size {
		return err
	}
	return f.Truncate(size)
}

// pathError wraps err with the operation and path unless it already has them.
func pathError(op, path string, err error) error {
	var pe *fs.PathError
	if errors.As(err, &pe) {
		return err
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}
