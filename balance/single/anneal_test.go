package single

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"helenus/balance"
	"helenus/internal/test/rings"
)

// TestAnneal checks the annealer's cost model against an exact replay, and that annealing improves the order.
func TestAnneal(t *testing.T) {
	better := 0
	for seed := range 6 {
		rnd := rand.New(rand.NewPCG(uint64(seed), 21))
		r := rings.Big(t, 20+rnd.IntN(30), 1, 1, 2+rnd.IntN(2), 0)
		for i := range r.Nodes {
			r.Nodes[i].Tokens[0] = balance.At(rnd.Uint64())
		}
		r.Keyspaces = append(r.Keyspaces,
			balance.Keyspace{Name: "all", Strategy: balance.SimpleStrategy, RF: 1 + rnd.IntN(3), PerToken: "3"})
		w, err := newWork(r, balance.Goal{Mode: balance.ModePrimary})
		if err != nil {
			t.Fatal(err)
		}
		p := newProblem(w.Model, &w.Goal, w.planCircles()[0], w.Leaving)
		at := p.evenFrom(p.held[0])
		kept, _ := p.keptIn(at)
		target, present := p.newTarget(at, kept), p.intervalsOf(p.held)
		p.matchMovers(&target, &present)
		acts := p.planTarget(&target).acts
		total := func(acts []balance.Action) (sum float64) {
			replay := p.newLocalReplay()
			for _, a := range acts {
				sum += replay.Apply(a, nil).Bytes.Float()
			}
			return sum
		}
		a := p.newAnnealer(acts)
		if a == nil {
			t.Fatal("it does not try")
		}
		sum := func() (sum float64) {
			for i := range acts {
				sum += a.moves[i].cost
			}
			return sum
		}
		before := total(acts)
		if diff := sum()/before - 1; diff > 1e-6 || diff < -1e-6 {
			t.Errorf("seed %d: %.0f bytes, not %.0f", seed, sum(), before)
		}
		a.run(p.annealTries(len(acts)))
		ordered := p.anneal(acts, 1)
		if diff := sum()/total(ordered) - 1; diff > 1e-6 || diff < -1e-6 {
			t.Errorf("seed %d: after it %.0f bytes, not %.0f", seed, sum(), total(ordered))
		}
		if total(ordered) < before {
			better++
		}
		was, will := slices.Clone(acts), slices.Clone(ordered)
		byNode := func(a, b balance.Action) int { return a.Node - b.Node }
		slices.SortFunc(was, byNode)
		slices.SortFunc(will, byNode)
		for i := range was {
			if was[i].Node != will[i].Node || was[i].From[0] != will[i].From[0] {
				t.Fatalf("seed %d: other moves", seed)
			}
		}
	}
	if better < 3 {
		t.Errorf("%d rings streamed less", better)
	}
}

// TestExponential checks the distribution of the annealer's random numbers.
func TestExponential(t *testing.T) {
	a := &annealer{rnd: rand.New(rand.NewPCG(1, 2))}
	const n = 200000
	sum, above := 0.0, map[float64]int{0.5: 0, 1: 0, 2: 0, 4: 0}
	for range n {
		x := a.exponential()
		sum += x
		for at := range above {
			if x > at {
				above[at]++
			}
		}
	}
	if mean := sum / n; math.Abs(mean-1) > 0.01 {
		t.Errorf("%.4f on average", mean)
	}
	for at, got := range above {
		if want := n * math.Exp(-at); math.Abs(float64(got)-want) > 5*math.Sqrt(want) {
			t.Errorf("%d above %v, not %.0f", got, at, want)
		}
	}
}
