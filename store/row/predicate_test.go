package row_test

import (
	"errors"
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
