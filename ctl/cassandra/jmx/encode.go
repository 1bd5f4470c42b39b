package jmx

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"unicode/utf16"
)

// The constants of the serialization stream protocol.
const (
	streamHeader = 0xaced0005
	firstHandle  = 0x7e0000

	tagNull       = 0x70
	tagReference  = 0x71
	tagClass      = 0x72
	tagObject     = 0x73
	tagString     = 0x74
	tagArray      = 0x75
	tagClassValue = 0x76
	tagBlock      = 0x77
	tagEnd        = 0x78
	tagLongBlock  = 0x7a
	tagAborted    = 0x7b
	tagLongString = 0x7c
	tagProxyClass = 0x7d
	tagEnum       = 0x7e

	flagWritesMore     = 0x01 // the class has a writeObject method, whose output follows its fields
	flagSerializable   = 0x02
	flagExternalizable = 0x04
)

// The Java types that only the protocol itself sends.
type (
	objectName string
	packed     struct{ value any } // a MarshalledObject, which holds a stream of its own
	attribute  struct {
		name  string
		value any
	}
	array struct {
		of       string // the descriptor of the elements' type
		elements []any
	}
)

// encoder writes a serialization stream. It describes a class again for each object instead of referring back to it.
type encoder struct{ data []byte }

// parameterType returns the Java type by which an operation's signature names an argument.
func parameterType(v any) string {
	switch v.(type) {
	case int:
		return "int"
	case int64:
		return "long"
	case float64:
		return "double"
	case bool:
		return "boolean"
	case []string:
		return "[Ljava.lang.String;"
	case map[string]string:
		return "java.util.Map"
	}
	return "java.lang.String"
}

// value writes an object. The numbers are the serialVersionUIDs of the classes.
func (e *encoder) value(v any) {
	switch v := v.(type) {
	case nil:
		e.raw(byte(tagNull))
	case string:
		e.string(v)
	case int:
		e.object("java.lang.Integer", 0x12e2a0a4f7818738, 0, "value I")
		e.raw(int32(v))
	case int64:
		e.object("java.lang.Long", 0x3b8be490cc8f23df, 0, "value J")
		e.raw(v)
	case float64:
		e.object("java.lang.Double", 0x80b3c24a296bfb04, 0, "value D")
		e.raw(v)
	case bool:
		e.object("java.lang.Boolean", 0xcd207280d59cfaee, 0, "value Z")
		e.raw(v)
	case []string:
		e.array(jString, len(v))
		for _, s := range v {
			e.string(s)
		}
	case array:
		e.array(v.of, len(v.elements))
		for _, element := range v.elements {
			e.value(element)
		}
	case map[string]string:
		e.object("java.util.HashMap", 0x0507dac1c31660d1, flagWritesMore, "loadFactor F", "threshold I")
		e.raw(float32(0.75), int32(0))
		e.block(int32(16), int32(len(v))) // the number of buckets, which the reader ignores, and of entries
		for _, key := range slices.Sorted(maps.Keys(v)) {
			e.string(key)
			e.string(v[key])
		}
		e.raw(byte(tagEnd))
	case objectName:
		e.object("javax.management.ObjectName", 0x0f03a71beb6d15cf, flagWritesMore)
		e.string(string(v))
		e.raw(byte(tagEnd))
	case attribute:
		e.object("javax.management.Attribute", 2484220110589082382, 0, "name "+jString, "value "+jObject)
		e.string(v.name)
		e.value(v.value)
	case packed:
		var inner encoder
		inner.raw(uint32(streamHeader))
		inner.value(v.value)
		e.object("java.rmi.MarshalledObject", 0x7cbd1e97ed63fc3e, 0, "hash I", "locBytes [B", "objBytes [B")
		e.raw(int32(0), byte(tagNull))
		e.array("B", len(inner.data))
		e.raw(inner.data)
	default:
		panic(fmt.Sprintf("jmx: cannot send a %T", v))
	}
}

// object begins an object. Each field is a name and a type descriptor, in the order in which the values follow.
func (e *encoder) object(class string, version uint64, flags byte, fields ...string) {
	e.raw(byte(tagObject))
	e.class(class, version, flags, fields)
}

// array begins an array. Java does not check the version of an array class.
func (e *encoder) array(of string, length int) {
	e.raw(byte(tagArray))
	e.class("["+strings.ReplaceAll(of, "/", "."), 0, 0, nil)
	e.raw(int32(length))
}

func (e *encoder) class(name string, version uint64, flags byte, fields []string) {
	e.raw(byte(tagClass))
	e.utf(name)
	e.raw(version, flags|flagSerializable, uint16(len(fields)))
	for _, f := range fields {
		name, descriptor, _ := strings.Cut(f, " ")
		e.raw(descriptor[0])
		e.utf(name)
		if len(descriptor) > 1 {
			e.string(descriptor)
		}
	}
	e.raw([]byte{tagNull, tagEnd, tagNull}) // no code base, and no superclass
}

// block writes primitive values of at most 255 bytes in all.
func (e *encoder) block(values ...any) {
	var inner encoder
	inner.raw(values...)
	e.raw(byte(tagBlock), byte(len(inner.data)), inner.data)
}

func (e *encoder) string(s string) {
	if text := modifiedUTF8(s); len(text) > math.MaxUint16 {
		e.raw(byte(tagLongString), int64(len(text)), text)
	} else {
		e.raw(byte(tagString), uint16(len(text)), text)
	}
}

// utf writes a short name.
func (e *encoder) utf(s string) { e.raw(uint16(len(s)), []byte(s)) }

// raw writes values of fixed size.
func (e *encoder) raw(values ...any) {
	for _, v := range values {
		e.data, _ = binary.Append(e.data, binary.BigEndian, v) // it fails only for other types
	}
}

// modifiedUTF8 encodes text as Java does: each UTF-16 unit by itself, and zero in two bytes.
func modifiedUTF8(s string) []byte {
	out := make([]byte, 0, len(s))
	for _, u := range utf16.Encode([]rune(s)) {
		switch {
		case u != 0 && u < 0x80:
			out = append(out, byte(u))
		case u < 0x800:
			out = append(out, 0xc0|byte(u>>6), 0x80|byte(u&0x3f))
		default:
			out = append(out, 0xe0|byte(u>>12), 0x80|byte(u>>6&0x3f), 0x80|byte(u&0x3f))
		}
	}
	return out
}
