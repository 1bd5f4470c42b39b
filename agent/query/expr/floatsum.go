package expr

import "math"

// floatSum adds floating numbers by Kahan's method: what one addition rounds away goes into the next.
type floatSum struct {
	sum    float64
	excess float64 // by how much the last addition made sum too large
	plain  float64 // the sum without correction, which is right about infinities
	small  float64 // the sum of the numbers divided by headroom, which does not overflow
}

// headroom is a power of two that is greater than any count of rows.
const headroom = 1 << 64

func (s *floatSum) add(x float64) {
	s.plain += x
	s.small += x / headroom
	x -= s.excess
	next := s.sum + x
	s.sum, s.excess = next, (next-s.sum)-x
}

// total is the sum. Cassandra adds the last excess where Kahan would take it away; applications
// compare the digits, so this does the same.
func (s *floatSum) total() float64 {
	if total := s.sum + s.excess; !math.IsNaN(total) {
		return total
	}
	return s.plain
}

// average is that of count numbers, also where their sum is too large for a double.
func (s *floatSum) average(count int64) float64 {
	if total := s.total(); !math.IsInf(total, 0) {
		return total / float64(count)
	}
	return s.small / float64(count) * headroom
}
