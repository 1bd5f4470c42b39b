package planner

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus/balance"
	"helenus/internal/test/rings"
	"helenus/internal/test/testenv"
)

// rival is a common way to balance a ring of single tokens without this planner. rings returns the evenly spaced rings
// that it considers, and seats assigns the nodes to the slots of one of them.
type rival struct {
	name  string
	rings func(r *balance.Ring) [][]balance.Position
	// seats returns the slot of each node, with the nodes in ring order.
	seats func(r *balance.Ring, slots []balance.Position) []int
}

// inRingOrder returns all assignments that keep the nodes in ring order: node i gets slot i+k, for each k.
func inRingOrder(r *balance.Ring, n int) (out [][]int) {
	for turn := range n {
		seats := make([]int, n)
		for i := range seats {
			seats[i] = (i + turn) % n
		}
		out = append(out, seats)
	}
	return out
}

// evenSlots returns the evenly spaced ring that contains the token first.
func evenSlots(r *balance.Ring, first balance.Position) (out []balance.Position) {
	n := len(r.Nodes)
	for i := range n {
		out = append(out, balance.Advance(first, r.Size().Fraction(uint64(i), uint64(n)), r.Size()))
	}
	slices.SortFunc(out, balance.Position.Compare)
	return out
}

// ringOrder returns the indexes of the nodes, sorted by token.
func ringOrder(r *balance.Ring) []int {
	order := make([]int, len(r.Nodes))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return r.Nodes[a].Tokens[0].Compare(r.Nodes[b].Tokens[0]) })
	return order
}

// evenRings returns, for each current token, the evenly spaced ring that contains it.
func evenRings(r *balance.Ring) (out [][]balance.Position) {
	for i := range r.Nodes {
		out = append(out, evenSlots(r, r.Nodes[i].Tokens[0]))
	}
	return out
}

// leastDistance returns the order-preserving assignment in which the nodes move the shortest total distance.
func leastDistance(r *balance.Ring, slots []balance.Position) (seats []int) {
	best := -1.0
	for _, way := range inRingOrder(r, len(slots)) {
		if d := distance(r, slots, way); best < 0 || d < best {
			best, seats = d, way
		}
	}
	return seats
}

// fewestMoves returns the order-preserving assignment that needs the fewest moves.
func fewestMoves(r *balance.Ring, slots []balance.Position) (seats []int) {
	for _, way := range inRingOrder(r, len(slots)) {
		if seats == nil || fewer(r, slots, way, slots, seats) {
			seats = way
		}
	}
	return seats
}

// fewer reports whether assignment a needs fewer moves than b, or equally many over a shorter total distance.
func fewer(r *balance.Ring, slotsA []balance.Position, a []int, slotsB []balance.Position, b []int) bool {
	moves := func(slots []balance.Position, seats []int) (n int) {
		for i, node := range ringOrder(r) {
			if r.Nodes[node].Tokens[0] != slots[seats[i]] {
				n++
			}
		}
		return n
	}
	if x, y := moves(slotsA, a), moves(slotsB, b); x != y {
		return x < y
	}
	return distance(r, slotsA, a) < distance(r, slotsB, b)
}

// distance returns the total distance that the nodes move.
func distance(r *balance.Ring, slots []balance.Position, seats []int) (sum float64) {
	for i, node := range ringOrder(r) {
		d := balance.Distance(r.Nodes[node].Tokens[0], slots[seats[i]], r.Size()).Float()
		sum += min(d, r.Size().Float()-d)
	}
	return sum
}

var rivals = []rival{
	{"distance rule", evenRings, fewestMoves},
	{"calculator", func(r *balance.Ring) [][]balance.Position {
		return [][]balance.Position{evenSlots(r, balance.Position{})}
	}, func(r *balance.Ring, slots []balance.Position) []int {
		return inRingOrder(r, len(slots))[0]
	}},
	{"host names", func(r *balance.Ring) [][]balance.Position { return evenRings(r)[:1] },
		func(r *balance.Ring, slots []balance.Position) []int {
			order := ringOrder(r)
			byName := slices.Clone(order)
			slices.SortFunc(byName, func(a, b int) int { return strings.Compare(r.Nodes[a].ID, r.Nodes[b].ID) })
			seats := make([]int, len(slots))
			for slot, node := range byName {
				seats[slices.Index(order, node)] = slot
			}
			return seats
		}},
}

// bring moves the nodes to their assigned slots, and returns the number of moves and the bytes streamed. A node waits
// until its target is free.
func bring(t *testing.T, r *balance.Ring, slots []balance.Position, seats []int) (moves int, bytes float64) {
	t.Helper()
	m, err := balance.NewModel(r)
	if err != nil {
		t.Fatal(err)
	}
	re := balance.NewReplay(m)
	order := ringOrder(r)
	var todo []balance.Action
	for i, v := range order {
		if at := r.Nodes[v].Tokens[0]; at != slots[seats[i]] {
			todo = append(todo, balance.Action{Kind: balance.MoveNode, Node: v, From: []balance.Position{at},
				To: []balance.Position{slots[seats[i]]}})
		}
	}
	for len(todo) > 0 {
		next := -1
		for i, a := range todo { // Prefer a move that does not pass another node.
			if re.Owner(a.To[0]) >= 0 {
				continue
			}
			if next < 0 {
				next = i
			}
			if !passes(re, r.Size(), a) {
				next = i
				break
			}
		}
		if next < 0 {
			t.Fatal("nobody can move")
		}
		bytes += re.Apply(todo[next], nil).Bytes.Float()
		todo = slices.Delete(todo, next, next+1)
		moves++
	}
	return moves, bytes
}

// passes reports whether another token lies on the shorter route between a move's source and target.
func passes(re *balance.Replay, size balance.Position, a balance.Action) bool {
	l := re.Layout(0)
	from, to := a.From[0], a.To[0]
	forward := balance.Distance(from, to, size)
	if size.Half().Less(forward) {
		from, to = to, from
	}
	i, there := l.Index(from)
	if there && from == a.From[0] {
		i++
	}
	next := l.Tokens[i%len(l.Tokens)]
	return next != a.From[0] && balance.Distance(from, next, size).Less(balance.Distance(from, to, size))
}

// least returns the rival's best ring and assignment: the one with the fewest moves and, among those, the shortest
// total distance.
func (v rival) least(r *balance.Ring) (slots []balance.Position, seats []int) {
	for _, ring := range v.rings(r) {
		if way := v.seats(r, ring); slots == nil || fewer(r, ring, way, slots, seats) {
			slots, seats = ring, way
		}
	}
	return slots, seats
}

// TestNeverWorseThanRivals checks that, on larger rings, no rival needs fewer moves than the plan, or streams less with
// equally many.
func TestNeverWorseThanRivals(t *testing.T) {
	sum := map[string]float64{}
	rounds := rings.Count(12)
	for seed := range rounds {
		rnd := rand.New(rand.NewPCG(uint64(seed), 4))
		n, rf := 8+rnd.IntN(60), 1+seed%3
		r := rings.Big(t, n, 1, 1, rf, 0)
		for i := range r.Nodes {
			r.Nodes[i].Tokens[0] = balance.At(rnd.Uint64())
		}
		p, err := MakePlan(r, balance.Goal{})
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range rivals {
			slots, seats := v.least(r)
			moves, bytes := bring(t, r, slots, seats)
			if p.Summary.Moves > moves || (p.Summary.Moves == moves && p.Summary.Bytes.Float() > bytes*(1+1e-9)) {
				t.Errorf("seed %d, %d nodes, RF %d: plan %d moves, %s bytes; %s %d moves, %.0f bytes",
					seed, n, rf, p.Summary.Moves, p.Summary.Bytes, v.name, moves, bytes)
			}
			sum[v.name] += bytes / p.Summary.Bytes.Float() / float64(rounds)
		}
	}
	for _, v := range rivals {
		t.Logf("%s: %.2f times the plan's bytes on average", v.name, sum[v.name])
	}
}

// TestGap reports how far plans are above the bound.
func TestGap(t *testing.T) {
	testenv.Slow(t)
	rounds := rings.Count(1)
	for _, n := range []int{100, 1000} {
		for _, c := range []struct{ racks, rf int }{{1, 1}, {1, 2}, {1, 3}, {3, 3}} {
			if testing.Short() && n > 100 {
				continue
			}
			gap := 0.0
			for seed := range rounds {
				rnd := rand.New(rand.NewPCG(uint64(seed), 5))
				r := rings.Big(t, n, 1, c.racks, c.rf, 0)
				for i := range r.Nodes {
					r.Nodes[i].Tokens[0] = balance.At(rnd.Uint64())
				}
				p, err := MakePlan(r, balance.Goal{})
				if err != nil {
					t.Fatal(err)
				}
				if p.Summary.Gap < 0 || p.Summary.Gap > 0.25 {
					t.Errorf("%d nodes, %d racks, RF %d: gap %v", n, c.racks, c.rf, p.Summary.Gap)
				}
				gap += p.Summary.Gap / float64(rounds)
			}
			t.Logf("%d nodes, %d racks, RF %d: %.1f %% above the bound on average", n, c.racks, c.rf, 100*gap)
		}
	}
}
