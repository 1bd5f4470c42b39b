package balance

import (
	"math/big"
	"math/bits"
)

// Position is a token, as its offset from the smallest token of the ring. It has 128 bits because RandomPartitioner has
// 2^127 tokens, and even Murmur3's ring size of 2^64 does not fit in a uint64.
type Position struct{ Hi, Lo uint64 }

// At returns the Position with offset n.
func At(n uint64) Position { return Position{0, n} }

// Compare returns -1, 0 or 1, as cmp.Compare does.
func (p Position) Compare(q Position) int {
	switch {
	case p == q:
		return 0
	case p.Hi < q.Hi || (p.Hi == q.Hi && p.Lo < q.Lo):
		return -1
	}
	return 1
}

// Less reports whether p is before q.
func (p Position) Less(q Position) bool { return p.Hi < q.Hi || (p.Hi == q.Hi && p.Lo < q.Lo) }

// IsZero reports whether p is the smallest token.
func (p Position) IsZero() bool { return p.Hi|p.Lo == 0 }

// Add returns p + q.
func (p Position) Add(q Position) Position {
	lo, c := bits.Add64(p.Lo, q.Lo, 0)
	hi, _ := bits.Add64(p.Hi, q.Hi, c)
	return Position{hi, lo}
}

// Sub returns p - q.
func (p Position) Sub(q Position) Position {
	lo, b := bits.Sub64(p.Lo, q.Lo, 0)
	hi, _ := bits.Sub64(p.Hi, q.Hi, b)
	return Position{hi, lo}
}

// Times returns p * n. The result must fit.
func (p Position) Times(n uint64) Position {
	hi, lo := bits.Mul64(p.Lo, n)
	return Position{hi + p.Hi*n, lo}
}

// Div returns p / n and the remainder.
func (p Position) Div(n uint64) (q Position, rest uint64) {
	q.Hi, rest = p.Hi/n, p.Hi%n
	q.Lo, rest = bits.Div64(rest, p.Lo, n)
	return q, rest
}

// Fraction returns p * num / den, rounded down. num must not be greater than den.
func (p Position) Fraction(num, den uint64) Position {
	q, rest := p.Div(den)
	hi, lo := bits.Mul64(rest, num)
	tail, _ := bits.Div64(hi, lo, den)
	return q.Times(num).Add(At(tail))
}

// Float returns p as a float.
func (p Position) Float() float64 { return float64(float64(p.Hi)*(1<<64)) + float64(p.Lo) }

// Big returns p as a big number.
func (p Position) Big() *big.Int {
	n := new(big.Int).SetUint64(p.Hi)
	n.Lsh(n, 64)
	return n.Add(n, new(big.Int).SetUint64(p.Lo))
}

// PositionOf returns the Position of a number from 0 to 2^128-1.
func PositionOf(n *big.Int) Position {
	lo := new(big.Int).And(n, new(big.Int).SetUint64(^uint64(0)))
	return Position{new(big.Int).Rsh(n, 64).Uint64(), lo.Uint64()}
}

// PositionOfFloat rounds a float from 0 to 2^128 down to a Position.
func PositionOfFloat(f float64) Position {
	if f < 1 {
		return Position{}
	}
	n, _ := new(big.Float).SetFloat64(f).Int(nil)
	return PositionOf(n)
}

// Distance returns how far b is after a, on a ring with `size` tokens.
func Distance(a, b, size Position) Position {
	if b.Less(a) {
		return b.Add(size).Sub(a)
	}
	return b.Sub(a)
}

// Advance returns the token d after p. d must be less than size.
func Advance(p, d, size Position) Position {
	p = p.Add(d)
	if !p.Less(size) {
		p = p.Sub(size)
	}
	return p
}

// Bytes is an exact amount of data, in units of 10^-Model.Scale bytes. It is wide enough
// for all sums over a plan.
type Bytes [4]uint64

// Add returns a + b.
func (by Bytes) Add(b Bytes) Bytes {
	var c uint64
	for i := range by {
		by[i], c = bits.Add64(by[i], b[i], c)
	}
	return by
}

// Sub returns a - b.
func (by Bytes) Sub(b Bytes) Bytes {
	var c uint64
	for i := range by {
		by[i], c = bits.Sub64(by[i], b[i], c)
	}
	return by
}

func (by Bytes) cmp(b Bytes) int {
	for i := len(by) - 1; i >= 0; i-- {
		if by[i] != b[i] {
			if by[i] < b[i] {
				return -1
			}
			return 1
		}
	}
	return 0
}

// IsZero reports whether a is zero.
func (by Bytes) IsZero() bool { return by == Bytes{} }

// Float returns a as a float.
func (by Bytes) Float() float64 {
	f := 0.0
	for i := len(by) - 1; i >= 0; i-- {
		f = float64(f*(1<<64)) + float64(by[i])
	}
	return f
}

// Big returns a as a big number.
func (by Bytes) Big() *big.Int {
	n := new(big.Int)
	for i := len(by) - 1; i >= 0; i-- {
		n.Lsh(n, 64)
		n.Add(n, new(big.Int).SetUint64(by[i]))
	}
	return n
}

// bytesIn returns the amount of data in width tokens that hold density bytes each.
func bytesIn(width Position, density uint64) Bytes {
	h0, l0 := bits.Mul64(width.Lo, density)
	h1, l1 := bits.Mul64(width.Hi, density)
	mid, c := bits.Add64(h0, l1, 0)
	return Bytes{l0, mid, h1 + c}
}

// Half returns p / 2, rounded down.
func (p Position) Half() Position { return Position{p.Hi >> 1, p.Lo>>1 | p.Hi<<63} }

// Retreat returns the token d before p. d must be less than size.
func Retreat(p, d, size Position) Position {
	if p.Less(d) {
		p = p.Add(size)
	}
	return p.Sub(d)
}
