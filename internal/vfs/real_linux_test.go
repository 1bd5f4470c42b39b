package vfs

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestUsageCountsFragments(t *testing.T) {
	got := usageOf(&unix.Statfs_t{Bsize: 1 << 20, Frsize: 4096, Blocks: 100, Bfree: 30, Bavail: 20})
	if want := (Usage{Total: 100 * 4096, Free: 20 * 4096, Reserved: 10 * 4096}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
