// Package vfs abstracts the file system, so that tests can inject faults and simulate crashes.
//
// FS and File are the interfaces. Real uses the operating system. Package vfstest has one in memory, which can
// simulate a power failure, and wrappers that inject errors.
//
// A power failure preserves the content of a file as of its last Sync, and the entries of a directory as of its last
// SyncDir. Any subset of later changes may survive; see vfstest.Mem.Crash.
package vfs

import (
	"errors"
	"io"
	"syscall"
)

// FS is a file system. Names are slash-separated paths. Errors are of type *fs.PathError or *os.LinkError, and match
// fs.ErrNotExist, fs.ErrExist and syscall.Errno values such as ENOSPC with errors.Is. An FS is safe for concurrent use.
type FS interface {
	// Create creates or truncates a file and opens it for reading and writing.
	Create(name string) (File, error)
	// CreateNew is like Create, but fails with fs.ErrExist if the name exists, even as a symbolic link.
	CreateNew(name string) (File, error)
	// OpenRead opens an existing file read-only.
	OpenRead(name string) (File, error)
	// OpenReadWrite opens an existing file without truncating it. Write appends to it.
	OpenReadWrite(name string) (File, error)
	// Rename renames a file, atomically replacing newName if it exists.
	Rename(oldName, newName string) error
	// Remove deletes a file or an empty directory.
	Remove(name string) error
	// Link creates a hard link. newName must not exist.
	Link(oldName, newName string) error
	// MkdirAll creates a directory and any missing parents. Unlike the other directory operations, it is durable when
	// it returns.
	MkdirAll(dir string) error
	// List returns the sorted names of the entries in a directory.
	List(dir string) ([]string, error)
	Stat(name string) (Info, error)
	// Resolve follows all symbolic links in the name of an existing file or directory.
	Resolve(name string) (Place, error)
	// SyncDir makes the entries of a directory durable.
	SyncDir(dir string) error
	// Lock acquires an exclusive lock on a file, creating the file if necessary. It fails with ErrLocked if the lock is
	// held, even by this process. Closing the result releases the lock.
	Lock(name string) (io.Closer, error)
	// DiskUsage returns the size and free space of the volume that contains dir.
	DiskUsage(dir string) (Usage, error)
}

// File is an open file. ReadAt, WriteAt, Size and Sync are safe for concurrent use; Write is not.
type File interface {
	io.Writer
	io.ReaderAt
	io.WriterAt
	io.Closer
	// Size returns the current length in bytes.
	Size() (int64, error)
	// Preallocate extends the file to at least size bytes and reserves the disk space. New bytes read as zero. Like a
	// write, it is durable only after Sync.
	Preallocate(size int64) error
	// Truncate shortens the file to size bytes and frees the rest.
	Truncate(size int64) error
	// Sync makes the file's content and length durable (fdatasync). Do not retry after an error: the state of all
	// writes since the last Sync is unknown, and a second Sync may succeed although they were lost.
	Sync() error
}

// WriteDurablyAt writes b to f and makes those bytes durable. A real File on Linux needs only one system call for that,
// which may leave earlier writes to f unsynced. As with Sync, do not retry after an error.
func WriteDurablyAt(f File, b []byte, offset int64) error {
	if d, ok := f.(durableWriter); ok {
		n, err := d.writeDurablyAt(b, offset)
		if err != nil || n == len(b) {
			return err
		}
		b = b[n:]
		offset = offset + int64(n)
	}
	if _, err := f.WriteAt(b, offset); err != nil {
		return err
	}
	return f.Sync()
}

// durableWriter is a File that can write and sync in one step. If writeDurablyAt returns a short count and no error,
// the caller writes and syncs the rest in the ordinary way.
type durableWriter interface {
	writeDurablyAt(b []byte, offset int64) (n int, err error)
}

// CachedReaderAt is a File that can be read without device I/O. Only a real File on Linux implements it. Its methods
// must not run concurrently with Close.
type CachedReaderAt interface {
	// IsCached reports whether a range of bytes is entirely in the page cache.
	IsCached(offset int64, size int) bool
	// ReadCachedAt is like ReadAt, but fails if the data is not in the page cache, and then starts no read.
	ReadCachedAt(b []byte, offset int64) error
}

// Prefetcher is a File whose reader can take over readahead from the kernel. Both methods are only advice, and must not
// run concurrently with Close.
type Prefetcher interface {
	// DisableReadahead makes later reads fetch only the pages that they ask for.
	DisableReadahead()
	// Prefetch starts to read a range of bytes into the page cache.
	Prefetch(offset, size int64)
}

// ErrNotCached is the only error of ReadCachedAt. The caller falls back to ReadAt, which reports any real error.
var ErrNotCached = errors.New("vfs: data is not in the page cache")

// Info describes a file or directory.
type Info struct {
	Size  int64
	IsDir bool
	// Linked is set if a file has further hard links, so that removing this name would free no space.
	Linked bool
}

// Place is where a file or directory really is.
type Place struct {
	Path string // clean, and without symbolic links
	// device and inode identify the file across bind mounts. They are zero in a Mem.
	device, inode uint64
}

// Same reports whether two places are the same file or directory.
func (p Place) Same(o Place) bool {
	sameInode := p.inode != 0 && p.inode == o.inode && p.device == o.device
	return p.Path == o.Path || sameInode
}

// Usage is the space of a volume in bytes.
type Usage struct {
	Total uint64
	Free  uint64 // available to this process, excluding reserved blocks
	// Reserved is the free space that only root may use.
	Reserved uint64
	// Volume identifies the volume on this machine.
	Volume uint64
}

// ErrLocked is wrapped by Lock's error if the lock is already held.
var ErrLocked error = lockedError{}

type lockedError struct{}

func (lockedError) Error() string { return "locked by another process" }

// DiskFull reports whether err means that a volume or disk quota is full.
func DiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// BadStorage reports whether err means that the disk or the file system has lost or corrupted what was read. Besides
// EIO, file systems such as ext4 and XFS return EBADMSG for a bad checksum and EUCLEAN for a corrupt structure.
func BadStorage(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG) || isCorruptStructure(err)
}

// ResourceExhausted reports whether err is caused by a shortage of disk space, file descriptors or memory, which may be
// temporary.
func ResourceExhausted(err error) bool {
	for _, passing := range []error{syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM} {
		if errors.Is(err, passing) {
			return true
		}
	}
	return false
}
