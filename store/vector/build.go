package vector

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"

	"helenus/internal/assert"
)

const (
	// A segment of n vectors has about 2√n centroids, up to centroidsMax.
	centroidsMax = 1024
	vectorsMax   = centroidsMax * centroidsMax / 4
	// membersMax and pageBytes keep blocks small. A centroid with more members gets several lists.
	membersMax = 1024
	pageBytes  = 32 << 10
	// A segment within both of these limits is searched exactly.
	exactVectorsMax = 256
	exactBytesMax   = 64 << 10
	// memberBytes is the approximate memory that a Builder needs per vector, beside the vector and its code.
	memberBytes = 96
)

// A Builder builds one segment. Call Add for each vector, then Build, then Block for each block.
type Builder struct {
	space
	members []member
	header  header
	blocks  [][]byte // those before the vectors
}

// member is a vector in a Builder.
type member struct {
	vector   []byte
	tag      Tag
	added    int // the number of vectors that were added before this one
	centroid int
	radius   float32 // the distance from the centroid
	code     []byte  // the member as its list stores it
}

// NewBuilder returns an empty Builder.
func NewBuilder(s Similarity, dimension int) *Builder {
	return &Builder{space: newSpace(s, dimension), header: header{TagMin: math.MaxUint64}}
}

// Add adds a copy of a vector in CQL encoding. It returns false if similarity to the vector is undefined, as for a zero
// vector under Cosine.
func (b *Builder) Add(vector []byte, tag Tag) bool {
	norm, ok := b.norm(vector)
	if ok {
		h := &b.header
		h.Norm = max(h.Norm, float32(norm))
		h.TagMin = min(h.TagMin, tag)
		h.TagMax = max(h.TagMax, tag)
		b.members = append(b.members, member{vector: bytes.Clone(vector), tag: tag, added: len(b.members)})
	}
	return ok
}

// Full reports whether the segment should get no more vectors, if the Builder may use about bytesMax of memory for
// them.
func (b *Builder) Full(bytesMax int64) bool {
	n := len(b.members)
	return n == vectorsMax || (n > 0 && int64(n)*int64(4*b.dimension+b.width/8+memberBytes) >= bytesMax)
}

// Build builds the segment and returns its number of blocks, which is 0 if there are no vectors.
func (b *Builder) Build(ctx context.Context) (blocks int, err error) {
	n := len(b.members)
	if n == 0 {
		return 0, nil
	}

	k := max(1, min(int(2*math.Sqrt(float64(n))), n/samplePerList))
	sample := make([][]float32, min(n, k*samplePerList))
	for i := range sample {
		sample[i] = b.pointOf(&b.members[i*n/len(sample)], make([]float32, b.width))
	}
	centroids, err := kmeans(ctx, sample, k)
	if err != nil {
		return 0, err
	}

	probes := b.newProbes()
	point := make([]float32, b.width)
	for i := range b.members {
		if i%1024 == 0 && ctx.Err() != nil {
			return 0, ctx.Err()
		}
		m := &b.members[i]
		m.centroid = nearestOf(centroids, b.pointOf(m, point))
		m.quantize(point, centroids[m.centroid])
		for j := range probes {
			probes[j].offer(m, point)
		}
	}

	b.header.Cosine = cosineBound(probes, centroids)
	b.header.Exact = n <= exactVectorsMax && n*4*b.dimension <= exactBytesMax
	b.encode(centroids)
	return len(b.blocks) + n, nil
}

// Block returns a block of the segment. If the block is a vector, added is the number of vectors that Add had accepted
// before it. Otherwise added is -1.
func (b *Builder) Block(number int) (block []byte, added int) {
	if number < len(b.blocks) {
		return b.blocks[number], -1
	}
	m := &b.members[number-len(b.blocks)]
	return m.vector, m.added
}

func (b *Builder) pointOf(m *member, point []float32) []float32 {
	b.stored(point, m.vector, b.header.Norm)
	return point
}

// quantize sets the member's code. Let r be the point minus the centroid c, and s the signs of r. For a query q, RaBitQ
// estimates r·(q-c) as s·(q-c) |r|²/(s·r). With scale = 2|r|²/(s·r), the squared distance from q is therefore about
//
//	|q-c|² + (|r|² + scale s·c) - scale s·q
//
// The code consists of s, scale, and the term in parentheses, which is called base.
func (m *member) quantize(point []float32, centroid []byte) {
	m.code = make([]byte, memberHeadBytes+len(point)/8)
	var squares, sr, sc float64
	for i, f := range point {
		c := float64(floatAt(centroid[4*i:]))
		r := float64(f) - c
		negative := math.Float64bits(r) >> 63
		m.code[memberHeadBytes+i/8] |= byte(negative) << (i % 8)
		sign := 1 - 2*float64(negative)
		squares += r * r
		sr += sign * r
		sc += sign * c
	}
	word := uint64(m.tag) << tagShift
	if sr > 0 {
		// The word stores the upper 16 bits of the scale (a bfloat16); see scaleOf. Adding half of the last bit that
		// is kept rounds to nearest. The scale is positive, so its sign bit is dropped to hold the duplicate flag.
		const droppedBits = 16
		scale := float32(2 * squares / sr)
		rounded := math.Float32bits(scale) + 1<<(droppedBits-1)
		upper := uint64(rounded >> droppedBits)
		word |= upper % duplicate
	}
	m.radius = float32(math.Sqrt(squares))
	appendFloats(binary.LittleEndian.AppendUint64(m.code[:0], word), float32(squares+float64(scaleOf(word))*sc))
}

// encode puts the members into the order of their lists, and encodes all blocks other than the vectors. The vectors of
// a list are thus neighbors on disk, and duplicates are adjacent.
func (b *Builder) encode(centroids [][]byte) {
	slices.SortFunc(b.members, func(x, y member) int {
		if x.centroid != y.centroid {
			return cmp.Compare(x.centroid, y.centroid)
		}
		return cmp.Or(bytes.Compare(x.vector, y.vector), cmp.Compare(x.added, y.added))
	})

	var pages, lists [][]byte
	for from, i := 0, 0; from < len(b.members); from = i {
		first := &b.members[from]
		list := binary.LittleEndian.AppendUint32(nil, uint32(from))
		nearest := first.radius
		farthest := first.radius
		for ; i < min(len(b.members), from+membersMax) && b.members[i].centroid == first.centroid; i++ {
			m := &b.members[i]
			if i > from && bytes.Equal(m.vector, b.members[i-1].vector) {
				binary.LittleEndian.PutUint64(m.code, binary.LittleEndian.Uint64(m.code)|duplicate)
			}
			list = append(list, m.code...)
			nearest = min(nearest, m.radius)
			farthest = max(farthest, m.radius)
		}

		lists = append(lists, list)
		if len(pages) == 0 || len(pages[len(pages)-1]) >= pageBytes {
			pages = append(pages, nil)
		}
		page := &pages[len(pages)-1]
		*page = append(appendFloats(*page, nearest, farthest), centroids[first.centroid]...)
	}

	b.header.Pages, b.header.Lists = uint32(len(pages)), uint32(len(lists))
	head, err := binary.Append(nil, binary.LittleEndian, b.header)
	assert.That(err == nil, "vector: encode header: %v", err)
	b.blocks = slices.Concat([][]byte{head}, pages, lists)
}

const (
	// To choose header.Cosine, a build finds the probeNeighbors nearest neighbors of probeCount of its own vectors.
	probeCount     = 64
	probeNeighbors = 5
	// cosineMin is the least value of header.Cosine, which protects queries that are unlike the probes.
	cosineMin = 0.5
)

// probe is a sample query with its nearest neighbors so far, the nearest first.
type probe struct {
	point     []float32
	encoded   []byte
	neighbors []neighbor
}

type neighbor struct {
	*member
	distance float32 // squared
}

func (b *Builder) newProbes() []probe {
	probes := make([]probe, min(probeCount, len(b.members)))
	for i := range probes {
		point := make([]float32, b.width)
		b.query(point, b.members[i*len(b.members)/len(probes)].vector)
		stretch(point, point, b.stretchFor(&b.header))
		probes[i] = probe{point: point, encoded: appendFloats(nil, point...)}
	}
	return probes
}

func (p *probe) offer(m *member, point []float32) {
	d := distance(point, p.encoded)
	at := len(p.neighbors)
	for at > 0 && d < p.neighbors[at-1].distance {
		at--
	}
	if at < probeNeighbors {
		p.neighbors = slices.Insert(p.neighbors[:min(len(p.neighbors), probeNeighbors-1)], at, neighbor{m, d})
	}
}

// cosineBound returns a value for header.Cosine that covers 98% of the probes' neighbors. It depends on the intrinsic
// dimension of the data: it is close to 1 for points in a plane, and small if they spread in many directions. Neighbors
// that belong to the probe's nearest centroid do not count, because a search does not apply the bound to it.
func cosineBound(probes []probe, centroids [][]byte) float32 {
	cosines := []float32{cosineMin}
	for _, p := range probes {
		nearest := nearestOf(centroids, p.point)
		for _, n := range p.neighbors {
			d := distance(p.point, centroids[n.centroid])
			if cosine := (d + n.radius*n.radius - n.distance) / (2 * sqrt(d) * n.radius); n.centroid != nearest &&
				cosine >= -1 {
				cosines = append(cosines, cosine)
			}
		}
	}
	slices.Sort(cosines)
	return min(max(cosines[len(cosines)*98/100], cosineMin), 1)
}
