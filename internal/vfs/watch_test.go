package vfs_test

import (
	"testing"

	"helenus/internal/vfs"
)

// idleFS has files whose writes and syncs do nothing.
type idleFS struct{ vfs.FS }

func (idleFS) Create(string) (vfs.File, error) { return idleFile{}, nil }

type idleFile struct{ vfs.File }

func (idleFile) WriteAt(p []byte, _ int64) (int, error) { return len(p), nil }
func (idleFile) Sync() error                            { return nil }
func (idleFile) Close() error                           { return nil }

// BenchmarkWatch measures what a Watch adds to a write and a sync, without a disk and with one.
func BenchmarkWatch(b *testing.B) {
	watch := func(fsys vfs.FS) vfs.FS { return new(vfs.Watch).FS(fsys, func(string) bool { return false }) }
	for _, c := range []struct {
		name string
		fs   vfs.FS
	}{
		{"idle/plain", idleFS{}},
		{"idle/watched", watch(idleFS{})},
		{"disk/plain", vfs.NewReal()},
		{"disk/watched", watch(vfs.NewReal())},
	} {
		b.Run(c.name, func(b *testing.B) {
			f, err := c.fs.Create(b.TempDir() + "/log")
			if err != nil {
				b.Fatal(err)
			}
			defer f.Close()
			page := make([]byte, 4096)
			b.ReportAllocs()
			for b.Loop() {
				if _, err := f.WriteAt(page, 0); err != nil {
					b.Fatal(err)
				}
				if err := f.Sync(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
