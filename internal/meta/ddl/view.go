package ddl

import (
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
)

// CreateView is CREATE MATERIALIZED VIEW.
type CreateView struct {
	Keyspace     string
	Name         string
	ID           schema.TableID // chosen by the proposer; the property `id` overrides it
	IfNotExists  bool
	Base         string
	AllColumns   bool
	Columns      []string // the selected columns; empty with AllColumns
	Where        []schema.Condition
	PartitionKey []string
	Clustering   []string
	Order        []Order
	Properties   []Property
}

// AlterView is ALTER MATERIALIZED VIEW.
type AlterView struct {
	Keyspace   string
	Name       string
	IfExists   bool
	Properties []Property
	// PurgedBefore raises schema.Table.PurgedBefore. It needs feature level 2.
	PurgedBefore int64 `cbor:",omitzero"`
}

// DropView is DROP MATERIALIZED VIEW.
type DropView struct {
	Keyspace string
	Name     string
	IfExists bool
	Millis   int64 `cbor:",omitzero"` // the proposer's time; see meta.Drop
}

// Kind implements Statement.
func (CreateView) Kind() string { return "create_view" }

// Kind implements Statement.
func (AlterView) Kind() string { return "alter_view" }

// Kind implements Statement.
func (DropView) Kind() string { return "drop_view" }

var errViewOfCounters = invalid("Materialized views are not supported on counter tables")

func (c CreateView) apply(s *Catalog) (*Catalog, error) {
	if err := Guard(s.Schema, "CREATE", c.Keyspace, AllTables); err != nil {
		return nil, err
	}
	ks := s.Schema.Keyspaces[c.Keyspace]
	if ks == nil {
		return nil, noKeyspace(c.Keyspace)
	}
	base := ks.Tables[c.Base]
	switch {
	case base == nil || base.View != nil:
		return nil, invalid("Base table '%s' doesn't exist", c.Base)
	case slices.ContainsFunc(base.Regulars, isCounter):
		return nil, errViewOfCounters
	}
	if have := ks.Tables[c.Name]; have != nil {
		switch {
		case have.View == nil:
			return nil, invalid("Cannot create materialized view '%s' - a table with the same name already exists",
				c.Name)
		case c.IfNotExists:
			return s, nil
		}
		return nil, &helenus.Error{Code: helenus.CodeAlreadyExists, Keyspace: c.Keyspace, Table: c.Name,
			Message: fmt.Sprintf("Materialized view '%s.%s' already exists", c.Keyspace, c.Name)}
	}
	if err := noDuplicates(c.Properties); err != nil {
		return nil, err
	}
	options, id, err := tableOptions(schema.DefaultOptions(), c.Properties)
	switch {
	case err != nil:
		return nil, err
	case options.DefaultTTLSeconds > 0:
		return nil, invalid("Cannot set default_time_to_live for a materialized view. " +
			"Data in a materialized view always expire at the same time than the corresponding data in the " +
			"parent table.")
	case id == (schema.TableID{}):
		id = c.ID
	}
	if id == (schema.TableID{}) || s.Schema.Table(id) != nil {
		return nil, config("Table id %s is not free", id)
	}
	t := &schema.Table{ID: id, Keyspace: c.Keyspace, Name: c.Name, Options: options,
		View: &schema.View{Base: base.ID, AllColumns: c.AllColumns, Where: c.Where}}
	if err := c.columns(t, base); err != nil {
		return nil, err
	}
	t.Finish()
	if err := checkTable(t); err != nil {
		return nil, err
	}
	return s.withKeyspace(ks.WithTable(t)), nil
}

// columns adds the view's columns. Each has the same id as in the base table.
func (c CreateView) columns(t, base *schema.Table) error {
	selected := make(map[string]bool)
	for _, name := range c.Columns {
		if base.Column(name) == nil {
			return invalid("Undefined column name %s in table %s", name, base.QualifiedName())
		}
		selected[name] = true
	}
	if c.AllColumns {
		for _, col := range base.AllColumns() {
			selected[col.Name] = true
		}
	}
	for _, col := range base.Statics {
		if selected[col.Name] {
			return invalid("Cannot include static column '%s' in materialized view '%s'", col.Name, c.Name)
		}
	}
	if err := c.key(t, base, selected); err != nil {
		return err
	}
	t.NextColumnID = base.NextColumnID
	for _, col := range base.Regulars {
		if col.Name == t.View.Added {
			continue
		}
		of := viewColumn(col)
		if !selected[col.Name] {
			if t.View.Added != "" {
				continue
			}
			of.Name = schema.HiddenName(col.Name)
		}
		t.Regulars = append(t.Regulars, of)
	}
	return c.conditions(t, base)
}

func viewColumn(c *schema.Column) *schema.Column {
	return &schema.Column{ID: c.ID, Name: c.Name, Kind: schema.Regular, Type: c.Type, Mask: c.Mask}
}

// key builds and validates the view's primary key.
func (c CreateView) key(t, base *schema.Table, selected map[string]bool) error {
	in := make(map[string]bool)
	var added []string
	for i, name := range slices.Concat(c.PartitionKey, c.Clustering) {
		switch {
		case in[name]:
			return invalid("Duplicate column '%s' in PRIMARY KEY clause for materialized view '%s'", name, c.Name)
		case !selected[name]:
			return invalid("Unknown column '%s' referenced in PRIMARY KEY for materialized view '%s'", name, c.Name)
		}
		in[name] = true
		from := base.Column(name)
		if err := checkKeyColumn(from, false); err != nil {
			return err
		}
		if from.Kind == schema.Regular {
			added = append(added, name)
		}
		col := viewColumn(from)
		if i < len(c.PartitionKey) {
			col.Kind = schema.PartitionKey
			t.PartitionKey = append(t.PartitionKey, col)
		} else {
			col.Kind = schema.Clustering
			t.Clustering = append(t.Clustering, col)
		}
	}
	var missing []string
	for _, col := range slices.Concat(base.PartitionKey, base.Clustering) {
		if !in[col.Name] {
			missing = append(missing, col.Name)
		}
	}
	switch {
	case len(missing) > 0:
		return invalid("Cannot create materialized view '%s' without primary key columns %s from base table '%s'",
			c.Name, strings.Join(missing, ", "), base.Name)
	case len(added) > 1:
		return invalid("Cannot include more than one non-primary key column in materialized view primary key (got %s)",
			strings.Join(added, ", "))
	case len(added) == 1:
		t.View.Added = added[0]
	}
	columns := make(map[string]*schema.Column)
	for _, col := range t.Clustering {
		columns[col.Name] = col
	}
	return CreateTable{Clustering: c.Clustering, Order: c.Order}.order(t, columns)
}

// conditions checks the WHERE clause.
func (c CreateView) conditions(t, base *schema.Table) error {
	restricted := make(map[string]bool)
	var wrong, missing []string
	for _, cond := range c.Where {
		col := base.Column(cond.Column)
		if col == nil {
			return invalid("Undefined column name %s in table %s", cond.Column, base.QualifiedName())
		}
		restricted[cond.Column] = true
		if col.Kind != schema.PartitionKey && col.Kind != schema.Clustering && cond.Operator != schema.IsNotNull {
			wrong = append(wrong, cond.Column)
		}
	}
	for _, col := range slices.Concat(t.PartitionKey, t.Clustering) {
		if !restricted[col.Name] {
			missing = append(missing, col.Name)
		}
	}
	switch {
	case len(wrong) > 0:
		return invalid("Non-primary key columns can only be restricted with 'IS NOT NULL' (got: %s "+
			"restricted illegally)", strings.Join(wrong, ", "))
	case len(missing) > 0:
		return invalid("Primary key columns %s must be restricted with 'IS NOT NULL' or otherwise",
			strings.Join(missing, ", "))
	}
	return nil
}

func (c AlterView) apply(s *Catalog) (*Catalog, error) {
	if err := Guard(s.Schema, "ALTER", c.Keyspace, c.Name); err != nil {
		return nil, err
	}
	t, err := s.view(c.Keyspace, c.Name, c.IfExists)
	if t == nil {
		return s, err
	}
	if err := noDuplicates(c.Properties); err != nil {
		return nil, err
	}
	altered := *t
	options, id, err := tableOptions(t.Options.Clone(), c.Properties)
	switch {
	case err != nil:
		return nil, err
	case id != (schema.TableID{}):
		return nil, config("Cannot alter table id.")
	case options.GCGraceSeconds == 0:
		return nil, invalid("Cannot alter gc_grace_seconds of a materialized view to 0" + graceReason)
	case options.DefaultTTLSeconds > 0:
		return nil, invalid("Forbidden default_time_to_live detected for a materialized view. Data in a materialized " +
			"view always expire at the same time than the corresponding data in the parent table. " +
			"default_time_to_live must be set to zero, see CASSANDRA-12868 for more information")
	}
	altered.Options, altered.PurgedBefore = options, max(t.PurgedBefore, c.PurgedBefore)
	return s.withTable(&altered)
}

func (c DropView) apply(s *Catalog) (*Catalog, error) {
	if err := Guard(s.Schema, "DROP", c.Keyspace, c.Name); err != nil {
		return nil, err
	}
	t, err := s.view(c.Keyspace, c.Name, c.IfExists)
	if t == nil {
		return s, err
	}
	return s.withKeyspace(s.Schema.Keyspaces[c.Keyspace].WithoutTable(c.Name)), nil
}

// view returns a materialized view. If it does not exist and ifExists is set, it returns nil and no error.
func (s *Catalog) view(keyspace, name string, ifExists bool) (*schema.Table, error) {
	t := s.Schema.Find(keyspace, name)
	switch {
	case t != nil && t.View != nil:
		return t, nil
	case ifExists:
		return nil, nil
	}
	return nil, invalid("Materialized view '%s.%s' doesn't exist", keyspace, name)
}

// withBase is like withTable, for a table that may be the base table of materialized views. It also copies added
// columns and changed masks to those views.
func (s *Catalog) withBase(t *schema.Table) (*Catalog, error) {
	next, err := s.withTable(t)
	if err != nil {
		return nil, err
	}
	for _, view := range s.Schema.ViewsOf(t) {
		v := *view
		v.NextColumnID = t.NextColumnID
		for _, col := range t.Regulars {
			if v.ColumnByID(col.ID) != nil || (view.View.Added != "" && !view.View.AllColumns) ||
				col.Name == view.View.Added {
				continue
			}
			of := viewColumn(col)
			if !view.View.AllColumns {
				of.Name = schema.HiddenName(col.Name)
			}
			v.Regulars = append(slices.Clone(v.Regulars), of)
		}
		v.Finish() // clones the columns, so that they can be modified
		for _, col := range slices.Concat(v.PartitionKey, v.Clustering, v.Regulars) {
			if of := t.ColumnByID(col.ID); of != nil {
				col.Mask = of.Mask
			}
		}
		if next, err = next.withTable(&v); err != nil {
			return nil, err
		}
	}
	return next, nil
}

// renameInViews applies the renaming of a table's key columns to its views.
func (s *Catalog) renameInViews(t *schema.Table, renames []Rename) (*Catalog, error) {
	for _, view := range s.Schema.ViewsOf(t) {
		v, of := *view, *view.View
		of.Where = slices.Clone(of.Where)
		for _, r := range renames {
			for _, group := range []*[]*schema.Column{&v.PartitionKey, &v.Clustering} {
				for _, col := range *group {
					if col.Name == r.From {
						renamed := *col
						renamed.Name = r.To
						*group = swap(*group, col, &renamed)
					}
				}
			}
			for i := range of.Where {
				if of.Where[i].Column == r.From {
					of.Where[i].Column = r.To
				}
			}
		}
		v.View = &of
		var err error
		if s, err = s.withTable(&v); err != nil {
			return nil, err
		}
	}
	return s, nil
}

const graceReason = ", since this value is used to TTL undelivered updates. Setting gc_grace_seconds too low might " +
	"cause undelivered updates to expire before being replayed."

// checkViewGrace returns an error if a statement, which turns old into next, gives a view a base table with a
// gc_grace_seconds of 0. Release 0.3.0 has accepted such statements.
func checkViewGrace(c Statement, old, next *schema.Schema) error {
	lacksGrace := func(s *schema.Schema, keyspace, table string) bool {
		t := s.Find(keyspace, table)
		return t != nil && t.Options.GCGraceSeconds == 0 && len(s.ViewsOf(t)) > 0
	}
	switch c := c.(type) {
	case CreateView:
		if lacksGrace(next, c.Keyspace, c.Base) && old.Find(c.Keyspace, c.Name) == nil {
			return invalid("Cannot create materialized view '%s' for base table '%s' with gc_grace_seconds of 0"+
				graceReason, c.Name, c.Base)
		}
	case AlterTableOptions:
		if lacksGrace(next, c.Keyspace, c.Table) && !lacksGrace(old, c.Keyspace, c.Table) {
			return invalid("Cannot alter gc_grace_seconds of the base table of a materialized view to 0" + graceReason)
		}
	}
	return nil
}
