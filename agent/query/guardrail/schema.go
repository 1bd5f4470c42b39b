package guardrail

import (
	"fmt"
	"strconv"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
)

// checker collects the violations of guardrails.
type checker struct {
	Settings
	change   meta.Change
	warnings []string
	err      error // error from the first guardrail that rejected the change
}

// CheckSchema checks a change that turns the keyspace before, which may be nil, into after. all is the schema that
// contains after. It returns the warnings for the client, and the error of the first guardrail that rejects the change.
func (s Settings) CheckSchema(
	change meta.Change, before, after *schema.Keyspace, all *schema.Schema,
) ([]string, error) {
	if s == (Settings{}) {
		return nil, nil
	}

	c := &checker{Settings: s, change: change}
	if before == nil {
		before = &schema.Keyspace{}
		c.most("keyspaces", c.Keyspaces, after.Name, countKeyspaces(all),
			"Creating keyspace %[1]s, current number of keyspaces %[2]d exceeds warning threshold of %[3]d.",
			"Cannot have more than %[3]d keyspaces, aborting the creation of keyspace %[1]s")
	}
	c.replication(before, after)

	for name, t := range after.Tables {
		if old := before.Tables[name]; old != t {
			c.table(old, t, all)
		}
	}

	for name, t := range after.Types {
		if before.Types[name] != t {
			c.most("fields_per_udt", c.FieldsPerType, name, len(t.Elems),
				"The user type %[1]s has %[2]d columns, this exceeds the warning threshold of %[3]d.",
				"User types cannot have more than %[3]d columns, but %[2]d provided for user type %[1]s.")
			known := 0
			if old := before.Types[name]; old != nil {
				known = len(old.Elems)
			}
			for i := known; i < len(t.Elems); i++ {
				c.vectors("Field "+t.FieldNames[i], t.Elems[i])
			}
		}
	}
	return c.warnings, c.err
}

func (c *checker) replication(before, after *schema.Keyspace) {
	r := after.Replication
	if fmt.Sprint(r) == fmt.Sprint(before.Replication) {
		return
	}
	if r.Class == ring.SimpleName {
		c.flag(NoSimpleStrategy)
	}
	for _, text := range r.Options {
		factor, err := strconv.Atoi(text)
		if err != nil {
			continue // a transient replication factor, which is not supported
		}
		c.most("maximum_replication_factor", c.MaximumFactor, after.Name, factor,
			"The keyspace %s has a replication factor of %d, above the warning threshold of %d.",
			"The keyspace %s has a replication factor of %d, above the failure threshold of %d.")
		c.checkAtLeast("minimum_replication_factor", c.MinimumFactor, after.Name, factor,
			"The keyspace %s has a replication factor of %d, below the warning threshold of %d.",
			"The keyspace %s has a replication factor of %d, below the failure threshold of %d.")
	}
}

// table checks a table that was created or altered.
func (c *checker) table(before, after *schema.Table, all *schema.Schema) {
	indexes := 0
	if before == nil {
		c.most("tables", c.Tables, after.Name, countTables(all),
			"Creating table %[1]s, current number of tables %[2]d exceeds warning threshold of %[3]d.",
			"Cannot have more than %[3]d tables, aborting the creation of table %[1]s")
	} else {
		indexes = len(before.Indexes)
	}

	if before == nil && after.View != nil {
		c.most("materialized_views_per_table", c.ViewsPerTable, after.Name+" on table "+all.Table(after.View.Base).Name,
			countViews(all, after),
			"Creating materialized view %[1]s, current number of views %[2]d exceeds warning threshold of %[3]d.",
			"Tables cannot have more than %[3]d materialized views, aborting the creation of materialized "+
				"view %[1]s")
	}
	if before == nil && after.Compact != schema.NotCompact {
		c.flag(NoCompactTables)
	}
	if neverExpires(after) && (before == nil || !neverExpires(before)) {
		c.flag(NoZeroTTLOnTWCS)
	}

	for _, col := range after.AllColumns() {
		if after.View == nil && (before == nil || before.ColumnByID(col.ID) == nil) {
			c.vectors("Column "+col.Name, col.Type)
		}
	}
	if before == nil || len(before.AllColumns()) < len(after.AllColumns()) {
		c.most("columns_per_table", c.ColumnsPerTable, after.Name, len(after.AllColumns()),
			"The table %[1]s has %[2]d columns, this exceeds the warning threshold of %[3]d.",
			"Tables cannot have more than %[3]d columns, but %[2]d provided for table %[1]s")
	}

	if len(after.Indexes) > indexes {
		c.flag(NoSecondaryIndexes)
		c.most("secondary_indexes_per_table", c.IndexesPerTable, c.newIndex(after), len(after.Indexes),
			"Creating secondary index %[1]s, current number of indexes %[2]d exceeds warning threshold of %[3]d.",
			"Tables cannot have more than %[3]d secondary indexes, aborting the creation of secondary index "+
				"%[1]s")
	}
	if isPlain(after) && (before == nil || !isPlain(before)) {
		c.flag(NoUncompressedTables)
	}
}

// vectors checks the vector types within the type of a new column or field. It skips vectors inside user types, which
// were checked when the user type was defined.
func (c *checker) vectors(what string, t *types.Type) {
	switch t.Kind {
	case types.UDT:
	case types.Vector:
		if c.Flags&NoVectorType != 0 && c.err == nil {
			c.err = helenus.Invalid("Guardrail vector_type_enabled violated: %s is not allowed", what)
		}
		c.most("vector_dimensions", c.VectorDimension, what, t.Dimension,
			"%s has a vector of %d dimensions, this exceeds the warning threshold of %d.",
			"%s has a vector of %d dimensions, this exceeds the failure threshold of %d.")
	default:
		for _, e := range t.Elems {
			c.vectors(what, e)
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
func (c *checker) newIndex(t *schema.Table) string {
	if create, ok := c.change.(ddl.CreateIndex); ok && create.Index.Name != "" {
		return create.Index.Name + " on table " + t.Name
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

func (c *checker) flag(broken Set) {
	if c.err == nil {
		c.err = (c.Flags & broken).Violation()
	}
	if text := (c.Discouraged & broken).Warning(); text != "" {
		c.warnings = append(c.warnings, text)
	}
}

// most checks n against upper limits. warning and failure are format strings whose arguments are what, n and the
// exceeded threshold.
func (c *checker) most(name string, threshold [2]int, what string, n int, warning, failure string) {
	c.check(name, threshold, what, n, warning, failure, func(limit int) bool { return n > limit })
}

func (c *checker) checkAtLeast(name string, threshold [2]int, what string, n int, warning, failure string) {
	c.check(name, threshold, what, n, warning, failure, func(limit int) bool { return n < limit })
}

func (c *checker) check(
	name string, threshold [2]int, what string, n int, warning, failure string, breaks func(int) bool,
) {
	warn, fail := threshold[0], threshold[1]
	switch {
	case fail > 0 && breaks(fail) && c.err == nil:
		c.err = helenus.Invalid("Guardrail %s violated: %s", name, fmt.Sprintf(failure, what, n, fail))
	case warn > 0 && breaks(warn):
		c.warnings = append(c.warnings, "Guardrail "+name+" violated: "+fmt.Sprintf(warning, what, n, warn))
	}
}

// CheckMaximum checks n against an upper limit. It returns a warning if n exceeds threshold[0], or else "", and an
// error if n exceeds threshold[1]. warning and failure are format strings whose arguments are what, n and that
// threshold.
func CheckMaximum(name string, threshold [2]int, what string, n int, warning, failure string) (string, error) {
	var c checker
	c.most(name, threshold, what, n, warning, failure)
	if len(c.warnings) == 0 {
		return "", c.err
	}
	return c.warnings[0], c.err
}
