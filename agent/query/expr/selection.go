package expr

import (
	"slices"

	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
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
}

// Slot returns the index of a column in Row.Values, adding the column if needed.
func (p *Selection) Slot(col *schema.Column) int {
	if i := slices.Index(p.Columns, col); i >= 0 {
		return i
	}
	p.Columns = append(p.Columns, col)
	return len(p.Columns) - 1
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
