package vnode

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"helenus/balance"
	"helenus/internal/test/rings"
	"helenus/internal/test/testenv"
)

// joinAll grows a datacenter one node at a time, and calls look after each join.
func joinAll(t *testing.T, nodes, racks, tokens, factor int, look func(r *balance.Ring)) {
	t.Helper()
	r := joinedRing(t)
	r.Keyspaces[0].DCs["dc1"] = factor
	for i := range nodes {
		j := balance.Join{ID: fmt.Sprint("n", i), DC: "dc1", Rack: fmt.Sprint("r", i%racks)}
		at, err := JoinTokens(r, j, tokens, factor, 12345)
		if err != nil {
			t.Fatal(err)
		}
		r.Nodes = append(r.Nodes, balance.Node{ID: j.ID, DC: j.DC, Rack: j.Rack, Weight: balance.WeightOne, Tokens: at})
		if err := r.Check(); err != nil {
			t.Fatal(err)
		}
		look(r)
	}
}

// worstShare returns the largest ratio of a node's size to the mean size in its rack. Racks are not compared with each
// other, because replication decides how much each stores.
func worstShare(t *testing.T, r *balance.Ring) (worst float64) {
	t.Helper()
	m, err := balance.NewModel(r)
	if err != nil {
		t.Fatal(err)
	}
	stored, nodes := map[string]float64{}, map[string]float64{}
	all := balance.NewReplay(m).Stored
	for v := range r.Nodes {
		stored[r.Nodes[v].Rack] += all[v].Float()
		nodes[r.Nodes[v].Rack]++
	}
	for v := range r.Nodes {
		rack := r.Nodes[v].Rack
		worst = max(worst, all[v].Float()*nodes[rack]/stored[rack])
	}
	return worst
}

// TestJoinTokens grows datacenters: no node ever stores much more than its share.
func TestJoinTokens(t *testing.T) {
	testenv.Slow(t)
	for _, c := range []struct {
		racks, tokens, factor, nodes int
		most                         float64
	}{
		{1, 16, 3, 12, 1.02}, {2, 16, 3, 12, 1.08}, {3, 16, 3, 12, 1.02}, {5, 16, 3, 12, 1.08}, {1, 16, 1, 8, 1.02},
		{1, 16, 2, 8, 1.02},
		{1, 16, 5, 10, 1.08}, {1, 4, 3, 12, 1.12}, {3, 4, 3, 12, 1.04}, {1, 64, 3, 8, 1.01}, {1, 1, 3, 3, 1.01},
	} {
		worst := 0.0
		joinAll(t, c.nodes, c.racks, c.tokens, c.factor, func(r *balance.Ring) {
			w := worstShare(t, r)
			t.Logf("%+v, %d nodes: %.4f", c, len(r.Nodes), w)
			worst = max(worst, w)
		})
		if worst > c.most {
			t.Errorf("%+v: %.4f", c, worst)
		}
	}
}

// TestJoinTokensFirstNodes checks that the first nodes get a token in every part of the ring, that the third makes all
// ranges equal, and that the seed selects the slots.
func TestJoinTokensFirstNodes(t *testing.T) {
	var owners []string
	joinAll(t, 3, 1, 16, 3, func(r *balance.Ring) {
		if len(r.Nodes) < 3 {
			return
		}
		type claim struct {
			at   balance.Position
			node string
		}
		var all []claim
		for _, n := range r.Nodes {
			for i, p := range n.Tokens {
				if part := p.Fraction(1, 1<<60); part != balance.At(uint64(i)) {
					t.Errorf("%s: token %d lies in part %v", n.ID, i, part)
				}
				all = append(all, claim{p, n.ID})
			}
		}
		slices.SortFunc(all, func(a, b claim) int { return a.at.Compare(b.at) })
		for i := range all[1:] {
			if arc := balance.Distance(all[i].at, all[i+1].at, r.Size()); arc != balance.At((1<<64-1)/48) {
				t.Errorf("arc %d: %v", i, arc)
			}
		}
		for i := 0; i < len(all); i += 3 {
			owners = append(owners, all[i].node+all[i+1].node+all[i+2].node)
		}
	})
	slices.Sort(owners)
	if len(slices.Compact(owners)) < 5 {
		t.Errorf("orders of the nodes: %q, nearly always the same", owners)
	}
	r := joinedRing(t)
	j := balance.Join{ID: "n", DC: "dc1", Rack: "r0"}
	a, errA := JoinTokens(r, j, 16, 3, 1)
	b, errB := JoinTokens(r, j, 16, 3, 2<<40)
	again, _ := JoinTokens(r, j, 16, 3, 1)
	if errA != nil || errB != nil || slices.Equal(a, b) || !slices.Equal(a, again) {
		t.Errorf("JoinTokens errors = %v, %v, want none, and equal tokens only for equal seeds:\nseed 1: %v\n"+
			"other seed: %v\nseed 1 again: %v", errA, errB, a, b, again)
	}
}

// TestJoinTokensIrregularRings checks joins to rings that are not on a grid, that other datacenters' tokens are
// avoided, and that invalid input is rejected.
func TestJoinTokensIrregularRings(t *testing.T) {
	r := rings.Big(t, 2, 16, 1, 3, 0)
	if at, err := JoinTokens(r, balance.Join{ID: "n", DC: "dc1", Rack: "r0"}, 16, 3, 1); err != nil || len(at) != 16 {
		t.Errorf("JoinTokens on a ring of 2 nodes = %v, %v, want 16 tokens", at, err)
	}
	r = joinedRing(t)
	for i := range 6 { // the same seed gives the same grid
		j := balance.Join{ID: fmt.Sprint("n", i), DC: fmt.Sprint("dc", 1+i%2), Rack: "r0"}
		at, err := JoinTokens(r, j, 16, 3, 0)
		if err != nil {
			t.Fatal(err)
		}
		r.Nodes = append(r.Nodes, balance.Node{ID: j.ID, DC: j.DC, Rack: j.Rack, Weight: balance.WeightOne, Tokens: at})
		if err := r.Check(); err != nil {
			t.Fatal(err)
		}
		if i > 1 {
			if slot, ok := slotOf(at[0], r.Nodes[i%2].Tokens[0], balance.At((1<<64-1)/48)); !ok {
				t.Errorf("%s left the grid: %v, slot %d", j.ID, at[0], slot)
			}
		}
	}
	for _, c := range [][2]int{{0, 3}, {16, 0}, {16, balance.FactorMax + 1}, {balance.TokensMax + 1, 3}} {
		if _, err := JoinTokens(r, balance.Join{ID: "x", DC: "dc1", Rack: "r0"}, c[0], c[1], 1); err == nil {
			t.Errorf("%d tokens, factor %d: no error", c[0], c[1])
		}
	}
}

// worstAfterJoins lets a node with 16 tokens join for each letter, which is its rack. It returns the largest deviation
// from the mean at a replication factor. The tokens are allocated for factor 3.
func worstAfterJoins(t *testing.T, racks string, factor int, seed uint64) (worst float64) {
	t.Helper()
	r := joinedRing(t)
	r.Keyspaces[0].DCs["dc1"] = factor
	for i, rack := range racks {
		j := balance.Join{ID: fmt.Sprint("n", i), DC: "dc1", Rack: string(rack)}
		at, err := JoinTokens(r, j, 16, 3, seed*0x9e3779b97f4a7c15+uint64(i))
		if err != nil {
			t.Fatal(err)
		}
		r.Nodes = append(r.Nodes, balance.Node{ID: j.ID, DC: j.DC, Rack: j.Rack, Weight: balance.WeightOne, Tokens: at})
	}
	m, err := balance.NewModel(r)
	if err != nil {
		t.Fatal(err)
	}
	stored := balance.NewReplay(m).Stored
	mean := 0.0
	for _, s := range stored {
		mean += s.Float() / float64(len(stored))
	}
	for _, s := range stored {
		worst = max(worst, math.Abs(s.Float()/mean-1))
	}
	return worst
}

// TestJoinsInAnyOrder starts a new cluster rack by rack, and in random orders.
func TestJoinsInAnyOrder(t *testing.T) {
	testenv.Slow(t)
	for _, racks := range []string{"aaaaaa", "aaabbb", "aabbcc", "aaabbbccc", "aaaabbbbcccc"} {
		order := []byte(racks)
		for seed := range uint64(8) {
			if off := worstAfterJoins(t, string(order), 3, seed); off > 0.1 {
				t.Errorf("order %s, seed %d: a node is %.1f%% from its share", order, seed, 100*off)
			}
			rand.New(rand.NewPCG(seed, 0)).Shuffle(len(order), reflect.Swapper(order))
		}
	}
}

// TestJoinsOfLateRacks adds more racks than replicas, after the others are complete.
func TestJoinsOfLateRacks(t *testing.T) {
	testenv.Slow(t)
	for _, racks := range []string{"aabbccdd", "abcabcabcddd", "aaabbbcccddd", "aaaabbbbccccdddd", "aabbccddee"} {
		for seed := range uint64(4) {
			off := worstAfterJoins(t, racks, 3, seed)
			t.Logf("order %s, seed %d: %.1f%%", racks, seed, 100*off)
			if off > 0.2 {
				t.Errorf("order %s, seed %d: a node is %.1f%% from its share", racks, seed, 100*off)
			}
		}
	}
}

// TestFirstNodesAtFactorTwo checks what ctl status shows for a new cluster: the ownership of system_traces.
func TestFirstNodesAtFactorTwo(t *testing.T) {
	for _, racks := range []string{"aaa", "abc"} {
		for seed := range uint64(8) {
			if off := worstAfterJoins(t, racks, 2, seed); off > 0.04 { // one of 32 ranges is 3.1%
				t.Errorf("order %s, seed %d: a node is %.1f%% from its share", racks, seed, 100*off)
			}
		}
	}
}
