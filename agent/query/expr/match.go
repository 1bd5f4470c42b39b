package expr

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/types"
)

// match is how well a value fits an expected type.
type match uint8

const (
	unfit match = iota
	weak        // the value can be converted, like the literal 1 to any numeric type
	exact
)

// matchTypes compares the type a value has with the one that is wanted.
func matchTypes(from, to *types.Type) match {
	switch {
	case from.Freeze().Equal(to.Freeze()):
		return exact
	case assignable(from, to):
		return weak
	}
	return unfit
}

// allMatch returns the worst match among parts.
func (c *Compiler) allMatch(parts []parse.Expr, t *types.Type, s *Scope) match {
	worst := exact
	for _, e := range parts {
		worst = min(worst, c.match(e, t, s))
	}
	return worst
}

// match reports how well an expression fits type t. Errors in the expression itself are reported when it is compiled.
func (c *Compiler) match(e parse.Expr, t *types.Type, s *Scope) match {
	switch e := e.(type) {
	case *parse.Constant:
		return matchConstant(e, t)
	case *parse.BindMarker:
		return weak
	case *parse.TupleLit:
		return c.matchTuple(e, t, s)
	case *parse.ListLit, *parse.SetLit, *parse.MapLit, *parse.UDTLit:
		return c.matchLiteral(e, t, s)
	case *parse.Call, *parse.Binary, *parse.Negate, *parse.Cast:
		if s != nil {
			break
		}
		f, err := c.Resolve(e, t, nil)
		if err != nil || f == nil || f.generic {
			return weak
		}
		return matchTypes(f.Ret, t)
	}
	known, err := c.Known(e, s)
	if err != nil || known == nil {
		return unfit
	}
	return matchTypes(known, t)
}

func matchConstant(e *parse.Constant, t *types.Type) match {
	if e.Kind == parse.Null {
		if t.Kind == types.Counter {
			return unfit
		}
		return weak
	}
	kind, ok := constantKinds[e.Kind]
	switch {
	case !ok || !t.Accepts(kind):
		return unfit
	case preferred(e).Kind == t.Kind:
		return exact
	}
	return weak
}

func (c *Compiler) matchTuple(e *parse.TupleLit, t *types.Type, s *Scope) match {
	if len(e.Elems) == 1 && !takesTuple(t, s) {
		return c.match(e.Elems[0], t, s)
	}
	if !takesTuple(t, s) || len(e.Elems) > len(t.Elems) {
		return unfit
	}
	for i, el := range e.Elems {
		if c.match(el, t.Elems[i], s) == unfit {
			return unfit
		}
	}
	return weak
}

func (c *Compiler) matchLiteral(e parse.Expr, t *types.Type, s *Scope) match {
	switch e := e.(type) {
	case *parse.ListLit:
		if t.Kind == types.List || t.Kind == types.Vector {
			return min(c.allMatch(e.Elems, t.Elems[0], s), emptyIsWeak(len(e.Elems)))
		}
	case *parse.SetLit:
		if t.Kind == types.Set || (t.Kind == types.Map && len(e.Elems) == 0) {
			return min(c.allMatch(e.Elems, t.Elems[0], s), emptyIsWeak(len(e.Elems)))
		}
	case *parse.MapLit:
		if t.Kind == types.Map {
			worst := exact
			for _, entry := range e.Entries {
				worst = min(worst, c.match(entry.Key, t.Elems[0], s), c.match(entry.Value, t.Elems[1], s))
			}
			return worst
		}
	case *parse.UDTLit:
		return c.matchFields(e, t, s)
	}
	return unfit
}

func emptyIsWeak(n int) match {
	if n == 0 {
		return weak
	}
	return exact
}

func (c *Compiler) matchFields(e *parse.UDTLit, t *types.Type, s *Scope) match {
	if t.Kind == types.Map && s != nil {
		return c.matchLiteral(asMap(e), t, s)
	}
	if t.Kind != types.UDT {
		return unfit
	}
	for _, f := range e.Fields {
		i := c.FieldIndex(t, f.Name)
		if i >= 0 && c.match(f.Value, t.Elems[i], s) == unfit {
			return unfit
		}
	}
	return weak
}

// asMap reads {a: b} as a map whose keys are columns.
func asMap(e *parse.UDTLit) *parse.MapLit {
	m := new(parse.MapLit)
	for _, f := range e.Fields {
		m.Entries = append(m.Entries, parse.MapEntry{Key: &parse.Column{Name: f.Name}, Value: f.Value})
	}
	return m
}

// Known returns the type that an expression has regardless of context. It is nil for constants and bind markers.
func (c *Compiler) Known(e parse.Expr, s *Scope) (*types.Type, error) {
	t, err := c.infer(e, s)
	if err != nil || t == nil || len(t.Elems) == 0 {
		return t, err
	}
	if err := c.CountType(t, new(int)); err != nil {
		return nil, err
	}
	return t, nil
}

// infer does the work of Known. It returns nil if the expression has no type of its own.
func (c *Compiler) infer(e parse.Expr, s *Scope) (*types.Type, error) {
	switch e := e.(type) {
	case *parse.Constant, *parse.BindMarker, *parse.MapLit, *parse.UDTLit:
		return nil, nil
	case compiled:
		return e.typ, nil
	case *parse.Column:
		if s == nil {
			return nil, nil
		}
		col, err := c.Column(s.Table, e.Name)
		if err != nil {
			return nil, err
		}
		return col.Type, nil
	case *parse.Call, *parse.Binary, *parse.Negate:
		f, err := c.Resolve(e, nil, s)
		if err == nil && f == nil {
			err = c.unknownFunction(e, s)
		}
		if err != nil {
			return nil, err
		}
		return f.Ret, nil
	case *parse.Cast:
		if _, err := c.Known(e.X, s); s != nil && err != nil {
			return nil, err
		}
		return c.ResolveType(e.Type)
	case *parse.TypeHint:
		if _, err := c.Known(e.X, s); s != nil && err != nil {
			return nil, err
		}
		t, err := c.ResolveType(e.Type)
		if err != nil {
			return nil, err
		}
		return t.Freeze(), nil
	case *parse.TupleLit:
		return c.knownTuple(e, s)
	case *parse.ListLit:
		t, err := c.knownElement(e.Elems, s)
		if t == nil {
			return nil, err
		}
		return types.ListOf(t, true), nil
	case *parse.SetLit:
		t, err := c.knownElement(e.Elems, s)
		if t == nil {
			return nil, err
		}
		return types.SetOf(t, true), nil
	}
	return c.knownPart(e, s)
}

// knownElement returns the first known type among the elements of a literal.
func (c *Compiler) knownElement(elems []parse.Expr, s *Scope) (first *types.Type, err error) {
	for _, el := range elems {
		t, err := c.Known(el, s)
		if err != nil {
			return nil, err
		}
		if first == nil {
			first = t
		}
	}
	return first, nil
}

// knownTuple returns the type of a tuple literal. It returns nil for a single element, which may be just a
// parenthesized expression.
func (c *Compiler) knownTuple(e *parse.TupleLit, s *Scope) (*types.Type, error) {
	var elems []*types.Type
	for _, el := range e.Elems {
		t, err := c.Known(el, s)
		if err != nil {
			return nil, err
		}
		if t != nil {
			elems = append(elems, t)
		}
	}
	if len(elems) < len(e.Elems) || len(elems) == 1 {
		return nil, nil
	}
	return types.TupleOf(elems...), nil
}

// likely returns the known type or, for a literal, its preferred type.
func (c *Compiler) likely(e parse.Expr, s *Scope) *types.Type {
	if e, ok := e.(*parse.Constant); ok && e.Kind != parse.Null {
		return preferred(e)
	}
	switch e := e.(type) {
	case *parse.ListLit:
		if t := c.likelyElement(e.Elems, s); t != nil {
			return types.ListOf(t, true)
		}
		return nil
	case *parse.SetLit:
		if t := c.likelyElement(e.Elems, s); t != nil {
			return types.SetOf(t, true)
		}
		return nil
	case *parse.TupleLit:
		return c.likelyTuple(e, s)
	}
	t, err := c.Known(e, s)
	if err != nil {
		return nil
	}
	return t
}

// likelyElement returns the type of an element to which all other elements are assignable, or nil if there is none.
func (c *Compiler) likelyElement(elems []parse.Expr, s *Scope) *types.Type {
	var all []*types.Type
	for _, el := range elems {
		if t := c.likely(el, s); t != nil {
			all = append(all, t)
		}
	}
	for _, t := range all {
		if c.Env.Step(len(all)) != nil { // the statement then fails at its next step
			return nil
		}
		if !slices.ContainsFunc(all, func(other *types.Type) bool { return !assignable(other, t) }) {
			return t
		}
	}
	return nil
}

func (c *Compiler) likelyTuple(e *parse.TupleLit, s *Scope) *types.Type {
	if len(e.Elems) == 1 {
		if s == nil { // in a selection it may be a tuple
			return c.likely(e.Elems[0], s)
		}
		return nil
	}
	var all []*types.Type
	for _, el := range e.Elems {
		t := c.likely(el, s)
		if t == nil {
			return nil
		}
		all = append(all, t)
	}
	return types.TupleOf(all...)
}

// preferred returns the default type of a constant, which is the smallest common type that can represent it.
func preferred(e *parse.Constant) *types.Type {
	kind := types.Text
	switch e.Kind {
	case parse.String:
		if !strings.ContainsFunc(e.Text, func(r rune) bool { return r >= utf8.RuneSelf }) {
			kind = types.ASCII
		}
	case parse.Integer:
		kind = types.VarInt
		if n, err := strconv.ParseInt(e.Text, 10, 64); err == nil {
			kind = types.BigInt
			if n == int64(int32(n)) {
				kind = types.Int
			}
		}
	case parse.Float:
		kind = types.Double
		if !isDouble(e.Text) {
			kind = types.Decimal
		}
	case parse.Boolean:
		kind = types.Boolean
	case parse.UUID:
		kind = types.UUID
		if e.Text[14] == '1' { // the UUID's version digit
			kind = types.TimeUUID
		}
	case parse.Hex:
		kind = types.TinyInt // a quirk of Cassandra
	case parse.Duration:
		kind = types.Duration
	}
	return types.Native(kind)
}

// isDouble reports whether a double can represent a number without losing digits.
func isDouble(text string) bool {
	f, err := strconv.ParseFloat(text, 64)
	if err != nil || len(text) < 16 {
		return err == nil
	}
	shortest := strconv.FormatFloat(f, 'e', -1, 64)
	a, err := types.Native(types.Decimal).ParseConstant(types.FloatConst, text)
	b, err2 := types.Native(types.Decimal).ParseConstant(types.FloatConst, strings.Replace(shortest, "e+", "e", 1))
	return err == nil && err2 == nil && types.Native(types.Decimal).Compare(a, b) == 0
}

func (c *Compiler) unknownFunction(e parse.Expr, s *Scope) error {
	name := c.Text(e)
	if call, ok := e.(*parse.Call); ok {
		name = FunctionName(call.Name)
	}
	if s == nil {
		return helenus.Invalid("Unknown function %s called", name)
	}
	return helenus.Invalid("Unknown function '%s'", name)
}
