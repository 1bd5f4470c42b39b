package profile

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus/internal/cql/parse"
	"helenus/internal/cql/types"
	"helenus/stress/gen"
)

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// Column is a column of a table.
type Column struct {
	Name     string
	Type     *types.Type
	Static   bool
	Reversed bool
}

// Schema lists a table's partition key columns, clustering columns and other columns. The other columns are sorted by
// name.
type Schema struct {
	Keyspace, Table           string
	Keys, Clusterings, Values []Column
}

// Sort sorts the non-key columns by name.
func (s *Schema) Sort() {
	slices.SortFunc(s.Values, func(a, b Column) int { return strings.Compare(a.Name, b.Name) })
}

// Columns returns all columns, in the order of a generated row.
func (s *Schema) Columns() []Column { return slices.Concat(s.Keys, s.Clusterings, s.Values) }

// IsCounter reports whether the table has counters.
func (s *Schema) IsCounter() bool {
	return slices.ContainsFunc(s.Values, func(c Column) bool { return c.Type.Kind == types.Counter })
}

// FullName returns keyspace.table, quoted for CQL.
func (s *Schema) FullName() string {
	return types.QuoteName(s.Keyspace) + "." + types.QuoteName(s.Table)
}

// NewTable returns a generator for the table's rows. shapes is keyed by lower-case column name.
func (s *Schema) NewTable(shapes map[string]gen.Shape, order gen.Order) (*gen.Table, error) {
	lists := [3][]*gen.Column{}
	for i, columns := range [3][]Column{s.Keys, s.Clusterings, s.Values} {
		for _, c := range columns {
			shape := shapes[strings.ToLower(c.Name)]
			g, err := gen.NewColumn(c.Name, c.Type, shape)
			if err != nil && shape.Where != "" {
				err = fmt.Errorf("%s: %w", shape.Where, err)
			}
			if err != nil {
				return nil, err
			}
			lists[i] = append(lists[i], g)
		}
	}
	return gen.NewTable(lists[0], lists[1], lists[2], order)
}

// Schema parses table_definition. It returns nil if the profile has none.
func (p *Profile) Schema() (*Schema, error) {
	if p.TableCQL.Text == "" {
		return nil, nil
	}

	statement, err := parse.Parse(strings.TrimRight(strings.TrimSpace(p.TableCQL.Text), "; \n"))
	if err != nil {
		return nil, &Error{p.File, p.TableCQL.At, "table_definition: " + err.Error()}
	}
	create, ok := statement.(*parse.CreateTable)
	if !ok {
		return nil, &Error{p.File, p.TableCQL.At, "table_definition is not a CREATE TABLE statement"}
	}
	if !strings.EqualFold(create.Table.Name, bare(p.Table)) {
		return nil, &Error{p.File, p.TableCQL.At,
			fmt.Sprintf("table_definition creates %s, but table is %s", create.Table.Name, p.Table)}
	}

	found, err := p.userTypes()
	if err != nil {
		return nil, err
	}

	s := &Schema{Keyspace: unquoted(p.Keyspace), Table: create.Table.Name}
	keys, clusterings := create.PartitionKey, create.Clustering
	columns := map[string]Column{}
	for _, c := range create.Columns {
		t, err := types.ParseName(c.Type.String(), found)
		if err != nil {
			return nil, &Error{p.File, p.TableCQL.At, fmt.Sprintf("table_definition: column %s: %v", c.Name, err)}
		}
		columns[c.Name] = Column{Name: c.Name, Type: t, Static: c.Static}
		if c.PrimaryKey {
			keys = []string{c.Name}
		}
	}

	for _, o := range create.ClusteringOrder {
		c := columns[o.Column]
		c.Reversed = o.Descending
		columns[o.Column] = c
	}

	take := func(names []string) (list []Column) {
		for _, n := range names {
			if c, ok := columns[n]; ok {
				list = append(list, c)
				delete(columns, n)
			}
		}
		return list
	}
	s.Keys, s.Clusterings = take(keys), take(clusterings)
	s.Values = take(sortedKeys(columns))

	if len(s.Keys) == 0 {
		return nil, &Error{p.File, p.TableCQL.At, "table_definition has no PRIMARY KEY"}
	}
	return s, nil
}

// unquoted returns an identifier as nodes store it: without its quotes, or else in lower case.
func unquoted(name string) string {
	if b := bare(name); b != name {
		return b
	}
	return strings.ToLower(name)
}

// bare removes the double quotes around a name, if any.
func bare(name string) string {
	if len(name) > 1 && name[0] == '"' && name[len(name)-1] == '"' {
		return strings.ReplaceAll(name[1:len(name)-1], `""`, `"`)
	}
	return name
}

// userTypes returns a resolver for the types that extra_definitions creates.
func (p *Profile) userTypes() (func(keyspace, name string) (*types.Type, error), error) {
	made := map[string]*types.Type{}
	found := func(_, name string) (*types.Type, error) {
		if t := made[name]; t != nil {
			return t, nil
		}
		return nil, fmt.Errorf("there is no type %s in extra_definitions", name)
	}
	for _, cql := range p.ExtraCQL {
		statement, err := parse.Parse(strings.TrimRight(strings.TrimSpace(cql.Text), "; \n"))
		if err != nil {
			continue // the node may support syntax that our parser lacks
		}
		create, ok := statement.(*parse.CreateType)
		if !ok {
			continue
		}
		t := &types.Type{Kind: types.UDT, Keyspace: unquoted(p.Keyspace), Name: create.Name.Name}
		for _, f := range create.Fields {
			ft, err := types.ParseName(f.Type.String(), found)
			if err != nil {
				return nil, &Error{p.File, cql.At, fmt.Sprintf("type %s: field %s: %v", t.Name, f.Name, err)}
			}
			t.FieldNames, t.Elems = append(t.FieldNames, f.Name), append(t.Elems, ft)
		}
		made[t.Name] = t
	}
	return found, nil
}

// KeyspaceName returns the keyspace name as nodes store it.
func (p *Profile) KeyspaceName() string { return unquoted(p.Keyspace) }

// TableNames returns the names under which the profile's table may be stored, to be tried in order. There can be two,
// because cassandra-stress treats the name in `table: Tbl` as case-sensitive, whereas CREATE TABLE Tbl creates tbl.
func (p *Profile) TableNames() []string {
	return slices.Compact([]string{bare(p.Table), unquoted(p.Table)})
}

// KeyspaceNames is like TableNames, for the keyspace.
func (p *Profile) KeyspaceNames() []string {
	return slices.Compact([]string{bare(p.Keyspace), unquoted(p.Keyspace)})
}

// MakesType reports whether a statement is CREATE TYPE.
func (p *Profile) MakesType(cql string) bool {
	words := strings.Fields(cql)
	return len(words) > 1 && strings.EqualFold(words[0], "create") && strings.EqualFold(words[1], "type")
}
