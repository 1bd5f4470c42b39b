package ddl

import (
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

func isThrift(p Property) bool { return p.Name == schema.Thrift }

// setThriftLayout stores the layout of the option schema.Thrift. An empty map removes it.
func setThriftLayout(o *schema.Options, given map[string]string) error {
	if len(given) == 0 {
		delete(o.Extensions, schema.Thrift)
		return nil
	}
	layout := given[schema.ThriftLayout]
	if layout != schema.ThriftSuper && layout != schema.ThriftComposite && layout != schema.ThriftDeclared {
		return config("Invalid value '%s' for thrift sub-option 'layout': one of super, composite, declared", layout)
	}
	for name := range given {
		if name != schema.ThriftLayout && name != schema.ThriftComparator && name != schema.ThriftValidator {
			return config("Invalid thrift sub-options: only layout, comparator and default_validation_class exist")
		}
	}
	if o.Extensions == nil {
		o.Extensions = map[string][]byte{}
	}
	o.Extensions[schema.Thrift] = []byte(layout)
	return nil
}

// hiddenTypes returns the sub-options of schema.Thrift, or nil if they give no types for the hidden columns.
func hiddenTypes(properties []Property) map[string]string {
	if i := slices.IndexFunc(properties, isThrift); i >= 0 && len(properties[i].Map) > 1 {
		return properties[i].Map
	}
	return nil
}

func errHiddenTypes() error {
	return config("The thrift sub-options comparator and default_validation_class can only be given when a COMPACT " +
		"STORAGE table without clustering columns is created")
}

// setHiddenTypes gives the hidden columns of a new sparse table the types that its properties ask for.
func setHiddenTypes(t *schema.Table, properties []Property) error {
	given := hiddenTypes(properties)
	if given == nil {
		return nil
	}
	if t.Compact != schema.Sparse {
		return errHiddenTypes()
	}
	columns := []*schema.Column{t.Clustering[0], t.Regulars[0]}
	for i, option := range []string{schema.ThriftComparator, schema.ThriftValidator} {
		class, ok := given[option]
		if !ok {
			continue
		}
		col := columns[i]
		typ, reversed, err := types.ParseClass(class)
		isName := col.Kind == schema.Clustering
		switch {
		case err != nil, typ.Kind >= types.Empty, isName && !typ.IsComparable():
			return config("The type %s is not supported as the %s of a table with declared columns", class, option)
		case (typ.Kind == types.Counter) != (col.Type.Kind == types.Counter):
			return invalid("Cannot mix counter and non counter columns in the same table")
		}
		col.Type, col.Reversed = typ, reversed && isName
	}
	return nil
}

// checkThriftLayout returns an error if a table's columns do not fit its option schema.Thrift.
func checkThriftLayout(t *schema.Table) error {
	fits, needs := true, ""
	layout := t.Options.ThriftLayout()
	switch layout {
	case schema.ThriftSuper:
		oneValue := len(t.Regulars) == 1 && len(t.Statics) == 0 && !t.Regulars[0].IsComplex()
		fits = oneValue && len(t.Clustering) == 2 && t.View == nil
		needs = "two clustering columns and one value"
	case schema.ThriftComposite:
		fits, needs = t.Compact == schema.Dense, "COMPACT STORAGE and clustering columns"
	case schema.ThriftDeclared:
		// DESCRIBE does not show the names of hidden columns, so they must be the names that CREATE TABLE would choose.
		dynamic := t.Compact == schema.Dense && len(t.Clustering) == 1 &&
			canHide(t.Clustering[0], "column1") && canHide(t.Regulars[0], "value")
		fits, needs = dynamic || t.Compact == schema.Sparse,
			"COMPACT STORAGE, and either no clustering columns or only column1 and value, of simple types"
	default:
		if t.Compact == schema.Sparse && !hasDefaultHiddenTypes(t) {
			return invalid("Cannot remove the option thrift from %s: it has the types of the undeclared columns",
				t.QualifiedName())
		}
	}
	if !fits {
		return invalid("The thrift layout '%s' of %s needs a table with %s", layout, t.QualifiedName(), needs)
	}
	return nil
}

func canHide(c *schema.Column, name string) bool { return c.Name == name && c.Type.Kind < types.Empty }

func hasDefaultHiddenTypes(t *schema.Table) bool {
	name, value := t.Clustering[0], t.Regulars[0].Type.Kind
	defaultName := name.Type.Kind == types.Text && !name.Reversed
	defaultValue := value == types.Blob || value == types.Counter
	return defaultName && defaultValue
}

// declare prepares a compact table for ALTER TABLE ADD. The stored rows of a dense table become the hidden rows of a
// sparse one.
func declare(t *schema.Table, def *ColumnDef) error {
	switch {
	case t.Options.ThriftLayout() != schema.ThriftDeclared:
		return invalid("Cannot add new column to a COMPACT STORAGE table")
	case t.Column(def.Name) != nil:
		return invalid("Cannot add column '%s': the table keeps its undeclared columns under that name", def.Name)
	}
	t.Compact, def.Static = schema.Sparse, true
	return nil
}
