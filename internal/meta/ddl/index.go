package ddl

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// CreateIndex is CREATE [CUSTOM] INDEX on one column.
type CreateIndex struct {
	Keyspace    string
	Table       string
	IfNotExists bool
	Index       schema.Index // Apply fills in Name and Part if they are empty
}

// DropIndex is DROP INDEX.
type DropIndex struct {
	Keyspace string
	Name     string
	IfExists bool
}

// Kind implements Statement.
func (CreateIndex) Kind() string { return "create_index" }

// Kind implements Statement.
func (DropIndex) Kind() string { return "drop_index" }

func (c CreateIndex) apply(s *Catalog) (*Catalog, error) {
	ks := s.Schema.Keyspaces[c.Keyspace]
	if ks == nil {
		return nil, invalid("Keyspace '%s' doesn't exist", c.Keyspace)
	}
	switch on := ks.Tables[c.Table]; {
	case on == nil:
		return nil, invalid("Table '%s' doesn't exist", c.Table)
	case on.View != nil:
		return nil, invalid("Secondary indexes on materialized views aren't supported")
	}

	t, err := s.tableToAlter(c.Keyspace, c.Table, false /* ifExists */)
	if err != nil {
		return nil, err
	}

	index := c.Index
	if _, have := ks.FindIndex(index.Name); have != nil {
		if c.IfNotExists {
			return s, nil
		}
		return nil, invalid("Index '%s' already exists", index.Name)
	}

	if err := checkIndex(t, &index); err != nil {
		return nil, err
	}
	if err := checkIndexOptions(t, &index); err != nil {
		return nil, err
	}

	if index.Name == "" {
		index.Name = freeIndexName(ks, t, index.Column)
	}
	for i := range t.Indexes {
		if err := duplicate(&t.Indexes[i], &index); err != nil {
			if c.IfNotExists {
				return s, nil
			}
			return nil, err
		}
	}

	t.Indexes = append(slices.Clone(t.Indexes), index)
	slices.SortFunc(t.Indexes, func(a, b schema.Index) int { return cmp.Compare(a.Name, b.Name) })
	return s.withTable(t)
}

// checkIndex returns an error if the column cannot have the index x. For a collection, it also sets x.Part to the
// default, "values", if the statement named no part.
func checkIndex(t *schema.Table, x *schema.Index) error {
	if slices.ContainsFunc(slices.Concat(t.Regulars, t.Statics), isCounter) {
		return invalid("Secondary indexes on counter tables aren't supported")
	}

	col := t.Column(x.Column)
	if col == nil || col.Hidden() {
		return invalid("Undefined column name %s in table %s", x.Column, t.QualifiedName())
	}
	if t.Compact == schema.Dense && col.Kind == schema.Regular {
		return invalid("Secondary indexes are not supported on compact value column of COMPACT STORAGE tables")
	}
	inPrimaryKey := col.Kind == schema.PartitionKey || col.Kind == schema.Clustering
	if t.Compact != schema.NotCompact && inPrimaryKey {
		return invalid("Secondary indexes are not supported on PRIMARY KEY columns in COMPACT STORAGE tables")
	}

	collection := col.Type.Kind == types.List || col.Type.Kind == types.Set || col.Type.Kind == types.Map
	frozenCollection := collection && col.Type.Frozen
	part := cmp.Or(x.Part, "values")
	switch {
	case col.Kind == schema.PartitionKey && len(t.PartitionKey) == 1:
		return invalid("Cannot create secondary index on the only partition key column %s", x.Column)
	case col.Type.Kind == types.Duration:
		return invalid("Secondary indexes are not supported on duration columns")
	case x.Part == "full" && !frozenCollection:
		return invalid("full() indexes can only be created on frozen collections")
	case !collection && x.Part != "":
		return invalid("Cannot create %s() index on %s. Non-collection columns only support simple indexes", x.Part,
			x.Column)
	case col.Type.Kind == types.UDT && col.Type.IsMultiCell():
		return invalid("Cannot create index on non-frozen UDT column %s", x.Column)
	case frozenCollection && x.Part != "full" && !x.IsAttached():
		return invalid("Cannot create %s() index on frozen column %s. Frozen collections are immutable and must be "+
			"fully indexed by using the 'full(%s)' modifier",
			part, x.Column, x.Column)
	case (x.Part == "keys" || x.Part == "entries") && col.Type.Kind != types.Map:
		return invalid("Cannot create index on %s of column %s with non-map type", x.Part, x.Column)
	case x.Part == "entries" && col.Kind == schema.Clustering:
		return invalid("Cannot create ENTRIES index on frozen map clustering column '%s'. Map entry predicates "+
			"(column[key] = value) are not supported on clustering columns. Use FULL, KEYS, or VALUES index instead.",
			x.Column)
	}

	if collection {
		x.Part = part
	}
	return nil
}

var notInNames = regexp.MustCompile(`\W`)

// freeIndexName chooses the name of an index that was created without one.
func freeIndexName(ks *schema.Keyspace, t *schema.Table, column string) string {
	base := notInNames.ReplaceAllString(t.Name+"_"+column+"_idx", "")
	name := base
	for i := 1; ; i++ {
		if _, have := ks.FindIndex(name); have == nil {
			return name
		}
		name = fmt.Sprintf("%s_%d", base, i)
	}
}

func (d DropIndex) apply(s *Catalog) (*Catalog, error) {
	var t *schema.Table
	if ks := s.Schema.Keyspaces[d.Keyspace]; ks != nil {
		t, _ = ks.FindIndex(d.Name)
	}
	if t == nil {
		if d.IfExists {
			return s, nil
		}
		return nil, invalid("Index '%s.%s' doesn't exist'", d.Keyspace, d.Name)
	}
	t, err := s.tableToAlter(d.Keyspace, t.Name, false /* ifExists */)
	if err != nil {
		return nil, err
	}
	t.Indexes = slices.DeleteFunc(slices.Clone(t.Indexes), func(x schema.Index) bool { return x.Name == d.Name })
	return s.withTable(t)
}

// refuseIfIndexed returns an error if a column has indexes, because it cannot be dropped or
// renamed then. verb is the first word of Cassandra's error.
func refuseIfIndexed(t *schema.Table, column, verb string) error {
	var names []string
	for _, x := range t.Indexes {
		if x.Column == column {
			names = append(names, x.Name)
		}
	}
	if names == nil {
		return nil
	}
	return helenus.Invalid("%s column %s because it has dependent secondary indexes (%s)", verb, column,
		strings.Join(names, ", "))
}
