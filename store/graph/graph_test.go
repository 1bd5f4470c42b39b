package graph

import (
	"encoding/binary"
	"flag"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

var many = flag.Int("vectors", 2000, "how many TestRecall has")

// fewTested replaces fewMax, so that tests can use small graphs.
const fewTested = 250

func encode(v []float32) (b []byte) {
	for _, f := range v {
		b = binary.BigEndian.AppendUint32(b, math.Float32bits(f))
	}
	return b
}

// clustered generates vectors around a few centers, like real embeddings.
func clustered(r *rand.Rand, n, dimension int) (out [][]byte) {
	var middles [][]float32
	for range 100 {
		m := make([]float32, dimension)
		for i := range m {
			m[i] = float32(r.NormFloat64())
		}
		middles = append(middles, m)
	}
	for range n {
		v := slices.Clone(middles[r.IntN(len(middles))])
		for i := range v {
			v[i] += float32(r.NormFloat64()) * 0.7
		}
		out = append(out, encode(v))
	}
	return out
}

func build(t testing.TB, s Similarity, dimension int, all [][]byte) *Graph {
	g := New(s, dimension)
	g.exhaustiveMax = fewTested
	for _, v := range all {
		if !g.Add(v) {
			t.Fatalf("vector %x was refused", v)
		}
	}
	if err := g.Link(func(int) error { return nil }); err != nil {
		t.Fatal(err)
	}
	loaded := New(s, dimension)
	loaded.exhaustiveMax = fewTested
	var b []byte
	for v := range uint32(g.Len()) {
		b = g.AppendVertex(b[:0], v)
		if err := loaded.Load(b); err != nil {
			t.Fatal(err)
		}
	}
	if err := loaded.FinishLoad(); err != nil {
		t.Fatal(err)
	}
	return loaded
}

// best returns the n most similar vectors by brute force.
func best(s Similarity, all [][]byte, to []byte, n, from, upTo int) (out []Neighbor) {
	for i := from; i < upTo; i++ {
		l, _ := s.Score(all[i], to)
		out = append(out, Neighbor{uint32(i), l})
	}
	slices.SortStableFunc(out, func(a, b Neighbor) int {
		if a.Score > b.Score {
			return -1
		}
		return 1
	})
	return out[:min(n, len(out))]
}

// TestRecall checks for at least 95% recall of the ten nearest neighbors and for correct scores, with every similarity
// function and with a filter.
func TestRecall(t *testing.T) {
	const dimension, queries = 32, 50
	for _, s := range []Similarity{Cosine, Euclidean, DotProduct} {
		r := rand.New(rand.NewPCG(1, uint64(s)))
		all := clustered(r, *many+queries, dimension)
		asked := all[*many:]
		all = all[:*many]
		began := time.Now()
		g := build(t, s, dimension, all)
		built := time.Since(began)
		for _, part := range [][2]int{{0, len(all)}, {len(all) / 5, len(all)}, {100, 200}} {
			hits := 0
			began = time.Now()
			for _, q := range asked {
				g.Search(q, 10, part[0], part[1])
			}
			took := time.Since(began) / queries
			for _, q := range asked {
				got, _ := g.Search(q, 10, part[0], part[1])
				want := best(s, all, q, 10, part[0], part[1])
				for _, near := range got {
					if int(near.Vertex) < part[0] || int(near.Vertex) >= part[1] {
						t.Fatalf("%v: vertex %d of %v", s, near.Vertex, part)
					}
					if l, _ := s.Score(all[near.Vertex], q); math.Abs(float64(l-near.Score)) > 1e-3*math.Max(1,
						math.Abs(float64(l))) {
						t.Fatalf("%v: likeness %v, want %v", s, near.Score, l)
					}
					if slices.ContainsFunc(want, func(w Neighbor) bool { return w.Vertex == near.Vertex }) {
						hits++
					}
				}
			}
			recall := float64(hits) / (10 * queries)
			t.Logf("%v: %d vectors linked in %v; of %v %.3f found, %v each", s, len(all), built, part, recall, took)
			if recall < 0.95 {
				t.Errorf("%v: recall %.3f of %v", s, recall, part)
			}
		}
	}
}

// TestDistantClusters checks that a search finds distant clusters even if they outnumber the evenly spread entry
// points.
func TestDistantClusters(t *testing.T) {
	const dimension, islands, each = 128, 100, 100
	r := rand.New(rand.NewPCG(5, 5))
	var middles [islands][dimension]float64
	for i := range islands * dimension {
		middles[i/dimension][i%dimension] = r.NormFloat64()
	}
	near := func(island int) (v []byte) {
		for _, f := range middles[island] {
			v = binary.BigEndian.AppendUint32(v, math.Float32bits(float32(f+0.7*r.NormFloat64())))
		}
		return v
	}
	var all [][]byte
	for range islands * each {
		all = append(all, near(r.IntN(islands)))
	}
	g, hits := build(t, Euclidean, dimension, all), 0
	for island := range islands {
		q := near(island)
		got, _ := g.Search(q, 10, 0, len(all))
		for _, want := range best(Euclidean, all, q, 10, 0, len(all)) {
			if slices.ContainsFunc(got, func(n Neighbor) bool { return n.Vertex == want.Vertex }) {
				hits++
			}
		}
	}
	if recall := float64(hits) / (10 * islands); recall < 0.98 {
		t.Errorf("the recall is %.3f", recall)
	}
}

// TestDuplicateVectors checks that each of many identical vectors can be found.
func TestDuplicateVectors(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 3))
	all := clustered(r, 1800, 4)
	for i := range all {
		if i%3 == 0 {
			all[i] = all[0]
		}
	}
	g := build(t, Euclidean, 4, all)
	got, more := g.Search(all[0], 500, 0, len(all))
	if !more {
		t.Error("there are no more")
	}
	for _, n := range got {
		if n.Vertex%3 != 0 || n.Score != 1 {
			t.Fatalf("found %+v", n)
		}
	}
	if len(got) != 500 {
		t.Errorf("found %d", len(got))
	}
}

// TestDistance compares the SIMD implementation with the scalar one.
func TestDistance(t *testing.T) {
	r := rand.New(rand.NewPCG(4, 4))
	for n := 0; n < 200; n += lanes {
		a, b := make([]float32, n), make([]float32, n)
		for i := range a {
			a[i], b[i] = r.Float32(), r.Float32()
		}
		if got, want := distance(a, b), distanceOf(a, b); math.Abs(float64(got-want)) > 1e-4 {
			t.Errorf("%d numbers: %v, want %v", n, got, want)
		}
	}
}

// TestInvalidVectors checks that incomparable vectors and corrupt vertices are rejected.
func TestInvalidVectors(t *testing.T) {
	g := New(Cosine, 2)
	for _, v := range [][]float32{{0, 0}, {float32(math.NaN()), 1}, {1}, {float32(math.Inf(1)), 1}} {
		if g.Add(encode(v)) {
			t.Errorf("%v was taken", v)
		}
	}
	if err := g.Link(func(int) error { return nil }); err != nil {
		t.Fatal(err)
	}
	if got, _ := g.Search(encode([]float32{1, 0}), 3, 0, 10); got != nil {
		t.Errorf("found %v among nothing", got)
	}
	for _, damaged := range [][]byte{nil, make([]byte, 4*lanes), make([]byte, 4*lanes+5),
		append(make([]byte, 4*lanes), 9, 9, 9, 9)} {
		g := New(Cosine, 2)
		if err := g.Load(damaged); err == nil && g.FinishLoad() == nil {
			t.Errorf("%x was loaded", damaged)
		}
	}
}
