package expr

import (
	"fmt"
	"strings"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// Scope is the context of a selector, in which columns may be named. It is nil where only terms are allowed.
type Scope struct {
	Table *schema.Table
	Of    *Selection
	// Grouped is set if rows are grouped. A column outside of an aggregate then refers to the first row of its group.
	Grouped bool
	// inside means that the expression is an aggregate's argument.
	inside bool
	// message means that names are formatted for an error rather than for a result column.
	message bool
}

// Typed compiles an expression whose type is inferred from its parts. want is a hint for literals and markers, and may
// be nil.
func (c *Compiler) Typed(e parse.Expr, want *types.Type, s *Scope) (Expr, *types.Type, error) {
	if err := c.Env.Step(0); err != nil {
		return nil, nil, err
	}

	switch e := e.(type) {
	case *parse.Column:
		return c.columnExpr(e, s)
	case *parse.CellInfo:
		return c.cellInfo(e, s)
	case *parse.Call, *parse.Binary, *parse.Negate:
		return c.call(e, want, s)
	case *parse.Cast:
		if s == nil {
			return c.call(e, want, s)
		}
		return c.cast(e, s)
	case *parse.Element, *parse.Slice, *parse.Field:
		return c.selectedPart(e, s)
	case *parse.TypeHint:
		return c.hint(e, s)
	}
	if tuple, ok := e.(*parse.TupleLit); ok && len(tuple.Elems) == 1 && want != nil && !takesTuple(want, s) {
		return c.Typed(tuple.Elems[0], want, s) // a parenthesized expression, not a tuple
	}

	t, err := c.Known(e, s)
	if err != nil {
		return nil, nil, err
	}
	if want != nil {
		t = want
	}
	if t == nil {
		return nil, nil, helenus.Invalid("Cannot infer type for term %s in selection clause (try using a cast to "+
			"force a type)", c.show(e, s))
	}

	if s == nil {
		x, err := c.Term(e, ColumnSpec{Name: c.Text(e), Type: t})
		return x, t, err
	}
	if c.match(e, t, s) == unfit {
		return nil, nil, helenus.Invalid("%s is not of the expected type: %s", c.show(e, s), t)
	}
	x, err := c.selected(e, t, s)
	return x, t, err
}

// hint compiles (type) x, which declares the type of x without converting it.
func (c *Compiler) hint(e *parse.TypeHint, s *Scope) (Expr, *types.Type, error) {
	t, err := c.ResolveType(e.Type)
	if err != nil {
		return nil, nil, err
	}
	t = t.Freeze()
	if s == nil {
		x, err := c.Term(e.X, ColumnSpec{Name: c.Text(e.X), Type: t})
		return x, t, err
	}
	if _, err := c.Known(e.X, s); err != nil {
		return nil, nil, err
	}
	if c.match(e.X, t, s) == unfit {
		return nil, nil, helenus.Invalid("Cannot assign value %s to %s of type %s", c.show(e, s), c.show(e, s), t)
	}
	x, _, err := c.Typed(e.X, t, s)
	return x, t, err
}

// selected compiles a literal in a selection, where it may contain columns.
func (c *Compiler) selected(e parse.Expr, t *types.Type, s *Scope) (Expr, error) {
	if udt, ok := e.(*parse.UDTLit); ok {
		if t.Kind == types.Map {
			return c.selected(asMap(udt), t, s)
		}
		return c.selectedFields(udt, t, s)
	}

	elems, ok := elements(e)
	if !ok {
		return c.Term(e, ColumnSpec{Keyspace: s.Table.Keyspace, Table: s.Table.Name, Name: "[selection]", Type: t})
	}
	if _, list := e.(*parse.ListLit); list && t.Kind == types.Vector && len(elems) != t.Dimension {
		return nil, helenus.Invalid("Unable to create a vector selector of type %s from %d elements", t, len(elems))
	}
	if t.Kind == types.Set && t.Elems[0].Kind == types.Duration {
		return nil, helenus.Invalid("Durations are not allowed inside sets: %s", t)
	}
	if t.Kind == types.Map && t.Elems[0].Kind == types.Duration {
		return nil, helenus.Invalid("Durations are not allowed as map keys: %s", t)
	}

	var parts []Expr
	for i, el := range elems {
		x, _, err := c.Typed(el, t.Elems[i%len(t.Elems)], s)
		if err != nil {
			return nil, err
		}
		parts = append(parts, x)
	}

	if t.Kind == types.Tuple {
		return &tupleExpr{fields: parts}, nil
	}
	return &collectionExpr{typ: t, elems: parts, nulls: true}, nil
}

func (c *Compiler) selectedFields(e *parse.UDTLit, t *types.Type, s *Scope) (Expr, error) {
	out := &tupleExpr{fields: make([]Expr, len(t.Elems))}
	for _, f := range e.Fields {
		i, err := c.literalField(t, f.Name)
		if err != nil {
			return nil, err
		}
		out.fields[i], _, err = c.Typed(f.Value, t.Elems[i], s)
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

func (c *Compiler) columnExpr(e *parse.Column, s *Scope) (Expr, *types.Type, error) {
	if s == nil {
		return nil, nil, helenus.Invalid("Columns are not allowed here: %s", e.Name)
	}
	col, err := c.Column(s.Table, e.Name)
	if err != nil {
		return nil, nil, err
	}
	x, err := c.OfColumn(col, s)
	return x, col.Type, err
}

// OfColumn returns the selector for a column, with its mask applied.
func (c *Compiler) OfColumn(col *schema.Column, s *Scope) (Expr, error) {
	x, err := c.masking(col, &ColumnExpr{Slot: s.Of.Slot(col)})
	if err != nil {
		return nil, err
	}
	return s.OfRow(x), nil
}

// call compiles a function call or an operator.
func (c *Compiler) call(e parse.Expr, want *types.Type, s *Scope) (Expr, *types.Type, error) {
	if s != nil {
		want = nil // a selector has no expected type
	}
	f, err := c.Resolve(e, want, s)
	switch {
	case err != nil:
		return nil, nil, err
	case f == nil:
		return nil, nil, c.unknownFunction(e, s)
	case f.aggregate:
		return c.aggregate(e, f, s)
	}
	args, err := c.Arguments(e, f, s)
	call := &CallExpr{Fn: f, Args: args}
	if s == nil && !f.deterministic() {
		c.Generates = true
		return &generatedExpr{call}, f.Ret, err
	}
	return call, f.Ret, err
}

// Arguments compiles the arguments of a call of f.
func (c *Compiler) Arguments(e parse.Expr, f *Function, s *Scope) ([]Expr, error) {
	name, given := Calls(e)
	var args []Expr
	for i, a := range given {
		var x Expr
		var err error
		if s == nil {
			x, err = c.Term(a, argumentOf(c.Target, i, f.fullName(name), f.Args[i]))
		} else {
			x, _, err = c.Typed(a, f.Args[i], s)
		}
		if err != nil {
			return nil, err
		}
		args = append(args, x)
	}
	return args, nil
}

// argumentOf returns the ColumnSpec that describes the i-th argument of a function.
func argumentOf(table *schema.Table, i int, name string, t *types.Type) ColumnSpec {
	spec := ColumnSpec{Name: fmt.Sprintf("arg%d(%s)", i, strings.ToLower(name)), Type: t}
	if table != nil {
		spec.Keyspace, spec.Table = table.Keyspace, table.Name
	}
	return spec
}

// TokenFunction is token(...) of a table's partition key.
func (c *Compiler) TokenFunction(t *schema.Table) *Function {
	f := &Function{name: "token", Ret: c.Node.TokenType(), call: tokenOf}
	for _, col := range t.PartitionKey {
		f.Args = append(f.Args, col.Type)
	}
	return f
}

func tokenOf(x *Env, parts [][]byte) ([]byte, error) {
	for _, p := range parts {
		if p == nil {
			return nil, nil
		}
	}
	p := x.Partitioner
	return p.Value(p.Token(types.AppendKey(nil, parts))), nil
}

// TokenType returns the type of the partitioner's tokens.
func (n *Node) TokenType() *types.Type {
	t, err := types.ParseName(n.Partitioner.TypeName(), nil)
	if err != nil {
		return types.Native(types.Blob)
	}
	return t
}
