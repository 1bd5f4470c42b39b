package vfs_test

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"helenus/internal/vfs"
)

// TestSparseReserve: cp and rsync may turn the reserve file into a hole, which reserves nothing.
func TestSparseReserve(t *testing.T) {
	const size = 1 << 20
	dir := t.TempDir()
	f, err := os.Create(filepath.Join(dir, vfs.ReserveName))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := syscall.Fallocate(int(f.Fd()), 0, 0, 1); err != nil {
		t.Skipf("the file system cannot preallocate: %v", err)
	}
	if err := f.Truncate(size); err != nil {
		t.Fatal(err)
	}
	if err := vfs.NewReserve(vfs.Real{}, []string{dir}, size, nil).Refill(); err != nil {
		t.Fatal(err)
	}
	var stat syscall.Stat_t
	if err := syscall.Fstat(int(f.Fd()), &stat); err != nil || stat.Blocks*512 < size {
		t.Errorf("%d of %d bytes are allocated: %v", stat.Blocks*512, size, err)
	}
}
