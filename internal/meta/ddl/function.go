package ddl

import (
	"slices"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// CreateFunction is CREATE FUNCTION. Apply does not compile the body; the node that proposes the statement has already
// done so.
type CreateFunction struct {
	Function    schema.Function
	OrReplace   bool
	IfNotExists bool
}

// CreateAggregate is CREATE AGGREGATE. Apply fills in the aggregate's Returns, and the proposer fills in its
// InitialText.
type CreateAggregate struct {
	Aggregate   schema.Aggregate
	OrReplace   bool
	IfNotExists bool
}

// DropFunction is DROP FUNCTION and DROP AGGREGATE.
type DropFunction struct {
	Keyspace  string
	Name      string
	HasArgs   bool
	Args      []*types.Type
	Aggregate bool
	IfExists  bool
}

// Kind implements Statement.
func (CreateFunction) Kind() string { return "create_function" }

// Kind implements Statement.
func (CreateAggregate) Kind() string { return "create_aggregate" }

// Kind implements Statement.
func (DropFunction) Kind() string { return "drop_function" }

// ResolveTypes returns argument types as they are stored, with user types and class names looked up.
func ResolveTypes(in []*types.Type, ks *schema.Keyspace) (out []*types.Type, err error) {
	for _, t := range in {
		r, err := resolve(t, ks)
		if err != nil {
			return nil, err
		}
		out = append(out, r)
	}
	return out, nil
}

// userKeyspace returns an error for a system keyspace, in which users cannot define functions.
func userKeyspace(name string) error {
	if IsSystemKeyspace(name) {
		return invalid("System keyspace '%s' is not user-modifiable", name)
	}
	return nil
}

var errReplaceAndNotExists = invalid("Cannot use both 'OR REPLACE' and 'IF NOT EXISTS' directives")

func (c CreateFunction) apply(s *Catalog) (*Catalog, error) {
	f := c.Function
	if err := userKeyspace(f.Keyspace); err != nil {
		return nil, err
	}

	ks := s.Schema.Keyspaces[f.Keyspace]
	switch {
	case c.IfNotExists && c.OrReplace:
		return nil, errReplaceAndNotExists
	case ks == nil:
		return nil, invalid("Keyspace '%s' doesn't exist", f.Keyspace)
	}
	if err := CheckArgumentNames(&f); err != nil {
		return nil, err
	}

	var err error
	f.Args, err = ResolveTypes(f.Args, ks)
	if err != nil {
		return nil, err
	}
	f.Returns, err = resolve(f.Returns, ks)
	if err != nil {
		return nil, err
	}

	if ks.Aggregates[f.Signature()] != nil {
		return nil, invalid("Function '%s' cannot replace an aggregate", f.Name)
	}
	if have := ks.Functions[f.Signature()]; have != nil {
		switch {
		case c.IfNotExists:
			return s, nil
		case !c.OrReplace:
			return nil, invalid("Function '%s' already exists", f.Name)
		case have.CalledOnNullInput != f.CalledOnNullInput:
			return nil, invalid("Function '%s' must have %s directive", f.Name,
				map[bool]string{true: "CALLED ON NULL INPUT", false: "RETURNS NULL ON NULL INPUT"}[f.CalledOnNullInput])
		case !have.Returns.Equal(f.Returns):
			return nil, invalid("Cannot replace function '%s', the new return type %s is not compatible with the "+
				"return type %s of existing function",
				f.Name, f.Returns, have.Returns)
		}
	}

	return s.withKeyspace(ks.WithFunction(&f)), nil
}

func (c CreateAggregate) apply(s *Catalog) (*Catalog, error) {
	a := c.Aggregate
	if err := userKeyspace(a.Keyspace); err != nil {
		return nil, err
	}

	ks := s.Schema.Keyspaces[a.Keyspace]
	switch {
	case c.IfNotExists && c.OrReplace:
		return nil, errReplaceAndNotExists
	case ks == nil:
		return nil, invalid("Keyspace '%s' doesn't exist", a.Keyspace)
	}

	var err error
	a.Args, err = ResolveTypes(a.Args, ks)
	if err != nil {
		return nil, err
	}
	a.StateType, err = resolve(a.StateType, ks)
	if err != nil {
		return nil, err
	}
	if err := bindAggregate(ks, &a); err != nil {
		return nil, err
	}

	if ks.Functions[a.Signature()] != nil {
		return nil, invalid("Aggregate '%s' cannot replace a function", a.Name)
	}
	if have := ks.Aggregates[a.Signature()]; have != nil {
		switch {
		case c.IfNotExists:
			return s, nil
		case !c.OrReplace:
			return nil, invalid("Aggregate '%s' already exists", a.Name)
		case !have.Returns.Equal(a.Returns):
			return nil, invalid("Cannot replace aggregate '%s', the new return type %s isn't compatible with the "+
				"return type %s of existing function",
				a.Name, a.Returns, have.Returns)
		}
	}

	return s.withKeyspace(ks.WithAggregate(&a)), nil
}

// bindAggregate finds the functions of an aggregate, and from them its return type.
func bindAggregate(ks *schema.Keyspace, a *schema.Aggregate) error {
	full := func(name string, args []*types.Type) string {
		return ks.Name + "." + name + "(" + schema.TypeList(args) + ")"
	}

	args := append([]*types.Type{a.StateType}, a.Args...)
	state := ks.Functions[schema.Signature(a.State, args)]
	what := full(a.State, args)
	switch {
	case state == nil && ks.Aggregates[schema.Signature(a.State, args)] != nil:
		return invalid("State function %s isn't a scalar function", what)
	case state == nil:
		return invalid("State function %s doesn't exist", what)
	case !state.Returns.Equal(a.StateType):
		return invalid("State function %s return type must be the same as the first argument type - check STYPE, "+
			"argument and return types", what)
	}

	a.Returns = a.StateType
	if a.Final != "" {
		args := args[:1]
		final := ks.Functions[schema.Signature(a.Final, args)]
		switch {
		case final == nil && ks.Aggregates[schema.Signature(a.Final, args)] != nil:
			return invalid("Final function %s isn't a scalar function", full(a.Final, args))
		case final == nil:
			return invalid("Final function %s doesn't exist", full(a.Final, args))
		}
		a.Returns = final.Returns
	}

	if !state.CalledOnNullInput && a.Initial == nil {
		return invalid("Cannot create aggregate '%s' without INITCOND because state function %s.%s does not accept "+
			"'null' arguments", a.Name, ks.Name, a.State)
	}
	return nil
}

func (d DropFunction) apply(s *Catalog) (*Catalog, error) {
	kind := "Function"
	if d.Aggregate {
		kind = "Aggregate"
	}
	if err := userKeyspace(d.Keyspace); err != nil {
		return nil, err
	}

	name := d.Keyspace + "." + d.Name
	if d.HasArgs {
		name += "(" + schema.TypeList(d.Args) + ")"
	}

	ks := s.Schema.Keyspaces[d.Keyspace]
	var found []string
	if ks != nil {
		args, err := ResolveTypes(d.Args, ks)
		if err != nil {
			return nil, err
		}
		wanted := schema.Signature(d.Name, args)
		for _, signature := range d.named(ks) {
			if !d.HasArgs || signature == wanted {
				found = append(found, signature)
			}
		}
	}

	switch {
	case len(found) > 1:
		upper := strings.ToUpper(kind)
		return nil, invalid("'DROP %s %s' matches multiple function definitions; specify the argument types by "+
			"issuing a statement like 'DROP %s %s (type, type, ...)'. You can use cqlsh 'DESCRIBE %s %s' command to "+
			"find all overloads", upper,
			d.Name, upper, d.Name, upper, d.Name)
	case len(found) == 0 && d.IfExists:
		return s, nil
	case len(found) == 0:
		return nil, invalid("%s '%s' doesn't exist", kind, name)
	}

	if f := ks.Functions[found[0]]; f != nil && !d.Aggregate {
		if err := checkUnused(ks, f, name); err != nil {
			return nil, err
		}
	}
	return s.withKeyspace(ks.WithoutFunction(found[0])), nil
}

// named returns the signatures of all functions with this name.
func (d DropFunction) named(ks *schema.Keyspace) (out []string) {
	if d.Aggregate {
		for _, a := range ks.AggregatesNamed(d.Name) {
			out = append(out, a.Signature())
		}
		return out
	}
	for _, f := range ks.FunctionsNamed(d.Name) {
		out = append(out, f.Signature())
	}
	return out
}

// checkUnused returns an error if an aggregate or a column mask still uses a function.
func checkUnused(ks *schema.Keyspace, f *schema.Function, name string) error {
	var users []string
	for _, a := range ks.SortedAggregates() {
		isState := a.State == f.Name &&
			schema.Signature(a.State, append([]*types.Type{a.StateType}, a.Args...)) == f.Signature()
		isFinal := a.Final == f.Name && schema.Signature(a.Final, []*types.Type{a.StateType}) == f.Signature()
		if isState || isFinal {
			users = append(users, ks.Name+"."+a.Name)
		}
	}
	if len(users) > 0 {
		return invalid("Function '%s' is still referenced by aggregates %s", name, strings.Join(users, ", "))
	}
	if users = MaskedWith(ks, f.Name); len(users) > 0 {
		return invalid("Function '%s' is still referenced by column masks in tables %s", name,
			strings.Join(users, ", "))
	}
	return nil
}

// MaskedWith returns the tables of ks that have a mask with one of its functions, in any overload.
func MaskedWith(ks *schema.Keyspace, function string) (tables []string) {
	for _, t := range ks.SortedTables() {
		if slices.ContainsFunc(t.AllColumns(), func(c *schema.Column) bool {
			return c.Mask != nil && c.Mask.Keyspace == ks.Name && c.Mask.Name == function
		}) {
			tables = append(tables, t.Name)
		}
	}
	return tables
}
