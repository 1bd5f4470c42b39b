package types

import (
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"unicode/utf8"
)

// AppendJSON formats a valid value as SELECT JSON and to_json do. Numbers and booleans are unquoted, other scalars are
// strings, and user types and maps are objects. NaN and infinity become null.
func (t *Type) AppendJSON(b, v []byte) []byte {
	if v == nil {
		return append(b, "null"...)
	}
	switch t.Kind {
	case ASCII, Text:
		return AppendJSONString(b, v)
	case List, Set, Vector, Tuple:
		return t.appendJSONArray(b, v)
	case Map:
		return t.appendJSONMap(b, v)
	case UDT:
		return t.appendJSONFields(b, v)
	}
	if len(v) == 0 && t.Kind != Blob {
		return append(b, `""`...)
	}
	return t.appendJSONScalar(b, v)
}

func (t *Type) appendJSONScalar(b, v []byte) []byte {
	switch t.Kind {
	case Float, Double:
		n := readNumber(t.Kind, v)
		if n.f != n.f || math.IsInf(n.f, 0) {
			return append(b, "null"...)
		}
		return t.appendUnquoted(b, v)
	case Boolean, TinyInt, SmallInt, Int, BigInt, Counter, VarInt, Decimal:
		return t.appendUnquoted(b, v)
	case Timestamp:
		return append(appendTimestamp(append(b, '"'), signedWord(v), ' '), '"')
	case Blob, Custom:
		return append(t.appendLiteral(append(b, '"'), v), '"')
	}
	return append(t.appendUnquoted(append(b, '"'), v), '"')
}

func (t *Type) appendJSONArray(b, v []byte) []byte {
	b = append(b, '[')
	it := t.Elements(v)
	for i := 0; t.Kind != Tuple || i < len(t.Elems); i++ {
		e, ok := it.Next()
		if !ok {
			break
		}
		if i > 0 {
			b = append(b, ", "...)
		}
		b = t.Elems[i%len(t.Elems)].AppendJSON(b, e)
	}
	return append(b, ']')
}

// appendJSONMap formats a map, quoting keys that are not strings.
func (t *Type) appendJSONMap(b, v []byte) []byte {
	b = append(b, '{')
	it := MapElements(v)
	for i := 0; ; i++ {
		k, ok := it.Next()
		if !ok {
			return append(b, '}')
		}
		if i > 0 {
			b = append(b, ", "...)
		}
		start := len(b)
		b = t.Elems[0].AppendJSON(b, k)
		if b[start] != '"' {
			b = AppendJSONString(b[:start], string(b[start:]))
		}
		value, _ := it.Next()
		b = t.Elems[1].AppendJSON(append(b, ": "...), value)
	}
}

func (t *Type) appendJSONFields(b, v []byte) []byte {
	b = append(b, '{')
	it := FieldElements(v)
	for i, ft := range t.Elems {
		if i > 0 {
			b = append(b, ", "...)
		}
		f, _ := it.Next() // fields at the end may be missing, which is null
		b = ft.AppendJSON(append(AppendJSONName(b, t.fieldName(i)), ": "...), f)
	}
	return append(b, '}')
}

// AppendJSONName appends the name of a column or field as a JSON object key. As in Cassandra, a name with upper-case
// letters is first wrapped in double quotes, so Name becomes "\"Name\"".
func AppendJSONName(b []byte, name string) []byte {
	if name != strings.ToLower(name) {
		name = `"` + name + `"`
	}
	return AppendJSONString(b, name)
}

// PlainJSONPrefix returns the number of leading bytes of s that are ASCII, and need no escaping in a JSON string.
func PlainJSONPrefix[S string | []byte](s S) int {
	const ones, highBits = 0x0101010101010101, 0x8080808080808080
	n := 0
	for ; n+8 <= len(s); n += 8 {
		// Each subtraction sets the high bit of an ASCII byte that is smaller than its part of the subtrahend.
		word := binary.LittleEndian.Uint64([]byte(s[n : n+8]))
		control := word - ' '*ones
		quote := (word ^ '"'*ones) - ones
		backslash := (word ^ '\\'*ones) - ones
		if (word|control|quote|backslash)&highBits != 0 {
			break
		}
	}
	for n < len(s) && s[n] >= ' ' && s[n] < utf8.RuneSelf && s[n] != '"' && s[n] != '\\' {
		n++
	}
	return n
}

// AppendJSONString appends s as a JSON string, escaping only what is required.
func AppendJSONString[S string | []byte](b []byte, s S) []byte {
	b = append(b, '"')
	plain := PlainJSONPrefix(s) // most strings need no escaping, and are copied in one piece
	b = append(b, s[:plain]...)

	for _, c := range string(s[plain:]) {
		switch c {
		case '"', '\\':
			b = append(b, '\\', byte(c))
		case '\b':
			b = append(b, `\b`...)
		case '\t':
			b = append(b, `\t`...)
		case '\n':
			b = append(b, `\n`...)
		case '\f':
			b = append(b, `\f`...)
		case '\r':
			b = append(b, `\r`...)
		default:
			if c < ' ' {
				b = fmt.Appendf(b, `\u%04X`, c)
			} else {
				b = utf8.AppendRune(b, c)
			}
		}
	}
	return append(b, '"')
}

// sizeOfCount is the length of a collection's count.
const sizeOfCount = 4

// CollectionLen returns the number of elements, or entries, of a serialized list,
// set or map.
func CollectionLen(v []byte) int {
	if len(v) < sizeOfCount {
		return 0
	}
	return int(int32(binary.BigEndian.Uint32(v)))
}
