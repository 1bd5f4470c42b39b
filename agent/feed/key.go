package feed

import (
	"bytes"
	"encoding/hex"
	"net/netip"
	"slices"
	"time"
	"unicode/utf8"

	"helenus/agent/query/expr"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// textAsBytes precedes the hexadecimal bytes of a text in a key. Plain 0x would be the start of many ordinary texts.
const textAsBytes = "\uFFFD0x"

// scaleBytes is the length of the scale, with which a decimal begins.
const scaleBytes = 4

// appendKey appends the values of the first columns of a primary key as a JSON object. Consumers identify rows by that
// text, so it must be the same exactly if the row is. JSON's numbers lack NaN and infinity, and -0 equals 0.
func appendKey(b []byte, columns []*schema.Column, values [][]byte) []byte {
	b = append(b, '{')
	for i, v := range values {
		c := columns[i]
		if isExpandingKey(c.Type, v) {
			b = types.Native(types.Blob).AppendJSON(appendName(b, c.Name), v)
			continue
		}
		if c.Kind == schema.Clustering { // partitions differ whenever their bytes do
			v = c.Type.Canonical(v)
		}
		b = appendName(b, c.Name)
		switch {
		case c.Type.Kind == types.Text && (isAmbiguous(c, v) || bytes.HasPrefix(v, []byte(textAsBytes))):
			b = types.AppendJSONString(b, textAsBytes+hex.EncodeToString(v))
		case isAmbiguous(c, v):
			b = types.Native(types.Blob).AppendJSON(b, v)
		case len(v) > 0 && (isFloat(c.Type) || hasNonFinite(c.Type, v)):
			b = types.AppendJSONString(b, c.Type.FormatLiteral(v))
		default:
			b = appendValue(b, c.Type, v)
		}
	}
	return append(b, '}')
}

// isExpandingKey reports whether a part of a key has too much text. Unlike other values, it cannot be left out.
func isExpandingKey(t *types.Type, v []byte) bool {
	if !canExpand(t) {
		return false
	}
	meter := expr.Meter{BytesMax: 16<<10 + 32*len(v)}
	_, err := meter.TextBytes(t, v)
	return err != nil
}

// isAmbiguous reports whether the text of a part of a key stands for another key, or is parsed as another. A part of a
// clustering must be canonical.
func isAmbiguous(c *schema.Column, v []byte) bool {
	t := c.Type
	asLiteral := hasNonFinite(t, v)
	switch {
	case t.Kind == types.Timestamp: // it is sent as a number
		return false
	case isLossy(t, v, asLiteral):
		return true
	case asLiteral || (len(t.Elems) == 0 && t.Kind != types.Decimal):
		return false
	}
	// What follows finds only keys whose text would be distinct, such as the decimal 1.10. Consumers have stored them.
	var parsed []byte
	value, err := types.DecodeJSON(t.AppendJSON(nil, v))
	if err == nil {
		parsed, err = t.FromJSON(time.UTC, value)
	}
	if err != nil || bytes.Equal(parsed, v) {
		return false
	}
	return c.Kind != schema.Clustering || t.Compare(parsed, v) != 0
}

// isLossy reports whether a value has the same JSON or CQL literal as another, more usual value.
func isLossy(t *types.Type, v []byte, asLiteral bool) bool {
	switch {
	case v == nil:
		return false
	case len(t.Elems) > 0:
		elements := elementsOf(t, v)
		for i, e := range elements {
			if isLossy(t.Elems[i%len(t.Elems)], e, asLiteral) {
				return true
			}
		}
		hasOddLengths := !bytes.Equal(v, encodeElements(t, elements)) // such as a null of length -2
		return hasOddLengths || (t.Kind == types.UDT && len(elements) < len(t.Elems))
	case len(v) == 0:
		return asLiteral && t.FormatLiteral(v) == "null"
	case t.Kind == types.Text: // Java's modified UTF-8 is valid too
		return !utf8.Valid(v)
	case t.Kind == types.Inet:
		address, _ := netip.AddrFromSlice(v)
		return address.Is4In6()
	case t.Kind == types.Time: // the text has no days
		nanos, _ := types.ReadBigInt(v)
		return nanos < 0 || nanos >= int64(24*time.Hour)
	case t.Kind == types.Timestamp: // the text has no era
		millis, _ := types.ReadBigInt(v)
		return time.UnixMilli(millis).UTC().Year() <= 0
	}
	return !bytes.Equal(v, usualEncoding(t, v))
}

// usualEncoding returns a scalar that is not empty as the literal with its text would encode it.
func usualEncoding(t *types.Type, v []byte) []byte {
	if t.Kind != types.Decimal {
		return t.Canonical(v)
	}
	unscaled := v[scaleBytes:] // the text keeps the scale
	if len(unscaled) == 0 {
		unscaled = []byte{0}
	}
	return slices.Concat(v[:scaleBytes], types.Native(types.VarInt).Canonical(unscaled))
}

func isFloat(t *types.Type) bool { return t.Kind == types.Float || t.Kind == types.Double }

// hasNonFinite reports whether a value is or contains NaN or infinity, which toJson prints as null.
func hasNonFinite(t *types.Type, v []byte) bool {
	if isFloat(t) {
		return len(v) > 0 && string(t.AppendJSON(nil, v)) == "null"
	}
	for i, e := range elementsOf(t, v) {
		if hasNonFinite(t.Elems[i%len(t.Elems)], e) {
			return true
		}
	}
	return false
}

// elementsOf returns the elements or fields of a value, with the keys and values of a map in turn.
func elementsOf(t *types.Type, v []byte) (out [][]byte) {
	if len(t.Elems) == 0 || len(v) == 0 {
		return nil
	}
	all := t.Elements(v)
	for e, ok := all.Next(); ok; e, ok = all.Next() {
		out = append(out, e)
	}
	return out
}

// encodeElements is the inverse of elementsOf.
func encodeElements(t *types.Type, elements [][]byte) []byte {
	switch {
	case t.Kind == types.Vector:
		return types.EncodeVector(t, elements)
	case t.IsCollection():
		return types.EncodeCollection(t, elements)
	}
	return types.EncodeFields(elements)
}
