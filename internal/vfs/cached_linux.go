package vfs

import (
	"os"
	"slices"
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

	var stat unix.Cachestat_t
	wanted := unix.CachestatRange{Off: uint64(start), Len: uint64(pages * pageBytes)}
	if err := unix.Cachestat(uint(f.Fd()), &wanted, &stat, 0); err != nil {
		return f.isResident(start, int(pages))
	}
	return stat.Cache >= uint64(pages)
}

// isResident is IsCached for a kernel before 6.5, or a sandbox that forbids cachestat. start must be at a page
// boundary. The mapping is never touched, and is not kept, because a process may have only 65,530 by default.
func (f *realFile) isResident(start int64, pages int) bool {
	size := uintptr(pages * os.Getpagesize())
	mapped, err := unix.MmapPtr(int(f.Fd()), start, nil, size, unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return false
	}
	defer func() { _ = unix.MunmapPtr(mapped, size) }() // it fails only for invalid arguments

	states := make([]byte, pages)
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(mapped), size, uintptr(unsafe.Pointer(&states[0])))
	return errno == 0 && !slices.ContainsFunc(states, func(state byte) bool { return state&1 == 0 })
}
