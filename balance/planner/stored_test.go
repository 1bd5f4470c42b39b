package planner

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"helenus/balance"
	"helenus/internal/test/rings"
	"helenus/internal/test/testenv"
)

// storedPlans is a file with a line for each of storedCases, which records how good its plan was when the file was
// written.
const storedPlans = "testdata/plans.txt"

// storedCase is a ring and the goal to plan for.
type storedCase struct {
	name string
	ring *balance.Ring
	goal balance.Goal
}

// storedCases are rings of every kind that planners treat differently: few and many nodes,
// one token and several, one rack and three, weights, uneven data, joins and leaves.
func storedCases(t *testing.T) (out []storedCase) {
	add := func(name string, r *balance.Ring, g balance.Goal) {
		if len(r.Nodes[0].Tokens) > 1 && g.Tolerance == "" {
			g.Tolerance = "0.05"
		}
		out = append(out, storedCase{fmt.Sprintf("%s-%dx%d", name, len(r.Nodes), len(r.Nodes[0].Tokens)), r, g})
	}
	for _, nodes := range []int{4, 6, 7, 8, 9, 10, 12, 15, 24, 48} {
		for _, factor := range []int{1, 2, 3} {
			add(fmt.Sprint("rf", factor), randomTokens(t, nodes, 1, 1, factor), balance.Goal{})
		}
		add("racks", randomTokens(t, nodes, 1, 3, 3), balance.Goal{})
		add("racks4", randomTokens(t, nodes, 1, 4, 3), balance.Goal{})
		add("replicated", randomTokens(t, nodes, 1, 1, 2), balance.Goal{Mode: balance.ModeReplicated})
		add("tolerance", randomTokens(t, nodes, 1, 1, 3), balance.Goal{Tolerance: "0.05"})
		add("bytes-first", randomTokens(t, nodes, 1, 1, 2), balance.Goal{Objective: []string{balance.ByBytes}})
		add("join", randomTokens(t, nodes, 1, 1, 2),
			balance.Goal{Join: []balance.Join{{ID: "new", DC: "dc1", Rack: "r0"}}})
		add("leave", randomTokens(t, nodes, 1, 1, 2), balance.Goal{Leave: []string{"n1"}})
		weighted := randomTokens(t, nodes, 1, 1, 2)
		weighted.Nodes[1].Weight *= 2
		add("weight", weighted, balance.Goal{})
		add("data", unevenData(randomTokens(t, nodes, 1, 1, 1)), balance.Goal{})
		add("data-rf3", unevenData(randomTokens(t, nodes, 1, 1, 3)), balance.Goal{})
	}
	for _, size := range [][2]int{{6, 8}, {12, 4}, {12, 16}, {30, 16}} {
		ring := func(racks int) *balance.Ring { return randomTokens(t, size[0], size[1], racks, 3) }
		add("rf3", ring(1), balance.Goal{})
		add("racks", ring(3), balance.Goal{})
		add("primary", ring(1), balance.Goal{Mode: balance.ModePrimary})
		add("bytes-first", ring(1), balance.Goal{Objective: []string{balance.ByBytes}})
		add("join", ring(1), balance.Goal{Join: []balance.Join{{ID: "new", DC: "dc1", Rack: "r0"}}})
		add("leave", ring(1), balance.Goal{Leave: []string{"n1"}})
		add("data", unevenData(ring(1)), balance.Goal{})
	}
	return out
}

// randomTokens returns a Murmur3 ring with random tokens. The result is deterministic.
func randomTokens(t *testing.T, nodes, tokens, racks, factor int) *balance.Ring {
	r := rings.Big(t, nodes, tokens, racks, factor, 0)
	rnd := rand.New(rand.NewPCG(uint64(nodes*100+tokens), uint64(racks*10+factor)))
	for i := range r.Nodes {
		for k := range r.Nodes[i].Tokens {
			r.Nodes[i].Tokens[k] = balance.At(rnd.Uint64())
		}
	}
	return r
}

// unevenData gives each sixteenth of the ring a different number of bytes per token.
func unevenData(r *balance.Ring) *balance.Ring {
	for i := range uint64(16) {
		r.Keyspaces[0].Density = append(r.Keyspaces[0].Density,
			balance.Density{After: balance.At(i << 60), Factor: balance.Decimal(fmt.Sprint(1 + i*7%5))})
	}
	return r
}

// storedPlan is a line of the file.
type storedPlan struct {
	name         string
	moves, score int
	bytes, bound float64
	proof        string
}

func (p storedPlan) String() string {
	return fmt.Sprintf("%-22s %3d moves %10.4g bytes, bound %10.4g, rack score %d, %s", p.name, p.moves, p.bytes,
		p.bound, p.score, p.proof)
}

// TestPlansNoWorse checks that plans are no worse than the recorded ones, and logs plans and bounds that have improved.
// To record the improvements, run: go test ./balance/planner -run PlansNoWorse -rewrite
func TestPlansNoWorse(t *testing.T) {
	testenv.NeedLong(t)
	text, err := os.ReadFile(storedPlans)
	rewrite := testenv.Rewrite() && !testing.Short()
	if err != nil && !rewrite {
		t.Fatal(err)
	}
	stored := map[string]storedPlan{}
	for line := range strings.Lines(string(text)) {
		var s storedPlan
		if _, err := fmt.Sscanf(line, "%s %d moves %g bytes, bound %g, rack score %d, %s", &s.name, &s.moves, &s.bytes,
			&s.bound, &s.score, &s.proof); err != nil {
			t.Fatalf("%s: %q: %v", storedPlans, line, err)
		}
		stored[s.name] = s
	}
	var out bytes.Buffer
	for i, c := range storedCases(t) {
		if testing.Short() && i%4 != 0 {
			continue
		}
		now := storedPlan{name: c.name, proof: "impossible"}
		p, err := MakePlan(c.ring, c.goal)
		if err == nil {
			now = storedPlan{c.name, p.Summary.Moves, p.Summary.RackScore, p.Summary.Bytes.Float(),
				p.Summary.LowerBound.Float(), p.Summary.Proof}
		}
		fmt.Fprintln(&out, now)
		was, ok := stored[c.name]
		if !ok || now.String() == was.String() {
			continue
		}
		t.Logf("was %v\n        now %v", was, now)
		if worse(&now, &was, &c.goal) {
			t.Errorf("%s: the plan is worse than it was", c.name)
		}
	}
	if rewrite {
		if err := os.WriteFile(storedPlans, out.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// worse reports whether now is worse than was, by the goal's order of priority. Bytes are recorded with four digits.
func worse(now, was *storedPlan, g *balance.Goal) bool {
	if (now.proof == "impossible") != (was.proof == "impossible") {
		return now.proof == "impossible"
	}
	bytesMore := now.bytes > was.bytes*1.0005
	if len(g.Objective) > 0 && g.Objective[0] == balance.ByBytes && now.bytes != was.bytes {
		return bytesMore
	}
	return now.moves > was.moves || (now.moves == was.moves && bytesMore)
}
