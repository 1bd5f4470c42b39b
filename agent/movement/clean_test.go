package movement

import (
	"net/netip"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

func TestCheckKept(t *testing.T) {
	s := meta.New(nil)
	apply := func(c meta.Change) {
		t.Helper()
		var err error
		if s, err = meta.Apply(s, c); err != nil {
			t.Fatal(err)
		}
	}
	apply(meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "test", Partitioner: token.Murmur3Partitioner{}.Name()})
	for i := range byte(3) {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, i + 1}), 7000)
		apply(meta.Register{Node: meta.Node{HostID: helenus.HostID{i + 1}, Broadcast: at, Listen: at, Native: at,
			Datacenter: "dc1", Rack: "r1", Tokens: []token.Token{token.FromInt64(100 * int64(i))},
			Level: meta.CurrentLevel}})
	}
	replication := func(factor string) []ddl.Property {
		return []ddl.Property{{Name: "replication", IsMap: true,
			Map: map[string]string{"class": "SimpleStrategy", "replication_factor": factor}}}
	}
	apply(ddl.CreateKeyspace{Name: "ks", Properties: replication("1")})
	apply(ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{1}, PartitionKey: []string{"k"}, KeyClauses: 1,
		Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
	self := helenus.HostID{2}
	current := Owned(s.Placement("ks"), self)
	if err := checkKept(s.Placement("ks"), self, current); err != nil {
		t.Errorf("keeping the node's ranges: %v", err)
	}
	for name, kept := range map[string][]token.Range{
		"nothing":                 nil,
		"all but the first token": {{Left: token.FromInt64(1), Right: token.FromInt64(100)}},
		"all but the last token":  {{Left: token.FromInt64(0), Right: token.FromInt64(99)}},
	} {
		if checkKept(s.Placement("ks"), self, kept) == nil {
			t.Errorf("keeping %s is allowed", name)
		}
	}
	apply(ddl.AlterKeyspace{Name: "ks", Properties: replication("2")})
	apply(meta.BeginReplication{})
	if err := checkKept(s.Placement("ks"), self, Owned(s.Placement("ks"), self)); err != nil {
		t.Errorf("keeping the current and the pending ranges: %v", err)
	}
	if checkKept(s.Placement("ks"), self, current) == nil {
		t.Error("removing a pending range is allowed")
	}
}
