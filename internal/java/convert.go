package java

import (
	"cmp"
	"fmt"
	"math/big"
	"net/netip"
	"slices"
	"strings"
	"time"

	"gopkg.in/inf.v0"

	"helenus/internal/cql/types"
)

// Signature is what a function takes and gives.
type Signature struct {
	Names   []string
	Args    []*types.Type
	Returns *types.Type
}

// Function is a body with its signature.
type Function struct {
	signature Signature
	program   *Program
}

// context is udfContext: it makes values of tuples and user types.
type context struct{ Signature }

// bodyMax bounds the text of a body.
const bodyMax = 64 << 10

// Compile reads the body of a function. Its error says what is wrong, or what to write
// instead of what is not supported.
func Compile(body string, s Signature) (*Function, error) {
	if len(body) > bodyMax {
		return nil, &SyntaxError{Line: 1, Text: fmt.Sprintf("a body has at most %d bytes", bodyMax)}
	}
	list, err := tokens(body)
	if err != nil {
		return nil, err
	}
	c := &compiler{src: body, tokens: list, udf: &context{s}}
	for _, name := range s.Names {
		c.declare(name, "")
	}
	run := c.block("")
	if c.err == nil && c.tok().kind != end {
		c.fail("'%s' without a beginning", c.tok().text)
	}
	if c.err == nil && !slices.ContainsFunc(list, func(t token) bool { return t.kind == word && (t.text == "return" || t.text == "throw") }) {
		c.fail("a body needs a return statement: write `return …;`")
	}
	if c.err != nil {
		return nil, c.err
	}
	return &Function{s, &Program{args: len(s.Names), vars: c.vars, body: run}}, nil
}

// Call runs the function with values in CQL's form. Errors are *Exception, ErrSteps or
// ErrBytes.
func (p *Function) Call(values [][]byte, limits Limits) ([]byte, error) {
	in := make([]any, len(values))
	for i, b := range values {
		in[i] = fromCQL(p.signature.Args[i], b)
	}
	v, err := p.program.run(in, limits)
	if err != nil {
		return nil, err
	}
	return toCQL(p.signature.Returns, v)
}

// fromCQL makes a Java value of a valid value.
func fromCQL(t *types.Type, b []byte) any {
	if b == nil || len(b) == 0 && t.Kind != types.Tuple && t.Kind != types.UDT && t.Kind != types.Text && t.Kind != types.ASCII && t.Kind != types.Blob {
		return nil
	}
	switch t.Kind {
	case types.List, types.Vector, types.Set, types.Map:
		return collection(t, b)
	case types.Tuple, types.UDT:
		r := &record{typ: t, fields: make([]any, len(t.Elems))}
		it := types.FieldElements(b)
		for i := range t.Elems {
			if field, ok := it.Next(); ok {
				r.fields[i] = fromCQL(t.Elems[i], field)
			}
		}
		return r
	case types.Blob, types.Custom:
		return buffer(b)
	}
	v, err := types.Decode(t, b)
	if err != nil {
		return nil
	}
	switch v := v.(type) {
	case int:
		return int32(v)
	case time.Time:
		if t.Kind == types.Date {
			return localDate(v.Unix() / 86400)
		}
		return date(v.UnixMilli())
	case time.Duration:
		return int64(v)
	case [16]byte:
		return uuid(v)
	}
	return v
}

func collection(t *types.Type, b []byte) any {
	var items []any
	it := t.Elements(b)
	for i := 0; ; i++ {
		e, ok := it.Next()
		if !ok {
			break
		}
		items = append(items, fromCQL(t.Elems[i%len(t.Elems)], e))
	}
	if t.Kind == types.List || t.Kind == types.Vector {
		return &list{items: items}
	}
	d := newDict(t.Kind == types.Set)
	for i := 0; i < len(items); i += len(t.Elems) {
		if t.Kind == types.Set {
			d.put(items[i], nil)
		} else {
			d.put(items[i], items[i+1])
		}
	}
	return d
}

var primitives = map[types.Kind]string{types.TinyInt: "byte", types.SmallInt: "short", types.Int: "int", types.BigInt: "long", types.Counter: "long",
	types.Time: "long", types.Float: "float", types.Double: "double", types.Boolean: "boolean"}

// toCQL makes a value of type t, which the body should have returned.
func toCQL(t *types.Type, v any) ([]byte, error) {
	if v == nil {
		return nil, nil
	}
	wrong := wrongType(v, t.String())
	if p := primitives[t.Kind]; p != "" {
		n, err := assigned(v, p)
		if err != nil {
			return nil, err
		}
		return encoded(t, n, wrong)
	}
	switch x := v.(type) {
	case string, char:
		if t.Kind == types.Text || t.Kind == types.ASCII {
			b := []byte(text(x))
			return b, invalidText(t, b)
		}
	case *big.Int, *inf.Dec, netip.Addr, types.DurationValue:
		return encoded(t, x, wrong)
	case date:
		if t.Kind == types.Timestamp {
			return types.AppendBigInt(nil, int64(x)), nil
		}
	case localDate:
		if t.Kind == types.Date {
			return types.AppendDate(nil, int32(x)), nil
		}
	case uuid:
		return encoded(t, [16]byte(x), wrong)
	case buffer:
		if t.Kind == types.Blob {
			return append([]byte{}, x...), nil
		}
	case *record:
		if len(x.fields) == len(t.Elems) && (t.Kind == types.Tuple || t.Kind == types.UDT) {
			fields, err := allToCQL(t.Elems, x.fields)
			return types.EncodeFields(fields), err
		}
	case *list, *dict:
		return collectionToCQL(t, x, wrong)
	}
	return nil, wrong
}

func invalidText(t *types.Type, b []byte) error {
	if err := t.Validate(b); err != nil {
		return throw("IllegalArgumentException", "%s", err.Error())
	}
	return nil
}

func encoded(t *types.Type, v any, wrong error) ([]byte, error) {
	b, err := types.Encode(t, v)
	if err != nil {
		return nil, wrong
	}
	return b, nil
}

// allToCQL converts values whose types take turns.
func allToCQL(ts []*types.Type, values []any) ([][]byte, error) {
	out := make([][]byte, len(values))
	for i, v := range values {
		b, err := toCQL(ts[i%len(ts)], v)
		if err != nil {
			return nil, err
		}
		out[i] = b
	}
	return out, nil
}

func collectionToCQL(t *types.Type, v any, wrong error) ([]byte, error) {
	var items []any
	switch x := v.(type) {
	case *list:
		items = x.items
		if t.Kind != types.List && t.Kind != types.Vector || t.Kind == types.Vector && len(items) != t.Dimension {
			return nil, wrong
		}
	case *dict:
		for i, k := range x.keys {
			if items = append(items, k); x.values != nil {
				items = append(items, x.values[i])
			}
		}
		if t.Kind != types.Set && t.Kind != types.Map || (t.Kind == types.Map) != (x.values != nil) {
			return nil, wrong
		}
	}
	if slices.Contains(items, nil) {
		return nil, throw("NullPointerException", "null inside a collection")
	}
	elems, err := allToCQL(t.Elems, items)
	if err != nil {
		return nil, err
	}
	if t.Kind == types.Vector {
		return types.EncodeVector(t, elems), nil
	}
	return t.Sorted(types.EncodeCollection(t, elems)), nil
}

// field finds a field of a record by its number or name.
func (a *args) field(r *record) int {
	v := a.any(0)
	i := -1
	if name, ok := v.(string); ok {
		i = slices.Index(r.typ.FieldNames, name)
	} else if n, err := whole(v); err == nil {
		i = int(n)
	}
	if i < 0 || i >= len(r.fields) {
		a.err = cmp.Or(a.err, throw("IllegalArgumentException", "%s is not a field defined in this UDT", text(v)))
		return 0
	}
	return i
}

// zeros are what the getters of primitives give for null.
var zeros = map[string]any{"Int": int32(0), "Long": int64(0), "Short": int16(0), "Byte": int8(0), "Float": float32(0), "Double": float64(0), "Bool": false, "Time": int64(0)}

// absent is what a getter gives for null: zero, an empty collection, or null.
func absent(getter string) any {
	switch getter {
	case "List":
		return &list{}
	case "Set", "Map":
		return newDict(getter == "Set")
	}
	return zeros[getter]
}

// literal prints a value inside a tuple or a user type, as Cassandra's classes do: in CQL without spaces.
func literal(t *types.Type, v any) string {
	join := func(items []any, each func(i int) string) string {
		parts := make([]string, len(items))
		for i := range items {
			parts[i] = each(i)
		}
		return strings.Join(parts, ",")
	}
	switch x := v.(type) {
	case nil:
		return "NULL"
	case *record:
		if x.typ.Kind == types.Tuple {
			return "(" + join(x.fields, func(i int) string { return literal(x.typ.Elems[i], x.fields[i]) }) + ")"
		}
		return "{" + join(x.fields, func(i int) string {
			return types.QuoteName(x.typ.FieldNames[i]) + ":" + literal(x.typ.Elems[i], x.fields[i])
		}) + "}"
	case *list:
		if len(t.Elems) == 1 {
			return "[" + join(x.items, func(i int) string { return literal(t.Elems[0], x.items[i]) }) + "]"
		}
	case *dict:
		if len(t.Elems) == 1 {
			return "{" + join(x.keys, func(i int) string { return literal(t.Elems[0], x.keys[i]) }) + "}"
		}
		if len(t.Elems) == 2 && x.values != nil {
			return "{" + join(x.keys, func(i int) string { return literal(t.Elems[0], x.keys[i]) + ":" + literal(t.Elems[1], x.values[i]) }) + "}"
		}
	default:
		if b, err := toCQL(t, v); err == nil {
			return t.FormatLiteral(b)
		}
	}
	return text(v)
}

var recordMethods = func() map[string]method {
	all := map[string]method{
		"isNull":    of(func(r *record, a *args) any { return r.fields[a.field(r)] == nil }),
		"setToNull": of(func(r *record, a *args) any { r.fields[a.field(r)] = nil; return r }),
	}
	for _, name := range []string{"Int", "Long", "Short", "Byte", "Float", "Double", "Bool", "Time", "String", "Decimal", "Varint", "UUID", "Timestamp", "Date",
		"Inet", "Bytes", "List", "Set", "Map", "TupleValue", "UDTValue", "Object", ""} {
		all["get"+name] = of(func(r *record, a *args) any {
			v := r.fields[a.field(r)]
			if v == nil {
				return absent(name)
			}
			return v
		})
		all["set"+name] = of(func(r *record, a *args) any {
			i, v := a.field(r), a.any(1)
			if p := primitives[r.typ.Elems[i].Kind]; p != "" && v != nil && a.err == nil {
				v, a.err = assigned(v, p)
			}
			r.fields[i] = v
			return r
		})
	}
	return all
}()

func newRecord(t *types.Type, a *args) any {
	if t == nil || t.Kind != types.Tuple && t.Kind != types.UDT {
		a.err = cmp.Or(a.err, throw("IllegalArgumentException", "the function has no tuple or user type there"))
		return nil
	}
	return &record{typ: t, fields: make([]any, len(t.Elems))}
}

// argument is the type of an argument by its number or name.
func (c *context) argument(a *args) *types.Type {
	i := slices.Index(c.Names, text(a.any(0)))
	if n, err := whole(a.any(0)); err == nil {
		i = int(n)
	}
	if i < 0 || i >= len(c.Args) {
		return nil
	}
	return c.Args[i]
}

var contextMethods = map[string]method{
	"newReturnUDTValue":   of(func(c *context, a *args) any { return newRecord(c.Returns, a) }),
	"newReturnTupleValue": of(func(c *context, a *args) any { return newRecord(c.Returns, a) }),
	"newArgUDTValue":      of(func(c *context, a *args) any { return newRecord(c.argument(a), a) }),
	"newArgTupleValue":    of(func(c *context, a *args) any { return newRecord(c.argument(a), a) }),
	"newUDTValue": of(func(c *context, a *args) any {
		for _, t := range append(slices.Clone(c.Args), c.Returns) {
			if t.Kind == types.UDT && t.Name == text(a.any(0)) {
				return newRecord(t, a)
			}
		}
		return newRecord(nil, a)
	}),
}
