package meta

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// CBOR can describe values that Apply never produces, such as a list type without an element type. The checks
// here reject them, so that corrupt or hostile input causes an error and not a panic in the code that uses it.

const (
	// typeDepthMax limits how deeply CQL types may be nested, well below what internal/codec can decode.
	typeDepthMax = 64
	// typePartsMax limits the number of nested fields and elements in a CQL type. Types are stored with their
	// user-defined types expanded, so a chain of types that each use the previous one twice would otherwise take
	// exponential space.
	typePartsMax = 20_000
)

// validateDefinitions runs the decoder's checks on a new schema before it is committed. A schema that could be stored
// but not decoded again would keep every node from starting. Only the objects that differ from old are checked.
func validateDefinitions(old, next *schema.Schema) error {
	for _, ks := range next.Sorted() {
		was := cmp.Or(old.Keyspaces[ks.Name], &schema.Keyspace{})
		if was == ks {
			continue
		}
		if err := cmp.Or(validateChanged(was.Types, ks.Types), validateChanged(was.Tables, ks.Tables),
			validateChanged(was.Functions, ks.Functions), validateChanged(was.Aggregates, ks.Aggregates)); err != nil {
			return helenus.Invalid("cannot change the schema of keyspace %s: %v", ks.Name, err)
		}
	}
	return nil
}

// validateChanged validates the objects in next that differ from those in old. If several are invalid, it returns the
// error of the one whose name sorts first, so that the result does not depend on map order.
func validateChanged[T any](old, next map[string]*T) (err error) {
	var first string
	for name, object := range next {
		if old[name] == object || (err != nil && name > first) {
			continue
		}
		if invalid := validateTree(reflect.ValueOf(object), false); invalid != nil {
			first, err = name, fmt.Errorf("%s: %w", name, invalid)
		}
	}
	return err
}

// validateTree uses reflection to validate a value and everything that it contains, children first. If decoded is true,
// the value has just been decoded, and the derived fields of its tables are computed as well. Otherwise the value is
// not modified.
//
// A nil pointer is invalid as an element of a slice or map. It is valid as a struct field, unless it is a pointer to a
// CQL type.
func validateTree(v reflect.Value, decoded bool) error {
	element := func(e reflect.Value) error {
		if e.Kind() == reflect.Pointer && e.IsNil() {
			return fmt.Errorf("missing %s", e.Type().Elem())
		}
		return validateTree(e, decoded)
	}

	switch v.Kind() {
	case reflect.Pointer:
		if t, ok := v.Interface().(*types.Type); ok {
			parts := 0
			return validateType(t, 1, &parts)
		}
		if !v.IsNil() {
			return validateTree(v.Elem(), decoded)
		}
	case reflect.Slice:
		for i := range v.Len() {
			if err := element(v.Index(i)); err != nil {
				return err
			}
		}
	case reflect.Map:
		for entry := v.MapRange(); entry.Next(); {
			if err := element(entry.Value()); err != nil {
				return err
			}
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Field(i); f.CanInterface() {
				if err := validateTree(f, decoded); err != nil {
					return err
				}
			}
		}
		if v.CanAddr() { // only map values are not addressable, and no struct in a map needs a check
			return validateStruct(v.Addr().Interface(), decoded)
		}
	}
	return nil
}

// validateStruct validates one struct whose children are valid.
func validateStruct(v any, decoded bool) error {
	valid := true
	switch v := v.(type) {
	case *schema.Keyspace:
		return validateKeyspace(v)
	case *schema.Table:
		if err := validateTable(v); err != nil || !decoded {
			return err
		}
		return finishTable(v)
	case *KeyspaceReplication:
		_, err := ring.NewStrategy(v.Replication.Class, v.Replication.Options)
		return err
	case *schema.Mask:
		valid = len(v.Args) == len(v.Types)
	case *schema.Function:
		valid = len(v.Args) == len(v.ArgNames)
	case *netip.Prefix:
		valid = v.IsValid() && *v == v.Masked()
	case *Node:
		valid = v.State <= ring.Moving
	case *GrantPermissions:
		valid = v.Permissions&^permissionsAll == 0
	case *Grant:
		valid = v.Permissions != 0 && v.Permissions&^permissionsAll == 0
	case *Role:
		valid = ascending(v.MemberOf, strings.Compare) && ascending(v.Datacenters, strings.Compare) &&
			ascending(v.Groups, strings.Compare) &&
			ascending(v.Grants, func(a, b Grant) int { return cmp.Compare(a.Resource, b.Resource) })
	}

	if !valid {
		return fmt.Errorf("invalid %T", v)
	}
	return nil
}

// ascending reports whether a slice is sorted and free of duplicates.
func ascending[T any](s []T, compare func(a, b T) int) bool {
	for i := 1; i < len(s); i++ {
		if compare(s[i-1], s[i]) >= 0 {
			return false
		}
	}
	return true
}

// validateType checks that a CQL type has the elements and names that its kind requires. A user-defined type without
// fields is valid, because a ddl.Statement refers to such types by name only. depth is the nesting depth of t, and
// *parts counts the types visited so far; both are checked against their limits.
func validateType(t *types.Type, depth int, parts *int) error {
	if t == nil || t.Kind == types.Invalid || t.Kind > types.Custom {
		return errors.New("missing or unknown CQL type")
	}
	if depth > typeDepthMax {
		return fmt.Errorf("types nest deeper than %d", typeDepthMax)
	}
	*parts++
	if *parts > typePartsMax {
		return fmt.Errorf("a type has more than %d nested fields and elements", typePartsMax)
	}

	var valid bool
	switch t.Kind {
	case types.List, types.Set, types.Vector:
		valid = len(t.Elems) == 1
	case types.Map:
		valid = len(t.Elems) == 2
	case types.Tuple:
		valid = len(t.Elems) > 0
	case types.UDT:
		valid = len(t.Elems) == len(t.FieldNames)
	default:
		valid = len(t.Elems) == 0
	}

	needsName := t.Kind == types.UDT || t.Kind == types.Custom
	strayFields := t.Kind != types.UDT && (len(t.FieldNames) > 0 || t.Keyspace != "")
	strayDimension := t.Kind != types.Vector && t.Dimension != 0
	if !valid || (t.Name != "") != needsName || strayFields || strayDimension {
		return fmt.Errorf("malformed %s type", t.Kind)
	}

	for _, e := range t.Elems {
		if err := validateType(e, depth+1, parts); err != nil {
			return err
		}
	}
	return nil
}

func validateKeyspace(ks *schema.Keyspace) error {
	if _, err := ring.NewStrategy(ks.Replication.Class, ks.Replication.Options); err != nil {
		return fmt.Errorf("keyspace %s: %w", ks.Name, err)
	}
	valid := !ddl.IsLocal(ks)
	for name, t := range ks.Types {
		valid = valid && t.Kind == types.UDT && t.Name == name && t.Keyspace == ks.Name
	}
	for name, t := range ks.Tables {
		valid = valid && t.Name == name && t.Keyspace == ks.Name
	}
	for signature, f := range ks.Functions {
		valid = valid && f.Signature() == signature
	}
	for signature, a := range ks.Aggregates {
		valid = valid && a.Signature() == signature
	}
	for key := range ks.Notes {
		valid = valid && strings.Count(key, "\x00") >= 2 // see checkStorable
	}
	if !valid {
		return fmt.Errorf("keyspace %s is local, or has an object under the wrong name", ks.Name)
	}
	return nil
}

// validateTable checks the invariants that schema.Table.Finish assumes, such as unique column IDs and names.
func validateTable(t *schema.Table) error {
	invalid := func(what string) error { return fmt.Errorf("table %s: invalid %s", t.QualifiedName(), what) }
	ids, names := make(map[schema.ColumnID]bool), make(map[string]bool)
	for kind, group := range [][]*schema.Column{t.PartitionKey, t.Clustering, t.Statics, t.Regulars} {
		for _, c := range group {
			unique := c.ID < t.NextColumnID && !ids[c.ID] && !names[c.Name]
			multiCellKey := c.Kind < schema.Static && c.Type.IsMultiCell()
			strayOrder := c.Reversed && c.Kind != schema.Clustering
			if c.Kind != schema.ColumnKind(kind) || !unique || multiCellKey || strayOrder {
				return invalid("column " + c.Name)
			}
			ids[c.ID], names[c.Name] = true, true
		}
	}

	for _, d := range t.Dropped {
		droppable := d.Kind == schema.Static || d.Kind == schema.Regular
		idReused := ids[d.ID] && !names[d.Name]
		if !droppable || d.ID >= t.NextColumnID || idReused {
			return invalid("dropped column " + d.Name)
		}
	}

	for i, x := range t.Indexes {
		if !names[x.Column] || (i > 0 && t.Indexes[i-1].Name >= x.Name) {
			return invalid("index " + x.Name)
		}
	}

	switch {
	case len(t.PartitionKey) == 0:
		return invalid("partition key")
	case t.Compact == schema.NotCompact,
		t.Compact == schema.Sparse && len(t.Clustering) == 1 && len(t.Regulars) == 1,
		t.Compact == schema.Dense && len(t.Clustering) > 0 && len(t.Regulars) == 1 && len(t.Statics) == 0:
	default:
		return invalid("compact storage")
	}
	return nil
}

// finishTable computes the derived fields of a decoded table.
func finishTable(t *schema.Table) error {
	stored := slices.Concat(t.Statics, t.Regulars)
	t.Finish()
	if !slices.EqualFunc(stored, slices.Concat(t.Statics, t.Regulars),
		func(a, b *schema.Column) bool { return a.ID == b.ID }) {
		return fmt.Errorf("table %s: invalid column order", t.QualifiedName())
	}
	return nil
}

// validate checks the invariants between the parts of a decoded State.
func (s *State) validate() error {
	past := func(e Epoch) bool { return e > 0 && e <= s.Epoch }
	switch m := s.Movement; {
	case !ascending(s.Nodes, func(a, b *Node) int { return compareHosts(a.HostID, b.HostID) }),
		!ascending(s.Voters, compareHosts),
		!ascending(s.Jobs, func(a, b Job) int { return cmp.Compare(a.Kind, b.Kind) }),
		!ascending(s.Altered, func(a, b KeyspaceReplication) int { return cmp.Compare(a.Keyspace, b.Keyspace) }),
		!s.purgeRecordsAreSorted(),
		!ascending(s.BaseRepairs, func(a, b BaseRepair) int { return compareTables(a.View, b.View) }),
		!ascending(s.Denylist, compareDenied),
		!ascending(s.RepairRecords, func(a, b RepairRecord) int { return compareTables(a.Table, b.Table) }):
		return errors.New("a list is out of order")
	case slices.ContainsFunc(s.Voters, func(id helenus.HostID) bool { return s.Node(id) == nil }):
		return errors.New("a voter is not a member")
	case !past(s.SchemaEpoch):
		return errors.New("the schema has an invalid epoch")
	case m != nil && (m.Phase < Copying || m.Phase > Returning || !past(m.Began)):
		return fmt.Errorf("invalid movement: epoch %d, phase %d", m.Began, m.Phase)
	case slices.ContainsFunc(s.RepairRecords, func(p RepairRecord) bool {
		return !p.Times.Valid() || !p.Discarded.Valid() || !p.Cutoffs.Valid() || !p.Released.Valid()
	}):
		return errors.New("invalid repair times")
	}

	for i, r := range s.Repairs {
		if s.findRepair(r.ID) != i || !ascending(r.Tables, compareTables) ||
			!slices.Equal(token.Normalize(r.Ranges), r.Ranges) || r.Began > s.Epoch {
			return fmt.Errorf("invalid repair %s", r.ID)
		}
	}

	return cmp.Or(s.validateStaged(), s.Roles.validate())
}

// validate checks that memberships refer to existing roles and have no cycles, and that CIDR groups are sorted.
func (r *Roles) validate() error {
	roles := r.Sorted()
	for _, role := range roles {
		if slices.ContainsFunc(role.MemberOf, func(above string) bool { return r.Find(above) == nil }) {
			return fmt.Errorf("role %s is a member of an unknown role", role.Name)
		}
	}
	for _, role := range roles {
		if slices.ContainsFunc(role.MemberOf, func(above string) bool { return r.isMember(above, role.Name) }) {
			return fmt.Errorf("role %s is a member of itself", role.Name)
		}
	}
	for _, name := range r.Identities() {
		if r.Find(r.identities[name].Role) == nil {
			return fmt.Errorf("identity %s belongs to an unknown role", name)
		}
	}
	for _, name := range r.CIDRGroups() {
		if len(r.groups[name]) == 0 || !ascending(r.groups[name], comparePrefixes) {
			return fmt.Errorf("CIDR group %s is empty or out of order", name)
		}
	}
	return nil
}
