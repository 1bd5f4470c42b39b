package meta

import (
	"errors"
	"testing"

	"helenus"
	"helenus/internal/meta/ddl"
)

// joined adds a node in a movement, and lets all nodes clean up.
func joined(t testing.TB, s *State, n Node) *State {
	t.Helper()
	s = must(t, s, Join{Node: n})
	s = copiedAll(t, must(t, s, BeginMovement{Joining: []helenus.HostID{n.HostID}}))
	s = must(t, s, EndMovement{s.ReadersEpoch})
	for _, l := range s.Leftovers {
		s = must(t, s, Cleaned{l.Host, s.Epoch})
	}
	return s
}

func TestOwnersChangeOnlyInMovement(t *testing.T) {
	s := threeNodes(t, "1")
	refused := func(err error) bool {
		e, ok := errors.AsType[*OwnerChangeError](err)
		return ok && e.Keyspace == "ks"
	}
	takesRanges := Register{member(4, 150)}
	if _, err := Apply(s, takesRanges); !refused(err) {
		t.Errorf("a node takes ranges of a table without its rows: %v", err)
	}

	must(t, must(t, s, ddl.DropTable{Keyspace: "ks", Name: "t"}), takesRanges)
	local := must(t, s, ddl.AlterKeyspace{Name: "ks", Properties: []ddl.Property{{Name: "replication", IsMap: true,
		Map: map[string]string{"class": "NetworkTopologyStrategy", "datacenter1": "1"}}}})
	takesRanges.Node.Datacenter = "datacenter2"
	must(t, local, takesRanges)
}
