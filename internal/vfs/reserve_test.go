package vfs_test

import (
	"strings"
	"testing"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

func TestReserve(t *testing.T) {
	const size = 1 << 20
	mem := vfstest.NewMem()
	mem.SetCapacity(2 * size)
	r := vfs.NewReserve(mem, []string{"/"}, size, func(name string) bool { return strings.HasSuffix(name, "bulk") })
	draws := 0
	r.OnDraw(func(error) { draws++ })
	preallocate := func(name string, bytes int64) error {
		f, err := r.FS().Create(name)
		if err != nil {
			return err
		}
		defer f.Close()
		return f.Preallocate(bytes)
	}
	for _, step := range []struct {
		what string
		do   func() error
		full bool
	}{
		{"fill the reserve", r.Refill, false},
		{"fill the disk", func() error { return preallocate("/1.bulk", size) }, false},
		{"bulk data", func() error { return preallocate("/2.bulk", 1) }, true},
		{"a small file", func() error { return vfs.WriteFile(r.FS(), "/small", make([]byte, 100)) }, false},
		{"bulk data after a draw", func() error { return preallocate("/2.bulk", size/8) }, true},
		{"one segment", func() error { return preallocate("/segment1", size/2) }, false},
		{"a second segment", func() error { return preallocate("/segment2", size/3) }, true},
		{"another small file", func() error { return vfs.WriteFile(r.FS(), "/small", make([]byte, size/8)) }, false},
		{"refill a full disk", r.Refill, true},
		{"free space", func() error { return mem.Remove("/1.bulk") }, false},
		{"refill", r.Refill, false},
	} {
		if err := step.do(); vfs.DiskFull(err) != step.full || (err != nil && !step.full) {
			t.Fatalf("%s: %v", step.what, err)
		}
	}
	if info, err := mem.Stat("/" + vfs.ReserveName); err != nil || info.Size != size || draws != 3 {
		t.Errorf("reserve %+v, %v after %d draws", info, err, draws)
	}
}
