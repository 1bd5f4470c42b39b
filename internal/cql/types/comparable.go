package types

import (
	"encoding/binary"
	"math/big"
	"math/bits"
	"strconv"
)

// This file implements byte-comparable encodings: bytes.Compare on two encodings agrees with Compare on the values.
// They follow Cassandra's OSS50 trie encodings, so that trie-indexed SSTables could use them too. The one difference is
// that an empty value inside a collection, tuple or user type is distinct from null.

// In the encoding of a sequence, such as a clustering key or a list, each component is preceded by one of the next*
// bytes. A terminator follows the last component. sequenceEnd is less than all next* bytes, so a sequence sorts before
// any longer sequence that starts with it.
const (
	boundBefore    = 0x20 // sorts before every clustering with the same prefix
	sequenceEnd    = 0x38
	nextNull       = 0x3e
	nextEmpty      = 0x3f
	nextValue      = 0x40
	nextEmptyLast  = 0x41 // the empty value of a descending column
	boundAfter     = 0x60 // sorts after every clustering with the same prefix
	varIntLongFrom = 7    // a varint of at least this many bytes gets a length prefix
)

// AppendClustering appends the encoding of a complete clustering key. Encodings sort like the rows of a partition. A
// nil value is null and sorts first, even in a descending column. If reversed is nil, all columns are ascending.
func AppendClustering(dst []byte, ts []*Type, reversed []bool, values [][]byte) []byte {
	return append(appendComponents(dst, ts, reversed, values), sequenceEnd)
}

// AppendBound encodes a bound before or after all clusterings with the given prefix. With an empty prefix it is the
// start or end of the partition.
func AppendBound(dst []byte, ts []*Type, reversed []bool, prefix [][]byte, after bool) []byte {
	dst = appendComponents(dst, ts, reversed, prefix)
	if after {
		return append(dst, boundAfter)
	}
	return append(dst, boundBefore)
}

func appendComponents(dst []byte, ts []*Type, reversed []bool, values [][]byte) []byte {
	for i, v := range values {
		dst = appendComponent(dst, ts[i], v, reversed != nil && reversed[i])
	}
	return dst
}

func appendComponent(dst []byte, t *Type, v []byte, reversed bool) []byte {
	switch {
	case v == nil:
		return append(dst, nextNull)
	case len(v) > 0 || t.isBytes():
	case reversed:
		return append(dst, nextEmptyLast)
	default:
		return append(dst, nextEmpty)
	}
	dst = append(dst, nextValue)
	start := len(dst)
	dst = t.AppendComparable(dst, v)
	invert(dst[start:], reversed)
	return dst
}

// isBytes reports whether values of t compare as plain bytes, so that the empty value is not special.
func (t *Type) isBytes() bool {
	switch t.Kind {
	case ASCII, Text, Blob, Inet, Duration, Counter, Custom:
		return true
	}
	return false
}

// AppendComparable appends the byte-comparable encoding of one value. If more data is appended after it, a separator
// byte must come first, or the order is not preserved. It appends nothing for an empty value, unless t is a type that
// compares as plain bytes.
func (t *Type) AppendComparable(dst, v []byte) []byte {
	if t.isBytes() {
		return appendEscaped(dst, v)
	}
	if len(v) == 0 {
		return dst
	}

	switch t.Kind {
	case BigInt:
		if len(v) == 8 {
			return appendIntOrder(dst, int64(binary.BigEndian.Uint64(v)))
		}
	case Boolean, TinyInt, SmallInt, Int, Timestamp, Float, Double:
		if n := lengthRules[t.Kind].size; len(v) == n {
			w := t.orderWord(v) << (64 - 8*n)
			return binary.BigEndian.AppendUint64(dst, w)[:len(dst)+n]
		}
	case UUID, TimeUUID:
		if len(v) == 16 {
			hi, lo := t.uuidWords(v)
			return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, hi), lo)
		}
	case VarInt:
		return appendVarIntOrder(dst, v)
	case Decimal:
		return appendDecimalOrder(dst, v)
	case List, Set, Map, Vector:
		return t.appendElementsOrder(dst, v)
	case Tuple, UDT:
		return t.appendFieldsOrder(dst, v)
	}
	return append(dst, v...)
}

func (t *Type) appendElementsOrder(dst, v []byte) []byte {
	it := t.Elements(v)
	for i := 0; ; i++ {
		e, ok := it.Next()
		if !ok {
			return append(dst, sequenceEnd)
		}
		dst = appendComponent(dst, t.Elems[i%len(t.Elems)], e, false)
	}
}

// appendFieldsOrder appends the byte-comparable form of a tuple or user-defined type. It omits trailing null fields, so
// that they compare equal to missing ones.
func (t *Type) appendFieldsOrder(dst, v []byte) []byte {
	it := FieldElements(v)
	end := len(dst)
	for _, ft := range t.Elems {
		e, ok := it.Next()
		if !ok {
			break
		}
		dst = appendComponent(dst, ft, e, false)
		if e != nil {
			end = len(dst)
		}
	}
	return append(dst[:end], sequenceEnd)
}

// appendEscaped appends v with its zero bytes escaped, so that the end of the value sorts before any further byte. A
// run of n zeros becomes 00, n-1 times FE, and FF. The terminator is 00. If v ends in n zeros, that run and the
// terminator become 00 followed by n times FE.
func appendEscaped(dst, v []byte) []byte {
	inRun := false
	for _, c := range v {
		switch {
		case c != 0 && inRun:
			dst = append(dst, 0xff, c)
			inRun = false
		case c != 0:
			dst = append(dst, c)
		case inRun:
			dst = append(dst, 0xfe)
		default:
			dst = append(dst, 0)
			inRun = true
		}
	}
	if inRun {
		return append(dst, 0xfe)
	}
	return append(dst, 0)
}

// appendIntOrder appends the byte-comparable form of an integer, which takes 1 to 9 bytes. It consists of the inverted
// sign bit, then the number of bytes in unary, and then the value in two's complement.
func appendIntOrder(dst []byte, v int64) []byte {
	sign := uint64(v >> 63)
	u := uint64(v) ^ sign
	n := len(dst)
	size := min((bits.Len64(u)+7)/7, 9) // 7*size-1 bits fit beside sign and length
	if size == 9 {
		dst = binary.BigEndian.AppendUint64(append(dst, 0xff), u|signBit)
	} else {
		dst = binary.BigEndian.AppendUint64(dst, u<<(64-8*size))[:n+size]
		dst[n] |= ^byte(0xff >> size)
	}
	invert(dst[n:], sign != 0)
	return dst
}

func invert(b []byte, yes bool) {
	if yes {
		for i := range b {
			b[i] = ^b[i]
		}
	}
}

// appendVarIntOrder appends the byte-comparable form of a varint. Short numbers are encoded like a bigint. Longer ones
// have three parts: FF (00 if negative), the length minus 7 as a vint (inverted if negative), and the number without
// its leading sign bytes.
func appendVarIntOrder(dst, v []byte) []byte {
	negative := v[0] >= 0x80
	fill := byte(0)
	if negative {
		fill = 0xff
	}
	for len(v) > 0 && v[0] == fill {
		v = v[1:]
	}
	if len(v) < varIntLongFrom {
		u := uint64(int64(int8(fill)))
		for _, c := range v {
			u = u<<8 | uint64(c)
		}
		return appendIntOrder(dst, int64(u))
	}
	dst = append(dst, ^fill)
	n := len(dst)
	dst = AppendUnsignedVInt(dst, uint64(len(v)-varIntLongFrom))
	invert(dst[n:], negative)
	return append(dst, v...)
}

// appendDecimalOrder appends the byte-comparable form of a decimal. Equal numbers have equal encodings, whatever their
// scale. Zero is the byte 80. Any other number consists of:
//   - one byte with the sign and the length of the exponent;
//   - the exponent, in base 100;
//   - the mantissa as base-100 digits, each offset by 0x80. The first digit is rounded down, so that the remaining
//     digits are positive even in a negative number;
//   - the terminator 00.
func appendDecimalOrder(dst, v []byte) []byte {
	if len(v) < 4 {
		return append(dst, v...)
	}

	var buf [24]byte
	digits, negative := decimalDigits(buf[:0], v[4:])
	if len(digits) == 0 {
		return append(dst, 0x80)
	}

	// value = 0.digits * 10^point = 0.pairs * 100^exponent
	point := int64(len(digits)) - int64(int32(binary.BigEndian.Uint32(v)))
	exponent := (point + 1) >> 1
	dst = appendExponent(dst, exponent, negative)

	for len(digits) > 0 && digits[len(digits)-1] == '0' {
		digits = digits[:len(digits)-1]
	}
	odd := point&1 != 0 // the first pair has one digit only
	for first := true; len(digits) > 0; first = false {
		pair := digits[0] - '0'
		digits = digits[1:]
		if !odd || !first {
			pair *= 10
			if len(digits) > 0 {
				pair, digits = pair+digits[0]-'0', digits[1:]
			}
		}

		switch last := len(digits) == 0; {
		case !negative:
			pair = 0x80 + pair
		case first && last:
			pair = 0x80 - pair
		case first:
			pair = 0x80 - pair - 1
		case last:
			pair = 0x80 + 100 - pair
		default:
			pair = 0x80 + 99 - pair
		}
		dst = append(dst, pair)
	}
	return append(dst, 0)
}

func appendExponent(dst []byte, exponent int64, negative bool) []byte {
	sign, size := byte(0xc0), byte((bits.Len64(uint64(max(exponent, -exponent)))+7)/8)
	if negative {
		sign, exponent = 0x40, -exponent
	}
	if exponent < 0 {
		dst = append(dst, sign-size)
	} else {
		dst = append(dst, sign+size)
	}
	for ; size > 0; size-- {
		dst = append(dst, byte(exponent>>(8*(size-1))))
	}
	return dst
}

// decimalDigits appends the decimal digits of a varint's magnitude without
// leading zeros; nothing for zero.
func decimalDigits(dst, unscaled []byte) (digits []byte, negative bool) {
	if len(unscaled) == 0 {
		return dst, false
	}
	negative = unscaled[0] >= 0x80
	unscaled = trimVarInt(unscaled)
	if len(unscaled) > 8 {
		n := bigFromVarInt(unscaled)
		return n.Abs(n).Append(dst, 10), negative
	}
	u := uint64(int64(int8(unscaled[0])))
	for _, c := range unscaled[1:] {
		u = u<<8 | uint64(c)
	}
	if negative {
		u = -u
	}
	if u == 0 {
		return dst, false
	}
	return strconv.AppendUint(dst, u, 10), negative
}

// bigFromVarInt reads two's complement; b is not empty.
func bigFromVarInt(b []byte) *big.Int {
	n := new(big.Int).SetBytes(b)
	if b[0] >= 0x80 {
		n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(b))))
	}
	return n
}
