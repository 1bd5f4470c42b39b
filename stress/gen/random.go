package gen

import "math"

// javaRandom is java.util.Random: a 48-bit linear congruential generator.
type javaRandom struct {
	state    uint64
	gaussian float64 // normal's second result, saved for the next call if spare is set
	spare    bool
}

const (
	lcgFactor = 0x5DEECE66D
	lcgMask   = 1<<48 - 1
)

func (r *javaRandom) seed(seed int64) {
	r.state = (uint64(seed) ^ lcgFactor) & lcgMask
	r.spare = false
}

func (r *javaRandom) bits(n uint) int32 {
	r.state = (r.state*lcgFactor + 11) & lcgMask
	return int32(r.state >> (48 - n))
}

func (r *javaRandom) int64() int64 { return int64(r.bits(32))<<32 + int64(r.bits(32)) }

// float64 returns a number in [0, 1).
func (r *javaRandom) float64() float64 {
	high := int64(r.bits(26)) << 27
	return float64(high+int64(r.bits(27))) * (1.0 / (1 << 53))
}

// normal uses Marsaglia's polar method, which produces two values at a time.
func (r *javaRandom) normal() float64 {
	if r.spare {
		r.spare = false
		return r.gaussian
	}
	for {
		v1 := 2*r.float64() - 1
		v2 := 2*r.float64() - 1
		s := float64(v1*v1) + float64(v2*v2)
		if s >= 1 || s == 0 {
			continue
		}
		factor := math.Sqrt(-2 * log(s) / s)
		r.gaussian, r.spare = v2*factor, true
		return v1 * factor
	}
}

// fasterRandom reproduces the generator that cassandra-stress uses for the contents of text and blob values. It is a
// variant of xorshift64* whose right shifts are signed, and it is reseeded from a javaRandom after every 32 numbers.
type fasterRandom struct {
	java  javaRandom
	state int64
	used  int
}

const reseedEvery = 32

func (r *fasterRandom) seed(seed int64) {
	r.state = seed
	r.roll()
}

func (r *fasterRandom) roll() {
	r.used = 0
	r.java.seed(r.state)
	r.state = r.java.int64()
}

func (r *fasterRandom) int64() int64 {
	r.used++
	if r.used == reseedEvery {
		r.roll()
	}
	x := r.state
	x ^= x >> 12
	x ^= x << 25
	x ^= x >> 27
	r.state = x
	return x * 2685821657736338717
}
