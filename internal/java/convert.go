package java

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus/internal/cql/types"
)

// record is a TupleValue or UDTValue. Like Cassandra's classes, it stores its fields in serialized form, so a getter
// returns a copy and a setter stores one.
type record struct {
	typ    *types.Type
	fields [][]byte
}

func (f *frame) newRecord(t *types.Type) *record {
	f.allocate(24 * len(t.Elems))
	return &record{typ: t, fields: make([][]byte, len(t.Elems))}
}

// cqlClasses maps each CQL type to its Java class. accessor is the suffix of the methods that access a field of that
// type in a record: "Int" stands for getInt and setInt.
var cqlClasses = map[types.Kind]struct {
	class    typ
	accessor string
}{
	types.TinyInt: {"Byte", "Byte"}, types.SmallInt: {"Short", "Short"}, types.Int: {"Integer", "Int"},
	types.BigInt: {"Long", "Long"}, types.Counter: {"Long", "Long"}, types.Time: {"Long", "Time"},
	types.Float: {"Float", "Float"}, types.Double: {"Double", "Double"}, types.Boolean: {"Boolean", "Bool"},
	types.Text: {tString, "String"}, types.ASCII: {tString, "String"}, types.Inet: {"InetAddress", "Inet"},
	types.VarInt: {"BigInteger", "Varint"}, types.Decimal: {"BigDecimal", "Decimal"},
	types.UUID: {"UUID", "UUID"}, types.TimeUUID: {"UUID", "UUID"}, types.Duration: {"Duration", ""},
	types.Timestamp: {"Date", "Timestamp"}, types.Date: {"LocalDate", "Date"},
	types.Blob: {"ByteBuffer", "Bytes"}, types.Custom: {"ByteBuffer", ""}, types.Empty: {"ByteBuffer", ""},
	types.Tuple: {"TupleValue", "TupleValue"}, types.UDT: {"UDTValue", "UDTValue"},
	types.List: {"List", "List"}, types.Vector: {"List", ""}, types.Set: {"Set", "Set"}, types.Map: {"Map", "Map"},
}

func javaType(t *types.Type) typ {
	class := cqlClasses[t.Kind].class
	args := make([]typ, class.arity())
	for i := range args {
		args[i] = javaType(t.Elems[i])
	}
	return generic(class, args...)
}

// fromCQL converts a valid serialized value.
func (f *frame) fromCQL(t *types.Type, b []byte) any {
	class := cqlClasses[t.Kind].class
	switch {
	case b == nil:
		return nil
	case class == tString:
		return newStr(string(b))
	case class == "ByteBuffer":
		return &buffer{bytes: slices.Clone(b)}
	case t.Kind == types.Tuple || t.Kind == types.UDT:
		r := f.newRecord(t)
		it := types.FieldElements(slices.Clone(b))
		for i := range r.fields {
			r.fields[i], _ = it.Next()
		}
		return r
	case len(b) == 0:
		return nil
	case class.arity() > 0:
		return f.collectionFromCQL(t, b)
	}

	v, _ := types.Decode(t, b)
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

func (f *frame) collectionFromCQL(t *types.Type, b []byte) any {
	var items []any
	if len(b) > 0 {
		it := t.Elements(b)
		for e, ok := it.Next(); ok; e, ok = it.Next() {
			f.allocate(16)
			items = append(items, f.fromCQL(t.Elems[len(items)%len(t.Elems)], e))
		}
	}
	if t.Kind == types.List || t.Kind == types.Vector {
		return &list{items: items}
	}
	d := f.newDict(t.Kind == types.Set, false)
	for pair := range slices.Chunk(items, len(t.Elems)) {
		f.put(d, pair[0], pair[len(pair)-1])
	}
	if d.set {
		return view{d, keys}
	}
	return d
}

// toCQL serializes a value whose static type is javaType(t). The caller must already have counted the value's size
// against the limits of the call.
func toCQL(t *types.Type, v any) (b []byte) {
	var err error
	switch x := v.(type) {
	case nil:
		return nil
	case str:
		b = append([]byte{}, x.String()...)
		err = t.Validate(b)
	case date:
		b = types.AppendBigInt(nil, int64(x))
	case localDate:
		b = types.AppendDate(nil, int32(x))
	case uuid:
		b, err = types.Encode(t, [16]byte(x))
	case *buffer:
		b = make([]byte, x.size())
		for i := range b {
			b[i] = byte(x.get(int32(i)))
		}
		err = t.Validate(b)
	case *record:
		b = types.EncodeFields(x.fields)
		if !slices.EqualFunc(x.typ.Elems, t.Elems, func(a, b *types.Type) bool { return javaType(a) == javaType(b) }) {
			unsupported("using a value of type %s as %s", x.typ, t)
		}
		err = t.Validate(b)
	case *list:
		b = collectionToCQL(t, x.items)
	case view:
		return toCQL(t, x.dict)
	case *dict:
		var items []any
		for _, e := range x.live() {
			items = append(items, []any{e.key, e.value}[:len(t.Elems)]...)
		}
		b = collectionToCQL(t, items)
	case float32, float64:
		b, err = types.Encode(t, v)
		b = t.Canonical(b) // the bits of a NaN depend on the processor
	default:
		b, err = types.Encode(t, v)
	}

	if err != nil {
		raise(fmt.Errorf("cannot convert the value to %s: %w", t, err))
	}
	return b
}

func collectionToCQL(t *types.Type, items []any) []byte {
	elems := make([][]byte, len(items))
	for i, v := range items {
		if v == nil {
			throw("NullPointerException", "null inside a collection")
		}
		elems[i] = toCQL(t.Elems[i%len(t.Elems)], v)
	}
	if t.Kind != types.Vector {
		return t.Sorted(types.EncodeCollection(t, elems))
	}
	if len(items) != t.Dimension {
		raise(fmt.Errorf("cannot convert a list of %d elements to %s", len(items), t))
	}
	return types.EncodeVector(t, elems)
}

// literal implements toString of a record as Cassandra's classes do. The result is a CQL literal without spaces.
func (f *frame) literal(t *types.Type, b []byte) string {
	brackets := map[types.Kind]string{types.Tuple: "()", types.UDT: "{}", types.List: "[]", types.Set: "{}",
		types.Map: "{}"}[t.Kind]
	var parts []string
	switch {
	case b == nil:
		return "NULL"
	case t.Kind == types.Tuple || t.Kind == types.UDT:
		it := types.FieldElements(b)
		for i, elem := range t.Elems {
			field, _ := it.Next()
			f.allocate(len("NULL,")) // neither missing fields nor names take space in the value
			parts = append(parts, f.literal(elem, field))
			if t.Kind == types.UDT {
				f.allocate(len(t.FieldNames[i]))
				parts[i] = types.QuoteName(t.FieldNames[i]) + ":" + parts[i]
			}
		}
	case brackets != "" && len(b) > 0:
		it := t.Elements(b)
		for e, ok := it.Next(); ok; e, ok = it.Next() {
			s := f.literal(t.Elems[0], e)
			if t.Kind == types.Map {
				e, _ = it.Next()
				s += ":" + f.literal(t.Elems[1], e)
			}
			parts = append(parts, s)
		}
	case slices.Contains([]types.Kind{types.Text, types.ASCII, types.TinyInt, types.SmallInt, types.Int, types.BigInt,
		types.Boolean, types.UUID, types.TimeUUID}, t.Kind):
		return t.FormatLiteral(b)
	default:
		unsupported("toString of a tuple or user type with a field of type %s", t)
	}
	return brackets[:1] + strings.Join(parts, ",") + brackets[1:]
}

// field returns the position of a field that is given by index or name.
func (r *record) field(id any) int {
	if i, ok := id.(int32); ok {
		checkIndex("ArrayIndexOutOfBoundsException", i, len(r.fields))
		return int(i)
	}
	name := id.(str).String()
	quoted := len(name) > 1 && name[0] == '"' && name[len(name)-1] == '"'
	i := slices.Index(r.typ.FieldNames, strings.ToLower(name))
	if quoted {
		i = slices.Index(r.typ.FieldNames, name[1:len(name)-1])
	}
	if i < 0 {
		throw("IllegalArgumentException", "%s is not a field defined in this UDT", name)
	}
	return i
}

// typedField is like field, but also checks that the getter or setter matches the field's type. On a mismatch Cassandra
// throws an exception of a class that this package lacks, so the call fails as unsupported instead.
func (r *record) typedField(id any, accessor string, t typ) int {
	i := r.field(id)
	if field := r.typ.Elems[i]; cqlClasses[field.Kind].accessor != accessor || !t.boxed().subtype(javaType(field)) {
		unsupported("accessing a field of type %s as %s with get%s or set%[3]s", field, t, accessor)
	}
	return i
}

func recordMethods() table {
	t := table{}
	for _, owner := range [][2]string{{"TupleValue", "int"}, {"UDTValue", "int"}, {"UDTValue", "String"}} {
		class, id := owner[0], owner[1]
		t["boolean "+class+".isNull("+id+")"] = func(r *record, id any) bool { return r.fields[r.field(id)] == nil }
		t[class+" "+class+".setToNull("+id+")"] = func(r *record, id any) *record {
			r.fields[r.field(id)] = nil
			return r
		}
		for _, c := range cqlClasses {
			if c.accessor != "" {
				addAccessors(t, class, id, c.accessor, c.class.unboxed())
			}
		}
	}

	for class, kind := range map[string]types.Kind{"TupleValue": types.Tuple, "UDTValue": types.UDT} {
		create := func(f *frame, of []*types.Type, i int) *record {
			if i < 0 || i >= len(of) || of[i].Kind != kind {
				unsupported("creating a %s for an argument, result or type name that is not one", class)
			}
			return f.newRecord(of[i])
		}
		prefix := class + " UDFContext.new"
		t[prefix+"Return"+class+"()"] = func(f *frame, s *Signature) *record {
			return create(f, []*types.Type{s.Returns}, 0)
		}
		t[prefix+"Arg"+class+"(int)"] = func(f *frame, s *Signature, i int32) *record {
			return create(f, s.Args, int(i))
		}
		t[prefix+"Arg"+class+"(String)"] = func(f *frame, s *Signature, name str) *record {
			return create(f, s.Args, slices.Index(s.Names, name.String()))
		}
		if kind == types.UDT {
			t[prefix+"UDTValue(String)"] = func(f *frame, s *Signature, name str) *record {
				all := append(slices.Clone(s.Args), s.Returns)
				return create(f, all, slices.IndexFunc(all,
					func(t *types.Type) bool { return t.Name == name.String() }))
			}
		}
	}
	return t
}

func addAccessors(t table, class, id, accessor string, value typ) {
	get := func(f *frame, call *resolved, r *record, id any) any {
		i := r.typedField(id, accessor, call.result)
		f.allocate(2 * len(r.fields[i]))
		if value.arity() > 0 {
			return f.collectionFromCQL(r.typ.Elems[i], r.fields[i])
		} else if v := f.fromCQL(r.typ.Elems[i], r.fields[i]); v != nil {
			return v
		}
		return zero(value)
	}

	getter, param := " "+class+".get"+accessor+"("+id, value
	switch value.arity() {
	case 0:
		t[string(value)+getter+")"] = get
	case 1:
		param += "<E>"
		t[string(param)+getter+", Class<E>)"] = func(f *frame, c *resolved, r *record, id, _ any) any {
			return get(f, c, r, id)
		}
	default:
		param += "<E,V>"
		t[string(param)+getter+", Class<E>, Class<V>)"] = func(f *frame, c *resolved, r *record, id, _, _ any) any {
			return get(f, c, r, id)
		}
	}

	if !value.primitive() {
		param += "?"
	}
	t[class+" "+class+".set"+accessor+"("+id+", "+string(param)+")"] = func(f *frame, c *resolved, r *record, id,
		v any) *record {
		i := r.typedField(id, accessor, c.params[1])
		f.allocate(f.read(v))
		r.fields[i] = toCQL(r.typ.Elems[i], v)
		return r
	}
}

func (u uuid) half(offset int) int64 { return int64(binary.BigEndian.Uint64(u[offset:])) }

func otherMethods() table {
	t := table{
		"static boolean Objects.equals(K, K)": equal,
		"int String.hashCode()":               hashCode,
		"int UUID.version()":                  func(u uuid) int32 { return int32(u[6] >> 4) },
		"long UUID.getMostSignificantBits()":  func(u uuid) int64 { return u.half(0) },
		"long UUID.getLeastSignificantBits()": func(u uuid) int64 { return u.half(8) },
		"long UUID.timestamp()": func(u uuid) int64 {
			if u[6]>>4 != 1 {
				throw("UnsupportedOperationException", "Not a time-based UUID")
			}
			high := uint64(u.half(0))
			return int64(high&0xfff<<48 | high>>16&0xffff<<32 | high>>32)
		},
		"int ByteBuffer.remaining()":                func(b *buffer) int32 { return int32(b.size()) },
		"byte ByteBuffer.get(int)":                  (*buffer).get,
		"static ByteBuffer ByteBuffer.wrap(byte[])": func(l *list) *buffer { return &buffer{wrapped: l} },
		"static ByteBuffer ByteBuffer.allocate(int)": func(f *frame, n int32) *buffer {
			if n < 0 {
				throw("IllegalArgumentException", "capacity < 0: (%d < 0)", n)
			}
			f.allocate(int(n))
			return &buffer{bytes: make([]byte, n)}
		},
	}

	for _, class := range append([]typ{tString, "BigInteger", "BigDecimal", "UUID", "Date"}, boxes...) {
		t[fmt.Sprintf("boolean %s.equals(%[1]s?)", class)] = equal
		t[fmt.Sprintf("int %s.compareTo(%[1]s)", class)] = compare
	}

	for class := range supertypes {
		if class.extends("RuntimeException") {
			create := func(f *frame, message str) any { return f.newException(class, message.String()) }
			t[fmt.Sprintf("static %s %[1]s.new()", class)] = func(f *frame) any { return create(f, nil) }
			t[fmt.Sprintf("static %s %[1]s.new(String?)", class)] = create
		}
	}

	t["static RuntimeException RuntimeException.new(String?, Throwable?)"] = func(f *frame, message str, _ any) any {
		return f.newException("RuntimeException", message.String())
	}
	t["static RuntimeException RuntimeException.new(Throwable)"] = func(f *frame, cause *Exception) any {
		f.step(len(cause.message) / 32)
		return f.newException("RuntimeException", fmt.Sprintf("%.1000s", cause.Error()))
	}
	return t
}
