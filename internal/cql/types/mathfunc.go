package types

import (
	"math"
	"math/big"
	"strings"

	"gopkg.in/inf.v0"
)

// Limits for exp, log and log10 of decimals: the number of significant digits in a result, and the size in bits of the
// largest argument of exp (e^32768 has 14,231 digits).
const (
	functionDigitsMax = 1000
	exponentBitsMax   = 15
)

// Function is a mathematical function of one number whose result has the type
// of its argument.
type Function uint8

// The functions.
const (
	Abs Function = iota
	Exp
	Log
	Log10
	Round // half away from zero; for floats, half towards positive infinity
)

// Apply applies f to a number of type t. The result is null if v is null or empty.
func (f Function) Apply(t *Type, v []byte) ([]byte, error) {
	if len(v) == 0 {
		return nil, nil
	}

	n := readNumber(t.Kind, v)
	switch t.Kind {
	case Float:
		if f == Round {
			return AppendFloat(nil, float32(Saturated(halfUp(n.f), math.MinInt32, math.MaxInt32))), nil
		}
		return ComputedFloat(float32(f.float(n.f))), nil
	case Double:
		return ComputedDouble(f.float(n.f)), nil
	case VarInt:
		return f.big(n.big)
	case Decimal:
		d, err := f.decimal(n.dec)
		if err != nil {
			return nil, err
		}
		return AppendDecimal(nil, d), nil
	}

	whole := n.whole
	switch f {
	case Abs:
		whole = abs(whole)
	case Exp, Log, Log10:
		result := number{kind: Double, f: f.float(float64(whole))}
		whole = result.int64()
		if t.numberSize() < 8 {
			whole = int64(result.int32())
		}
	}
	return AppendBigInt(nil, whole)[8-t.numberSize():], nil
}

func (f Function) float(x float64) float64 {
	switch f {
	case Abs:
		return math.Abs(x)
	case Exp:
		return math.Exp(x)
	case Log:
		return math.Log(x)
	case Log10:
		return math.Log10(x)
	}
	return float64(Saturated(halfUp(x), math.MinInt64, math.MaxInt64))
}

// halfUp rounds to the nearest integer, and rounds ties towards positive infinity. Floor(x+0.5) would be wrong for
// 0.49999999999999994, because the addition itself rounds up to 1.
func halfUp(x float64) float64 {
	whole := math.Floor(x)
	if x-whole >= 0.5 {
		whole++
	}
	return whole
}

func (f Function) big(n *big.Int) ([]byte, error) {
	switch f {
	case Round:
		return AppendVarInt(nil, n), nil
	case Abs:
		return AppendVarInt(nil, new(big.Int).Abs(n)), nil
	}
	d, err := f.decimal(inf.NewDecBig(n, 0))
	if err != nil {
		return nil, err
	}
	if d.Scale() < -decimalDigitsMax {
		return nil, ValueError("Overflow")
	}
	whole := new(inf.Dec).Round(d, 0, inf.RoundDown)
	return AppendVarInt(nil, whole.UnscaledBig()), nil
}

// decimal applies f to a decimal. The results of exp, log and log10 have at least 32 significant digits.
func (f Function) decimal(d *inf.Dec) (*inf.Dec, error) {
	switch f {
	case Abs:
		return new(inf.Dec).Abs(d), nil
	case Round:
		switch {
		case d.Scale() < -decimalDigitsMax:
			return nil, ValueError("Overflow")
		case int64(d.Scale()) > digitsOf(d.UnscaledBig()):
			return inf.NewDec(0, 0), nil // the magnitude is below 0.1, possibly with a huge scale
		}
		return new(inf.Dec).Round(d, 0, inf.RoundHalfUp), nil
	}

	if d.Sign() <= 0 && f == Log {
		return nil, ValueError("Natural log of number zero or less")
	}
	if d.Sign() <= 0 && f == Log10 {
		return nil, ValueError("Log10 of number zero or less")
	}
	switch {
	case f == Exp && d.Sign() == 0:
		return inf.NewDec(1, 0), nil
	case f != Exp && ComparableScales(d, inf.NewDec(1, 0)) == nil && d.Cmp(inf.NewDec(1, 0)) == 0:
		return inf.NewDec(0, 0), nil
	}

	digits := int(min(max(digitsOf(d.UnscaledBig()), quotientScaleMin), functionDigitsMax))
	p := precision(float64(digits)*math.Log2(10) + 96)
	x, _, err := big.ParseFloat((&number{dec: d}).decimalText(), 10, uint(p), big.ToNearestEven)
	if err != nil || x.IsInf() || x.Sign() == 0 {
		return nil, ValueError("Overflow")
	}

	switch f {
	case Exp:
		if x.MantExp(nil) > exponentBitsMax {
			return nil, ValueError("Overflow")
		}
		x = p.exp(x)
	case Log:
		x = p.log(x)
	case Log10:
		x = p.log(x)
		x.Quo(x, p.log(p.float(10)))
	}
	return significant(x, digits), nil
}

// significant rounds x to a number of digits.
func significant(x *big.Float, digits int) *inf.Dec {
	b, _ := parseDecimal(strings.Replace(x.Text('e', digits-1), "e+", "e", 1))
	d, _ := Native(Decimal).decodeScalar(b).(*inf.Dec)
	return d
}

// precision is a number of mantissa bits. Its methods compute with big.Float at that precision.
type precision uint

func (p precision) float(x float64) *big.Float { return new(big.Float).SetPrec(uint(p)).SetFloat64(x) }

// small reports whether term is negligible relative to sum.
func (p precision) small(term, sum *big.Float) bool {
	return term.Sign() == 0 || term.MantExp(nil) < sum.MantExp(nil)-int(p)
}

// halvings is the number of times that exp halves its argument, which makes the Taylor series converge faster. The sum
// is then squared as many times.
const halvings = 16

// exp returns e^x. It writes x as k*ln(2) + r with a small r, computes e^r from its Taylor series, and multiplies by
// 2^k.
func (p precision) exp(x *big.Float) *big.Float {
	ln2 := p.log(p.float(2))
	k, _ := p.float(0).Quo(x, ln2).Int64()
	r := p.float(0).Sub(x, p.float(0).Mul(ln2, p.float(float64(k))))
	r.SetMantExp(r, -halvings)
	sum, term := p.float(1), p.float(1)
	for n := 1; !p.small(term, sum); n++ {
		term.Mul(term, r)
		term.Quo(term, p.float(float64(n)))
		sum.Add(sum, term)
	}
	for range halvings {
		sum.Mul(sum, sum)
	}
	return sum.SetMantExp(sum, int(k))
}

// log returns the natural logarithm of x. It writes x as m * 2^e with m between 0.5 and 1, and returns ln(m) + e*ln(2).
func (p precision) log(x *big.Float) *big.Float {
	m := p.float(0)
	e := x.MantExp(m)
	sum := p.logNear1(m)
	if e != 0 {
		ln2 := p.logNear1(p.float(0.5))
		sum.Sub(sum, ln2.Mul(ln2, p.float(float64(e))))
	}
	return sum
}

// logNear1 returns the natural logarithm of m from the series for 2*artanh((m-1)/(m+1)). The series converges quickly
// for m between 0.5 and 1.
func (p precision) logNear1(m *big.Float) *big.Float {
	one := p.float(1)
	z := p.float(0).Quo(p.float(0).Sub(m, one), p.float(0).Add(m, one))
	square := p.float(0).Mul(z, z)
	sum, power := p.float(0).Set(z), p.float(0).Set(z)
	for n := 3; sum.Sign() != 0; n += 2 {
		power.Mul(power, square)
		term := p.float(0).Quo(power, p.float(float64(n)))
		if p.small(term, sum) {
			break
		}
		sum.Add(sum, term)
	}
	return sum.Add(sum, sum)
}
