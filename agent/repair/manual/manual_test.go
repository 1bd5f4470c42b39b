package manual

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/agent/repair"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

// twoDatacenters has nodes 1 to 6 with the tokens 100 to 600; the odd ones are in dc1. Table
// ks.t has these replicas.
func twoDatacenters(t *testing.T, replication map[string]string) *meta.State {
	t.Helper()
	changes := []meta.Change{meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "test",
		Partitioner: token.Murmur3Partitioner{}.Name()}}
	for i := byte(1); i <= 6; i++ {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, i}), 7000)
		changes = append(changes,
			meta.Register{Node: meta.Node{HostID: helenus.HostID{i}, Broadcast: at, Listen: at, Native: at,
				Datacenter: []helenus.Datacenter{"dc2", "dc1"}[i%2], Rack: "r1",
				Tokens: []token.Token{token.FromInt64(int64(i) * 100)}, Level: meta.CurrentLevel}})
	}
	changes = append(changes,
		ddl.CreateKeyspace{Name: "ks",
			Properties: []ddl.Property{{Name: "replication", IsMap: true, Map: replication}}},
		ddl.CreateTable{ID: schema.TableID{7}, Keyspace: "ks", Name: "t", PartitionKey: []string{"k"}, KeyClauses: 1,
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
	state := meta.New(nil)
	for _, change := range changes {
		var err error
		if state, err = meta.Apply(state, change); err != nil {
			t.Fatal(err)
		}
	}
	return state
}

func planAt(state *meta.State, node byte, r report.RepairRequest) ([]repair.Session, error) {
	me := state.Node(helenus.HostID{node})
	if err := checkRepair(state, me, r); err != nil {
		return nil, err
	}
	return planSessions(state, me, func(helenus.HostID) bool { return true },
		[]*schema.Table{state.Schema.Find("ks", "t")}, r)
}

// TestPrimaryRangesCoverAll: -pr on every node repairs each token once, and so does -pr -local
// on every node of a datacenter.
func TestPrimaryRangesCoverAll(t *testing.T) {
	state := twoDatacenters(t, map[string]string{"class": "NetworkTopologyStrategy", "dc1": "2", "dc2": "2"})
	for _, tt := range []struct {
		nodes []byte
		r     report.RepairRequest
	}{
		{[]byte{1, 2, 3, 4, 5, 6}, report.RepairRequest{Primary: true}},
		{[]byte{1, 2, 3, 4, 5, 6},
			report.RepairRequest{Keyspace: "ks", Primary: true, StartToken: "0", EndToken: "700"}},
		{[]byte{1, 3, 5}, report.RepairRequest{Primary: true, Local: true}},
		{[]byte{2, 4, 6}, report.RepairRequest{Primary: true, Local: true}},
	} {
		var ranges []token.Range
		for _, node := range tt.nodes {
			sessions, err := planAt(state, node, tt.r)
			if err != nil {
				t.Fatal(err)
			}
			for _, s := range sessions {
				ranges = append(ranges, s.Ranges...)
			}
		}
		for at := int64(50); at < 700; at += 100 {
			with := slices.DeleteFunc(slices.Clone(ranges),
				func(r token.Range) bool { return !r.Contains(token.FromInt64(at)) })
			if len(with) != 1 {
				t.Errorf("%+v on nodes %v repairs token %d %d times", tt.r, tt.nodes, at, len(with))
			}
		}
	}
}

// TestRepairRejectsRangesItCannotCover: a repair does not report success for what it cannot repair.
func TestRepairRejectsRangesItCannotCover(t *testing.T) {
	state := twoDatacenters(t, map[string]string{"class": "SimpleStrategy", "replication_factor": "2"})
	for _, tt := range []struct {
		r    report.RepairRequest
		want string // empty: no error
	}{
		{report.RepairRequest{Keyspace: "ks", StartToken: "100", EndToken: "300"}, ""},
		{report.RepairRequest{Keyspace: "ks", StartToken: "100", EndToken: "350"},
			"not a replica of (300,350] in keyspace ks, which is part of the range: repair that on 10.0.0.4"},
		{report.RepairRequest{Keyspace: "ks", StartToken: "410", EndToken: "420"}, "not a replica of (410,420]"},
		{report.RepairRequest{StartToken: "100", EndToken: "350"}, ""},
		{report.RepairRequest{Hosts: []string{"10.0.0.3", "10.0.0.4"}}, ""},
		{report.RepairRequest{Hosts: []string{"10.0.0.3", "10.0.0.6"}}, "do not share range"},
		{report.RepairRequest{PaxosOnly: true, Preview: true}, "cannot be combined"},
	} {
		_, err := planAt(state, 3, tt.r)
		if (err == nil) != (tt.want == "") || (err != nil && !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%+v: %v, want %q", tt.r, err, tt.want)
		}
	}
}
