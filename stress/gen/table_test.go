package gen

import (
	"runtime"
	"testing"

	"helenus/internal/cql/types"
)

func TestLargePartitionTakesLittleMoreThanItsValues(t *testing.T) {
	const rows, size = 30_000, 1000
	column := func(name string) []*Column {
		c, err := NewColumn(name, types.Native(types.Blob), Shape{Size: Fixed(size), Cluster: Fixed(rows)})
		if err != nil {
			t.Fatal(err)
		}
		return []*Column{c}
	}
	table, err := NewTable(column("k"), column("c"), nil, Arbitrary)
	if err != nil {
		t.Fatal(err)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	generated := table.Partition(1)
	runtime.ReadMemStats(&after)
	// The search for duplicates has a second copy of each value.
	if times := float64(after.TotalAlloc-before.TotalAlloc) / (rows * size); generated != rows || times > 3 {
		t.Errorf("%d rows allocated %.1f times their size", generated, times)
	}
}
