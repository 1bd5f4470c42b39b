package metalog

import (
	"encoding/binary"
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
		if _, err := Open(m, cfg); !errors.Is(err, errCorrupt) {
			t.Fatalf("cut to %d bytes: %v", size, err)
		}
		if err := m.Remove(l.reachedPath()); err != nil {
			t.Fatal(err)
		}
		mustOpen(t, m, cfg).Close()
	}
}

// After a rollback to 0.4.1 and another upgrade, the file of that release has the later epoch.
func TestReachedAfterRollback(t *testing.T) {
	mem := vfstest.NewMem()
	l := mustOpen(t, mem, testConfig(1))
	defer l.Close()
	want := l.State().Epoch + 1
	former := l.path(formerReachedName)
	if err := reachedEnvelope.Write(mem, former, binary.BigEndian.AppendUint64(nil, uint64(want))); err != nil {
		t.Fatal(err)
	}
	if got, file := l.reached(); got != want || file != former {
		t.Errorf("got epoch %d from %s, want %d from %s", got, file, want, former)
	}
}
