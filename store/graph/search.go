package graph

import (
	"cmp"
	"slices"
)

const (
	// buildWidth is the number of candidates from which a new vertex chooses its edges.
	buildWidth = 96
	// searchWidth is the minimum beam width of a search, which is the number of nearest candidates that it keeps.
	searchWidth = 96
	// startCount is the number of entry points from which a search begins.
	startCount = 6
	// pruneFactor is the square of the parameter alpha of the Vamana algorithm. When the edges of a vertex are chosen,
	// a candidate is dropped if an already chosen neighbor is closer to it than the vertex is, by this factor in
	// squared distance. The edges thus point in diverse directions.
	pruneFactor = 1.2 * 1.2
)

// Neighbor is a search result. A higher Score is more similar.
type Neighbor struct {
	Vertex uint32
	Score  float32
}

// candidate is a vertex visited during a search.
type candidate struct {
	vertex   uint32
	followed bool
	distance float32 // squared
}

// searcher is the reusable scratch space of one search.
type searcher struct {
	seen  []uint32 // per vertex, the last round in which it was visited
	round uint32
	near  []candidate // the nearest so far
	ends  []uint32
	query []float32
}

// Search returns up to n vertices in [from, upTo) that are most similar to a vector in CQL encoding. more reports
// whether there may be further results.
func (g *Graph) Search(to []byte, n, from, upTo int) (found []Neighbor, more bool) {
	from, upTo = max(from, 0), min(upTo, g.n)
	if len(to) != 4*g.dimension || from >= upTo || n <= 0 {
		return nil, false
	}
	s, ok := g.searchers.Get().(*searcher)
	if !ok {
		s = new(searcher)
	}
	defer g.searchers.Put(s)
	s.query = g.appendVector(s.query[:0], to)
	if s.query[0] != s.query[0] { // NaN
		return nil, false
	}
	squares := g.squares
	for _, f := range s.query {
		squares += float64(f) * float64(f)
	}
	some := upTo - from
	each := some <= g.exhaustiveMax || some < g.n && some*some <= 20*searchWidth*g.n
	if each {
		s.compare(g, n, from, upTo)
	} else {
		s.find(g, s.query, max(searchWidth, n+n/2)*g.n/some)
	}
	for i := 0; i < len(s.near) && len(found) < n; i++ {
		m := &s.near[i]
		likeness := g.similarity.score(m.distance, squares)
		if each {
			found = append(found, Neighbor{m.vertex, likeness})
			continue
		}
		for v := m.vertex; v != none && len(found) < n; v = g.next[v] {
			if int(v) >= from && int(v) < upTo {
				found = append(found, Neighbor{v, likeness})
			}
		}
	}
	return found, !each || some > n
}

// compare searches a range of vertices exhaustively.
func (s *searcher) compare(g *Graph, width, from, upTo int) {
	s.near = s.near[:0]
	for v := from; v < upTo; v++ {
		s.offer(candidate{vertex: uint32(v), distance: distance(s.query, g.vector(uint32(v)))}, width)
	}
}

// find runs a beam search for the vertices nearest to a vector.
func (s *searcher) find(g *Graph, to []float32, width int) {
	s.near = s.near[:0]
	for _, v := range g.entryPoints {
		s.offer(candidate{vertex: v, distance: distance(to, g.vector(v))}, startCount)
	}
	if len(s.seen) < g.n {
		s.seen, s.round = make([]uint32, g.n), 0
	}
	if s.round++; s.round == 0 {
		clear(s.seen)
		s.round = 1
	}
	for i := range s.near {
		s.seen[s.near[i].vertex] = s.round
	}
	for i := 0; i < len(s.near); {
		if s.near[i].followed {
			i++
			continue
		}
		s.near[i].followed = true
		next := i + 1
		for _, v := range g.edgesOf(s.near[i].vertex) {
			if s.seen[v] == s.round {
				continue
			}
			s.seen[v] = s.round
			next = min(next, s.offer(candidate{vertex: v, distance: distance(to, g.vector(v))}, width))
		}
		i = next
	}
}

// offer inserts m into s.near, which holds the nearest candidates in order of distance, and at most width of them. It
// returns the position of m, or len(s.near) if m is too far away to be kept.
func (s *searcher) offer(m candidate, width int) int {
	if len(s.near) >= width {
		if m.distance >= s.near[len(s.near)-1].distance {
			return len(s.near)
		}
		s.near = s.near[:len(s.near)-1]
	}
	at, _ := slices.BinarySearchFunc(s.near, m.distance, func(have candidate, d float32) int {
		if have.distance <= d {
			return -1
		}
		return 1
	})
	s.near = slices.Insert(s.near, at, m)
	return at
}

// link connects v to its neighbors in both directions.
func (s *searcher) link(g *Graph, v uint32) {
	if len(g.entryPoints) == 0 {
		return
	}
	s.find(g, g.vector(v), buildWidth)
	g.setEdges(v, s.choose(g, v))
	for _, to := range g.edgesOf(v) {
		if int(g.degrees[to]) == degreeBuildMax {
			s.prune(g, to)
		}
		g.edges[int(to)*g.stride+int(g.degrees[to])] = v
		g.degrees[to]++
	}
}

// prune reduces a vertex's edges to at most degreeMax.
func (s *searcher) prune(g *Graph, v uint32) {
	s.near = s.near[:0]
	for _, to := range g.edgesOf(v) {
		s.near = append(s.near, candidate{vertex: to, distance: distance(g.vector(v), g.vector(to))})
	}
	slices.SortFunc(s.near, func(a, b candidate) int { return cmp.Compare(a.distance, b.distance) })
	g.setEdges(v, s.choose(g, v))
}

// choose selects v's neighbors from the candidates, nearest first.
func (s *searcher) choose(g *Graph, v uint32) []uint32 {
	s.ends = s.ends[:0]
	for i := range s.near {
		m := &s.near[i]
		if m.vertex == v || slices.ContainsFunc(s.ends, func(end uint32) bool {
			return pruneFactor*distance(g.vector(end), g.vector(m.vertex)) <= m.distance
		}) {
			continue
		}
		if s.ends = append(s.ends, m.vertex); len(s.ends) == degreeMax {
			break
		}
	}
	return s.ends
}
