package gen

import "math"

// zipf draws ranks from 1 to n with probability proportional to rank^-exponent. It uses rejection-inversion (Hörmann
// and Derflinger, 1996), which needs no tables.
type zipf struct {
	n, exponent         float64
	first, last, accept float64
}

func newZipf(n int64, exponent float64) *zipf {
	z := &zipf{n: float64(n), exponent: exponent}
	z.first = z.area(1.5) - 1
	z.last = z.area(z.n + 0.5)
	z.accept = 2 - z.areaInverse(z.area(2.5)-math.Pow(2, -exponent))
	return z
}

// area is the integral of x^-exponent.
func (z *zipf) area(x float64) float64 {
	l := math.Log(x)
	if t := (1 - z.exponent) * l; math.Abs(t) > 1e-8 {
		return math.Expm1(t) / t * l
	}
	return l
}

func (z *zipf) areaInverse(a float64) float64 {
	t := max(a*(1-z.exponent), -1)
	if math.Abs(t) > 1e-8 {
		return math.Exp(math.Log1p(t) / t * a)
	}
	return math.Exp(a)
}

func (z *zipf) sample(r *javaRandom) float64 {
	for {
		u := z.last + r.float64()*(z.first-z.last)
		x := z.areaInverse(u)
		k := min(max(math.Floor(x+0.5), 1), z.n)
		if k-x <= z.accept || u >= z.area(k+0.5)-math.Pow(k, -z.exponent) {
			return k - 1
		}
	}
}

// inverse returns the p-quantile. It is exact for p = 0 and p = 1, and an approximation in between.
func (z *zipf) inverse(p float64) float64 {
	if p >= 1 {
		return z.n - 1
	}
	return math.Floor(z.areaInverse(z.first+p*(z.last-z.first))+0.5) - 1
}

const zipfDefault = 0.99 // the default exponent of YCSB

func buildZipf(p *params) func() Dist {
	low, high := p.bounds()
	exponent := zipfDefault
	if len(p.parts) > 0 {
		exponent = p.positive("the exponent")
	}
	return func() Dist {
		return &bounded{curve: newZipf(high-low+1, exponent), high: high - low, offset: low}
	}
}

func buildLatest(p *params) func() Dist {
	build := buildZipf(p)
	return func() Dist {
		d := build()
		return &inverted{d, d.Quantile(0), d.Quantile(1)}
	}
}

// hotspot is a distribution over n numbers in which the first hot numbers are drawn more often. A draw is among those
// with probability hotProbability, and among the remaining numbers otherwise.
type hotspot struct{ n, hot, hotProbability float64 }

func (h hotspot) sample(r *javaRandom) float64 { return h.inverse(r.float64()) }
func (h hotspot) inverse(p float64) float64 {
	if p < h.hotProbability {
		return p / h.hotProbability * h.hot
	}
	if h.hotProbability >= 1 {
		return h.hot
	}
	return h.hot + (p-h.hotProbability)/(1-h.hotProbability)*(h.n-h.hot)
}

func buildHotspot(p *params) func() Dist {
	low, high := p.bounds()
	numbers, probability := p.positive("the hot fraction"), p.positive("the hot probability")
	if numbers > 1 || probability > 1 {
		p.fail("the hot fraction and probability must be at most 1")
	}
	n := float64(high-low) + 1
	return func() Dist {
		return &bounded{curve: hotspot{n, math.Ceil(n * numbers), probability}, high: high - low, offset: low}
	}
}
