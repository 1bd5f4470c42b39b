package expr

import (
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/types"
	"helenus/internal/java"
)

// Function is a built-in or user-defined function, with the argument types of one call.
type Function struct {
	name string
	Args []*types.Type
	Ret  *types.Type
	call func(x *Env, args [][]byte) ([]byte, error)
	// aggregate is set for an aggregate function, which runs over all rows of a group. Its call field is nil.
	aggregate bool
	// generic is set if the function was instantiated from a family for the argument types of this call.
	generic bool
	// bigNumbers is set if the function computes with varints or decimals; see numberBytesMax.
	bigNumbers bool
	// Monotonic means that a greater first argument never yields a smaller result.
	Monotonic bool

	// For user-defined functions:
	keyspace string
	used     Used
	user     *userAggregate                 // nil unless the function is a user-defined aggregate
	body     func() (*java.Function, error) // returns the compiled body
}

// deterministic reports whether equal arguments always yield equal results. Built-in functions without arguments return
// the time or a random value, and any user-defined function might do so, too.
func (f *Function) deterministic() bool { return len(f.Args) > 0 && f.used.Function == nil }

// fullName returns the function's name for error messages.
func (f *Function) fullName(name string) string {
	if f.keyspace != "" {
		return f.keyspace + "." + types.QuoteName(f.name)
	}
	return FunctionText(name)
}

// family is a generic function, which is instantiated for the argument types of each call.
type family struct {
	params  []parameter
	options int // number of optional trailing parameters
	// make instantiates the function for the argument types. want is the expected result type, or nil.
	make func(args []*types.Type, want *types.Type) (*Function, error)
}

// parameter describes one argument of a family.
type parameter struct {
	name string
	// fixed is the type to assume if the argument's type cannot be inferred.
	fixed *types.Type
	// wanted is set if an argument whose type cannot be inferred, such as a bind marker, takes the type that is
	// expected of the function's result.
	wanted bool
	// first means that the argument has the type of the first argument.
	first bool
	// vector is set for the arguments of similarity functions. A list literal is then read as a vector of floats, and a
	// bind marker takes the type of the other argument.
	vector bool
	check  func(t *types.Type) bool
	demand string // describes the accepted types in error messages
}

func (p *parameter) takes(t *types.Type) bool {
	if p.check != nil {
		return p.check(t)
	}
	return p.fixed == nil || matchTypes(t, p.fixed) != unfit
}

// resolved is a memoized result of Resolve. Without it, nested overloaded calls would take exponential time.
type resolved struct {
	fn  *Function
	err error
}

type resolution struct {
	e         parse.Expr
	want      string
	selection bool
}

// operatorNames maps each operator to the name of the function that implements it.
var operatorNames = map[byte]string{
	'+': "_add",
	//nolint:misspell // Cassandra's own spelling
	'-': "_substract",
	'*': "_multiply",
	'/': "_divide",
	'%': "_modulo",
}

const negation = "_negate"

// Calls returns the function and the arguments of a call, operator or cast. name is empty for a function outside the
// system keyspace, and for other expressions.
func Calls(e parse.Expr) (name string, args []parse.Expr) {
	switch e := e.(type) {
	case *parse.Binary:
		return operatorNames[e.Op], []parse.Expr{e.X, e.Y}
	case *parse.Negate:
		return negation, []parse.Expr{e.X}
	case *parse.Cast:
		return castName(e.Type.Native), []parse.Expr{e.X}
	case *parse.Call:
		if e.Name.Keyspace != "" && e.Name.Keyspace != "system" {
			return "", e.Args
		}
		name := strings.ToLower(e.Name.Name)
		if name == "count" && (e.Star || isConstant(e.Args)) {
			return countRows, nil
		}
		return name, e.Args
	}
	return "", nil
}

// Resolve chooses the function overload for a call. If the expected type want is not nil, the function's result must be
// assignable to it. Resolve returns nil if no function has that name.
func (c *Compiler) Resolve(e parse.Expr, want *types.Type, s *Scope) (*Function, error) {
	if err := c.Env.Step(0); err != nil {
		return nil, err
	}
	key := resolution{e: e, selection: s != nil}
	if want != nil {
		key.want = want.String()
	}
	if r, ok := c.resolved[key]; ok {
		return r.fn, r.err
	}
	fn, err := c.resolveUncached(e, want, s)
	if c.resolved == nil {
		c.resolved = make(map[resolution]resolved)
	}
	c.resolved[key] = resolved{fn, err}
	return fn, err
}

func (c *Compiler) resolveUncached(e parse.Expr, want *types.Type, s *Scope) (*Function, error) {
	name, args := Calls(e)
	if s != nil {
		// Report errors in inner calls first.
		for _, a := range args {
			if _, err := c.Known(a, s); err != nil {
				return nil, err
			}
		}
	}
	users := c.userFunctions(e, s)
	if len(users) == 0 {
		return c.builtIn(e, want, s)
	}
	f, err := c.choose(e, append(users, functions[name]...), want, s)
	if err != nil && len(functions[name]) == 0 { // a generic built-in function may still fit
		if made, unfit := c.builtIn(e, want, s); made != nil && unfit == nil {
			return made, nil
		}
	}
	if f != nil && f.keyspace != "" && err == nil {
		err = c.use(f)
	}
	return f, err
}

// builtIn does the work of Resolve for built-in functions.
func (c *Compiler) builtIn(e parse.Expr, want *types.Type, s *Scope) (*Function, error) {
	name, args := Calls(e)
	if table := c.Target; name == "token" && (s != nil || table != nil) {
		if s != nil {
			table = s.Table
		}
		f := c.TokenFunction(table)
		return f, c.CheckArguments(name, f, args, s)
	}
	if fam, ok := families[name]; ok {
		return c.generic(name, fam, args, want, s)
	}
	candidates := functions[name]
	if len(candidates) == 0 {
		if f := blobConversion(name); f != nil {
			candidates = []*Function{f}
		}
	}
	return c.choose(e, candidates, want, s)
}

// choose picks one of the candidates for a call. It returns nil if there are no candidates.
func (c *Compiler) choose(e parse.Expr, candidates []*Function, want *types.Type, s *Scope) (*Function, error) {
	switch len(candidates) {
	case 0:
		return nil, nil
	case 1:
		name, args := Calls(e)
		return candidates[0], c.CheckArguments(name, candidates[0], args, s)
	}
	return c.overload(e, candidates, want, s)
}

// checkKeyColumns checks arguments of the form {a: 1}. In a selector, such a literal is a map whose keys are columns,
// unless a user type is expected. It returns an error if one of the keys is not a column of the table.
func (c *Compiler) checkKeyColumns(s *Scope, args ...parse.Expr) error {
	for _, a := range args {
		udt, ok := a.(*parse.UDTLit)
		if !ok || s == nil {
			continue
		}
		for _, f := range udt.Fields {
			if _, err := c.Column(s.Table, f.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// CheckArguments returns a precise error if the arguments do not fit a function that has no overloads.
func (c *Compiler) CheckArguments(name string, f *Function, args []parse.Expr, s *Scope) error {
	if len(f.Args) != len(args) {
		return helenus.Invalid("Invalid number of arguments in call to function %s: %d required but %d provided",
			f.fullName(name), len(f.Args), len(args))
	}
	for i, a := range args {
		if c.match(a, f.Args[i], s) == unfit {
			if err := c.checkKeyColumns(s, a); err != nil {
				return err
			}
			return helenus.Invalid("Type error: %s cannot be passed as argument %d of function %s of type %s",
				c.show(a, s), i, f.fullName(name), f.Args[i])
		}
	}
	return nil
}

// generic instantiates a family for a call.
func (c *Compiler) generic(name string, fam *family, args []parse.Expr, want *types.Type, s *Scope) (*Function, error) {
	text := FunctionText(name) + "(" + fam.signature() + ")"
	if len(args) > len(fam.params) || len(args) < len(fam.params)-fam.options {
		return nil, helenus.Invalid("Invalid number of arguments for function %s", text)
	}

	given := make([]*types.Type, len(args))
	for i, a := range args {
		p := &fam.params[i]
		t := c.likely(a, s)
		switch {
		case p.vector:
			t = c.vectorOf(a, args, s)
		case p.first && i > 0:
			t = given[0]
		case t == nil && p.wanted:
			t = want
		case t == nil:
			t = p.fixed
		}
		if t == nil {
			return nil, helenus.Invalid("Cannot infer type of argument %s in call to function %s: use type casts to "+
				"disambiguate", c.show(a, s), text)
		}
		if !p.takes(t) {
			return nil, helenus.Invalid("Function %s requires %s, but found argument %s of type %s", FunctionText(name),
				p.demand, c.show(a, s), t)
		}
		given[i] = t
	}

	f, err := fam.make(given, want)
	if err != nil {
		return nil, err
	}
	f.name, f.generic = name, true
	return f, c.CheckArguments(name, f, args, s)
}

// vectorOf infers the type of an argument that must be a vector.
func (c *Compiler) vectorOf(a parse.Expr, args []parse.Expr, s *Scope) *types.Type {
	for _, e := range append([]parse.Expr{a}, args...) {
		if list, ok := e.(*parse.ListLit); ok {
			return types.VectorOf(types.Native(types.Float), len(list.Elems))
		}
		if t, err := c.Known(e, s); err == nil && t != nil {
			return t
		}
	}
	return nil
}

func (f *family) signature() string {
	var names []string
	for i, p := range f.params {
		if i >= len(f.params)-f.options {
			p.name = "[" + p.name + "]"
		}
		names = append(names, p.name)
	}
	return strings.Join(names, ", ")
}

// overload picks one of the candidate functions. It considers only the candidates whose result is assignable to the
// expected type, want. It returns the first candidate that matches the arguments exactly or, failing that, the only
// candidate that accepts them.
func (c *Compiler) overload(e parse.Expr, candidates []*Function, want *types.Type, s *Scope) (*Function, error) {
	name, args := Calls(e)
	var fit []*Function
	for _, f := range candidates {
		if len(f.Args) != len(args) || (want != nil && matchTypes(f.Ret, want) == unfit) {
			continue
		}
		m := exact
		for i, a := range args {
			m = min(m, c.match(a, f.Args[i], s))
		}
		switch m {
		case exact:
			return f, nil
		case weak:
			fit = append(fit, f)
		}
	}
	if len(fit) == 1 {
		return fit[0], nil
	}

	if op, ok := e.(*parse.Binary); ok {
		return c.overloadOperator(op, fit, want, s)
	}

	shown := name
	if call, ok := e.(*parse.Call); ok && name == "" {
		shown = FunctionName(call.Name)
	}
	if _, ok := e.(*parse.Cast); ok {
		shown = FunctionText(name)
	}

	if len(fit) == 0 {
		if err := c.checkKeyColumns(s, args...); err != nil {
			return nil, err
		}
		return nil, helenus.Invalid("Invalid call to function %s, none of its type signatures match (known type "+
			"signatures: %s)",
			shown, strings.Join(signatures(candidates, name), ", "))
	}

	if name == negation {
		return nil, helenus.Invalid("Ambiguous negation: use type casts to disambiguate")
	}
	texts := signatures(fit, name)
	slices.Sort(texts)
	return nil, helenus.Invalid("Ambiguous call to function %s (can be matched by following signatures: %s): use "+
		"type casts to disambiguate",
		shown, strings.Join(texts, ", "))
}

// overloadOperator chooses among operator overloads that all fit, by giving literals the expected result type.
func (c *Compiler) overloadOperator(e *parse.Binary, fit []*Function, want *types.Type, s *Scope) (*Function, error) {
	if len(fit) == 0 {
		return nil, helenus.Invalid("the '%c' operation is not supported between %s and %s", e.Op, c.show(e.X, s),
			c.show(e.Y, s))
	}
	_, left := e.X.(*parse.BindMarker)
	_, right := e.Y.(*parse.BindMarker)
	if want != nil && !left && !right {
		for _, f := range fit {
			if f.Args[0].Equal(want) && f.Args[1].Equal(want) {
				return f, nil
			}
		}
	}
	return nil, helenus.Invalid("Ambiguous '%c' operation with args %s and %s: use type hint to disambiguate, "+
		"example '(int) ?'",
		e.Op, c.show(e.X, s), c.show(e.Y, s))
}

// FunctionName returns the name under which a function is looked up. Functions in the system keyspace are unqualified.
func FunctionName(n parse.QualifiedName) string {
	if n.Keyspace == "" || n.Keyspace == "system" {
		return n.Name
	}
	return n.Keyspace + "." + n.Name
}

// FunctionText returns the name of a built-in function as it appears in Cassandra's error messages.
func FunctionText(name string) string { return "system." + name }

func signatures(candidates []*Function, name string) []string {
	var all []string
	for _, f := range candidates {
		var args []string
		for _, a := range f.Args {
			args = append(args, a.String())
		}
		all = append(all, f.fullName(name)+" : ("+strings.Join(args, ", ")+") -> "+f.Ret.String())
	}
	return all
}

// show formats an expression for error messages: a selector as its column name, a term as it was written.
func (c *Compiler) show(e parse.Expr, s *Scope) string {
	if s == nil {
		return c.Text(e)
	}
	message := *s
	message.message = true
	return c.SelectorName(e, &message)
}
