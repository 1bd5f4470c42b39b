package internode

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"testing"

	"helenus/agent/config"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
)

// internode_encryption depends on the datacenters and racks of both nodes.
func TestEncryptionByDatacenterAndRack(t *testing.T) {
	places := []meta.Node{{Datacenter: "dc1", Rack: "r1"}, {Datacenter: "dc1", Rack: "r2"},
		{Datacenter: "dc2", Rack: "r1"}}
	for internode, want := range map[string][3]bool{
		config.EncryptNone: {true, true, true}, config.EncryptRacks: {true, false, false},
		config.EncryptDCs: {true, true, false}, config.EncryptAll: {},
	} {
		a := NewDialer(Options{Self: places[0]})
		a.opts.Encryption.Internode = internode
		for i := range places {
			if got := a.opts.exempt(&places[i]); got != want[i] {
				t.Errorf("%s: in clear to %v: %v, want %v", internode, places[i].Rack, got, want[i])
			}
		}
	}
}

// silentNet connects to a peer that never responds, and cancels the caller's context when the handshake starts.
type silentNet struct {
	timeOver func()
}

func (s *silentNet) Dial(context.Context, string) (net.Conn, error) {
	near, far := net.Pipe()
	go func() {
		_, _ = far.Read(make([]byte, 1))
		s.timeOver()
	}()
	return near, nil
}

// A paused node accepts connections but never completes the handshake. That is a timeout, not a certificate problem.
func TestHandshakeTimeoutIsNotARefusal(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	n := &silentNet{timeOver: cancel}
	a := NewDialer(Options{Dial: n.Dial, States: fixedState{meta.New(nil)},
		PreferLocal: func() bool { return false },
		TLS:         func() *tls.Config { return &tls.Config{MinVersion: tls.VersionTLS13} }})
	a.opts.Encryption.Internode = config.EncryptAll
	if _, err := a.dialSecured(ctx, netip.MustParseAddrPort("10.0.0.9:7000")); err == nil ||
		wire.KindOf(err) == wire.Refused {
		t.Errorf("the error is %v", err)
	}
}
