package meta

import (
	"errors"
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

func TestNameReuse(t *testing.T) {
	create := func(name string, id byte) Change {
		return Creation{By: "role", Change: ddl.CopyTable{Keyspace: "ks", Name: name, ID: schema.TableID{id},
			FromKeyspace: "ks", From: "t"}}
	}
	s := goldenState(t)
	s.Drops = nil
	cycle := func(name string, id byte) {
		s = must(t, s, create(name, id).(Creation).Change)
		s = must(t, s, ddl.DropTable{Keyspace: "ks", Name: name, Millis: 1})
	}
	lagging := *s
	cycle("old", 100)
	freed := s.Epoch
	if got := s.NameReuse(create("old", 101)); got == nil || got.Epoch != freed {
		t.Fatalf("a name that was freed in epoch %d: %+v", freed, got)
	}
	if s.NameReuse(create("new", 101)) != nil {
		t.Error("a new name counts as reused")
	}
	plain := create("old", 101).(Creation).Change
	if _, err := Apply(s, lagging.NameChecked(plain)); !errors.Is(err, errNameUnchecked) {
		t.Errorf("a proposer that has missed the DROP: %v", err)
	}
	if must(t, s, s.NameChecked(plain)).NameReuse(create("old", 102)) != nil {
		t.Error("a name that is taken counts as reused")
	}
	for i := range dropsMax {
		cycle("other", byte(110+i))
	}
	if got := s.NameReuse(create("old", 101)); got == nil || got.Epoch < freed {
		t.Errorf("a name whose drop is no longer listed: %+v", got)
	}
}

// One change may replace the tables of more keyspaces than State.Drops otherwise has records.
func TestRetirementsOfManyKeyspaces(t *testing.T) {
	var old []*schema.Keyspace
	for i := range dropsMax + 1 {
		old = append(old, &schema.Keyspace{Tables: map[string]*schema.Table{"t": {ID: schema.TableID{1, byte(i)}}}})
	}
	s := New(nil)
	s.addDrops(7, old...)
	if len(s.Drops) != len(old) || s.RemovedAt(schema.TableID{1, 0}) != 7 {
		t.Errorf("%d records, want %d with the time of the first table", len(s.Drops), len(old))
	}
}
