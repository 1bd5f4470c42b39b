package vector

import "unsafe"

// distanceWide is the AVX2 implementation of distance. n is the number of floats and must be a multiple of 8.
//
//go:noescape
func distanceWide(a, b unsafe.Pointer, n int) float32

// hasWide reports whether the CPU and the OS support AVX2 and FMA.
func hasWide() bool

var wide = hasWide()

// distance returns the squared Euclidean distance between two points, the second encoded by appendFloats.
func distance(a []float32, b []byte) float32 {
	if !wide {
		return distanceOf(a, b)
	}
	b = b[:4*len(a)]
	return distanceWide(unsafe.Pointer(unsafe.SliceData(a)), unsafe.Pointer(unsafe.SliceData(b)), len(a))
}

// sumsWide is the AVX2 implementation of sumsOf. n is the number of floats and must be a positive multiple of 4.
//
//go:noescape
func sumsWide(a, b unsafe.Pointer, n int, out *sums)

// sumsOf returns the sums of two vectors of the same length, in CQL encoding.
func sumsOf(a, b []byte) (s sums) {
	if whole := len(a) &^ 15; wide && whole > 0 {
		sumsWide(unsafe.Pointer(&a[0]), unsafe.Pointer(&b[:whole][0]), whole/4, &s)
		a, b = a[whole:], b[whole:]
	}
	s.add(a, b)
	return s
}
