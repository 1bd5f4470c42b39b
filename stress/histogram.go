package stress

import (
	"math"
	"math/bits"
	"sync/atomic"
)

// The buckets match those of an HdrHistogram with three significant digits and a lowest value of 1. Values below 2048
// have a bucket each, and every further power of two is divided into 1024 buckets. To save memory, buckets are
// allocated on first use, in groups of 1024 that are called parts.
const (
	partBits  = 10
	partSize  = 1 << partBits
	valueBits = 42 // 73 minutes in nanoseconds
	partCount = valueBits - partBits
	valueMax  = 1<<valueBits - 1
)

type part [partSize]atomic.Int64

// Histogram records a distribution of values. The zero value is ready to use. Record is safe for concurrent use. It
// allocates only the first time that a value falls into a given power of two, which costs 8 KiB and can happen at most
// 33 times.
type Histogram struct {
	parts [partCount + 1]atomic.Pointer[part]
	max   atomic.Int64
	sum   atomic.Int64
}

// Record adds one value, clamped to the range from 0 to valueMax.
func (h *Histogram) Record(v int64) {
	v = min(max(v, 0), valueMax)
	i := bucketOf(v)
	p := h.parts[i>>partBits].Load()
	if p == nil {
		p = h.grow(i >> partBits)
	}
	p[i&(partSize-1)].Add(1)
	h.sum.Add(v)
	for {
		old := h.max.Load()
		if v <= old || h.max.CompareAndSwap(old, v) {
			return
		}
	}
}

func (h *Histogram) grow(i int) *part {
	h.parts[i].CompareAndSwap(nil, new(part))
	return h.parts[i].Load()
}

// bucketOf returns the bucket of v, which is determined by its eleven leading bits.
func bucketOf(v int64) int {
	shift := bits.Len64(uint64(v)|(2*partSize-1)) - partBits - 1
	return shift<<partBits + int(v>>shift)
}

// bucketEnd returns the largest value in bucket i.
func bucketEnd(i int) int64 {
	shift := max(i>>partBits-1, 0)
	return int64(i-shift<<partBits+1)<<shift - 1
}

// Counts is a snapshot of one or more histograms. The zero value is empty.
type Counts struct {
	Total, Sum, Max int64
	parts           [partCount + 1]*[partSize]int64
}

// Add adds the contents of h. Values that are recorded concurrently may or may not be included.
func (c *Counts) Add(h *Histogram) {
	c.Sum += h.sum.Load()
	c.Max = max(c.Max, h.max.Load())
	for i := range h.parts {
		p := h.parts[i].Load()
		if p == nil {
			continue
		}
		into := c.part(i)
		for j := range p {
			n := p[j].Load()
			into[j] += n
			c.Total += n
		}
	}
}

// Merge adds the contents of o.
func (c *Counts) Merge(o *Counts) {
	c.Max = max(c.Max, o.Max)
	c.combine(o, 1)
}

// Since subtracts an earlier snapshot of the same histograms, so that c holds only the values recorded in between. If
// the overall maximum is not among those values, Max becomes the upper end of the highest bucket in use.
func (c *Counts) Since(earlier *Counts) {
	c.combine(earlier, -1)
	if c.Max != earlier.Max {
		return // The maximum has changed, so it was recorded after the earlier snapshot and is exact.
	}
	c.Max = 0
	for i := partCount; i >= 0; i-- {
		for j := partSize - 1; c.parts[i] != nil && j >= 0; j-- {
			if c.parts[i][j] > 0 {
				c.Max = bucketEnd(i<<partBits + j)
				return
			}
		}
	}
}

func (c *Counts) combine(o *Counts, sign int64) {
	c.Total += sign * o.Total
	c.Sum += sign * o.Sum
	for i, p := range o.parts {
		if p == nil {
			continue
		}
		into := c.part(i)
		for j, n := range p {
			into[j] += sign * n
		}
	}
}

func (c *Counts) part(i int) *[partSize]int64 {
	if c.parts[i] == nil {
		c.parts[i] = new([partSize]int64)
	}
	return c.parts[i]
}

// Mean returns the average, or 0 if there are no values.
func (c *Counts) Mean() float64 {
	if c.Total == 0 {
		return 0
	}
	return float64(c.Sum) / float64(c.Total)
}

// Quantile returns the q-quantile, for q from 0 to 1, rounded up to the end of its bucket but at most Max.
func (c *Counts) Quantile(q float64) int64 {
	rank := max(1, int64(math.Ceil(q*float64(c.Total))))
	var seen int64
	for i, p := range c.parts {
		if p == nil {
			continue
		}
		for j, n := range p {
			seen += n
			if seen >= rank {
				return min(bucketEnd(i<<partBits+j), c.Max)
			}
		}
	}
	return c.Max
}

// Above returns the number of values in buckets above the bucket of v.
func (c *Counts) Above(v int64) int64 {
	var n int64
	first := bucketOf(min(v, valueMax)) + 1
	for i, p := range c.parts {
		if p == nil || (i+1)<<partBits <= first {
			continue
		}
		for j := max(first-i<<partBits, 0); j < partSize; j++ {
			n += p[j]
		}
	}
	return n
}
