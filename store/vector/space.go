package vector

import (
	"math"
	"math/rand/v2"
)

const (
	// Points are padded to a multiple of lanes dimensions.
	lanes = 64
	// rotationRounds is enough to mix lanes³ dimensions.
	rotationRounds = 3
)

// ComponentMax is the largest magnitude of a component for which the squared distances between points fit in a float.
const ComponentMax = 1e17

// space maps vectors to points, such that the most similar vector is the nearest point by Euclidean distance. Cosine
// normalizes the vectors. DotProduct adds a coordinate that gives all vectors of a segment the same norm. All points
// are then rotated, which spreads their information evenly over the dimensions, so that one bit of each is useful.
//
// The rotation is pseudorandom and depends only on the width. It is part of the file format. A space is not safe for
// concurrent use.
type space struct {
	similarity Similarity
	dimension  int
	width      int       // floats per point
	signs      []float32 // width factors per round
	scratch    []float32
}

func newSpace(s Similarity, dimension int) space {
	width := dimension
	if s == DotProduct {
		width++
	}
	width = (width + lanes - 1) / lanes * lanes
	signs, random := make([]float32, rotationRounds*width), rand.NewPCG(1, 1)
	for i := range signs {
		signs[i] = (float32(random.Uint64()>>63)*2 - 1) / 8 // 8 is the factor by which the Hadamard transform stretches
	}
	return space{similarity: s, dimension: dimension, width: width, signs: signs, scratch: make([]float32, width)}
}

// norm returns the norm of a vector in CQL encoding, or false if similarity to the vector is undefined.
func (s *space) norm(vector []byte) (float64, bool) {
	if len(vector) != 4*s.dimension {
		return 0, false
	}
	squares := 0.0
	for i := range s.dimension {
		f := float64(number(vector[4*i:]))
		squares += f * f
	}
	return math.Sqrt(squares), squares <= math.MaxFloat64 && (squares > 0 || s.similarity != Cosine)
}

// stored sets point to the point of a valid vector in a segment whose largest norm is normMax.
func (s *space) stored(point []float32, vector []byte, normMax float32) {
	norm, _ := s.norm(vector)
	switch s.similarity {
	case Cosine:
		s.project(point, vector, 1/norm, 0)
	case Euclidean:
		s.project(point, vector, 1, 0)
	default:
		s.project(point, vector, 1, math.Sqrt(max(0, float64(normMax)*float64(normMax)-norm*norm)))
	}
}

// query sets point to the point of a valid query vector. For DotProduct, the caller must multiply it by the segment's
// largest norm. Any length would give the same order, but the estimates are best for a point among the stored ones.
func (s *space) query(point []float32, vector []byte) {
	factor := 1.0
	if norm, _ := s.norm(vector); s.similarity != Euclidean && norm > 0 {
		factor = 1 / norm
	}
	s.project(point, vector, factor, 0)
}

// project multiplies a vector by factor, appends the coordinate extra, and rotates the result. Each round flips some
// signs, transposes the coordinates, and applies the Walsh-Hadamard transform to each group of lanes.
func (s *space) project(point []float32, vector []byte, factor, extra float64) {
	clear(point)
	for i := range s.dimension {
		f := float64(number(vector[4*i:])) * factor
		if s.similarity == Euclidean {
			// A vector from before the index may have any size. An overflow would turn a centroid into NaN, and
			// searches would miss all of its members. Clamping moves no two points apart, so bounds stay optimistic.
			f = min(max(f, -ComponentMax), ComponentMax)
		}
		point[i] = float32(f)
	}
	if s.similarity == DotProduct {
		point[s.dimension] = float32(extra)
	}
	groups := s.width / lanes
	for round := range rotationRounds {
		for i, sign := range s.signs[round*s.width:][:s.width] {
			s.scratch[i%lanes*groups+i/lanes] = point[i] * sign
		}
		for group := range groups {
			hadamard((*[lanes]float32)(s.scratch[group*lanes:]))
		}
		copy(point, s.scratch)
	}
}

func hadamard(v *[lanes]float32) {
	for step := 1; step < lanes; step *= 2 {
		for from := 0; from < lanes; from += 2 * step {
			for i := from; i < from+step; i++ {
				v[i], v[i+step] = v[i]+v[i+step], v[i]-v[i+step]
			}
		}
	}
}

// stretchFor returns the factor by which the point of a query is multiplied for a segment; see query.
func (s *space) stretchFor(h *header) float32 {
	if s.similarity == DotProduct {
		return h.Norm
	}
	return 1
}

func stretch(dst, point []float32, factor float32) {
	for i, f := range point {
		dst[i] = f * factor
	}
}
