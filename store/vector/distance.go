package vector

// distanceOf is the portable implementation of distance.
func distanceOf(a []float32, b []byte) float32 {
	var sums [4]float32
	for ; len(a) >= 4; a, b = a[4:], b[16:] {
		d0 := a[0] - floatAt(b)
		d1 := a[1] - floatAt(b[4:])
		d2 := a[2] - floatAt(b[8:])
		d3 := a[3] - floatAt(b[12:])
		sums[0] += d0 * d0
		sums[1] += d1 * d1
		sums[2] += d2 * d2
		sums[3] += d3 * d3
	}
	return sums[0] + sums[1] + sums[2] + sums[3]
}
