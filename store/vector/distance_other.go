//go:build !amd64

package vector

// distance returns the squared Euclidean distance between two points, the second encoded by appendFloats.
func distance(a []float32, b []byte) float32 { return distanceOf(a, b) }

// sumsOf returns the sums of two vectors of the same length, in CQL encoding.
func sumsOf(a, b []byte) (s sums) {
	s.add(a, b)
	return s
}
