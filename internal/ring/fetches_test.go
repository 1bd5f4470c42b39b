package ring

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"helenus"
	"helenus/internal/token"
)

// ringOf makes a placement of nodes with random tokens.
func ringOf(t *testing.T, nodes []Node, s Strategy) *Placement {
	t.Helper()
	return NewPlacement(s, NewTopology(nodes))
}

// TestCopiesKeepQuorums changes the ring repeatedly while it tracks which replicas have each write. A random quorum
// acknowledges each write, and each fetch uses the permitted sources that have the fewest writes. No read quorum may
// ever miss a write.
func TestCopiesKeepQuorums(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 4))
	copies := 0
	for round := range 400 {
		nodes := []Node{}
		next := byte(0)
		join := func() {
			next++
			n := node(next, fmt.Sprint("dc", rnd.IntN(2)), fmt.Sprint("r", rnd.IntN(3)))
			for range 1 + rnd.IntN(3) {
				n.Tokens = append(n.Tokens, token.FromInt64(rnd.Int64N(1000)))
			}
			nodes = append(nodes, n)
		}
		for range 2 + rnd.IntN(5) {
			join()
		}
		s := anyStrategy(t, rnd)
		p := ringOf(t, nodes, s)
		tok := token.FromInt64(rnd.Int64N(1000))
		var holders map[helenus.HostID]bool // of one write
		var at []quorumScope                // whose quorums must find it
		for step := range 6 {
			if holders == nil {
				holders, at = acknowledge(rnd, p, tok)
			}
			for range 1 + rnd.IntN(3) { // as one movement
				i := rnd.IntN(len(nodes))
				switch rnd.IntN(7) {
				case 0, 1:
					join()
				case 2, 3:
					if len(nodes) > 1 {
						nodes = slices.Delete(nodes, i, i+1)
					}
				case 4, 5:
					nodes[i].Tokens = []token.Token{token.FromInt64(rnd.Int64N(1000))}
				case 6:
					s = anyStrategy(t, rnd)
				}
			}
			q := ringOf(t, nodes, s)
			if holders != nil {
				holders = follow(rnd, holders, FetchesBetween(p, q, Roles{}), q, tok)
				copies += len(holders)
				at = stillFound(at, p.Strategy, q, tok)
			}
			if len(q.Replicas(tok)) == 0 { // metadata refuses that
				break
			}
			was := p
			p = q
			if quorumMisses(p, tok, holders, at) {
				t.Fatalf("round %d step %d: from %+v (%s) to %+v (%s): a quorum of %v misses a write that %v hold",
					round, step, was.Strategy, ids(was.Replicas(tok)), p.Strategy, ids(p.Replicas(tok)), at, holders)
			}
		}
	}
	if copies == 0 {
		t.Error("no write was ever followed")
	}
}

// anyStrategy returns either a SimpleStrategy or a NetworkTopologyStrategy with one or two datacenters.
func anyStrategy(t *testing.T, rnd *rand.Rand) Strategy {
	if rnd.IntN(3) == 0 {
		return Simple{1 + rnd.IntN(4)}
	}
	factors := map[string]string{"dc0": fmt.Sprint(rnd.IntN(5)), "dc1": fmt.Sprint(1 + rnd.IntN(3))}
	if rnd.IntN(4) == 0 {
		delete(factors, "dc1")
		factors["dc0"] = fmt.Sprint(1 + rnd.IntN(4))
	}
	return mustStrategy(t, NetworkName, factors)
}

// TestCopiesOfNewDatacenter checks the first replica in a datacenter. It serves local quorum reads by itself, so
// copying from just one old replica is not enough.
func TestCopiesOfNewDatacenter(t *testing.T) {
	nodes := []Node{node(1, "a", "r", 10), node(2, "a", "r", 20), node(3, "a", "r", 30), node(4, "b", "r", 40)}
	before := ringOf(t, nodes, Simple{3})
	after := ringOf(t, nodes, mustStrategy(t, NetworkName, map[string]string{"a": "2", "b": "1"}))
	found := false
	for _, c := range FetchesBetween(before, after, Roles{}) {
		if c.Range.Contains(token.FromInt64(5)) && c.To.HostID == (helenus.HostID{4}) {
			found = true
			if c.Predecessor != nil || len(c.From) != 1 || c.From[0].Count != 2 {
				t.Errorf("it copies %+v", c)
			}
		}
	}
	if !found {
		t.Error("it copies nothing")
	}
}

// acknowledge stores a write on a quorum: that of each datacenter, of one datacenter, or of all replicas. It returns
// the nodes that have the write and the scopes in which quorum reads must find it, or nil if there are too few
// replicas.
func acknowledge(rnd *rand.Rand, p *Placement, tok token.Token) (map[helenus.HostID]bool, []quorumScope) {
	at := quorumScopes(p.Strategy)
	if len(at) == 0 {
		return nil, nil
	}
	switch rnd.IntN(3) {
	case 0:
		at = at[rnd.IntN(len(at)):][:1]
	case 1:
		at = []quorumScope{{all: true, factor: p.Strategy.Factor()}}
	}
	holders := map[helenus.HostID]bool{}
	for _, place := range at {
		nodes := slices.Clone(place.nodesIn(p.Replicas(tok)))
		if len(nodes) < quorum(place.factor) {
			return nil, nil
		}
		rnd.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		for _, n := range nodes[:quorum(place.factor)] {
			holders[n.HostID] = true
		}
	}
	return holders, at
}

// stillFound returns the scopes in which quorum reads must find a write after the ring has changed. They are the same
// as before, unless such a scope is gone or the strategy now counts quorums differently. In those cases the write must
// be found in every scope.
func stillFound(at []quorumScope, before Strategy, q *Placement, tok token.Token) []quorumScope {
	_, was := before.(*Network)
	_, is := q.Strategy.(*Network)
	if was != is {
		return quorumScopes(q.Strategy)
	}
	out := slices.Clone(at)
	for i, place := range at {
		if place.all {
			out[i].factor = q.Strategy.Factor()
		} else {
			out[i].factor = q.Strategy.FactorIn(place.dc)
			if len(place.nodesIn(q.Replicas(tok))) == 0 {
				return quorumScopes(q.Strategy)
			}
		}
	}
	return out
}

// follow returns the nodes that have the write after all fetches are done and the former replicas have deleted it.
func follow(
	rnd *rand.Rand, holders map[helenus.HostID]bool, copies []RangeFetch, q *Placement, tok token.Token,
) map[helenus.HostID]bool {
	after := map[helenus.HostID]bool{}
	for _, n := range q.Replicas(tok) {
		after[n.HostID] = holders[n.HostID]
	}
	for _, c := range copies {
		if !c.Range.Contains(tok) {
			continue
		}
		if c.Predecessor != nil && rnd.IntN(4) > 0 {
			after[c.To.HostID] = after[c.To.HostID] || holders[c.Predecessor.HostID]
			continue
		}
		if c.Handover.CoveredBy(func(n *Node) bool { return !holders[n.HostID] }) {
			continue // the holders may all be down, and the others are taken for enough
		}
		for _, g := range c.From {
			nodes := slices.Clone(g.Nodes) // those without the write first
			slices.SortFunc(nodes, func(a, b *Node) int { return btoi(holders[a.HostID]) - btoi(holders[b.HostID]) })
			for _, n := range nodes[:g.Count] {
				after[c.To.HostID] = after[c.To.HostID] || holders[n.HostID]
			}
		}
	}
	return after
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

// quorumMisses reports whether some quorum in one of the scopes lacks the write.
func quorumMisses(p *Placement, tok token.Token, holders map[helenus.HostID]bool, at []quorumScope) bool {
	if holders == nil {
		return false
	}
	for _, place := range at {
		nodes := place.nodesIn(p.Replicas(tok))
		lacking := 0
		for _, n := range nodes {
			lacking += btoi(!holders[n.HostID])
		}
		if lacking >= quorum(place.factor) {
			return true
		}
	}
	return false
}

// TestCopiesWithoutDatacenters follows a QUORUM write through many replacements and changes of the
// replication factors in two or three datacenters. Each copy misses the write whenever CoveredBy lets
// it do without the replicas that have it.
func TestCopiesWithoutDatacenters(t *testing.T) {
	rnd := rand.New(rand.NewPCG(5, 6))
	tok := token.FromInt64(0)
	for round := range 500 {
		var nodes []Node
		factors := map[string]string{}
		next := byte(0)
		datacenters := 2 + rnd.IntN(2)
		join := func(dc string) {
			next++
			nodes = append(nodes, node(next, dc, "r", rnd.Int64N(1000)*256+int64(next)))
		}
		for i := range datacenters {
			dc, factor := fmt.Sprint("dc", i), 1+rnd.IntN(4)
			factors[dc] = fmt.Sprint(factor)
			for range factor + rnd.IntN(2) {
				join(dc)
			}
		}
		p := ringOf(t, nodes, mustStrategy(t, NetworkName, factors))
		holders := map[helenus.HostID]bool{}
		for _, i := range rnd.Perm(p.Strategy.Factor())[:quorum(p.Strategy.Factor())] {
			holders[p.Replicas(tok)[i].HostID] = true
		}
		for step := range 8 {
			i := rnd.IntN(len(nodes))
			switch dc, kind := string(nodes[i].Datacenter), rnd.IntN(6); {
			case kind == 0:
				factors[dc] = fmt.Sprint(1 + rnd.IntN(4))
			case kind == 1:
				join(dc)
			case kind == 2 && p.Topology.Size(nodes[i].Datacenter) > 1:
				nodes = slices.Delete(nodes, i, i+1)
			default:
				next++
				nodes[i].HostID = helenus.HostID{next}
			}
			q := ringOf(t, nodes, mustStrategy(t, NetworkName, factors))
			after := follow(rnd, holders, FetchesBetween(p, q, Roles{}), q, tok)
			if quorumMisses(q, tok, after, []quorumScope{{all: true, factor: q.Strategy.Factor()}}) {
				t.Fatalf("round %d step %d: from %+v (%s) to %+v (%s): a quorum misses a write that %v held",
					round, step, p.Strategy, ids(p.Replicas(tok)), q.Strategy, ids(q.Replicas(tok)), holders)
			}
			p, holders = q, after
		}
	}
}
