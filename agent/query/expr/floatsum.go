package expr

import "math"

// floatSum adds floating-point numbers with Kahan summation, which carries each addition's rounding error into the
// next.
type floatSum struct {
	sum    float64
	excess float64 // rounding error that the last addition added to sum
	plain  float64 // the uncompensated sum, which handles infinities correctly
	small  float64 // the sum of all numbers after dividing each by headroom; it cannot overflow
}

// headroom is a power of two that is greater than any row count. Dividing each number by it keeps their sum from
// overflowing.
const headroom = 1 << 64

func (s *floatSum) add(x float64) {
	s.plain += x
	s.small += x / headroom
	x -= s.excess
	next := s.sum + x
	s.sum, s.excess = next, (next-s.sum)-x
}

// total returns the sum. Cassandra adds the last rounding error, although Kahan's method would subtract it. total does
// the same, so that applications get exactly the same digits.
func (s *floatSum) total() float64 {
	if total := s.sum + s.excess; !math.IsNaN(total) {
		return total
	}
	return s.plain
}

// average returns the mean of count numbers, even if their sum overflows a double.
func (s *floatSum) average(count int64) float64 {
	if total := s.total(); !math.IsInf(total, 0) {
		return total / float64(count)
	}
	return s.small / float64(count) * headroom
}
