package ddl

import (
	"slices"
	"strings"

	"helenus/internal/cql/schema"
)

// indexNameLengthMax leaves space in the name of an index's directory for a hash.
const indexNameLengthMax = 222

// CheckNames returns an error if a new statement would create an object whose name is not safe to use as a directory
// name.
func CheckNames(s Statement) error {
	switch s := s.(type) {
	case CreateKeyspace:
		return CheckKeyspaceName(s.Name)
	case CreateIndex:
		switch name := s.Index.Name; {
		case name != "" && !validName(name):
			return config("Illegal index name %s", name)
		case len(name) > indexNameLengthMax:
			return invalid("Index name shouldn't be more than %d characters long (got %d chars for %s)",
				indexNameLengthMax, len(name), name)
		}
	}
	return nil
}

// CheckKeyspaceName returns an error if a keyspace's directory would take the place of one of the node's own files in
// the data directory. It ignores case, as some file systems do.
func CheckKeyspaceName(name string) error {
	files := []string{"counter_id", "directory_id", "directory_list", "drained", "lock"}
	if slices.Contains(files, strings.ToLower(name)) {
		return invalid("Keyspace name '%s' is reserved for a file in the data directory; choose another name", name)
	}
	return nil
}

// Repeated returns the first name in a list that an earlier item has too.
func Repeated[T any](list []T, nameOf func(T) string) (name string, found bool) {
	seen := make(map[string]bool, len(list))
	for _, item := range list {
		name := nameOf(item)
		if seen[name] {
			return name, true
		}
		seen[name] = true
	}
	return "", false
}

func itself(name string) string { return name }

func definedName(d ColumnDef) string { return d.Name }

// CheckArgumentNames returns an error if two arguments of a function have the same name.
func CheckArgumentNames(f *schema.Function) error {
	if _, found := Repeated(f.ArgNames, itself); found {
		return invalid("Duplicate argument names for given function %s with argument names [%s]", f.Name,
			strings.Join(f.ArgNames, ", "))
	}
	return nil
}
