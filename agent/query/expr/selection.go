package expr

import (
	"slices"

	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// Selection describes what the selectors of a SELECT read from each row, and what they compute over a group of rows.
type Selection struct {
	Table *schema.Table
	// Columns lists the columns that selectors and filters read. A column's index in this list is called its slot.
	Columns []*schema.Column
	// Aggregates and Firsts are used if rows are grouped. Aggregates are computed over all rows of a group. Firsts are
	// the selectors outside of aggregates, which are evaluated on the group's first row.
	Aggregates []aggregateSpec
	Firsts     []Expr

	slots map[*schema.Column]int
	uses  []int        // by slot, the number of expressions that read the whole column
	parts []columnPart // the other expressions
}

// columnPart is a subscript of a non-frozen set or map, which is the same for all rows.
type columnPart struct {
	slot int
	*subscript
}

// Slot returns the index of a column in Row.Values, adding the column if needed. It is called during planning, once for
// each use of the column.
func (s *Selection) Slot(col *schema.Column) int {
	if i, ok := s.slots[col]; ok {
		s.uses[i]++
		return i
	}
	if s.slots == nil {
		s.slots = make(map[*schema.Column]int)
	}
	s.slots[col] = len(s.Columns)
	s.Columns, s.uses = append(s.Columns, col), append(s.uses, 1)
	return len(s.Columns) - 1
}

// Has reports whether a column has a slot.
func (s *Selection) Has(col *schema.Column) bool {
	_, ok := s.slots[col]
	return ok
}

// narrow records that the last use of the expression e, if that is a column, needs only the given part of it.
func (s *Selection) narrow(e parse.Expr, part *subscript) {
	name, ok := e.(*parse.Column)
	if !ok || part.field >= 0 || len(s.parts) == row.ElementRangesMax {
		return
	}
	for _, term := range []Expr{part.key, part.from, part.to} {
		switch term.(type) {
		case nil, ConstExpr, *MarkerExpr:
		default:
			return // a function may return another value for each row
		}
	}
	// A mask is a function of the whole value.
	if i, ok := s.slots[s.Table.Column(name.Name)]; ok && s.Columns[i].IsComplex() && s.Columns[i].Mask == nil {
		s.uses[i]--
		s.parts = append(s.parts, columnPart{i, part})
	}
}

// ElementRanges returns the row.Filter.Elements for the columns of which only some elements are needed.
func (s *Selection) ElementRanges(x *Env) (ranges []row.ElementRange) {
	for _, part := range s.parts {
		if s.uses[part.slot] > 0 {
			continue
		}
		b, err := part.bind(x)
		if err != nil {
			return nil // it is reported if there is a row to evaluate
		}
		from, to := b.paths()
		e := row.ElementRange{Column: s.Columns[part.slot]}
		if from != nil {
			e.From = row.AppendPathOrder(nil, e.Column, from)
		}
		if to != nil {
			e.To = row.AppendPathOrder(nil, e.Column, to)
		}
		ranges = append(ranges, e)
	}
	return ranges
}

// Group is the state of a group of rows, from which its result row is computed.
type Group struct {
	Aggregates []aggregateState
	Firsts     [][]byte
}

// firstExpr is a value of a group's first row, by its index in Selection.Firsts.
type firstExpr int

func (e firstExpr) Eval(x *Env, _ *Row) (Value, error) {
	return Value{Bytes: x.Group.Firsts[e]}, nil
}

// OfRow adapts a per-row expression to the scope. If rows are grouped, the expression is evaluated on each group's
// first row.
func (s *Scope) OfRow(x Expr) Expr {
	if !s.Grouped {
		return x
	}
	s.Of.Firsts = append(s.Of.Firsts, x)
	return firstExpr(len(s.Of.Firsts) - 1)
}

// Aggregates reports whether there is an aggregate anywhere in an expression.
func (c *Compiler) Aggregates(e parse.Expr, t *schema.Table) bool {
	return Anywhere(e, func(e parse.Expr) bool {
		name, _ := Calls(e)
		return IsAggregate(name) ||
			slices.ContainsFunc(c.userFunctions(e, &Scope{Table: t}), func(f *Function) bool { return f.aggregate })
	})
}

// Anywhere reports whether holds is true for an expression or any of its subexpressions.
func Anywhere(e parse.Expr, holds func(parse.Expr) bool) bool {
	if holds(e) {
		return true
	}
	inner, _ := elements(e)
	switch e := e.(type) {
	case *parse.CellInfo:
		inner = append(inner, e.X)
	case *parse.TypeHint:
		inner = append(inner, e.X)
	case *parse.UDTLit:
		for _, f := range e.Fields {
			inner = append(inner, f.Value)
		}
	default:
		if _, args := Calls(e); args != nil {
			inner = args
		}
		if of := within(e); of != nil {
			inner = []parse.Expr{of}
		}
	}
	return slices.ContainsFunc(inner, func(e parse.Expr) bool { return Anywhere(e, holds) })
}

// elements returns the elements of a list, set, tuple or map literal. For a map, keys and values alternate.
func elements(e parse.Expr) (elems []parse.Expr, ok bool) {
	switch e := e.(type) {
	case *parse.ListLit:
		return e.Elems, true
	case *parse.SetLit:
		return e.Elems, true
	case *parse.TupleLit:
		return e.Elems, true
	case *parse.MapLit:
		for _, m := range e.Entries {
			elems = append(elems, m.Key, m.Value)
		}
		return elems, true
	}
	return nil, false
}
