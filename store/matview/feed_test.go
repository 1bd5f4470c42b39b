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
		t.Errorf("slices = %q, want one that ends at c", got)
	}
}
