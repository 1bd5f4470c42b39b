package planner

import (
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus/balance"
	"helenus/internal/test/rings"
	"helenus/internal/test/testenv"
)

// anyRing returns a random ring, with a random partitioner and any of the features that a cluster may have.
func anyRing(t *testing.T, rnd *rand.Rand) *balance.Ring {
	t.Helper()
	r, err := balance.NewRing([]string{balance.Murmur3, balance.Random, balance.ByteOrdered}[rnd.IntN(3)])
	if err != nil {
		t.Fatal(err)
	}
	place := func() balance.Position {
		n := new(big.Int).SetUint64(rnd.Uint64())
		n.Lsh(n, 64).Or(n, new(big.Int).SetUint64(rnd.Uint64()))
		return balance.PositionOf(n.Rem(n, r.Circumference))
	}
	tokens, dcs := []int{1, 1, 1, 4}[rnd.IntN(4)], 1+rnd.IntN(2)
	for dc := range dcs {
		racks := 1 + rnd.IntN(3)
		for i := range 4 + rnd.IntN(12) {
			n := balance.Node{ID: fmt.Sprintf("%d-%d", dc, i), DC: fmt.Sprint("dc", dc), Rack: fmt.Sprint("r", i%racks),
				Weight: balance.WeightOne}
			if rnd.IntN(8) == 0 {
				n.Weight *= 2
			}
			for range tokens {
				n.Tokens = append(n.Tokens, place())
			}
			n.DiskFree = new(big.Int).Lsh(big.NewInt(1), 130)
			r.Nodes = append(r.Nodes, n)
		}
	}
	for k := range 1 + rnd.IntN(2) {
		space := balance.Keyspace{Name: fmt.Sprint("k", k), Strategy: balance.NetworkStrategy, DCs: map[string]int{},
			PerToken: "0.001"}
		for dc := range dcs {
			space.DCs[fmt.Sprint("dc", dc)] = 1 + rnd.IntN(3)
		}
		if rnd.IntN(3) == 0 {
			for range 5 {
				space.Density = append(space.Density,
					balance.Density{After: place(), Factor: balance.Decimal(fmt.Sprint(1 + rnd.IntN(4)))})
			}
			slices.SortFunc(space.Density, func(a, b balance.Density) int { return a.After.Compare(b.After) })
		}
		r.Keyspaces = append(r.Keyspaces, space)
	}
	return r
}

func anyGoal(rnd *rand.Rand, r *balance.Ring) balance.Goal {
	g := balance.Goal{Tolerance: []balance.Decimal{"0.1", "0.05", "0"}[rnd.IntN(3)], Headroom: "0.1",
		Throughput: "1000000"}
	g.Racks = []string{balance.RacksTiebreak, balance.RacksIgnore, balance.RacksTiebreak,
		balance.RacksRequire}[rnd.IntN(4)]
	g.Cleanup = []string{balance.CleanupEach, balance.CleanupNeeded}[rnd.IntN(2)]
	if len(r.Nodes[0].Tokens) > 1 {
		g.Tolerance = "0.2"
	}
	if rnd.IntN(3) == 0 {
		for i := range 1 + rnd.IntN(2) {
			g.Join = append(g.Join, balance.Join{ID: fmt.Sprint("new", i), DC: "dc0", Rack: r.Nodes[0].Rack})
		}
	}
	if rnd.IntN(3) == 0 {
		g.Leave = append(g.Leave, r.Nodes[rnd.IntN(len(r.Nodes))].ID)
	}
	if rnd.IntN(6) == 0 && len(g.Join)+len(g.Leave) == 0 {
		g.MovesMax = 2
	}
	return g
}

// TestWeightsOnAnyRing plans rings with a double-weight node, for every kind of token space and for measured data.
func TestWeightsOnAnyRing(t *testing.T) {
	for seed := range uint64(12) {
		partitioner := []string{balance.Murmur3, balance.Random, balance.ByteOrdered}[seed%3]
		r, err := balance.NewRing(partitioner)
		if err != nil {
			t.Fatal(err)
		}
		rnd := rand.New(rand.NewPCG(seed, 33))
		n := 13 + rnd.IntN(8)
		place := func(i int) balance.Position { // near an even ring
			step, _ := r.Size().Div(uint64(8 * n))
			return step.Times(uint64(8*i + rnd.IntN(3)))
		}
		for i := range n {
			r.Nodes = append(r.Nodes,
				balance.Node{ID: fmt.Sprint("n", i), DC: "d", Rack: "r", Weight: balance.WeightOne,
					Tokens: []balance.Position{place(i)}})
		}
		r.Nodes[rnd.IntN(n)].Weight *= 2
		r.Keyspaces = []balance.Keyspace{{Name: "k", Strategy: balance.SimpleStrategy, RF: 1, PerToken: "0.001"}}
		if seed%2 == 0 {
			r.Keyspaces[0].Density = []balance.Density{{After: place(0), Factor: "3"},
				{After: place(n / 2), Factor: "2"}}
		}
		p, err := MakePlan(r, balance.Goal{Tolerance: "0.1"})
		if err != nil {
			t.Errorf("seed %d, %s, %d nodes: %v", seed, partitioner, n, err)
			continue
		}
		if p.Summary.Moves > n-2 {
			t.Errorf("seed %d, %s: %d of %d nodes move", seed, partitioner, p.Summary.Moves, n)
		}
	}
}

// TestAnyRing plans random rings that combine datacenters, racks, weights, densities, vnodes, joins and leaves. Every
// plan must pass Verify, also after a round trip through JSON. If there is no plan, the reason must not be that one of
// the planner's own steps was invalid.
func TestAnyRing(t *testing.T) {
	testenv.Slow(t)
	impossible := map[string]int{}
	for seed := range rings.Count(60) {
		rnd := rand.New(rand.NewPCG(uint64(seed), 6))
		r := anyRing(t, rnd)
		g := anyGoal(rnd, r)
		p, err := MakePlan(r, g)
		if err != nil {
			reason := err.Error()
			short := len(r.Nodes[0].Tokens) > 1 &&
				(strings.Contains(reason, "unbalanced end") || strings.Contains(reason, "found no token moves"))
			if !short && !strings.Contains(reason, "RF above nodes") &&
				!strings.Contains(reason, "more moves or bytes") {
				t.Errorf("seed %d: %v", seed, err)
			}
			impossible[reason[:min(len(reason), 75)]]++
			continue
		}
		text, err := json.Marshal(p)
		if err != nil {
			t.Fatal(err)
		}
		back, err := balance.ParsePlan(text)
		if err != nil {
			t.Fatal(err)
		}
		v, err := balance.Verify(back, r)
		if err != nil || !v.Valid || (!v.Balanced && g.MovesMax == 0) {
			t.Errorf("seed %d: %v %+v", seed, err, v.Reason)
		}
		if (p.Summary.Gap < 0 && p.Summary.Proof != balance.ProofHeuristic) ||
			(p.Summary.Gap != 0 && p.Summary.Proof != balance.ProofHeuristic) {
			t.Errorf("seed %d: gap %v, proof %s", seed, p.Summary.Gap, p.Summary.Proof)
		}
		if bytes := p.Summary.Bytes.Float(); p.Summary.LowerBound.Float() > bytes*(1+1e-9) {
			t.Errorf("seed %d: %s bytes are below the bound %s", seed, p.Summary.Bytes, p.Summary.LowerBound)
		}
	}
	t.Log(impossible)
}
