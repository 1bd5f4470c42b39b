package types

import (
	"encoding/binary"
	"encoding/hex"
	"math"
	"strconv"
	"strings"
)

// FormatLiteral formats v as a CQL literal, for DESCRIBE and warnings. It returns "null" for null, and for an empty
// value if the type has no empty literal. Invalid values are formatted as blobs.
func (t *Type) FormatLiteral(v []byte) string {
	if v == nil {
		return "null"
	}
	if t.Validate(v) != nil {
		return "0x" + hex.EncodeToString(v)
	}
	return string(t.appendLiteral(nil, v))
}

// Text formats a scalar as CAST to text does: as its literal without quotes. Null and empty values give null.
func (t *Type) Text(v []byte) []byte {
	if len(v) == 0 {
		return nil
	}
	return t.appendUnquoted(nil, v)
}

// appendLiteral formats a value, which must be valid.
func (t *Type) appendLiteral(b, v []byte) []byte {
	if v == nil {
		return append(b, "null"...)
	}
	switch t.Kind {
	case ASCII, Text:
		return appendQuoted(b, strings.ToValidUTF8(string(v), "\uFFFD"))
	case Blob, Custom:
		return hex.AppendEncode(append(b, "0x"...), v)
	case List, Vector:
		return t.appendElements(b, v, '[', ']')
	case Set, Map:
		return t.appendElements(b, v, '{', '}')
	case Tuple:
		return t.appendFields(b, v, '(', ')')
	case UDT:
		return t.appendFields(b, v, '{', '}')
	}
	if len(v) == 0 {
		return append(b, "null"...)
	}
	return t.appendScalar(b, v)
}

func appendQuoted(b []byte, s string) []byte {
	b = append(b, '\'')
	b = append(b, strings.ReplaceAll(s, "'", "''")...)
	return append(b, '\'')
}

func (t *Type) appendScalar(b, v []byte) []byte {
	switch t.Kind {
	case Timestamp, Date, Time, Inet:
		return append(t.appendUnquoted(append(b, '\''), v), '\'')
	}
	return t.appendUnquoted(b, v)
}

// appendUnquoted formats a scalar that is neither a text nor a blob.
func (t *Type) appendUnquoted(b, v []byte) []byte {
	switch t.Kind {
	case TinyInt, SmallInt, Int, BigInt, Counter:
		return strconv.AppendInt(b, signedWord(v), 10)
	case Boolean:
		return strconv.AppendBool(b, v[0] != 0)
	case Float:
		return appendJavaFloat(b, float64(math.Float32frombits(binary.BigEndian.Uint32(v))), 32)
	case Double:
		return appendJavaFloat(b, math.Float64frombits(binary.BigEndian.Uint64(v)), 64)
	case VarInt:
		return bigFromVarInt(v).Append(b, 10)
	case Decimal:
		return appendDecimalText(b, v)
	case UUID, TimeUUID:
		return appendUUID(b, v)
	case Duration:
		d, _ := DurationFromBytes(v)
		return append(b, d.String()...)
	case Timestamp:
		return appendTimestamp(b, signedWord(v), 'T')
	case Date:
		return appendDate(b, binary.BigEndian.Uint32(v))
	case Time:
		return appendTime(b, signedWord(v))
	case Inet:
		return append(b, formatInet(v)...)
	}
	return b
}

func appendUUID(b, v []byte) []byte {
	for i, part := range [][]byte{v[:4], v[4:6], v[6:8], v[8:10], v[10:]} {
		if i > 0 {
			b = append(b, '-')
		}
		b = hex.AppendEncode(b, part)
	}
	return b
}

func (t *Type) appendElements(b, v []byte, open, closing byte) []byte {
	it := t.Elements(v)
	b = append(b, open)
	for i := 0; ; i++ {
		e, ok := it.Next()
		if !ok {
			return append(b, closing)
		}
		switch {
		case i%len(t.Elems) == 1:
			b = append(b, ": "...)
		case i > 0:
			b = append(b, ", "...)
		}
		b = t.Elems[i%len(t.Elems)].appendLiteral(b, e)
	}
}

func (t *Type) appendFields(b, v []byte, open, closing byte) []byte {
	it := FieldElements(v)
	b = append(b, open)
	for i, ft := range t.Elems {
		e, ok := it.Next()
		if !ok {
			break
		}
		if i > 0 {
			b = append(b, ", "...)
		}
		if t.Kind == UDT {
			b = append(b, QuoteName(t.fieldName(i))...)
			b = append(b, ": "...)
		}
		b = ft.appendLiteral(b, e)
	}
	return append(b, closing)
}

// appendJavaFloat formats a number as Java does: with at least one digit after the point, and with an exponent if the
// magnitude is below 1e-3 or at least 1e7.
func appendJavaFloat(b []byte, f float64, size int) []byte {
	switch {
	case f != f:
		return append(b, "NaN"...)
	case math.IsInf(f, 1):
		return append(b, "Infinity"...)
	case math.IsInf(f, -1):
		return append(b, "-Infinity"...)
	}

	if m := math.Abs(f); m == 0 || (m >= 1e-3 && m < 1e7) {
		b = strconv.AppendFloat(b, f, 'f', -1, size)
		if f == math.Trunc(f) {
			b = append(b, ".0"...)
		}
		return b
	}
	if f == math.Trunc(f) && math.Abs(f) < 0x1p63 {
		return appendJavaWhole(b, f, size)
	}

	mantissa, exponent, _ := strings.Cut(strconv.FormatFloat(f, 'e', -1, size), "e")
	if !strings.Contains(mantissa, ".") {
		// Java prints at least two digits, and chooses the nearest two: 4.9E-324, not 5.0E-324.
		mantissa, exponent, _ = strings.Cut(strconv.FormatFloat(f, 'e', 1, size), "e")
	}
	if size == 32 && math.Abs(f) == 0x1p-12 {
		// This float lies halfway between its two shortest forms. Go rounds it up, and Java to the even digit.
		mantissa, exponent, _ = strings.Cut(strconv.FormatFloat(f, 'e', 7, size), "e")
	}
	n, _ := strconv.Atoi(exponent)
	b = append(b, mantissa...)
	b = append(b, 'E')
	return strconv.AppendInt(b, int64(n), 10)
}

// appendJavaWhole formats a whole number from 1e7 to 2^63 as Java 11 and 17 do. They do not look for its shortest form,
// but round away only the digits below a quarter of the distance to the next floating-point number.
func appendJavaWhole(b []byte, f float64, size int) []byte {
	if f < 0 {
		b = append(b, '-')
		f = -f
	}
	precision := 53
	unit := uint64(1)
	if size == 32 {
		precision = 24
	}
	for quarter := uint64(math.Ldexp(1, math.Ilogb(f)-precision-1)); quarter >= 10; quarter /= 10 {
		unit *= 10
	}
	digits := strconv.FormatUint((uint64(f)+unit/2)/unit*unit, 10)
	b = append(b, digits[0], '.', digits[1])
	b = append(b, strings.TrimRight(digits[2:], "0")...)
	return strconv.AppendInt(append(b, 'E'), int64(len(digits)-1), 10)
}

// appendDecimalText formats a decimal as Java's BigDecimal does: without an exponent, unless the scale is negative or
// there would be more than six zeros after the point.
func appendDecimalText(b, v []byte) []byte {
	digits, negative := decimalDigits(nil, v[4:])
	if len(digits) == 0 {
		digits = []byte{'0'}
	}
	if negative {
		b = append(b, '-')
	}

	scale := int64(int32(binary.BigEndian.Uint32(v)))
	exponent := int64(len(digits)) - 1 - scale
	point := int64(len(digits)) - scale
	switch {
	case scale == 0:
		return append(b, digits...)
	case scale > 0 && exponent >= -6:
		for ; point <= 0; point++ {
			digits = append([]byte{'0'}, digits...)
		}
		b = append(b, digits[:point]...)
		b = append(b, '.')
		return append(b, digits[point:]...)
	}

	b = append(b, digits[0])
	if len(digits) > 1 {
		b = append(b, '.')
		b = append(b, digits[1:]...)
	}

	if exponent == 0 {
		return b
	}
	b = append(b, 'E')
	if exponent > 0 {
		b = append(b, '+')
	}
	return strconv.AppendInt(b, exponent, 10)
}
