package vfs

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

func TestReadCachedAtStartsNoRead(t *testing.T) {
	pageBytes := os.Getpagesize()
	name := filepath.Join(t.TempDir(), "file")
	if err := WriteFile(NewReal(), name, make([]byte, 64*pageBytes)); err != nil {
		t.Fatal(err)
	}
	opened, err := NewReal().OpenRead(name)
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()

	f := opened.(*realFile)
	f.DisableReadahead()
	f.evict()
	if f.isResident(0, 1) {
		t.Skip("needs a file system whose pages can be evicted")
	}

	b := make([]byte, pageBytes)
	at := int64(8*pageBytes + 1)
	if err := f.ReadCachedAt(b, at); !errors.Is(err, ErrNotCached) {
		t.Fatalf("the read of evicted pages returned %v", err)
	}
	if f.IsCached(at, 1) || f.isResident(at-1, 1) {
		t.Fatal("the failed read has started to load its page") // cachestat counts pages in flight too
	}

	// Both ways to ask the kernel must notice a range of which only the first page is cached.
	if _, err := f.ReadAt(b[:1], at); err != nil {
		t.Fatal(err)
	}
	if !f.IsCached(at, pageBytes-1) || !f.isResident(at-1, 1) {
		t.Error("a page that has just been read is not cached")
	}
	if f.IsCached(at, pageBytes) || f.isResident(at-1, 2) {
		t.Error("the next page is cached too")
	}
}

// disableCachestat makes the kernel look older than 6.5 to the calling goroutine. It keeps the goroutine on its thread,
// so that the thread exits with it.
func disableCachestat(t testing.TB) {
	runtime.LockOSThread()
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // loads the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_CACHESTAT, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}

	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		t.Skipf("needs seccomp: %v", err)
	}
	_, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		t.Skipf("needs seccomp: %v", errno)
	}
}

// openCached returns a new file whose pages are in the page cache.
func openCached(t testing.TB, size int) *realFile {
	name := filepath.Join(t.TempDir(), "file")
	if err := WriteFile(NewReal(), name, make([]byte, size)); err != nil {
		t.Fatal(err)
	}
	f, err := NewReal().OpenReadWrite(name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f.(*realFile)
}

func TestKernelWithoutCachestat(t *testing.T) {
	const size = 1<<20 + 1
	f := openCached(t, size)
	disableCachestat(t)
	mappings := func() int {
		text, err := os.ReadFile("/proc/self/maps")
		if err != nil {
			t.Fatal(err)
		}
		return strings.Count(string(text), f.Name())
	}

	if !f.IsCached(0, size) || !f.IsCached(size-1, 1) || mappings() != 1 {
		t.Errorf("want all pages cached, and one mapping instead of %d", mappings())
	}
	if _, err := f.Write(make([]byte, size)); err != nil {
		t.Fatal(err)
	}
	if !f.IsCached(size-1, size) || mappings() != 1 {
		t.Errorf("after the file has grown, want all pages cached, and one mapping instead of %d", mappings())
	}

	f.evict() // the first half is clean, unless the file system keeps all pages
	probe := mapRange(f, 0, os.Getpagesize())
	if !isInCore(probe) && f.IsCached(0, 1) {
		t.Error("an evicted page is cached")
	}
	unmap(probe)

	if err := f.Close(); err != nil || mappings() != 0 {
		t.Errorf("%d mappings remain after Close: %v", mappings(), err)
	}
}

// BenchmarkReadCachedAt reads random blocks from the page cache, as after a miss of the block cache. The kernels before
// 6.5 use mincore, and map each block only for files beyond mappedFilesMax.
func BenchmarkReadCachedAt(b *testing.B) {
	const fileBytes, blockBytes = 64 << 20, 4 << 10
	for _, path := range []string{"cachestat", "mincore", "mincore-mapping-each-block"} {
		b.Run(path, func(b *testing.B) {
			f := openCached(b, fileBytes)
			if path != "cachestat" {
				f.mapping.isNeeded.Store(true)
			}
			if path == "mincore-mapping-each-block" {
				f.mapping.release()
			}
			if f.ReadCachedAt(make([]byte, 1), 0) != nil || (path == "cachestat" && f.mapping.isNeeded.Load()) {
				b.Skip("the kernel or the file system lacks this path")
			}

			var fallbacks atomic.Int64
			b.ReportAllocs()
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				block := make([]byte, blockBytes)
				for pb.Next() {
					at := rand.Int64N(fileBytes - blockBytes)
					if f.ReadCachedAt(block, at) == nil {
						continue
					}
					// The kernel may evict or lock a page at any time.
					fallbacks.Add(1)
					if _, err := f.ReadAt(block, at); err != nil {
						b.Error(err)
					}
				}
			})
			b.ReportMetric(float64(fallbacks.Load()), "fallbacks")
		})
	}
}
