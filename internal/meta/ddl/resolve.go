package ddl

import (
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// resolve validates a type and fills in the fields of the user-defined types in it, which must belong to ks.
func resolve(t *types.Type, ks *schema.Keyspace) (*types.Type, error) {
	if err := checkNesting(t); err != nil {
		return nil, err
	}
	r, err := lookUp(t, ks)
	if err != nil {
		return nil, err
	}
	if t.Frozen {
		r = r.Freeze()
	}
	return r, nil
}

// errCustomType returns the error for a class that is no CQL type. Cassandra's own classes are unsupported, and others
// get Cassandra's error for a class that does not exist.
func errCustomType(class string) error {
	name, _, _ := strings.Cut(strings.TrimPrefix(class, "org.apache.cassandra.db.marshal."), "(")
	switch name {
	case "CompositeType", "DynamicCompositeType", "LexicalUUIDType":
		return helenus.Unsupported("the type " + name + ", which has no CQL name; use a tuple or a blob")
	}
	return syntax("Error setting type %s: Unable to find abstract-type class '%s'", class, class)
}

// lookUp replaces the names of user-defined types in t with their definitions. It freezes the elements of tuples, as
// Cassandra does, but leaves the elements of vectors as the user wrote them.
func lookUp(t *types.Type, ks *schema.Keyspace) (*types.Type, error) {
	if t.Kind == types.UDT {
		if t.Keyspace != "" && t.Keyspace != ks.Name {
			return nil, invalid("Statement on keyspace %s cannot refer to a user type in keyspace %s; "+
				"user types can only be used in the keyspace they are defined in", ks.Name, t.Keyspace)
		}
		def := ks.Types[t.Name]
		if def == nil {
			return nil, invalid("Unknown type %s.%s", ks.Name, t.Name)
		}
		r := *def
		r.Frozen = t.Frozen
		return &r, nil
	}

	if t.Kind == types.Custom {
		known, _, err := types.ParseClass(t.Name)
		if err != nil || known.Kind == types.Custom {
			return nil, errCustomType(t.Name)
		}
		return known, nil
	}

	if len(t.Elems) == 0 {
		return t, nil
	}
	r := *t
	r.Elems = slices.Clone(t.Elems)
	for i, e := range t.Elems {
		elem, err := resolve(e, ks)
		if err != nil {
			return nil, err
		}
		if t.Kind == types.Tuple {
			elem = elem.Freeze()
		}
		r.Elems[i] = elem
	}
	return &r, nil
}

func checkNesting(t *types.Type) error {
	if t.Kind == types.Vector && t.Dimension < 1 {
		return invalid("vectors may only have positive dimensions; given %d", t.Dimension)
	}
	for i, e := range t.Elems {
		switch {
		case t.Kind == types.Tuple && e.Kind == types.Counter:
			return invalid("Counters are not allowed inside tuples")
		case !t.IsCollection():
		case e.Kind == types.Counter:
			return invalid("Counters are not allowed inside collections: %s", t)
		case e.Kind == types.Duration && t.Kind == types.Set:
			return invalid("Durations are not allowed inside sets: %s", t)
		case e.Kind == types.Duration && t.Kind == types.Map && i == 0:
			return invalid("Durations are not allowed as map keys: %s", t)
		case t.Frozen || !e.IsMultiCell():
		case e.Kind == types.UDT:
			return invalid("Non-frozen UDTs are not allowed inside collections: %s", t)
		default:
			return invalid("Non-frozen collections are not allowed inside collections: %s", t)
		}
	}
	return nil
}

// containsKind reports whether t is or contains a type of kind k.
func containsKind(t *types.Type, k types.Kind) bool {
	return t.Kind == k || slices.ContainsFunc(t.Elems, func(e *types.Type) bool { return containsKind(e, k) })
}

// hasComplexField reports whether t is a non-frozen user-defined type with a field that is a non-frozen collection.
// Such a type cannot be stored, because each field is one cell and cells cannot be nested.
func hasComplexField(t *types.Type) bool {
	return t.Kind == types.UDT && !t.Frozen && slices.ContainsFunc(t.Elems, (*types.Type).IsMultiCell)
}

// expandUserTypes replaces user types by tuples of their fields, so that a dropped column
// does not depend on types that may be dropped later.
func expandUserTypes(t *types.Type) *types.Type {
	if len(t.Elems) == 0 {
		return t
	}
	r := *t
	r.Elems = make([]*types.Type, len(t.Elems))
	for i, e := range t.Elems {
		r.Elems[i] = expandUserTypes(e)
	}
	if t.Kind == types.UDT {
		return types.TupleOf(r.Elems...).Freeze()
	}
	return &r
}

// replaceUserType returns t with the new definition def of a user type. It returns t itself
// if t does not use that type.
func replaceUserType(t, def *types.Type) *types.Type {
	if t.Kind == types.UDT && t.Name == def.Name {
		r := *def
		r.Frozen = t.Frozen
		if r.Frozen {
			return r.Freeze()
		}
		return &r
	}
	var elems []*types.Type
	for i, e := range t.Elems {
		if n := replaceUserType(e, def); n != e {
			if elems == nil {
				elems = slices.Clone(t.Elems)
			}
			elems[i] = n
		}
	}
	if elems == nil {
		return t
	}
	r := *t
	r.Elems = elems
	if r.Frozen || r.Kind == types.Tuple {
		return r.Freeze()
	}
	return &r
}

// readableAs reports whether values that were written as type old can be decoded as type t. A new column that has the
// name of a dropped one must pass this check, because SSTables may still hold the old values.
func readableAs(t, old *types.Type) bool {
	if t.IsMultiCell() != old.IsMultiCell() {
		return false
	}
	if t.Equal(old) {
		return true
	}

	if len(t.Elems) > 0 && t.Kind == old.Kind && t.Kind != types.UDT && len(t.Elems) == len(old.Elems) {
		same := func(i int) bool { return readableAs(t.Elems[i], old.Elems[i]) }
		for i := range t.Elems {
			if !same(i) {
				return false
			}
		}
		return t.Dimension == old.Dimension
	}

	if t.FixedLength() != old.FixedLength() {
		return false
	}
	switch t.Kind {
	case types.Blob:
		return true
	case types.Text:
		return old.Kind == types.ASCII
	case types.BigInt:
		return old.Kind == types.Timestamp || old.Kind == types.Time
	case types.Timestamp:
		return old.Kind == types.BigInt
	case types.Time:
		return old.Kind == types.BigInt
	case types.Date:
		return old.Kind == types.Int
	case types.UUID:
		return old.Kind == types.TimeUUID
	}
	return false
}
