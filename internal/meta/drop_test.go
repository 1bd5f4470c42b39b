package meta

import (
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
)

func TestDropsAreBounded(t *testing.T) {
	s := New(nil)
	for i := range dropsMax + 1 {
		table := &schema.Table{ID: schema.TableID{byte(i)}}
		old := &schema.Schema{
			Keyspaces: map[string]*schema.Keyspace{"ks": {Tables: map[string]*schema.Table{"t": table}}},
		}
		s.noteDrop(old, ddl.DropTable{Keyspace: "ks", Name: "t", Millis: int64(1000 + i)})
	}
	for id, want := range map[byte]int64{0: 0, 1: 1001, dropsMax: 1000 + dropsMax} {
		if got := s.RemovedAt(schema.TableID{id}); got != want {
			t.Errorf("table %d was removed at %d, want %d", id, got, want)
		}
	}
}
