package ddl

import (
	"slices"
	"strings"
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
