package query

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// Thresholds are numeric guardrails. Exceeding the first value of a pair causes a warning, and exceeding the second an
// error. Values below 1 mean no limit. MinimumFactor is a lower bound instead.
type Thresholds struct {
	Keyspaces       [2]int
	Tables          [2]int
	ColumnsPerTable [2]int
	IndexesPerTable [2]int
	FieldsPerType   [2]int
	MinimumFactor   [2]int
	MaximumFactor   [2]int
	PageSize        [2]int
	KeysInSelect    [2]int // partitions that an IN restriction selects
	InCombinations  [2]int
	VectorDimension [2]int
	ViewsPerTable   [2]int

	// Limits on what one statement writes. Unlike Cassandra, Helenus does not also check whole collections when it
	// writes SSTables.
	CollectionItems [2]int
	CollectionBytes [2]int
	ValueBytes      [2]int
	MicrosAhead     [2]int // relative to the current time, for USING TIMESTAMP
	MicrosBehind    [2]int

	// Limits on the size of a value in a column that has a storage-attached index.
	StringTermBytes [2]int
	FrozenTermBytes [2]int
	VectorTermBytes [2]int
}

// isSet reports whether any of the thresholds is a limit.
func isSet(thresholds ...[2]int) bool {
	for _, t := range thresholds {
		if max(t[0], t[1]) > 0 {
			return true
		}
	}
	return false
}

// schemaGuard finds guardrails that a change of the schema violates.
type schemaGuard struct {
	Protection
	change   meta.Change
	warnings []string
	err      error // error from the first guardrail that rejected the change
}

// guardSchema checks the State next, which a change would produce.
func (ex *execution) guardSchema(change meta.Change, next *meta.State, show *SchemaChange) ([]string, error) {
	g := &schemaGuard{Protection: ex.protection(), change: change}
	before, after := ex.state.Schema.Keyspaces[show.Keyspace], next.Schema.Keyspaces[show.Keyspace]
	if after == nil {
		return nil, nil
	}
	if err := checkStoreOptions(before, after); err != nil || g.Protection == (Protection{}) {
		return nil, err
	}

	if before == nil {
		before = &schema.Keyspace{}
		g.most("keyspaces", g.Keyspaces, after.Name, countKeyspaces(next.Schema),
			"Creating keyspace %[1]s, current number of keyspaces %[2]d exceeds warning threshold of %[3]d.",
			"Cannot have more than %[3]d keyspaces, aborting the creation of keyspace %[1]s")
	}
	g.replication(before, after)

	for name, t := range after.Tables {
		if old := before.Tables[name]; old != t {
			g.table(old, t, next.Schema)
		}
	}

	for name, t := range after.Types {
		if before.Types[name] != t {
			g.most("fields_per_udt", g.FieldsPerType, name, len(t.Elems),
				"The user type %[1]s has %[2]d columns, this exceeds the warning threshold of %[3]d.",
				"User types cannot have more than %[3]d columns, but %[2]d provided for user type %[1]s.")
			known := 0
			if old := before.Types[name]; old != nil {
				known = len(old.Elems)
			}
			for i := known; i < len(t.Elems); i++ {
				g.vectors("Field "+t.FieldNames[i], t.Elems[i])
			}
		}
	}
	return g.warnings, g.err
}

// checkStoreOptions runs the store's own parsers on the options of the tables that a change creates or alters, so that
// DDL cannot accept what a flush or a compaction would reject. before may be nil. A table that already has such options
// may still be altered, so that it can be fixed.
func checkStoreOptions(before, after *schema.Keyspace) error {
	parse := func(t *schema.Table) error {
		_, err := compact.ParseOptions(t.Options.Compaction)
		return cmp.Or(err, sstable.CheckCompression(t.Options.Compression))
	}
	for _, t := range after.SortedTables() {
		var old *schema.Table
		if before != nil {
			old = before.Tables[t.Name]
		}
		if old == t {
			continue
		}
		if err := parse(t); err != nil && (old == nil || parse(old) == nil) {
			return helenus.Errorf(helenus.CodeConfig, "Invalid options for %s: %v", t.QualifiedName(), err)
		}
	}
	return nil
}

func (g *schemaGuard) replication(before, after *schema.Keyspace) {
	r := after.Replication
	if fmt.Sprint(r) == fmt.Sprint(before.Replication) {
		return
	}
	if r.Class == ring.SimpleName {
		g.flag(NoSimpleStrategy)
	}
	for _, text := range r.Options {
		factor, err := strconv.Atoi(text)
		if err != nil {
			continue // a transient replication factor, which is not supported
		}
		g.most("maximum_replication_factor", g.MaximumFactor, after.Name, factor,
			"The keyspace %s has a replication factor of %d, above the warning threshold of %d.",
			"The keyspace %s has a replication factor of %d, above the failure threshold of %d.")
		g.checkAtLeast("minimum_replication_factor", g.MinimumFactor, after.Name, factor,
			"The keyspace %s has a replication factor of %d, below the warning threshold of %d.",
			"The keyspace %s has a replication factor of %d, below the failure threshold of %d.")
	}
}

// table checks a table that was created or altered.
func (g *schemaGuard) table(before, after *schema.Table, all *schema.Schema) {
	indexes := 0
	if before == nil {
		g.most("tables", g.Tables, after.Name, countTables(all),
			"Creating table %[1]s, current number of tables %[2]d exceeds warning threshold of %[3]d.",
			"Cannot have more than %[3]d tables, aborting the creation of table %[1]s")
	} else {
		indexes = len(before.Indexes)
	}

	if before == nil && after.View != nil {
		g.most("materialized_views_per_table", g.ViewsPerTable, after.Name+" on table "+all.Table(after.View.Base).Name,
			countViews(all, after),
			"Creating materialized view %[1]s, current number of views %[2]d exceeds warning threshold of %[3]d.",
			"Tables cannot have more than %[3]d materialized views, aborting the creation of materialized "+
				"view %[1]s")
	}
	if before == nil && after.Compact != schema.NotCompact {
		g.flag(NoCompactTables)
	}
	if neverExpires(after) && (before == nil || !neverExpires(before)) {
		g.flag(NoZeroTTLOnTWCS)
	}

	for _, col := range after.AllColumns() {
		if after.View == nil && (before == nil || before.ColumnByID(col.ID) == nil) {
			g.vectors("Column "+col.Name, col.Type)
		}
	}
	if before == nil || len(before.AllColumns()) < len(after.AllColumns()) {
		g.most("columns_per_table", g.ColumnsPerTable, after.Name, len(after.AllColumns()),
			"The table %[1]s has %[2]d columns, this exceeds the warning threshold of %[3]d.",
			"Tables cannot have more than %[3]d columns, but %[2]d provided for table %[1]s")
	}

	if len(after.Indexes) > indexes {
		g.flag(NoSecondaryIndexes)
		g.most("secondary_indexes_per_table", g.IndexesPerTable, g.newIndex(after), len(after.Indexes),
			"Creating secondary index %[1]s, current number of indexes %[2]d exceeds warning threshold of %[3]d.",
			"Tables cannot have more than %[3]d secondary indexes, aborting the creation of secondary index "+
				"%[1]s")
	}
	if isPlain(after) && (before == nil || !isPlain(before)) {
		g.flag(NoUncompressedTables)
	}
}

// vectors checks the vector types within the type of a new column or field. It skips vectors inside user types, which
// were checked when the user type was defined.
func (g *schemaGuard) vectors(what string, t *types.Type) {
	switch t.Kind {
	case types.UDT:
	case types.Vector:
		if g.Flags&NoVectorType != 0 && g.err == nil {
			g.err = helenus.Invalid("Guardrail vector_type_enabled violated: %s is not allowed", what)
		}
		g.most("vector_dimensions", g.VectorDimension, what, t.Dimension,
			"%s has a vector of %d dimensions, this exceeds the warning threshold of %d.",
			"%s has a vector of %d dimensions, this exceeds the failure threshold of %d.")
	default:
		for _, e := range t.Elems {
			g.vectors(what, e)
		}
	}
}

// neverExpires reports whether a table uses time-window compaction without a default TTL.
func neverExpires(t *schema.Table) bool {
	return t.View == nil && strings.HasSuffix(t.Options.Compaction["class"], "TimeWindowCompactionStrategy") &&
		t.Options.DefaultTTLSeconds == 0
}

func isPlain(t *schema.Table) bool {
	o := t.Options.Compression
	return o["enabled"] == "false" || (o["class"] == "" && o["sstable_compression"] == "")
}

// newIndex describes the index that the change creates, using the name from the statement.
func (g *schemaGuard) newIndex(t *schema.Table) string {
	if c, ok := g.change.(ddl.CreateIndex); ok && c.Index.Name != "" {
		return c.Index.Name + " on table " + t.Name
	}
	return "on table " + t.Name
}

func countKeyspaces(s *schema.Schema) (n int) {
	for name := range s.Keyspaces {
		if !meta.IsSystemKeyspace(name) {
			n++
		}
	}
	return n
}

// countViews counts the views of a view's base table.
func countViews(all *schema.Schema, view *schema.Table) (n int) {
	for _, t := range all.Keyspaces[view.Keyspace].Tables {
		if t.View != nil && t.View.Base == view.View.Base {
			n++
		}
	}
	return n
}

func countTables(s *schema.Schema) (n int) {
	for name, ks := range s.Keyspaces {
		if !meta.IsSystemKeyspace(name) {
			n += len(ks.Tables)
		}
	}
	return n
}

func (g *schemaGuard) flag(broken Guardrails) {
	if g.err == nil {
		g.err = (g.Flags & broken).violation()
	}
	if text := (g.Discouraged & broken).text("recommended"); text != "" {
		g.warnings = append(g.warnings, text)
	}
}

// most checks n against upper limits. warning and failure are format strings whose arguments are what, n and the
// exceeded threshold.
func (g *schemaGuard) most(name string, threshold [2]int, what string, n int, warning, failure string) {
	g.check(name, threshold, what, n, warning, failure, func(limit int) bool { return n > limit })
}

func (g *schemaGuard) checkAtLeast(name string, threshold [2]int, what string, n int, warning, failure string) {
	g.check(name, threshold, what, n, warning, failure, func(limit int) bool { return n < limit })
}

func (g *schemaGuard) check(
	name string, threshold [2]int, what string, n int, warning, failure string, breaks func(int) bool,
) {
	warn, fail := threshold[0], threshold[1]
	switch {
	case fail > 0 && breaks(fail) && g.err == nil:
		g.err = helenus.Invalid("Guardrail %s violated: %s", name, fmt.Sprintf(failure, what, n, fail))
	case warn > 0 && breaks(warn):
		g.warnings = append(g.warnings, "Guardrail "+name+" violated: "+fmt.Sprintf(warning, what, n, warn))
	}
}
