package meta

import (
	"math/bits"
	"slices"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// Permissions is a set of permissions, one per bit. Do not reorder the bits: their values are stored in the metadata,
// and LIST PERMISSIONS prints permissions in bit order.
type Permissions uint16

// The permissions. Each is named after Cassandra's permission; MaySelect is SELECT.
const (
	MayCreate Permissions = 1 << iota
	MayAlter
	MayDrop
	MaySelect
	MayModify
	MayAuthorize
	MayDescribe
	MayExecute
	MayUnmask
	MaySelectMasked

	permissionsAll Permissions = 1<<iota - 1
)

var permissionNames = [...]string{"CREATE", "ALTER", "DROP", "SELECT", "MODIFY", "AUTHORIZE", "DESCRIBE", "EXECUTE",
	"UNMASK", "SELECT_MASKED"}

// PermissionByName returns a permission, or 0 if there is none of that name.
func PermissionByName(name string) Permissions {
	for i, n := range permissionNames {
		if n == name {
			return 1 << i
		}
	}
	return 0
}

// Each splits the set into single permissions, in bit order.
func (p Permissions) Each() []Permissions {
	var out []Permissions
	for ; p != 0; p &= p - 1 {
		out = append(out, p&-p)
	}
	return out
}

// String returns the names of the permissions in the set, separated by commas.
func (p Permissions) String() string {
	var names []string
	for _, one := range p.Each() {
		names = append(names, permissionNames[bits.TrailingZeros16(uint16(one))])
	}
	return strings.Join(names, ", ")
}

// Resource is an object on which permissions are granted, spelled as in Cassandra's system_auth tables:
//
//	data, data/KEYSPACE, data/KEYSPACE/*, data/KEYSPACE/TABLE
//	roles, roles/ROLE
//	functions, functions/KEYSPACE, functions/KEYSPACE/NAME[CLASS^CLASS]
//	mbean
//
// A permission on a resource also applies to all resources below it. Helenus has no individual MBeans.
type Resource string

// The root resources.
const (
	AllKeyspaces Resource = "data"
	AllRoles     Resource = "roles"
	AllFunctions Resource = "functions"
	AllMBeans    Resource = "mbean"
)

// KeyspaceResource names a keyspace with everything in it.
func KeyspaceResource(keyspace string) Resource { return AllKeyspaces + "/" + Resource(keyspace) }

// TablesResource names all tables of a keyspace.
func TablesResource(keyspace string) Resource { return KeyspaceResource(keyspace) + "/*" }

// TableResource names a table.
func TableResource(keyspace, table string) Resource {
	return KeyspaceResource(keyspace) + "/" + Resource(table)
}

// RoleResource returns the resource that stands for a role, for permissions such as ALTER and DROP on that role.
func RoleResource(role string) Resource { return AllRoles + "/" + Resource(role) }

// FunctionsResource names all functions of a keyspace.
func FunctionsResource(keyspace string) Resource { return AllFunctions + "/" + Resource(keyspace) }

// FunctionResource returns the resource that stands for one overload of a function or an aggregate.
func FunctionResource(keyspace, name string, args []*types.Type) Resource {
	classes := make([]string, len(args))
	for i, t := range args {
		classes[i] = t.ClassName(false)
	}
	return FunctionsResource(keyspace) + "/" + Resource(name+"["+strings.Join(classes, "^")+"]")
}

// signature returns the name and the argument list of a function resource, for example "f" and "(int, text)".
func (r Resource) signature() (name, arguments string) {
	_, _, rest := r.parts()
	name, classes, _ := strings.Cut(strings.TrimSuffix(rest, "]"), "[")
	var args []string
	for class := range strings.SplitSeq(classes, "^") {
		if t, _, err := types.ParseClass(class); err == nil && class != "" {
			args = append(args, t.String())
		}
	}
	return name, "(" + strings.Join(args, ", ") + ")"
}

// parts splits a resource at its slashes. For "data/ks/t" it returns "data", "ks" and "t". For a role, name is the
// role's name. For a function, table is the function's name and argument types.
func (r Resource) parts() (kind Resource, name, table string) {
	k, rest, _ := strings.Cut(string(r), "/")
	if Resource(k) == AllKeyspaces || Resource(k) == AllFunctions {
		rest, table, _ = strings.Cut(rest, "/")
	}
	return Resource(k), rest, table
}

// Parent returns the resource above r, whose permissions r inherits. ok is false for a root.
func (r Resource) Parent() (parent Resource, ok bool) {
	switch kind, name, table := r.parts(); {
	case table == "*":
		return KeyspaceResource(name), true
	case table != "" && kind == AllFunctions:
		return FunctionsResource(name), true
	case table != "":
		return TablesResource(name), true
	case name != "":
		return kind, true
	}
	return "", false
}

// IsSystem reports whether r is a system keyspace, or a table of one.
func (r Resource) IsSystem() bool {
	kind, name, _ := r.parts()
	return kind == AllKeyspaces && IsSystemKeyspace(name)
}

// Applicable returns the permissions that can be granted on r.
func (r Resource) Applicable() Permissions {
	const data = MayAlter | MayDrop | MaySelect | MayModify | MayAuthorize | MayUnmask | MaySelectMasked
	switch kind, name, table := r.parts(); {
	case kind == AllKeyspaces && table != "" && table != "*":
		return data
	case kind == AllKeyspaces:
		return data | MayCreate
	case kind == AllRoles && name == "":
		return MayCreate | MayAlter | MayDrop | MayAuthorize | MayDescribe
	case kind == AllRoles:
		return MayAlter | MayDrop | MayAuthorize | MayDescribe
	case kind == AllFunctions && table != "":
		return MayAlter | MayDrop | MayAuthorize | MayExecute
	case kind == AllFunctions:
		return MayCreate | MayAlter | MayDrop | MayAuthorize | MayExecute
	case kind == AllMBeans:
		return MayAuthorize | MayDescribe | MayExecute | MayModify | MaySelect
	}
	return 0
}

// Class returns Cassandra's class name for the kind of r.
func (r Resource) Class() string {
	kind, _, _ := r.parts()
	return map[Resource]string{
		AllKeyspaces: "DataResource",
		AllRoles:     "RoleResource",
		AllFunctions: "FunctionResource",
		AllMBeans:    "JMXResource",
	}[kind]
}

// String returns r as in messages and LIST PERMISSIONS.
func (r Resource) String() string {
	switch kind, name, table := r.parts(); {
	case table == "*":
		return "<all tables in " + name + ">"
	case table != "" && kind == AllFunctions:
		function, args := r.signature()
		return "<function " + name + "." + function + args + ">"
	case table != "":
		return "<table " + name + "." + table + ">"
	case kind == AllKeyspaces && name != "":
		return "<keyspace " + name + ">"
	case kind == AllRoles && name != "":
		return "<role " + name + ">"
	case kind == AllFunctions && name != "":
		return "<all functions in " + name + ">"
	case kind == AllKeyspaces:
		return "<all keyspaces>"
	case kind == AllRoles:
		return "<all roles>"
	case kind == AllFunctions:
		return "<all functions>"
	}
	return "<all mbeans>"
}

// Exists reports whether the object that r names exists in s. Every name in a system keyspace is treated as existing.
// The built-in tables may differ between releases, so looking them up could make nodes of different releases compute
// different States.
func (r Resource) Exists(s *State) bool {
	kind, name, table := r.parts()
	switch {
	case kind == AllRoles && name != "":
		return s.Roles.Find(name) != nil
	case name == "":
		return r == kind && r.Applicable() != 0
	case IsSystemKeyspace(name):
		return r.Applicable() != 0
	}
	ks := s.Schema.Keyspaces[name]
	if kind == AllFunctions && table != "" {
		return hasFunction(ks, r)
	}
	wholeKeyspace := table == "" || table == "*"
	return ks != nil && (wholeKeyspace || ks.Tables[table] != nil)
}

// hasFunction reports whether a keyspace has the function or aggregate that r names.
func hasFunction(ks *schema.Keyspace, r Resource) bool {
	return ks != nil && (slices.ContainsFunc(ks.SortedFunctions(), func(f *schema.Function) bool {
		return FunctionResource(ks.Name, f.Name, f.Args) == r
	}) ||
		slices.ContainsFunc(ks.SortedAggregates(), func(a *schema.Aggregate) bool {
			return FunctionResource(ks.Name, a.Name, a.Args) == r
		}))
}
