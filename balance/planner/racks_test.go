package planner

import (
	"fmt"
	"math/big"
	"testing"

	"helenus/balance"
)

// pairs returns an evenly spaced ring whose racks come in pairs: A, A, B, B, and so on.
func pairs(n, rf int) *balance.Ring {
	r := &balance.Ring{Min: new(big.Int), Circumference: big.NewInt(int64(100 * n))}
	for i := range n {
		r.Nodes = append(r.Nodes,
			balance.Node{ID: fmt.Sprint("n", i), DC: "d", Rack: string("AB"[i/2%2]), Weight: balance.WeightOne,
				Tokens: []balance.Position{balance.At(uint64(100 * i))}})
	}
	r.Keyspaces = []balance.Keyspace{{Name: "k", Strategy: balance.NetworkStrategy, DCs: map[string]int{"d": rf}}}
	return r
}

// TestRacksFirst checks that otherwise balanced rings are changed to alternate racks if racks take priority over moves.
func TestRacksFirst(t *testing.T) {
	for _, c := range []struct {
		nodes, rf int
		goal      balance.Goal
		moves     bool
		score     int
	}{
		{20, 1, balance.Goal{Mode: balance.ModePrimary}, false, 10},
		{20, 1, balance.Goal{Mode: balance.ModePrimary, Objective: []string{balance.ByRack}}, true, 0},
		{20, 1, balance.Goal{Mode: balance.ModePrimary, Objective: []string{balance.ByRack, balance.ByBytes}}, true, 0},
		{20, 1, balance.Goal{Mode: balance.ModePrimary, Racks: balance.RacksRequire}, true, 0},
		{8, 1, balance.Goal{Mode: balance.ModePrimary, Objective: []string{balance.ByRack}}, true, 0},
		// Every node stores all data, so moves stream nothing.
		{4, 4, balance.Goal{Mode: balance.ModePrimary, Objective: []string{balance.ByMoves}}, false, 2},
		{4, 4, balance.Goal{Mode: balance.ModePrimary, Objective: []string{balance.ByBytes, balance.ByMoves}}, false,
			2},
		{4, 4, balance.Goal{Mode: balance.ModePrimary, Objective: []string{balance.ByBytes, balance.ByRack}}, true, 0},
	} {
		p, err := MakePlan(pairs(c.nodes, c.rf), c.goal)
		if err != nil {
			t.Errorf("%d nodes, %+v: %v", c.nodes, c.goal, err)
			continue
		}
		if p.Summary.RackScore != c.score || c.moves != (p.Summary.Moves > 0) {
			t.Errorf("%d nodes, %v: %d moves, rack score %d, %s", c.nodes, c.goal.Objective, p.Summary.Moves,
				p.Summary.RackScore, p.Summary.Proof)
		}
		if !c.moves && p.Summary.Proof != balance.ProofExhaustive {
			t.Errorf("%d nodes, %v: proof %s of no moves", c.nodes, c.goal.Objective, p.Summary.Proof)
		}
	}
}

// TestEmptyPlanIsNotProven checks that a plan is not called optimal merely because no way to alternate the racks was
// found.
func TestEmptyPlanIsNotProven(t *testing.T) {
	r := pairs(20, 2) // the datacenter's racks are planned separately
	r.Nodes[0].Rack, r.Nodes[1].Rack = "B", "B"
	for _, g := range []balance.Goal{
		{Objective: []string{balance.ByRack}},
		{Objective: []string{balance.ByBytes, balance.ByRack}, Tolerance: "0.9"},
	} {
		p, err := MakePlan(r, g)
		if err != nil {
			t.Fatal(err)
		}
		if p.Summary.RackScore > 0 && p.Summary.Proof == balance.ProofExhaustive {
			t.Errorf("%v: %d moves, rack score %d, %s", g.Objective, p.Summary.Moves, p.Summary.RackScore,
				p.Summary.Proof)
		}
	}
	for i := range r.Nodes { // repeat with several tokens per node
		r.Nodes[i].Tokens = append(r.Nodes[i].Tokens, r.Nodes[i].Tokens[0].Add(balance.At(50)))
	}
	p, err := MakePlan(r, balance.Goal{Mode: balance.ModePrimary, Objective: []string{balance.ByRack}})
	if err != nil {
		t.Fatal(err)
	}
	if p.Summary.Moves > 0 || p.Summary.RackScore == 0 || p.Summary.Proof == balance.ProofExhaustive {
		t.Errorf("vnodes: %d moves, rack score %d, %s", p.Summary.Moves, p.Summary.RackScore, p.Summary.Proof)
	}
}
