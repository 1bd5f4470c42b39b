package vfs

import (
	"errors"
	"strconv"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	"helenus/internal/checked"
)

const (
	// directAlign is the alignment that O_DIRECT requires of addresses, offsets and lengths.
	directAlign = 4 << 10
	// directBytes is the size of each direct read or write.
	directBytes = 1 << 20
)

type directBuffer [directBytes]byte

var directBuffers = checked.Pool{New: func() any {
	b := make([]byte, directBytes+directAlign)
	return (*directBuffer)(b[-uintptr(unsafe.Pointer(&b[0]))%directAlign:])
}}

var _ UncachedReaderAt = (*realFile)(nil)

// ReadUncachedAt implements UncachedReaderAt. It must not run concurrently with Close.
func (f *realFile) ReadUncachedAt(b []byte, offset int64) error {
	if f.IsCached(offset, len(b)) {
		return ErrNotUncached
	}
	// O_DIRECT applies to the open file description, which other readers share, so reopen the file.
	fd, err := unix.Open("/proc/self/fd/"+strconv.Itoa(int(f.Fd())), unix.O_RDONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0)
	if err != nil {
		return ErrNotUncached
	}
	defer func() { _ = unix.Close(fd) }() // read-only, so the error is irrelevant
	buf := directBuffers.Get().(*directBuffer)
	defer directBuffers.Put(buf)
	for len(b) > 0 {
		skip := int(offset % directAlign)
		size := min((skip+len(b)+directAlign-1)/directAlign*directAlign, directBytes)
		n, err := unix.Pread(fd, buf[:size], offset-int64(skip))
		if err != nil || n <= skip {
			return ErrNotUncached
		}
		n = copy(b, buf[skip:n])
		b = b[n:]
		offset = offset + int64(n)
	}
	return nil
}

func (f *realFile) uncached() Appender {
	if f.setDirect(true) != nil {
		return nil
	}
	return &directWriter{
		file:    f,
		filling: directBuffers.Get().(*directBuffer),
		writing: directBuffers.Get().(*directBuffer),
	}
}

func (f *realFile) setDirect(on bool) error {
	flags, err := unix.FcntlInt(f.Fd(), unix.F_GETFL, 0)
	if err != nil {
		return pathError("fcntl", f.Name(), err)
	}
	flags &^= unix.O_DIRECT
	if on {
		flags |= unix.O_DIRECT
	}
	if _, err = unix.FcntlInt(f.Fd(), unix.F_SETFL, flags); err != nil {
		return pathError("fcntl", f.Name(), err)
	}
	return nil
}

// directWriter fills one buffer while a goroutine writes the other.
type directWriter struct {
	file             *realFile
	filling, writing *directBuffer // nil after Close
	filled           int
	wg               sync.WaitGroup
	err              error // set by the goroutine; read only after wg.Wait
}

func (w *directWriter) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		n := copy(w.filling[w.filled:], rest)
		rest = rest[n:]
		w.filled += n
		if w.filled < directBytes {
			break
		}
		w.wg.Wait()
		if w.err != nil {
			return 0, w.err
		}
		w.filling, w.writing = w.writing, w.filling
		w.filled = 0
		w.wg.Go(func() { w.err = w.write(w.writing[:]) })
	}
	return len(p), nil
}

// write falls back to buffered I/O if the file system rejects the alignment.
func (w *directWriter) write(b []byte) error {
	n, err := w.file.Write(b)
	if errors.Is(err, unix.EINVAL) {
		return w.writeCached(b[n:])
	}
	return err
}

func (w *directWriter) writeCached(b []byte) error {
	err := w.file.setDirect(false)
	if err == nil {
		_, err = w.file.Write(b)
	}
	return err
}

func (w *directWriter) Sync() error {
	w.wg.Wait()
	if w.err == nil {
		w.err = w.writeCached(w.filling[:w.filled])
		w.filled = 0
	}
	if w.err != nil {
		return w.err
	}
	return w.file.Sync()
}

func (w *directWriter) Close() error {
	w.wg.Wait()
	if w.filling != nil {
		directBuffers.Put(w.filling)
		directBuffers.Put(w.writing)
		w.filling, w.writing = nil, nil
	}
	return w.file.Close()
}
