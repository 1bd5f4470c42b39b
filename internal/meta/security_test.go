package meta

import (
	"net/netip"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/token"
)

// Neither a departing nor a revoked node can register again, and a recovery voids all join tokens.
func TestFormerMembersStayOut(t *testing.T) {
	node := func(n byte) Node {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, n}), 7000)
		return Node{HostID: helenus.HostID{n}, Broadcast: at, Listen: at, Native: at, Datacenter: "dc", Rack: "rack",
			Tokens: []token.Token{token.FromInt64(int64(n))}, Level: CurrentLevel}
	}
	s := New(nil)
	apply := func(changes ...Change) {
		for _, c := range changes {
			var err error
			if s, err = Apply(s, c); err != nil {
				t.Fatal(err)
			}
		}
	}
	refused := func(when string) {
		for _, c := range []Change{Register{Node: node(2)}, Join{Node: node(2)}} {
			if _, err := Apply(s, c); err == nil || !strings.Contains(err.Error(), "cannot join again") {
				t.Errorf("%s, %s: %v", when, c.Kind(), err)
			}
		}
	}
	leaving := []helenus.HostID{{2}}
	security := &Security{Chain: [][]byte{{1}}, Nodes: []NodeKey{{Host: helenus.HostID{1}}, {Host: leaving[0]}},
		Tokens: []JoinToken{{Uses: 1}}}
	apply(Found{ClusterID{1}, "test", "org.apache.cassandra.dht.Murmur3Partitioner", security},
		Register{Node: node(1)}, Register{Node: node(2)}, BeginMovement{Leaving: leaving, Voluntary: leaving})
	for s.Movement.Phase == Copying {
		apply(Copied{s.Movement.CopyEpoch(), s.Movement.Waits[0]})
	}
	apply(EndMovement{s.ReadersEpoch})
	refused("departing")
	apply(Depart{Host: leaving[0]})
	refused("revoked")
	if s.ContentEpoch != s.Epoch || !s.Security.IsRevoked(leaving[0]) || len(security.Nodes) != 2 {
		t.Errorf("the revocation must count as content and leave earlier States alone: %+v", s.Security)
	}
	apply(Recover{helenus.HostID{1}, GroupID{1}})
	if len(s.Security.Tokens) > 0 {
		t.Error("a join token has survived a recovery")
	}
}

func TestDroppingRoleRevokesItsJoinTokens(t *testing.T) {
	s := must(t, threeNodes(t, "1"), CreateRole{Name: "ann"})
	tokens := []JoinToken{{Creator: "ann"}, {Creator: "root"}}
	s = must(t, s, SetSecurity{Security{Chain: [][]byte{{1}}, Tokens: tokens}})
	if got := must(t, s, DropRole{Name: "ann"}).Security.Tokens; len(got) != 1 || len(s.Security.Tokens) != 2 {
		t.Errorf("tokens %v are left of %v", got, s.Security.Tokens)
	}
}
