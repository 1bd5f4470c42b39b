package single

import (
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"testing"

	"helenus/balance"
	"helenus/internal/test/rings"
	"helenus/internal/test/testenv"
)

// boundOf returns the lower bound on the bytes streamed that the planner for large circles computes.
func boundOf(t *testing.T, r *balance.Ring, g balance.Goal) (bound float64, ok bool) {
	t.Helper()
	w, err := newWork(r, g)
	if err != nil {
		return 0, false
	}
	for _, c := range w.planCircles() {
		p := newProblem(w.Model, &w.Goal, c, w.Leaving)
		if !p.even || p.racksMustAlternate() || p.circle.Mode == balance.ModeReplicated {
			return 0, false
		}
		s := p.solveLarge()
		if s.noBound || !s.found {
			return 0, false
		}
		bound += s.bound / math.Pow10(w.Model.Scale)
	}
	return bound, true
}

// TestBoundsBelowWalked checks that no lower bound exceeds the brute-force optimum.
func TestBoundsBelowWalked(t *testing.T) {
	testenv.Slow(t)
	compared, telling := 0, 0
	rings.WalkedSeeds(t, -1, func(seed int, want rings.Walked) {
		r, g, _ := rings.WalkedCase(t, seed)
		bound, ok := boundOf(t, r, g)
		if !ok || !want.OK {
			return
		}
		compared++
		if bound > float64(want.Bytes)*(1+1e-9) {
			t.Errorf("seed %d: at least %.1f bytes, and %d do", seed, bound, want.Bytes)
		}
		if bound > 0.5*float64(want.Bytes) {
			telling++
		}
	})
	if compared < 400 || telling < 50 {
		t.Errorf("%d bounds compared, of which %d exceed half of the optimum", compared, telling)
	}
}

// TestBoundsBelowBest checks that no lower bound exceeds the optimum of an exhaustive search.
func TestBoundsBelowBest(t *testing.T) {
	closer, rounds := 0, rings.Count(40)
	for seed := range rounds {
		rnd := rand.New(rand.NewPCG(uint64(seed), 35))
		r := rings.Big(t, 5+rnd.IntN(4), 1, 1, 1+seed%3, 0)
		for i := range r.Nodes {
			r.Nodes[i].Tokens[0] = balance.At(rnd.Uint64())
		}
		if seed%4 == 0 { // one that is nearly even
			for i := range r.Nodes {
				r.Nodes[i].Tokens[0] = r.Size().Fraction(uint64(i),
					uint64(len(r.Nodes))).Add(balance.At(rnd.Uint64N(1 << 60)))
			}
		}
		best, err := makePlan(r, balance.Goal{Mode: balance.ModePrimary})
		if err != nil {
			t.Fatal(err)
		}
		bound, ok := boundOf(t, r, balance.Goal{Mode: balance.ModePrimary})
		if !ok || best.Summary.Proof != balance.ProofExhaustive {
			t.Fatalf("seed %d: %s", seed, best.Summary.Proof)
		}
		if bytes := best.Summary.Bytes.Float(); bound > bytes*(1+1e-9) {
			t.Errorf("seed %d, %d nodes, RF %d: at least %.0f bytes, and %.0f do", seed, len(r.Nodes), 1+seed%3, bound,
				bytes)
		} else if bound > 0.95*bytes {
			closer++
		}
	}
	if closer < rounds/2 {
		t.Errorf("%d of %d bounds are near", closer, rounds)
	}
}

// TestLargeNearBest compares the heuristics for large rings with the optimum, on rings that are small enough to search.
func TestLargeNearBest(t *testing.T) {
	above, rounds := 0.0, rings.Count(12)
	for seed := range rounds {
		rnd := rand.New(rand.NewPCG(uint64(seed), 37))
		r := rings.Big(t, 9+seed%3, 1, 1, 1+seed/3%3, 0)
		for i := range r.Nodes {
			r.Nodes[i].Tokens[0] = balance.At(rnd.Uint64())
		}
		best, err := makePlan(r, balance.Goal{Mode: balance.ModePrimary})
		if err != nil {
			t.Fatal(err)
		}
		w, err := newWork(r, balance.Goal{Mode: balance.ModePrimary})
		if err != nil {
			t.Fatal(err)
		}
		s := newProblem(w.Model, &w.Goal, w.planCircles()[0], w.Leaving).solveLarge()
		off := s.Bytes/best.Summary.Bytes.Float() - 1
		if s.Moves != best.Summary.Moves || (best.Summary.Proof == balance.ProofExhaustive && off < -1e-9) {
			t.Errorf("seed %d: %d moves, %.0f bytes; %d, %s do", seed, s.Moves, s.Bytes, best.Summary.Moves,
				best.Summary.Bytes)
		}
		above += off / float64(rounds)
	}
	t.Logf("%.2f %% above the best on average", 100*above)
	if above > 0.01 {
		t.Errorf("%.2f %% above the best on average", 100*above)
	}
}

// TestSampledRotationBound checks the bound from a sample of rotations against random rotations and against the bound
// from all of them.
func TestSampledRotationBound(t *testing.T) {
	for seed := range 12 {
		rnd := rand.New(rand.NewPCG(uint64(seed), 36))
		n := 20 + rnd.IntN(60)
		r := rings.Big(t, n, 1, 1, 1+seed%4, 0)
		for i := range r.Nodes {
			r.Nodes[i].Tokens[0] = balance.At(rnd.Uint64())
		}
		w, err := newWork(r, balance.Goal{})
		if err != nil {
			t.Fatal(err)
		}
		p := newProblem(w.Model, &w.Goal, w.planCircles()[0], w.Leaving)
		was := p.intervalsOf(p.held)
		all, few := p.boundOverRotations(&was, 1), p.boundOverRotations(&was, 5)
		if few > all*(1+1e-9) || few < 0.9*all {
			t.Errorf("seed %d, %d nodes: bound %.4g from sampled rotations, %.4g from all", seed, n, few, all)
		}
		ring := target{at: make([]balance.Position, n)}
		for k := range n {
			ring.kept = append(ring.kept, -1)
			ring.free = append(ring.free, k)
			ring.movers = append(ring.movers, k)
		}
		for range 200 {
			will := p.rotatedIntervals(&was, rnd.Float64())
			p.matchMoversIn(&ring, &was, &will)
			if ring.minBytes < all*(1-2e-4) {
				t.Errorf("seed %d, %d nodes: at least %.6g bytes, and %.6g do", seed, n, all, ring.minBytes)
			}
		}
	}
}

// TestBoundsBelowPlans checks that no lower bound exceeds a plan's bytes, with uneven data and several replication
// factors.
func TestBoundsBelowPlans(t *testing.T) {
	seeds := []int{68, 230} // seeds with many tokens that have no data between them
	for seed := range rings.Count(30) {
		seeds = append(seeds, seed)
	}
	for _, seed := range seeds {
		rnd := rand.New(rand.NewPCG(uint64(seed), 32))
		n := 13 + rnd.IntN(6)
		size := []uint64{uint64(n * 100), 1 << 40}[rnd.IntN(2)]
		r := &balance.Ring{Min: new(big.Int), Circumference: new(big.Int).SetUint64(size)}
		for i := range n { // nearly balanced, so that the plan streams little
			at := size/uint64(n)*uint64(i) + rnd.Uint64N(size/uint64(n)/20)
			r.Nodes = append(r.Nodes,
				balance.Node{ID: fmt.Sprint("n", i), DC: "d", Rack: "r", Weight: balance.WeightOne,
					Tokens: []balance.Position{balance.At(at)}})
		}
		half := balance.At(size / 2)
		for k := range 1 + rnd.IntN(3) {
			space := balance.Keyspace{Name: fmt.Sprint("k", k), Strategy: balance.SimpleStrategy, RF: 1 + rnd.IntN(4),
				Density: []balance.Density{{After: balance.At(0), Factor: "1"}, {After: half, Factor: "0"}}}
			if k%2 == 1 {
				space.Density[0].Factor, space.Density[1].Factor = "0", "1"
			}
			r.Keyspaces = append(r.Keyspaces, space)
		}
		g := balance.Goal{Tolerance: []balance.Decimal{"0", "0.02"}[rnd.IntN(2)]}
		w, err := newWork(r, g)
		if err != nil {
			t.Fatal(err)
		}
		p := newProblem(w.Model, &w.Goal, w.planCircles()[0], w.Leaving)
		s := p.solveLarge()
		if !s.found {
			t.Errorf("seed %d: no plan", seed)
		}
		if s.bound > s.Bytes*(1+1e-9) {
			t.Errorf("seed %d, %d nodes, tolerance %s: %.0f bytes, at least %.0f: %+v", seed, n, g.Tolerance, s.Bytes,
				s.bound, r.Keyspaces)
		}
	}
}
