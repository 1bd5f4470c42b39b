package ddl

import (
	"maps"
	"math"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// tableToAlter returns a shallow copy of a table for the caller to modify. If the table does not exist and ifExists is
// set, it returns nil and no error.
func (ca *Catalog) tableToAlter(keyspace, table string, ifExists bool) (*schema.Table, error) {
	if err := Guard(ca.Schema, "ALTER", keyspace, table); err != nil {
		return nil, err
	}
	t := ca.Schema.Find(keyspace, table)
	if t == nil {
		if ifExists {
			return nil, nil
		}
		return nil, noTable(keyspace, table)
	}
	if t.View != nil {
		return nil, invalid("Cannot use ALTER TABLE on a materialized view; use ALTER MATERIALIZED VIEW instead")
	}
	c := *t
	return &c, nil
}

// withTable computes the derived fields of a modified copy of a table, validates it, and returns a Catalog that
// contains it.
func (ca *Catalog) withTable(t *schema.Table) (*Catalog, error) {
	t.Finish()
	if err := checkTable(t); err != nil {
		return nil, err
	}
	return ca.withKeyspace(ca.Schema.Keyspaces[t.Keyspace].WithTable(t)), nil
}

func (c AddColumns) apply(s *Catalog) (*Catalog, error) {
	t, err := s.tableToAlter(c.Keyspace, c.Table, c.IfExists)
	if t == nil {
		return s, err
	}

	counter := isCounterTable(t)
	known := make(map[string]bool)
	for _, col := range t.AllColumns() {
		known[col.Name] = true
	}

	rules := rulesByColumn(c.Rules)
	dropped := make(map[string][]schema.DroppedColumn)
	for _, d := range t.Dropped {
		dropped[d.Name] = append(dropped[d.Name], d)
	}
	// The published table shares these slices, so appending must copy them.
	t.Statics, t.Regulars = slices.Clip(t.Statics), slices.Clip(t.Regulars)

	changed := false
	for _, def := range c.Columns {
		if known[def.Name] {
			if c.IfNotExists {
				continue
			}
			return nil, invalid("Column with name '%s' already exists", def.Name)
		}

		if t.Compact != schema.NotCompact {
			if err := declare(t, &def); err != nil {
				return nil, err
			}
		}
		col, err := newColumn(t, s.Schema.Keyspaces[c.Keyspace], def, dropped[def.Name])
		if err != nil {
			return nil, err
		}

		if isCounter(col) != counter {
			return nil, errMixedCounters(t, col)
		}
		if col.ID == math.MaxUint16 {
			return nil, invalid("Cannot add column '%s': table %s has used all its column ids; copy the data "+
				"to a new table", def.Name, t.QualifiedName())
		}

		col.Mask, col.Checks = rules[def.Name].Mask, rules[def.Name].Checks
		if col.ID == t.NextColumnID {
			t.NextColumnID++
		}

		if def.Static {
			t.Statics = append(t.Statics, col)
		} else {
			t.Regulars = append(t.Regulars, col)
		}
		known[def.Name], changed = true, true
	}

	if !changed {
		return s, nil
	}
	return s.withBase(t)
}

// isCounterTable reports whether t takes only counters. As in Cassandra, that stays so after its last one was dropped.
func isCounterTable(t *schema.Table) bool {
	if columns := slices.Concat(t.Regulars, t.Statics); len(columns) > 0 {
		return slices.ContainsFunc(columns, isCounter)
	}
	return slices.ContainsFunc(t.Dropped, func(d schema.DroppedColumn) bool { return d.Type.Kind == types.Counter })
}

// errMixedCounters is the error for adding a counter to a table of other columns, or the reverse.
func errMixedCounters(t *schema.Table, added *schema.Column) error {
	return config(`%s.%s: Cannot have a %scounter column ("%s") in a %scounter table`,
		t.Keyspace, t.Name, non(!isCounter(added)), added.Name, non(isCounter(added)))
}

func non(is bool) string {
	if is {
		return "non "
	}
	return ""
}

// newColumn returns the column that ALTER TABLE ADD would add to t. dropped has the dropped column of the same name,
// if any. The new column must be compatible with it and reuses its ID, because SSTables may still hold the old cells.
func newColumn(
	t *schema.Table,
	ks *schema.Keyspace,
	def ColumnDef,
	dropped []schema.DroppedColumn,
) (*schema.Column, error) {
	typ, err := resolve(def.Type, ks)
	if err != nil {
		return nil, err
	}

	col := &schema.Column{ID: t.NextColumnID, Name: def.Name, Kind: schema.Regular, Type: typ}
	if def.Static {
		col.Kind = schema.Static
		if len(t.Clustering) == 0 {
			return nil, errUselessStatic
		}
	}

	if t.Compact != schema.NotCompact && typ.IsMultiCell() {
		return nil, invalid("Non-frozen collections and UDTs are not supported with COMPACT STORAGE")
	}
	if hasComplexField(typ) {
		return nil, invalid("Non-frozen UDTs with nested non-frozen collections are not supported for column %s",
			def.Name)
	}

	for _, d := range dropped {
		// The shards of the dropped counter may still be stored, and would be added to the new counter's value.
		if d.Type.Kind == types.Counter && typ.Kind == types.Counter {
			return nil, invalid("Cannot re-add previously dropped counter column %s", def.Name)
		}
		if !readableAs(expandUserTypes(typ), d.Type) {
			return nil, errIncompatible(typ, d)
		}
		if d.Kind != col.Kind {
			return nil, invalid("Cannot re-add previously dropped column '%s' of kind %s, incompatible with "+
				"previous kind %s",
				def.Name, kindWord(col.Kind), kindWord(d.Kind))
		}
		col.ID = d.ID
	}
	return col, nil
}

func errIncompatible(t *types.Type, d schema.DroppedColumn) error {
	return invalid("Cannot add a column '%s' of type %s, incompatible with previously dropped column '%s' of type %s",
		d.Name, t, d.Name, d.Type)
}

func kindWord(k schema.ColumnKind) string {
	if k == schema.Static {
		return "STATIC"
	}
	return "REGULAR"
}

func (c DropColumns) apply(s *Catalog) (*Catalog, error) {
	t, err := s.tableToAlter(c.Keyspace, c.Table, c.IfExists)
	if t == nil {
		return s, err
	}

	var dropped []schema.DroppedColumn
	gone := make(map[string]bool)
	for _, name := range c.Names {
		col := t.Column(name)
		switch {
		case col == nil || col.Hidden() || gone[name]:
			if c.IfColumnExists {
				continue
			}
			return nil, invalid("Column %s was not found in table '%s'", name, t.QualifiedName())
		case col.Kind == schema.PartitionKey || col.Kind == schema.Clustering:
			return nil, invalid("Cannot drop PRIMARY KEY column %s", name)
		case t.Compact == schema.Dense:
			return nil, invalid("Cannot drop columns from a COMPACT STORAGE table")
		case col.Type.Kind == types.UDT && !col.Type.Frozen:
			return nil, invalid("Cannot drop non-frozen column %s of user type %s", name,
				types.QuoteName(col.Type.Name))
		}
		if len(s.Schema.ViewsOf(t)) > 0 {
			return nil, invalid("Cannot drop column %s on base table %s with materialized views", name, t.Name)
		}
		if err := refuseIfIndexed(t, name, "Cannot drop"); err != nil {
			return nil, err
		}

		gone[name] = true
		d := schema.DroppedColumn{ID: col.ID, Name: name, Kind: col.Kind, Type: expandUserTypes(col.Type),
			// The drop time is never earlier than the time of a previous drop of this column.
			DroppedMicros: max(c.Micros, col.DroppedMicros)}
		dropped = append(dropped, d)
	}

	if len(dropped) == 0 {
		return s, nil
	}

	t.Dropped = slices.DeleteFunc(slices.Clone(t.Dropped), func(d schema.DroppedColumn) bool { return gone[d.Name] })
	t.Dropped = append(t.Dropped, dropped...)

	isGone := func(c *schema.Column) bool { return gone[c.Name] }
	t.Statics = slices.DeleteFunc(slices.Clone(t.Statics), isGone)
	t.Regulars = slices.DeleteFunc(slices.Clone(t.Regulars), isGone)
	s = s.withKeyspace(withoutNotes(s.Schema.Keyspaces[c.Keyspace], "TABLE", "COLUMN", c.Table, gone))
	return s.withTable(t)
}

func (c RenameColumns) apply(s *Catalog) (*Catalog, error) {
	t, err := s.tableToAlter(c.Keyspace, c.Table, c.IfExists)
	if t == nil {
		return s, err
	}

	t.Finish() // clones the columns, so that they can be modified
	byName := make(map[string]*schema.Column)
	for _, col := range slices.Concat(t.PartitionKey, t.Clustering, t.Statics, t.Regulars) {
		byName[col.Name] = col
	}
	byOldName := maps.Clone(byName)

	for _, r := range c.Renames {
		col := byName[r.From]
		switch {
		case col == nil || col.Hidden(): // also with IF EXISTS, as in Cassandra 5.0
			return nil, invalid("Undefined column name %s in table %s", r.From, t.QualifiedName())
		case col.Kind != schema.PartitionKey && col.Kind != schema.Clustering:
			return nil, invalid("Cannot rename non PRIMARY KEY column %s", r.From)
		case byName[r.To] != nil:
			return nil, invalid("Cannot rename column %s to %s in table '%s'; another column with that name "+
				"already exists",
				r.From, r.To, t.QualifiedName())
		}
		if err := refuseIfIndexed(t, r.From, "Can't rename"); err != nil {
			return nil, err
		}

		col.Name = r.To
		delete(byName, r.From)
		byName[r.To] = col
	}

	s, err = s.withNotesMoved(c.Keyspace, "COLUMN", c.Table, c.Renames).withTable(t)
	if err != nil {
		return nil, err
	}
	return s.renameInViews(t, byOldName)
}

func (o AlterTableOptions) apply(s *Catalog) (*Catalog, error) {
	t, err := s.tableToAlter(o.Keyspace, o.Table, o.IfExists)
	if err != nil {
		return nil, err
	}
	if err := noDuplicates(o.Properties); err != nil {
		return nil, err
	}
	if t == nil {
		return s, nil
	}
	options, id, err := tableOptions(t.Options.Clone(), o.Properties)
	if err != nil {
		return nil, err
	}
	if id != (schema.TableID{}) {
		return nil, config("Cannot alter table id.")
	}
	if hiddenTypes(o.Properties) != nil {
		return nil, errHiddenTypes()
	}
	t.Options = options
	return s.withTable(t)
}
