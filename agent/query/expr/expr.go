package expr

import (
	"errors"
	"slices"
	"time"

	"helenus"
	"helenus/agent/clock"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
)

// Expr is a compiled expression. It is either a selector, which reads columns of the row r, or a term, which uses no
// columns and is evaluated with a nil r. An Expr is immutable and shared by executions.
type Expr interface {
	Eval(x *Env, r *Row) (Value, error)
}

// Env is the environment in which expressions are evaluated, apart from the row.
type Env struct {
	*Node
	Meter
	Values []Value // the values bound to the markers
	Group  *Group  // the current group, if rows are grouped
	Masked bool    // masked columns evaluate to their masks
	// Statement is the index, within a batch, of the statement being evaluated. A batch can contain the same prepared
	// statement many times, and each occurrence gets its own generated values.
	Statement int
	// OnRow is set while a statement's values are evaluated for one of its rows, which happens once for each row.
	OnRow     bool
	json      jsonDocument
	jsonRow   []byte // the buffer in which SELECT JSON formats a row
	unique    uniqueSeries
	generated map[generatedKey][]byte // results of generatedExprs in this execution
}

type generatedKey struct {
	expr      *generatedExpr
	statement int
}

// generatedKeptMax is the size up to which Env.generated is reused by the next execution.
const generatedKeptMax = 64

// Reset prepares e for another execution.
func (e *Env) Reset(n *Node) {
	generated := e.generated
	if len(generated) > generatedKeptMax {
		generated = nil
	}
	clear(generated)
	*e = Env{Node: n, generated: generated}
}

// generatedExpr is a term that calls a non-deterministic function. An execution evaluates its terms
// several times: to choose replicas, to check conditions, to build the mutation, and again after
// contention. All of these must see one value, so the function is called only the first time.
//
// As in Cassandra, each row gets a value of its own: selectors are not wrapped, and nothing is kept while Env.OnRow is
// set.
type generatedExpr struct{ call *CallExpr }

// Eval implements Expr.
func (e *generatedExpr) Eval(x *Env, r *Row) (Value, error) {
	if x.OnRow {
		return e.call.Eval(x, r)
	}
	key := generatedKey{e, x.Statement}
	if b, ok := x.generated[key]; ok {
		return Value{Bytes: b}, nil
	}
	v, err := e.call.Eval(x, r)
	if err != nil {
		return v, err
	}
	if x.generated == nil {
		x.generated = map[generatedKey][]byte{}
	}
	x.generated[key] = v.Bytes
	return v, nil
}

// Node holds the node-level settings and services that CQL functions need.
type Node struct {
	Partitioner token.Partitioner
	Now         func() time.Time
	Clock       *clock.Clock
	Rand        func(b []byte)
	Zone        *time.Location // for timestamps without a time zone
	// UserFunctions enables user-defined functions.
	UserFunctions bool
}

// Value is one bound value: nil Bytes is null, empty Bytes the empty value.
type Value struct {
	Bytes []byte
	Unset bool
}

// ColumnSpec has the name and type of a result column or a bind marker.
type ColumnSpec struct {
	Keyspace, Table, Name string
	Type                  *types.Type
}

// SpecOf describes a column of a table.
func SpecOf(t *schema.Table, c *schema.Column) ColumnSpec {
	return ColumnSpec{Keyspace: t.Keyspace, Table: t.Name, Name: c.Name, Type: c.Type}
}

// ConstExpr is a literal; nil is null.
type ConstExpr []byte

// Eval implements Expr.
func (e ConstExpr) Eval(*Env, *Row) (Value, error) { return Value{Bytes: e}, nil }

// MarkerExpr is a bind marker. Each evaluation validates the bound value against the type and sorts any sets and maps
// in the value.
type MarkerExpr struct {
	Index int
	Typ   *types.Type
}

// Eval implements Expr.
func (e *MarkerExpr) Eval(x *Env, _ *Row) (Value, error) {
	v := x.Values[e.Index]
	if v.Bytes == nil || v.Unset {
		return v, nil
	}
	if err := e.Typ.Validate(v.Bytes); err != nil {
		return v, helenus.Invalid("%s", err.Error())
	}
	sorted, err := x.Sorted(e.Typ, v.Bytes)
	return Value{Bytes: sorted}, err
}

// collectionExpr builds a serialized list, set, vector or map from its elements. For a map, keys and values alternate.
type collectionExpr struct {
	typ   *types.Type
	elems []Expr
	nulls bool // null elements are allowed, as they are in selections
}

func (e *collectionExpr) Eval(x *Env, r *Row) (Value, error) {
	values := make([][]byte, len(e.elems))
	size := 0
	held := x.ChargedBytes()
	for i, el := range e.elems {
		v, err := el.Eval(x, r)
		if err != nil {
			return v, err
		}
		if v.Unset {
			return v, helenus.Invalid("unset value is not supported inside collections")
		}
		if v.Bytes == nil && !e.nulls {
			return v, helenus.Invalid("null is not supported inside collections")
		}
		values[i], size = v.Bytes, size+len(v.Bytes)
		if err := x.Reserve(size); err != nil {
			return v, err
		}
	}
	if size < e.typ.FixedLength() {
		return Value{}, helenus.Invalid("Not enough bytes to read a %s", e.typ) // a vector with an empty element
	}
	b := e.typ.Compose(values)
	x.Release(held)
	return Value{Bytes: b}, x.Hold(len(b))
}

// tupleExpr builds a tuple or a user type value; missing fields are null.
type tupleExpr struct{ fields []Expr }

func (e *tupleExpr) Eval(x *Env, r *Row) (Value, error) {
	dst, held := []byte{}, x.ChargedBytes()
	for _, f := range e.fields {
		if f == nil {
			dst = types.AppendElement(dst, nil)
			continue
		}
		v, err := f.Eval(x, r)
		if err != nil {
			return v, err
		}
		if v.Unset {
			return v, helenus.Invalid("unset value is not supported inside tuples and user types")
		}
		if err := x.Reserve(len(dst) + len(v.Bytes)); err != nil {
			return v, err
		}
		dst = types.AppendElement(dst, v.Bytes)
	}
	x.Release(held)
	return Value{Bytes: dst}, x.Hold(len(dst))
}

// Compiler compiles expressions.
type Compiler struct {
	Node     *Node
	Env      *Env // evaluates constants; its Meter also limits compilation
	Schema   *schema.Schema
	Keyspace string        // default keyspace from the session or request; "" if none
	Target   *schema.Table // the statement's table

	Specs     []ColumnSpec            // describes each bind marker; filled in during compilation
	Receivers []string                // names of what each marker is compared with or assigned to
	resolved  map[resolution]resolved // memoizes Resolve
	Used      []Used                  // the user-defined functions that are called
	// UsedDefaultKeyspace is set if KeyspaceOf has resolved an unqualified name.
	UsedDefaultKeyspace bool
	// Generates is set if a term calls a non-deterministic function, such as now().
	Generates bool
	// CodeBytes estimates the memory of the function bodies and patterns that the plan keeps.
	CodeBytes int
	called    map[*schema.Function]*Function // so that all calls of a function share its compiled body
	fields    map[*string]map[string]int     // see FieldIndex
}

func (c *Compiler) holdCode(sizeBytes int) error {
	c.CodeBytes += sizeBytes
	return c.Env.Hold(sizeBytes)
}

// Column looks up a column by name. It returns an error for the client if statements cannot refer to such a column.
func (c *Compiler) Column(t *schema.Table, name string) (*schema.Column, error) {
	col := t.Column(name)
	if col == nil || col.Hidden() {
		return nil, helenus.Invalid("Undefined column name %s in table %s.%s", types.QuoteName(name),
			types.QuoteName(t.Keyspace), types.QuoteName(t.Name))
	}
	return col, nil
}

// CallExpr applies a scalar function.
type CallExpr struct {
	Fn   *Function
	Args []Expr
}

// Eval implements Expr.
func (e *CallExpr) Eval(x *Env, r *Row) (Value, error) {
	var few [4][]byte
	args := few[:0]
	held := x.ChargedBytes()
	work := 0
	for _, a := range e.Args {
		v, err := a.Eval(x, r)
		if err != nil {
			return v, err
		}
		if v.Unset {
			return v, helenus.Invalid("Invalid unset value for argument in call to function %s", e.Fn.name)
		}
		if e.Fn.bigNumbers {
			if err := checkNumber(v.Bytes, numberBytesMax); err != nil {
				return v, err
			}
		}
		args = append(args, v.Bytes)
		work = work + len(v.Bytes)
	}

	if e.Fn.bigNumbers { // these can be slow for small arguments
		work = checkWork
	}
	if err := x.Step(work); err != nil {
		return Value{}, err
	}

	b, err := e.Fn.call(x, args)
	if valueErr, ok := errors.AsType[types.ValueError](err); ok {
		// Without a code, the error of a selector would be reported as the failure of a replica.
		return Value{}, functionFailed(e.Fn.name, valueErr.Error())
	}
	if err != nil {
		return Value{}, err
	}

	x.Release(held)
	return Value{Bytes: b}, x.Hold(len(b))
}

// constantKinds maps the parser's kinds of literal to the constant kinds of package types.
var constantKinds = map[parse.ConstantKind]types.ConstantKind{
	parse.String: types.StringConst, parse.Integer: types.IntegerConst, parse.Float: types.FloatConst,
	parse.Boolean: types.BooleanConst, parse.UUID: types.UUIDConst, parse.Hex: types.HexConst,
	parse.Duration: types.DurationConst,
}

// Term compiles an expression that uses no columns. The second argument describes the receiver of the value: the column
// that it is assigned to or compared with, or the function argument that it is passed as. The receiver determines the
// type of literals and bind markers.
func (c *Compiler) Term(e parse.Expr, to ColumnSpec) (Expr, error) {
	if err := c.Env.Step(0); err != nil {
		return nil, err
	}
	switch e := e.(type) {
	case *parse.Constant:
		return c.constant(e, to)
	case compiled:
		return e.x, nil
	case *parse.BindMarker:
		return c.Marker(e, to), nil
	case *parse.ListLit:
		return c.listLiteral(e, to)
	case *parse.SetLit:
		return c.setLiteral(e, to)
	case *parse.MapLit:
		return c.mapLiteral(e, to)
	case *parse.TupleLit:
		if len(e.Elems) == 1 && !takesTuple(to.Type, nil) {
			return c.Term(e.Elems[0], to) // a parenthesized expression, not a tuple
		}
		return c.tupleLiteral(e, to)
	case *parse.UDTLit:
		return c.udtLiteral(e, to)
	case *parse.TypeHint:
		t, err := c.ResolveType(e.Type)
		if err != nil {
			return nil, err
		}
		if _, list := e.X.(*parse.ListLit); !list && c.match(e.X, t, nil) == unfit {
			return nil, helenus.Invalid("Cannot cast value %s to type %s", c.Text(e.X), hintName(e.Type, c.Keyspace))
		}
		if !assignable(t, to.Type) {
			return nil, helenus.Invalid("Cannot assign value %s to %s of type %s", c.Text(e), to.Name, to.Type)
		}
		return c.Term(e.X, ColumnSpec{Keyspace: to.Keyspace, Table: to.Table, Name: to.Name, Type: t})
	case *parse.Call, *parse.Binary, *parse.Negate, *parse.Cast:
		return c.computed(e, to)
	}
	return nil, helenus.Unsupported("this form of value")
}

// computed compiles a value whose type is inferred from its parts, and checks that it can be assigned to the receiver.
func (c *Compiler) computed(e parse.Expr, to ColumnSpec) (Expr, error) {
	got, t, err := c.Typed(e, to.Type, nil)
	if err != nil {
		return nil, err
	}
	if !assignable(t, to.Type) {
		if call, ok := e.(*parse.Call); ok {
			return nil, helenus.Invalid("Type error: cannot assign result of function %s (type %s) to %s (type %s)",
				FunctionText(FunctionName(call.Name)), t, to.Name, to.Type)
		}
		return nil, helenus.Invalid("Type error: cannot assign result of type %s to %s (type %s)", t, to.Name, to.Type)
	}
	return got, nil
}

// Text formats a term for error messages.
func (c *Compiler) Text(e parse.Expr) string { return parse.ExprString(asCall(e)) }

// asCall rewrites an expression as Cassandra prints it: operators as function calls, and strings without escaping.
func asCall(e parse.Expr) parse.Expr {
	switch e := e.(type) {
	case *parse.Constant:
		if e.Kind == parse.String {
			// Cassandra does not double the quotes inside the string. An integer constant is printed verbatim, so use
			// one to carry the text.
			return &parse.Constant{Kind: parse.Integer, Text: "'" + e.Text + "'"}
		}
	case *parse.TypeHint:
		return &parse.TypeHint{Type: e.Type, X: asCall(e.X)}
	case *parse.ListLit:
		return &parse.ListLit{Elems: asCalls(e.Elems)}
	case *parse.SetLit:
		return &parse.SetLit{Elems: asCalls(e.Elems)}
	case *parse.TupleLit:
		return &parse.TupleLit{Elems: asCalls(e.Elems)}
	case *parse.MapLit:
		out := new(parse.MapLit)
		for _, m := range e.Entries {
			out.Entries = append(out.Entries, parse.MapEntry{Key: asCall(m.Key), Value: asCall(m.Value)})
		}
		return out
	case *parse.Call, *parse.Binary, *parse.Negate:
		name, args := Calls(e)
		out := &parse.Call{Name: parse.QualifiedName{Keyspace: "system", Name: name}}
		if call, ok := e.(*parse.Call); ok {
			out.Name, out.Star = call.Name, call.Star
		}
		out.Args = asCalls(args)
		return out
	}
	return e
}

func asCalls(list []parse.Expr) []parse.Expr {
	var out []parse.Expr
	for _, e := range list {
		out = append(out, asCall(e))
	}
	return out
}

func (c *Compiler) constant(e *parse.Constant, to ColumnSpec) (Expr, error) {
	if e.Kind == parse.Null {
		if to.Type.Kind == types.Counter {
			return nil, helenus.Invalid("Invalid null value for counter increment/decrement")
		}
		return ConstExpr(nil), nil
	}
	kind, ok := constantKinds[e.Kind]
	if !ok {
		return nil, helenus.Errorf(helenus.CodeSyntax, "unexpected %s", e.Text)
	}
	b, err := to.Type.ParseConstantIn(c.Node.Zone, kind, e.Text)
	if err != nil {
		return nil, constantError(err, to)
	}
	return ConstExpr(b), nil
}

func constantError(err error, to ColumnSpec) error {
	var constantErr *types.ConstantError
	if errors.As(err, &constantErr) {
		return helenus.Invalid("%s", constantErr.For(to.Name))
	}
	return helenus.Invalid("%s", err.Error())
}

// Marker compiles a ? or :name bind marker. The second argument describes the column or function argument that receives
// the marker's value.
func (c *Compiler) Marker(e *parse.BindMarker, to ColumnSpec) Expr {
	spec := to
	c.Receivers[e.Index] = to.Name
	if e.Name != "" {
		spec.Name = e.Name
	}
	c.Specs[e.Index] = spec
	return &MarkerExpr{Index: e.Index, Typ: to.Type}
}

// fits reports whether a literal can have type t. It returns true for other expressions, which are checked when they
// are compiled.
func (c *Compiler) fits(e parse.Expr, t *types.Type) bool {
	if tuple, ok := e.(*parse.TupleLit); ok {
		return c.matchTuple(tuple, t, nil) != unfit
	}
	k, ok := e.(*parse.Constant)
	if !ok || k.Kind == parse.Null {
		return true
	}
	kind, ok := constantKinds[k.Kind]
	return ok && t.Accepts(kind)
}

func (c *Compiler) listLiteral(e *parse.ListLit, to ColumnSpec) (Expr, error) {
	if to.Type.Kind != types.List && to.Type.Kind != types.Vector {
		return nil, helenus.Invalid("Unexpected receiver type '%s'; only list and vector are expected", to.Type)
	}
	if to.Type.Kind == types.Vector && len(e.Elems) != to.Type.Dimension {
		return nil, helenus.Invalid("Invalid vector literal for %s of type %s; expected %d elements, but given %d",
			to.Name, to.Type, to.Type.Dimension, len(e.Elems))
	}
	return c.elements(e.Elems, to, Part("value("+to.Name+")", to, to.Type.Elems[0]))
}

// Part returns the receiver for an element of a composite value.
func Part(name string, of ColumnSpec, t *types.Type) ColumnSpec {
	return ColumnSpec{Keyspace: of.Keyspace, Table: of.Table, Name: name, Type: t}
}

func (c *Compiler) elements(elems []parse.Expr, to, each ColumnSpec) (Expr, error) {
	// Check the kinds of all elements before parsing any value, so as to report the same error as Cassandra.
	for _, el := range elems {
		if !c.fits(el, each.Type) {
			return nil, helenus.Invalid("Invalid %s literal for %s: value %s is not of type %s", kindWord(to.Type),
				to.Name, c.Text(el), each.Type)
		}
	}
	out := &collectionExpr{typ: to.Type}
	for _, el := range elems {
		t, err := c.Term(el, each)
		if err != nil {
			return nil, err
		}
		out.elems = append(out.elems, t)
	}
	return c.fold(out, out.elems)
}

func kindWord(t *types.Type) string {
	switch t.Kind {
	case types.Set:
		return "set"
	case types.Vector:
		return "vector"
	}
	return "list"
}

// fold performs constant folding. If all parts of the composite expression e are constants, it evaluates e once, while
// the statement is planned.
func (c *Compiler) fold(e Expr, parts []Expr) (Expr, error) {
	for _, p := range parts {
		if _, ok := p.(ConstExpr); !ok && p != nil {
			return e, nil
		}
	}
	v, err := e.Eval(c.Env, nil)
	return ConstExpr(v.Bytes), err
}

func (c *Compiler) setLiteral(e *parse.SetLit, to ColumnSpec) (Expr, error) {
	if to.Type.Kind == types.Map && len(e.Elems) == 0 {
		return c.elements(nil, to, to)
	}
	if to.Type.Kind != types.Set {
		return nil, helenus.Invalid("Invalid set literal for %s of type %s", to.Name, to.Type)
	}
	return c.elements(e.Elems, to, Part("value("+to.Name+")", to, to.Type.Elems[0]))
}

func (c *Compiler) mapLiteral(e *parse.MapLit, to ColumnSpec) (Expr, error) {
	if to.Type.Kind != types.Map {
		return nil, helenus.Invalid("Invalid map literal for %s of type %s", to.Name, to.Type)
	}
	for _, entry := range e.Entries {
		if !c.fits(entry.Key, to.Type.Elems[0]) {
			return nil, helenus.Invalid("Invalid map literal for %s: key %s is not of type %s", to.Name,
				c.Text(entry.Key), to.Type.Elems[0])
		}
		if !c.fits(entry.Value, to.Type.Elems[1]) {
			return nil, helenus.Invalid("Invalid map literal for %s: value %s is not of type %s", to.Name,
				c.Text(entry.Value), to.Type.Elems[1])
		}
	}
	out := &collectionExpr{typ: to.Type}
	for _, entry := range e.Entries {
		k, err := c.Term(entry.Key, Part("key("+to.Name+")", to, to.Type.Elems[0]))
		if err != nil {
			return nil, err
		}
		v, err := c.Term(entry.Value, Part("value("+to.Name+")", to, to.Type.Elems[1]))
		if err != nil {
			return nil, err
		}
		out.elems = append(out.elems, k, v)
	}
	return c.fold(out, out.elems)
}

// takesTuple reports whether a tuple literal can be a value of t. As in Cassandra, a tuple literal is accepted for a
// user type in a term (s is nil), but not in a selector.
func takesTuple(t *types.Type, s *Scope) bool {
	return t.Kind == types.Tuple || (t.Kind == types.UDT && s == nil)
}

func (c *Compiler) tupleLiteral(e *parse.TupleLit, to ColumnSpec) (Expr, error) {
	if !takesTuple(to.Type, nil) {
		return nil, helenus.Invalid("Invalid tuple type literal for %s of type %s", to.Name, to.Type)
	}
	if len(e.Elems) > len(to.Type.Elems) {
		return nil, helenus.Invalid("Invalid tuple literal for %s: too many elements. Type %s expects %d but got %d",
			to.Name, to.Type, len(to.Type.Elems), len(e.Elems))
	}
	for i, el := range e.Elems {
		if !c.fits(el, to.Type.Elems[i]) {
			return nil, helenus.Invalid("Invalid tuple literal for %s: component %d is not of type %s", to.Name, i,
				to.Type.Elems[i])
		}
	}
	out := &tupleExpr{}
	for i, el := range e.Elems {
		t, err := c.Term(el, Part(to.Name, to, to.Type.Elems[i]))
		if err != nil {
			return nil, err
		}
		out.fields = append(out.fields, t)
	}
	// Pad the missing fields with nulls, as a UDT literal does. Keys are compared as bytes, so both literals must have
	// the same encoding.
	if to.Type.Kind == types.UDT {
		out.fields = append(out.fields, make([]Expr, len(to.Type.Elems)-len(e.Elems))...)
	}
	return c.fold(out, out.fields)
}

func (c *Compiler) udtLiteral(e *parse.UDTLit, to ColumnSpec) (Expr, error) {
	if to.Type.Kind != types.UDT {
		return nil, helenus.Invalid("Invalid user type literal for %s of type %s", to.Name, to.Type)
	}
	at := make([]int, len(e.Fields))
	for n, f := range e.Fields {
		i, err := c.literalField(to.Type, f.Name)
		if err != nil {
			return nil, err
		}
		if !c.fits(f.Value, to.Type.Elems[i]) {
			return nil, helenus.Invalid("Invalid user type literal for %s: field %s is not of type %s", to.Name, f.Name,
				to.Type.Elems[i])
		}
		at[n] = i
	}
	out := &tupleExpr{fields: make([]Expr, len(to.Type.Elems))}
	for n, f := range e.Fields {
		i := at[n]
		t, err := c.Term(f.Value, Part(to.Name+"."+f.Name, to, to.Type.Elems[i]))
		if err != nil {
			return nil, err
		}
		out.fields[i] = t
	}
	return c.fold(out, out.fields)
}

// literalField is like FieldIndex for a field that a literal names, which must exist.
func (c *Compiler) literalField(t *types.Type, name string) (int, error) {
	i := c.FieldIndex(t, name)
	if i < 0 {
		return 0, helenus.Invalid("Unknown field '%s' in value of user defined type %s", name, t.Name)
	}
	return i, nil
}

// FieldIndex returns the position of a field in a user type, or -1.
func (c *Compiler) FieldIndex(t *types.Type, name string) int {
	if len(t.FieldNames) == 0 {
		return -1
	}
	// The key is the list of names, which the frozen and unfrozen copies of a type share.
	names := &t.FieldNames[0]
	if c.fields[names] == nil {
		if c.fields == nil {
			c.fields = make(map[*string]map[string]int)
		}
		c.fields[names] = t.FieldPositions()
	}
	if i, ok := c.fields[names][name]; ok {
		return i
	}
	return -1
}

// ResolveType resolves a parsed type. Unqualified user types are looked up in the keyspace of the statement's table, or
// else in the session's.
func (c *Compiler) ResolveType(e parse.TypeExpr) (*types.Type, error) {
	sumBytes := 0
	return e.Resolve(func(ks, name string) (*types.Type, error) {
		if ks == "" && c.Target != nil {
			ks = c.Target.Keyspace
		}
		if ks == "" {
			ks = c.Keyspace
		}
		if k := c.Schema.Keyspaces[ks]; k != nil && k.Types[name] != nil {
			return k.Types[name], c.CountType(k.Types[name], &sumBytes)
		}
		return nil, helenus.Invalid("Unknown type %s.%s", ks, name)
	})
}

// assignable reports whether a value of type from can be used as type to.
func assignable(from, to *types.Type) bool {
	if from.Equal(to) || unfrozen(from).Equal(unfrozen(to)) {
		return true
	}
	switch to.Kind {
	case types.Blob:
		return true
	case types.Text:
		return from.Kind == types.ASCII
	case types.UUID:
		return from.Kind == types.TimeUUID
	case types.Timestamp, types.Time:
		return from.Kind == types.BigInt
	case types.Date:
		return from.Kind == types.Int
	case types.BigInt:
		return from.Kind == types.Timestamp
	case types.VarInt:
		return from.Kind == types.Int || from.Kind == types.BigInt || from.Kind == types.Timestamp
	}
	return false
}

// unfrozen returns the type without its outermost frozen, which does not affect the encoding.
func unfrozen(t *types.Type) *types.Type {
	if !t.Frozen {
		return t
	}
	c := *t
	c.Frozen = false
	return &c
}

// KeyspaceOf returns the keyspace of a name, which is the session's if the name is unqualified.
func (c *Compiler) KeyspaceOf(n parse.QualifiedName) (string, error) {
	if n.Keyspace != "" {
		return n.Keyspace, nil
	}
	if c.Keyspace == "" {
		return "", helenus.Invalid("No keyspace has been specified. USE a keyspace, or explicitly specify " +
			"keyspace.tablename")
	}
	c.UsedDefaultKeyspace = true
	return c.Keyspace, nil
}

// Durations returns Cassandra's description of a type that cannot be compared because it contains durations, or "" if
// it contains none.
func Durations(t *types.Type) string {
	if t.Kind == types.Duration {
		return "duration columns"
	}
	if !slices.ContainsFunc(t.Elems, func(e *types.Type) bool { return Durations(e) != "" }) {
		return ""
	}
	switch t.Kind {
	case types.Tuple:
		return "tuples containing durations"
	case types.UDT:
		return "UDTs containing durations"
	}
	return "collections containing durations"
}
