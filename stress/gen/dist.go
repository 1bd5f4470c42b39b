package gen

import (
	"math"
	"slices"
)

// Dist is a stream of numbers drawn from a distribution. It is not safe for concurrent use.
type Dist interface {
	// Seed restarts the stream from a seed.
	Seed(seed int64)
	Next() int64
	// Float is like Next, but without truncation to an integer.
	Float() float64
	// Quantile returns the p-quantile, for p from 0 to 1.
	Quantile(p float64) int64
}

// Bounds returns the minimum and maximum of a distribution.
func Bounds(d Dist) (low, high int64) {
	a, b := d.Quantile(0), d.Quantile(1)
	return min(a, b), max(a, b)
}

// Average approximates the mean of d by averaging its quantiles in steps of 2%. It reproduces the rounding of
// cassandra-stress exactly, because the result determines how many rows a partition has.
func Average(d Dist) int64 {
	sum, n := 0.0, 0
	for p := float32(0); float64(p) <= 1; p = float32(float64(p) + 0.02) {
		sum += float64(d.Quantile(float64(p)))
		n++
	}
	return toInt(sum / float64(n))
}

// toInt converts like a Java cast to long: it truncates, saturates, and maps NaN to 0.
func toInt(f float64) int64 {
	switch {
	case f != f:
		return 0
	case f >= math.MaxInt64:
		return math.MaxInt64
	case f <= math.MinInt64:
		return math.MinInt64
	}
	return int64(f)
}

type fixed int64

func (f fixed) Seed(int64)             {}
func (f fixed) Next() int64            { return int64(f) }
func (f fixed) Float() float64         { return float64(f) }
func (f fixed) Quantile(float64) int64 { return int64(f) }

// sequence cycles through count numbers from low. The seed is its starting position.
type sequence struct{ low, count, next int64 }

func (s *sequence) Seed(seed int64) { s.next = seed }
func (s *sequence) Next() int64 {
	n := s.next % s.count
	s.next++
	if n < 0 {
		n += s.count
	}
	return s.low + n
}
func (s *sequence) Float() float64 { return float64(s.Next()) }
func (s *sequence) Quantile(p float64) int64 {
	return toInt(float64(s.low) + float64(s.count-1)*p)
}

// curve is a continuous distribution.
type curve interface {
	sample(r *javaRandom) float64
	inverse(p float64) float64
}

// bounded clamps a curve to [low, high] and then adds offset.
type bounded struct {
	curve
	random    javaRandom
	low, high int64
	offset    int64
}

func (b *bounded) Seed(seed int64) { b.random.seed(seed) }
func (b *bounded) Next() int64     { return b.offset + min(max(toInt(b.sample(&b.random)), b.low), b.high) }
func (b *bounded) Float() float64 {
	return float64(b.offset) + min(max(b.sample(&b.random), float64(b.low)), float64(b.high))
}
func (b *bounded) Quantile(p float64) int64 {
	return b.offset + min(max(toInt(b.inverse(p)), b.low), b.high)
}

type uniform struct{ low, high float64 }

func (u uniform) sample(r *javaRandom) float64 {
	x := r.float64()
	return float64(x*u.high) + float64((1-x)*u.low)
}
func (u uniform) inverse(p float64) float64 { return float64(p*(u.high-u.low)) + u.low }

type normal struct{ mean, deviation float64 }

func (n normal) sample(r *javaRandom) float64 { return float64(n.deviation*r.normal()) + n.mean }
func (n normal) inverse(p float64) float64 {
	return n.mean + n.deviation*math.Sqrt2*math.Erfinv(2*p-1)
}

// exponential samples with algorithm SA of Ahrens and Dieter (1972).
type exponential struct{ mean float64 }

// exponentialSums are the partial sums of ln(2)^i / i!, up to 1.
var exponentialSums = func() (sums []float64) {
	sum, power := 0.0, 1.0
	for i := 1; sum < 1; i++ {
		power *= math.Ln2 / float64(i)
		sum += power
		if len(sums) > 0 && sum == sums[len(sums)-1] {
			sum = 1
		}
		sums = append(sums, sum)
	}
	return sums
}()

func (e exponential) sample(r *javaRandom) float64 {
	whole := 0.0
	u := r.float64()
	for u < 0.5 && u > 0 {
		whole += exponentialSums[0]
		u *= 2
	}
	u += u - 1
	if u <= exponentialSums[0] {
		return e.mean * (whole + u)
	}
	least := r.float64()
	for i := 1; ; i++ {
		least = min(least, r.float64())
		if u <= exponentialSums[min(i, len(exponentialSums)-1)] || i >= len(exponentialSums) {
			return e.mean * (whole + float64(least*exponentialSums[0]))
		}
	}
}
func (e exponential) inverse(p float64) float64 {
	if p >= 1 {
		return math.Inf(1)
	}
	return -e.mean * math.Log(1-p)
}

type weibull struct{ shape, scale float64 }

func (w weibull) sample(r *javaRandom) float64 { return w.inverse(r.float64()) }
func (w weibull) inverse(p float64) float64 {
	switch {
	case p <= 0:
		return 0
	case p >= 1:
		return math.Inf(1)
	}
	return w.scale * math.Pow(-math.Log(1-p), 1/w.shape)
}

// quantized turns a distribution into a step function. It divides the range into intervals of equal probability, called
// quanta, and draws uniformly within the interval that the underlying distribution selects.
type quantized struct {
	Dist
	random javaRandom
	bounds []int64 // the boundaries of the quanta, including both ends
}

func newQuantized(d Dist, quanta int) *quantized {
	q := &quantized{Dist: d, bounds: make([]int64, quanta+1)}
	for i := range q.bounds {
		q.bounds[i] = d.Quantile(float64(i) / float64(quanta))
	}
	q.bounds[quanta]++
	return q
}

func (q *quantized) Seed(seed int64) {
	q.Dist.Seed(seed)
	q.random.seed(^seed)
}

func (q *quantized) Next() int64 { return toInt(q.Float()) }
func (q *quantized) Float() float64 {
	low, high := q.around(q.Dist.Next())
	return float64(low) + q.random.float64()*float64(high-low)
}

func (q *quantized) Quantile(p float64) int64 {
	low, high := q.around(q.Dist.Quantile(p))
	share := p * float64(len(q.bounds)-1)
	share -= math.Floor(share)
	if p >= 1 {
		return high - 1
	}
	return low + toInt(share*float64(high-low))
}

// around returns the bounds of the quantum that contains v.
func (q *quantized) around(v int64) (low, high int64) {
	i, exact := slices.BinarySearch(q.bounds, v)
	if !exact {
		i--
	}
	i = min(max(i, 0), len(q.bounds)-2)
	return q.bounds[i], q.bounds[i+1]
}

// inverted mirrors a distribution within its range.
type inverted struct {
	Dist
	low, high int64
}

func (inv *inverted) Next() int64 { return inv.high - (inv.Dist.Next() - inv.low) }
func (inv *inverted) Float() float64 {
	return float64(inv.high) - (inv.Dist.Float() - float64(inv.low))
}
func (inv *inverted) Quantile(p float64) int64 { return inv.high - (inv.Dist.Quantile(p) - inv.low) }
