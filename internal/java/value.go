package java

import (
	"fmt"
	"math"
	"math/big"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"gopkg.in/inf.v0"

	"helenus/internal/cql/types"
)

// Values are nil, bool, int8, int16, int32, int64, float32, float64, char, string,
// *big.Int, *inf.Dec, and what follows. Boxed numbers are the same as others.
type (
	char uint16
	// list is a List, or an array.
	list struct {
		items []any
		array bool
	}
	// dict is a Map, or with keys only a Set, in the order in which keys came.
	dict struct {
		keys   []any
		values []any // nil for a Set
		at     map[string]int
	}
	entry struct{ key, value any }
	// record is a TupleValue or a UDTValue.
	record struct {
		typ    *types.Type
		fields []any
	}
	builder   struct{ b []byte }
	date      int64 // java.util.Date: milliseconds
	localDate int32 // days since 1970
	uuid      [16]byte
	buffer    []byte // java.nio.ByteBuffer
	// iterator goes through a collection.
	iterator struct{ items []any }
)

func newDict(set bool) *dict {
	d := &dict{at: make(map[string]int)}
	if !set {
		d.values = []any{}
	}
	return d
}

// key is equal for equal values.
func key(v any) string { return className(v) + "\x00" + text(v) }

func (d *dict) put(k, v any) (old any) { return d.putAs(key(k), k, v) }

// putAll takes keys with their values; a set has none. The keys may hold d itself, so all
// of them are read before d changes.
func (d *dict) putAll(keys, values []any) {
	ids := make([]string, len(keys))
	for i, k := range keys {
		ids[i] = key(k)
	}
	for i, k := range keys {
		var v any
		if values != nil {
			v = values[i]
		}
		d.putAs(ids[i], k, v)
	}
}

func (d *dict) putAs(id string, k, v any) (old any) {
	if i, ok := d.at[id]; ok {
		if d.values != nil {
			old, d.values[i] = d.values[i], v
		}
		return old
	}
	d.at[id] = len(d.keys)
	d.keys = append(d.keys, k)
	if d.values != nil {
		d.values = append(d.values, v)
	}
	return nil
}

func (d *dict) get(k any) (v any, ok bool) {
	i, ok := d.at[key(k)]
	if ok && d.values != nil {
		v = d.values[i]
	}
	return v, ok
}

func (d *dict) remove(k any) (v any, ok bool) {
	i, ok := d.at[key(k)]
	if !ok {
		return nil, false
	}
	d.keys = slices.Delete(d.keys, i, i+1)
	if d.values != nil {
		v, d.values = d.values[i], slices.Delete(d.values, i, i+1)
	}
	for id, j := range d.at {
		if j == i {
			delete(d.at, id)
		} else if j > i {
			d.at[id] = j - 1
		}
	}
	return v, true
}

// className is the simple name of a value's class.
func className(v any) string {
	switch v := v.(type) {
	case nil:
		return "null"
	case bool:
		return "Boolean"
	case int8:
		return "Byte"
	case int16:
		return "Short"
	case int32:
		return "Integer"
	case int64:
		return "Long"
	case float32:
		return "Float"
	case float64:
		return "Double"
	case char:
		return "Character"
	case string:
		return "String"
	case *big.Int:
		return "BigInteger"
	case *inf.Dec:
		return "BigDecimal"
	case *list:
		if v.array {
			return "array"
		}
		return "List"
	case *dict:
		if v.values == nil {
			return "Set"
		}
		return "Map"
	case *record:
		if v.typ.Kind == types.UDT {
			return "UDTValue"
		}
		return "TupleValue"
	}
	return map[string]string{"java.date": "Date", "java.localDate": "LocalDate", "java.uuid": "UUID", "java.buffer": "ByteBuffer", "*java.builder": "StringBuilder",
		"netip.Addr": "InetAddress", "types.DurationValue": "Duration", "*java.entry": "Entry", "*java.iterator": "Iterator", "*java.context": "Context"}[fmt.Sprintf("%T", v)]
}

func wrongType(v any, want string) error {
	if v == nil {
		return throw("NullPointerException", "null where a value of type %s is needed", want)
	}
	return throw("ClassCastException", "%s cannot be cast to %s", className(v), want)
}

// text is a value as Java prints it.
func text(v any) string {
	switch v := v.(type) {
	case nil:
		return "null"
	case string:
		return v
	case char:
		return string(rune(v))
	case float32:
		return float(float64(v), 32)
	case float64:
		return float(v, 64)
	case *big.Int:
		return v.String()
	case *inf.Dec:
		return v.String()
	case *builder:
		return string(v.b)
	case *list:
		return "[" + joined(v.items, ", ") + "]"
	case *dict:
		return "{" + joined(entries(v), ", ") + "}"
	case *entry:
		return text(v.key) + "=" + text(v.value)
	case *record:
		return literal(v.typ, v)
	case date:
		return time.UnixMilli(int64(v)).UTC().Format("Mon Jan 02 15:04:05 UTC 2006")
	case localDate:
		return time.Unix(int64(v)*86400, 0).UTC().Format("2006-01-02")
	case uuid:
		return fmt.Sprintf("%x-%x-%x-%x-%x", v[0:4], v[4:6], v[6:8], v[8:10], v[10:16])
	case netip.Addr:
		return "/" + v.String()
	case types.DurationValue:
		return v.String()
	case *iterator, *context:
		return className(v)
	}
	return fmt.Sprint(v)
}

func joined(items []any, by string) string {
	out := make([]string, len(items))
	for i, v := range items {
		out[i] = text(v)
	}
	return strings.Join(out, by)
}

// entries are those of a map, or the elements of a set.
func entries(d *dict) []any {
	if d.values == nil {
		return slices.Clone(d.keys)
	}
	out := make([]any, len(d.keys))
	for i, k := range d.keys {
		out[i] = &entry{k, d.values[i]}
	}
	return out
}

// float renders a floating number as Java does.
func float(f float64, bits int) string {
	switch {
	case math.IsNaN(f):
		return "NaN"
	case math.IsInf(f, -1):
		return "-Infinity"
	case math.IsInf(f, 1):
		return "Infinity"
	}
	if abs := math.Abs(f); abs != 0 && (abs < 1e-3 || abs >= 1e7) {
		mantissa, exponent, _ := strings.Cut(strconv.FormatFloat(f, 'E', -1, bits), "E")
		if !strings.Contains(mantissa, ".") {
			mantissa += ".0"
		}
		n, _ := strconv.Atoi(exponent)
		return mantissa + "E" + strconv.Itoa(n)
	}
	s := strconv.FormatFloat(f, 'f', -1, bits)
	if !strings.Contains(s, ".") {
		s += ".0"
	}
	return s
}

// iterate gives what a loop goes through, as it is now.
func iterate(f *frame, v any) ([]any, error) {
	switch v := v.(type) {
	case *list:
		return slices.Clone(v.items), f.room(16 * len(v.items))
	case *dict:
		if v.values == nil {
			return slices.Clone(v.keys), f.room(16 * len(v.keys))
		}
	}
	return nil, wrongType(v, "Iterable")
}

// A value larger than sizeMax, or nested deeper than nestingMax, is beyond all limits.
const (
	sizeMax    = 64 << 20
	nestingMax = 200
)

// size is a rough number of bytes that a value has when it is written out. What it holds
// twice counts twice, and a value that holds itself has more than sizeMax.
func size(v any) int { return sizeBehind(0, v, nestingMax) }

// sizeBehind adds the size of v to total. It stops counting beyond sizeMax.
func sizeBehind(total int, v any, depth int) int {
	var parts [2][]any
	switch v := v.(type) {
	case string:
		return total + len(v)
	case buffer:
		return total + len(v)
	case *builder:
		return total + len(v.b)
	case *big.Int:
		return total + v.BitLen()/8 + 8
	case *inf.Dec:
		return total + v.UnscaledBig().BitLen()/8 + 16 + max(int(v.Scale()), -int(v.Scale()))
	case *list:
		parts[0] = v.items
	case *dict:
		parts[0], parts[1] = v.keys, v.values
	case *record:
		parts[0] = v.fields
	case *entry:
		parts[0] = []any{v.key, v.value}
	default:
		return total + 12
	}
	if depth == 0 {
		return total + sizeMax + 1
	}
	for _, items := range parts {
		for i := 0; i < len(items) && total <= sizeMax; i++ {
			total = sizeBehind(total+4, items[i], depth-1)
		}
	}
	return total
}

func equal(a, b any) bool {
	x, isList := a.(*list)
	y, both := b.(*list)
	if isList && both {
		return slices.EqualFunc(x.items, y.items, equal)
	}
	return className(a) == className(b) && text(a) == text(b)
}

// zero is the value of an element that nobody has set.
func zero(typ string) any {
	if !isPrimitive(typ) {
		return nil
	}
	if typ == "boolean" {
		return false
	}
	v, _ := converted(int32(0), typ)
	return v
}
