package paxos

import (
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
	"helenus/store"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

func TestWithDeletedCells(t *testing.T) {
	number := types.Native(types.Int)
	wide := ddl.CreateTable{ID: schema.TableID{8}, Keyspace: "ks", Name: "wide", KeyClauses: 1,
		PartitionKey: []string{"k"}, Clustering: []string{"c", "d"},
		Order: []ddl.Order{{Column: "c", Descending: true}, {Column: "d"}},
		Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Text)}, {Name: "c", Type: number},
			{Name: "d", Type: number}, {Name: "s", Type: number, Static: true}, {Name: "v", Type: number},
			{Name: "m", Type: types.MapOf(number, number, false)}}}
	const rows = "static s=1@5\nrow 1,1 live=5 v=1@5 m[1]=1@5 m[2]=2@5\nrow 2,1 v=2@5\nrow 2,2 v=3@5"
	for _, c := range []struct{ name, table, update, stored, want string }{
		{"a table without clustering has the row", "t", "row live=5 v=1@5", "row live=5 v=1@5", "row live=5 v=1@5"},
		{"a cell was purged", "t", "row live=5 v=1@5", "row live=5", "row live=5 v=~@5/100"},
		{"a cell was overwritten", "t", "row v=1@5", "row v=2@6", "row v=1@5"},
		{"the table has all rows", "wide", rows, rows, rows},
		{"the partition was purged", "wide", "row 1,1 live=5 v=1@5", "", "row 1,1 live=5!2147483647/100 v=~@5/100"},
		{"only a static cell was written", "wide", "static s=1@5", rows, "static s=1@5"},
		{"an element and a row were purged", "wide", rows, "row 1,1 live=5 v=1@5 m[2]=2@5\nrow 2,2 v=3@5",
			"static s=~@5/100\nrow 1,1 live=5 v=1@5 m[1]=~@5/100 m[2]=2@5\nrow 2,1 v=~@5/100\nrow 2,2 v=3@5"},
		{"a range was deleted", "wide", rows, rows + "\nrange >=2 <=2 del=6/50",
			"static s=1@5\nrow 1,1 live=5 v=1@5 m[1]=1@5 m[2]=2@5\nrow 2,1 v=~@5/100\nrow 2,2 v=~@5/100"},
		{"the update deletes", "wide", "row 1,1 del=5/50", "", "row 1,1 del=5/50"},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, _ := newAcceptor(t, wide)
			def, by := a.opts.States.State().Schema.Find("ks", c.table), a.opts.Partitioner
			key := row.Key{Prefix: by.Prefix([]byte("a")), Bytes: []byte("a")}
			encode := func(text string) []byte {
				if text == "" {
					return row.AppendEmptyUpdate(nil, def.ID, key.Bytes)
				}
				var b row.Builder
				b.Reset()
				must(t, rowtest.ParseInto(&b, def, "partition a\n"+text))
				return only(b.Finish(nil))
			}
			mustApply(t, a, row.AppendMutation(nil, encode(c.stored)))
			s := &prepareOp{acceptor: a, command: &row.Command{Table: def, Keys: []row.Key{key}, Now: 100}}
			got, err := s.withDeletedCells(encode(c.update), store.Blocking, 100)
			if want := encode(c.want); err != nil || string(got) != string(want) {
				t.Errorf("got %x, %v; want %x", got, err, want)
			}
		})
	}
}
