package schema

import (
	"encoding/hex"

	"helenus/internal/cql/types"
)

// Thrift is the table option that says how Thrift clients see a table, where its columns leave that open. Like
// TombstoneGC, it is stored in Extensions.
const Thrift = "thrift"

// The sub-options of Thrift. Only the layout is stored; the others give the types of a new table's hidden columns.
const (
	ThriftLayout     = "layout"
	ThriftComparator = "comparator"
	ThriftValidator  = "default_validation_class"
)

// The values of ThriftLayout.
const (
	// ThriftSuper means that the two clustering columns are the names of a super column and of a subcolumn.
	ThriftSuper = "super"
	// ThriftComposite means that names are composite although there is only one clustering column.
	ThriftComposite = "composite"
	// ThriftDeclared lets ALTER TABLE ADD declare columns, which makes a dense table sparse.
	ThriftDeclared = "declared"
)

// ThriftLayout returns the layout of the option Thrift, or "" if it is not set.
func (o *Options) ThriftLayout() string { return string(o.Extensions[Thrift]) }

// DeclaredName returns the CQL name of a declared Thrift column: as in Cassandra, the text form of its Thrift name.
func DeclaredName(comparator *types.Type, name []byte) string {
	return string(comparator.AppendPlain(nil, name))
}

// ThriftName is the inverse of DeclaredName. It returns nil if no name has that text.
func ThriftName(comparator *types.Type, text string) []byte {
	parse := comparator.ParseBare
	if comparator.Kind == types.Blob {
		parse = hex.DecodeString
	}
	if name, err := parse(text); err == nil && DeclaredName(comparator, name) == text {
		return name
	}
	return nil
}

// thriftOption returns the option Thrift as CQL, if it is set.
func (t *Table) thriftOption() []string {
	option := map[string]string{ThriftLayout: t.Options.ThriftLayout()}
	if option[ThriftLayout] == "" {
		return nil
	}
	if t.Compact == Sparse {
		option[ThriftComparator] = t.Clustering[0].Type.ClassName(t.Clustering[0].Reversed)
		option[ThriftValidator] = t.Regulars[0].Type.ClassName(false)
	}
	return []string{Thrift + " = " + MapLiteral(option)}
}
