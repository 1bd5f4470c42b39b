package ringops

import (
	"net/netip"
	"testing"

	"helenus"
	"helenus/internal/meta"
)

func TestNodeNameAddsHostIDToSharedAddress(t *testing.T) {
	node := func(id byte, address string) *meta.Node {
		n := new(meta.Node)
		n.HostID, n.Broadcast = helenus.HostID{id}, netip.MustParseAddrPort(address)
		return n
	}
	s := &meta.State{Nodes: []*meta.Node{node(1, "10.0.0.1:7000"), node(2, "10.0.0.2:7000"), node(3, "10.0.0.2:7000")}}
	for id, want := range map[byte]string{
		1: "10.0.0.1",
		2: "10.0.0.2 (host ID 02000000-0000-0000-0000-000000000000)",
		3: "10.0.0.2 (host ID 03000000-0000-0000-0000-000000000000)",
		4: "04000000-0000-0000-0000-000000000000",
	} {
		if got := nodeName(s, helenus.HostID{id}); got != want {
			t.Errorf("node %d: got %q, want %q", id, got, want)
		}
	}
}
