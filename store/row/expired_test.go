package row_test

import (
	"testing"

	. "helenus/store/row"
)

// TestDroppedValueStaysDead: a reader whose clock is behind that of a compaction does not see an
// expired cell as live and empty.
func TestDroppedValueStaysDead(t *testing.T) {
	table := modelTable(t)
	cell := &Cell{Flags: Expiring, Timestamp: 5, TTL: 10, LocalTime: 110, Value: []byte("value")}
	k := model(table, []write{{clustering: [][]byte{{'a'}, int32Bytes(1)}, column: table.Column("w"), cell: cell}})
	purged, err := Buffer((&Purger{Table: table, Now: 110}).Reset(k.Partition(false)))
	if err != nil {
		t.Fatal(err)
	}
	if c := purged.Rows[0].Row.Cells[0]; len(c.Value) > 0 || c.IsLive(109) {
		t.Errorf("got %+v, want a dead cell without a value", c)
	}
}
