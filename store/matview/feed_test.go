package matview

import (
	"bytes"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
	"helenus/store/row"
)

// An update that deletes a range and writes a row within it reads that range, and not the rest of the partition.
func TestReadOfRowInDeletedRange(t *testing.T) {
	base := (&schema.Table{
		PartitionKey: []*schema.Column{{ID: 0, Name: "k", Kind: schema.PartitionKey, Type: types.Native(types.Text)}},
		Clustering:   []*schema.Column{{ID: 1, Name: "c", Kind: schema.Clustering, Type: types.Native(types.Text)}},
	}).Finish()
	var b row.Builder
	b.Reset()
	b.Begin(base, []byte("key"))
	b.DeleteRange([][]byte{{'a'}}, true, [][]byte{{'c'}}, true, row.Deletion{Timestamp: 1, LocalTime: 1})
	b.BeginRow([]byte{'b'})
	b.Liveness(row.Liveness{Timestamp: 2, LocalTime: row.NoDeletionTime})
	b.EndRow()
	updates, err := row.Updates(b.Finish(nil))
	if err != nil {
		t.Fatal(err)
	}
	var f Feed
	if err := f.Reset(updates[0], base, nil, token.Murmur3Partitioner{}, 0); err != nil {
		t.Fatal(err)
	}
	if got := f.Command().Filter.Slices; len(got) != 1 || !bytes.HasSuffix(got[0].EndValues, []byte{'c'}) {
		t.Errorf("slices = %v, want one that ends at c", got)
	}
}

// A replica that learns of a delete late may still have an update with the deleted data on its way to the view. The view
// must not take the tombstone for one that a repair has released already.
func TestTombstonesDateFromDerivation(t *testing.T) {
	const then, now = 1, 1_000_000
	text := types.Native(types.Text)
	define := func(id byte, view *schema.View) *schema.Table {
		return (&schema.Table{ID: schema.TableID{id}, View: view,
			PartitionKey: []*schema.Column{{ID: 0, Name: "k", Kind: schema.PartitionKey, Type: text}},
			Regulars: []*schema.Column{
				{ID: 1, Name: "v", Kind: schema.Regular, Type: text},
				{ID: 2, Name: "s", Kind: schema.Regular, Type: types.SetOf(text, false)},
			},
		}).Finish()
	}
	base, view := define(1, nil), define(2, &schema.View{Base: schema.TableID{1}})
	var b row.Builder
	b.Reset()
	b.Begin(base, []byte("key"))
	b.BeginRow()
	b.DeleteRow(row.Deletion{Timestamp: 1, LocalTime: then})
	b.DeleteComplex(base.Column("s"), row.Deletion{Timestamp: 2, LocalTime: then})
	b.Cell(base.Column("v"), row.Cell{Flags: row.Tombstone, Timestamp: 2, LocalTime: then})
	b.EndRow()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	updates, err := row.Updates(b.Finish(nil))
	check(err)
	var f Feed
	check(f.Reset(updates[0], base, []*schema.Table{view}, token.Murmur3Partitioner{}, now))
	mutation, err := f.Append(nil, nil)
	check(err)
	updates, err = row.Updates(mutation)
	check(err)
	var derived row.Update
	check(derived.Reset(updates[0], view, token.Murmur3Partitioner{}))
	u, err := derived.Next()
	check(err)
	got := [3]int64{u.Row.Deletion.LocalTime, u.Row.Complex[0].Deletion.LocalTime, u.Row.Cells[0].LocalTime}
	if got != [3]int64{now, now, now} {
		t.Errorf("the row, the set and the cell were deleted at %v, want %d", got, now)
	}
}
