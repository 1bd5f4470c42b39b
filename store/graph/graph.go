package graph

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"math"
	"sync"
)

const (
	// degreeMax is the most edges that a vertex has in a finished graph. During construction a vertex may have up to
	// degreeBuildMax edges, so that the expensive pruning runs less often.
	degreeMax      = 32
	degreeBuildMax = 44
	// exhaustiveMax is the number of vectors up to which a search compares all of them.
	exhaustiveMax = 8192
	// Vectors are padded to a multiple of lanes floats, for SIMD.
	lanes = 8
)

// none means no vertex.
const none = math.MaxUint32

// Graph is an ANN index over vectors of one dimension. Build it with Add and then Link, or restore it with Load and
// then FinishLoad. After that it is safe for concurrent calls of Search.
type Graph struct {
	similarity    Similarity
	dimension     int
	width         int // floats per vertex: the dimension, one more for DotProduct, and padding
	exhaustiveMax int // the constant exhaustiveMax, except in tests

	n       int
	vectors []float32
	// Vertices with equal vectors form a linked list. For each vertex, firstDuplicate holds the first vertex of its
	// list, and next holds its successor or none. Only the first vertex has edges. Otherwise the duplicates would be
	// each other's nearest neighbors, and a search that reached them could not leave.
	firstDuplicate, next []uint32
	edges                []uint32 // stride entries per vertex
	degrees              []uint8
	stride               int      // edge capacity per vertex
	linked               int      // number of vertices whose edges have been built
	entryPoints          []uint32 // entry points for searches
	chosen               int      // the value of linked when the entry points were last chosen
	squares              float64  // the largest squared norm of any vector; see equalizeNorms

	searchers sync.Pool
}

// New returns an empty Graph.
func New(s Similarity, dimension int) *Graph {
	width := dimension
	if s == DotProduct {
		width++
	}
	return &Graph{
		similarity:    s,
		dimension:     dimension,
		width:         (width + lanes - 1) / lanes * lanes,
		exhaustiveMax: exhaustiveMax,
	}
}

// Len returns the number of vectors.
func (g *Graph) Len() int { return g.n }

// Bytes returns the graph's approximate memory use.
func (g *Graph) Bytes() int64 {
	return int64(4*cap(g.vectors) + 4*cap(g.firstDuplicate) + 4*cap(g.next) + 4*cap(g.edges) + cap(g.degrees))
}

// VertexBytes returns the approximate memory use per vector.
func VertexBytes(dimension int) int64 { return int64(4*(dimension+lanes) + 4*degreeBuildMax + 12) }

// Add adds a vector in CQL encoding. It returns false if similarity to the vector is undefined, as for a zero vector
// under Cosine.
func (g *Graph) Add(vector []byte) bool {
	if len(vector) != 4*g.dimension {
		return false
	}
	from := len(g.vectors)
	g.vectors = g.appendVector(g.vectors, vector)
	if g.vectors[from] != g.vectors[from] { // NaN
		g.vectors = g.vectors[:from]
		return false
	}
	g.n++
	return true
}

// appendVector appends the padded and, for Cosine, normalized form of a vector. It sets the first element to NaN if the
// vector is invalid.
func (g *Graph) appendVector(dst []float32, vector []byte) []float32 {
	from, squares := len(dst), 0.0
	for i := range g.dimension {
		f := number(vector[4*i:])
		squares += float64(f) * float64(f)
		dst = append(dst, f)
	}
	for len(dst) < from+g.width {
		dst = append(dst, 0)
	}
	if math.IsNaN(squares) || math.IsInf(squares, 0) || g.similarity == Cosine && squares == 0 {
		dst[from] = float32(math.NaN())
		return dst
	}
	if g.similarity == Cosine {
		by := 1 / math.Sqrt(squares)
		for i := from; i < from+g.dimension; i++ {
			dst[i] = float32(float64(dst[i]) * by)
		}
	}
	return dst
}

func (g *Graph) vector(v uint32) []float32 { return g.vectors[int(v)*g.width : (int(v)+1)*g.width] }

func (g *Graph) edgesOf(v uint32) []uint32 {
	from := int(v) * g.stride
	return g.edges[from : from+int(g.degrees[v])]
}

func (g *Graph) setEdges(v uint32, to []uint32) {
	g.degrees[v] = uint8(copy(g.edges[int(v)*g.stride:(int(v)+1)*g.stride], to))
}

// equalizeNorms reduces DotProduct search to Euclidean search. It sets one extra coordinate so that all vectors have
// the same norm, which makes the nearest vector the one with the largest dot product.
func (g *Graph) equalizeNorms() {
	if g.similarity != DotProduct {
		return
	}
	lengths := make([]float64, g.n)
	for v := range lengths {
		for _, f := range g.vector(uint32(v))[:g.dimension] {
			lengths[v] += float64(f) * float64(f)
		}
		g.squares = max(g.squares, lengths[v])
	}
	for v := range lengths {
		g.vector(uint32(v))[g.dimension] = float32(math.Sqrt(g.squares - lengths[v]))
	}
}

// findDuplicates links equal vectors through same and next.
func (g *Graph) findDuplicates() {
	g.firstDuplicate, g.next = make([]uint32, g.n), make([]uint32, g.n)
	seed, firsts, lasts := maphash.MakeSeed(), make(map[uint64]uint32, g.n), map[uint32]uint32{}
	var key []byte
	for v := range uint32(g.n) {
		key = key[:0]
		for _, f := range g.vector(v) {
			key = binary.LittleEndian.AppendUint32(key, math.Float32bits(f))
		}
		h := maphash.Bytes(seed, key)
		g.firstDuplicate[v], g.next[v] = v, none
		first, have := firsts[h]
		if !have {
			firsts[h] = v
			continue
		}
		if distance(g.vector(first), g.vector(v)) != 0 {
			continue // hash collision
		}
		g.firstDuplicate[v] = first
		last, some := lasts[first]
		if !some {
			last = first
		}
		g.next[last], lasts[first] = v, v
	}
}

// Link builds the edges after all vectors have been added. It inserts the vertices one at a time: it searches the graph
// built so far for the vertex's nearest neighbors, and connects it to some of them in both directions. A graph that is
// small enough to be searched exhaustively gets no edges.
//
// Link calls pause periodically with the number of vertices done, and stops if that returns an error.
func (g *Graph) Link(pause func(done int) error) error {
	g.equalizeNorms()
	g.findDuplicates()
	if g.n <= g.exhaustiveMax {
		return pause(g.n)
	}
	g.stride = degreeBuildMax
	g.edges, g.degrees = make([]uint32, g.n*g.stride), make([]uint8, g.n)
	s := new(searcher)
	for v := range uint32(g.n) {
		if v%256 == 0 {
			if err := pause(int(v)); err != nil {
				return err
			}
		}
		g.linked = int(v)
		if g.firstDuplicate[v] == v {
			g.chooseEntryPoints()
			s.link(g, v)
		}
	}
	for v := range uint32(g.n) {
		if g.degrees[v] > degreeMax {
			s.prune(g, v)
		}
	}
	g.linked, g.chosen = g.n, 0
	g.chooseEntryPoints()
	return pause(g.n)
}

const (
	// A search begins at the entry points that are closest to its vector. spreadStarts entry points are spaced evenly
	// over the vertices. More are added for isolated clusters, up to a total of startsMax.
	spreadStarts = 256
	startsMax    = 4096
	// To find isolated clusters, chooseEntryPoints searches for every probeStep-th vertex with a beam width of
	// probeWidth.
	probeStep  = 16
	probeWidth = 12
)

// chooseEntryPoints selects the entry points among the vertices that have edges. It does nothing unless their number
// has grown by a quarter since it last did so.
//
// All edges of a tight cluster of vectors stay inside the cluster, so a search that starts outside cannot reach it. To
// detect such a cluster, chooseEntryPoints searches for a sample of the vertices. If a search ends much farther from
// the vertex than its nearest neighbor is, that vertex becomes an entry point.
func (g *Graph) chooseEntryPoints() {
	if g.chosen > 0 && g.linked <= g.chosen+g.chosen/4 {
		return
	}
	g.entryPoints, g.chosen = g.entryPoints[:0], g.linked
	step := max(1, g.linked/spreadStarts)
	for v := 0; v < g.linked && len(g.entryPoints) < spreadStarts; v += step {
		if g.firstDuplicate[v] == uint32(v) {
			g.entryPoints = append(g.entryPoints, uint32(v))
		}
	}
	s := new(searcher)
	for v := uint32(0); int(v) < g.linked && len(g.entryPoints) < startsMax; v += probeStep {
		if g.degrees[v] == 0 {
			continue
		}
		neighbour := float32(math.Inf(1))
		for _, to := range g.edgesOf(v) {
			neighbour = min(neighbour, distance(g.vector(v), g.vector(to)))
		}
		if s.find(g, g.vector(v), probeWidth); len(s.near) == 0 || s.near[0].distance > 1.5*neighbour {
			g.entryPoints = append(g.entryPoints, v)
		}
	}
}

// AppendVertex encodes a vertex for Load: its vector, its first duplicate, and its edges.
func (g *Graph) AppendVertex(dst []byte, v uint32) []byte {
	for _, f := range g.vector(v) {
		dst = binary.LittleEndian.AppendUint32(dst, math.Float32bits(f))
	}
	dst = binary.LittleEndian.AppendUint32(dst, g.firstDuplicate[v])
	if g.degrees != nil {
		for _, e := range g.edgesOf(v) {
			dst = binary.LittleEndian.AppendUint32(dst, e)
		}
	}
	return dst
}

// Load adds the next vertex that AppendVertex wrote.
func (g *Graph) Load(b []byte) error {
	if len(b) < 4*g.width+4 || len(b)%4 != 0 || len(b) > 4*(g.width+1+degreeMax) {
		return fmt.Errorf("graph: invalid vertex of %d bytes for %d dimensions", len(b), g.width)
	}
	for range g.width {
		g.vectors = append(g.vectors, math.Float32frombits(binary.LittleEndian.Uint32(b)))
		b = b[4:]
	}
	g.firstDuplicate = append(g.firstDuplicate, binary.LittleEndian.Uint32(b))
	b = b[4:]
	g.degrees = append(g.degrees, uint8(len(b)/4))
	g.stride = degreeMax
	for i := range degreeMax {
		e := uint32(0)
		if 4*i < len(b) {
			e = binary.LittleEndian.Uint32(b[4*i:])
		}
		g.edges = append(g.edges, e)
	}
	g.n++
	return nil
}

// FinishLoad validates the loaded vertices and prepares the graph for searches.
func (g *Graph) FinishLoad() error {
	g.next, g.linked = make([]uint32, g.n), g.n
	lasts := map[uint32]uint32{}
	for v := range uint32(g.n) {
		g.next[v] = none
		for _, e := range g.edgesOf(v) {
			if int(e) >= g.n {
				return errors.New("graph: edge to a nonexistent vertex")
			}
		}
		first := g.firstDuplicate[v]
		if first == v {
			continue
		}
		if first > v || g.firstDuplicate[first] != first {
			return fmt.Errorf("graph: vertex %d has an invalid duplicate reference to vertex %d", v, first)
		}
		last, some := lasts[first]
		if !some {
			last = first
		}
		g.next[last], lasts[first] = v, v
	}
	if g.similarity == DotProduct && g.n > 0 {
		for _, f := range g.vector(0) {
			g.squares += float64(f) * float64(f)
		}
	}
	g.chooseEntryPoints()
	return nil
}
