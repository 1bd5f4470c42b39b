package types

import (
	"encoding/binary"
	"math"
	"math/big"
	"strconv"

	"gopkg.in/inf.v0"
)

// IsNumber reports whether t supports arithmetic.
func (t *Type) IsNumber() bool {
	switch t.Kind {
	case TinyInt, SmallInt, Int, BigInt, Counter, VarInt, Float, Double, Decimal:
		return true
	}
	return false
}

// number holds a numeric value of any CQL type. It uses the field f for float and double, dec for decimal, big for
// varint, and whole for all other types.
type number struct {
	kind  Kind
	whole int64
	f     float64
	big   *big.Int
	dec   *inf.Dec
}

// readNumber decodes a number of kind k. b must be valid and not empty.
func readNumber(k Kind, b []byte) number {
	n := number{kind: k}
	switch k {
	case Float:
		n.f = float64(math.Float32frombits(binary.BigEndian.Uint32(b)))
	case Double:
		n.f = math.Float64frombits(binary.BigEndian.Uint64(b))
	case VarInt:
		n.big = bigFromVarInt(b)
	case Decimal:
		n.dec, _ = Native(Decimal).decodeScalar(b).(*inf.Dec)
	default:
		n.whole = signedWord(b)
	}
	return n
}

// int64 converts as Java does: fractions are truncated, out-of-range floats saturate, and large integers keep their low
// bits.
func (n *number) int64() int64 {
	switch n.kind {
	case Float, Double:
		return Saturated(n.f, math.MinInt64, math.MaxInt64)
	case VarInt:
		return lowBits(n.big)
	case Decimal:
		return lowBits(truncated(n.dec))
	}
	return n.whole
}

// int32 is like int64, but for the range of a CQL int.
func (n *number) int32() int32 {
	if n.kind == Float || n.kind == Double {
		return int32(Saturated(n.f, math.MinInt32, math.MaxInt32))
	}
	return int32(n.int64())
}

// Saturated converts f to an integer as Java does: it clamps to [low, high], and NaN becomes 0.
func Saturated(f float64, low, high int64) int64 {
	switch {
	case f != f:
		return 0
	case f <= float64(low):
		return low
	case f >= float64(high):
		return high
	}
	return int64(f)
}

func lowBits(n *big.Int) int64 {
	if n.IsInt64() {
		return n.Int64()
	}
	return int64(new(big.Int).And(n, new(big.Int).SetUint64(math.MaxUint64)).Uint64())
}

// truncated returns the integer part of d, for callers that use only its low 64 bits. If the integer ends in 64 or more
// decimal zeros, those bits are all zero, so it returns 0 instead of computing a huge number.
func truncated(d *inf.Dec) *big.Int {
	scale := int64(d.Scale())
	switch {
	case scale == 0:
		return d.UnscaledBig()
	case scale <= -64:
		return new(big.Int)
	case scale < 0:
		return new(big.Int).Mul(d.UnscaledBig(), power10(-scale))
	case scale > digitsOf(d.UnscaledBig()):
		return new(big.Int)
	}
	return new(big.Int).Quo(d.UnscaledBig(), power10(scale))
}

func power10(n int64) *big.Int { return new(big.Int).Exp(big.NewInt(10), big.NewInt(n), nil) }

// digitsOf returns the number of decimal digits of n; 0 has one.
func digitsOf(n *big.Int) int64 {
	if n.IsInt64() && n.Int64() != math.MinInt64 {
		return int64(len(strconv.FormatInt(abs(n.Int64()), 10)))
	}
	// Estimate the number of digits from the number of bits. The estimate is either correct or one too small.
	digits := int64(float64(n.BitLen()-1)*math.Log10(2)) + 1
	if new(big.Int).Abs(n).Cmp(power10(digits)) >= 0 {
		digits++
	}
	return digits
}

func (n *number) float64() float64 {
	switch n.kind {
	case Float, Double:
		return n.f
	case VarInt:
		f, _ := new(big.Float).SetInt(n.big).Float64()
		return f
	case Decimal:
		f, _ := strconv.ParseFloat(n.decimalText(), 64)
		return f
	}
	return float64(n.whole)
}

// float32 converts n directly, because going through float64 would round twice.
func (n *number) float32() float32 {
	switch n.kind {
	case Float, Double:
		return float32(n.f)
	case VarInt:
		f, _ := new(big.Float).SetInt(n.big).Float32()
		return f
	case Decimal:
		f, _ := strconv.ParseFloat(n.decimalText(), 32)
		return float32(f)
	}
	return float32(n.whole)
}

func (n *number) decimalText() string {
	return n.dec.UnscaledBig().String() + "E" + strconv.FormatInt(-int64(n.dec.Scale()), 10)
}

// bigInt converts n to a varint. As in Cassandra, any other type is converted to an int64 first, even if that loses
// digits.
func (n *number) bigInt() *big.Int {
	if n.kind == VarInt {
		return n.big
	}
	return big.NewInt(n.int64())
}

// decimal converts to a decimal, and fails for NaN and infinity. Fixed-size integers go through double, so 5 becomes
// 5.0.
func (n *number) decimal() (*inf.Dec, error) {
	switch n.kind {
	case Decimal:
		return n.dec, nil
	case VarInt:
		return inf.NewDecBig(n.big, 0), nil
	}
	f := n.float64()
	switch {
	case f != f:
		return nil, ValueError("A NaN cannot be converted into a decimal")
	case math.IsInf(f, 0):
		return nil, ValueError("An infinite number cannot be converted into a decimal")
	}
	return decimalOf(f), nil
}

// decimalOf converts f using the digits that Java would print.
func decimalOf(f float64) *inf.Dec {
	b, _ := parseDecimal(string(appendJavaFloat(nil, f, 64)))
	d, _ := Native(Decimal).decodeScalar(b).(*inf.Dec)
	return d
}

// Convert casts a number to another numeric type, as CAST does. Null and empty values become null.
func Convert(from, to *Type, v []byte) ([]byte, error) {
	if len(v) == 0 {
		return nil, nil
	}

	n := readNumber(from.Kind, v)
	switch to.Kind {
	case TinyInt:
		return AppendTinyInt(nil, int8(n.int32())), nil
	case SmallInt:
		return AppendSmallInt(nil, int16(n.int32())), nil
	case Int:
		return AppendInt(nil, n.int32()), nil
	case BigInt, Counter:
		return AppendBigInt(nil, n.int64()), nil
	case Float:
		return AppendFloat(nil, n.float32()), nil
	case Double:
		return AppendDouble(nil, n.float64()), nil
	case VarInt:
		return AppendVarInt(nil, n.bigInt()), nil
	}

	if n.kind != Float && n.kind != Double && n.kind != Decimal {
		return AppendDecimal(nil, inf.NewDecBig(n.bigInt(), 0)), nil
	}
	if n.kind == Float {
		n.f = shortest(n.f)
	}
	d, err := n.decimal()
	if err != nil {
		return nil, err
	}
	return AppendDecimal(nil, d), nil
}

// shortest widens a float32 to the float64 with the same shortest decimal representation.
func shortest(f float64) float64 {
	short, _ := strconv.ParseFloat(strconv.FormatFloat(f, 'g', -1, 32), 64)
	return short
}
