package planner

import (
	"fmt"
	"testing"

	"helenus/balance"
)

// TestDatacenterWithoutReplicas has a new datacenter with adjacent tokens, to which no keyspace replicates yet.
func TestDatacenterWithoutReplicas(t *testing.T) {
	r, _ := balance.NewRing(balance.Murmur3)
	for i, at := range []uint64{1 << 62, 2 << 62, 3 << 62, 1000, 2000, 3000} {
		r.Nodes = append(r.Nodes, balance.Node{ID: fmt.Sprint("n", i), DC: fmt.Sprint("dc", i/3), Rack: "r",
			Tokens: []balance.Position{balance.At(at)}})
	}
	k, err := balance.ParseKeyspace("ks", map[string]string{"class": "NetworkTopologyStrategy", "dc0": "3"})
	if err != nil {
		t.Fatal(err)
	}
	r.Keyspaces = []balance.Keyspace{k}
	p, err := MakePlan(r, balance.Goal{})
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range p.Steps {
		if r.Nodes[r.NodeIndex(s.Node)].DC == "dc1" {
			return
		}
	}
	t.Errorf("none of the %d steps moves a node of dc1", len(p.Steps))
}
