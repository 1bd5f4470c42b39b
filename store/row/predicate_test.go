package row_test

import (
	"math/rand/v2"
	"testing"

	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

// TestSortedValuesMatchUnsorted compares the binary search of IN and NOT IN with the scan.
func TestSortedValuesMatchUnsorted(t *testing.T) {
	table := rowtest.ModelTable(t)
	column := table.Column("v")
	value := func(n int) []byte {
		if n == 0 {
			return []byte{}
		}
		return rowtest.Int32Bytes(n - 10) // negative numbers do not sort as their bytes do
	}

	var b Builder
	b.Reset()
	b.Begin(table, rowtest.Int32Bytes(1))
	for i := range 20 {
		b.BeginRow([]byte("a"), rowtest.Int32Bytes(i))
		b.Cell(column, Cell{Timestamp: 1, LocalTime: NoDeletionTime, Value: value(i)})
		b.EndRow()
	}
	updates, err := Updates(b.Finish(nil))
	if err != nil {
		t.Fatal(err)
	}
	partition := rowtest.Buffer(t, rowtest.Decode(t, table, updates[0]), false)
	matching := func(p Predicate) string {
		c := &Command{Table: table, Filter: Filter{Slices: AllRows()}, Predicates: []Predicate{p}}
		printed, err := rowtest.PrintAll(nil, table, Visible(BufferedPartitions(false, partition), c, true, nil))
		if err != nil {
			t.Fatal(err)
		}
		return string(printed)
	}

	r := rand.New(rand.NewPCG(1, 1))
	for i := range 200 {
		p := Predicate{Column: column, Op: []Operator{Equal, NotIn}[i%2]}
		for range r.IntN(12) {
			p.Values = append(p.Values, value(r.IntN(25)))
		}
		want := matching(p)
		p.SortValues()
		if got := matching(p); got != want {
			t.Fatalf("operator %d with %x:\n%s\nwant\n%s", p.Op, p.Values, got, want)
		}
	}
}
