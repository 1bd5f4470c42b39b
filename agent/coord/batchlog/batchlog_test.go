package batchlog

import (
	"fmt"
	"slices"
	"testing"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// liveness is a Cluster in which the listed nodes are down or slow.
type liveness struct {
	Cluster
	down, slow []byte
}

func (l liveness) IsSlow(n *ring.Node) bool { return slices.Contains(l.slow, n.HostID[0]) }

func (l liveness) Alive(n *ring.Node) bool { return !slices.Contains(l.down, n.HostID[0]) }

// A joining node can be removed without a handoff, so it must never have all copies of a batch. The coordinator,
// node 1, stores the second copy if only one node is chosen. Slow nodes are chosen only if all others are.
func TestChooseNodes(t *testing.T) {
	for _, tt := range []struct {
		states string // of the nodes 1, 2 and so on: normal, slow or joining
		down   []byte
		want   string
	}{
		{"NNNJJ", nil, "[2 3]"},
		{"NNNJJ", []byte{2}, "[3]"},
		{"NNJJ", []byte{2, 4}, "[3]"},
		{"NNJJ", []byte{2}, "[4]"},
		{"NNJ", []byte{2, 3}, "[]"},
		{"NJ", []byte{2}, "[1]"},
		{"NSNN", nil, "[3 4]"},
		{"NSNJ", nil, "[3]"},
		{"NSSJ", nil, "[2 3]"},
	} {
		var nodes []ring.Node
		cluster := liveness{down: tt.down}
		for i, state := range tt.states {
			n := ring.Node{HostID: helenus.HostID{byte(i + 1)}, Datacenter: "dc1", Rack: "r1", State: ring.Normal}
			if state == 'J' {
				n.State = ring.Joining
			}
			if state == 'S' {
				cluster.slow = append(cluster.slow, n.HostID[0])
			}
			nodes = append(nodes, n)
		}
		log := New(cluster, Options{Self: helenus.HostID{1}, Datacenter: "dc1"})
		for id := range byte(4) {
			var got []byte
			for _, n := range log.ChooseNodes(&meta.State{Topology: ring.NewTopology(nodes)}, [16]byte{3: id}) {
				got = append(got, n.HostID[0])
			}
			slices.Sort(got)
			if fmt.Sprint(got) != tt.want {
				t.Errorf("%s with %v down: chose %v, want %s", tt.states, tt.down, got, tt.want)
			}
		}
	}
}
