package row_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"helenus/internal/cql/schema"
	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

func text(t testing.TB, table *schema.Table, p Partition) string {
	t.Helper()
	b, err := rowtest.Print(nil, table, p)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// TestMergeMatchesModel compares Merge with the model for random distributions of writes over sources and random merge
// orders.
func TestMergeMatchesModel(t *testing.T) {
	table := rowtest.ModelTable(t)
	for seed := range uint64(4000) {
		r := rand.New(rand.NewPCG(seed, 1))
		writes := make([]rowtest.Write, 1+r.IntN(30))
		for i := range writes {
			writes[i] = rowtest.RandomWrite(r, table)
		}
		want := text(t, table, model(table, writes).Partition(false))

		sources := make([][]rowtest.Write, 1+r.IntN(5))
		for _, i := range r.Perm(len(writes)) {
			s := r.IntN(len(sources))
			sources[s] = append(sources[s], writes[i])
		}
		for _, reversed := range []bool{false, true} {
			var ps []Partition
			for _, s := range sources {
				k := rowtest.Buffer(t, rowtest.Decode(t, table, rowtest.Encode(t, table, s)), false)
				ps = append(ps, k.Partition(reversed))
			}
			flat := rowtest.Buffer(t, Merge(reversed, ps...), reversed)
			if got := text(t, table, flat.Partition(false)); got != want {
				t.Fatalf("seed %d, reversed %v, %d sources:\n%s\nwant\n%s", seed, reversed, len(sources), got, want)
			}
			again := rowtest.Buffer(t, Normalize(reversed, flat.Partition(reversed)), reversed)
			if got := text(t, table, again.Partition(false)); got != want {
				t.Fatalf("seed %d, reversed %v, normalized:\n%s\nwant\n%s", seed, reversed, got, want)
			}
		}
		checkTree(t, r, table, sources, want)
	}
}

// checkTree merges pairwise in random order.
func checkTree(t *testing.T, r *rand.Rand, table *schema.Table, sources [][]rowtest.Write, want string) {
	t.Helper()
	var ks []*Buffered
	for _, s := range sources {
		ks = append(ks, rowtest.Buffer(t, rowtest.Decode(t, table, rowtest.Encode(t, table, s)), false))
	}
	for len(ks) > 1 {
		i := r.IntN(len(ks) - 1)
		reversed := r.IntN(2) == 0
		ks[i] = rowtest.Buffer(t, Merge(reversed, ks[i].Partition(reversed), ks[i+1].Partition(reversed)), reversed)
		ks = append(ks[:i+1], ks[i+2:]...)
	}
	if got := text(t, table, ks[0].Partition(false)); got != want {
		t.Fatalf("as a tree:\n%s\nwant\n%s", got, want)
	}
}

// TestNormalize checks that a partition deletion removes the data that it covers.
func TestNormalize(t *testing.T) {
	table := rowtest.ModelTable(t)
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 2))
		writes := make([]rowtest.Write, 1+r.IntN(20))
		for i := range writes {
			writes[i] = rowtest.RandomWrite(r, table)
		}
		k := model(table, writes)
		d := Deletion{Timestamp: r.Int64N(6), LocalTime: 103}
		want := text(t, table, model(table, slices.Concat(writes, []rowtest.Write{{Deletion: &d}})).Partition(false))
		k.Deleted = later(k.Deleted, d)
		if got := text(t, table, Normalize(false, k.Partition(false))); got != want {
			t.Fatalf("seed %d:\n%s\nwant\n%s", seed, got, want)
		}
	}
}

// TestNormalizeRow checks that a row's own deletions remove the data that they cover, and that empty rows are dropped.
func TestNormalizeRow(t *testing.T) {
	table := rowtest.ModelTable(t)
	k := rowtest.Buffer(t, rowtest.Decode(t, table,
		encodeText(t, table, "partition 1\nrow a,2 live=5 v=1@5\nrow a,1 v=1@5 w=x@6 m[1]=x@5 m[2]=y@7")), false)
	k.Rows[0].Row.Deletion = Deletion{5, 100}
	k.Rows[1].Row.Deletion = Deletion{5, 100}
	k.Rows[1].Row.Complex = []ComplexDeletion{{2, Deletion{6, 100}}}
	want := "partition 1\nrow a,2 del=5/100\nrow a,1 del=5/100 w=x@6 m[]=~@6/100 m[2]=y@7\n"
	if got := text(t, table, Normalize(false, k.Partition(false))); got != want {
		t.Fatalf("got\n%s", got)
	}
}

// TestManyVersionsMatchModel writes one row so often that the versions are merged in groups, and in groups of groups.
func TestManyVersionsMatchModel(t *testing.T) {
	table := rowtest.ModelTable(t)
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 2))
		writes := make([]rowtest.Write, 1+r.IntN(600))
		for i := range writes {
			w := rowtest.RandomWrite(r, table)
			if w.Clustering != nil {
				w.Clustering = [][]byte{{'a'}, rowtest.Int32Bytes(0)}
			}
			if w.Cell != nil {
				w.Cell.Timestamp += r.Int64N(3) // or the deletions would leave nothing
				if w.Cell.Path != nil {
					w.Cell.Path = rowtest.Int32Bytes(r.IntN(100))
				}
			}
			writes[i] = w
		}

		want := text(t, table, model(table, writes).Partition(false))
		if got := text(t, table, rowtest.Decode(t, table, rowtest.Encode(t, table, writes))); got != want {
			t.Fatalf("seed %d:\n%s\nwant\n%s", seed, got, want)
		}
	}
}
