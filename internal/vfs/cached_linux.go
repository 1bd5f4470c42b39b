package vfs

import (
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

var _ CachedReaderAt = (*realFile)(nil)

// ReadCachedAt implements CachedReaderAt.
func (f *realFile) ReadCachedAt(b []byte, offset int64) error {
	// RWF_NOWAIT alone does not wait for the data, but it starts the read, and sleeps while the device's queue is full.
	if !f.IsCached(offset, len(b)) {
		return ErrNotCached
	}

	// A page may still be on its way from the device, or have been evicted since.
	n, err := unix.Preadv2(int(f.Fd()), [][]byte{b}, offset, unix.RWF_NOWAIT)
	if err != nil || n != len(b) {
		return ErrNotCached
	}
	return nil
}

// IsCached implements CachedReaderAt.
func (f *realFile) IsCached(offset int64, size int) bool {
	pageBytes := int64(os.Getpagesize())
	start := offset / pageBytes * pageBytes
	pages := (offset + int64(size) - start + pageBytes - 1) / pageBytes

	if !f.mapping.isNeeded.Load() {
		var stat unix.Cachestat_t
		wanted := unix.CachestatRange{Off: uint64(start), Len: uint64(pages * pageBytes)}
		if err := unix.Cachestat(uint(f.Fd()), &wanted, &stat, 0); err == nil {
			return stat.Cache >= uint64(pages)
		}
		f.mapping.isNeeded.Store(true)
	}
	return f.isResident(start, int(pages))
}

// fileMapping is a mapping of a whole file, for mincore. That is how a kernel before 6.5, or a sandbox that forbids
// cachestat, tells what is in the page cache. The mapping is never touched, so it takes no memory and cannot fault.
//
// It is kept until the file is closed. mmap and munmap lock the address space of the whole process, and a pair of them
// costs more than the read.
type fileMapping struct {
	isNeeded atomic.Bool // cachestat has failed
	once     sync.Once
	bytes    []byte // nil if the file has no mapping
}

// mappedFilesMax limits the mappings that are kept. A process may have 65,530 by default, and the Go runtime crashes if
// it gets none. Only files with a lower descriptor keep one, so the mappings need no counter.
const mappedFilesMax = 48 << 10

// of returns the mapping, which the first call creates. It is shorter than the file if that has grown since.
func (m *fileMapping) of(f *realFile) []byte {
	m.once.Do(func() {
		size, err := f.Size()
		if err != nil || f.Fd() >= mappedFilesMax {
			return
		}
		pageBytes := int64(os.Getpagesize())
		m.bytes = mapRange(f, 0, int((size+pageBytes-1)/pageBytes*pageBytes))
	})
	return m.bytes
}

// release removes the mapping, which would keep the space of a deleted file from being freed.
func (m *fileMapping) release() {
	m.once.Do(func() {})
	unmap(m.bytes)
	m.bytes = nil
}

// mapRange returns nil on failure. Unlike unix.Mmap, it takes no lock of its own.
func mapRange(f *realFile, start int64, size int) []byte {
	mapped, err := unix.MmapPtr(int(f.Fd()), start, nil, uintptr(size), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil
	}
	return unsafe.Slice((*byte)(mapped), size)
}

func unmap(mapped []byte) {
	if mapped != nil { // munmap fails only for invalid arguments
		_ = unix.MunmapPtr(unsafe.Pointer(&mapped[0]), uintptr(len(mapped)))
	}
}

// isResident is IsCached without cachestat. start must be at a page boundary.
func (f *realFile) isResident(start int64, pages int) bool {
	size := pages * os.Getpagesize()
	if kept := f.mapping.of(f); start+int64(size) <= int64(len(kept)) {
		return isInCore(kept[start:][:size])
	}

	mapped := mapRange(f, start, size)
	defer unmap(mapped)
	return mapped != nil && isInCore(mapped)
}

// isInCore reports whether all of some mapped pages are in the page cache.
func isInCore(mapped []byte) bool {
	var buffer [256]byte
	pageBytes := os.Getpagesize()
	for part := range slices.Chunk(mapped, len(buffer)*pageBytes) {
		states := buffer[:len(part)/pageBytes]
		_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&part[0])), uintptr(len(part)),
			uintptr(unsafe.Pointer(&states[0])))
		if errno != 0 || slices.ContainsFunc(states, func(state byte) bool { return state&1 == 0 }) {
			return false
		}
	}
	return true
}
