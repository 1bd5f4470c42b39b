package replica

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/store/row"
)

// TestWriteWithSurplusFields: a replica that has missed an ALTER TYPE rejects a repair's write that uses the new field,
// although the repair's epoch is old.
func TestWriteWithSurplusFields(t *testing.T) {
	apply := func(s *meta.State, c meta.Change) *meta.State {
		s, err := meta.Apply(s, c)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	blob := types.Native(types.Blob)
	frozen := &types.Type{Kind: types.UDT, Name: "u", Frozen: true}
	old := apply(twoNodes(t),
		ddl.CreateType{Keyspace: "ks", Name: "u", Fields: []ddl.ColumnDef{{Name: "a", Type: blob}}})
	old = apply(old, ddl.CreateTable{Keyspace: "ks", Name: "x", ID: schema.TableID{2}, KeyClauses: 1,
		PartitionKey: []string{"k"}, Clustering: []string{"c"}, Columns: []ddl.ColumnDef{
			{Name: "k", Type: blob},
			{Name: "c", Type: frozen},
			{Name: "fixed", Type: frozen, Static: true},
			{Name: "nested", Type: types.TupleOf(types.ListOf(frozen, true))},
			{Name: "m", Type: types.MapOf(frozen, frozen, false)},
			{Name: "fields", Type: &types.Type{Kind: types.UDT, Name: "u"}},
			{Name: "dropped", Type: frozen},
		}})
	altered := apply(old, ddl.AddField{Keyspace: "ks", Type: "u", Field: ddl.ColumnDef{Name: "b", Type: blob}})
	table := altered.Schema.Find("ks", "x")
	old = apply(old, ddl.DropColumns{Keyspace: "ks", Table: "x", Names: []string{"dropped"}, Micros: 1})
	r := New(Options{Self: helenus.HostID{1}, States: fixed{old}})
	defer r.Close()

	short := types.EncodeFields([][]byte{{1}})
	padded := types.EncodeFields([][]byte{{1}, nil})
	long := types.EncodeFields([][]byte{{1}, {2}})
	nested := types.EncodeFields([][]byte{types.EncodeCollection(types.ListOf(frozen, true), [][]byte{short, long})})
	for i, test := range []struct {
		clustering  []byte
		column      string
		path, value []byte
		rejected    bool
	}{
		{padded, "m", padded, padded, false},
		{short, "fields", []byte{0, 0}, []byte{1}, false},
		{short, "dropped", nil, long, false},
		{long, "m", short, short, true},
		{short, "m", long, short, true},
		{short, "m", short, long, true},
		{short, "nested", nil, nested, true},
		{short, "fields", []byte{0, 1}, []byte{1}, true},
		{nil, "fixed", nil, long, true},
	} {
		var b row.Builder
		b.Reset()
		b.Begin(table, []byte("a"))
		if test.clustering == nil {
			b.BeginStatic()
		} else {
			b.BeginRow(test.clustering)
		}
		b.Cell(table.Column(test.column),
			row.Cell{Timestamp: 5, LocalTime: row.NoDeletionTime, Path: test.path, Value: test.value})
		b.EndRow()
		w := &LocalWrite{Epoch: old.Epoch, Mutation: b.Finish(nil), Repair: meta.RepairID{1}}
		if r.admitWrite(w) {
			r.barrier.leave(w.counter)
		}
		if strings.Contains(fmt.Sprint(w.Err), "more fields than its type") != test.rejected {
			t.Errorf("case %d, column %s: got %v", i, test.column, w.Err)
		}
		// With either of these, the write would not become a hint, or its hint would be discarded.
		if _, coded := errors.AsType[*helenus.Error](w.Err); coded || ReasonOf(w.Err) == ReasonSchema {
			t.Errorf("case %d: the error is permanent: %v", i, w.Err)
		}
	}
}
