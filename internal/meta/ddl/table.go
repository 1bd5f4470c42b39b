package ddl

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

func (c CreateTable) apply(s *Catalog) (*Catalog, error) {
	if c.Compact && slices.ContainsFunc(c.Columns, func(d ColumnDef) bool { return d.Static }) {
		return nil, invalid("Static columns are not supported in COMPACT STORAGE tables")
	}
	if err := Guard(s.Schema, "CREATE", c.Keyspace, AllTables); err != nil {
		return nil, err
	}
	if err := c.checkClauses(); err != nil {
		return nil, err
	}

	options, id, err := tableOptions(schema.DefaultOptions(), c.Properties)
	if err != nil {
		return nil, err
	}

	ks := s.Schema.Keyspaces[c.Keyspace]
	switch {
	case ks == nil:
		return nil, noKeyspace(c.Keyspace)
	case ks.Tables[c.Name] != nil && c.IfNotExists:
		return s, nil
	case ks.Tables[c.Name] != nil:
		return nil, &helenus.Error{Code: helenus.CodeAlreadyExists, Keyspace: c.Keyspace, Table: c.Name,
			Message: fmt.Sprintf(`Cannot add already existing table "%s" to keyspace "%s"`, c.Name, c.Keyspace)}
	}

	t := &schema.Table{Keyspace: c.Keyspace, Name: c.Name, Options: options}
	if err := s.identify(t, c.ID, id); err != nil {
		return nil, err
	}
	recreates := id != (schema.TableID{})
	if err := c.columns(t, ks, recreates); err != nil {
		return nil, err
	}

	if c.Compact {
		if err := makeCompact(t); err != nil {
			return nil, err
		}
	}
	if err := setHiddenTypes(t, c.Properties); err != nil {
		return nil, err
	}
	applyRules(t, c.Rules)

	t.Finish()
	if err := checkTable(t); err != nil {
		return nil, err
	}
	return s.withKeyspace(ks.WithTable(t)), nil
}

// checkClauses does the validation that needs only the statement itself, not the current schema.
func (c CreateTable) checkClauses() error {
	if name, found := Repeated(c.Columns, definedName); found {
		return invalid("Duplicate column '%s' declaration for table '%s.%s'", name, c.Keyspace, c.Name)
	}
	switch {
	case c.KeyClauses == 0:
		//nolint:misspell // Cassandra's own spelling
		return invalid("No PRIMARY KEY specifed for table '%s.%s' (exactly one required)", c.Keyspace,
			c.Name)
	case c.KeyClauses > 1:
		return invalid("Multiple PRIMARY KEY specified for table '%s.%s' (exactly one required)", c.Keyspace, c.Name)
	}
	if name, found := Repeated(slices.Concat(c.PartitionKey, c.Clustering), itself); found {
		return invalid("Duplicate column '%s' in PRIMARY KEY clause for table '%s'", name, c.Name)
	}
	return noDuplicates(c.Properties)
}

// columns resolves the column types and adds the columns to t by their kind.
//
// As in Cassandra, ALTER TYPE can give a table a column that CREATE TABLE rejects. If recreates is set, such columns
// are accepted, so that the statement in a snapshot's schema.cql, which names the table's ID, can be run.
func (c CreateTable) columns(t *schema.Table, ks *schema.Keyspace, recreates bool) error {
	columns := make(map[string]*schema.Column)
	for _, def := range c.Columns {
		typ, err := resolve(def.Type, ks)
		if err != nil {
			return err
		}
		kind := schema.Regular
		if def.Static {
			kind = schema.Static
		}
		columns[def.Name] = &schema.Column{ID: t.NextColumnID, Name: def.Name, Kind: kind, Type: typ}
		t.NextColumnID++
	}

	for i, name := range slices.Concat(c.PartitionKey, c.Clustering) {
		col := columns[name]
		if col == nil {
			return invalid("Unknown column '%s' referenced in PRIMARY KEY for table '%s'", name, c.Name)
		}
		if err := checkKeyColumn(col, recreates); err != nil {
			return err
		}
		if i < len(c.PartitionKey) {
			col.Kind = schema.PartitionKey
			t.PartitionKey = append(t.PartitionKey, col)
		} else {
			col.Kind = schema.Clustering
			t.Clustering = append(t.Clustering, col)
		}
	}

	if err := c.order(t, columns); err != nil {
		return err
	}

	for _, def := range c.Columns {
		col := columns[def.Name]
		switch col.Kind {
		case schema.Static:
			t.Statics = append(t.Statics, col)
		case schema.Regular:
			t.Regulars = append(t.Regulars, col)
		}
		if hasComplexField(col.Type) && !recreates {
			return invalid("Non-frozen UDTs with nested non-frozen collections are not supported")
		}
	}

	if len(t.Statics) > 0 && len(t.Clustering) == 0 {
		return errUselessStatic
	}
	return c.counters(t)
}

var errUselessStatic = invalid("Static columns are only useful (and thus allowed) if the table has at least one " +
	"clustering column")

func checkKeyColumn(c *schema.Column, recreates bool) error {
	mayHaveGainedFields := recreates && c.Type.HasUserType()
	switch {
	case c.Kind == schema.Static:
		return invalid("Static column '%s' cannot be part of the PRIMARY KEY", c.Name)
	case c.Type.IsMultiCell() && c.Type.IsCollection():
		return invalid("Invalid non-frozen collection type %s for PRIMARY KEY column '%s'", c.Type, c.Name)
	case c.Type.IsMultiCell():
		return invalid(`Invalid non-frozen user-defined type "%s.%s" for PRIMARY KEY column '%s'`,
			c.Type.Keyspace, c.Type.Name, c.Name)
	case c.Type.Kind == types.Counter:
		return invalid("counter type is not supported for PRIMARY KEY column '%s'", c.Name)
	case containsKind(c.Type, types.Duration) && !mayHaveGainedFields:
		return invalid("duration type is not supported for PRIMARY KEY column '%s'", c.Name)
	}
	return nil
}

func (c CreateTable) order(t *schema.Table, columns map[string]*schema.Column) error {
	var unknown []string
	for _, o := range c.Order {
		if col := columns[o.Column]; col == nil || col.Kind != schema.Clustering {
			unknown = append(unknown, o.Column)
		}
	}
	if len(unknown) > 0 {
		return invalid("Only clustering key columns can be defined in CLUSTERING ORDER directive: [%s] are not "+
			"clustering columns",
			strings.Join(unknown, ", "))
	}
	for i, o := range c.Order {
		if i >= len(t.Clustering) || t.Clustering[i].Name != o.Column {
			want := c.Clustering[min(i, len(c.Clustering)-1)]
			return invalid("The order of columns in the CLUSTERING ORDER directive must match that of the "+
				"clustering columns (%s must appear before %s)", want, o.Column)
		}
		columns[o.Column].Reversed = o.Descending
	}
	return nil
}

func isCounter(c *schema.Column) bool { return c.Type.Kind == types.Counter }

func (c CreateTable) counters(t *schema.Table) error {
	n := 0
	all := slices.Concat(t.Statics, t.Regulars)
	for _, col := range all {
		if col.Type.Kind == types.Counter {
			n++
		}
	}
	switch {
	case n > 0 && n < len(all):
		return invalid("Cannot mix counter and non counter columns in the same table")
	case n > 0 && t.Options.DefaultTTLSeconds > 0:
		return errCounterTTL
	}
	return nil
}

var errCounterTTL = invalid("Cannot set default_time_to_live on a table with counters")

// checkTable validates a new or altered table as a whole.
func checkTable(t *schema.Table) error {
	if !validName(t.Name) {
		return config(
			`%s.%s: Table name must not be empty or not contain non-alphanumeric-underscore characters (got "%s")`,
			t.Keyspace, t.Name, t.Name)
	}
	if len(t.Name) > tableNameLengthMax {
		return config(`%s.%s: Table name must not be more than %d characters long (got %d characters for "%s")`,
			t.Keyspace, t.Name, tableNameLengthMax, len(t.Name), t.Name)
	}
	if err := checkOptions(&t.Options); err != nil {
		return err
	}
	all := slices.Concat(t.Statics, t.Regulars)
	counters := slices.ContainsFunc(all, isCounter)
	if counters && t.Options.DefaultTTLSeconds > 0 {
		return errCounterTTL
	}
	return checkThriftLayout(t)
}

// parseTableID reads the property `id`.
func parseTableID(s string) (id schema.TableID, ok bool) {
	b, err := hex.DecodeString(strings.ReplaceAll(s, "-", ""))
	if err != nil || len(b) != len(id) || len(s) != 36 {
		return id, false
	}
	copy(id[:], b)
	return id, true
}

func (d DropTable) apply(s *Catalog) (*Catalog, error) {
	if err := Guard(s.Schema, "DROP", d.Keyspace, d.Name); err != nil {
		return nil, err
	}
	t := s.Schema.Find(d.Keyspace, d.Name)
	switch {
	case t == nil && d.IfExists:
		return s, nil
	case t == nil:
		return nil, noTable(d.Keyspace, d.Name)
	case t.View != nil:
		return nil, invalid("Cannot use DROP TABLE on a materialized view. Please use DROP MATERIALIZED VIEW instead.")
	case len(s.Schema.ViewsOf(t)) > 0:
		return nil, invalid("Cannot drop a table when materialized views still depend on it (%s)", t.Keyspace)
	}
	ks := withoutNotes(s.Schema.Keyspaces[d.Keyspace], "TABLE", "COLUMN", d.Name, nil)
	return s.withKeyspace(ks.WithoutTable(d.Name)), nil
}

func noTable(keyspace, table string) error {
	return invalid("Table '%s.%s' doesn't exist", keyspace, table)
}
