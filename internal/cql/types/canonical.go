package types

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/big"
	"slices"
)

// HasSpellings reports whether values of t can compare as equal although their bytes differ.
func (t *Type) HasSpellings() bool {
	switch t.Kind {
	case Boolean, Float, Double, VarInt, Decimal, Tuple, UDT:
		return true
	case Vector:
		if t.Elems[0].FixedLength() < 0 { // the lengths are vints, which may be longer than necessary
			return true
		}
	}
	return slices.ContainsFunc(t.Elems, (*Type).HasSpellings)
}

// Canonical returns the same bytes for all valid values that compare as equal to v. A tuple or user-defined type gets
// all its fields, and a decimal loses the trailing zeros of its fraction. The partition keys of materialized views are
// stored in this form, and so are the keys of changefeed events by their consumers, so it must never change.
func (t *Type) Canonical(v []byte) []byte {
	if len(v) == 0 || !t.HasSpellings() {
		return v
	}
	switch t.Kind {
	case Boolean:
		return AppendBoolean(nil, v[0] != 0)
	case Float, Double:
		return canonicalNaN(v)
	case VarInt:
		return trimVarInt(v)
	case Decimal:
		return canonicalDecimal(v)
	}
	var elements [][]byte
	it := t.Elements(v)
	for e, ok := it.Next(); ok; e, ok = it.Next() {
		elements = append(elements, t.Elems[len(elements)%len(t.Elems)].Canonical(e))
	}
	switch t.Kind {
	case Tuple, UDT:
		missing := max(0, len(t.Elems)-len(elements))
		return EncodeFields(append(elements, make([][]byte, missing)...))
	case Vector:
		return EncodeVector(t, elements)
	}
	return EncodeCollection(t, elements)
}

// canonicalNaN replaces any NaN of a float or a double with Java's.
func canonicalNaN(v []byte) []byte {
	switch {
	case len(v) == 4 && math.IsNaN(float64(math.Float32frombits(binary.BigEndian.Uint32(v)))):
		return binary.BigEndian.AppendUint32(nil, 0x7fc00000)
	case len(v) == 8 && math.IsNaN(math.Float64frombits(binary.BigEndian.Uint64(v))):
		return binary.BigEndian.AppendUint64(nil, 0x7ff8000000000000)
	}
	return v
}

// integerZerosMax is the most trailing zeros that a canonical decimal spells out. So 100 stays as it is, but 1E+1000000
// does not become huge.
const integerZerosMax = 40

func canonicalDecimal(v []byte) []byte {
	if len(v) < 4 {
		return v
	}
	digits, negative := decimalDigits(nil, v[4:])
	if len(digits) == 0 {
		return append(AppendInt(nil, 0), 0)
	}
	significant := bytes.TrimRight(digits, "0")
	scale := int64(int32(binary.BigEndian.Uint32(v))) - int64(len(digits)-len(significant))
	zeros := max(0, math.MinInt32-scale) // the scale must fit in 32 bits
	if scale < 0 && scale >= -integerZerosMax {
		zeros = -scale
	}
	unscaled, _ := new(big.Int).SetString(string(significant), 10)
	unscaled.Mul(unscaled, power10(zeros))
	if negative {
		unscaled.Neg(unscaled)
	}
	return AppendVarInt(AppendInt(nil, int32(scale+zeros)), unscaled)
}
