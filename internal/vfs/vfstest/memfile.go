package vfstest

import (
	"io"
	"io/fs"
	"syscall"
)

// memFile is an open handle to a node.
type memFile struct {
	fs     *Mem
	node   *node
	name   string
	write  bool
	closed bool  // guarded by fs.mu
	at     int64 // offset of the next Write; not guarded, since Write is not concurrent
}

func (f *memFile) checkLocked(op string, write bool) error {
	if f.closed {
		return memError(op, f.name, fs.ErrClosed)
	}
	if write && !f.write {
		return memError(op, f.name, syscall.EBADF)
	}
	return nil
}

func (f *memFile) Write(p []byte) (int, error) {
	n, err := f.WriteAt(p, f.at)
	f.at += int64(n)
	return n, err
}

func (f *memFile) WriteAt(p []byte, off int64) (int, error) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if err := f.checkLocked("write", true); err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, memError("write", f.name, syscall.EINVAL)
	}
	if err := f.growLocked("write", off+int64(len(p))); err != nil {
		return 0, err
	}
	f.node.saveSectors(off, int64(len(p)))
	f.node.writeAt(p, off)
	return len(p), nil
}

// growLocked extends the file to at least size bytes, or fails with ENOSPC.
func (f *memFile) growLocked(op string, size int64) error {
	more := size - f.node.size
	if more <= 0 {
		return nil
	}
	if f.fs.used+more > f.fs.total {
		return memError(op, f.name, syscall.ENOSPC)
	}
	f.fs.used += more
	f.node.resize(size)
	return nil
}

func (f *memFile) ReadAt(p []byte, off int64) (int, error) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if err := f.checkLocked("read", false); err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, memError("read", f.name, syscall.EINVAL)
	}
	if off >= f.node.size {
		if len(p) == 0 {
			return 0, nil
		}
		return 0, io.EOF
	}
	n := int(min(int64(len(p)), f.node.size-off))
	clear(p[copy(p, f.node.stored(off, off+int64(n))):n])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (f *memFile) Size() (int64, error) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if err := f.checkLocked("stat", false); err != nil {
		return 0, err
	}
	return f.node.size, nil
}

func (f *memFile) Preallocate(size int64) error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if err := f.checkLocked("preallocate", true); err != nil {
		return err
	}
	return f.growLocked("preallocate", size)
}

func (f *memFile) Truncate(size int64) error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if err := f.checkLocked("truncate", true); err != nil {
		return err
	}
	if less := f.node.size - size; less > 0 {
		f.fs.used -= less
		f.node.resize(size)
	}
	return nil
}

func (f *memFile) Sync() error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if err := f.checkLocked("fdatasync", false); err != nil {
		return err
	}
	f.node.synced()
	return nil
}

func (f *memFile) Close() error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if err := f.checkLocked("close", false); err != nil {
		return err
	}
	f.closed = true
	return nil
}
