package views

import (
	"net/netip"
	"slices"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

// allBut is a meta.Liveness with one member down.
type allBut helenus.HostID

func (down allBut) Alive(id helenus.HostID) bool { return id != helenus.HostID(down) }

// The ring is scanned again only if other members are down.
func TestAvailabilityIsReused(t *testing.T) {
	changes := []meta.Change{meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "test",
		Partitioner: token.Murmur3Partitioner{}.Name()}}
	for i := range byte(4) {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, i + 1}), 7000)
		changes = append(changes, meta.Register{Node: meta.Node{HostID: helenus.HostID{i + 1}, Broadcast: at,
			Listen: at, Native: at, Datacenter: "dc1", Rack: "r1", Level: meta.CurrentLevel,
			Tokens: []token.Token{token.FromInt64(int64(i))}}})
	}
	changes = append(changes,
		ddl.CreateKeyspace{Name: "ks", Properties: []ddl.Property{{Name: "replication", IsMap: true,
			Map: map[string]string{"class": "SimpleStrategy", "replication_factor": "2"}}}},
		ddl.CreateTable{ID: schema.TableID{1}, Keyspace: "ks", Name: "t", PartitionKey: []string{"k"}, KeyClauses: 1,
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}},
		ddl.CreateView{ID: schema.TableID{2}, Keyspace: "ks", Name: "v", Base: "t", AllColumns: true,
			PartitionKey: []string{"k"},
			Where:        []schema.Condition{{Column: "k", Operator: schema.IsNotNull, Text: schema.IsNotNull}}})
	s := meta.New(nil)
	for _, change := range changes {
		var err error
		if s, err = meta.Apply(s, change); err != nil {
			t.Fatal(err)
		}
	}
	p := s.Placement("ks")
	first := availability{}.next(s, allBut{2})
	want := []token.Range{{Left: token.FromInt64(1), Right: token.FromInt64(3)}}
	if !slices.Equal(first.ranges[p], want) {
		t.Fatalf("got the ranges %v, want %v", first.ranges[p], want)
	}
	if same := first.next(s, allBut{2}); &same.ranges[p][0] != &first.ranges[p][0] {
		t.Error("the ring was scanned again")
	}
	if other := first.next(s, allBut{3}); slices.Equal(other.ranges[p], first.ranges[p]) {
		t.Error("the ranges are the same although another member is down")
	}
}
