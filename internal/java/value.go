package java

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strings"
	"unicode/utf16"

	"gopkg.in/inf.v0"

	"helenus/internal/cql/types"
)

// Java values are held in an interface. A value is nil, bool, int8, int16, char, int32, int64, float32, float64,
// *big.Int, *inf.Dec, or one of the types of this package. Boxed and primitive values have the same representation.
type (
	char = uint16
	// str is a String: immutable UTF-16, possibly with unpaired surrogates.
	str     []char
	builder struct{ s str }
	uuid    [16]byte
	// buffer is a ByteBuffer whose position is always 0. Its contents are in bytes, or in wrapped if it was created by
	// ByteBuffer.wrap.
	buffer struct {
		bytes   []byte
		wrapped *list
	}
)

func newStr(s string) str { return utf16.Encode([]rune(s)) }

// String encodes s as UTF-8. Like Java, it replaces an unpaired surrogate with "?".
func (s str) String() string {
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		r := rune(s[i])
		if s.pairAt(i) {
			r = utf16.DecodeRune(r, rune(s[i+1]))
			i++
		} else if utf16.IsSurrogate(r) {
			r = '?'
		}
		b.WriteRune(r)
	}
	return b.String()
}

func (s str) pairAt(i int) bool {
	return i+1 < len(s) && s[i]&0xfc00 == 0xd800 && s[i+1]&0xfc00 == 0xdc00
}

func (b *buffer) size() int {
	if b.wrapped != nil {
		return b.wrapped.size()
	}
	return len(b.bytes)
}

func (b *buffer) get(i int32) int8 {
	checkIndex("IndexOutOfBoundsException", i, b.size())
	if b.wrapped != nil {
		return b.wrapped.items[i].(int8)
	}
	return int8(b.bytes[i])
}

// sizeMax is the maximum size of a value in bytes.
const sizeMax = 64 << 20

// addSize adds the approximate size of v in bytes to total, and stops counting above sizeMax. A value that is
// referenced twice counts twice.
func addSize(total int, v any) int {
	switch v := v.(type) {
	case str:
		return total + 8 + len(v)
	case *buffer:
		return total + 8 + v.size()
	case *builder:
		return total + 8 + len(v.s)
	case *big.Int:
		return total + 8 + v.BitLen()/8
	case *inf.Dec:
		return total + 16 + v.UnscaledBig().BitLen()/8 + max(int(v.Scale()), -int(v.Scale()))
	case *record:
		for _, b := range v.fields {
			total += 4 + len(b)
		}
	case *entry:
		return addSize(addSize(total, v.key), v.value)
	case *list:
		for i := 0; i < len(v.items) && total <= sizeMax; i++ {
			total = addSize(total, v.items[i])
		}
	case view:
		return addSize(total, v.dict)
	case *dict:
		for i := 0; i < len(v.order) && total <= sizeMax; i++ {
			total = addSize(total, v.order[i])
		}
	}
	return total + 8
}

func (f *frame) text(v any) str { return f.print(str{}, v) }

// print appends String.valueOf(v) to out.
func (f *frame) print(out str, v any) str {
	var s string
	switch v := v.(type) {
	case nil:
		s = "null"
	case str:
		f.allocate(2 * len(v))
		return append(out, v...)
	case *builder:
		return f.print(out, v.s)
	case char:
		return f.print(out, str{v})
	case *entry:
		return f.print(append(f.print(out, v.key), '='), v.value)
	case *dict:
		return f.join(append(out, '{'), view{v, entries}, str{',', ' '}, '}')
	case collection:
		return f.join(append(out, '['), v, str{',', ' '}, ']')
	case float32:
		s = f.floatText(float64(v), 24)
	case float64:
		s = f.floatText(v, 53)
	case *big.Int:
		f.multiply(v, v)
		s = v.String()
	case *inf.Dec:
		f.multiply(v, v)
		s = decimalText(v)
	case uuid:
		s = fmt.Sprintf("%x-%x-%x-%x-%x", v[0:4], v[4:6], v[6:8], v[8:10], v[10:16])
	case *record:
		f.allocate(f.read(v))
		s = f.literal(v.typ, types.EncodeFields(v.fields))
	default:
		s = fmt.Sprint(v)
	}
	return f.print(out, newStr(s))
}

func (f *frame) join(out str, c collection, separator str, closing ...char) str {
	for i, v := range f.items(c) {
		if i > 0 {
			out = f.print(out, separator)
		}
		out = f.print(out, v)
	}
	return append(out, closing...)
}

// identity maps a scalar to a comparable Go value, for use as a map key. Two results are == exactly if Java's equals is
// true for the scalars.
func identity(v any) any {
	switch v := v.(type) {
	case str:
		b := make([]byte, 0, 2*len(v))
		for _, c := range v {
			b = append(b, byte(c>>8), byte(c))
		}
		return string(b)
	case float32:
		return uint32(floatBits(v))
	case float64:
		return uint64(doubleBits(v))
	case *big.Int:
		return [1]string{v.Text(16)}
	case *inf.Dec:
		return [2]any{v.Scale(), v.UnscaledBig().Text(16)}
	}
	return v
}

func equal(a, b any) bool { return identity(a) == identity(b) }

func floatBits(x float32) int32 {
	if math.IsNaN(float64(x)) {
		return 0x7fc00000
	}
	return int32(math.Float32bits(x))
}

func doubleBits(x float64) int64 {
	if math.IsNaN(x) {
		return 0x7ff8 << 48
	}
	return int64(math.Float64bits(x))
}

// hashCode returns Java's hash code of a scalar or null.
func hashCode(v any) (h int32) {
	switch v := v.(type) {
	case *big.Int:
		for word := range slices.Chunk(v.FillBytes(make([]byte, (v.BitLen()+31)/32*4)), 4) {
			h = 31*h + int32(binary.BigEndian.Uint32(word))
		}
		h *= int32(v.Sign())
	case *inf.Dec:
		h = 31*hashCode(v.UnscaledBig()) + int32(v.Scale())
	case int8, int16, char, int32:
		h = int32(integer(v))
	case int64:
		h = int32(v ^ v>>32)
	case date:
		return hashCode(int64(v))
	case float32:
		h = floatBits(v)
	case float64:
		return hashCode(doubleBits(v))
	case bool:
		h = 1237 - 6*int32(integer(v))
	case uuid:
		return hashCode(v.half(0) ^ v.half(8))
	case str:
		for _, c := range v {
			h = 31*h + int32(c)
		}
	}
	return h
}

// compare implements compareTo for two scalars of the same class.
func compare(a, b any) int32 {
	switch x := a.(type) {
	case int8, int16, char:
		return int32(integer(a) - integer(b))
	case float32, float64:
		if p, q := floating(a), floating(b); p < q || p > q {
			return int32(cmp.Compare(p, q))
		}
		return int32(cmp.Compare(doubleBits(floating(a)), doubleBits(floating(b))))
	case *big.Int:
		return int32(x.Cmp(b.(*big.Int)))
	case *inf.Dec:
		return int32(bounded(x).Cmp(bounded(b.(*inf.Dec))))
	case date:
		return int32(cmp.Compare(x, b.(date)))
	case uuid:
		y := b.(uuid)
		return int32(slices.Compare([]int64{x.half(0), x.half(8)}, []int64{y.half(0), y.half(8)}))
	case str:
		y := b.(str)
		for i := range min(len(x), len(y)) {
			if x[i] != y[i] {
				return int32(x[i]) - int32(y[i])
			}
		}
		return int32(len(x) - len(y))
	}
	return int32(cmp.Compare(integer(a), integer(b)))
}

func checkIndex(class typ, i int32, length int) {
	if i < 0 || int(i) >= length {
		throw(class, "Index %d out of bounds for length %d", i, length)
	}
}
