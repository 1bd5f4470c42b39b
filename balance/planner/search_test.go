package planner

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus/balance"
	"helenus/internal/test/rings"
	"helenus/internal/test/testenv"
)

// walkSeed solves the ring of a seed by brute force, and compares the plan with the result. With -v, it logs the result
// in the format of testdata/walk.txt.
func walkSeed(t *testing.T, seed int, kinds map[string]int) {
	t.Helper()
	r, g, text := rings.WalkedCase(t, seed)
	task, err := balance.NewTask(r, g)
	if task == nil {
		t.Fatal(err)
	}
	want := rings.Walked{Sum: crc32.ChecksumIEEE([]byte(text))}
	want.Optimum, want.OK = newWalker(slowOf(t, task.Model.Ring), task.Goal).best()
	t.Log("walked", seed, want)
	compareWalk(t, seed, want, kinds)
}

// TestPlanAgainstWalk compares plans for up to seven nodes with a brute-force solver.
func TestPlanAgainstWalk(t *testing.T) {
	kinds := map[string]int{}
	for seed := range rings.Count(20) {
		walkSeed(t, seed+int(testenv.Seed(0)), kinds)
	}
	logKinds(t, kinds)
}

func logKinds(t *testing.T, kinds map[string]int) {
	t.Helper()
	for _, k := range slices.Sorted(maps.Keys(kinds)) {
		t.Log(kinds[k], k)
	}
}

// TestPlanAgainstWalked compares plans with stored results of the brute-force solver, which takes hours to run.
func TestPlanAgainstWalked(t *testing.T) {
	kinds := map[string]int{}
	rings.WalkedSeeds(t, rings.Count(150), func(seed int, want rings.Walked) { compareWalk(t, seed, want, kinds) })
	logKinds(t, kinds)
}

// beside reports whether the plan had to shift a target because two circles wanted the same token.
func beside(p *balance.Plan) bool {
	return strings.Contains(strings.Join(p.Warnings, " "), "tokens past them")
}

// walkScale is the factor by which a ring that was solved by brute force is enlarged before it is planned. Real rings
// have so many tokens that rounding does not matter.
const walkScale = 1 << 50

// knownMisses are seeds for which the planner is known to miss the best plan. In these cases, stored data is balanced
// with weights or with racks that affect placement, a node joins an empty rack, or a node leaves while bytes have
// priority.
var knownMisses = []int{443, 444, 721, 953, 1700, 1978}

// compareWalk checks that the plan for an enlarged copy of a seed's ring is as good as the brute-force optimum for the
// original. The optimum carries over to the copy only if wholeArcs is true.
func compareWalk(t *testing.T, seed int, want rings.Walked, kinds map[string]int) {
	t.Helper()
	r, g, text := rings.WalkedCase(t, seed)
	if sum := crc32.ChecksumIEEE([]byte(text)); sum != want.Sum {
		t.Fatalf("seed %d makes another ring than it did: %08x, not %08x", seed, sum, want.Sum)
	}
	if !want.OK || !wholeArcs(t, r, g) || slices.Contains(knownMisses, seed) {
		return
	}
	p, err := MakePlan(rings.Scaled(r, walkScale), g)
	what := fmt.Sprintf("%s %d", g.Mode, len(r.Nodes)+len(g.Join))
	if err != nil {
		t.Errorf("seed %d: no plan (%v), there is one: %+v\n%s", seed, err, want.Optimum, text)
		return
	}
	got, best := p.Figures(),
		balance.Figures{Bytes: float64(want.Bytes) * walkScale, Moves: want.Moves, RackScore: want.Score}
	if g.Racks == balance.RacksIgnore || p.Goal.Mode == balance.ModeRack { // each rack is planned by itself
		got.RackScore, best.RackScore = 0, 0
	}
	if best.Less(got, p.Goal.Objective) {
		t.Errorf("seed %d: plan %+v (%s), there is %+v %v\n%s", seed, got, p.Summary.Proof, best, p.Goal.Objective,
			text)
		return
	}
	kinds[what+" "+p.Summary.Proof]++
}

// TestWalkerAgainstSlow checks the brute-force solver's model against the reference evaluator.
func TestWalkerAgainstSlow(t *testing.T) {
	for seed := range 300 {
		rnd := rand.New(rand.NewPCG(uint64(seed), 11))
		r, g := rings.RandomCase(rnd, 7)
		g.Join, g.Leave = nil, nil
		if g.Tolerance == "" {
			g.Tolerance = "0"
		}
		s := slowOf(t, r)
		w := newWalker(s, g)
		h, want := w.replicas(w.from), s.holders()
		for k := range s.spaces {
			for p := range s.size {
				for v, n := range s.nodes {
					if h[k*len(s.nodes)+v]>>p&1 == 1 != slices.Contains(want[k][p], n.id) {
						t.Fatalf("seed %d: keyspace %d, token %d, node %d", seed, k, p, v)
					}
				}
			}
		}
		all := true
		for _, group := range w.apart() {
			all = all && w.balanced(group, w.endOf(w.from))
		}
		if all != s.balanced(g) {
			t.Fatalf("seed %d: balanced: %v", seed, all)
		}
	}
}

// wholeArcs reports whether each node's ideal range is a whole number of tokens, data is spread evenly, and there is no
// tolerance. Scaling such a ring does not change how it is best balanced.
func wholeArcs(t *testing.T, r *balance.Ring, g balance.Goal) bool {
	t.Helper()
	task, err := balance.NewTask(r, g)
	if err != nil || g.Tolerance != "" {
		return false
	}
	for i := range r.Keyspaces {
		if len(r.Keyspaces[i].Density) > 0 {
			return false
		}
	}
	for _, c := range task.Circles {
		total := uint64(0)
		for _, v := range c.Nodes {
			total += task.Model.Ring.Nodes[v].Weight.Value()
		}
		for _, v := range c.Nodes {
			if r.Size().Lo*task.Model.Ring.Nodes[v].Weight.Value()%total != 0 {
				return false
			}
		}
	}
	return true
}

// TestPlanScaled checks that scaling a ring up, beyond what brute force can search, does not change its plan.
func TestPlanScaled(t *testing.T) {
	compared := 0
	for seed := range rings.Count(60) {
		rnd := rand.New(rand.NewPCG(uint64(seed), 3))
		n := 3 + rnd.IntN(5)
		r := rings.Small(rnd, n, []int{12, 15, 18, 20, 21, 24}[rnd.IntN(6)])
		g := balance.Goal{Mode: balance.ModePrimary}
		if rnd.IntN(2) == 0 && r.Nodes[1].Rack != "r0" {
			g.Mode = balance.ModeRack
			rings.PerRack(r)
		}
		if !wholeArcs(t, r, g) {
			continue
		}
		p, err := MakePlan(r, g)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		compared++
		for _, times := range []uint64{25, 1000, 1 << 59} {
			got, err := MakePlan(rings.Scaled(r, times), g)
			if err != nil {
				t.Errorf("seed %d: %d times: %v", seed, times, err)
				continue
			}
			if beside(got) && got.Summary.Moves <= p.Summary.Moves {
				continue // Two racks want the same token. The resulting shift makes the plans incomparable.
			}
			want := p.Summary.Bytes.Float() * float64(times)
			if got.Summary.Moves != p.Summary.Moves || !balance.NearlyEqual(got.Summary.Bytes.Float(), want) ||
				got.Summary.RackScore != p.Summary.RackScore {
				text, _ := json.Marshal(r)
				t.Errorf("seed %d: %d times: %d moves, %s bytes, score %d, %s; not %d, %.0f, %d: %s", seed, times,
					got.Summary.Moves, got.Summary.Bytes,
					got.Summary.RackScore, got.Summary.Proof, p.Summary.Moves, want, p.Summary.RackScore, text)
			}
		}
	}
	t.Log(compared)
}
