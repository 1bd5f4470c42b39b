package replica

import (
	"bytes"
	"net/netip"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
	"helenus/store/row"
)

// TestFilterLateWrite: of a late write to three tables what a repair has proven is refused,
// and all of it waits while one of them is being repaired.
func TestFilterLateWrite(t *testing.T) {
	at := netip.MustParseAddrPort("127.0.0.1:7000")
	changes := []meta.Change{meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "c",
		Partitioner: token.Murmur3Partitioner{}.Name()},
		meta.Register{Node: meta.Node{HostID: helenus.HostID{1}, Broadcast: at, Listen: at, Native: at,
			Datacenter: "dc", Rack: "r",
			Tokens: []token.Token{token.FromInt64(0)}, Level: meta.CurrentLevel}},
		ddl.CreateKeyspace{Name: "ks",
			Properties: []ddl.Property{{Name: "replication", IsMap: true,
				Map: map[string]string{"class": "SimpleStrategy"}}}}}
	for i, name := range []string{"a", "b", "c"} {
		changes = append(changes,
			ddl.CreateTable{Keyspace: "ks", Name: name, ID: schema.TableID{byte(i + 1)}, KeyClauses: 1,
				PartitionKey: []string{"k"},
				Columns:      []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Blob)}}})
	}
	repair := func(id byte) meta.Change {
		return meta.BeginRepair{Repair: meta.Repair{ID: meta.RepairID{id}, Host: helenus.HostID{1},
			Tables: []schema.TableID{{id}},
			Ranges: []token.Range{token.Whole()}, Before: 1000, AllReplicas: true}}
	}
	s := meta.New(nil)
	apply := func(changes ...meta.Change) {
		t.Helper()
		for _, c := range changes {
			next, err := meta.Apply(s, c)
			if err != nil {
				t.Fatal(err)
			}
			s = next
		}
	}
	apply(changes...)
	mutation := func(names ...string) []byte {
		var b row.Builder
		b.Reset()
		for _, name := range names {
			b.Begin(s.Schema.Find("ks", name), []byte("key"))
			b.BeginRow()
			b.Liveness(row.Liveness{Timestamp: 5, LocalTime: row.NoDeletionTime})
			b.EndRow()
		}
		return b.Finish(nil)
	}
	all := mutation("a", "b", "c")
	want := func(when string, began meta.WriteStart, m []byte, refused int, waits bool) {
		t.Helper()
		got, n, err := FilterLateWrite(s, all, began)
		if !bytes.Equal(got, m) || n != refused || (ReasonOf(err) == ReasonRepair) != waits || (err != nil && !waits) {
			t.Errorf("%s: %q with %d refused, %v", when, got, n, err)
		}
	}
	older := s.WriteStartAt(2_000_000)
	want("no repair yet", older, all, 0, false)
	apply(repair(1))
	younger := s.WriteStartAt(1)
	want("while one runs", older, nil, 0, true)
	want("while one runs, younger", younger, all, 0, false)
	apply(meta.EndRepair{ID: meta.RepairID{1}, Success: true}, repair(2), meta.EndRepair{ID: meta.RepairID{2}})
	want("after one of a", older, mutation("b", "c"), 1, false)
	want("after one of a, younger", younger, all, 0, false)
	apply(repair(2), meta.EndRepair{ID: meta.RepairID{2}, Success: true}, repair(3),
		meta.EndRepair{ID: meta.RepairID{3}, Success: true})
	want("after all", older, nil, 3, false)
}

// fixed is metadata that does not change.
type fixed struct{ state *meta.State }

func (f fixed) State() *meta.State       { return f.state }
func (f fixed) Changed() <-chan struct{} { return nil }

type told chan error

func (d told) WriteDone(w *LocalWrite) { d <- w.Err }

// TestRowsOfAnEndedRepair are refused also when it ended after they were let in.
func TestRowsOfAnEndedRepair(t *testing.T) {
	r := New(Options{States: fixed{meta.New(nil)}})
	defer r.Close()
	done := make(told, 1)
	r.Write(&LocalWrite{Mutation: []byte("old"), Repair: meta.RepairID{1}, Owner: done})
	if err := <-done; ReasonOf(err) != ReasonOutdated {
		t.Errorf("got %v", err)
	}
	if err := r.Confirm(t.Context(), 0); err != nil { // nothing is left in the barrier
		t.Error(err)
	}
}
