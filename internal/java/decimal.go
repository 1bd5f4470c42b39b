package java

import (
	"fmt"
	"math"
	"math/big"
	"math/bits"
	"regexp"
	"strconv"
	"strings"

	"gopkg.in/inf.v0"
)

// scaleMax limits the scale of a BigDecimal in arithmetic. Adding two numbers materializes all digits between their
// scales, so 1E1000000000 + 1 would exhaust memory.
const scaleMax = 10_000

func checkScale(scale int64) inf.Scale {
	if scale > scaleMax || scale < -scaleMax {
		unsupported("a BigDecimal with the scale %d (the limit is %d)", scale, scaleMax)
	}
	return inf.Scale(scale)
}

func bounded(d *inf.Dec) *inf.Dec { checkScale(int64(d.Scale())); return d }

// multiply counts an operation against the limits of the call, for an operation whose time grows with the product of
// the sizes of its operands.
func (f *frame) multiply(a, b any) {
	x, y := f.read(a), f.read(b)
	f.allocate(x + y)
	f.step(x * y / 512)
}

func bigMethods() table {
	t := table{
		"static BigInteger BigInteger.valueOf(long)": big.NewInt,
		"static BigInteger BigInteger.new(String)": func(f *frame, s str) *big.Int {
			f.multiply(s, s)
			n, ok := new(big.Int).SetString(numberText(s), 10)
			if !ok {
				throw("NumberFormatException", "For input string: \"%s\"", s)
			}
			return n
		},
		"BigInteger BigInteger.negate()": func(f *frame, x *big.Int) any {
			f.multiply(x, 0)
			return new(big.Int).Neg(x)
		},
		"BigInteger BigInteger.abs()": func(f *frame, x *big.Int) any {
			f.multiply(x, 0)
			return new(big.Int).Abs(x)
		},
		"int BigInteger.signum()":         func(x *big.Int) int32 { return int32(x.Sign()) },
		"int BigInteger.intValue()":       func(x *big.Int) int32 { return int32(lowBits(x)) },
		"long BigInteger.longValue()":     lowBits,
		"double BigInteger.doubleValue()": func(x *big.Int) float64 { z, _ := x.Float64(); return z },
		"BigInteger BigInteger.pow(int)": func(f *frame, x *big.Int, n int32) *big.Int {
			if n < 0 {
				throw("ArithmeticException", "Negative exponent")
			}
			size := x.BitLen() * int(n) / 8
			f.allocate(size)
			f.step(size * size / 512)
			return new(big.Int).Exp(x, big.NewInt(int64(n)), nil)
		},
	}

	for name, op := range map[string]func(z, x, y *big.Int) *big.Int{"add": (*big.Int).Add, "subtract": (*big.Int).Sub,
		"multiply": (*big.Int).Mul, "divide": (*big.Int).Quo, "remainder": (*big.Int).Rem, "mod": (*big.Int).Mod} {
		t["BigInteger BigInteger."+name+"(BigInteger)"] = func(f *frame, x, y *big.Int) *big.Int {
			if name == "mod" && y.Sign() <= 0 {
				throw("ArithmeticException", "BigInteger: modulus not positive")
			} else if (name == "divide" || name == "remainder") && y.Sign() == 0 {
				throw("ArithmeticException", "BigInteger divide by zero")
			}
			f.multiply(x, y)
			return op(new(big.Int), x, y)
		}
	}

	addDecimalMethods(t)
	return t
}

func addDecimalMethods(t table) {
	fromLong := func(n int64) *inf.Dec { return inf.NewDec(n, 0) }
	whole := func(x *inf.Dec) *big.Int { return new(inf.Dec).Round(bounded(x), 0, inf.RoundDown).UnscaledBig() }
	for signature, body := range (table{
		"static BigDecimal BigDecimal.valueOf(long)": fromLong, "static BigDecimal BigDecimal.new(long)": fromLong,
		"static BigDecimal BigDecimal.valueOf(double)": func(f *frame, x float64) any {
			return f.parseDecimal(f.text(x))
		},
		"static BigDecimal BigDecimal.new(String)": (*frame).parseDecimal,
		"static BigDecimal BigDecimal.new(BigInteger)": func(f *frame, n *big.Int) any {
			f.multiply(n, 0)
			return inf.NewDecBig(n, 0)
		},
		"BigDecimal BigDecimal.negate()": func(f *frame, x *inf.Dec) any {
			f.multiply(x, 0)
			return new(inf.Dec).Neg(x)
		},
		"BigDecimal BigDecimal.abs()": func(f *frame, x *inf.Dec) any {
			f.multiply(x, 0)
			return new(inf.Dec).Abs(x)
		},
		"int BigDecimal.signum()":     func(x *inf.Dec) int32 { return int32(x.Sign()) },
		"int BigDecimal.scale()":      func(x *inf.Dec) int32 { return int32(x.Scale()) },
		"int BigDecimal.intValue()":   func(x *inf.Dec) int32 { return int32(lowBits(whole(x))) },
		"long BigDecimal.longValue()": func(x *inf.Dec) int64 { return lowBits(whole(x)) },
		"double BigDecimal.doubleValue()": func(f *frame, x *inf.Dec) any {
			return parseNumber(f.text(x), 10, tDouble)
		},
		"BigDecimal BigDecimal.setScale(int, RoundingMode)": func(f *frame, x *inf.Dec, scale int32,
			r inf.Rounder) any {
			return f.divide(x, fromLong(1), scale, r)
		},
		"BigDecimal BigDecimal.divide(BigDecimal, int, RoundingMode)": (*frame).divide,
		"BigDecimal BigDecimal.divide(BigDecimal, RoundingMode)": func(f *frame, x, y *inf.Dec, r inf.Rounder) any {
			return f.divide(x, y, int32(x.Scale()), r)
		},
	}) {
		t[signature] = body
	}

	for name, op := range map[string]func(z, x, y *inf.Dec) *inf.Dec{"add": (*inf.Dec).Add, "subtract": (*inf.Dec).Sub,
		"multiply": (*inf.Dec).Mul, "divide": (*inf.Dec).QuoExact} {
		t["BigDecimal BigDecimal."+name+"(BigDecimal)"] = func(f *frame, x, y *inf.Dec) *inf.Dec {
			f.multiply(bounded(x), bounded(y))
			if name == "divide" {
				if y.Sign() == 0 {
					throw("ArithmeticException", "Division by zero")
				}
				f.step(f.read(y) * f.read(y) / 8) // QuoExact divides out one factor of 5 at a time
			}
			z := op(new(inf.Dec), x, y)
			if z == nil {
				throw("ArithmeticException",
					"Non-terminating decimal expansion; no exact representable decimal result.")
			}
			return z
		}
	}
}

func (f *frame) divide(x, y *inf.Dec, scale int32, r inf.Rounder) *inf.Dec {
	if y.Sign() == 0 {
		throw("ArithmeticException", "/ by zero")
	}
	f.multiply(bounded(x), bounded(y))
	f.multiply(inf.NewDec(1, checkScale(int64(scale))), y)
	return new(inf.Dec).QuoRound(x, y, inf.Scale(scale), r)
}

func lowBits(n *big.Int) int64 {
	return int64(new(big.Int).And(n, new(big.Int).SetUint64(math.MaxUint64)).Uint64())
}

var decimalSyntax = regexp.MustCompile(`^([-+]?\d*)\.?(\d*)(?:[eE]([-+]?\d+))?$`)

func (f *frame) parseDecimal(s str) *inf.Dec {
	f.multiply(s, s)
	if m := decimalSyntax.FindStringSubmatch(numberText(s)); m != nil {
		if n, ok := new(big.Int).SetString(m[1]+m[2], 10); ok {
			exponent, _ := strconv.ParseInt(m[3], 10, 40)
			return inf.NewDecBig(n, checkScale(int64(len(m[2]))-exponent))
		}
	}
	throw("NumberFormatException", "For input string: \"%s\"", s)
	return nil
}

// decimalText implements BigDecimal.toString.
func decimalText(d *inf.Dec) string {
	digits, negative := strings.CutPrefix(d.UnscaledBig().String(), "-")
	exponent := len(digits) - 1 - int(d.Scale())
	if d.Scale() >= 0 && exponent >= -6 {
		return d.String()
	}
	s := fmt.Sprintf("%sE%+d", strings.TrimSuffix(digits[:1]+"."+digits[1:], "."), exponent)
	if negative {
		return "-" + s
	}
	return s
}

// floatText formats x as Java's Double.toString does if precision is 53, and as Float.toString does if it is 24.
// precision is the number of bits in the mantissa.
func (f *frame) floatText(x float64, precision int) string {
	switch {
	case math.IsNaN(x):
		return "NaN"
	case math.Signbit(x):
		return "-" + f.floatText(-x, precision)
	case math.IsInf(x, 0):
		return "Infinity"
	case x == 0:
		return "0.0"
	}
	d := f.floatDigits(x, precision, false)
	suffix := ""
	if exponent := len(d.UnscaledBig().String()) - 1 - int(d.Scale()); exponent < -3 || exponent >= 7 {
		d.SetScale(d.Scale() + inf.Scale(exponent))
		suffix = "E" + strconv.Itoa(exponent)
	}
	whole, fraction, _ := strings.Cut(d.String(), ".")
	if fraction = strings.TrimRight(fraction, "0"); fraction == "" {
		fraction = "0"
	}
	return whole + "." + fraction + suffix
}

func intPower(base, n int) *big.Int {
	return new(big.Int).Exp(big.NewInt(int64(base)), big.NewInt(int64(max(n, 0))), nil)
}

// floatDigits returns the decimal number that Java prints for x, which must be finite and positive.
//
// We cannot use strconv, which prints the shortest decimal that identifies x. Cassandra runs on Java 11 or 17, and Java
// before version 19 sometimes prints more digits (JDK-4511638). For example, it prints 2e23 as 1.9999999999999998E23.
//
// The method is the free-format algorithm of Steele and White (1990) with a symmetric margin. If twoDigits is set, it
// generates at least two digits, as String.format does.
func (f *frame) floatDigits(x float64, precision int, twoDigits bool) *inf.Dec {
	fraction, exp := math.Frexp(x)
	exp--
	f.step(50 + max(exp, -exp)/8)
	mantissa := uint64(math.Ldexp(fraction, 53))
	mantissa >>= bits.TrailingZeros64(mantissa)
	used := bits.Len64(mantissa)
	precision = min(precision, exp+map[int]int{24: 150, 53: 1075}[precision]) // subnormal numbers have fewer bits

	if used <= exp+1 && exp < 63 {
		// Java prints an integer that fits in a long exactly, except that it rounds away the low digits that are far
		// below the precision of x.
		dropped := len(intPower(2, exp-precision-1).String()) - 1
		return new(inf.Dec).Round(inf.NewDec(int64(x), 0), inf.Scale(-dropped), inf.RoundHalfUp)
	}

	// Represent x as the fraction rest/unit * 10^exp10. On the same scale, margin/unit is half the distance from x to
	// the neighboring floating-point number. exp10 is an estimate, and can be one too large. The float64 conversions
	// keep the compiler from using fused multiply-add, which would round differently than Java.
	log10 := float64((2*fraction-1.5)*0.289529654) + 0.176091259 + float64(float64(exp)*0.301029995663981)
	exp10 := int(math.Floor(log10))
	rest2, margin2 := exp-used+1-exp10, exp-precision-exp10
	if used == 1 {
		margin2--
	}

	unit2 := -min(rest2, margin2, 0)
	scaled := func(fives, twos int) *big.Int { n := intPower(5, fives); return n.Lsh(n, uint(twos)) }
	rest := scaled(-exp10, rest2+unit2)
	unit := scaled(exp10, unit2)
	margin := scaled(-exp10, margin2+unit2)
	restBits := used + rest.BitLen() - int(integer(exp10 >= 0))
	width := max(restBits, unit2+1+intPower(5, max(exp10, 0)+1).BitLen())
	rest.Mul(rest, new(big.Int).SetUint64(mantissa))
	return generateDigits(rest, unit, margin, exp10, width, twoDigits)
}

// generateDigits produces decimal digits of rest/unit until the remainder is smaller than the margin, at which point
// the digits identify the number. width is the number of bits that the operands need. If it is small enough, Java
// computes with int or long, where the margin can overflow and change the last digit. The function wrap reproduces that
// overflow.
func generateDigits(rest, unit, margin *big.Int, exp10, width int, twoDigits bool) *inf.Dec {
	wrap := func(n *big.Int) *big.Int {
		if width < 32 {
			return n.SetInt64(int64(int32(lowBits(n))))
		} else if width < 64 {
			return n.SetInt64(lowBits(n))
		}
		return n
	}

	ten := big.NewInt(10)
	digit := new(big.Int)
	tenUnits := new(big.Int).Mul(unit, ten)
	var digits int64
	var low, high bool
	n := 0
	for ; !low && !high; n++ {
		digit.QuoRem(rest, unit, rest)
		digits = 10*digits + digit.Int64()
		rest.Mul(rest, ten)
		wrap(margin.Mul(margin, ten))
		above := wrap(new(big.Int).Add(rest, margin)).Cmp(tenUnits)
		low, high = rest.Cmp(margin) < 0, above > 0 || (above == 0 && width >= 64)
		if n > 0 && margin.Sign() <= 0 {
			low, high = true, true
		}
		first := exp10 - int(integer(digits == 0 && !high))
		needsSecondDigit := twoDigits || first < -3 || first >= 8
		if n == 0 && needsSecondDigit {
			low, high = false, false
		}
	}

	half := rest.Lsh(rest, 1).Cmp(tenUnits)
	roundsUp := half > 0 || (half == 0 && digits%2 == 1) // ties go to the even digit
	if high && (!low || roundsUp) {
		digits++
	}
	return inf.NewDec(digits, inf.Scale(n-1-exp10))
}
