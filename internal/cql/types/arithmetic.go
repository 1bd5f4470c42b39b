package types

import (
	"math"
	"math/big"

	"gopkg.in/inf.v0"
)

// ArithmeticType returns the result type of an operation on two numeric types. It is as wide as the wider operand, and
// floating-point if either is.
func ArithmeticType(a, b *Type) *Type {
	floating := a.isFloating() || b.isFloating()
	switch size := max(a.numberSize(), b.numberSize()); {
	case floating && size <= 4:
		return Native(Float)
	case floating && size == 8:
		return Native(Double)
	case floating:
		return Native(Decimal)
	case size == 1:
		return Native(TinyInt)
	case size == 2:
		return Native(SmallInt)
	case size == 4:
		return Native(Int)
	case size == 8:
		return Native(BigInt)
	}
	return Native(VarInt)
}

func (t *Type) isFloating() bool { return t.Kind == Float || t.Kind == Double || t.Kind == Decimal }

func (t *Type) numberSize() int {
	if t.Kind == Decimal || t.Kind == VarInt {
		return math.MaxInt32
	}
	return lengthRules[t.Kind].size
}

// Calculate evaluates `a op b`, where op is one of + - * / %. The result has type ArithmeticType(ta, tb), and is null
// if either operand is null or empty.
func Calculate(op byte, ta, tb *Type, a, b []byte) ([]byte, error) {
	if len(a) == 0 || len(b) == 0 {
		return nil, nil
	}
	x, y := readNumber(ta.Kind, a), readNumber(tb.Kind, b)
	result := ArithmeticType(ta, tb)
	switch result.Kind {
	case Float:
		return AppendFloat(nil, float32(calculateFloat(op, float64(x.float32()), float64(y.float32())))), nil
	case Double:
		return AppendDouble(nil, calculateFloat(op, x.float64(), y.float64())), nil
	case VarInt:
		n, err := calculateBig(op, x.bigInt(), y.bigInt())
		if err != nil {
			return nil, err
		}
		return AppendVarInt(nil, n), nil
	case Decimal:
		return calculateDecimal(op, &x, &y)
	}
	n, err := calculateWhole(op, x.whole, y.whole)
	if err != nil {
		return nil, err
	}
	return AppendBigInt(nil, n)[8-result.numberSize():], nil
}

func calculateWhole(op byte, x, y int64) (int64, error) {
	switch op {
	case '+':
		return x + y, nil
	case '-':
		return x - y, nil
	case '*':
		return x * y, nil
	}
	if y == 0 {
		return 0, ValueError("/ by zero")
	}
	if op == '/' {
		return x / y, nil
	}
	return x % y, nil
}

// calculateFloat evaluates `x op y`. It also serves for float32 operands: for these operations, computing in float64
// and then rounding gives the same result as computing in float32.
func calculateFloat(op byte, x, y float64) float64 {
	// The bits of a NaN decide its token if it is a partition key. The bits match what Cassandra produces on amd64,
	// where the first NaN among the operands is the result.
	if math.IsNaN(x) {
		return x
	}
	if math.IsNaN(y) {
		return y
	}

	var result float64
	switch op {
	case '+':
		result = x + y
	case '-':
		result = x - y
	case '*':
		result = x * y
	case '/':
		result = x / y
	default:
		result = math.Mod(x, y)
	}

	if math.IsNaN(result) {
		return math.Float64frombits(invalidOperationNaN)
	}
	return result
}

// invalidOperationNaN is the result of an operation such as 0/0 on amd64. On arm64 it lacks the sign bit.
const invalidOperationNaN = 0xfff8 << 48

// ComputedFloat encodes the result of a function. Processors differ in the bits of the NaN that they produce, and
// those bits would decide the token of a key. So every NaN is encoded like the CQL constant NaN.
func ComputedFloat(v float32) []byte { return canonicalNaN(AppendFloat(nil, v)) }

// ComputedDouble is like ComputedFloat.
func ComputedDouble(v float64) []byte { return canonicalNaN(AppendDouble(nil, v)) }

func calculateBig(op byte, x, y *big.Int) (*big.Int, error) {
	n := new(big.Int)
	switch op {
	case '+':
		return n.Add(x, y), nil
	case '-':
		return n.Sub(x, y), nil
	case '*':
		return n.Mul(x, y), nil
	}
	if y.Sign() == 0 {
		return nil, ValueError("BigInteger divide by zero")
	}
	if op == '/' {
		return n.Quo(x, y), nil
	}
	return n.Rem(x, y), nil
}

// Limits for decimal arithmetic. The scale of a decimal is its number of digits after the point. The scale of a
// quotient is kept between quotientScaleMin and quotientScaleMax, and the scales of two operands may differ by at most
// decimalDigitsMax.
const (
	quotientScaleMin = 32
	quotientScaleMax = 1000
	decimalDigitsMax = 10000
)

func calculateDecimal(op byte, a, b *number) ([]byte, error) {
	x, err := a.decimal()
	if err != nil {
		return nil, err
	}
	y, err := b.decimal()
	if err != nil {
		return nil, err
	}

	if op != '*' {
		if err := ComparableScales(x, y); err != nil {
			return nil, err
		}
	}

	d := new(inf.Dec)
	switch op {
	case '+':
		d.Add(x, y)
	case '-':
		d.Sub(x, y)
	case '*':
		if scale := int64(x.Scale()) + int64(y.Scale()); scale != int64(int32(scale)) {
			return nil, ValueError("Overflow")
		}
		d.Mul(x, y)
	default:
		return divideDecimal(op, x, y)
	}
	return AppendDecimal(nil, d), nil
}

// ComparableScales returns an error if the scales of x and y are so far apart that aligning them would take a huge
// amount of memory, as in 1E1000000000 + 1.
func ComparableScales(x, y *inf.Dec) error {
	if apart := int64(x.Scale()) - int64(y.Scale()); max(apart, -apart) > decimalDigitsMax {
		return badValue("decimal arithmetic is limited to %d digits", decimalDigitsMax)
	}
	return nil
}

func divideDecimal(op byte, x, y *inf.Dec) ([]byte, error) {
	if y.Sign() == 0 {
		if op == '/' {
			return nil, ValueError("BigInteger divide by zero")
		}
		if x.Sign() == 0 {
			return nil, ValueError("Division undefined")
		}
		return nil, ValueError("Division by zero")
	}
	if op == '%' {
		return AppendDecimal(nil, remainder(x, y)), nil
	}
	first := (digitsOf(x.UnscaledBig()) - int64(x.Scale())) - (digitsOf(y.UnscaledBig()) - int64(y.Scale()))
	scale := max(quotientScaleMin-first, int64(x.Scale()), int64(y.Scale()), quotientScaleMin)
	d := new(inf.Dec).QuoRound(x, y, inf.Scale(min(scale, quotientScaleMax)), inf.RoundHalfUp)
	return AppendDecimal(nil, stripped(d)), nil
}

// remainder returns x - q*y, where q is x/y truncated to an integer. As with Java's BigDecimal, the scale of the result
// is the larger of the scale of x and the scale that q*y needs.
func remainder(x, y *inf.Dec) *inf.Dec {
	scale := max(x.Scale(), y.Scale())
	times, rest := new(big.Int).QuoRem(rescaled(x, scale), rescaled(y, scale), new(big.Int))
	ten := big.NewInt(10)
	digit := new(big.Int)
	for ; scale > x.Scale(); scale-- {
		times.QuoRem(times, ten, digit)
		if digit.Sign() != 0 {
			break
		}
		rest.Quo(rest, ten)
	}
	return inf.NewDecBig(rest, scale)
}

func rescaled(d *inf.Dec, scale inf.Scale) *big.Int {
	return new(big.Int).Mul(d.UnscaledBig(), power10(int64(scale)-int64(d.Scale())))
}

// stripped returns d without trailing zeros, including those before the decimal point.
func stripped(d *inf.Dec) *inf.Dec {
	if d.Sign() == 0 {
		return inf.NewDec(0, 0)
	}
	n := new(big.Int).Set(d.UnscaledBig())
	scale := d.Scale()
	ten := big.NewInt(10)
	rest := new(big.Int)
	quotient := new(big.Int)
	for {
		quotient.QuoRem(n, ten, rest)
		if rest.Sign() != 0 {
			return inf.NewDecBig(n, scale)
		}
		n, quotient = quotient, n
		scale--
	}
}

// Negated returns -v for a numeric type. The result is null if v is null or empty.
func Negated(t *Type, v []byte) ([]byte, error) {
	if len(v) == 0 {
		return nil, nil
	}
	n := readNumber(t.Kind, v)
	switch t.Kind {
	case Float:
		return AppendFloat(nil, -float32(n.f)), nil
	case Double:
		return AppendDouble(nil, -n.f), nil
	case VarInt:
		return AppendVarInt(nil, new(big.Int).Neg(n.big)), nil
	case Decimal:
		return AppendDecimal(nil, new(inf.Dec).Neg(n.dec)), nil
	}
	return AppendBigInt(nil, -n.whole)[8-t.numberSize():], nil
}
