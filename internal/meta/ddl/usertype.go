package ddl

import (
	"maps"
	"slices"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

func (c CreateType) apply(s *Catalog) (*Catalog, error) {
	if err := Guard(s.Schema, "CREATE", c.Keyspace, AllTables); err != nil {
		return nil, err
	}
	ks := s.Schema.Keyspaces[c.Keyspace]
	switch {
	case ks == nil:
		return nil, noKeyspace(c.Keyspace)
	case ks.Types[c.Name] != nil && c.IfNotExists:
		return s, nil
	case ks.Types[c.Name] != nil:
		return nil, invalid("A user type with name '%s' already exists", c.Name)
	}
	t := &types.Type{Kind: types.UDT, Keyspace: c.Keyspace, Name: c.Name}
	if name, found := Repeated(c.Fields, definedName); found {
		return nil, invalid("Duplicate field name '%s' in type '%s'", name, c.Name)
	}
	for _, f := range c.Fields {
		typ, err := resolveField(f.Type, ks)
		if err != nil {
			return nil, err
		}
		t.FieldNames = append(t.FieldNames, f.Name)
		t.Elems = append(t.Elems, typ)
	}
	return s.withKeyspace(ks.WithType(t)), nil
}

func resolveField(t *types.Type, ks *schema.Keyspace) (*types.Type, error) {
	switch {
	case t.Kind == types.Counter:
		return nil, invalid("A user type cannot contain counters")
	case t.Kind == types.UDT && !t.Frozen:
		return nil, invalid("A user type cannot contain non-frozen UDTs")
	}
	return resolve(t, ks)
}

// alteredType returns a copy of a type for the caller to modify. If the type does not exist and ifExists is set, it
// returns nil and no error.
func (ca *Catalog) alteredType(keyspace, name string, ifExists bool) (*types.Type, error) {
	if err := Guard(ca.Schema, "ALTER", keyspace, AllTables); err != nil {
		return nil, err
	}
	if ks := ca.Schema.Keyspaces[keyspace]; ks != nil && ks.Types[name] != nil {
		t := *ks.Types[name]
		t.FieldNames, t.Elems = slices.Clone(t.FieldNames), slices.Clone(t.Elems)
		return &t, nil
	}
	if ifExists {
		return nil, nil
	}
	return nil, invalid("Type %s.%s doesn't exist", keyspace, name)
}

func (f AddField) apply(s *Catalog) (*Catalog, error) {
	t, err := s.alteredType(f.Keyspace, f.Type, f.IfExists)
	if t == nil {
		return s, err
	}

	ks := s.Schema.Keyspaces[f.Keyspace]
	if slices.Contains(t.FieldNames, f.Field.Name) {
		if f.IfNotExists {
			return s, nil
		}
		return nil, invalid("Cannot add field %s to type %s.%s: a field with name %s already exists",
			f.Field.Name, f.Keyspace, f.Type, f.Field.Name)
	}

	typ, err := resolveField(f.Field.Type, ks)
	if err != nil {
		return nil, err
	}
	if usesDeep(typ, f.Type) {
		text := strings.Replace(typ.String(), types.QuoteName(typ.Name), f.Keyspace+"."+types.QuoteName(typ.Name), 1)
		return nil, invalid("Cannot add new field %s of type %s to user type %s.%s as it would create a "+
			"circular reference",
			f.Field.Name, text, f.Keyspace, f.Type)
	}
	if keyed := keyedBy(ks, f.Type); len(keyed) > 0 {
		return nil, invalid("Cannot add new field %s of type %s to user type %s.%s as the type is being used in "+
			"partition key by the following tables: %s", f.Field.Name, typ, f.Keyspace, f.Type,
			strings.Join(keyed, ", "))
	}

	t.FieldNames, t.Elems = append(t.FieldNames, f.Field.Name), append(t.Elems, typ)
	return s.withUserType(t), nil
}

// keyedBy returns the tables whose partition key contains a user-defined type. Adding a field to the type would change
// the tokens of their partitions.
func keyedBy(ks *schema.Keyspace, name string) (tables []string) {
	for _, t := range ks.SortedTables() {
		if slices.ContainsFunc(t.PartitionKey, func(col *schema.Column) bool { return usesDeep(col.Type, name) }) {
			tables = append(tables, t.QualifiedName())
		}
	}
	return tables
}

// usesDeep reports whether t refers to a user-defined type at any depth.
func usesDeep(t *types.Type, name string) (found bool) {
	schema.Uses(t, func(n string) { found = found || n == name })
	return found
}

func (rf RenameFields) apply(s *Catalog) (*Catalog, error) {
	t, err := s.alteredType(rf.Keyspace, rf.Type, rf.IfExists)
	if t == nil {
		return s, err
	}

	// Several fields may have the same name until the statement ends. The first of them is the one to be renamed.
	positions := make(map[string][]int)
	for i, name := range t.FieldNames {
		positions[name] = append(positions[name], i)
	}

	var done []Rename
	for _, r := range rf.Renames {
		if len(positions[r.From]) == 0 {
			if rf.IfFieldExists {
				continue
			}
			//nolint:misspell // Cassandra's own spelling
			return nil, invalid("Unkown field %s in user type %s.%s", r.From, rf.Keyspace,
				rf.Type)
		}
		i := positions[r.From][0]
		positions[r.From] = positions[r.From][1:]
		at, _ := slices.BinarySearch(positions[r.To], i)
		positions[r.To] = slices.Insert(positions[r.To], at, i)
		t.FieldNames[i] = r.To
		done = append(done, r)
	}

	// Cassandra, too, prints the keyspace instead of the type.
	if name, found := Repeated(t.FieldNames, itself); found {
		return nil, invalid("Duplicate field name %s in type %s", name, rf.Keyspace)
	}
	if len(done) == 0 {
		return s, nil
	}
	return s.withNotesMoved(rf.Keyspace, "FIELD", rf.Type, done).withUserType(t), nil
}

// withUserType replaces the definition of a type, and updates every type, column and function that uses it.
func (ca *Catalog) withUserType(def *types.Type) *Catalog {
	old := ca.Schema.Keyspaces[def.Keyspace]
	ks := old.WithType(def)
	for _, name := range slices.Sorted(maps.Keys(old.Types)) {
		if name != def.Name {
			t := old.Types[name]
			fields := slices.Clone(t.Elems)
			for i := range fields {
				fields[i] = replaceUserType(fields[i], def)
			}
			if !slices.Equal(fields, t.Elems) {
				n := *t
				n.Elems = fields
				ks = ks.WithType(&n)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(old.Tables)) {
		if t := updateColumnTypes(old.Tables[name], def); t != old.Tables[name] {
			ks = ks.WithTable(t)
		}
	}
	return ca.withKeyspace(updateFunctionTypes(ks, def))
}

// updateFunctionTypes updates the functions and aggregates that use a changed type.
func updateFunctionTypes(ks *schema.Keyspace, def *types.Type) *schema.Keyspace {
	renewed := func(in []*types.Type) []*types.Type {
		out := slices.Clone(in)
		for i := range out {
			out[i] = replaceUserType(out[i], def)
		}
		return out
	}
	for _, f := range ks.SortedFunctions() {
		n := *f
		n.Args, n.Returns = renewed(f.Args), replaceUserType(f.Returns, def)
		if !slices.Equal(n.Args, f.Args) || n.Returns != f.Returns {
			ks = ks.WithFunction(&n)
		}
	}
	for _, a := range ks.SortedAggregates() {
		n := *a
		n.Args = renewed(a.Args)
		n.Returns = replaceUserType(a.Returns, def)
		n.StateType = replaceUserType(a.StateType, def)
		if !slices.Equal(n.Args, a.Args) || n.Returns != a.Returns || n.StateType != a.StateType {
			ks = ks.WithAggregate(&n)
		}
	}
	return ks
}

func updateColumnTypes(t *schema.Table, def *types.Type) *schema.Table {
	n, changed := *t, false
	for _, group := range []*[]*schema.Column{&n.PartitionKey, &n.Clustering, &n.Statics, &n.Regulars} {
		*group = slices.Clone(*group)
		for i, c := range *group {
			if typ := replaceUserType(c.Type, def); typ != c.Type {
				col := *c
				col.Type = typ
				(*group)[i], changed = &col, true
			}
		}
	}
	if !changed {
		return t
	}
	return n.Finish()
}

func (d DropType) apply(s *Catalog) (*Catalog, error) {
	if err := Guard(s.Schema, "DROP", d.Keyspace, AllTables); err != nil {
		return nil, err
	}

	ks := s.Schema.Keyspaces[d.Keyspace]
	if ks == nil || ks.Types[d.Name] == nil {
		if d.IfExists {
			return s, nil
		}
		return nil, invalid("Type '%s.%s' doesn't exist", d.Keyspace, d.Name)
	}

	var users []string
	for _, f := range ks.SortedFunctions() {
		if slices.ContainsFunc(append(f.Args[:len(f.Args):len(f.Args)], f.Returns),
			func(t *types.Type) bool { return usesDeep(t, d.Name) }) {
			users = append(users, f.Name)
		}
	}
	if len(users) > 0 {
		return nil, inUse(d, "functions", users)
	}

	for _, t := range ks.SortedTypes() {
		if t.Name != d.Name && slices.ContainsFunc(t.Elems, func(e *types.Type) bool { return usesDeep(e, d.Name) }) {
			users = append(users, t.Name)
		}
	}
	if len(users) > 0 {
		return nil, inUse(d, "user types", users)
	}

	for _, t := range ks.SortedTables() {
		if slices.ContainsFunc(t.AllColumns(), func(col *schema.Column) bool { return usesDeep(col.Type, d.Name) }) {
			users = append(users, t.Name)
		}
	}
	if len(users) > 0 {
		return nil, inUse(d, "tables", users)
	}

	return s.withKeyspace(withoutNotes(ks, "TYPE", "FIELD", d.Name, nil).WithoutType(d.Name)), nil
}

func inUse(c DropType, what string, users []string) error {
	return invalid("Cannot drop user type '%s.%s' as it is still used by %s %s", c.Keyspace, c.Name, what,
		strings.Join(users, ", "))
}
