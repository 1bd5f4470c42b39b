package query

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// Guardrails is a bit set of features that ordinary roles may not use. As in Cassandra, guardrails apply neither to
// superusers nor without authentication.
type Guardrails uint

// The guardrails.
const (
	NoAllowFiltering Guardrails = 1 << iota
	NoAlterTable
	NoDropKeyspace
	NoDropTruncateTable
	NoGroupBy
	NoUserTimestamps
	NoSecondaryIndexes
	NoSimpleStrategy
	NoUncompressedTables
	NoCompactTables
	noListSetByIndex
	noListRemovalByIndex
	noListRemoval
	NoZeroTTLOnTWCS
	NoUnrestrictedIndex
	NoVectorType
	NoIntersectFiltering

	NoListReads = noListSetByIndex | noListRemovalByIndex | noListRemoval
)

// Protection holds all guardrails of a node.
type Protection struct {
	Flags       Guardrails
	Discouraged Guardrails // features that cause a warning, unless Flags forbids them
	Thresholds
	Levels
	Properties Properties
}

// Levels are space-separated lists of the consistency levels that cause a warning or are rejected.
type Levels struct{ ReadsWarned, ReadsRefused, WritesWarned, WritesRefused string }

// guardrailTexts are Cassandra's texts, in the order in which guardrails are checked.
var guardrailTexts = [...]struct {
	guardrail          Guardrails
	name, what, reason string
}{
	{NoGroupBy, "group_by", "GROUP BY functionality", ""},
	{NoAllowFiltering, "allow_filtering", "Querying with ALLOW FILTERING",
		". ALLOW FILTERING can potentially visit all the data in the table and have unpredictable performance."},
	{NoAlterTable, "alter_table", "ALTER TABLE changing columns", ""},
	{NoDropKeyspace, "drop_keyspace_enabled", "DROP KEYSPACE functionality", ""},
	{NoDropTruncateTable, "drop_truncate_table_enabled", "DROP and TRUNCATE TABLE functionality", ""},
	{NoUserTimestamps, "user_timestamps", "User provided timestamps (USING TIMESTAMP)", ""},
	{NoSecondaryIndexes, "secondary_indexes", "Creating secondary indexes", ""},
	{NoSimpleStrategy, "simplestrategy", "SimpleStrategy", ""},
	{NoUncompressedTables, "uncompressed_tables_enabled", "Uncompressed table", ""},
	{NoCompactTables, "compact_tables", "Creation of new COMPACT STORAGE tables", ""},
	{noListSetByIndex, "read_before_write_list_operations",
		"Setting of list items by index requiring read before write", ""},
	{noListRemovalByIndex, "read_before_write_list_operations",
		"Removal of list items by index requiring read before write", ""},
	{noListRemoval, "read_before_write_list_operations", "Removal of list items requiring read before write", ""},
	{NoZeroTTLOnTWCS, "zero_ttl_on_twcs",
		"0 default_time_to_live on a table with TimeWindowCompactionStrategy compaction strategy",
		". It is suspicious to use default_time_to_live set to 0 with such compaction strategy. " +
			"Please keep in mind that data will not start to automatically " +
			"expire after they are older than a respective compaction window unit of a certain size. " +
			"Please set TTL for your INSERT or UPDATE statements if you " +
			"expect data to be expired as table settings will not do it. "},
	{NoIntersectFiltering, "intersect_filtering_query",
		"Filtering query with intersection on mutable columns at consistency level requiring coordinator " +
			"reconciliation",
		". Filtering queries involving an intersection on multiple mutable (i.e. " +
			"non-key) columns over unrepaired data at read consistency levels that " +
			"would require coordinator reconciliation may violate the guarantees of those consistency levels."},
	{NoUnrestrictedIndex, "non_partition_restricted_index_query_enabled", "Non-partition key restricted query",
		". Executing a query on secondary indexes without partition key restriction might degrade performance"},
}

// Protect sets the guardrails.
func (e *Engine) Protect(p Protection) { e.protection.Store(&p) }

// protection returns the guardrails for the session's role.
func (ex *execution) protection() Protection {
	p := ex.engine.protection.Load()
	if p == nil || ex.engine.opts.Auth == nil || ex.rights().Superuser() {
		return Protection{}
	}
	return *p
}

// checkGuardrails returns an error if a guardrail forbids a statement.
func (ex *execution) checkGuardrails(s statement) error {
	if p := ex.engine.protection.Load(); p == nil || (p.Flags|p.Discouraged&NoIntersectFiltering == 0 &&
		p.Levels == (Levels{})) {
		return nil // This is the common case: no guardrail is configured, so the role need not be looked up.
	}
	p := ex.protection()
	touched := guardrailsOf(s)
	if s, ok := s.(*selectPlan); ok && ex.intersects(s) {
		touched |= NoIntersectFiltering
	}
	if err := (p.Flags & touched).violation(); err != nil {
		return err
	}
	if text := (p.Discouraged & touched).text("recommended"); text != "" {
		ex.warn(text)
	}
	return ex.guardRequest(&p, s)
}

// intersects reports whether a SELECT falls under the intersect_filtering_query guardrail: it filters on several
// mutable columns, indexes do not serve all filters, and it reads from several replicas.
func (ex *execution) intersects(p *selectPlan) bool {
	var first *schema.Column
	several, indexed := false, true
	for i := range p.where.filters {
		f := &p.where.filters[i]
		indexed = indexed && indexFor(p.Table, f) != nil
		if kind := f.column.Kind; kind == schema.Regular || kind == schema.Static {
			first = cmp.Or(first, f.column)
			several = several || f.column != first || (kind == schema.Static && len(p.where.filters) > 1)
		}
	}
	if !several || (indexed && p.where.useIndexes(&parse.Select{}) == nil) {
		return false
	}
	level, placement := ex.req.Params.Consistency, ex.state.Placement(p.Table.Keyspace)
	return level != helenus.One && level != helenus.LocalOne && placement != nil && placement.Strategy.Factor() > 1
}

// guardRequest applies the guardrails on consistency levels to a statement.
func (ex *execution) guardRequest(p *Protection, s statement) error {
	level := ex.req.Params.Consistency
	switch s := s.(type) {
	case *selectPlan:
		if meta.IsSystemKeyspace(s.Table.Keyspace) {
			return nil
		}
		return ex.guardLevel("read", level, p.ReadsWarned, p.ReadsRefused)
	case *modifyPlan:
		if s.conditional() {
			if err := ex.guardLevel("write", ex.req.Params.SerialConsistency, p.WritesWarned,
				p.WritesRefused); err != nil {
				return err
			}
		}
		return ex.guardLevel("write", level, p.WritesWarned, p.WritesRefused)
	case *cellsRun:
		return s.guardLevels(p)
	case *batchPlan:
		for _, item := range s.items {
			if err := ex.guardRequest(p, item.plan); err != nil {
				return err
			}
		}
	}
	return nil
}

// guardLevel checks a consistency level against two guardrail lists. It returns an error if the level is among the
// refused levels, and adds a warning if it is among the warned ones.
func (ex *execution) guardLevel(kind string, level helenus.Consistency, warned, refused string) error {
	name := level.String()
	what := kind + " consistency levels"
	list := func(names string) string { return "[" + strings.ReplaceAll(names, " ", ", ") + "]" }
	switch {
	case slices.Contains(strings.Fields(refused), name):
		return helenus.Invalid("Guardrail %s_consistency_levels violated: Provided values [%s] are not allowed for "+
			"%s (disallowed values are: %s)", kind, name, what, list(refused))
	case slices.Contains(strings.Fields(warned), name):
		ex.warnOnce("Guardrail " + kind + "_consistency_levels violated: Provided values [" + name +
			"] are not recommended for " + what + " (warned values are: " + list(warned) + ")")
	}
	return nil
}

// most checks n against a guardrail that sets a maximum. It adds a warning if n exceeds threshold[0], and returns an
// error if n exceeds threshold[1]. See schemaGuard.most for the format strings.
func (ex *execution) most(name string, threshold [2]int, what string, n int, warning, failure string) error {
	g := &schemaGuard{}
	g.most(name, threshold, what, n, warning, failure)
	for _, w := range g.warnings {
		ex.warnOnce(w)
	}
	return g.err
}

// warnOnce adds a warning unless the response already has it, for example from another statement of the batch.
func (ex *execution) warnOnce(text string) {
	if !slices.Contains(ex.req.Result.Warnings, text) {
		ex.warn(text)
	}
}

// guardPage checks the page size of a SELECT, unless its LIMIT keeps the result within one page.
func (ex *execution) guardPage(p *selectPlan, rowsMax int) error {
	size := ex.req.Params.PageSize
	t := ex.engine.protection.Load()
	onePage := p.group == nil && rowsMax <= size
	if t == nil || !isSet(t.PageSize) || onePage || meta.IsSystemKeyspace(p.Table.Keyspace) {
		return nil
	}
	return ex.most("page_size", ex.protection().PageSize, p.Table.Name, size,
		"Query for table %s with page size %d exceeds warning threshold of %d.",
		"Aborting query for table %s, page size %d exceeds fail threshold of %d.")
}

// guardKeys checks how many partitions an IN restriction selects.
func (ex *execution) guardKeys(p *selectPlan, n int) error {
	if t := ex.engine.protection.Load(); t == nil || !isSet(t.KeysInSelect, t.InCombinations) || !p.hasKeyIn {
		return nil
	}
	if err := ex.guardCombinations("partition key", n); err != nil {
		return err
	}
	return ex.guardKeyCount(p.Table, n)
}

func (ex *execution) guardKeyCount(t *schema.Table, n int) error {
	return ex.most("partition_keys_in_select", ex.protection().KeysInSelect, t.Name, n,
		"Query with partition keys in IN clause on table %s, with number of partition keys %d exceeds "+
			"warning threshold of %d.",
		"Aborting query with partition keys in IN clause on table %s, number of partition keys %d exceeds "+
			"fail threshold of %d.")
}

// guardCombinations checks the size of the cartesian product of the IN restrictions on a key.
func (ex *execution) guardCombinations(key string, n int) error {
	if n <= 1 {
		return nil
	}
	if t := ex.engine.protection.Load(); t == nil || !isSet(t.InCombinations) {
		return nil
	}
	return ex.most("in_select_cartesian_product", ex.protection().InCombinations, key, n,
		"The cartesian product of the IN restrictions on %s produces %d values, this exceeds warning "+
			"threshold of %d.",
		"Aborting query because the cartesian product of the IN restrictions on %s produces %d values, this "+
			"exceeds fail threshold of %d.")
}

// violation returns the error of the first guardrail in the set, or nil if it is empty.
func (g Guardrails) violation() error {
	if text := g.text("allowed"); text != "" {
		return helenus.Invalid("%s", text)
	}
	return nil
}

// text returns the message for the first guardrail in the set, or "" if the set is empty. verdict is "allowed" or
// "recommended".
func (g Guardrails) text(verdict string) string {
	for i := range guardrailTexts {
		if t := &guardrailTexts[i]; g&t.guardrail != 0 {
			return "Guardrail " + t.name + " violated: " + t.what + " is not " + verdict + t.reason
		}
	}
	return ""
}

// guardrailsOf returns the guardrails that a statement would violate.
func guardrailsOf(s statement) (g Guardrails) {
	switch s := s.(type) {
	case *selectPlan:
		if s.allowFiltering && !meta.IsSystemKeyspace(s.Table.Keyspace) {
			g |= NoAllowFiltering
		}
		if s.group != nil && !s.group.all {
			g |= NoGroupBy
		}
		if !s.where.wholeKey() &&
			slices.ContainsFunc(s.where.filters, func(f filter) bool { return indexFor(s.Table, &f) != nil }) {
			g |= NoUnrestrictedIndex
		}
	case *modifyPlan:
		if s.timestamp != nil {
			g |= NoUserTimestamps
		}
		g |= s.listReads
	case *batchPlan:
		for _, item := range s.items {
			g |= guardrailsOf(item.plan)
		}
	case *cellsRun:
		g = s.guardrails()
	case *truncation:
		g |= NoDropTruncateTable
	case *definition:
		switch {
		case s.AltersColumns:
			g |= NoAlterTable
		case s.Event.Change == "DROPPED" && s.Event.Target == "TABLE":
			g |= NoDropTruncateTable
		case s.Event.Change == "DROPPED" && s.Event.Target == "KEYSPACE":
			g |= NoDropKeyspace
		}
	}
	return g
}

// compileError returns the client's error for a statement that cannot be planned. The error does not recommend ALLOW
// FILTERING if a guardrail forbids filtering.
func (ex *execution) compileError(err error) error {
	var coded *helenus.Error
	if errors.As(err, &coded) && coded.Message == needsFiltering && ex.protection().Flags&NoAllowFiltering != 0 {
		return helenus.Invalid("%s", mayNotFilter)
	}
	return err
}
