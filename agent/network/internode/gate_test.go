package internode

import (
	"crypto/x509"
	"net"
	"net/netip"
	"strings"
	"testing"

	"helenus"
	"helenus/agent/config"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
)

// fakeKeys identifies a certificate by the first byte of its Raw field. Host 9 is revoked.
type fakeKeys struct{}

func (fakeKeys) Identify(c *x509.Certificate) (helenus.HostID, bool) {
	return helenus.HostID{c.Raw[0]}, c.Raw[0] == 9
}

func TestAdmit(t *testing.T) {
	// Host 1 is this node, 2 is in its datacenter, 3 in another one, and 4 is being decommissioned. Host n is at
	// 10.0.0.n.
	address := func(n byte) netip.AddrPort { return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, n}), 7000) }
	state := &meta.State{Departing: []helenus.HostID{{4}}}
	for i, dc := range []helenus.Datacenter{"east", "east", "west"} {
		n := byte(i + 1)
		state.Nodes = append(state.Nodes,
			&meta.Node{HostID: helenus.HostID{n}, Broadcast: address(n), Listen: address(n), Datacenter: dc})
	}
	node := func(n byte) *x509.Certificate {
		return &x509.Certificate{Raw: []byte{n}, IPAddresses: []net.IP{{10, 0, 0, n}}}
	}
	application := &x509.Certificate{Raw: []byte{0}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	open, byDC := config.NodeTLS{Internode: config.EncryptNone}, config.NodeTLS{Internode: config.EncryptDCs}
	all := config.NodeTLS{Internode: config.EncryptAll}
	verified := config.NodeTLS{Internode: config.EncryptAll, VerifyHost: true}
	for _, c := range []struct {
		name         string
		encryption   config.NodeTLS
		keys         Keys
		claims, from byte
		shown        *x509.Certificate // nil: plaintext
		access       wire.Access
		refusal      string
	}{
		{"open, member", open, nil, 2, 2, nil, wire.OperateAccess, ""},
		{"open, a member's id from another address", open, nil, 2, 7, nil, wire.MemberAccess, ""},
		{"open, non-member", open, nil, 7, 7, nil, wire.JoinAccess, ""},
		{"open, non-member at a member's address", open, nil, 7, 2, nil, wire.JoinAccess, ""},
		{"open, departing", open, nil, 4, 4, nil, wire.MemberAccess, ""},
		{"dc, same datacenter", byDC, nil, 2, 2, nil, wire.OperateAccess, ""},
		{"dc, memberlist", byDC, nil, 0, 2, nil, wire.JoinAccess, ""},
		{"dc, other datacenter", byDC, nil, 3, 3, nil, 0, "encrypted connections only"},
		{"dc, claims to be near", byDC, nil, 2, 3, nil, 0, "encrypted connections only"},
		{"dc, unknown host", byDC, nil, 7, 7, nil, 0, "encrypted connections only"},
		{"files, member", all, nil, 3, 3, node(3), wire.OperateAccess, ""},
		{"files, new node", all, nil, 7, 7, node(7), wire.JoinAccess, ""},
		{"files, application", all, nil, 2, 2, application, 0, "not a node certificate"},
		{"files, another node's certificate", verified, nil, 2, 2, node(3), 0, "does not belong to host"},
		{"managed, member at any address", all, fakeKeys{}, 2, 7, node(2), wire.OperateAccess, ""},
		{"managed, joining", all, fakeKeys{}, 7, 7, node(7), wire.JoinAccess, ""},
		{"managed, joining node claims a member's id", all, fakeKeys{}, 2, 2, node(7), 0, "does not belong to host"},
		{"managed, unknown key", all, fakeKeys{}, 2, 2, node(0), 0, "helenus-agent join"},
		{"managed, revoked", all, fakeKeys{}, 2, 2, node(9), 0, "revoked"},
		{"managed, plaintext", all, fakeKeys{}, 2, 2, nil, 0, "encrypted connections only"},
	} {
		gate := NewDialer(Options{Self: *state.Nodes[0], States: fixedState{state},
			Encryption: c.encryption, Keys: c.keys}).Gate()
		access, err := gate.Admit(wire.Peer{Host: helenus.HostID{c.claims}, Address: address(c.from),
			Encrypted: c.shown != nil, Certificate: c.shown})
		if (c.refusal == "" && (err != nil || access != c.access)) ||
			(c.refusal != "" && (err == nil || !strings.Contains(err.Error(), c.refusal))) {
			t.Errorf("%s: access of %s, error %v", c.name, access, err)
		}
	}
}

type fixedState struct{ state *meta.State }

func (f fixedState) State() *meta.State { return f.state }
