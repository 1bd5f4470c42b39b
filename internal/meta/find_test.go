package meta

import (
	"net/netip"
	"testing"

	"helenus"
)

func TestFindNode(t *testing.T) {
	host := helenus.HostID{0: 0xab, 15: 1}
	for _, tt := range []struct {
		member       string
		names, other []string
	}{
		{"[fd00::3]:7000",
			[]string{"fd00::3", "FD00:0:0:0:0:0:0:3", "[fd00::3]", "[fd00:0:0:0:0:0:0:3]:7000", "/[fd00::3]:7000",
				host.String(), "AB000000-0000-0000-0000-000000000001"},
			[]string{"", "fd00::4", "[fd00::3]:7001", "db3", helenus.HostID{1}.String()}},
		{"10.0.0.3:7000",
			[]string{"10.0.0.3", " 10.0.0.3:7000", "/10.0.0.3:7000", "db3/10.0.0.3", "::ffff:10.0.0.3"},
			[]string{"10.0.0.3:9042", "10.0.0.30", "10.0.0.3/24"}},
	} {
		at := netip.MustParseAddrPort(tt.member)
		state := &State{Nodes: []*Node{{HostID: host, Broadcast: at}}}
		for _, name := range tt.names {
			if FindNode(state, name) == nil {
				t.Errorf("%q does not name %s", name, at)
			}
		}
		for _, name := range tt.other {
			if FindNode(state, name) != nil {
				t.Errorf("%q names %s", name, at)
			}
		}
	}
	if (helenus.NodeName{}).MatchesText("", "") {
		t.Error("the zero name matches a member of which nothing is known")
	}
}
