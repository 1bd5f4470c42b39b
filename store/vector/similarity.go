package vector

import (
	"encoding/binary"
	"fmt"
	"math"
)

// Similarity is a vector similarity function.
type Similarity uint8

// Cassandra's similarity functions.
const (
	Cosine Similarity = iota
	Euclidean
	DotProduct
)

var similarityNames = [...]string{Cosine: "cosine", Euclidean: "euclidean", DotProduct: "dot_product"}

func (s Similarity) String() string { return similarityNames[s] }

// ParseSimilarity reads a similarity's name; "" is cosine.
func ParseSimilarity(name string) (Similarity, error) {
	for s, known := range similarityNames {
		if name == known || name == "" {
			return Similarity(s), nil
		}
	}
	return 0, fmt.Errorf("vector: unknown similarity function %q", name)
}

// Score returns the similarity of two vectors in CQL encoding, or false if it is undefined.
func (s Similarity) Score(a, b []byte) (float32, bool) {
	if len(a) != len(b) || len(a) == 0 {
		return 0, false
	}
	sum := sumsOf(a, b)
	var out float64
	switch s {
	case Cosine:
		out = (1 + sum.product/math.Sqrt(sum.squareA*sum.squareB)) / 2
	case Euclidean:
		out = 1 / (1 + sum.apart)
	default:
		out = (1 + sum.product) / 2
	}
	return float32(out), !math.IsNaN(out)
}

// sums are the terms of all similarity functions, summed over the components of two vectors. sumsWide depends on the
// order of the fields.
type sums struct{ product, squareA, squareB, apart float64 }

// add is the portable implementation of sumsOf.
func (s *sums) add(a, b []byte) {
	for i := 0; i+4 <= len(a); i += 4 {
		x, y := float64(number(a[i:])), float64(number(b[i:]))
		s.product += x * y
		s.squareA += x * x
		s.squareB += y * y
		s.apart += (x - y) * (x - y)
	}
}

func number(b []byte) float32 { return math.Float32frombits(binary.BigEndian.Uint32(b)) }
