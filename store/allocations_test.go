//go:build !race

package store_test

import (
	"context"
	"testing"
	"time"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
)

// TestAllocations holds the store's hot paths to memory that is kept. Pools lose some of it
// under the race detector.
func TestAllocations(t *testing.T) {
	periodic := commitlog.Options{Mode: commitlog.Periodic, Period: time.Hour}
	w := newWarmed(t, vfstest.NewMem(), "", periodic)
	check := func(name string, limit float64, do func(i int)) {
		t.Helper()
		i := 0
		got := testing.AllocsPerRun(rowCount, func() { do(i); i++ })
		t.Logf("%s: %.2f allocations", name, got)
		if got > limit {
			t.Errorf("%s: %.2f allocations an operation, want at most %.1f", name, got, limit)
		}
	}
	check("Apply, periodic", 0.5, w.apply)
	check("Read, memtable", 2.5, w.read)
	if err := w.store.Flush(context.Background(), w.def.ID); err != nil {
		t.Fatal(err)
	}
	for i := range rowCount { // bring the blocks into the cache
		w.readBlocking(i)
	}
	check("Read, cached file", 1.5, w.read)
	// The file system in memory allocates for what is not synced; this one does not.
	g := newWarmed(t, vfs.NewReal(), t.TempDir(), commitlog.Options{})
	check("Apply, group", 0.5, g.apply)
}
