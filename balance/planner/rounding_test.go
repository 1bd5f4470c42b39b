package planner

import (
	"fmt"
	"testing"

	"helenus/balance"
)

// formulaRing returns a ring with the tokens of the usual formula, i * (2^64 // n) - 2^63, computed with integers or in
// floating point.
func formulaRing(t *testing.T, nodes int, float bool) *balance.Ring {
	t.Helper()
	r, err := balance.NewRing(balance.Murmur3)
	if err != nil {
		t.Fatal(err)
	}
	for i := range nodes {
		at := ^uint64(0) / uint64(nodes) * uint64(i) // from the ring's first token
		if float {
			at = uint64(float64(i) * (float64(1<<63) * 2 / float64(nodes)))
		}
		r.Nodes = append(r.Nodes, balance.Node{ID: fmt.Sprint("n", i), DC: "dc1", Rack: "r1", Weight: balance.WeightOne,
			Tokens: []balance.Position{balance.At(at)}})
	}
	r.Keyspaces = []balance.Keyspace{{Name: "ks", Strategy: balance.NetworkStrategy, DCs: map[string]int{"dc1": 3}}}
	return r
}

// TestFormulaRings checks that a ring that is off only by rounding is balanced, and that a single misplaced node is the
// only one to move.
func TestFormulaRings(t *testing.T) {
	for _, nodes := range []int{5, 6, 7, 9, 10, 12, 18, 24, 100} {
		for _, float := range []bool{false, true} {
			r := formulaRing(t, nodes, float)
			p, err := MakePlan(r, balance.Goal{})
			if err != nil {
				t.Fatal(err)
			}
			if len(p.Steps) != 0 {
				t.Errorf("%d nodes, float %v: %d steps, the first %+v", nodes, float, len(p.Steps), p.Steps[0])
			}
			r.Nodes[2].Tokens[0] = r.Nodes[2].Tokens[0].Add(balance.At(1 << 50))
			p, err = MakePlan(r, balance.Goal{})
			if err != nil {
				t.Fatal(err)
			}
			if len(p.Steps) != 1 || p.Steps[0].Node != "n2" {
				t.Errorf("%d nodes, float %v, one elsewhere: %d steps, the first %+v", nodes, float, len(p.Steps),
					p.Steps[0])
			}
		}
	}
}

// TestFormulaRingsOfTwoDatacenters checks that the common layout with the second datacenter offset by 100 is balanced.
func TestFormulaRingsOfTwoDatacenters(t *testing.T) {
	for _, nodes := range []int{5, 6, 7, 9, 10, 12, 18, 24} {
		for _, float := range []bool{false, true} {
			r := formulaRing(t, nodes, float)
			for _, n := range r.Nodes[:nodes] {
				n.ID = "second-" + n.ID
				n.DC = "dc2"
				n.Tokens = []balance.Position{n.Tokens[0].Add(balance.At(100))}
				r.Nodes = append(r.Nodes, n)
			}
			r.Keyspaces[0].DCs["dc2"] = 3
			p, err := MakePlan(r, balance.Goal{})
			if err != nil {
				t.Fatal(err)
			}
			if len(p.Steps) != 0 {
				t.Errorf("two datacenters of %d nodes, float %v: %d steps, the first %+v", nodes, float, len(p.Steps),
					p.Steps[0])
			}
		}
	}
}
