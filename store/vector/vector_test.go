package vector

import (
	"cmp"
	"encoding/binary"
	"flag"
	"hash/crc32"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"helenus/internal/test/testenv"
)

var many = flag.Int("vectors", 2000, "how many TestRecall has")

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

// built is a segment in memory. The tag of each vector is its index.
type built struct {
	similarity Similarity
	blocks     [][]byte
	added      []int
	reads      int // of vectors
}

func build(t testing.TB, s Similarity, dimension int, all [][]byte) *built {
	b := NewBuilder(s, dimension)
	for i, v := range all {
		if !b.Add(v, Tag(i)) {
			t.Fatalf("vector %x was refused", v)
		}
	}
	n, err := b.Build(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	g := &built{similarity: s, blocks: make([][]byte, n), added: make([]int, n)}
	for i := range n {
		g.blocks[i], g.added[i] = b.Block(i)
	}
	return g
}

func (g *built) Block(number uint32) ([]byte, error) {
	if int(number) >= len(g.blocks) {
		return nil, io.EOF
	}
	if g.added[number] >= 0 {
		g.reads++
	}
	return g.blocks[number], nil
}

type result struct {
	index int
	score float32
}

func byScore(a, b result) int { return cmp.Compare(b.score, a.score) }

// search returns the n most similar vectors among those with an index in [from, upTo).
func (g *built) search(to []byte, n, from, upTo int) (found []result, err error) {
	s := NewSearch(g.similarity, len(to)/4, to)
	s.TagMin, s.TagMax = Tag(from), Tag(upTo-1)
	if err := s.Add(g); err != nil {
		return nil, err
	}
	for floor := float32(math.Inf(-1)); ; {
		c, ok, err := s.Next(floor)
		if !ok {
			return found, err
		}
		found = append(found, result{g.added[c.Block], c.Score})
		slices.SortFunc(found, byScore)
		if len(found) >= n {
			found, floor = found[:n], found[n-1].score
		}
	}
}

// recall returns the share of the ten most similar vectors in [from, upTo) that searches find. It checks the scores.
func (g *built) recall(t *testing.T, all, queries [][]byte, from, upTo int) float64 {
	hits := 0
	for _, q := range queries {
		var want []result
		for i := from; i < upTo; i++ {
			score, _ := g.similarity.Score(all[i], q)
			want = append(want, result{i, score})
		}
		got, err := g.search(q, 10, from, upTo)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range got {
			if r.index < from || r.index >= upTo || r != want[r.index-from] {
				t.Fatalf("%v: found %+v in [%d, %d)", g.similarity, r, from, upTo)
			}
		}
		slices.SortFunc(want, byScore)
		for _, r := range got {
			if r.score >= want[9].score {
				hits++
			}
		}
	}
	return float64(hits) / float64(10*len(queries))
}

// onSubspace generates vectors without clusters that have only some degrees of freedom, and are far from the origin.
func onSubspace(r *rand.Rand, n, dimension, freedom int, offset float32) (out [][]byte) {
	axes := make([]float32, dimension*freedom)
	for i := range axes {
		axes[i] = float32(r.NormFloat64())
	}
	for range n {
		v := slices.Repeat([]float32{offset}, dimension)
		for axis := range slices.Chunk(axes, dimension) {
			length := float32(r.NormFloat64())
			for i := range v {
				v[i] += length * axis[i]
			}
		}
		out = append(out, encode(v))
	}
	return out
}

// TestRecall checks for at least 95% recall of the ten nearest neighbors, with every similarity function, with ranges
// of tags, and with data of low and high intrinsic dimension.
func TestRecall(t *testing.T) {
	testenv.Slow(t)
	const queries = 40
	r, n := rand.New(rand.NewPCG(1, 1)), *many
	for _, c := range []struct {
		name string
		by   []Similarity
		all  [][]byte
	}{
		{"clusters", []Similarity{Cosine, Euclidean, DotProduct}, clustered(r, n+queries, 32)},
		{"plane", []Similarity{Cosine, Euclidean, DotProduct}, onSubspace(r, n+queries, 3, 2, 1)},
		{"distant plane", []Similarity{Euclidean}, onSubspace(r, n+queries, 2, 2, 1e5)},
		{"subspace", []Similarity{Cosine, DotProduct}, onSubspace(r, n+queries, 200, 16, 0)},
		{"noise", []Similarity{Euclidean}, onSubspace(r, n+queries, 64, 128, 0)},
	} {
		for _, s := range c.by {
			g := build(t, s, len(c.all[0])/4, c.all[:n])
			for _, part := range [][2]int{{0, n}, {n / 5, n}, {100, 200}} {
				g.reads = 0
				recall := g.recall(t, c.all, c.all[n:], part[0], part[1])
				t.Logf("%s, %v, %v: recall %.3f, %d vectors read", c.name, s, part, recall, g.reads/queries)
				if recall < 0.95 || g.reads/queries > n/4 {
					t.Errorf("%s, %v, %v: recall %.3f, %d vectors read", c.name, s, part, recall, g.reads/queries)
				}
			}
		}
	}
}

// TestDistantClusters checks the recall in each of many clusters that are far apart.
func TestDistantClusters(t *testing.T) {
	const (
		dimension = 128
		islands   = 100
		each      = 100
	)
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
	var queries [][]byte
	for island := range islands {
		queries = append(queries, near(island))
	}
	if recall := build(t, Euclidean, dimension, all).recall(t, all, queries, 0, len(all)); recall < 0.98 {
		t.Errorf("the recall is %.3f", recall)
	}
}

// TestDuplicateVectors checks that each of many identical vectors can be found, and that they are not all read.
func TestDuplicateVectors(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 3))
	all := clustered(r, 1800, 4)
	for i := range all {
		if i%3 == 0 {
			all[i] = all[0]
		}
	}
	g := build(t, Euclidean, 4, all)
	got, err := g.search(all[0], 500, 0, len(all))
	if err != nil || g.reads > 100 {
		t.Errorf("read %d vectors: %v", g.reads, err)
	}
	for _, n := range got {
		if n.index%3 != 0 || n.score != 1 {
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
	for n := 0; n < 200; n += 8 {
		a, b := make([]float32, n), make([]float32, n)
		for i := range a {
			a[i], b[i] = r.Float32(), r.Float32()
		}
		if got, want := distance(a, appendFloats(nil, b...)),
			distanceOf(a, appendFloats(nil, b...)); math.Abs(float64(got-want)) > 1e-4 {
			t.Errorf("%d numbers: %v, want %v", n, got, want)
		}
	}
}

// TestInvalidVectors checks that incomparable vectors are rejected.
func TestInvalidVectors(t *testing.T) {
	b := NewBuilder(Cosine, 2)
	for _, v := range [][]float32{{0, 0}, {float32(math.NaN()), 1}, {1}, {float32(math.Inf(1)), 1}} {
		if b.Add(encode(v), 0) || NewSearch(Cosine, 2, encode(v)) != nil {
			t.Errorf("%v was accepted", v)
		}
	}
	if n, err := b.Build(t.Context()); n != 0 || err != nil {
		t.Errorf("built %d blocks from nothing: %v", n, err)
	}
}

// TestExtremeVectors checks vectors whose distances overflow or underflow a float.
func TestExtremeVectors(t *testing.T) {
	for _, size := range []float32{0, 1e-30, 1e17, 1e38} {
		all := clustered(rand.New(rand.NewPCG(6, 6)), 300, 8)
		for i := 0; i < len(all); i += 2 {
			all[i] = encode(slices.Repeat([]float32{size, -size * (float32(i) / 300)}, 4))
		}
		for _, s := range []Similarity{Euclidean, DotProduct} {
			if recall := build(t, s, 8, all).recall(t, all, all[:10], 0, len(all)); recall < 0.95 {
				t.Errorf("%v, elements of %g: recall %.3f", s, size, recall)
			}
		}
	}
}

// TestOneHugeVector: a vector from before the index may have components whose sums overflow a float. That must not
// spoil the centroids, on which all searches depend.
func TestOneHugeVector(t *testing.T) {
	const dimension = 128
	all := clustered(rand.New(rand.NewPCG(6, 6)), 2000, dimension)
	all[2] = encode(slices.Repeat([]float32{3e38}, dimension))
	if recall := build(t, Euclidean, dimension, all).recall(t, all, all[10:30], 0, len(all)); recall < 0.95 {
		t.Errorf("recall %.3f", recall)
	}
}

// TestRotationIsStable guards the file format: the codes on disk are useless with another rotation.
func TestRotationIsStable(t *testing.T) {
	s, v := newSpace(Euclidean, 130), make([]float32, 130)
	for i := range v {
		v[i] = float32(i % 7) // small integers, so that no platform rounds
	}
	point := make([]float32, s.width)
	s.query(point, encode(v))
	if sum := crc32.ChecksumIEEE(appendFloats(nil, point...)); sum != 0x9d795555 {
		t.Errorf("the checksum of the point is %#x", sum)
	}
}

// FuzzSearch checks that a corrupt block causes no panic.
func FuzzSearch(f *testing.F) {
	all := clustered(rand.New(rand.NewPCG(7, 7)), 300, 4)
	g := build(f, Cosine, 4, all)
	for _, number := range []uint8{0, 1, 2, 100} {
		f.Add(number, g.blocks[number])
		f.Add(number, g.blocks[number][1:])
	}
	f.Fuzz(func(t *testing.T, number uint8, block []byte) {
		corrupt := *g
		corrupt.blocks = slices.Clone(g.blocks)
		corrupt.blocks[number] = block
		_, _ = corrupt.search(all[0], len(all), 0, len(all))
	})
}
