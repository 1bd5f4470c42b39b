package query

import (
	"encoding/binary"
	"slices"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// condition is one comparison in an IF clause.
type condition struct {
	column *schema.Column
	key    expr.Expr // subscript of the tested collection element, or nil
	field  int       // index of the tested user type field, or -1
	typ    *types.Type
	op     parse.Operator
	values []expr.Expr
	list   expr.Expr // the bind marker of IN ?
}

func (c *compiler) conditions(p *modifyPlan, in []parse.Condition) ([]condition, error) {
	var out []condition
	for i := range in {
		cond, err := c.condition(p, &in[i])
		if err != nil {
			return nil, err
		}
		out = append(out, cond)
		if p.tested == nil {
			p.tested = make(map[*schema.Column]bool)
		}
		p.tested[cond.column] = true
	}
	return out, nil
}

func (c *compiler) condition(p *modifyPlan, in *parse.Condition) (condition, error) {
	col, err := c.Column(p.table, in.Column)
	if err != nil {
		return condition{}, err
	}
	if col.Kind == schema.PartitionKey || col.Kind == schema.Clustering {
		return condition{}, helenus.Invalid("PRIMARY KEY column '%s' cannot have IF conditions", col.Name)
	}

	out := condition{column: col, typ: col.Type, op: in.Op, field: -1}
	to := expr.SpecOf(p.table, col)
	switch {
	case in.Key != nil:
		to, err = c.conditionOnElement(&out, in, to)
	case in.Field != "":
		to, err = c.conditionOnField(&out, in, to)
	}
	if err != nil {
		return out, err
	}

	if what := expr.Durations(out.typ); what != "" && isSlice(in.Op) {
		if out.typ.Kind == types.Duration {
			return out, helenus.Invalid("Slice conditions ( %s ) are not supported on durations", operatorText(in.Op))
		}
		return out, helenus.Invalid("Slice conditions are not supported on %s", what)
	}

	switch in.Op {
	case parse.In:
		ch, err := c.inChoice(&parse.Relation{Op: parse.In, Value: in.Value, Values: in.Values}, to)
		out.values, out.list = ch.values, ch.list
		return out, err
	case parse.Contains, parse.ContainsKey:
		if to, err = containedIn(&out, to); err != nil {
			return out, err
		}
	}

	v, err := c.Term(in.Value, to)
	out.values = []expr.Expr{v}
	return out, err
}

// containedIn returns the type of the operand of CONTAINS.
func containedIn(out *condition, to ColumnSpec) (ColumnSpec, error) {
	t, name := out.typ, out.column.Name
	switch {
	case out.op == parse.ContainsKey && t.Kind != types.Map:
		return to, helenus.Invalid("Cannot use CONTAINS KEY on non-map column %s", name)
	case !t.IsCollection():
		return to, helenus.Invalid("Cannot use CONTAINS on non-collection column %s", name)
	case out.op == parse.ContainsKey:
		return expr.Part("key("+name+")", to, t.Elems[0]), nil
	}
	return expr.Part("value("+name+")", to, t.Elems[len(t.Elems)-1]), nil
}

func (c *compiler) conditionOnElement(out *condition, in *parse.Condition, to ColumnSpec) (ColumnSpec, error) {
	t, name := out.typ, out.column.Name
	index := expr.Part("key("+name+")", to, t)
	switch t.Kind {
	case types.Map:
		index.Type = t.Elems[0]
		out.typ = t.Elems[1]
	case types.List:
		index = expr.Part("idx("+name+")", to, types.Native(types.Int))
		out.typ = t.Elems[0]
	case types.Set:
		return to, helenus.Invalid("Invalid element access syntax for set column %s", name)
	default:
		return to, helenus.Invalid("Invalid element access syntax for non-collection column %s", name)
	}
	var err error
	out.key, err = c.Term(in.Key, index)
	return expr.Part("value("+name+")", to, out.typ), err
}

func (c *compiler) conditionOnField(out *condition, in *parse.Condition, to ColumnSpec) (ColumnSpec, error) {
	if out.typ.Kind != types.UDT {
		return to, helenus.Invalid("Invalid field access syntax for non-UDT column %s", out.column.Name)
	}
	out.field = c.FieldIndex(out.typ, in.Field)
	if out.field < 0 {
		return to, helenus.Invalid("Unknown field %s for column %s", in.Field, out.column.Name)
	}
	out.typ = out.typ.Elems[out.field]
	return expr.Part(out.column.Name+"."+in.Field, to, out.typ), nil
}

// subject returns the value that the condition compares: that of its column, or the element or field that it names. A
// request may have thousands of conditions, so a part of a non-frozen column is looked up in the column's cells.
func (c *condition) subject(x *execution, view *expr.Row) ([]byte, error) {
	if c.field >= 0 && c.column.IsComplex() {
		return view.Element(c.column, expr.FieldPath(c.field)), nil
	}

	var whole []byte
	if c.key == nil || !c.column.IsComplex() {
		view.Scratch = view.Scratch[:0]
		whole = view.ColumnValue(c.column)
		if err := x.Step(len(whole)); err != nil {
			return nil, err
		}
	}
	if c.field >= 0 {
		if fields := expr.FieldsOf(whole); c.field < len(fields) {
			return fields[c.field], nil
		}
		return nil, nil
	}
	if c.key == nil {
		return whole, nil
	}

	k, err := c.key.Eval(&x.Env, nil)
	what := [...]string{"map", "list"}[boolIndex(c.column.Type.Kind == types.List)]
	switch {
	case err != nil:
		return nil, err
	case k.Unset:
		return nil, helenus.Invalid("Invalid 'unset' value in condition")
	case k.Bytes == nil, what == "list" && len(k.Bytes) == 0:
		return nil, helenus.Invalid("Invalid null value for %s element access", what)
	case what == "map" && c.column.IsComplex():
		return view.Element(c.column, k.Bytes), nil
	case what == "map":
		return row.MapValue(c.column.Type, whole, k.Bytes), nil
	}

	i := int(int32(binary.BigEndian.Uint32(k.Bytes)))
	if i < 0 {
		return nil, helenus.Invalid("Invalid negative list index %d", i)
	}
	if c.column.IsComplex() {
		if cells := view.Cells(c.column); i < len(cells) { // the view has only live cells
			return view.Element(c.column, cells[i].Path), nil
		}
		return nil, nil
	}
	if list := expr.ElementsOf(c.column.Type, whole); i < len(list) {
		return list[i], nil
	}
	return nil, nil
}

func boolIndex(b bool) int {
	if b {
		return 1
	}
	return 0
}

// holds reports whether the condition is true for the current row.
func (c *condition) holds(x *execution, view *expr.Row) (bool, error) {
	if c.testsPath() {
		wants, err := c.wants(x)
		return err == nil && view.Element(c.column, wants[0]) != nil, err
	}

	got, err := c.subject(x, view)
	if err != nil {
		return false, err
	}
	wants, err := c.wants(x)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(wants, func(want []byte) bool { return c.compare(got, want) }), nil
}

// testsPath reports whether the condition only asks if a non-frozen set has an element, or such a map a key.
func (c *condition) testsPath() bool {
	if !c.column.IsComplex() || c.key != nil || c.field >= 0 {
		return false
	}
	return c.op == parse.ContainsKey || (c.op == parse.Contains && c.typ.Kind == types.Set)
}

func (c *condition) wants(x *execution) ([][]byte, error) {
	var out [][]byte
	if c.list != nil {
		v, elems, err := x.list(c.list, c.typ)
		switch {
		case err != nil:
			return nil, err
		case v.Unset:
			return nil, helenus.Invalid("Invalid 'unset' value in condition")
		case v.Bytes == nil:
			return nil, helenus.Invalid("Invalid null list in IN condition")
		}
		out = append(out, elems...)
	}

	for _, e := range c.values {
		v, err := e.Eval(&x.Env, nil)
		switch {
		case err != nil:
			return nil, err
		case v.Unset && c.op == parse.In:
			continue
		case v.Unset:
			return nil, helenus.Invalid("Invalid 'unset' value in condition")
		case v.Bytes == nil && c.op != parse.Eq && c.op != parse.Neq && c.op != parse.In:
			return nil, helenus.Invalid("Invalid comparison with null for operator %q", operatorText(c.op))
		case c.isNull(v.Bytes) && isSlice(c.op):
			return nil, helenus.Invalid("Invalid comparison with an empty %s for operator %q", c.typ.Kind,
				operatorText(c.op))
		}
		out = append(out, v.Bytes)
	}
	return out, x.Steps(len(out))
}

// isNull reports whether the given operand is an empty collection that must be treated as null. A non-frozen collection
// stores each element as a cell, so it does not distinguish empty from null.
func (c *condition) isNull(want []byte) bool {
	return c.column.IsComplex() && c.typ == c.column.Type && c.typ.IsCollection() && len(want) == 4
}

// compare follows Cassandra: null equals only null, and is never less or greater. An empty
// collection is null.
func (c *condition) compare(got, want []byte) bool {
	if c.op == parse.Contains || c.op == parse.ContainsKey {
		return got != nil && row.CollectionHas(c.typ, got, want, c.op == parse.ContainsKey)
	}
	if c.isNull(want) {
		want = nil
	}
	if got == nil || want == nil {
		same := got == nil && want == nil
		switch c.op {
		case parse.Eq, parse.In:
			return same
		case parse.Neq:
			return !same
		}
		return false
	}
	return operators[c.op].Satisfies(c.typ.Compare(got, want))
}
