package row_test

import (
	"math/rand/v2"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

// TestPurgePreservesReads checks that purging some sources, limited by the minimum timestamp of the others, does not
// change any read.
func TestPurgePreservesReads(t *testing.T) {
	table := rowtest.ModelTable(t)
	dropped := 0
	for seed := range uint64(4000) {
		r := rand.New(rand.NewPCG(seed, 5))
		var compacted, others []rowtest.Write
		least := int64(1 << 40)
		for range 1 + r.IntN(30) {
			w := rowtest.RandomWrite(r, table)
			ts := stamp(&w, r.Int64N(3))
			if r.IntN(3) == 0 {
				others = append(others, w)
				least = min(least, ts)
			} else {
				compacted = append(compacted, w)
			}
		}
		now := 99 + r.Int64N(5)
		c := &Command{Table: table, Now: now, Filter: Filter{Slices: AllRows()}}
		x := Purger{Table: table, Now: now, GCBefore: token.Times{Plus: now - r.Int64N(3)},
			MaxPurgeable: func(Key) int64 { return least }}
		a, b := model(table, compacted), model(table, others)
		want := seen(t, table, c, Merge(false, a.Partition(false), b.Partition(false)))
		purged := rowtest.Buffer(t, x.Reset(a.Partition(false)), false)
		if got := seen(t, table, c, Merge(false, purged.Partition(false), b.Partition(false))); got != want {
			t.Fatalf("seed %d: seen\n%s\nnot\n%s\nof\n%s\nthat became\n%s", seed, got, want,
				text(t, table, a.Partition(false)), text(t, table, purged.Partition(false)))
		}
		if len(purged.Rows) < len(a.Rows) {
			dropped++
		}
	}
	if dropped < 100 {
		t.Errorf("only %d purges dropped a row or marker", dropped)
	}
}

// stamp gives a write a timestamp.
func stamp(w *rowtest.Write, ts int64) int64 {
	switch {
	case w.Cell != nil:
		w.Cell.Timestamp = ts
	case w.Liveness != nil:
		w.Liveness.Timestamp = ts
	default:
		w.Deletion.Timestamp = ts
	}
	return ts
}

func seen(t *testing.T, table *schema.Table, c *Command, p Partition) string {
	t.Helper()
	k := rowtest.Buffer(t, p, false)
	out, err := rowtest.PrintAll(nil, table, Visible(BufferedPartitions(false, k), c, true, nil))
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}
