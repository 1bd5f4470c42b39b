package query

import (
	"slices"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
)

// selectPlan is a planned SELECT.
type selectPlan struct {
	expr.Selection
	functionCalls

	where          *where
	outputs        []expr.Expr
	resultMetadata *ResultMetadata // describes the result's columns

	distinct bool
	// allowFiltering is set if the statement contains ALLOW FILTERING, whether or not it needs it.
	allowFiltering bool
	group          *grouping // nil if rows are not grouped
	reversed       bool
	// sortBy is the number of clustering columns by which rows from several partitions are sorted (IN with ORDER BY).
	// Zero means no sorting.
	sortBy       int
	hasKeyIn     bool // the partition key is restricted by IN
	limit        expr.Expr
	perPartition expr.Expr
	// wantStatics and wantRegulars say which columns to read, by their position in the
	// table.
	wantStatics, wantRegulars []bool
	collections               bool // some of those columns have a cell for each element
	// skipsStatic is set if the table has static rows, and the result cannot depend on them.
	skipsStatic bool
	// staticRow is set if a partition that has only a static row counts as one result row.
	staticRow     bool
	leadingFilter int          // index of the most selective filter in where.filters
	nearest       *nearestPlan // for ORDER BY ... ANN OF; otherwise nil
}

func (p *selectPlan) current(state *meta.State) bool {
	return state.Schema.Table(p.Table.ID) == p.Table && p.functionCalls.current(state)
}

func (c *compiler) planSelect(s *parse.Select) (statement, error) {
	t, err := c.table(s.From)
	if err != nil {
		return nil, err
	}
	if t.Virtual && !s.AllowFiltering { // virtual tables are small, so Cassandra needs no ALLOW FILTERING
		filtering := *s
		s, filtering.AllowFiltering = &filtering, true
	}

	p := &selectPlan{Selection: expr.Selection{Table: t}, distinct: s.Distinct, allowFiltering: s.AllowFiltering}
	if len(s.GroupBy) > 0 {
		p.group = &grouping{}
	} else if slices.ContainsFunc(s.Columns, func(sel parse.Selector) bool { return c.Aggregates(sel.Expr, t) }) {
		p.group = &grouping{all: true}
	}

	statics, err := c.onlyStatics(t, s)
	if err != nil {
		return nil, err
	}
	for _, hint := range slices.Concat(s.IncludedIndexes, s.ExcludedIndexes) {
		if !slices.ContainsFunc(t.Indexes, func(x schema.Index) bool { return x.Name == hint.Name }) {
			return nil, helenus.Invalid("Table %s doesn't have an index named %s", t.Name, hint.Name)
		}
	}

	p.where, err = c.analyse(t, s.Where)
	if err != nil {
		return nil, err
	}
	if err := c.checkSelectWhere(p, s, statics); err != nil {
		return nil, err
	}

	if err := c.selectors(p, s); err != nil {
		return nil, err
	}
	if err := p.checkDistinct(s); err != nil {
		return nil, err
	}
	if err := c.groupBy(p, s); err != nil {
		return nil, err
	}
	if p.group != nil && p.group.all && s.PerPartitionLimit != nil {
		return nil, helenus.Invalid("PER PARTITION LIMIT is not allowed with aggregate queries.")
	}

	if err := c.ordering(p, s); err != nil {
		return nil, err
	}
	if !s.AllowFiltering && p.where.restrictsRows() && !p.where.wholeKey() {
		return nil, helenus.Invalid("%s", needsFiltering)
	}

	limit := ColumnSpec{Keyspace: t.Keyspace, Table: t.Name, Name: "[limit]", Type: types.Native(types.Int)}
	p.limit, err = c.limit(s.Limit, limit)
	if err != nil {
		return nil, err
	}
	limit.Name = "[per_partition_limit]"
	p.perPartition, err = c.limit(s.PerPartitionLimit, limit)
	if err != nil {
		return nil, err
	}

	c.finishSelect(p)
	return p, nil
}

// limit compiles the value of a LIMIT or PER PARTITION LIMIT. It returns nil if the statement has no such clause.
func (c *compiler) limit(e parse.Expr, to ColumnSpec) (expr.Expr, error) {
	if e == nil {
		return nil, nil
	}
	return c.Term(e, to)
}

// selectors compiles the outputs and the result's metadata.
func (c *compiler) selectors(p *selectPlan, s *parse.Select) error {
	t := p.Table
	in := &expr.Scope{Table: t, Of: &p.Selection, Grouped: p.group != nil}
	specs := make([]ColumnSpec, 0, max(len(s.Columns), len(p.Columns)))
	if s.Columns == nil {
		for _, col := range t.AllColumns() {
			x, err := c.OfColumn(col, in)
			if err != nil {
				return err
			}
			p.outputs = append(p.outputs, x)
			specs = append(specs, expr.SpecOf(t, col))
		}
	}

	for _, sel := range s.Columns {
		x, typ, err := c.Typed(sel.Expr, nil, in)
		if err != nil {
			return err
		}
		p.outputs = append(p.outputs, x)
		spec := ColumnSpec{Keyspace: t.Keyspace, Table: t.Name, Name: sel.Alias, Type: typ}
		if spec.Name == "" {
			spec.Name = c.SelectorName(sel.Expr, in)
		}
		specs = append(specs, spec)
	}

	if s.JSON {
		p.outputs = []expr.Expr{expr.RowToJSON(specs, p.outputs)}
		specs = []ColumnSpec{{Keyspace: t.Keyspace, Table: t.Name, Name: "[json]", Type: types.Native(types.Text)}}
	}

	if err := c.CheckMetadata(specs); err != nil {
		return err
	}
	p.resultMetadata = newResultMetadata(specs)
	c.result = p.resultMetadata
	return nil
}

// checkDistinct validates SELECT DISTINCT. The result has one row per partition, so the rows are distinct only if they
// include the whole partition key. That is required unless the statement reads a single partition.
func (p *selectPlan) checkDistinct(s *parse.Select) error {
	if !p.distinct {
		return nil
	}
	if s.PerPartitionLimit != nil {
		return helenus.Invalid("PER PARTITION LIMIT is not allowed with SELECT DISTINCT queries")
	}
	if p.where.restrictsRows() || slices.ContainsFunc(p.where.filters, ofRows) {
		return helenus.Invalid("SELECT DISTINCT with WHERE clause only supports restriction by partition key and/or " +
			"static columns.")
	}

	requested := p.Columns
	if len(s.OrderBy) > 0 && slices.ContainsFunc(p.where.key, func(ch choice) bool { return ch.in }) {
		if col := p.Table.Column(s.OrderBy[0].Column); col != nil {
			requested = append(slices.Clone(requested), col)
		}
	}
	for _, col := range requested {
		if col.Kind == schema.Clustering || col.Kind == schema.Regular {
			return helenus.Invalid("SELECT DISTINCT queries must only request partition key columns and/or static "+
				"columns (not %s)", col.Name)
		}
	}

	if p.where.wholeKey() {
		return nil
	}
	for _, col := range p.Table.PartitionKey {
		if len(p.Columns) > 0 && !p.Has(col) {
			return helenus.Invalid("SELECT DISTINCT queries must request all the partition key columns (missing %s)",
				col.Name)
		}
	}
	return nil
}

const (
	mightFilter = "Cannot execute this query as it might involve data filtering and thus may have unpredictable " +
		"performance. "
	needsFiltering = mightFilter + "If you want to execute this query despite the performance unpredictability, use " +
		"ALLOW FILTERING"
	// mayNotFilter is the error message used when a guardrail forbids the role to use ALLOW FILTERING.
	mayNotFilter = mightFilter + "Executing this query despite the performance unpredictability with ALLOW FILTERING " +
		"has been disabled by the allow_filtering_enabled property in cassandra.yaml"
)

// checkSelectWhere validates the restrictions. A restriction that selects neither partitions nor slices becomes a
// filter.
func (c *compiler) checkSelectWhere(p *selectPlan, s *parse.Select, onlyStatics bool) error {
	w := p.where
	behind := slices.ContainsFunc(w.slices, func(s *slice) bool { return s != nil }) ||
		slices.ContainsFunc(w.clustering, func(ch choice) bool { return !ch.empty() })
	if (behind || w.restrictsRows()) && onlyStatics {
		return helenus.Invalid("Cannot restrict clustering columns when selecting only static columns")
	}
	if err := w.checkVectors(); err != nil {
		return err
	}

	indexed, several := w.hasIndex(), slices.ContainsFunc(w.key, func(ch choice) bool { return ch.in })
	if w.keySet > 0 && !w.wholeKey() {
		if !s.AllowFiltering && !indexed {
			return helenus.Invalid("%s", needsFiltering)
		}
		for i := range w.key {
			w.toFilter(w.table.PartitionKey[i], &w.key[i])
		}
		w.keySet = 0
	}

	if !w.wholeKey() && w.hasClusteringIndex() {
		w.clusteringToFilters()
	}
	if err := w.checkGaps(s.AllowFiltering || indexed); err != nil {
		return err
	}

	if indexed && len(w.filters) > 0 {
		if err := checkIndexed(s, several); err != nil {
			return err
		}
	}
	if !s.AllowFiltering && len(w.filters) > 0 {
		if err := w.useIndexes(s); err != nil {
			return err
		}
	}

	p.staticRow = !w.restrictsRows() && !slices.ContainsFunc(w.filters, ofRows)
	return nil
}

// checkIndexed rejects IN on the partition key and ORDER BY, which cannot be combined with an index.
func checkIndexed(s *parse.Select, several bool) error {
	switch {
	case slices.ContainsFunc(s.OrderBy, func(o parse.Ordering) bool { return o.ANN != nil }):
		return nil
	case several:
		return helenus.Invalid("Select on indexed columns and with IN clause for the PRIMARY KEY are not supported")
	case len(s.OrderBy) > 0:
		return helenus.Invalid("ORDER BY with 2ndary indexes is not supported, except for ANN queries.")
	}
	return nil
}

func ofRows(f filter) bool {
	return f.column.Kind == schema.Clustering || f.column.Kind == schema.Regular
}

// onlyStatics reports whether a selection has static columns and no clustering or regular ones. Like Cassandra, it also
// reports errors in the selectors that it inspects.
func (c *compiler) onlyStatics(t *schema.Table, s *parse.Select) (bool, error) {
	if len(t.Statics) == 0 || s.Columns == nil {
		return false, nil
	}
	names := func(kinds ...schema.ColumnKind) (bool, error) {
		for _, sel := range s.Columns {
			if _, err := c.Known(sel.Expr, &expr.Scope{Table: t}); err != nil {
				return false, err
			}
			if expr.Anywhere(sel.Expr, func(e parse.Expr) bool {
				ref, ok := e.(*parse.Column)
				return ok && t.Column(ref.Name) != nil && slices.Contains(kinds, t.Column(ref.Name).Kind)
			}) {
				return true, nil
			}
		}
		return false, nil
	}
	if some, err := names(schema.Static); err != nil || !some {
		return false, err
	}
	rows, err := names(schema.Clustering, schema.Regular)
	return !rows, err
}

// toFilter converts an = or IN restriction to a filter.
func (w *where) toFilter(col *schema.Column, ch *choice) {
	if !ch.empty() {
		w.filters = append(w.filters, filter{column: col, op: parse.In, choice: *ch})
		*ch = choice{}
	}
}

// checkGaps handles restrictions on clustering columns that follow a gap, such as c = 1 when the earlier column b is
// not restricted by = or IN. Such a restriction does not select a contiguous slice. It becomes a filter if filtering is
// allowed, and is rejected otherwise.
func (w *where) checkGaps(filtering bool) error {
	for i := w.prefix; i < len(w.clustering); i++ {
		ch, sl := &w.clustering[i], w.slices[i]
		col, before := w.table.Clustering[i], w.table.Clustering[w.prefix]
		if r := w.tupleEqualities[i]; r != nil {
			if !filtering {
				return w.errBehind(col, before)
			}
			if err := w.tupleToFilters(r); err != nil {
				return err
			}
		}

		if ch.empty() && (sl == nil || i == w.prefix) {
			continue
		}
		if !filtering {
			return w.errBehind(col, before)
		}
		w.toFilter(col, ch)
		w.sliceToFilters(col, sl)
		w.slices[i] = nil
	}

	for _, f := range w.excluded {
		if f.column.Position == w.prefix {
			continue
		}
		if !filtering {
			return errGap(f.column, w.table.Clustering[min(w.prefix, f.column.Position)])
		}
		w.filters = append(w.filters, f)
	}
	w.excluded = slices.DeleteFunc(w.excluded, func(f filter) bool { return f.column.Position != w.prefix })

	for _, t := range slices.Concat(w.tupleSlices, w.excludedTuples) {
		switch {
		case t.first <= w.prefix:
		case filtering:
			return helenus.Invalid("Multi-column slice restrictions cannot be used for filtering.")
		default:
			return w.errBehind(w.table.Clustering[t.first], w.table.Clustering[w.prefix])
		}
	}
	return nil
}

// errBehind returns the error for a restriction on col after a column that has neither = nor IN.
func (w *where) errBehind(col, before *schema.Column) error {
	if w.restrictionOf(before) == bySlice {
		return helenus.Invalid("Clustering column \"%s\" cannot be restricted (preceding column \"%s\" is restricted "+
			"by a non-EQ relation)", col.Name, before.Name)
	}
	return errGap(col, before)
}

func errGap(col, before *schema.Column) error {
	return helenus.Invalid("PRIMARY KEY column %q cannot be restricted as preceding column %q is not restricted",
		col.Name, before.Name)
}

func (w *where) sliceToFilters(col *schema.Column, sl *slice) {
	if sl == nil {
		return
	}
	if sl.lower != nil {
		op := parse.Gt
		if sl.lower.inclusive {
			op = parse.Ge
		}
		w.filters = append(w.filters, filter{column: col, op: op, choice: choice{values: []expr.Expr{sl.lower.value}}})
	}
	if sl.upper != nil {
		op := parse.Lt
		if sl.upper.inclusive {
			op = parse.Le
		}
		w.filters = append(w.filters, filter{column: col, op: op, choice: choice{values: []expr.Expr{sl.upper.value}}})
	}
}

// ordering plans ORDER BY: the table's order, its reverse or, with IN on the partition key,
// sorting all rows.
func (c *compiler) ordering(p *selectPlan, s *parse.Select) error {
	if len(s.OrderBy) == 0 {
		return nil
	}
	if is, err := c.nearest(p, s); is {
		return err
	}

	w := p.where
	if !w.wholeKey() {
		return helenus.Invalid("ORDER BY is only supported when the partition key is restricted by an EQ or an IN.")
	}

	direction, next := 0, 0
	for _, o := range lastOfEach(s.OrderBy) {
		col, err := c.Column(p.Table, o.Column)
		if err != nil {
			return err
		}
		if col.Kind != schema.Clustering {
			return helenus.Invalid("Order by is currently only supported on the clustered columns of the "+
				"PRIMARY KEY, got %s", col.Name)
		}

		// Columns that are restricted to one value may be left out.
		for next < col.Position && w.hasOne(next) {
			next++
		}
		if col.Position != next {
			return helenus.Invalid("Order by currently only supports the ordering of columns following their " +
				"declared order in the PRIMARY KEY")
		}
		next++
		d := 1
		if o.Descending != col.Reversed {
			d = -1
		}
		if direction != 0 && d != direction {
			return helenus.Invalid("Unsupported order by relation")
		}
		direction = d
		p.sortBy = col.Position + 1
	}

	p.reversed = direction < 0
	if !slices.ContainsFunc(w.key, func(ch choice) bool { return ch.in }) {
		p.sortBy = 0
	}
	return nil
}

// lastOfEach deduplicates orderings as Cassandra does: each column keeps its first position and its last direction.
// Object mappers produce such duplicates by appending to a query's orderings.
func lastOfEach(all []parse.Ordering) []parse.Ordering {
	var each []parse.Ordering
	positions := map[string]int{}
	for _, o := range all {
		if i, seen := positions[o.Column]; seen {
			each[i] = o
		} else {
			positions[o.Column] = len(each)
			each = append(each, o)
		}
	}
	return each
}

// hasOne reports whether the i-th clustering column is restricted to one value, either directly or by a multi-column
// relation such as (b, c) = ?.
func (w *where) hasOne(i int) bool {
	if r := w.inTuple[i]; r != nil && r.op == parse.Eq {
		return true
	}
	return !w.clustering[i].empty() && !w.clustering[i].in
}

// finishSelect computes which columns to read.
func (c *compiler) finishSelect(p *selectPlan) {
	for _, f := range p.where.filters {
		p.Slot(f.column)
	}
	p.wantStatics = make([]bool, len(p.Table.Statics))
	p.wantRegulars = make([]bool, len(p.Table.Regulars))
	for _, col := range p.Columns {
		p.collections = p.collections || col.IsComplex()
		switch col.Kind {
		case schema.Static:
			p.wantStatics[col.Position] = true
		case schema.Regular:
			p.wantRegulars[col.Position] = true
		}
	}
	p.skipsStatic = len(p.wantStatics) > 0 && !p.staticRow && !slices.Contains(p.wantStatics, true)
	p.leadingFilter = p.where.leading()
	p.hasKeyIn = slices.ContainsFunc(p.where.key, func(ch choice) bool { return ch.in })
}
