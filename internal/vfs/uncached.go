package vfs

import (
	"errors"
	"io"
)

// Large files that are copied once bypass the page cache. Otherwise they would evict data that reads need, and
// allocating a page costs more CPU than filling it. Only a real File on Linux can bypass the cache; other files use
// ordinary I/O.

// UncachedReaderAt is a File that can be read with direct I/O. ReadUncachedAt returns ErrNotUncached if the data is
// already cached, the file system does not support direct I/O, or the read fails. The caller then uses ReadAt, which
// reports any real error.
type UncachedReaderAt interface {
	ReadUncachedAt(b []byte, offset int64) error
}

// ErrNotUncached is the only error of ReadUncachedAt. It tells the caller to fall back to ReadAt.
var ErrNotUncached = errors.New("vfs: direct read not possible")

// Appender is a file that is written once, sequentially. Every File is an Appender.
type Appender interface {
	io.WriteCloser
	Sync() error
}

// Uncached returns an Appender that writes to the empty file f with direct I/O until the first Sync, or nil if f does
// not support that. The Appender is buffered, so a write error may be returned by a later call. Its Close closes f and
// discards any data that is still buffered.
func Uncached(f File) Appender {
	if u, ok := f.(interface{ uncached() Appender }); ok {
		return u.uncached()
	}
	return nil
}
