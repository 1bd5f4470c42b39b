// Package rings generates token rings for the tests of the balance planners. It also holds the optimal plans for 2,011
// small rings, found by a brute-force solver (testdata/walk.txt).
package rings

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"helenus/balance"
	"helenus/internal/test/testenv"
)

// Big returns a Murmur3 ring with random tokens, which are the same in every run. If jitter is positive, the tokens are
// evenly spaced instead, with a random offset that is proportional to jitter. In that case tokens must be 1.
func Big(tb testing.TB, nodes, tokens, racks, rf int, jitter float64) *balance.Ring {
	tb.Helper()
	r, err := balance.NewRing(balance.Murmur3)
	if err != nil {
		tb.Fatal(err)
	}
	rnd := rand.New(rand.NewPCG(uint64(nodes), uint64(tokens)))
	for i := range nodes {
		n := balance.Node{ID: fmt.Sprint("n", i), DC: "dc1", Rack: fmt.Sprint("r", i%racks), Weight: balance.WeightOne}
		for range tokens {
			p := balance.At(rnd.Uint64())
			if jitter > 0 {
				p = r.Size().Fraction(uint64(i),
					uint64(nodes)).Add(balance.At(uint64(rnd.Float64() * jitter * (1 << 63) / float64(nodes) * 2)))
			}
			n.Tokens = append(n.Tokens, p)
		}
		r.Nodes = append(r.Nodes, n)
	}
	r.Keyspaces = []balance.Keyspace{{Name: "ks", Strategy: balance.NetworkStrategy, DCs: map[string]int{"dc1": rf}}}
	return r
}

// Parsed parses a ring from JSON.
func Parsed(t *testing.T, text string) *balance.Ring {
	t.Helper()
	r, err := balance.Parse([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// Count returns how many random cases a test should try. That is HELENUS_SEEDS if it is set. Otherwise it is the
// argument, or a quarter of the argument with -short.
func Count(usual int) int {
	if testing.Short() {
		usual = (usual + 3) / 4
	}
	return int(testenv.Seeds(uint64(usual)))
}

// Small returns a ring of n single-token nodes in one datacenter, on a token space of the given size.
func Small(rnd *rand.Rand, n, size int) *balance.Ring {
	r := &balance.Ring{Min: new(big.Int), Circumference: big.NewInt(int64(size))}
	racks := 1 + rnd.IntN(3)
	free := rnd.Perm(size)
	for i := range n {
		r.Nodes = append(r.Nodes,
			balance.Node{
				ID:     fmt.Sprint("n", i),
				DC:     "d",
				Rack:   fmt.Sprint("r", i%racks),
				Weight: balance.WeightOne,
				Tokens: []balance.Position{balance.At(uint64(free[i]))},
			})
	}
	for k := range 1 + rnd.IntN(4)/3 {
		space := balance.Keyspace{Name: fmt.Sprint("k", k), PerToken: balance.Decimal(strconv.Itoa(1 + rnd.IntN(3)))}
		rf := 1 + rnd.IntN(min(3, n))
		if rnd.IntN(2) == 0 {
			space.Strategy, space.RF = balance.SimpleStrategy, rf
		} else {
			space.Strategy, space.DCs = balance.NetworkStrategy, map[string]int{"d": rf}
		}
		r.Keyspaces = append(r.Keyspaces, space)
	}
	return r
}

// PerRack gives every keyspace as many replicas as there are racks.
func PerRack(r *balance.Ring) {
	racks := map[string]bool{}
	for _, n := range r.Nodes {
		racks[n.Rack] = true
	}
	for i := range r.Keyspaces {
		k := &r.Keyspaces[i]
		k.Strategy = balance.NetworkStrategy
		k.RF = 0
		k.DCs = map[string]int{"d": len(racks)}
	}
}

func randomGoal(rnd *rand.Rand) balance.Goal {
	g := balance.Goal{Mode: []string{balance.ModePrimary, balance.ModeRack, balance.ModeReplicated}[rnd.IntN(3)]}
	g.Racks = []string{balance.RacksTiebreak, balance.RacksIgnore, balance.RacksTiebreak,
		balance.RacksRequire}[rnd.IntN(4)]
	switch rnd.IntN(6) {
	case 0:
		g.Objective = []string{balance.ByBytes, balance.ByMoves, balance.ByRack}
	case 1:
		g.Objective = []string{balance.ByMoves, balance.ByRack, balance.ByBytes}
	}
	return g
}

// walkSize returns a token space small enough for the brute-force solver.
func walkSize(rnd *rand.Rand, g balance.Goal, n int) int {
	sizes := []int{12, 14, 15, 18, 20, 21}
	switch {
	case len(g.Objective) > 0 && g.Objective[0] == balance.ByBytes:
		return []int{8, 9, 10, 12, 12, 10, 9, 8}[n]
	case g.Mode == balance.ModeReplicated || g.Racks == balance.RacksRequire || (n > 5 && g.Tolerance != ""):
		sizes = []int{10, 12, 14}
	}
	return sizes[rnd.IntN(len(sizes))]
}

// RandomCase returns a ring of up to `most` nodes and a goal. Some cases have weights, a tolerance, uneven data, two
// datacenters, or joining and leaving nodes.
func RandomCase(rnd *rand.Rand, most int) (r *balance.Ring, g balance.Goal) {
	n, mixed := 2+rnd.IntN(most-1), rnd.IntN(2) == 0
	g = randomGoal(rnd)
	if mixed {
		g.Tolerance = []balance.Decimal{"", "0.2", "0.4"}[rnd.IntN(3)]
	}
	r = Small(rnd, n, walkSize(rnd, g, n))
	if mixed {
		mix(rnd, r)
	}
	if g.Mode == balance.ModeRack && r.Nodes[n-1].DC == "d" {
		PerRack(r)
	}
	if rnd.IntN(4) == 0 {
		g.Join = []balance.Join{{ID: r.Nodes[n-1].ID, DC: r.Nodes[n-1].DC, Rack: r.Nodes[n-1].Rack}}
		r.Nodes = r.Nodes[:n-1]
	}
	if len(r.Nodes) > 1 && rnd.IntN(4) == 0 {
		g.Leave = []string{r.Nodes[0].ID}
	}
	return r, g
}

func mix(rnd *rand.Rand, r *balance.Ring) {
	if rnd.IntN(2) == 0 {
		r.Nodes[0].Weight *= 2
	}
	if n := len(r.Nodes); rnd.IntN(3) == 0 && n > 2 {
		for i := range r.Nodes {
			r.Nodes[i].DC = []string{"d", "e"}[i%2]
		}
		for i := range r.Keyspaces {
			r.Keyspaces[i].Strategy = balance.NetworkStrategy
			r.Keyspaces[i].RF = 0
			r.Keyspaces[i].DCs = map[string]int{"d": 1 + rnd.IntN(2), "e": 1}
		}
	}
	if rnd.IntN(4) == 0 {
		r.Keyspaces[0].Density = []balance.Density{{After: balance.At(2), Factor: "2"},
			{After: balance.At(5), Factor: "1"}}
	}
}

//go:embed testdata/walk.txt
var walkText string

// Optimum is the cost and score of the best plan.
type Optimum struct{ Moves, Bytes, Score int }

// Walked is the brute-force solver's result for one seed: a line of testdata/walk.txt.
type Walked struct {
	Optimum
	OK  bool
	Sum uint32 // checksum of the ring and the goal
}

func (w Walked) String() string {
	return fmt.Sprintf("%08x %v %d %d %d", w.Sum, w.OK, w.Moves, w.Bytes, w.Score)
}

// WalkedCase returns the test case that the given seed stands for in testdata/walk.txt: a ring, a goal, and the JSON of
// both.
func WalkedCase(t *testing.T, seed int) (r *balance.Ring, g balance.Goal, text string) {
	t.Helper()
	r, g = RandomCase(rand.New(rand.NewPCG(uint64(seed), 2)), 7)
	ring, _ := json.Marshal(r)
	goal, err := json.Marshal(g)
	if err != nil {
		t.Fatal(err)
	}
	return r, g, string(ring) + "\n" + string(goal)
}

// Scaled returns a copy of r with the token space and all positions multiplied by times.
func Scaled(r *balance.Ring, times uint64) *balance.Ring {
	out := r.Clone()
	out.Circumference = r.Size().Times(times).Big()
	for i := range out.Nodes {
		out.Nodes[i].Tokens[0] = out.Nodes[i].Tokens[0].Times(times)
	}
	for i := range out.Keyspaces {
		data := out.Keyspaces[i].Density
		for k := range data {
			data[k].After = data[k].After.Times(times)
		}
	}
	return out
}

// WalkedSeeds calls visit with each seed in testdata/walk.txt and the brute-force solver's result for it. It stops
// after the given number of seeds, unless that number is negative.
func WalkedSeeds(t *testing.T, most int, visit func(seed int, want Walked)) {
	t.Helper()
	for i, line := range strings.Split(strings.TrimSpace(walkText), "\n") {
		if i == most {
			return
		}
		var seed int
		var want Walked
		if _, err := fmt.Sscanf(line, "%d %x %t %d %d %d", &seed, &want.Sum, &want.OK, &want.Moves, &want.Bytes,
			&want.Score); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		visit(seed, want)
	}
}
