package query

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"helenus/agent/query/guardrail"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// Protect sets the guardrails.
func (e *Engine) Protect(p guardrail.Settings) { e.protection.Store(&p) }

// protection returns the guardrails for the session's role.
func (ex *execution) protection() guardrail.Settings {
	p := ex.engine.protection.Load()
	if p == nil || ex.engine.opts.Auth == nil || ex.rights().Superuser() {
		return guardrail.Settings{}
	}
	return *p
}

// restrictsStatements reports whether p has any setting that checkGuardrails tests.
func restrictsStatements(p *guardrail.Settings) bool {
	discouraged := p.Discouraged & guardrail.NoIntersectFiltering
	return p.Flags|discouraged != 0 || p.Levels != (guardrail.Levels{})
}

// checkGuardrails returns an error if a guardrail forbids a statement.
func (ex *execution) checkGuardrails(s statement) error {
	if p := ex.engine.protection.Load(); p == nil || !restrictsStatements(p) {
		return nil // This is the common case: no guardrail is configured, so the role need not be looked up.
	}
	p := ex.protection()
	touched := guardrailsOf(s)
	if s, ok := s.(*selectPlan); ok && ex.intersects(s) {
		touched |= guardrail.NoIntersectFiltering
	}
	if err := (p.Flags & touched).Violation(); err != nil {
		return err
	}
	if text := (p.Discouraged & touched).Warning(); text != "" {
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
func (ex *execution) guardRequest(p *guardrail.Settings, s statement) error {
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
// error if n exceeds threshold[1]. See guardrail.CheckMaximum for the format strings.
func (ex *execution) most(name string, threshold [2]int, what string, n int, warning, failure string) error {
	text, err := guardrail.CheckMaximum(name, threshold, what, n, warning, failure)
	if text != "" {
		ex.warnOnce(text)
	}
	return err
}

// guardSchema checks the State next, which a change would produce. It returns the warnings for the client.
func (ex *execution) guardSchema(change meta.Change, next *meta.State, show *SchemaChange) ([]string, error) {
	before, after := ex.state.Schema.Keyspaces[show.Keyspace], next.Schema.Keyspaces[show.Keyspace]
	if after == nil {
		return nil, nil
	}

	if err := checkStoreOptions(before, after); err != nil {
		return nil, err
	}
	return ex.protection().CheckSchema(change, before, after, next.Schema)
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
	if t == nil || !guardrail.IsLimit(t.PageSize) || onePage || meta.IsSystemKeyspace(p.Table.Keyspace) {
		return nil
	}
	return ex.most("page_size", ex.protection().PageSize, p.Table.Name, size,
		"Query for table %s with page size %d exceeds warning threshold of %d.",
		"Aborting query for table %s, page size %d exceeds fail threshold of %d.")
}

// guardKeys checks how many partitions an IN restriction selects.
func (ex *execution) guardKeys(p *selectPlan, n int) error {
	if t := ex.engine.protection.Load(); t == nil || !guardrail.IsLimit(t.KeysInSelect, t.InCombinations) ||
		!p.hasKeyIn {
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
	if t := ex.engine.protection.Load(); t == nil || !guardrail.IsLimit(t.InCombinations) {
		return nil
	}
	return ex.most("in_select_cartesian_product", ex.protection().InCombinations, key, n,
		"The cartesian product of the IN restrictions on %s produces %d values, this exceeds warning "+
			"threshold of %d.",
		"Aborting query because the cartesian product of the IN restrictions on %s produces %d values, this "+
			"exceeds fail threshold of %d.")
}

// guardrailsOf returns the guardrails that a statement would violate.
func guardrailsOf(s statement) (g guardrail.Set) {
	switch s := s.(type) {
	case *selectPlan:
		if s.allowFiltering && !meta.IsSystemKeyspace(s.Table.Keyspace) {
			g |= guardrail.NoAllowFiltering
		}
		if s.group != nil && !s.group.all {
			g |= guardrail.NoGroupBy
		}
		if !s.where.wholeKey() &&
			slices.ContainsFunc(s.where.filters, func(f filter) bool { return indexFor(s.Table, &f) != nil }) {
			g |= guardrail.NoUnrestrictedIndex
		}
	case *modifyPlan:
		if s.timestamp != nil {
			g |= guardrail.NoUserTimestamps
		}
		g |= s.listReads
	case *batchPlan:
		for _, item := range s.items {
			g |= guardrailsOf(item.plan)
		}
	case *cellsRun:
		g = s.guardrails()
	case *truncation:
		g |= guardrail.NoDropTruncateTable
	case *definition:
		switch {
		case s.AltersColumns:
			g |= guardrail.NoAlterTable
		case s.Event.Change == "DROPPED" && s.Event.Target == "TABLE":
			g |= guardrail.NoDropTruncateTable
		case s.Event.Change == "DROPPED" && s.Event.Target == "KEYSPACE":
			g |= guardrail.NoDropKeyspace
		}
	}
	return g
}

// compileError returns the client's error for a statement that cannot be planned. The error does not recommend ALLOW
// FILTERING if a guardrail forbids filtering.
func (ex *execution) compileError(err error) error {
	var codedErr *helenus.Error
	if errors.As(err, &codedErr) && codedErr.Message == needsFiltering &&
		ex.protection().Flags&guardrail.NoAllowFiltering != 0 {
		return helenus.Invalid("%s", mayNotFilter)
	}
	return err
}
