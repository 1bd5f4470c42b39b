package gen

import "fmt"

// Rescale returns a distribution of the same shape from 1 to n.
func (s Spec) Rescale(n int64) Spec {
	return Spec{fmt.Sprintf("%s on 1..%d", s, n), func() Dist {
		d := s.New()
		low, high := Bounds(d)
		return &rescaled{original: d, low: low, step: float64(n) / (float64(high-low) + 1), n: n}
	}}
}

// Uniform returns the uniform distribution with the same bounds, and reports whether that is a different one.
func (s Spec) Uniform() (_ Spec, differs bool) {
	d := s.New()
	low, high := Bounds(d)
	_, sequential := d.(*sequence)
	b, ok := d.(*bounded)
	isUniform := ok && b.curve == uniform{float64(low), float64(high + 1)}
	if sequential || low == high || isUniform {
		return s, false
	}
	return MustSpec(fmt.Sprintf("uniform(%d..%d)", low, high)), true
}

// rescaled maps each number of another distribution to an interval of the length step, and picks uniformly in that.
type rescaled struct {
	original Dist
	random   javaRandom
	low, n   int64
	step     float64
}

func (r *rescaled) Seed(seed int64) {
	r.original.Seed(seed)
	r.random.seed(^seed)
}

func (r *rescaled) at(number int64, fraction float64) int64 {
	return min(1+toInt((float64(number-r.low)+fraction)*r.step), r.n)
}

func (r *rescaled) Next() int64              { return r.at(r.original.Next(), r.random.float64()) }
func (r *rescaled) Float() float64           { return float64(r.Next()) }
func (r *rescaled) Quantile(p float64) int64 { return r.at(r.original.Quantile(p), p) }
