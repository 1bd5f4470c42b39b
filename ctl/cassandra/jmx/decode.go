package jmx

import (
	"bufio"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// The limits on what a server can make the client do.
const (
	// costMax limits the responses of one exchange, in units of about a byte of memory. For scale, describing a ring of
	// 1,000 nodes with 256 tokens each costs 100 million.
	costMax = 160 << 20
	// bytesMax limits one string, and the primitive data of one object. Decoding takes several times their size.
	bytesMax = 4 << 20
	// keyBytesMax limits the text of a map key that is a collection.
	keyBytesMax = 64 << 10
	// valueCost is charged for each value, and objectCost for each object, in addition to their bytes.
	valueCost, objectCost = 48, 400
	// depthMax limits the nesting of objects and of class descriptions.
	depthMax = 100
	// chunkBytes is how much is allocated ahead of the bytes that have arrived.
	chunkBytes = 64 << 10
)

// decoder reads a serialization stream. After its first error, all its methods return zero values.
type decoder struct {
	in      *bufio.Reader
	err     error
	budget  int64 // what is left of costMax
	depth   int
	handles []handle
}

// handle is a value that the stream can refer back to. It is empty until the value is complete, so a reference to an
// enclosing object reads as nil, and values have no cycles.
type handle struct {
	value any
	// cost is charged again for each reference. Otherwise a short stream could describe a value that takes exponential
	// time to walk.
	cost int64
}

type class struct {
	name   string
	flags  byte
	fields []classField
	super  *class
}

type classField struct {
	name string
	kind byte // the first letter of its type descriptor
}

// object is an instance of a class, with the data of all its superclasses.
type object struct {
	class  *class
	fields map[string]any
	data   []byte // the primitive values that writeObject methods have added
	extra  []any  // and the objects
}

func newDecoder(in *bufio.Reader) *decoder { return &decoder{in: in, budget: costMax} }

func (d *decoder) failf(format string, args ...any) {
	if d.err == nil {
		d.err = fmt.Errorf("cannot decode the JMX response: "+format, args...)
	}
}

func (d *decoder) charge(cost int64) bool {
	if cost < 0 || cost > d.budget {
		d.failf("it is too large")
	} else {
		d.budget -= cost
	}
	return d.err == nil
}

func (d *decoder) byte() (b byte) {
	if d.charge(1) {
		b, d.err = d.in.ReadByte()
	}
	return b
}

// number reads an unsigned integer of the given size in bytes.
func (d *decoder) number(size int) (n uint64) {
	for range size {
		n = n<<8 | uint64(d.byte())
	}
	return n
}

func (d *decoder) bytes(n int) (out []byte) {
	if n > bytesMax {
		d.failf("it is too large")
	}
	for d.charge(int64(n)); d.err == nil && len(out) < n; {
		start := len(out)
		out = append(out, make([]byte, min(n-start, chunkBytes))...)
		_, d.err = io.ReadFull(d.in, out[start:])
	}
	return out
}

func (d *decoder) utf() string { return d.text(int(d.number(2))) }

func (d *decoder) text(n int) string {
	s := fromModifiedUTF8(d.bytes(n))
	d.charge(int64(max(0, len(s)-n))) // an invalid byte takes more than one
	return s
}

// fromModifiedUTF8 is the inverse of modifiedUTF8.
func fromModifiedUTF8(text []byte) string {
	if utf8.Valid(text) {
		return string(text)
	}
	var units []uint16
	for len(text) > 0 {
		unit := uint16(text[0])
		size := 1
		switch {
		case unit >= 0xe0 && len(text) >= 3:
			unit = unit<<12 | uint16(text[1]&0x3f)<<6 | uint16(text[2]&0x3f)
			size = 3
		case unit >= 0xc0 && len(text) >= 2:
			unit = unit&0x1f<<6 | uint16(text[1]&0x3f)
			size = 2
		}
		units = append(units, unit)
		text = text[size:]
	}
	return string(utf16.Decode(units))
}

func (d *decoder) value() any { return d.tagged(d.byte()) }

func (d *decoder) tagged(tag byte) any {
	d.depth++
	if d.depth > depthMax {
		d.failf("it is nested too deeply")
	}
	defer func() { d.depth-- }()
	if !d.charge(valueCost) {
		return nil
	}

	switch tag {
	case tagNull:
	case tagReference:
		if i := d.number(4) - firstHandle; i < uint64(len(d.handles)) {
			d.charge(d.handles[i].cost)
			return d.handles[i].value
		}
		d.failf("a reference to an unknown object")
	case tagString:
		return d.remember(func() any { return d.utf() })
	case tagLongString:
		return d.remember(func() any { return d.text(int(min(d.number(8), bytesMax+1))) })
	case tagClass, tagProxyClass:
		return d.remember(func() any { return d.describe(tag == tagProxyClass) })
	case tagObject, tagArray, tagEnum, tagClassValue:
		if c, ok := d.value().(*class); ok {
			return d.remember(func() any { return d.instance(tag, c) })
		}
		d.failf("an object has no class")
	case tagAborted:
		d.failf("the server cannot serialize the result")
	default:
		d.failf("unknown tag %#x", tag)
	}
	return nil
}

// remember assigns the next handle to the value that read returns.
func (d *decoder) remember(read func() any) any {
	i := len(d.handles)
	before := d.budget
	d.handles = append(d.handles, handle{})
	v := read()
	d.handles[i].value = v
	switch v.(type) {
	case *class, *object: // nobody walks them
	default:
		d.handles[i].cost = before - d.budget
	}
	return v
}

func (d *decoder) describe(proxy bool) *class {
	c := &class{}
	if proxy {
		for n := d.number(4); n > 0 && d.err == nil; n-- {
			d.utf() // an interface
		}
	} else {
		c.name = d.utf()
		d.number(8) // its version
		c.flags = d.byte()
		for n := d.number(2); n > 0 && d.charge(valueCost); n-- {
			kind := d.byte()
			c.fields = append(c.fields, classField{d.utf(), kind})
			if kind == 'L' || kind == '[' {
				d.value() // its type descriptor
			}
		}
	}
	d.annotation(&object{})
	c.super, _ = d.value().(*class)
	return c
}

func (d *decoder) instance(tag byte, c *class) any {
	switch tag {
	case tagClassValue:
		return c.name
	case tagEnum:
		return d.value()
	case tagArray:
		if len(c.name) < 2 {
			d.failf("an array has no element type")
			return nil
		}
		list := []any{}
		for n := d.number(4); n > 0 && d.err == nil; n-- {
			list = append(list, d.typed(c.name[1]))
		}
		return list
	}

	d.charge(objectCost)
	o, classes := &object{class: c, fields: map[string]any{}}, []*class(nil)
	for ; c != nil && d.charge(valueCost); c = c.super {
		classes = append(classes, c)
	}
	if o.class.flags&flagExternalizable != 0 {
		d.annotation(o)
		return o
	}

	for _, c := range slices.Backward(classes) {
		for _, f := range c.fields {
			if d.err != nil {
				return nil
			}
			o.fields[f.name] = d.typed(f.kind)
		}
		if c.flags&flagWritesMore != 0 {
			d.annotation(o)
		}
	}

	for _, c := range classes {
		if v, ok := convert(c.name, o); ok {
			m, _ := v.(map[string]any)
			for key := range m { // it may be a copy, and an enclosing map may copy it again
				d.charge(int64(len(key)))
			}
			return v
		}
	}
	return o
}

// typed reads a field or an array element.
func (d *decoder) typed(kind byte) any {
	if strings.IndexByte("BCSIJFDZ", kind) < 0 {
		return d.value()
	}
	d.charge(valueCost)
	switch kind {
	case 'B':
		return int64(int8(d.byte()))
	case 'C':
		return int64(d.number(2))
	case 'S':
		return int64(int16(d.number(2)))
	case 'I':
		return int64(int32(d.number(4)))
	case 'J':
		return int64(d.number(8))
	case 'F':
		return float64(math.Float32frombits(uint32(d.number(4))))
	case 'D':
		return math.Float64frombits(d.number(8))
	}
	return d.byte() != 0
}

// annotation reads what a class has written by itself.
func (d *decoder) annotation(o *object) {
	for tag := d.byte(); tag != tagEnd && d.err == nil; tag = d.byte() {
		switch tag {
		case tagBlock:
			o.data = append(o.data, d.bytes(int(d.byte()))...)
		case tagLongBlock:
			o.data = append(o.data, d.bytes(int(d.number(4)))...)
		default:
			o.extra = append(o.extra, d.tagged(tag))
		}
		if len(o.data) > bytesMax {
			d.failf("it is too large")
		}
	}
}

// field returns a field of v, or nil if v is not an object with that field.
func field(v any, name string) any {
	if o, ok := v.(*object); ok {
		return o.fields[name]
	}
	return nil
}
