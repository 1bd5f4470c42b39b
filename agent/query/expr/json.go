package expr

import (
	"bytes"
	"slices"
	"time"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// compiled wraps an already compiled term, such as a value from INSERT JSON, as a parse.Expr. Such values can then be
// planned by the same code as the values of an ordinary INSERT.
type compiled struct {
	parse.Expr // shown in error messages
	x          Expr
	typ        *types.Type // nil if it takes the receiver's type
}

// unsetExpr leaves a column unchanged.
type unsetExpr struct{}

func (unsetExpr) Eval(*Env, *Row) (Value, error) { return Value{Unset: true}, nil }

// jsonInsert derives the values of all columns from a JSON document.
type jsonInsert struct {
	table  *schema.Table
	marker *MarkerExpr
	zone   *time.Location // for timestamps without a time zone
	// missing is the value of columns that the document omits.
	missing Expr
	// positions has the index of each column in jsonFields.
	positions map[string]int
}

// jsonDocument caches the JSON document that an execution decoded most recently.
type jsonDocument struct {
	table  *schema.Table // a batch may bind the same text for several tables
	text   []byte
	fields jsonFields
}

// jsonFields has the member of a document for each column of the table, or nil if the document omits it.
type jsonFields []*types.JSONMember

// JSONColumns turns INSERT JSON into columns and values.
func (c *Compiler) JSONColumns(t *schema.Table, s *parse.Insert) (columns []string, values []parse.Expr, err error) {
	in := &jsonInsert{table: t, zone: c.Node.Zone, missing: ConstExpr(nil), positions: map[string]int{}}
	for i, col := range t.AllColumns() {
		in.positions[col.Name] = i
	}
	if s.JSONDefaultUnset {
		in.missing = unsetExpr{}
	}
	var fields jsonFields
	if m, ok := s.JSON.(*parse.BindMarker); ok {
		to := ColumnSpec{Keyspace: t.Keyspace, Table: t.Name, Name: "[json]", Type: types.Native(types.Text)}
		in.marker, _ = c.Marker(m, to).(*MarkerExpr)
	} else if fields, err = in.decode(c.Env, []byte(s.JSON.(*parse.Constant).Text)); err != nil {
		return nil, nil, err
	}
	for i, col := range t.AllColumns() {
		var x Expr = &jsonField{in: in, column: col, position: i}
		if in.marker == nil {
			if x, err = in.constant(fields[i], col); err != nil {
				return nil, nil, err
			}
		}
		columns, values = append(columns, col.Name), append(values, compiled{Expr: s.JSON, x: x})
	}
	return columns, values, nil
}

// decode reads a document and refuses columns that the table does not have.
func (in *jsonInsert) decode(x *Env, text []byte) (jsonFields, error) {
	if err := x.Reserve(jsonTreeBytes(text)); err != nil {
		return nil, err
	}
	v, err := types.DecodeJSON(text)
	if err != nil {
		return nil, helenus.Invalid("Could not decode JSON string as a map: %s. (String was: %s)", err.Error(), text)
	}
	if v == nil {
		return nil, helenus.Invalid("Got null for INSERT JSON values")
	}
	object, ok := v.(types.JSONObject)
	if !ok {
		return nil, helenus.Invalid("Could not decode JSON string as a map: not a JSON object. (String was: %s)", text)
	}

	fields := make(jsonFields, len(in.positions))
	members := object.Names()
	for i, m := range members {
		if position, ok := in.positions[m.Name]; ok {
			fields[position] = &members[i]
		} else if in.table.Column(m.Name) == nil {
			return nil, helenus.Invalid("JSON values map contains unrecognized column: %s", m.Name)
		}
	}
	return fields, nil
}

// constant returns the value of a column in a document that is part of the statement. m may be nil.
func (in *jsonInsert) constant(m *types.JSONMember, col *schema.Column) (Expr, error) {
	if m == nil {
		return in.missing, nil
	}
	b, err := in.convert(m, col)
	return ConstExpr(b), err
}

func (in *jsonInsert) convert(m *types.JSONMember, col *schema.Column) ([]byte, error) {
	b, err := valueOfJSON(col.Type, in.zone, m.Value)
	if err != nil {
		return nil, helenus.Invalid("Error decoding JSON value for %s: %s", col.Name, err.Error())
	}
	return b, nil
}

// jsonField is a column's value in a JSON document that is bound to a marker.
type jsonField struct {
	in       *jsonInsert
	column   *schema.Column
	position int // in jsonFields
}

// load decodes the bound document into x.json, unless it is there. Even validating it would take too long to repeat
// for each column.
func (in *jsonInsert) load(x *Env) error {
	if x.json.table == in.table && bytes.Equal(x.json.text, x.Values[in.marker.Index].Bytes) {
		return nil
	}
	v, err := in.marker.Eval(x, nil)
	if err != nil {
		return err
	}
	if v.Bytes == nil && !v.Unset { // an unset value is treated as empty text
		return helenus.Invalid("Got null for INSERT JSON values")
	}
	fields, err := in.decode(x, v.Bytes)
	if err != nil {
		return err
	}
	x.json = jsonDocument{in.table, v.Bytes, fields}
	return nil
}

func (f *jsonField) Eval(x *Env, _ *Row) (Value, error) {
	if err := f.in.load(x); err != nil {
		return Value{}, err
	}
	m := x.json.fields[f.position]
	if m == nil {
		return f.in.missing.Eval(x, nil)
	}
	b, err := f.in.convert(m, f.column)
	return Value{Bytes: b}, err
}

// valueOfJSON converts decoded JSON to a valid value. An empty string is an empty number, which no vector can hold.
func valueOfJSON(t *types.Type, zone *time.Location, v any) ([]byte, error) {
	b, err := t.FromJSON(zone, v)
	if err == nil && b != nil && hasVector(t) {
		err = t.Validate(b)
	}
	return b, err
}

func hasVector(t *types.Type) bool {
	return t.Kind == types.Vector || slices.ContainsFunc(t.Elems, hasVector)
}

// rowToJSON is the one column of SELECT JSON.
type rowToJSON []jsonOutput

// jsonOutput is a member of the object that SELECT JSON returns.
type jsonOutput struct {
	prefix []byte // the separator and the name that precede the value
	typ    *types.Type
	value  Expr
}

// RowToJSON returns the one column of a SELECT JSON, which has the given values.
func RowToJSON(columns []ColumnSpec, values []Expr) Expr {
	outputs := make(rowToJSON, len(values))
	for i, value := range values {
		var prefix []byte
		if i > 0 {
			prefix = append(prefix, ", "...)
		}
		prefix = append(types.AppendJSONName(prefix, columns[i].Name), ": "...)
		outputs[i] = jsonOutput{prefix: prefix, typ: columns[i].Type, value: value}
	}
	return outputs
}

// jsonRowKeptMax is the capacity up to which Env.jsonRow is reused. The Meter counts only the row that is being built.
const jsonRowKeptMax = 4 << 10

// Eval implements Expr.
func (j rowToJSON) Eval(x *Env, r *Row) (Value, error) {
	held := x.ChargedBytes()
	b := append(x.jsonRow[:0], '{')
	for i := range j {
		v, err := j[i].value.Eval(x, r)
		if err != nil {
			return v, err
		}
		b, err = x.appendJSON(append(b, j[i].prefix...), j[i].typ, v.Bytes)
		if err != nil {
			return v, err
		}
		x.Release(held)
	}
	b = append(b, '}')

	if cap(b) > jsonRowKeptMax {
		return Value{Bytes: b}, nil
	}
	// The caller may keep the value while it evaluates the next row, which overwrites the buffer.
	x.jsonRow = b
	return Value{Bytes: bytes.Clone(b)}, nil
}
