package metalog

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/meta"
)

// TestFindReplacedNode: a dead node is named by its host id or address, and what names
// nobody, or several, is refused by a text that says what to do.
func TestFindReplacedNode(t *testing.T) {
	at := func(s string) helenus.Endpoint { return netip.MustParseAddrPort(s) }
	s := &meta.State{ClusterName: "c", Nodes: []*meta.Node{
		{HostID: helenus.HostID{1}, Broadcast: at("10.0.0.1:7000")},
		{HostID: helenus.HostID{2}, Broadcast: at("10.0.0.2:7000")},
		{HostID: helenus.HostID{3}, Broadcast: at("10.0.0.2:7002")},
		{HostID: helenus.HostID{4}, Broadcast: at("10.0.0.1:7000"), Replaces: helenus.HostID{1}},
	}}
	for _, test := range []struct {
		r    Replacement
		want byte
		err  string
	}{
		{Replacement{Host: helenus.HostID{2}}, 2, ""},
		{Replacement{Address: at("10.0.0.1:0")}, 4, ""}, // its replacement, which has the same address
		{Replacement{Host: helenus.HostID{1}}, 4, ""},
		{Replacement{Address: at("10.0.0.2:7002")}, 3, ""},
		{Replacement{Address: at("10.0.0.2:0")}, 0,
			"several members are at 10.0.0.2: specify the dead one with its port or by host id"},
		{Replacement{Address: at("10.0.0.9:0")}, 0,
			"cannot replace 10.0.0.9, which is not a member of c; members are 10.0.0.1:7000 ("},
		{Replacement{Host: helenus.HostID{4}}, 4, ""},
		{Replacement{Problem: errors.New("no such host")}, 0, "replace_address_first_boot: no such host"},
	} {
		n, err := test.r.find(s)
		switch {
		case test.err != "":
			if err == nil || !strings.Contains(err.Error(), test.err) {
				t.Errorf("%v: %v, want %q", test.r, err, test.err)
			}
		case err != nil || n.HostID != helenus.HostID{test.want}:
			t.Errorf("%v: %v, want node %d", test.r, err, test.want)
		}
	}
}
