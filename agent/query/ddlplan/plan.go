// Package ddlplan translates DDL statements into metadata changes.
//
// A Planner turns a syntax tree into a Definition, which yields the change, the permission that it needs, and the event
// for clients. Package query checks permissions and guardrails and commits the change; internal/meta/ddl applies it.
// This package does no I/O and knows nothing about sessions.
package ddlplan

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/agent/clock"
	"helenus/agent/query/expr"
	"helenus/agent/query/guardrail"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
)

// Planner plans one DDL statement.
type Planner struct {
	*expr.Compiler
	Settings
	// Checks validates the CHECK constraints of a column and returns them as text.
	Checks func(*expr.Compiler, *schema.Column, []parse.Check) ([]string, error)
	// CheckTuple validates a multi-column relation in the WHERE clause of a view.
	CheckTuple func(*schema.Table, *parse.Relation) error

	warnings         []string
	attachesUserMask bool
	argumentBytes    int // the expanded size of the user-defined types that argumentTypes has seen
}

// warn adds a warning for the client to the statement that is being planned.
func (pl *Planner) warn(format string, args ...any) {
	pl.warnings = append(pl.warnings, fmt.Sprintf(format, args...))
}

// Settings are the node's settings that affect DDL.
type Settings struct {
	guardrail.Features
	KeyspaceFactor int // default_keyspace_rf
}

// Generator supplies the values that differ between executions of a prepared statement.
type Generator interface {
	NewTableID() schema.TableID
	NowMicros() int64
}

// Definition is a planned schema change. It is immutable.
type Definition struct {
	// Change returns the metadata change for one execution.
	Change func(Generator) meta.Change
	// Defaults, if not nil, completes the table options of the change. They are not part of Change, because guardrails
	// must see only the options that the client has given.
	Defaults func(given []ddl.Property) []ddl.Property
	// Event describes the change to clients; see also Result.
	Event SchemaChange
	// AltersColumns is set for an ALTER TABLE that changes more than options.
	AltersColumns bool
	// Function is the function or aggregate that is created or dropped. Executes lists the functions that it calls.
	Function meta.Resource
	Executes []meta.Resource
	// AttachesUserMask is set if a column gets a mask that uses a user-defined function. Whoever has written that
	// function decides what the mask reveals.
	AttachesUserMask bool
	// orReplace is set for CREATE OR REPLACE.
	orReplace bool

	warnings []string
	// A statement about a view needs permissions on the view's base table. CREATE sets base to the name of that table.
	// ALTER and DROP set view, and the base table is looked up when the statement runs.
	base string
	view bool
	// noIndex is set for DROP INDEX of an index that did not exist when the statement was planned.
	noIndex bool
}

// futureDropWarnings warns of added columns whose writes will be rejected, because a column of that
// name was dropped with a timestamp from the future.
func futureDropWarnings(s *schema.Schema, change meta.Change, now time.Time) (out []string) {
	add, t := addedColumns(s, change)
	if t == nil {
		return nil
	}
	for _, def := range add.Columns {
		if c := t.Column(def.Name); c != nil && c.DroppedMicros > now.Add(clock.JumpMin).UnixMicro() {
			out = append(out, fmt.Sprintf("Column %s was dropped with a timestamp in the future; writes to it "+
				"are rejected until %s. Use another name.", c.Name,
				time.UnixMicro(c.DroppedMicros).UTC().Format(time.RFC3339)))
		}
	}
	return out
}

// addedColumns returns the columns that a change adds, and their table. It returns nil if the change adds no columns or
// the table does not exist.
func addedColumns(s *schema.Schema, change meta.Change) (ddl.AddColumns, *schema.Table) {
	add, ok := change.(ddl.AddColumns)
	if !ok {
		return add, nil
	}
	return add, s.Find(add.Keyspace, add.Table)
}

// Result returns the schema change event and the warnings for the client. Its first two arguments are the metadata
// before and after the change was applied.
func (d *Definition) Result(before, after *meta.State, change meta.Change, now time.Time) (SchemaChange, []string) {
	event := d.Event
	if event.Change == "CREATED" && d.Function != "" && d.Function.Exists(before) { // CREATE OR REPLACE
		event.Change = "UPDATED"
	}
	return event, slices.Concat(d.warnings, meta.Warnings(before, after, change),
		futureDropWarnings(after.Schema, change, now), cdcWarnings(before.Schema, after.Schema, &event))
}

// cdcWarnings warns if a statement has turned on the option cdc of a table.
func cdcWarnings(before, after *schema.Schema, event *SchemaChange) []string {
	old := before.Find(event.Keyspace, event.Name)
	t := after.Find(event.Keyspace, event.Name)
	wasOn := old != nil && old.Options.CDC
	isOn := t != nil && t.Options.CDC
	if wasOn || !isOn {
		return nil
	}
	return []string{"The option cdc is stored, but has no effect. To capture the changes of " + t.QualifiedName() +
		", use ctl feed create."}
}

// Plan plans CREATE, ALTER, DROP, COMMENT ON or SECURITY LABEL. It returns nil for a statement that can never have an
// effect. Its errors are meant for the client. Checks that depend on the current schema are left to meta.Apply.
func (pl *Planner) Plan(tree parse.Statement) (*Definition, error) {
	d, err := pl.plan(tree)
	if d != nil {
		d.warnings = pl.warnings
		d.AttachesUserMask = pl.attachesUserMask
	}
	return d, err
}

func (pl *Planner) plan(tree parse.Statement) (*Definition, error) {
	switch s := tree.(type) {
	case *parse.CreateKeyspace:
		return define("CREATED", "KEYSPACE", s.Name, "",
			ddl.CreateKeyspace{
				Name:          s.Name,
				IfNotExists:   s.IfNotExists,
				Properties:    properties(s.Properties),
				DefaultFactor: pl.KeyspaceFactor,
			}), nil
	case *parse.AlterKeyspace:
		return define("UPDATED", "KEYSPACE", s.Name, "",
			ddl.AlterKeyspace{
				Name:          s.Name,
				IfExists:      s.IfExists,
				Properties:    properties(s.Properties),
				DefaultFactor: pl.KeyspaceFactor,
			}), nil
	case *parse.DropKeyspace:
		return defineDrop("KEYSPACE", s.Name, "", func(millis int64) meta.Change {
			return ddl.DropKeyspace{Name: s.Name, IfExists: s.IfExists, Millis: millis}
		}), nil
	case *parse.CreateTable:
		return pl.planCreateTable(s)
	case *parse.AlterTable:
		d, err := pl.planAlterTable(s)
		if err == nil {
			d.AltersColumns = s.Op != parse.AlterTableProperties
		}
		return d, err
	case *parse.DropTable:
		ks, err := pl.KeyspaceOf(s.Table)
		return defineDrop("TABLE", ks, s.Table.Name, func(millis int64) meta.Change {
			return ddl.DropTable{Keyspace: ks, Name: s.Table.Name, IfExists: s.IfExists, Millis: millis}
		}), err
	case *parse.CreateType:
		return pl.planCreateType(s)
	case *parse.AlterType:
		return pl.planAlterType(s)
	case *parse.DropType:
		ks, err := pl.KeyspaceOf(s.Name)
		return define("DROPPED", "TYPE", ks, s.Name.Name,
			ddl.DropType{Keyspace: ks, Name: s.Name.Name, IfExists: s.IfExists}), err
	case *parse.CreateIndex:
		return pl.planCreateIndex(s)
	case *parse.DropIndex:
		return pl.planDropIndex(s)
	case *parse.CreateView:
		return pl.planCreateView(s)
	case *parse.AlterView:
		return pl.planAlterView(s)
	case *parse.DropObject:
		return pl.planDropObject(s)
	case *parse.CreateFunction:
		return pl.planCreateFunction(s)
	case *parse.CreateAggregate:
		return pl.planCreateAggregate(s)
	case *parse.Annotation:
		return pl.planAnnotation(s)
	}
	return nil, helenus.Unsupported("this statement")
}

func define(change, target, keyspace, name string, m meta.Change) *Definition {
	return &Definition{Change: func(Generator) meta.Change { return m },
		Event: SchemaChange{Change: change, Target: target, Keyspace: keyspace, Name: name}}
}

// defineDrop is define for a statement that drops tables. Its change carries the time of the execution.
func defineDrop(target, keyspace, name string, at func(millis int64) meta.Change) *Definition {
	return &Definition{Change: func(x Generator) meta.Change { return at(x.NowMicros() / 1000) },
		Event: SchemaChange{Change: "DROPPED", Target: target, Keyspace: keyspace, Name: name}}
}

// withoutTransactions lists the Accord transaction options that Cassandra 6's DESCRIBE prints for every table or
// keyspace. It maps each option to the values that mean "transactions are disabled".
var withoutTransactions = map[string][]string{
	"transactional_mode":           {"off"},
	"transactional_migration_from": {"none"},
	"fast_path":                    {"keyspace", "simple"},
}

// properties converts WITH options to their metadata form. It drops the options listed in withoutTransactions, so that
// a schema exported from Cassandra 6 can be loaded.
func properties(in []parse.Property) []ddl.Property {
	var out []ddl.Property
	for _, p := range in {
		if !p.IsMap && slices.Contains(withoutTransactions[p.Name], p.Value.Text) {
			continue
		}
		m := ddl.Property{Name: p.Name, Text: p.Value.Text, IsMap: p.IsMap}
		if p.IsMap {
			m.Map = make(map[string]string, len(p.Map))
			for _, e := range p.Map {
				m.Map[e.Key.Text] = e.Value.Text
			}
		}
		out = append(out, m)
	}
	return out
}

// checkClauses repeats some checks of meta.Apply, because Cassandra reports these errors before it looks up the
// keyspace, and with the table's name as typed.
func checkClauses(s *parse.CreateTable) error {
	if name, found := ddl.Repeated(s.Columns, func(c parse.ColumnDef) string { return c.Name }); found {
		return helenus.Invalid("Duplicate column '%s' declaration for table '%s'", name, s.Table.String())
	}
	switch {
	case s.KeyClauses == 0:
		//nolint:misspell // Cassandra's own spelling
		return helenus.Invalid("No PRIMARY KEY specifed for table '%s' (exactly one required)",
			s.Table.String())
	case s.KeyClauses > 1:
		return helenus.Invalid("Multiple PRIMARY KEY specified for table '%s' (exactly one required)", s.Table.String())
	}
	return nil
}

// columnsMax is the number of column IDs that a table has.
const columnsMax = math.MaxUint16

func (pl *Planner) planCreateTable(s *parse.CreateTable) (*Definition, error) {
	ks, err := pl.KeyspaceOf(s.Table)
	if err != nil {
		return nil, err
	}
	if s.Like != nil {
		return pl.planCopyTable(s, ks)
	}
	if len(s.Columns) > columnsMax { // before any work is spent on them
		return nil, helenus.Invalid("Table '%s' would have %d columns, and the limit is %d", s.Table.String(),
			len(s.Columns), columnsMax)
	}
	if err := checkClauses(s); err != nil {
		return nil, err
	}

	m := ddl.CreateTable{
		Keyspace:     ks,
		Name:         s.Table.Name,
		IfNotExists:  s.IfNotExists,
		PartitionKey: s.PartitionKey,
		Clustering:   s.Clustering,
		KeyClauses:   s.KeyClauses,
		Compact:      s.CompactStorage,
		Properties:   pl.tableProperties(s.Properties),
	}
	for _, o := range s.ClusteringOrder {
		m.Order = append(m.Order, ddl.Order{Column: o.Column, Descending: o.Descending})
	}

	for i := range s.Columns {
		def, rule, err := pl.columnDef(ks, s.Table.Name, &s.Columns[i])
		if err != nil {
			return nil, err
		}
		m.Columns = append(m.Columns, def)
		if hasRule(rule) {
			m.Rules = append(m.Rules, rule)
		}
		if s.Columns[i].PrimaryKey && len(m.PartitionKey) == 0 {
			m.PartitionKey = []string{def.Name}
		}
	}

	return &Definition{
		Change: func(x Generator) meta.Change {
			withID := m
			withID.ID = x.NewTableID()
			return withID
		},
		Defaults: pl.Settings.addDefaults,
		Event:    SchemaChange{Change: "CREATED", Target: "TABLE", Keyspace: ks, Name: s.Table.Name},
	}, nil
}

// addDefaults returns the options of a new table or view, with the defaults that the metadata does not know.
func (s Settings) addDefaults(given []ddl.Property) []ddl.Property {
	out := slices.Clip(given)
	if s.DefaultCompaction != nil &&
		!slices.ContainsFunc(out, func(p ddl.Property) bool { return p.Name == "compaction" }) {
		out = append(out, ddl.Property{Name: "compaction", IsMap: true, Map: s.DefaultCompaction})
	}
	return filterOfLeveled(out)
}

// filterOfLeveled sets the default of bloom_filter_fp_chance to 0.1 for tables with leveled compaction, as Cassandra
// does. Reads of such tables touch few SSTables, so smaller filters suffice.
func filterOfLeveled(in []ddl.Property) []ddl.Property {
	leveled := false
	for _, p := range in {
		if p.Name == "bloom_filter_fp_chance" {
			return in
		}
		leveled = leveled || (p.Name == "compaction" && strings.HasSuffix(p.Map["class"], "LeveledCompactionStrategy"))
	}
	if leveled {
		in = append(in, ddl.Property{Name: "bloom_filter_fp_chance", Text: "0.1"})
	}
	return in
}

// planCopyTable plans CREATE TABLE LIKE.
func (pl *Planner) planCopyTable(s *parse.CreateTable, ks string) (*Definition, error) {
	from, err := pl.KeyspaceOf(*s.Like)
	if err != nil {
		return nil, err
	}
	if t := pl.Schema.Find(from, s.Like.Name); t != nil {
		for _, col := range t.AllColumns() {
			pl.noteMask(ks, col.Mask)
		}
	}

	m := ddl.CopyTable{
		Keyspace:     ks,
		Name:         s.Table.Name,
		IfNotExists:  s.IfNotExists,
		FromKeyspace: from,
		From:         s.Like.Name,
		Indexes:      s.Copies.Indexes,
		Notes:        s.Copies.Comments,
		Labels:       s.Copies.SecurityLabels,
		Properties:   pl.tableProperties(s.Properties),
	}

	return &Definition{
		Change: func(x Generator) meta.Change {
			withID := m
			withID.ID = x.NewTableID()
			return withID
		},
		Event: SchemaChange{Change: "CREATED", Target: "TABLE", Keyspace: ks, Name: s.Table.Name},
	}, nil
}

// columnDef plans a column definition, with its mask and constraints.
func (pl *Planner) columnDef(ks, table string, d *parse.ColumnDef) (def ddl.ColumnDef, rule ddl.ColumnRule, err error) {
	if err := pl.Env.Steps(1 + len(d.Checks)); err != nil {
		return def, rule, err
	}
	t, err := namedType(d.Type)
	def = ddl.ColumnDef{Name: d.Name, Type: t, Static: d.Static}
	if err != nil || (!d.Masked && len(d.Checks) == 0) {
		return def, rule, err
	}
	before := pl.Keyspace
	defer func() { pl.Keyspace = before }()
	pl.Keyspace = ks
	if t, err = pl.ResolveType(d.Type); err != nil {
		return def, rule, err
	}
	rule, err = pl.columnRule(ks, table, d, t, nil)
	return def, rule, err
}

// planAlterColumn plans a change to a column's mask or constraints.
func (pl *Planner) planAlterColumn(s *parse.AlterTable, ks string) (*Definition, error) {
	m := ddl.AlterColumn{
		Keyspace:       ks,
		Table:          s.Table.Name,
		IfExists:       s.IfExists,
		IfColumnExists: s.IfColumn,
		Checks:         s.Op == parse.AlterColumnChecks,
	}
	m.Rule.Column = s.Columns[0].Name
	if t := pl.Schema.Find(ks, s.Table.Name); t != nil && t.Column(m.Rule.Column) != nil {
		col := t.Column(m.Rule.Column)
		var err error
		m.Rule, err = pl.columnRule(ks, t.Name, &s.Columns[0], col.Type, col)
		if err != nil {
			return nil, err
		}
	}
	return define("UPDATED", "TABLE", ks, s.Table.Name, m), nil
}

// namedType converts a parsed type, leaving user types as unresolved names for meta.Apply to look up.
func namedType(e parse.TypeExpr) (*types.Type, error) {
	return e.Resolve(func(ks, name string) (*types.Type, error) {
		return &types.Type{Kind: types.UDT, Keyspace: ks, Name: name}, nil
	})
}

func (pl *Planner) planAlterTable(s *parse.AlterTable) (*Definition, error) {
	ks, err := pl.KeyspaceOf(s.Table)
	if err != nil {
		return nil, err
	}

	table := s.Table.Name
	show := func(m meta.Change) (*Definition, error) { return define("UPDATED", "TABLE", ks, table, m), nil }
	switch s.Op {
	case parse.AddColumns:
		m := ddl.AddColumns{Keyspace: ks, Table: table, IfExists: s.IfExists, IfNotExists: s.IfColumn}
		named := make(map[string]bool)
		for i := range s.Columns {
			def, rule, err := pl.columnDef(ks, table, &s.Columns[i])
			if err != nil {
				return nil, err
			}
			// IF NOT EXISTS skips a repeated column name, whose rule may not fit the type of the first column with that
			// name.
			if hasRule(rule) && !named[def.Name] {
				m.Rules = append(m.Rules, rule)
			}
			named[def.Name] = true
			m.Columns = append(m.Columns, def)
		}
		return show(m)
	case parse.DropColumns:
		return pl.planDropColumns(s, ks)
	case parse.RenameColumns:
		m := ddl.RenameColumns{Keyspace: ks, Table: table, IfExists: s.IfExists, IfColumnExists: s.IfColumn}
		for _, r := range s.Renames {
			m.Renames = append(m.Renames, ddl.Rename(r))
		}
		return show(m)
	case parse.AlterTableProperties:
		return show(ddl.AlterTableOptions{
			Keyspace:   ks,
			Table:      table,
			IfExists:   s.IfExists,
			Properties: pl.tableProperties(s.Properties),
		})
	case parse.AlterColumnType:
		return nil, helenus.Invalid("Altering column types is no longer supported")
	case parse.DropCompactStorage:
		if !pl.DropCompactStorage {
			return nil, helenus.Invalid("DROP COMPACT STORAGE is disabled. Enable in cassandra.yaml to use.")
		}
		return show(ddl.DropCompactStorage{Keyspace: ks, Table: table, IfExists: s.IfExists})
	}
	return pl.planAlterColumn(s, ks)
}

func (pl *Planner) planDropColumns(s *parse.AlterTable, ks string) (*Definition, error) {
	m := ddl.DropColumns{
		Keyspace:       ks,
		Table:          s.Table.Name,
		IfExists:       s.IfExists,
		IfColumnExists: s.IfColumn,
		Names:          s.Names,
	}
	given := s.Timestamp != nil
	if given {
		b, err := types.Native(types.BigInt).ParseConstant(types.IntegerConst, s.Timestamp.Text)
		if err != nil {
			return nil, helenus.Invalid("%s", err.Error())
		}
		m.Micros = expr.Signed(b)
	}
	return &Definition{
		Change: func(x Generator) meta.Change {
			at := m
			if !given {
				at.Micros = x.NowMicros()
			}
			return at
		},
		Event: SchemaChange{Change: "UPDATED", Target: "TABLE", Keyspace: ks, Name: s.Table.Name},
	}, nil
}

func (pl *Planner) planCreateType(s *parse.CreateType) (*Definition, error) {
	ks, err := pl.KeyspaceOf(s.Name)
	if err != nil {
		return nil, err
	}
	m := ddl.CreateType{Keyspace: ks, Name: s.Name.Name, IfNotExists: s.IfNotExists}
	for _, f := range s.Fields {
		t, err := namedType(f.Type)
		if err != nil {
			return nil, err
		}
		m.Fields = append(m.Fields, ddl.ColumnDef{Name: f.Name, Type: t})
	}
	return define("CREATED", "TYPE", ks, s.Name.Name, m), nil
}

func (pl *Planner) planAlterType(s *parse.AlterType) (*Definition, error) {
	ks, err := pl.KeyspaceOf(s.Name)
	if err != nil {
		return nil, err
	}
	show := func(m meta.Change) (*Definition, error) { return define("UPDATED", "TYPE", ks, s.Name.Name, m), nil }
	switch s.Op {
	case parse.AddField:
		t, err := namedType(s.Field.Type)
		if err != nil {
			return nil, err
		}
		return show(ddl.AddField{Keyspace: ks, Type: s.Name.Name, IfExists: s.IfExists, IfNotExists: s.IfField,
			Field: ddl.ColumnDef{Name: s.Field.Name, Type: t}})
	case parse.RenameFields:
		if err := pl.checkRenamedFields(ks, s.Name.Name); err != nil {
			return nil, err
		}
		m := ddl.RenameFields{Keyspace: ks, Type: s.Name.Name, IfExists: s.IfExists, IfFieldExists: s.IfField}
		for _, r := range s.Renames {
			m.Renames = append(m.Renames, ddl.Rename(r))
		}
		return show(m)
	}
	return nil, helenus.Invalid("Altering field types is no longer supported")
}

func (pl *Planner) planDropObject(s *parse.DropObject) (*Definition, error) {
	switch s.Kind {
	case "MATERIALIZED VIEW":
		return pl.planDropView(s)
	case "TRIGGER":
		ks, err := pl.KeyspaceOf(s.On)
		if err != nil || s.IfExists {
			return nil, err
		}
		return nil, helenus.Invalid("Trigger '%s' on '%s.%s' doesn't exist", s.Name.Name, ks, s.On.Name)
	}
	return pl.planDropFunction(s)
}

// columnRule plans the mask and the checks in a column's definition.
func (pl *Planner) columnRule(
	ks, table string, d *parse.ColumnDef, t *types.Type, old *schema.Column,
) (ddl.ColumnRule, error) {
	r := ddl.ColumnRule{Column: d.Name}
	if d.Masked {
		if !pl.Masking {
			return r, helenus.Invalid("Cannot mask columns because dynamic data masking is not enabled. You can " +
				"enable it with the dynamic_data_masking_enabled property on cassandra.yaml")
		}
		var err error
		r.Mask, err = pl.Mask(ks, table, d.Name, t, d.Mask)
		if err != nil {
			return r, err
		}
		pl.noteMask(ks, r.Mask)
	}
	col := old
	if col == nil {
		col = &schema.Column{Name: d.Name, Type: t}
	}
	if len(d.Checks) > 0 && (t.IsMultiCell() || t.Kind == types.Counter) {
		return r, helenus.Invalid("Constraint cannot be defined on the column %s of type %s for the table %s.%s",
			d.Name, t, ks, table)
	}
	var err error
	r.Checks, err = pl.Checks(pl.Compiler, col, d.Checks)
	return r, err
}

// noteMask notes that a column in a keyspace gets a mask, which may be nil. A user-defined mask always belongs to the
// keyspace of its table.
func (pl *Planner) noteMask(ks string, m *schema.Mask) {
	if m != nil && m.Keyspace == ks {
		pl.attachesUserMask = true
	}
}

// hasRule reports whether a rule has a mask or checks.
func hasRule(r ddl.ColumnRule) bool { return r.Mask != nil || len(r.Checks) > 0 }

// SchemaChange describes a schema change in responses and events for clients.
type SchemaChange struct {
	Change   string // CREATED, UPDATED, DROPPED
	Target   string // KEYSPACE, TABLE, TYPE, FUNCTION, AGGREGATE
	Keyspace string
	Name     string   // empty for a keyspace
	Args     []string // functions and aggregates
}
