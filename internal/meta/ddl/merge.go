package ddl

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// Merge returns the schema with the contents of a keyspace from elsewhere, such as a backup, added to it.
//
//   - A missing keyspace is created. An existing one keeps its options.
//   - A table replaces the table of the same name, whose indexes and views are dropped.
//   - An index or view whose name is taken gets a numeric suffix.
//   - Missing types, functions and aggregates are created. An existing type is replaced only if nothing uses it any
//     more. Otherwise it must be able to read the values of the added type, as it can after ALTER TYPE.
func (ca *Catalog) Merge(incoming *schema.Keyspace) (_ *schema.Schema, err error) {
	if ca.Schema.Keyspaces[incoming.Name] == nil {
		replication := map[string]string{"class": incoming.Replication.Class}
		maps.Copy(replication, incoming.Replication.Options)
		create := CreateKeyspace{Name: incoming.Name, Properties: []Property{
			{Name: "replication", IsMap: true, Map: replication},
			{Name: "durable_writes", Text: fmt.Sprint(incoming.DurableWrites)},
		}}
		if ca, err = create.apply(ca); err != nil {
			return nil, err
		}
		created := ca.Schema.Keyspaces[incoming.Name]
		created = copyNotes(created, incoming, "KEYSPACE", "" /* partKind */, "" /* name */, "" /* newName */)
		ca = ca.withKeyspace(created)
	}

	if ca, err = ca.withoutReplaced(incoming); err != nil {
		return nil, err
	}
	if ca, incoming, err = ca.mergeTypes(incoming); err != nil {
		return nil, err
	}

	ks := ca.Schema.Keyspaces[incoming.Name]
	for _, f := range incoming.SortedFunctions() {
		if ks.Functions[f.Signature()] == nil && ks.Aggregates[f.Signature()] == nil {
			ks = ks.WithFunction(f)
		}
	}
	for _, a := range incoming.SortedAggregates() {
		if ks.Functions[a.Signature()] == nil && ks.Aggregates[a.Signature()] == nil {
			ks = ks.WithAggregate(a)
		}
	}

	if ks, err = ca.addTables(ks, incoming); err != nil {
		return nil, err
	}
	return ca.Schema.With(ks), nil
}

// CheckMergedFunctions returns an error if Merge has bound an incoming aggregate or column mask to an existing function
// that has the same name as the incoming function, but another definition. before and after are the keyspace before and
// after the merge; before may be nil.
func CheckMergedFunctions(before, after, incoming *schema.Keyspace) error {
	if before == nil {
		return nil
	}
	const remedy = "choose another keyspace, or drop that function"
	for _, def := range incoming.SortedAggregates() {
		if a := after.Aggregates[def.Signature()]; a != nil {
			if bound := *a; bindAggregate(after, &bound) != nil || !bound.Returns.Equal(a.Returns) {
				return invalid("Cannot add aggregate %s.%s: its state or final function exists with another "+
					"definition; %s", incoming.Name, a.Name, remedy)
			}
		}
	}
	for _, f := range incoming.SortedFunctions() {
		for _, table := range MaskedWith(incoming, f.Name) {
			// A function that already masks the live columns is trusted, because changing it requires the permission to
			// alter their table.
			trusted := stillMasks(f, incoming.Tables[table], before.Tables[table])
			now := after.Functions[f.Signature()]
			fits := now != nil && now.Returns.String() == f.Returns.String()
			sameOverloads := func() bool { return slices.Equal(overloads(after, f.Name), overloads(incoming, f.Name)) }
			usable := fits && (trusted || sameOverloads())
			if !usable {
				return invalid("Cannot add table %s.%s: function %s, which masks a column, exists with another "+
					"definition; %s", incoming.Name, table, f.Name, remedy)
			}
		}
	}
	return nil
}

// stillMasks reports whether each column of t that is masked with an overload of f is masked with the same overload in
// the live table. live may be nil.
func stillMasks(f *schema.Function, t, live *schema.Table) bool {
	called := func(c *schema.Column) string {
		if c == nil || c.Mask == nil || c.Mask.Keyspace != t.Keyspace || c.Mask.Name != f.Name {
			return ""
		}
		return strings.Join(TypeTexts(append([]*types.Type{c.Type}, c.Mask.Types...)), ", ")
	}
	return live != nil && !slices.ContainsFunc(t.AllColumns(), func(c *schema.Column) bool {
		return called(c) != "" && called(c) != called(live.Column(c.Name))
	})
}

// overloads returns the CREATE statements of the functions and aggregates with a name.
func overloads(ks *schema.Keyspace, name string) (statements []string) {
	for _, f := range ks.FunctionsNamed(name) {
		statements = append(statements, f.CreateStatement())
	}
	for _, a := range ks.AggregatesNamed(name) {
		statements = append(statements, a.CreateStatement())
	}
	return statements
}

// withoutReplaced drops each existing table that has the name of an incoming table, along with its views.
func (ca *Catalog) withoutReplaced(incoming *schema.Keyspace) (*Catalog, error) {
	ks := ca.Schema.Keyspaces[incoming.Name]
	for _, t := range incoming.SortedTables() {
		if old := ks.Tables[t.Name]; t.View == nil && old != nil && old.View == nil {
			for _, v := range ca.Schema.ViewsOf(old) {
				ks = ks.WithoutTable(v.Name)
			}
			ks = withoutNotes(ks, "TABLE", "COLUMN", t.Name, nil /* parts */).WithoutTable(t.Name)
		}
	}
	for _, t := range incoming.SortedTables() {
		if t.View == nil && ks.Tables[t.Name] != nil {
			return nil, invalid("Cannot add table %s: a materialized view has that name; drop the view or choose "+
				"another name", t.QualifiedName())
		}
	}
	return ca.withKeyspace(ks), nil
}

// mergeTypes adds the incoming types to the schema. It also returns the incoming keyspace, changed to use the existing
// definition of each type that the schema keeps.
func (ca *Catalog) mergeTypes(incoming *schema.Keyspace) (*Catalog, *schema.Keyspace, error) {
	order := incoming.TypesInOrder()
	for _, u := range slices.Backward(order) { // a type can be dropped only after the types that contain it
		if old := ca.Schema.Keyspaces[incoming.Name].Types[u.Name]; old != nil && !old.Equal(u) {
			if next, errInUse := (DropType{Keyspace: incoming.Name, Name: u.Name}).apply(ca); errInUse == nil {
				ca = next
			}
		}
	}
	ks := ca.Schema.Keyspaces[incoming.Name]
	for _, u := range order {
		u = incoming.Types[u.Name] // its fields may have been updated
		switch old := ks.Types[u.Name]; {
		case old == nil:
			ks = copyNotes(ks.WithType(u), incoming, "TYPE", "FIELD", u.Name, u.Name)
		case old.Equal(u):
		case !canStandIn(old, u, incoming):
			return nil, nil, invalid("Cannot add type %s.%s: a type of that name with other fields is in use; "+
				"choose another keyspace, or drop what uses the type", incoming.Name, u.Name)
		default:
			incoming = ca.withKeyspace(incoming).withUserType(old).Schema.Keyspaces[incoming.Name]
		}
	}
	return ca.withKeyspace(ks), incoming, nil
}

// canStandIn reports whether the incoming keyspace can use an existing type in place of its own type u.
func canStandIn(existing, u *types.Type, incoming *schema.Keyspace) bool {
	if len(existing.Elems) < len(u.Elems) {
		return false
	}
	if !slices.EqualFunc(existing.Elems[:len(u.Elems)], u.Elems, (*types.Type).Equal) {
		return false
	}
	// More fields would change the tokens of the tables that have the type in their partition key.
	return len(existing.Elems) == len(u.Elems) || len(keyedBy(incoming, u.Name)) == 0
}

// addTables adds the incoming tables and views to ks. No table in ks may have the name of an incoming base table.
func (ca *Catalog) addTables(ks, incoming *schema.Keyspace) (*schema.Keyspace, error) {
	added := schema.New(map[string]*schema.Keyspace{incoming.Name: incoming})
	for _, def := range incoming.SortedTables() {
		t := *def
		if t.View != nil {
			if base := added.Table(t.View.Base); base == nil || base.View != nil {
				return nil, invalid("Cannot add materialized view %s without its table", t.QualifiedName())
			}
			isTaken := func(name string) bool {
				byOtherIncoming := name != def.Name && incoming.Tables[name] != nil
				return ks.Tables[name] != nil || byOtherIncoming
			}
			for i := 1; isTaken(t.Name); i++ {
				t.Name = fmt.Sprintf("%s_%d", def.Name, i)
			}
		}
		t.Indexes = nil
		for _, x := range def.Indexes {
			x.Name = freeIndexNameLike(ks.WithTable(&t), x.Name)
			t.Indexes = append(t.Indexes, x)
		}
		slices.SortFunc(t.Indexes, func(a, b schema.Index) int { return cmp.Compare(a.Name, b.Name) })
		if ca.Schema.Table(t.ID) != nil {
			return nil, config("Table id %s is not free", t.ID)
		}
		if err := checkTable(t.Finish()); err != nil {
			return nil, err
		}
		ks = copyNotes(ks.WithTable(&t), incoming, "TABLE", "COLUMN", def.Name, t.Name)
	}
	return ks, nil
}

// copyNotes copies the comments and security labels of an object and its parts to the object newName of another
// keyspace.
func copyNotes(to, from *schema.Keyspace, kind, partKind, name, newName string) *schema.Keyspace {
	for key, n := range from.Notes {
		fields := strings.Split(key, "\x00") // see schema.NoteKey
		noteKind, noteName := fields[0], fields[1]
		if noteName == name && (noteKind == kind || noteKind == partKind) {
			to = to.WithNote(schema.NoteKey(noteKind, newName, fields[2]), n)
		}
	}
	return to
}
