package vfs

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
)

// TestUncached writes and reads files of unaligned sizes with direct I/O.
func TestUncached(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	all := make([]byte, 3*directBytes+directAlign+7)
	_, _ = rand.NewChaCha8([32]byte{}).Read(all)
	for _, size := range []int{0, 1, directBytes, 2*directBytes - 1, len(all)} {
		name, want := filepath.Join(t.TempDir(), "f"), all[:size]
		f, err := Real{}.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		w := Uncached(f)
		if w == nil {
			t.Skip("the temporary directory does not support O_DIRECT", f.Close())
		}
		for rest := want; len(rest) > 0 && err == nil; {
			var n int
			n, err = w.Write(rest[:min(len(rest), 1+r.IntN(2*directBytes)>>r.IntN(12))])
			rest = rest[n:]
		}
		if err := errors.Join(err, w.Sync(), w.Close()); err != nil {
			t.Fatal(err)
		}
		checkUncachedReads(t, r, name, want)
		if got, err := os.ReadFile(name); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("a file of %d bytes has %d others: %v", size, len(got), err)
		}
	}
}

func checkUncachedReads(t *testing.T, r *rand.Rand, name string, want []byte) {
	f, err := Real{}.OpenRead(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	const least = 10
	file := f.(*realFile)
	if file.ReadUncachedAt(make([]byte, directAlign+len(want)), 0) == nil {
		t.Error("bytes behind the end were read")
	}
	for i := 0; i < 20 && len(want) > least; i++ {
		from := r.IntN(len(want) - least)
		got := make([]byte, len(want)-from-i%2*r.IntN(len(want)-from-least))
		if file.IsCached(int64(from), len(got)) { // the end of the file, or a file system in memory
			continue
		}
		err := file.ReadUncachedAt(got, int64(from))
		// The last partial buffer was written through the page cache. While the kernel reclaims those pages, they may
		// be counted as cached in one call and not in the next.
		if errors.Is(err, ErrNotUncached) && from+len(got) > len(want)/directBytes*directBytes {
			continue
		}
		if err != nil || !bytes.Equal(got, want[from:][:len(got)]) {
			t.Fatalf("read %d bytes at offset %d of %d: wrong content or error %v", len(got), from, len(want), err)
		}
	}
}

// TestUncachedWriteFails: the error of a write in the background is not lost.
func TestUncachedWriteFails(t *testing.T) {
	name := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(name, nil, fileMode); err != nil {
		t.Fatal(err)
	}
	f, err := Real{}.OpenRead(name)
	if err != nil {
		t.Fatal(err)
	}
	w := Uncached(f)
	if w == nil {
		t.Skip("the temporary directory does not support O_DIRECT", f.Close())
	}
	defer w.Close()
	if _, err := w.Write(make([]byte, directBytes)); err == nil && w.Sync() == nil {
		t.Error("a file that cannot be written took bytes")
	}
}
