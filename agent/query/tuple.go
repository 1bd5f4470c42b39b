package query

import (
	"slices"
	"strings"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// tupleRelation is a relation on several consecutive clustering columns, such as (a, b) > (1, 2). The field first is
// the position of the first of these columns.
type tupleRelation struct {
	first int
	op    parse.Operator
	// rows holds the right-hand sides: one for a comparison, and several for IN. A right-hand side is either one
	// expression per column, as in (a, b) = (1, ?), or a single expression for the whole tuple, as in (a, b) = ?. For
	// (a, b) IN ?, list holds the marker instead.
	rows  [][]expr.Expr
	list  expr.Expr
	types []*types.Type
	// wholes is set if each of rows is a single marker for a whole tuple. The marker's type does not show that, because
	// a column can be a tuple too.
	wholes bool
}

// tupleRelation checks the columns of a relation of table t, and compiles its values.
func (c *compiler) tupleRelation(t *schema.Table, r *parse.Relation) (*tupleRelation, error) {
	if r.Op == parse.Neq {
		return nil, helenus.Invalid("Unsupported %q relation: %s", operatorText(r.Op), c.tupleText(r))
	}

	out := &tupleRelation{op: r.Op}
	for i, name := range r.Columns {
		col, err := c.Column(t, name)
		if err != nil {
			return nil, err
		}
		switch {
		case col.Kind != schema.Clustering:
			return nil, helenus.Invalid("Multi-column relations can only be applied to clustering columns but was "+
				"applied to: %s", name)
		case out.covers(col):
			return nil, helenus.Invalid("Column %q appeared twice in a relation: %s", name, c.tupleText(r))
		case i == 0:
			out.first = col.Position
		case col.Position != out.first+i:
			return nil, helenus.Invalid("Clustering columns must appear in the PRIMARY KEY order in multi-column "+
				"relations: %s", c.tupleText(r))
		}
		out.types = append(out.types, col.Type)
	}

	whole := ColumnSpec{
		Keyspace: t.Keyspace,
		Table:    t.Name,
		Name:     "(" + strings.Join(r.Columns, ",") + ")",
		Type:     types.TupleOf(out.types...),
	}
	return out, c.tupleValues(out, r, whole, t)
}

// covers reports whether the relation includes a column.
func (r *tupleRelation) covers(col *schema.Column) bool {
	return col.Position >= r.first && col.Position < r.first+len(r.types)
}

func (c *compiler) tupleText(r *parse.Relation) string {
	text := "(" + strings.Join(r.Columns, ", ") + ") " + operatorText(r.Op) + " "
	if r.Value != nil {
		return text + c.Text(r.Value)
	}
	var values []string
	for _, v := range r.Values {
		values = append(values, c.Text(v))
	}
	return text + "(" + strings.Join(values, ", ") + ")"
}

// placeTuple adds a multi-column relation to the clause. It stores = and IN as equalities, and other operators as
// slices. If the values are given column by column, they are stored as if each column had its own relation.
func (w *where) placeTuple(r *tupleRelation) error {
	columns := w.table.Clustering[r.first : r.first+len(r.types)]
	combinesWithSlice := isSlice(r.op) || r.op == parse.NotIn
	for _, col := range columns {
		by := w.restrictionOf(col)
		if mayRestrict := by == free || (by == bySlice && combinesWithSlice); !mayRestrict {
			return errAlreadyRestricted(by, col.Name)
		}
	}
	if r.op == parse.NotIn {
		w.excludedTuples = append(w.excludedTuples, r)
		return nil
	}
	if isSlice(r.op) {
		return w.placeTupleSlice(r, columns)
	}
	if len(r.rows) == 1 && r.list == nil && !r.wholes {
		for i, col := range columns {
			w.clustering[col.Position] = choice{values: r.rows[0][i : i+1]}
		}
		return nil
	}
	w.tupleEqualities[r.first] = r
	if w.inTuple == nil {
		w.inTuple = make(map[int]*tupleRelation)
	}
	for _, col := range columns {
		w.inTuple[col.Position] = r
	}
	return nil
}

func (w *where) placeTupleSlice(r *tupleRelation, columns []*schema.Column) error {
	for i, col := range columns {
		sl := w.slices[col.Position]
		if sl != nil && i > 0 {
			return errSlicesApart(col.Name)
		}
		taken := sl != nil && ((isLower(r.op) && sl.lower != nil) || (!isLower(r.op) && sl.upper != nil))
		for _, o := range w.tupleSlices {
			if o.covers(col) && o.first != r.first {
				return errSlicesApart(w.table.Clustering[max(o.first, r.first)].Name)
			}
			taken = taken || (o.covers(col) && isLower(o.op) == isLower(r.op))
		}
		if taken {
			return errSliceTwice(isLower(r.op), col.Name)
		}
	}
	w.tupleSlices = append(w.tupleSlices, r)
	return nil
}

// tupleToFilters converts a multi-column = or IN to filters. It is used when an earlier clustering column is not
// restricted by = or IN. An IN relation must have only one column.
func (w *where) tupleToFilters(r *tupleRelation) error {
	if r.op == parse.In && len(r.types) > 1 {
		return helenus.Invalid("Multicolumn IN filters are not supported")
	}
	for i := range r.types {
		col := w.table.Clustering[r.first+i]
		delete(w.inTuple, col.Position)
		values := &tupleColumn{relation: r, table: w.table, at: i}
		w.filters = append(w.filters,
			filter{column: col, op: parse.In, choice: choice{list: values, in: r.op == parse.In}})
	}
	w.tupleEqualities[r.first] = nil
	return nil
}

// tupleColumn is an expression that yields a multi-column relation's values for one of its columns, as a list.
type tupleColumn struct {
	relation *tupleRelation
	table    *schema.Table
	at       int
}

// Eval implements expr.Expr.
func (c *tupleColumn) Eval(x *expr.Env, _ *expr.Row) (Value, error) {
	tuples, err := c.relation.evaluate(x, c.table)
	values := make([][]byte, len(tuples))
	for i, tuple := range tuples {
		values[i] = tuple[c.at]
	}
	return Value{Bytes: types.EncodeCollection(types.ListOf(c.relation.types[c.at], false), values)}, err
}

func (c *compiler) tupleValues(out *tupleRelation, r *parse.Relation, whole ColumnSpec, t *schema.Table) error {
	if m, ok := r.Value.(*parse.BindMarker); ok && (r.Op == parse.In || r.Op == parse.NotIn) {
		out.list = c.Marker(m, expr.Part("in"+whole.Name, whole, types.ListOf(whole.Type, false)))
		return nil
	}

	rights := r.Values
	if r.Value != nil {
		rights = []parse.Expr{r.Value}
	}
	for _, e := range rights {
		if m, ok := e.(*parse.BindMarker); ok {
			out.rows = append(out.rows, []expr.Expr{c.Marker(m, whole)})
			out.wholes = true // the grammar does not mix such markers with tuples
			continue
		}

		tuple, ok := e.(*parse.TupleLit)
		if !ok {
			return helenus.Invalid("Invalid tuple literal for %s", whole.Name)
		}
		if len(tuple.Elems) != len(out.types) {
			return helenus.Invalid("Expected %d elements in value tuple, but got %d: %s", len(out.types),
				len(tuple.Elems), c.Text(tuple))
		}

		var row []expr.Expr
		for i, el := range tuple.Elems {
			v, err := c.Term(el, expr.SpecOf(t, t.Clustering[out.first+i]))
			if err != nil {
				return err
			}
			row = append(row, v)
		}
		out.rows = append(out.rows, row)
	}
	return nil
}

// evaluate returns the right sides, each as a list of components.
func (r *tupleRelation) evaluate(x *expr.Env, t *schema.Table) ([][][]byte, error) {
	var out [][][]byte
	if r.list != nil {
		v, err := r.list.Eval(x, nil)
		if err != nil {
			return nil, err
		}
		if err := r.missing(t, v); err != nil {
			return nil, err
		}
		if err := x.Hold(types.CollectionLen(v.Bytes) * (1 + len(r.types)) * expr.ElementBytes); err != nil {
			return nil, err
		}
		for it := types.ListElements(v.Bytes); ; {
			tuple, ok := it.Next()
			if !ok {
				break
			}
			out = append(out, expr.FieldsOf(tuple))
		}
	}

	for _, exprs := range r.rows {
		var tuple [][]byte
		for _, e := range exprs {
			v, err := e.Eval(x, nil)
			if err != nil {
				return nil, err
			}
			if r.wholes {
				if err := r.missing(t, v); err != nil {
					return nil, err
				}
				tuple = expr.FieldsOf(v.Bytes)
				break
			}
			if v.Unset {
				return nil, helenus.Invalid("Invalid unset value for column %s", t.Clustering[r.first+len(tuple)].Name)
			}
			tuple = append(tuple, v.Bytes)
		}
		out = append(out, tuple)
	}

	if err := x.Steps(len(out) * len(r.types)); err != nil {
		return nil, err
	}
	for _, tuple := range out {
		for i := range r.types {
			if i >= len(tuple) || tuple[i] == nil {
				return nil, helenus.Invalid("Invalid null value in condition for column %s",
					t.Clustering[r.first+i].Name)
			}
		}
	}
	return out, nil
}

// missing returns an error if v, a tuple or a list of tuples, is null or unset.
func (r *tupleRelation) missing(t *schema.Table, v Value) error {
	var names []string
	for _, col := range t.Clustering[r.first : r.first+len(r.types)] {
		names = append(names, col.Name)
	}
	switch {
	case v.Unset:
		return helenus.Invalid("Invalid unset value for tuple (%s)", strings.Join(names, ","))
	case v.Bytes == nil:
		return helenus.Invalid("Invalid null value for tuple (%s)", strings.Join(names, ","))
	}
	return nil
}

// spans returns the spans that a multi-column comparison selects. (a, b) > (x, y) is the union of a > x and a = x AND b
// > y. The parts of adjacent columns are one span if the columns sort in the same direction.
func (r *tupleRelation) spans(x *execution, w *where) ([]span, error) {
	rights, err := r.evaluate(&x.Env, w.table)
	if err != nil {
		return nil, err
	}
	before, err := w.combinations(x, r.first)
	if err != nil {
		return nil, err
	}
	if err := x.holdCombinations(before, rights); err != nil {
		return nil, err
	}
	inclusive := r.op == parse.Ge || r.op == parse.Le
	var out []span
	for _, b := range before {
		right := slices.Concat(b, rights[0])
		from := r.first
		for i := r.first; i < len(right); i++ {
			isLast := i == len(right)-1
			if !isLast && w.table.Clustering[i+1].Reversed == w.table.Clustering[i].Reversed {
				continue
			}
			s := w.spanOfPrefix(x, right[:from])
			w.applyComparison(x, &s, right[:i+1], isLower(r.op), inclusive && isLast)
			out = append(out, s)
			from = i + 1
			if err := x.Reserve(len(x.bytes)); err != nil { // each span has a copy of all earlier columns
				return nil, err
			}
		}
	}
	return out, nil
}
