package thrift

import (
	"encoding/binary"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// This file implements Thrift's binary protocol (doc/specs/thrift-binary-protocol.md in Apache Thrift) by reflection.
//
// A struct field has the tag `thrift:"ID"` or `thrift:"ID,required"`. An optional field is left out if it has its zero
// value, so it is a pointer if zero has a meaning. Both string and []byte are Thrift's binary.

// The types of values.
const (
	typeStop   = 0
	typeBool   = 2
	typeByte   = 3
	typeDouble = 4
	typeI16    = 6
	typeI32    = 8
	typeI64    = 10
	typeBinary = 11
	typeStruct = 12
	typeMap    = 13
	typeSet    = 14
	typeList   = 15
)

// The kinds of message.
const (
	KindCall      = 1
	KindReply     = 2
	KindException = 3
)

const (
	version1 = 0x8001 // the first two bytes of a message
	// depthMax limits the nesting of values. The deepest request, batch_mutate, has 9 levels.
	depthMax     = 32
	nameBytesMax = 256 // of a call
)

// Header is the beginning of a message.
type Header struct {
	Name     string
	Kind     byte
	Sequence int32
}

// Field is an argument of a call, or its result. For decoding, Value is a pointer.
type Field struct {
	ID       int16
	Value    any
	Required bool
}

// Frame returns a message with its length in front. Fields without a Value are left out.
func Frame(h Header, fields ...Field) []byte {
	b := binary.BigEndian.AppendUint32(make([]byte, 4, 256), version1<<16|uint32(h.Kind))
	b = binary.BigEndian.AppendUint32(append(appendSize(b, len(h.Name)), h.Name...), uint32(h.Sequence))
	for _, f := range fields {
		if f.Value != nil {
			b = appendField(b, f.ID, reflect.ValueOf(f.Value))
		}
	}
	b = append(b, typeStop)
	binary.BigEndian.PutUint32(b, uint32(len(b)-4))
	return b
}

// ReadHeader splits a message into its header and its fields.
func ReadHeader(message []byte) (h Header, body []byte, err error) {
	d := decoder{rest: message}
	if strict := len(message) > 0 && message[0] >= 0x80; strict {
		if v := d.number(2); v != version1 {
			d.fail("unknown protocol %#x; use the binary protocol", v)
		}
		h.Kind, h.Name = byte(d.number(2)), d.name()
	} else {
		h.Name, h.Kind = d.name(), byte(d.number(1))
	}
	h.Sequence = int32(d.number(4))
	return h, d.rest, d.err
}

// ReadFields decodes the body of a message, and skips unknown fields. Byte slices point into body.
func ReadFields(body []byte, fields ...Field) error {
	if _, err := countElements(body); err != nil { // after this, no list claims more elements than it has
		return err
	}
	d := decoder{rest: body}
	d.fields("the message", len(fields),
		func(i int) (int16, bool) { return fields[i].ID, fields[i].Required },
		func(i int) reflect.Value { return reflect.ValueOf(fields[i].Value).Elem() })
	return d.err
}

// countElements checks the structure of a message's body, and returns the number of elements in all its lists and maps.
// It allocates nothing.
func countElements(body []byte) (int, error) {
	d := decoder{rest: body}
	d.skip(typeStruct, 0)
	return d.elements, d.err
}

func typeOf(t reflect.Type) byte {
	switch t.Kind() {
	case reflect.Pointer:
		return typeOf(t.Elem())
	case reflect.Bool:
		return typeBool
	case reflect.Int32:
		return typeI32
	case reflect.Int64:
		return typeI64
	case reflect.Float64:
		return typeDouble
	case reflect.Struct:
		return typeStruct
	case reflect.Map:
		return typeMap
	case reflect.Slice:
		if t.Elem().Kind() != reflect.Uint8 {
			return typeList
		}
	}
	return typeBinary
}

func tagOf(t reflect.Type, field int) (id int16, required bool) {
	text, required := strings.CutSuffix(t.Field(field).Tag.Get("thrift"), ",required")
	n, _ := strconv.Atoi(text) // the tags are constants
	return int16(n), required
}

func appendSize(b []byte, n int) []byte { return binary.BigEndian.AppendUint32(b, uint32(n)) }

func appendField(b []byte, id int16, v reflect.Value) []byte {
	return appendValue(binary.BigEndian.AppendUint16(append(b, typeOf(v.Type())), uint16(id)), v)
}

func appendValue(b []byte, v reflect.Value) []byte {
	v = reflect.Indirect(v)
	switch t := v.Type(); typeOf(t) {
	case typeBool:
		if v.Bool() {
			return append(b, 1)
		}
		return append(b, 0)
	case typeI32:
		return binary.BigEndian.AppendUint32(b, uint32(v.Int()))
	case typeI64:
		return binary.BigEndian.AppendUint64(b, uint64(v.Int()))
	case typeDouble:
		return binary.BigEndian.AppendUint64(b, math.Float64bits(v.Float()))
	case typeBinary:
		b = appendSize(b, v.Len())
		if t.Kind() == reflect.String {
			return append(b, v.String()...)
		}
		return append(b, v.Bytes()...)
	case typeList:
		b = appendSize(append(b, typeOf(t.Elem())), v.Len())
		for i := range v.Len() {
			b = appendValue(b, v.Index(i))
		}
	case typeMap:
		b = appendSize(append(b, typeBinary, typeOf(t.Elem())), v.Len())
		keys := v.MapKeys()
		slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
		for _, k := range keys {
			b = appendValue(appendValue(b, k), v.MapIndex(k))
		}
	case typeStruct:
		for i := range t.NumField() {
			if id, required := tagOf(t, i); required || !v.Field(i).IsZero() {
				b = appendField(b, id, v.Field(i))
			}
		}
		b = append(b, typeStop)
	}
	return b
}

// decoder reads values. After the first error it returns only zeros, which end every struct and list.
type decoder struct {
	rest     []byte
	err      error
	elements int // counted by skip
}

func (d *decoder) fail(format string, args ...any) {
	d.rest = nil
	if d.err == nil {
		d.err = fmt.Errorf("cannot decode the Thrift message: "+format, args...)
	}
}

func (d *decoder) take(n int) (b []byte) {
	if n > len(d.rest) {
		d.fail("it ends in the middle of a value")
		return nil
	}
	b, d.rest = d.rest[:n:n], d.rest[n:]
	return b
}

func (d *decoder) number(sizeBytes int) (n uint64) {
	for _, b := range d.take(sizeBytes) {
		n = n<<8 | uint64(b)
	}
	return n
}

// size reads a number of bytes or elements. Each element takes at least one byte.
func (d *decoder) size() int {
	n := d.number(4)
	if n > uint64(len(d.rest)) {
		d.fail("a length of %d exceeds the remaining %d bytes", int32(n), len(d.rest))
		return 0
	}
	return int(n)
}

func (d *decoder) name() string {
	b := d.take(d.size())
	return string(b[:min(len(b), nameBytesMax)])
}

func (d *decoder) skip(typ byte, depth int) {
	if depth > depthMax {
		d.fail("values are nested deeper than %d", depthMax)
	}
	switch typ {
	case typeBool, typeByte:
		d.take(1)
	case typeI16:
		d.take(2)
	case typeI32:
		d.take(4)
	case typeI64, typeDouble:
		d.take(8)
	case typeBinary:
		d.take(d.size())
	case typeStruct:
		for typ := byte(d.number(1)); typ != typeStop; typ = byte(d.number(1)) {
			d.take(2)
			d.skip(typ, depth+1)
		}
	case typeList, typeSet:
		d.skipElements(d.take(1), depth)
	case typeMap:
		d.skipElements(d.take(2), depth)
	default:
		d.fail("unknown type %d", typ)
	}
}

func (d *decoder) skipElements(types []byte, depth int) {
	for n := d.size(); n > 0 && d.err == nil; n-- {
		d.elements++
		for _, typ := range types {
			d.skip(typ, depth+1)
		}
	}
}

// fields decodes a struct with n fields, at most 64. As in Apache Thrift, a field of the wrong type counts as missing.
func (d *decoder) fields(name string, n int, tag func(int) (int16, bool), value func(int) reflect.Value) {
	var seen uint64
	for typ := byte(d.number(1)); typ != typeStop; typ = byte(d.number(1)) {
		id := int16(d.number(2))
		i := 0
		for ; i < n; i++ {
			if known, _ := tag(i); known == id {
				break
			}
		}
		if i == n || seen&(1<<i) != 0 || typeOf(value(i).Type()) != typ {
			d.skip(typ, 0)
			continue
		}
		seen |= 1 << i
		d.value(value(i))
	}
	for i := range n {
		if id, required := tag(i); required && seen&(1<<i) == 0 {
			d.fail("required field %d of %s is missing", id, name)
		}
	}
}

// length reads the header of a list or map, whose elements must have the given types.
func (d *decoder) length(types ...byte) int {
	got := d.take(len(types))
	n := d.size()
	if n > 0 && !slices.Equal(got, types) {
		d.fail("a list or map has elements of the wrong type")
		return 0
	}
	return n
}

func (d *decoder) value(v reflect.Value) {
	if v.Kind() == reflect.Pointer {
		v.Set(reflect.New(v.Type().Elem()))
		v = v.Elem()
	}
	switch t := v.Type(); typeOf(t) {
	case typeBool:
		v.SetBool(d.number(1) != 0)
	case typeI32:
		v.SetInt(int64(int32(d.number(4))))
	case typeI64:
		v.SetInt(int64(d.number(8)))
	case typeDouble:
		v.SetFloat(math.Float64frombits(d.number(8)))
	case typeBinary:
		b := d.take(d.size())
		if t.Kind() == reflect.String {
			v.SetString(string(b))
		} else {
			v.SetBytes(b)
		}
	case typeList:
		n := d.length(typeOf(t.Elem()))
		v.Set(reflect.MakeSlice(t, n, n))
		for i := 0; i < n && d.err == nil; i++ {
			d.value(v.Index(i))
		}
	case typeMap:
		v.Set(reflect.MakeMap(t))
		for n := d.length(typeBinary, typeOf(t.Elem())); n > 0 && d.err == nil; n-- {
			key := reflect.New(t.Key()).Elem()
			element := reflect.New(t.Elem()).Elem()
			d.value(key)
			d.value(element)
			v.SetMapIndex(key, element)
		}
	case typeStruct:
		d.fields(t.Name(), t.NumField(), func(i int) (int16, bool) { return tagOf(t, i) }, v.Field)
	}
}
