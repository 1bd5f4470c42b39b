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
	var product, apart, squareA, squareB float64
	for i := 0; i+4 <= len(a); i += 4 {
		x, y := float64(number(a[i:])), float64(number(b[i:]))
		product += x * y
		squareA += x * x
		squareB += y * y
		apart += (x - y) * (x - y)
	}
	var out float64
	switch s {
	case Cosine:
		out = (1 + product/math.Sqrt(squareA*squareB)) / 2
	case Euclidean:
		out = 1 / (1 + apart)
	default:
		out = (1 + product) / 2
	}
	return float32(out), !math.IsNaN(out)
}

func number(b []byte) float32 { return math.Float32frombits(binary.BigEndian.Uint32(b)) }
