package row_test

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"helenus/store/response"
	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

var errCanceled = errors.New("canceled")

// cancelAt cancels a read when it is asked for the given time.
type cancelAt int

func (c *cancelAt) Canceled() error {
	if *c--; *c > 0 {
		return nil
	}
	return errCanceled
}

// TestCostlyPredicatesAreCanceled checks that replicas and coordinators can stop at each partition and each row.
func TestCostlyPredicatesAreCanceled(t *testing.T) {
	table := modelTable(t)
	var b Builder
	b.Reset()
	b.Begin(table, int32Bytes(1))
	b.BeginRow([]byte("a"), int32Bytes(1))
	b.Liveness(Liveness{Timestamp: 1, LocalTime: NoDeletionTime})
	b.EndRow()
	updates, err := Updates(b.Finish(nil))
	if err != nil {
		t.Fatal(err)
	}
	partition := keepOne(t, decode(t, table, updates[0]), false)
	for name, read := range map[string]func(Partitions, *Command) error{
		"replica": func(ps Partitions, c *Command) error { return new(response.Response).Write(ps, c, response.Options{}) },
		"coordinator": func(ps Partitions, c *Command) error {
			_, err := rowtest.PrintAll(nil, table, Visible(ps, c, true, nil))
			return err
		},
	} {
		for _, values := range [][][]byte{slices.Repeat([][]byte{int32Bytes(7)}, 100), {make([]byte, 100<<10)}} {
			c := &Command{Table: table, Filter: Filter{Slices: AllRows()}, Cancel: new(cancelAt(2)),
				Predicates: []Predicate{{Column: table.Regulars[0], Values: values}}}
			if err := read(BufferedPartitions(false, partition), c); !errors.Is(err, errCanceled) {
				t.Errorf("%s, %d values: %v", name, len(values), err)
			}
		}
	}
}

// TestSortedValuesMatchUnsorted compares the binary search of IN and NOT IN with the scan.
func TestSortedValuesMatchUnsorted(t *testing.T) {
	table := modelTable(t)
	column := table.Column("v")
	value := func(n int) []byte {
		if n == 0 {
			return []byte{}
		}
		return int32Bytes(n - 10) // negative numbers do not sort as their bytes do
	}

	var b Builder
	b.Reset()
	b.Begin(table, int32Bytes(1))
	for i := range 20 {
		b.BeginRow([]byte("a"), int32Bytes(i))
		b.Cell(column, Cell{Timestamp: 1, LocalTime: NoDeletionTime, Value: value(i)})
		b.EndRow()
	}
	updates, err := Updates(b.Finish(nil))
	if err != nil {
		t.Fatal(err)
	}
	partition := keepOne(t, decode(t, table, updates[0]), false)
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
