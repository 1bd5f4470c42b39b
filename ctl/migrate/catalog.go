package migrate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

// catalog is a cluster's schema, without the system keyspaces. It is read from system_schema, because Cassandra 3 has
// no DESCRIBE.
type catalog struct {
	release     int    // the major version of Cassandra
	datacenter  string // of the node that was asked
	partitioner token.Partitioner
	addresses   map[string]string // the members' CQL addresses, by host ID
	keyspaces   map[string]*keyspace
	tables      map[string]*table // by name.String
}

type keyspace struct {
	row                          row
	types, functions, aggregates []row
}

// table is a table or a materialized view.
type table struct {
	name
	row                        row
	key, clustering, others    []column // as clients see them
	hiddenName, hiddenValue    column   // of a sparse table
	dropped, indexes, triggers []row
	views                      []*table
	// declaredLate lists the columns that Thrift has declared on a dense table. Cassandra 3 goes on storing their values
	// as rows, and leaves the columns and their indexes empty, so these are not migrated.
	declaredLate []column
	// declaredSubcolumns lists the columns that Thrift has declared on a super column family. They become rows, like
	// its other subcolumns.
	declaredSubcolumns []column
}

type column struct {
	name, typ          string
	static, descending bool
	position           int
	mask               string // the call after MASKED WITH, if any
}

func readCatalog(ctx context.Context, s *session) (*catalog, error) {
	local, err := s.rows(ctx, helenus.One, "SELECT release_version, partitioner, data_center FROM system.local")
	if err != nil || len(local) != 1 {
		return nil, cmp.Or(err, fmt.Errorf("%s: system.local has %d rows", s.name, len(local)))
	}

	c := &catalog{keyspaces: map[string]*keyspace{}, tables: map[string]*table{}}
	c.datacenter = local[0].Text("data_center")
	major, _, _ := strings.Cut(local[0].Text("release_version"), ".")
	c.release, _ = strconv.Atoi(major)
	if c.release < 3 {
		return nil, fmt.Errorf("the %s runs Cassandra %s: upgrade it to 3.0 or later, and run nodetool upgradesstables",
			s.name, local[0].Text("release_version"))
	}
	c.partitioner, err = token.ByName(local[0].Text("partitioner"))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.name, err)
	}
	c.addresses, err = s.addresses(ctx)
	if err != nil {
		return nil, err
	}

	all := map[string][]row{}
	for _, from := range strings.Fields("keyspaces types functions aggregates tables views column_masks columns " +
		"dropped_columns indexes triggers") {
		if from == "column_masks" && c.release < 5 {
			continue
		}
		rows, err := s.rows(ctx, helenus.One, "SELECT * FROM system_schema."+from)
		if err != nil {
			return nil, err
		}
		all[from] = slices.DeleteFunc(rows, func(r row) bool {
			ks := r.Text("keyspace_name")
			return ddl.IsSystemKeyspace(ks) || ks == "system_cluster_metadata" || ks == "system_accord"
		})
	}

	c.fill(all)
	return c, nil
}

// fill builds the catalog from the rows of the tables in system_schema.
func (c *catalog) fill(all map[string][]row) {
	group := func(from string, by ...string) map[string][]row {
		out := map[string][]row{}
		for _, r := range all[from] {
			key := r.Text("keyspace_name")
			for _, column := range by {
				key += "." + r.Text(column)
			}
			out[key] = append(out[key], r)
		}
		return out
	}

	userTypes := group("types")
	functions := group("functions")
	aggregates := group("aggregates")
	for _, r := range all["keyspaces"] {
		ks := r.Text("keyspace_name")
		c.keyspaces[ks] = &keyspace{r, userTypes[ks], functions[ks], aggregates[ks]}
	}

	columns, masks := group("columns", "table_name"), group("column_masks", "table_name", "column_name")
	dropped, indexes := group("dropped_columns", "table_name"), group("indexes", "table_name")
	triggers, views := group("triggers", "table_name"), group("views", "base_table_name")
	newTable := func(r row, nameColumn string) *table {
		t := &table{name: name{r.Text("keyspace_name"), r.Text(nameColumn)}, row: r}
		t.dropped = dropped[t.String()]
		t.indexes = indexes[t.String()]
		t.triggers = triggers[t.String()]
		t.setColumns(columns[t.String()], masks)
		return t
	}

	for _, r := range all["tables"] {
		t := newTable(r, "table_name")
		for _, v := range views[t.String()] {
			t.views = append(t.views, newTable(v, "view_name"))
		}
		if c.keyspaces[t.keyspace] != nil { // the keyspace may have been created between two reads
			c.tables[t.String()] = t
		}
	}
}

func (c *catalog) hostIDs() []string { return slices.Sorted(maps.Keys(c.addresses)) }

// overlap reports whether two lists of host IDs have one in common, and so belong to the same cluster.
func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(id string) bool { return slices.Contains(b, id) })
}

func (c *catalog) sortedTables() (out []*table) {
	for _, key := range slices.Sorted(maps.Keys(c.tables)) {
		out = append(out, c.tables[key])
	}
	return out
}

func (t *table) has(flag string) bool { return slices.Contains(t.row.Texts("flags"), flag) }

// isSparse reports whether t is a COMPACT STORAGE table without clustering columns. It stores its columns as static
// ones, and has a hidden clustering column and a hidden value.
func (t *table) isSparse() bool {
	return t.row["view_name"] == nil && !t.has("compound") && !t.has("dense") && !t.has("super")
}

func (t *table) setColumns(rows []row, masks map[string][]row) {
	var superMap string
	for _, r := range rows {
		kind := r.Text("kind")
		c := column{name: r.Text("column_name"), typ: r.Text("type"), static: kind == "static" && !t.isSparse(),
			descending: r.Text("clustering_order") == "desc"}
		c.typ = strings.ReplaceAll(c.typ, dateType, "timestamp")
		c.position, _ = r["position"].(int)
		for _, mask := range masks[t.String()+"."+c.name] {
			c.mask = maskCall(mask)
		}

		switch {
		case kind == "partition_key":
			t.key = append(t.key, c)
		case t.isSparse() && kind == "clustering":
			t.hiddenName = c
		case t.isSparse() && kind == "regular":
			t.hiddenValue = c
		case c.static && t.has("dense"):
			t.declaredLate = append(t.declaredLate, c)
			t.indexes = slices.DeleteFunc(t.indexes, func(index row) bool {
				return index.TextMap("options")["target"] == types.QuoteName(c.name)
			})
		case c.typ == "empty":
		case kind == "clustering":
			t.clustering = append(t.clustering, c)
		case c.name == "":
			superMap = c.typ
		default:
			t.others = append(t.others, c)
		}
	}

	// A super column family stores its subcolumns in an unnamed map. It becomes a table with one row per subcolumn.
	if m, err := types.ParseName(superMap, nil); superMap != "" && err == nil && m.Kind == types.Map {
		if len(t.clustering) < 2 {
			t.clustering = append(t.clustering, column{name: "column2", typ: m.Elems[0].String(), position: 1})
		}
		value := (column{name: "value", typ: m.Elems[1].String()})
		if !t.has("dense") || len(t.others) == 0 {
			if slices.ContainsFunc(t.others, func(declared column) bool { return declared.typ != value.typ }) {
				value.typ = "blob"
			}
			t.declaredSubcolumns, t.others = t.others, []column{value}
		}
	}

	for _, columns := range [][]column{t.key, t.clustering} {
		slices.SortFunc(columns, func(a, b column) int { return cmp.Compare(a.position, b.position) })
	}
	slices.SortFunc(t.others, func(a, b column) int { return cmp.Compare(a.name, b.name) })
}

func (t *table) columns() []column { return slices.Concat(t.key, t.clustering, t.others) }

func (t *table) column(name string) (column, bool) {
	all := t.columns()
	if i := slices.IndexFunc(all, func(c column) bool { return c.name == name }); i >= 0 {
		return all[i], true
	}
	return column{}, false
}

// layout describes everything about a table that decides whether SSTables fit into it.
func (t *table) layout() string {
	var parts []string
	for _, c := range t.columns() {
		c.mask = ""
		parts = append(parts, c.definition())
	}
	return "(" + strings.Join(parts, ", ") + ", " + t.primaryKey() + ")" + strings.Join(t.order(), "")
}

func (t *table) gcGrace() time.Duration {
	seconds, _ := t.row["gc_grace_seconds"].(int)
	return time.Duration(seconds) * time.Second
}

// gcMode returns a Helenus table's tombstone_gc mode, or "" if it is not set.
func (t *table) gcMode() string { return t.extension(schema.TombstoneGC) }

func (t *table) extension(name string) string {
	extensions, _ := t.row["extensions"].(map[any]any)
	value, _ := extensions[name].([]byte)
	return string(value)
}

func (t *table) isLoading() bool { return t.gcMode() == schema.GCLoading }
