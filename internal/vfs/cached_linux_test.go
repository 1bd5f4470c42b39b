package vfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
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
