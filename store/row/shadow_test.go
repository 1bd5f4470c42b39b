package row_test

import (
	"math/rand/v2"
	"testing"

	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

// TestShadowKeepsTheMerge filters each of two versions by the other in turn, as garbagecollect does. Their merge must
// not change, and each granularity must remove more than the one before.
func TestShadowKeepsTheMerge(t *testing.T) {
	table := rowtest.ModelTable(t)
	var sizes [3]int // of the text: unfiltered, by row, by cell
	for seed := range uint64(1000) {
		r := rand.New(rand.NewPCG(seed, 3))
		writes := make([]rowtest.Write, 2+r.IntN(30))
		for i := range writes {
			writes[i] = rowtest.RandomWrite(r, table)
		}
		want, half := text(t, table, model(table, writes).Partition(false)), len(writes)/2
		for mode := range sizes {
			both := [2]*Buffered{model(table, writes[:half]), model(table, writes[half:])}
			for i := range both {
				if mode > 0 {
					p, err := (&Shadow{Cells: mode == 2}).Reset(both[i].Partition(false), both[1-i].Partition(false))
					if err != nil {
						t.Fatal(err)
					}
					both[i] = rowtest.Buffer(t, p, false)
				}
				sizes[mode] += len(text(t, table, both[i].Partition(false)))
			}
			if got := text(t, table, Merge(false, both[0].Partition(false), both[1].Partition(false))); got != want {
				t.Fatalf("seed %d, mode %d:\n%s\nwant\n%s", seed, mode, got, want)
			}
		}
	}
	if sizes[1] >= sizes[0] || sizes[2] >= sizes[1] {
		t.Errorf("sizes %v do not decrease", sizes)
	}
}

// TestShadowBothAtOnce filters two versions by each other's originals, as two concurrent compactions do. The versions
// share some writes, as after a repair or a replayed hint.
func TestShadowBothAtOnce(t *testing.T) {
	table := rowtest.ModelTable(t)
	for seed := range uint64(2000) {
		r := rand.New(rand.NewPCG(seed, 4))
		writes := make([]rowtest.Write, 3+r.IntN(30))
		for i := range writes {
			writes[i] = rowtest.RandomWrite(r, table)
		}
		third := len(writes) / 3
		both := [2]*Buffered{model(table, writes[:2*third]), model(table, writes[third:])}

		var filtered []Partition
		for i := range both {
			p, err := (&Shadow{Cells: true}).Reset(both[i].Partition(false), both[1-i].Partition(false))
			if err != nil {
				t.Fatal(err)
			}
			filtered = append(filtered, rowtest.Buffer(t, p, false).Partition(false))
		}

		want := text(t, table, model(table, writes).Partition(false))
		if got := text(t, table, Merge(false, filtered...)); got != want {
			t.Fatalf("seed %d:\n%s\nwant\n%s", seed, got, want)
		}
	}
}
