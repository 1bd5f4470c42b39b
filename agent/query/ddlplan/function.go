package ddlplan

import (
	"cmp"
	"regexp"
	"strings"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
)

var functionNames = regexp.MustCompile(`^\w+$`)

// argumentTypes returns the types of a function's arguments. They must not be written as
// frozen. User types are resolved, because they are part of the function's name in permissions.
func (pl *Planner) argumentTypes(keyspace, what string, in ...parse.TypeExpr) (out []*types.Type, err error) {
	before := pl.Keyspace
	defer func() { pl.Keyspace = before }()
	pl.Keyspace = keyspace
	for i := range in {
		if t := &in[i]; t.Frozen && t.Kind != parse.TupleType && t.Kind != parse.VectorType {
			return nil, helenus.Invalid("%s '%s' cannot be frozen; remove frozen<> modifier from '%s'", what, t, t)
		}
		t, err := in[i].Resolve(func(ks, name string) (_ *types.Type, err error) {
			if k := pl.Schema.Keyspaces[cmp.Or(ks, keyspace)]; k != nil && k.Types[name] != nil {
				err = pl.CountType(k.Types[name], &pl.argumentBytes)
			}
			return &types.Type{Kind: types.UDT, Keyspace: ks, Name: name}, err
		})
		if err != nil {
			return nil, err
		}
		if resolved, err := pl.ResolveType(in[i]); err == nil { // otherwise the commit reports the error
			t = resolved
		}
		out = append(out, t)
	}
	return out, nil
}

// functionResource returns the resource of the function or aggregate that the commit will find under a name and
// argument types. Types with different spellings can have the same signature, such as text and 'UTF8Type'.
func (pl *Planner) functionResource(keyspace, name string, args []*types.Type) meta.Resource {
	if ks := pl.Schema.Keyspaces[keyspace]; ks != nil {
		if stored, err := ddl.ResolveTypes(args, ks); err == nil { // otherwise the commit reports the error
			signature := schema.Signature(name, stored)
			if f := ks.Functions[signature]; f != nil {
				args = f.Args
			} else if a := ks.Aggregates[signature]; a != nil {
				args = a.Args
			}
		}
	}
	return meta.FunctionResource(keyspace, name, args)
}

func (pl *Planner) planCreateFunction(s *parse.CreateFunction) (*Definition, error) {
	ks, err := pl.KeyspaceOf(s.Name)
	if err != nil {
		return nil, err
	}

	f := schema.Function{
		Keyspace:          ks,
		Name:              s.Name.Name,
		CalledOnNullInput: s.CalledOnNullInput,
		Language:          strings.ToLower(s.Language),
		Body:              s.Body,
	}
	switch {
	case s.IfNotExists && s.OrReplace:
		return nil, helenus.Invalid("Cannot use both 'OR REPLACE' and 'IF NOT EXISTS' directives")
	case !pl.UserFunctions:
		return nil, helenus.Invalid(expr.FunctionsDisabled)
	case !functionNames.MatchString(f.Name):
		return nil, helenus.Invalid("Function name '%s' is invalid", f.Name)
	}

	for i := range s.Args {
		t, err := pl.argumentTypes(ks, "Argument", s.Args[i].Type)
		if err != nil {
			return nil, err
		}
		f.ArgNames, f.Args = append(f.ArgNames, s.Args[i].Name), append(f.Args, t...)
	}
	if err := ddl.CheckArgumentNames(&f); err != nil {
		return nil, err
	}

	returns, err := pl.argumentTypes(ks, "Return type", s.Returns)
	if err != nil {
		return nil, err
	}
	f.Returns = returns[0]

	if err := expr.CompileBody(&f); err != nil {
		return nil, err
	}

	d := define("CREATED", "FUNCTION", ks, f.Name,
		ddl.CreateFunction{Function: f, OrReplace: s.OrReplace, IfNotExists: s.IfNotExists})
	d.Event.Args = ddl.TypeTexts(f.Args)
	d.Function = pl.functionResource(ks, f.Name, f.Args)
	d.orReplace = s.OrReplace
	return d, nil
}

func (pl *Planner) planCreateAggregate(s *parse.CreateAggregate) (*Definition, error) {
	ks, err := pl.KeyspaceOf(s.Name)
	if err != nil {
		return nil, err
	}

	a := schema.Aggregate{Keyspace: ks, Name: s.Name.Name, State: s.StateFunc, Final: s.FinalFunc}
	if s.IfNotExists && s.OrReplace {
		return nil, helenus.Invalid("Cannot use both 'OR REPLACE' and 'IF NOT EXISTS' directives")
	}
	if !functionNames.MatchString(a.Name) {
		return nil, helenus.Invalid("Aggregate name '%s' is invalid", a.Name)
	}

	a.Args, err = pl.argumentTypes(ks, "Argument", s.Args...)
	if err != nil {
		return nil, err
	}
	state, err := pl.argumentTypes(ks, "State type", s.StateType)
	if err != nil {
		return nil, err
	}
	a.StateType, a.Returns = state[0], state[0]
	if err := pl.initialState(&a, s); err != nil {
		return nil, err
	}

	d := define("CREATED", "AGGREGATE", ks, a.Name,
		ddl.CreateAggregate{Aggregate: a, OrReplace: s.OrReplace, IfNotExists: s.IfNotExists})
	d.Event.Args = ddl.TypeTexts(a.Args)
	d.Function = pl.functionResource(ks, a.Name, a.Args)
	d.orReplace = s.OrReplace
	d.Executes = []meta.Resource{pl.functionResource(ks, a.State, append([]*types.Type{a.StateType}, a.Args...))}
	if a.Final != "" {
		d.Executes = append(d.Executes, pl.functionResource(ks, a.Final, state))
	}
	return d, nil
}

// initialState evaluates INITCOND.
func (pl *Planner) initialState(a *schema.Aggregate, s *parse.CreateAggregate) error {
	if other := a.StateType.Keyspace; s.InitCond == nil || (other != "" && other != a.Keyspace) {
		return nil // the commit rejects a type from another keyspace
	}
	before := pl.Keyspace
	defer func() { pl.Keyspace = before }()
	pl.Keyspace = a.Keyspace
	t, err := pl.ResolveType(s.StateType)
	if err != nil {
		return err
	}
	x, err := pl.Term(s.InitCond, expr.ColumnSpec{Keyspace: a.Keyspace, Table: a.Name, Name: "(dummy)", Type: t})
	if err != nil {
		return err
	}
	v, err := x.Eval(pl.Env, nil)
	if err != nil || v.Bytes == nil {
		return err
	}
	if k := t.Kind; len(v.Bytes) == 0 && k != types.Text && k != types.ASCII && k != types.Blob {
		return helenus.Invalid("INITCOND must not be empty for all types except TEXT, ASCII, BLOB")
	}
	a.Initial = v.Bytes
	a.InitialText, err = pl.Env.FormatLiteral(t, v.Bytes)
	return err
}

// checkRenamedFields rejects renaming the fields of a type that an aggregate's INITCOND uses, because the text of the
// INITCOND contains the field names.
func (pl *Planner) checkRenamedFields(keyspace, name string) error {
	ks := pl.Schema.Keyspaces[keyspace]
	if ks == nil {
		return nil
	}
	var users []string
	for _, a := range ks.SortedAggregates() {
		uses := false
		schema.Uses(a.StateType, func(used string) { uses = uses || used == name })
		if uses && a.Initial != nil {
			users = append(users, keyspace+"."+a.Name)
		}
	}
	if users != nil {
		return helenus.Invalid("Cannot alter user type %s.%s as it is still used in INITCOND by aggregates %s",
			keyspace, name, strings.Join(users, ", "))
	}
	return nil
}

func (pl *Planner) planDropFunction(s *parse.DropObject) (*Definition, error) {
	ks, err := pl.KeyspaceOf(s.Name)
	if err != nil {
		return nil, err
	}
	m := ddl.DropFunction{
		Keyspace:  ks,
		Name:      s.Name.Name,
		HasArgs:   s.HasArgs,
		Aggregate: s.Kind == "AGGREGATE",
		IfExists:  s.IfExists,
	}
	m.Args, err = pl.argumentTypes(ks, "Argument", s.Args...)
	if err != nil {
		return nil, err
	}
	d := define("DROPPED", s.Kind, ks, m.Name, m)
	args := m.Args
	if k := pl.Schema.Keyspaces[ks]; k != nil && !m.HasArgs {
		if f := k.FunctionsNamed(m.Name); len(f) == 1 && !m.Aggregate {
			args = f[0].Args
		}
		if a := k.AggregatesNamed(m.Name); len(a) == 1 && m.Aggregate {
			args = a[0].Args
		}
	}
	d.Event.Args = ddl.TypeTexts(args)
	d.Function = pl.functionResource(ks, m.Name, args)
	return d, nil
}

// The maximum lengths of COMMENT ON and SECURITY LABEL, in characters.
const (
	commentMax = 128
	labelMax   = 48
)

func (pl *Planner) planAnnotation(s *parse.Annotation) (*Definition, error) {
	ks := s.Name.Keyspace
	if s.On != "KEYSPACE" {
		var err error
		if ks, err = pl.KeyspaceOf(s.Name); err != nil {
			return nil, err
		}
	}

	what, most := "Comment", commentMax
	if s.Label {
		what, most = "Security label", labelMax
	}
	if s.Text == "" && !s.Null {
		return nil, helenus.Invalid("%s cannot be empty; IS NULL removes it", what)
	}
	if len([]rune(s.Text)) > most {
		return nil, helenus.Invalid("%s length (%d) exceeds maximum allowed length (%d)", what, len([]rune(s.Text)),
			most)
	}

	target := map[string]string{"COLUMN": "TABLE", "FIELD": "TYPE"}[s.On]
	if target == "" {
		target = s.On
	}
	d := define("UPDATED", target, ks, s.Name.Name,
		ddl.Annotate{Keyspace: ks, Object: s.On, Name: s.Name.Name, Part: s.Part, Label: s.Label, Text: s.Text})
	if s.Provider != "" {
		pl.warn("Security label provider '%s' is not implemented; the label is kept without one", s.Provider)
	}
	return d, nil
}
