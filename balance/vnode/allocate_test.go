package vnode

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"helenus/balance"
	"helenus/internal/test/rings"
	"helenus/internal/test/testenv"
)

// mostOverMean returns the size of the fullest node divided by the mean size.
func mostOverMean(t *testing.T, r *balance.Ring) float64 {
	t.Helper()
	m, err := balance.NewModel(r)
	if err != nil {
		t.Fatal(err)
	}
	sum, most := 0.0, 0.0
	for _, s := range balance.NewReplay(m).Stored {
		sum, most = sum+s.Float(), max(most, s.Float())
	}
	return most / sum * float64(len(r.Nodes))
}

// carryOut returns the ring after all steps of a plan.
func carryOut(t *testing.T, r *balance.Ring, p *balance.Plan) *balance.Ring {
	t.Helper()
	for i := range p.Steps {
		var err error
		if r, err = balance.Apply(r, &p.Goal, &p.Steps[i]); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

// grow plans and applies one join or leave. If the tolerance cannot be reached, it only chooses the joining node's
// tokens and moves no others.
func grow(t *testing.T, r *balance.Ring, g balance.Goal) *balance.Ring {
	t.Helper()
	g.Tolerance = "0.005"
	p, err := makePlan(r, g)
	if err == nil {
		return carryOut(t, r, p)
	}
	var impossible *balance.Impossible
	if !errors.As(err, &impossible) || len(g.Join) != 1 {
		t.Fatal(err)
	}
	j := g.Join[0]
	at, err := allocate(r, j, 16, balance.Goal{})
	if err != nil {
		t.Fatal(err)
	}
	r = r.Clone()
	r.Nodes = append(r.Nodes, balance.Node{ID: j.ID, DC: j.DC, Rack: j.Rack, Weight: balance.WeightOne, Tokens: at})
	return r
}

// TestJoinsAgainstCassandra replays recorded joins and leaves, and checks that the fullest node is never fuller than
// with Cassandra's allocator.
func TestJoinsAgainstCassandra(t *testing.T) {
	testenv.Slow(t)
	data, err := os.ReadFile("testdata/allocate/cassandra.txt")
	if err != nil {
		t.Fatal(err)
	}
	var r *balance.Ring
	racks := ""
	events := 0
	eventsMax := rings.Count(12)
	sums := map[string][2]float64{}
	for _, line := range strings.Split(strings.TrimSpace(string(data)), "\n") {
		f := strings.Fields(line)
		switch f[0] {
		case "racks":
			racks = f[1]
			events = 0
			r = joinedRing(t)
			continue
		case "start":
			n := balance.Node{ID: f[1], DC: "dc1", Rack: f[2], Weight: balance.WeightOne}
			for _, s := range f[3:] {
				p, err := r.ParseToken(s)
				if err != nil {
					t.Fatal(err)
				}
				n.Tokens = append(n.Tokens, p)
			}
			r.Nodes = append(r.Nodes, n)
			continue
		case "#":
			continue
		}
		if events++; events > eventsMax {
			continue
		}
		if f[0] == "join" {
			r = grow(t, r, balance.Goal{Join: []balance.Join{{ID: f[1], DC: "dc1", Rack: f[2]}}})
		} else {
			r = grow(t, r, balance.Goal{Leave: []string{f[1]}})
		}
		theirs, err := strconv.ParseFloat(f[len(f)-1], 64)
		if err != nil {
			t.Fatal(err)
		}
		ours := mostOverMean(t, r)
		if ours > theirs+1e-6 {
			t.Errorf("%s racks, event %d (%s %s): %.4f, Cassandra %.4f", racks, events, f[0], f[1], ours, theirs)
		}
		s := sums[racks]
		sums[racks] = [2]float64{s[0] + ours, s[1] + theirs}
	}
	for racks, s := range sums {
		n := float64(min(eventsMax, 100))
		t.Logf("%s racks: most over mean %.4f on average, Cassandra %.4f", racks, s[0]/n, s[1]/n)
	}
}

func joinedRing(t *testing.T) *balance.Ring {
	t.Helper()
	r, err := balance.NewRing(balance.Murmur3)
	if err != nil {
		t.Fatal(err)
	}
	r.Keyspaces = []balance.Keyspace{{Name: "ks", Strategy: balance.NetworkStrategy, DCs: map[string]int{"dc1": 3}}}
	return r
}

// TestTwoRacksForThreeReplicas grows a ring that Cassandra's allocator rejects.
func TestTwoRacksForThreeReplicas(t *testing.T) {
	r := rings.Big(t, 4, 16, 2, 3, 0)
	for i := range 6 {
		r = grow(t, r,
			balance.Goal{Join: []balance.Join{{ID: fmt.Sprint("new", i), DC: "dc1", Rack: fmt.Sprint("r", i%2)}}})
		if most := mostOverMean(t, r); i%2 == 1 && most > 1.0051 {
			t.Errorf("%d nodes: the fullest stores %.4f of the mean", len(r.Nodes), most)
		}
	}
}

// TestAllocateAlone checks that, without moving other tokens, a joining node gets its share and no node gains data.
func TestAllocateAlone(t *testing.T) {
	for _, racks := range []int{1, 2, 3, 5} {
		r := rings.Big(t, 15, 16, racks, 3, 0)
		before := mostOverMean(t, r) / 15
		at, err := allocate(r, balance.Join{ID: "new", DC: "dc1", Rack: "r0"}, 16, balance.Goal{})
		if err != nil || len(at) != 16 {
			t.Fatalf("allocate = %d tokens, %v, want 16", len(at), err)
		}
		r.Nodes = append(r.Nodes, balance.Node{ID: "new", DC: "dc1", Rack: "r0", Weight: balance.WeightOne, Tokens: at})
		if err := r.Check(); err != nil {
			t.Fatal(err)
		}
		if after := mostOverMean(t, r) / 16; after > before+1e-9 {
			t.Errorf("%d racks: the fullest node stores %.4f of all, before %.4f", racks, after, before)
		}
	}
}
