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
}

// jsonDocument caches the JSON document that an execution decoded most recently.
type jsonDocument struct {
	text   []byte
	fields jsonFields
}

// jsonFields are the members of a document, by the names of their columns.
type jsonFields map[string]any

// JSONColumns turns INSERT JSON into columns and values.
func (c *Compiler) JSONColumns(t *schema.Table, s *parse.Insert) (columns []string, values []parse.Expr, err error) {
	in := &jsonInsert{table: t, zone: c.Node.Zone, missing: ConstExpr(nil)}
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
	for _, col := range t.AllColumns() {
		var x Expr = &jsonField{in: in, column: col}
		if in.marker == nil {
			if x, err = in.field(fields, col); err != nil {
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
	v, err := types.DecodeJSON(string(text))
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
	fields := make(jsonFields, len(object))
	for _, m := range object.Names() {
		if in.table.Column(m.Name) == nil {
			return nil, helenus.Invalid("JSON values map contains unrecognized column: %s", m.Name)
		}
		fields[m.Name] = m.Value
	}
	return fields, nil
}

// field returns the value of one column.
func (in *jsonInsert) field(fields jsonFields, col *schema.Column) (Expr, error) {
	v, ok := fields[col.Name]
	if !ok {
		return in.missing, nil
	}
	b, err := valueOfJSON(col.Type, in.zone, v)
	if err != nil {
		return nil, helenus.Invalid("Error decoding JSON value for %s: %s", col.Name, err.Error())
	}
	return ConstExpr(b), nil
}

// jsonField is a column's value in a JSON document that is bound to a marker.
type jsonField struct {
	in     *jsonInsert
	column *schema.Column
}

// load decodes the bound document into x.json, unless it is there. Even validating it would take too long to repeat
// for each column.
func (in *jsonInsert) load(x *Env) error {
	if x.json.fields != nil && bytes.Equal(x.json.text, x.Values[in.marker.Index].Bytes) {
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
	x.json = jsonDocument{v.Bytes, fields}
	return nil
}

func (f *jsonField) Eval(x *Env, _ *Row) (Value, error) {
	if err := f.in.load(x); err != nil {
		return Value{}, err
	}
	field, err := f.in.field(x.json.fields, f.column)
	if err != nil {
		return Value{}, err
	}
	return field.Eval(x, nil)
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
