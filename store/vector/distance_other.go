//go:build !amd64

package vector

// distance returns the squared Euclidean distance between two points, the second encoded by appendFloats.
func distance(a []float32, b []byte) float32 { return distanceOf(a, b) }
