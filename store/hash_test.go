package store_test

import (
	"context"
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"helenus/internal/test/cputime"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/repairhash"
	"helenus/store/row"
)

func (w *warmed) hashes(leaves int) []uint64 {
	w.t.Helper()
	h, err := w.store.Hash(context.Background(),
		&repairhash.Request{Table: w.def, Grids: []repairhash.Grid{{Leaves: leaves}}, Now: 100,
			GCBefore: token.Times{Plus: 50}, Full: true})
	if err != nil {
		w.t.Fatal(err)
	}
	sums := make([]uint64, leaves)
	if _, err := binary.Decode(h.Leaves, binary.BigEndian, sums); err != nil {
		w.t.Fatal(err)
	}
	return sums
}

// delete removes the partition of a row, as of a second.
func (w *warmed) delete(i int, second int64) {
	w.t.Helper()
	var b row.Builder
	b.Reset()
	b.Begin(w.def, w.commands[i].Keys[0].Bytes)
	b.DeletePartition(row.Deletion{Timestamp: 10, LocalTime: second})
	was := w.mutations[i]
	w.mutations[i] = b.Finish(nil)
	w.apply(i)
	w.mutations[i] = was
}

// TestHashes: equal rows have equal hashes in memory, in one file and in several;
// one that differs changes just its leaf; a tombstone that may go is left out.
func TestHashes(t *testing.T) {
	log := commitlog.Options{Mode: commitlog.Periodic, Period: time.Hour}
	ctx := context.Background()
	a, b := newWarmedRows(t, vfstest.NewMem(), "", log, 1000), newWarmedRows(t, vfstest.NewMem(), "", log, 1000)
	if err := a.store.Flush(ctx, a.def.ID); err != nil {
		t.Fatal(err)
	}
	a.apply(7) // once more, in memory
	if !slices.Equal(a.hashes(256), b.hashes(256)) {
		t.Error("the same rows have other hashes in a file")
	}
	for _, w := range []*warmed{a, b} { // that of b is gone, a has it and the row in two files
		w.delete(3, 40)
		if err := w.store.Flush(ctx, w.def.ID); err != nil {
			t.Fatal(err)
		}
	}
	if err := b.store.Compact(ctx, b.def.ID); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(a.hashes(256), b.hashes(256)) {
		t.Error("a tombstone that may go counts")
	}
	before := a.hashes(256)
	a.delete(500, 60)
	after := a.hashes(256)
	var changed []int
	for i := range after {
		if after[i] != before[i] {
			changed = append(changed, i)
		}
	}
	key := a.commands[500].Keys[0]
	if len(changed) != 1 {
		t.Fatalf("leaves %v differ", changed)
	}
	if g := (repairhash.Grid{Leaves: 256}); !g.Of(changed[0], changed[0]+1).Contains(token.Token{Prefix: key.Prefix}) {
		t.Errorf("leaf %d has not the partition that differs", changed[0])
	}
}

// BenchmarkHash makes hashes of partitions of about 200 bytes; cpu-ns is for one.
func BenchmarkHash(b *testing.B) {
	const rows = 100 * rowCount
	w := newWarmedRows(b, vfstest.NewMem(), "", commitlog.Options{Mode: commitlog.Periodic, Period: time.Hour}, rows)
	if err := w.store.Flush(context.Background(), w.def.ID); err != nil {
		b.Fatal(err)
	}
	before := cputime.Process(b)
	for b.Loop() {
		w.hashes(2 * rows)
	}
	b.ReportMetric(float64(cputime.Process(b)-before)/float64(b.N)/rows, "cpu-ns/partition")
}
