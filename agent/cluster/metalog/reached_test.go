package metalog

import (
	"errors"
	"testing"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// TestBothCopiesTruncated checks that a single node does not fall back to an older schema unless the operator allows
// it.
func TestBothCopiesTruncated(t *testing.T) {
	mem, cfg := vfstest.NewMem(), testConfig(1)
	l := mustOpen(t, mem, cfg)
	defer l.Close()
	for i := range 4 {
		mustCommit(t, l, createKeyspace(i))
	}
	names, _ := l.logNames()
	name := l.path(names[0])
	whole, err := vfs.ReadFile(mem, name, logSizeMax)
	if err != nil || len(whole) == logHeaderSize {
		t.Fatalf("a log of %d bytes: %v", len(whole), err)
	}
	for size := logHeaderSize - 1; size < len(whole); size++ {
		m := mem.Kill()
		both := mirror{m, cfg.Dir}
		if size < logHeaderSize {
			err = both.Remove(name)
		} else {
			err = vfs.WriteFile(both, name, whole[:size])
		}
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Open(m, cfg); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("cut to %d bytes: %v", size, err)
		}
		if err := m.Remove(l.reachedPath()); err != nil {
			t.Fatal(err)
		}
		mustOpen(t, m, cfg).Close()
	}
}
