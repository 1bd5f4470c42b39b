package migrate

import (
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// dateType is how system_schema shows the timestamps of tables from before Cassandra 2.0.
const dateType = "'org.apache.cassandra.db.marshal.DateType'"

// isColumnFamily reports whether Thrift clients can use the table's cells.
func (t *table) isColumnFamily() bool { return t.has("super") || t.has("dense") || t.isSparse() }

// thriftOption returns the option schema.Thrift, if Thrift clients would not see the same column family without it.
func (t *table) thriftOption() []string {
	option := map[string]string{}
	switch {
	case t.hasOwnHiddenTypes():
		option[schema.ThriftLayout] = schema.ThriftDeclared
		option[schema.ThriftComparator], option[schema.ThriftValidator] = t.hiddenName.class(), t.hiddenValue.class()
	case t.has("super"):
		option[schema.ThriftLayout] = schema.ThriftSuper
	case t.has("dense") && t.has("compound") && len(t.clustering) == 1:
		option[schema.ThriftLayout] = schema.ThriftComposite
	case t.extension(schema.Thrift) != "":
		option[schema.ThriftLayout] = t.extension(schema.Thrift)
	default:
		return nil
	}
	return []string{schema.Thrift + " = " + schema.MapLiteral(option)}
}

// hasOwnHiddenTypes reports whether the undeclared columns of a sparse table have other types than CQL gives them.
func (t *table) hasOwnHiddenTypes() bool {
	name, value := t.hiddenName, t.hiddenValue.typ
	usualName := name.typ == "text" && !name.descending
	usualValue := value == "blob" || value == "counter"
	usual := usualName && usualValue
	return name.typ != "" && !usual
}

// class returns the marshal class of a column's type. An unknown type is left for the target to refuse.
func (c column) class() string {
	t, err := types.ParseName(c.typ, nil)
	if err != nil {
		return c.typ
	}
	return t.ClassName(c.descending)
}
