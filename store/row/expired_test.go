package row_test

import (
	"testing"

	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

// TestDroppedValueStaysDead: a reader whose clock is behind that of a compaction does not see an
// expired cell as live and empty.
func TestDroppedValueStaysDead(t *testing.T) {
	table := rowtest.ModelTable(t)
	cell := &Cell{Flags: Expiring, Timestamp: 5, TTL: 10, LocalTime: 110, Value: []byte("value")}
	at := [][]byte{{'a'}, rowtest.Int32Bytes(1)}
	k := model(table, []rowtest.Write{{Clustering: at, Column: table.Column("w"), Cell: cell}})
	purged, err := Buffer((&Purger{Table: table, Now: 110}).Reset(k.Partition(false)))
	if err != nil {
		t.Fatal(err)
	}
	if c := purged.Rows[0].Row.Cells[0]; len(c.Value) > 0 || c.IsLive(109) {
		t.Errorf("got %+v, want a dead cell without a value", c)
	}
}

// TestCellTies merges versions of a cell with one timestamp in all orders and groupings.
func TestCellTies(t *testing.T) {
	table := rowtest.ModelTable(t)
	version := func(c Cell, purgedAt int64) *Row {
		c.Timestamp = 5
		w := rowtest.Write{Clustering: [][]byte{{'a'}, rowtest.Int32Bytes(1)}, Column: table.Column("w"), Cell: &c}
		source := model(table, []rowtest.Write{w}).Partition(false)
		p, err := Buffer((&Purger{Table: table, Now: purgedAt}).Reset(source))
		if err != nil {
			t.Fatal(err)
		}
		return p.Rows[0].Row
	}
	expiring := func(value string, ttl int32, expiry int64) Cell {
		return Cell{Flags: Expiring, TTL: ttl, LocalTime: expiry, Value: []byte(value)}
	}
	// Each version beats those before it. Some are from a replica that has dropped the expired value.
	ascending := []*Row{
		version(Cell{LocalTime: NoDeletionTime, Value: []byte("z")}, 0),
		version(expiring("z", 100, 1100), 1100),
		version(expiring("y", 100, 1100), 0),
		version(expiring("z", 100, 1100), 0),
		version(expiring("b", 90, 1100), 1100),
		version(expiring("", 90, 1100), 0),
		version(expiring("a", 90, 1100), 0),
		version(expiring("a", 200, 1101), 1101),
		version(Cell{Flags: Tombstone, LocalTime: 1000}, 0),
	}
	merge := func(rows ...*Row) *Row { return new(RowMerger).Merge(rows, Live()) }
	for i, a := range ascending {
		for j, b := range ascending {
			for k, c := range ascending {
				want := &ascending[max(i, j, k)].Cells[0]
				for _, got := range []*Row{merge(a, b, c), merge(a, merge(b, c))} {
					if !got.Cells[0].Equal(want) {
						t.Fatalf("versions %d, %d and %d: got %+v, want %+v", i, j, k, got.Cells[0], *want)
					}
				}
			}
		}
	}
}
