// Package compare tests whether two runs differ significantly, and by how much.
//
// A Sample holds one measure for each interval of both runs, and Compare turns it into a Difference with a confidence
// interval. ctl and stress/campaign call it.
//
// Adjacent intervals are correlated, so the test resamples whole blocks of intervals (a block bootstrap). The intervals
// are widened for the number of measures (the Bonferroni correction), and a difference is significant exactly if its
// interval excludes zero.
package compare

import (
	"math"
	"math/rand/v2"
	"slices"
)

// Sample holds the values of one measure, such as p99 latency, in each interval of run A and of run B. Values must be
// positive.
type Sample struct {
	Name   string
	A, B   []float64
	Higher bool // higher is better
}

// Difference is the change from A to B, relative to A.
type Difference struct {
	Name        string
	A, B        float64 // geometric means; 0 if a run has too few values
	Change      float64
	Low, High   float64 // confidence interval of Change; all intervals of one Compare together hold with 95%
	Significant bool    // the interval excludes zero
	Worse       bool    // significant, and in the bad direction
}

const (
	// tailDraws is how many bootstrap draws lie beyond the end of an interval, which determines how precise that end
	// is.
	tailDraws = 25
	level     = 0.05
	seedOne   = 0x5eed
	// BlocksMin is the minimum number of blocks that a run is divided into.
	BlocksMin = 8
	blocksMax = 12
)

// Compare returns one Difference per sample. It uses a fixed seed, so the result is deterministic.
func Compare(samples []Sample) []Difference {
	random := rand.New(rand.NewPCG(seedOne, 1))
	all := make([]Difference, len(samples))
	for i, s := range samples {
		d := compareSample(s, level/float64(len(samples)), random)
		d.Significant = d.Low > 0 || d.High < 0
		d.Worse = d.Significant && (d.Change < 0) == s.Higher
		all[i] = d
	}
	return all
}

// compareSample estimates the change in one sample, with an interval that misses the true change with probability
// alpha. It compares the means of the logarithms of the values, so that the difference is a relative change.
func compareSample(s Sample, alpha float64, random *rand.Rand) Difference {
	a, b := blocks(s.A), blocks(s.B)
	d := Difference{Name: s.Name}
	if len(a) < 2 || len(b) < 2 {
		return d
	}

	meanA, errorA := mean(a)
	meanB, errorB := mean(b)
	delta, sigma := meanB-meanA, math.Hypot(errorA, errorB)
	d.A = math.Exp(meanA)
	d.B = math.Exp(meanB)
	d.Change = math.Expm1(delta)
	if sigma == 0 {
		d.Low, d.High = d.Change, d.Change
		return d
	}

	// Estimate how large the t statistic gets through noise alone. Each draw resamples the blocks of both runs and
	// subtracts the original means, which removes any real difference.
	apart := make([]float64, int(tailDraws/alpha))
	for i := range apart {
		ma, ea := mean(draw(a, random))
		mb, eb := mean(draw(b, random))
		if e := math.Hypot(ea, eb); e > 0 {
			apart[i] = math.Abs((mb-meanB)-(ma-meanA)) / e
		}
	}

	slices.Sort(apart)
	reach := apart[len(apart)-tailDraws] * sigma
	d.Low, d.High = math.Expm1(delta-reach), math.Expm1(delta+reach)
	return d
}

// blocks divides values into consecutive blocks and returns the mean logarithm of each.
func blocks(values []float64) []float64 {
	n := min(max(len(values)/10, BlocksMin), blocksMax, len(values))
	out := make([]float64, n)
	for i := range out {
		part := values[i*len(values)/n : (i+1)*len(values)/n]
		for _, v := range part {
			out[i] += math.Log(max(v, 1e-9)) / float64(len(part))
		}
	}
	return out
}

func draw(from []float64, random *rand.Rand) []float64 {
	out := make([]float64, len(from))
	for i := range out {
		out[i] = from[random.IntN(len(from))]
	}
	return out
}

// mean returns the mean and its standard error.
func mean(values []float64) (m, e float64) {
	n := float64(len(values))
	for _, v := range values {
		m += v / n
	}
	for _, v := range values {
		e += (v - m) * (v - m)
	}
	return m, math.Sqrt(e / (n - 1) / n)
}
