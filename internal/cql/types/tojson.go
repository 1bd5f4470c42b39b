package types

import (
	"bytes"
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
		return t.appendScalar(b, v)
	case Boolean, TinyInt, SmallInt, Int, BigInt, Counter, VarInt, Decimal:
		return t.appendScalar(b, v)
	case Timestamp:
		at := appendTimestamp(nil, signedWord(v))
		b = append(b, '"')
		b = append(b, bytes.Replace(at, []byte("T"), []byte(" "), 1)...)
		return append(b, '"')
	}
	if t.Kind == Blob || t.Kind == Custom {
		return append(t.appendLiteral(append(b, '"'), v), '"')
	}
	b = append(b, '"')
	b = append(b, t.Text(v)...)
	return append(b, '"')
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
		if key := t.Elems[0].AppendJSON(nil, k); key[0] == '"' {
			b = append(b, key...)
		} else {
			b = AppendJSONString(b, key)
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

// AppendJSONString appends s as a JSON string, escaping only what is required.
func AppendJSONString[S string | []byte](b []byte, s S) []byte {
	b = append(b, '"')
	plain := 0 // most strings need no escaping, and are copied in one piece
	for plain < len(s) && s[plain] >= ' ' && s[plain] < utf8.RuneSelf && s[plain] != '"' && s[plain] != '\\' {
		plain++
	}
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
