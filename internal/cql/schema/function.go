package schema

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"helenus/internal/cql/types"
)

// Function is a user-defined function (UDF).
type Function struct {
	Keyspace, Name    string
	ArgNames          []string
	Args              []*types.Type
	Returns           *types.Type
	CalledOnNullInput bool
	Language, Body    string
}

// Aggregate is a user-defined aggregate (UDA). State and Final are the names of two functions in the same keyspace. The
// state function (SFUNC) is called for each row with the current state and the aggregate's arguments. The final
// function (FINALFUNC) converts the last state into the result.
type Aggregate struct {
	Keyspace, Name string
	Args           []*types.Type
	State          string
	StateType      *types.Type
	Final          string // if empty, the last state is the result
	Returns        *types.Type
	// Initial is the serialized initial state, and InitialText is its CQL literal. nil and "" mean null.
	Initial     []byte
	InitialText string
}

// Signature returns a function's name and argument types, which identify it within its keyspace.
func Signature(name string, args []*types.Type) string {
	return types.QuoteName(name) + "(" + TypeList(args) + ")"
}

// TypeList formats types as a comma-separated CQL list.
func TypeList(args []*types.Type) string {
	var texts []string
	for _, a := range args {
		texts = append(texts, a.String())
	}
	return strings.Join(texts, ", ")
}

// Signature returns the string that identifies f within its keyspace.
func (f *Function) Signature() string { return Signature(f.Name, f.Args) }

// Signature returns the string that identifies a within its keyspace.
func (a *Aggregate) Signature() string { return Signature(a.Name, a.Args) }

// FunctionsNamed returns all overloads of a function, sorted by signature.
func (k *Keyspace) FunctionsNamed(name string) []*Function {
	return slices.DeleteFunc(k.SortedFunctions(), func(f *Function) bool { return f.Name != name })
}

// AggregatesNamed returns all overloads of an aggregate, sorted by signature.
func (k *Keyspace) AggregatesNamed(name string) []*Aggregate {
	return slices.DeleteFunc(k.SortedAggregates(), func(a *Aggregate) bool { return a.Name != name })
}

// SortedFunctions returns the functions, sorted by signature.
func (k *Keyspace) SortedFunctions() []*Function { return byKey(k.Functions) }

// SortedAggregates returns the aggregates, sorted by signature.
func (k *Keyspace) SortedAggregates() []*Aggregate { return byKey(k.Aggregates) }

func byKey[V any](m map[string]V) (out []V) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		out = append(out, m[key])
	}
	return out
}

// WithFunction returns a Keyspace in which a function is replaced or added.
func (k *Keyspace) WithFunction(f *Function) *Keyspace {
	c := *k
	c.Functions = with(k.Functions, f.Signature(), f)
	return &c
}

// WithAggregate returns a Keyspace in which an aggregate is replaced or added.
func (k *Keyspace) WithAggregate(a *Aggregate) *Keyspace {
	c := *k
	c.Aggregates = with(k.Aggregates, a.Signature(), a)
	return &c
}

// WithoutFunction returns a copy of k without the function or aggregate that has the given signature.
func (k *Keyspace) WithoutFunction(signature string) *Keyspace {
	c := *k
	c.Functions, c.Aggregates = maps.Clone(k.Functions), maps.Clone(k.Aggregates)
	delete(c.Functions, signature)
	delete(c.Aggregates, signature)
	return &c
}

func with[V any](m map[string]V, key string, v V) map[string]V {
	out := make(map[string]V, len(m)+1)
	maps.Copy(out, m)
	out[key] = v
	return out
}

// CreateStatement renders the function.
func (f *Function) CreateStatement() string {
	var args []string
	for i, a := range f.Args {
		args = append(args, types.QuoteName(f.ArgNames[i])+" "+a.String())
	}
	null := "RETURNS NULL"
	if f.CalledOnNullInput {
		null = "CALLED"
	}
	return "CREATE FUNCTION " + types.QuoteName(f.Keyspace) + "." + types.QuoteName(f.Name) + "(" + strings.Join(args,
		", ") + ")\n    " +
		null + " ON NULL INPUT\n    RETURNS " + f.Returns.String() + "\n    LANGUAGE " + f.Language + "\n    AS $$" +
		f.Body + "$$;"
}

// CreateStatement renders the aggregate.
func (a *Aggregate) CreateStatement() string {
	s := "CREATE AGGREGATE " + types.QuoteName(a.Keyspace) + "." + types.QuoteName(a.Name) + "(" + TypeList(a.Args) +
		")\n    SFUNC " +
		types.QuoteName(a.State) + "\n    STYPE " + a.StateType.String()
	if a.Final != "" {
		s += "\n    FINALFUNC " + types.QuoteName(a.Final)
	}
	if a.Initial != nil {
		s += "\n    INITCOND " + a.InitialText
	}
	return s + ";"
}

// Mask is a column's dynamic data masking function, which applies to roles without the UNMASK permission.
type Mask struct {
	Keyspace, Name string
	// Args are the arguments after the column value, as CQL literals. "" is null.
	Args  []string
	Types []*types.Type
}

// String formats the mask as it appears after MASKED WITH.
func (m *Mask) String() string {
	var args []string
	for _, a := range m.Args {
		args = append(args, cmp.Or(a, "null"))
	}
	return types.QuoteName(m.Keyspace) + "." + types.QuoteName(m.Name) + "(" + strings.Join(args, ", ") + ")"
}

// Note holds the COMMENT and SECURITY LABEL of a schema object.
type Note struct{ Comment, Label string }

// NoteKey returns the key of an object in Keyspace.Notes. kind is KEYSPACE, TABLE, COLUMN, TYPE or FIELD. name and part
// are empty where they do not apply.
func NoteKey(kind, name, part string) string { return kind + "\x00" + name + "\x00" + part }

// WithNote returns a copy of k with the note for key replaced. An empty note is removed.
func (k *Keyspace) WithNote(key string, n Note) *Keyspace {
	c := *k
	c.Notes = with(k.Notes, key, n)
	if n == (Note{}) {
		delete(c.Notes, key)
	}
	return &c
}

// NoteStatements returns the COMMENT ON and SECURITY LABEL ON statements for the named object and its parts. kind and
// partKind are as in NoteKey: for example, TABLE and COLUMN, or TYPE and FIELD.
func (k *Keyspace) NoteStatements(kind, partKind, name string) (out []string) {
	for _, key := range slices.Sorted(maps.Keys(k.Notes)) {
		parts := strings.Split(key, "\x00")
		if parts[1] != name || (parts[0] != kind && parts[0] != partKind) {
			continue
		}
		on := parts[0] + " " + types.QuoteName(k.Name)
		for _, p := range parts[1:] {
			if p != "" {
				on += "." + types.QuoteName(p)
			}
		}
		n := k.Notes[key]
		if n.Comment != "" {
			out = append(out, "COMMENT ON "+on+" IS "+Literal(n.Comment)+";")
		}
		if n.Label != "" {
			out = append(out, "SECURITY LABEL ON "+on+" IS "+Literal(n.Label)+";")
		}
	}
	return out
}
