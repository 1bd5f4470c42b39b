package sstable

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sort"
	"strings"
	"syscall"
	"testing"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
)

const (
	oldText = "partition 1\nrow 1,a v=1@5\npartition 2\nrow 1,a v=2@5\n"
	delText = "partition 1 del=6/1500000000\n"
	newText = "partition 2\nrow 1,a v=2@5\n"
)

// state returns the rows of each SSTable in a directory after a restart.
func state(w *world) string {
	folders := append([]string{dir}, w.others...)
	if err := Recover(w.fs, folders...); err != nil {
		w.t.Fatal(err)
	}
	var all []string
	for _, folder := range folders {
		sets, incomplete, err := List(w.fs, folder)
		if err != nil {
			w.t.Fatal(err)
		}
		if len(incomplete) > 0 {
			w.t.Fatalf("left over: %v", incomplete)
		}
		for _, d := range sets {
			tab, err := w.openIn(folder, d)
			if err != nil {
				w.t.Fatal(err)
			}
			all = append(all, w.scan(tab, ReadOptions{}))
			if err := tab.Unref(); err != nil {
				w.t.Fatal(err)
			}
		}
		names, _ := w.fs.List(folder)
		for _, n := range names {
			if _, _, ok := ParseFile(n); !ok {
				w.t.Fatalf("left over: %s", n)
			}
		}
	}
	sort.Strings(all)
	return strings.Join(all, "--\n")
}

// replace writes an SSTable that replaces two others.
func replace(w *world, old []Descriptor) error {
	txn, err := Begin(w.fs, dir, OpCompaction, [16]byte{1}, w.others...)
	if err != nil {
		return err
	}
	o := w.options(NB)
	o.Txn = txn
	if _, err := Write(o, row.BufferedPartitions(false, w.parse(newText)...)); err != nil {
		return err
	}
	if err := txn.Commit(old...); err != nil {
		return err
	}
	return txn.Release()
}

// TestTxnIsCrashAtomic simulates a power failure after every file system operation of a replacement. Recovery must
// yield either the old or the new SSTables.
func TestTxnIsCrashAtomic(t *testing.T) {
	for _, others := range [][]string{nil, {"/other"}, {"/empty", "/other"}} {
		t.Run(fmt.Sprint(len(others)), func(t *testing.T) { crashAnywhere(t, others) })
	}
}

// crashAnywhere runs the test with the first old SSTable in the last of the additional directories.
func crashAnywhere(t *testing.T, others []string) {
	before := strings.Join([]string{oldText, delText}, "--\n")
	seen := map[string]int{}
	for stop := 0; ; stop++ {
		w := newWorld(t, wideTable)
		w.others = others
		mem := w.fs.(*vfstest.Mem)
		old := []Descriptor{w.write(NB, w.parse(oldText))}
		for _, other := range others {
			w.move(other)
		}
		old = append(old, w.write(NB, w.parse(delText)))
		if stop == 0 && state(w) != before {
			t.Fatalf("at first:\n%s", state(w))
		}
		n := 0
		stopped := errors.New("stopped")
		w.fs = vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
			if !op.Mutates() {
				return vfstest.Fault{}
			}
			if n++; n > stop {
				return vfstest.Fault{Err: stopped, Written: int(op.Size) / 2}
			}
			return vfstest.Fault{}
		})
		err := replace(w, old)
		if err != nil && !errors.Is(err, stopped) {
			t.Fatal(err)
		}
		images := []*vfstest.Mem{mem.CrashNone(), mem.Kill()}
		for i := range uint64(6) {
			images = append(images, mem.Crash(rand.New(rand.NewPCG(uint64(stop), i))))
		}
		for i, image := range images {
			w.fs = image
			got := state(w)
			if got != before && got != newText {
				t.Fatalf("stopped after %d operations, image %d:\n%s", stop, i, got)
			}
			if err == nil && got != newText {
				t.Fatal("a completed replacement was undone")
			}
			seen[got]++
		}
		if err == nil {
			break
		}
	}
	if seen[before] == 0 || seen[newText] == 0 {
		t.Fatalf("not both outcomes: %v", seen)
	}
}

// TestAbort checks that the new files are removed even if the disk is too full for the ABORT record.
func TestAbort(t *testing.T) {
	w := newWorld(t, wideTable)
	full := false
	w.fs = vfstest.NewFaulty(w.fs, func(op vfstest.Op) vfstest.Fault {
		if full && op.Kind == vfstest.OpWrite {
			return vfstest.Fault{Err: syscall.ENOSPC}
		}
		return vfstest.Fault{}
	})
	txn, err := Begin(w.fs, dir, OpFlush, [16]byte{2})
	if err != nil {
		t.Fatal(err)
	}
	o := w.options(NB)
	o.Txn = txn
	if _, err := Write(o, row.BufferedPartitions(false, w.parse(newText)...)); err != nil {
		t.Fatal(err)
	}
	full = true
	if err := txn.Abort(); err != nil {
		t.Fatal(err)
	}
	if names, _ := w.fs.List(dir); len(names) != 0 {
		t.Fatalf("left over: %v", names)
	}
}

// TestTxnLogLines compares log lines with ones whose checksums Cassandra computed.
func TestTxnLogLines(t *testing.T) {
	r := txnRecord{kind: txnRemove, path: "/var/lib/data/ks/t-1/nb-7-big", updated: 1700000000123, files: 8}
	if got, d, err := parseRecord(strings.TrimSuffix(r.line(), "\n")); err != nil || got != r || d.ID != "7" {
		t.Fatalf("parseRecord = %+v, %v, %v, want %+v and ID 7", got, d, err, r)
	}
	for i := range len(r.line()) - 1 {
		line := []byte(strings.TrimSuffix(r.line(), "\n"))
		line[i] ^= 1
		if got, _, err := parseRecord(string(line)); err == nil && got != r {
			t.Fatalf("a flipped bit at %d went unnoticed: %s", i, line)
		}
	}
}

// TestCorruptTxnLogDeletesNothing corrupts a COMMIT record after removal of the old files has begun. Recovery must not
// remove the new files too.
func TestCorruptTxnLogDeletesNothing(t *testing.T) {
	w := newWorld(t, wideTable)
	old := w.write(NB, w.parse(oldText))
	txn, err := Begin(w.fs, dir, OpCompaction, [16]byte{3})
	if err != nil {
		t.Fatal(err)
	}
	o := w.options(NB)
	o.Txn = txn
	if _, err := Write(o, row.BufferedPartitions(false, w.parse(newText)...)); err != nil {
		t.Fatal(err)
	}
	if err := txn.Commit(old); err != nil {
		t.Fatal(err)
	}
	if err := w.fs.Remove(path(dir, old, Filter)); err != nil {
		t.Fatal(err)
	}
	f, err := w.fs.OpenReadWrite(filepath.Join(dir, txn.name))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("X"), txn.size-3); err != nil {
		t.Fatal(err)
	}
	if err := Recover(w.fs, dir); !errors.Is(err, ErrCorrupt) {
		t.Fatalf("Recover with a corrupt log = %v, want ErrCorrupt", err)
	}
}

// TestCommitWhileRelabeled checks that Relabel's temporary file is not treated as a component, so recovery does not
// require it.
func TestCommitWhileRelabeled(t *testing.T) {
	w := newWorld(t, wideTable)
	old := w.write(NB, w.parse(oldText))
	txn, err := Begin(w.fs, dir, OpCompaction, [16]byte{4})
	if err != nil {
		t.Fatal(err)
	}
	f, err := w.fs.Create(path(dir, old, Statistics) + ".tmp")
	if err == nil {
		err = errors.Join(f.Close(), txn.recordRemovals([]Descriptor{old}))
	}
	if err == nil {
		_, err = txn.files[0].WriteAt([]byte("COMMIT:[,"), txn.size) // the power fails here
	}
	if err != nil {
		t.Fatal(err)
	}
	if got := state(w); got != oldText {
		t.Errorf("after a restart:\n%s", got)
	}
}

// listCounter counts the listings of directories.
type listCounter struct {
	*vfstest.Mem
	lists int
}

func (c *listCounter) List(dir string) ([]string, error) {
	c.lists++
	return c.Mem.List(dir)
}

// A TRUNCATE removes thousands of SSTables in one transaction, which must not list the directory for each.
func TestRemovalListsDirectoryOnce(t *testing.T) {
	fs := &listCounter{Mem: vfstest.NewMem()}
	errs := []error{fs.MkdirAll(dir)}
	var old []Descriptor
	for n := range uint64(20) {
		d := Descriptor{Version: NB, ID: SequenceID(n + 1)}
		old = append(old, d)
		errs = append(errs, vfs.WriteFile(fs, vfs.Join(dir, d.File(Data)), nil))
	}
	txn, err := Begin(fs, dir, OpCompaction, [16]byte{1})
	if err = errors.Join(append(errs, err)...); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(txn.Commit(old[:19]...), txn.Release()); err != nil {
		t.Fatal(err)
	}
	if left, _ := fs.Mem.List(dir); len(left) != 1 || fs.lists > 2 {
		t.Errorf("%d listings have left %v", fs.lists, left)
	}
}
