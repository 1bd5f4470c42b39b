package cqlshell

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"net/netip"
	"strconv"
	"strings"
	"time"
	"unicode"

	"helenus/internal/cql/types"
)

// floatDigits is cqlsh's default precision for float and double values.
const floatDigits = 5

// formatValue formats a value as cqlsh does. Strings are quoted only inside collections, and invalid values are printed
// in hex.
func formatValue(t *types.Type, v []byte) string {
	if v == nil {
		return "null"
	}
	if t.Validate(v) != nil {
		return "0x" + hex.EncodeToString(v)
	}
	if isText(t) {
		return escaped(string(v))
	}
	return strings.Trim(formatNested(t, v), "'") // Times and addresses are quoted only inside a collection.
}

// formatNested formats a valid value as it appears inside a collection.
func formatNested(t *types.Type, v []byte) string {
	if v == nil {
		return "null"
	}
	switch t.Kind {
	case types.Text, types.ASCII:
		return "'" + strings.ReplaceAll(escaped(string(v)), "'", "''") + "'"
	case types.List, types.Vector, types.Set, types.Map, types.UDT, types.Tuple:
		return formatComposite(t, v, func(name string) string { return name }, formatNested)
	}

	if len(v) == 0 {
		return t.FormatLiteral(v)
	}
	switch t.Kind {
	case types.Boolean:
		if v[0] != 0 {
			return "True"
		}
		return "False"
	case types.Float:
		return formatFloat(float64(math.Float32frombits(binary.BigEndian.Uint32(v))), floatDigits)
	case types.Double:
		return formatFloat(math.Float64frombits(binary.BigEndian.Uint64(v)), floatDigits)
	case types.Timestamp:
		return "'" + time.UnixMilli(int64(binary.BigEndian.Uint64(v))).UTC().Format("2006-01-02 15:04:05.000000-0700") +
			"'"
	case types.Inet:
		if addr, ok := netip.AddrFromSlice(v); ok {
			return "'" + addr.String() + "'"
		}
	}
	return t.FormatLiteral(v)
}

// formatComposite formats a collection, tuple, UDT or vector, given how to format a field's name and an element.
func formatComposite(
	t *types.Type, v []byte, fieldName func(string) string, element func(*types.Type, []byte) string,
) string {
	brackets := "{}"
	switch t.Kind {
	case types.List, types.Vector:
		brackets = "[]"
	case types.Tuple:
		brackets = "()"
	}

	var out strings.Builder
	out.WriteByte(brackets[0])
	it := t.Elements(v)
	for i := 0; ; i++ {
		e, ok := it.Next()
		pastLastField := (t.Kind == types.UDT || t.Kind == types.Tuple) && i == len(t.Elems)
		if !ok || pastLastField {
			return out.String() + brackets[1:]
		}
		switch {
		case t.Kind == types.Map && i%2 == 1:
			out.WriteString(": ")
		case i > 0:
			out.WriteString(", ")
		}
		if t.Kind == types.UDT && i < len(t.FieldNames) {
			out.WriteString(fieldName(t.FieldNames[i]) + ": ")
		}
		out.WriteString(element(t.Elems[i%len(t.Elems)], e))
	}
}

// formatFloat follows cqlsh: digits is the number of decimals, and very large or small numbers use an exponent.
func formatFloat(f float64, digits int) string {
	switch {
	case math.IsNaN(f):
		return "NaN"
	case math.IsInf(f, 1):
		return "Infinity"
	case math.IsInf(f, -1):
		return "-Infinity"
	case f == 0:
		return "0"
	}
	if exponent := int(math.Log10(math.Abs(f))); exponent >= -4 && exponent < digits {
		digits += exponent + 1 // FormatFloat counts significant digits, so add those before the decimal point.
	}
	return strconv.FormatFloat(f, 'g', digits, 64)
}

// escaped escapes backslashes and control characters, so that data cannot send commands to the terminal.
func escaped(text string) string {
	if strings.IndexFunc(text, func(r rune) bool {
		return r == '\\' || unicode.IsControl(r) || r == unicode.ReplacementChar
	}) < 0 {
		return text
	}
	var out strings.Builder
	for _, r := range text {
		switch {
		case r == '\\':
			out.WriteString(`\\`)
		case r == '\n':
			out.WriteString(`\n`)
		case r == '\t':
			out.WriteString(`\t`)
		case r == '\r':
			out.WriteString(`\r`)
		case unicode.IsControl(r):
			fmt.Fprintf(&out, `\x%02x`, r)
		default:
			out.WriteRune(r)
		}
	}
	return out.String()
}

func colorOf(t *types.Type, v []byte) color {
	switch {
	case v == nil:
		return red
	case isText(t):
		return yellow
	case len(t.Elems) > 0:
		return plainColor
	}
	return green
}

// width returns the number of terminal columns that text occupies.
func width(text string) (n int) {
	for _, r := range text {
		switch {
		case unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf):
		case isWide(r):
			n += 2
		default:
			n++
		}
	}
	return n
}

// wide lists the ranges of double-width characters: East Asian scripts and emoji.
var wide = [][2]rune{{0x1100, 0x115f}, {0x2e80, 0x303e}, {0x3041, 0xa4cf}, {0xac00, 0xd7a3}, {0xf900, 0xfaff},
	{0xfe30, 0xfe6f},
	{0xff00, 0xff60}, {0xffe0, 0xffe6}, {0x1f300, 0x1f64f}, {0x1f900, 0x1f9ff}, {0x20000, 0x3fffd}}

func isWide(r rune) bool {
	for _, w := range wide {
		if r >= w[0] && r <= w[1] {
			return true
		}
	}
	return false
}
