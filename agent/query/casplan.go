package query

import (
	"slices"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// casPlan describes what a conditional statement, or a batch that contains one, reads and returns.
type casPlan struct {
	view *expr.Selection
	// shown lists the columns that the result contains after [applied] when a condition fails, as indexes into
	// expr.Row.Values.
	shown []int
	// hidden is parallel to shown. It marks the columns that are always returned as null, because Cassandra does not
	// read them.
	hidden []bool
	// A failed condition without a row shows the static row if one of testedStatics has a value or, with
	// writesStatics, if any static column has.
	testedStatics []*schema.Column
	writesStatics bool
	// selected has the Statics and Regulars whose values the statements need.
	selected row.Filter
	applied  *ResultMetadata // result columns if all conditions hold
	refused  *ResultMetadata // result columns if a condition fails
}

// conditionsOnRows reports whether any condition tests a non-static column.
func (p *modifyPlan) conditionsOnRows() bool {
	return slices.ContainsFunc(p.conditions, func(c condition) bool { return c.column.Kind == schema.Regular })
}

// namesRow reports whether the statement reads or changes a row, and not only the static row.
func (p *modifyPlan) namesRow() bool {
	return p.makesRow || p.removesRows || len(p.rowOperations) > 0 || p.conditionsOnRows()
}

// finishConditional checks a conditional statement and plans what it reads.
func (c *compiler) finishConditional(p *modifyPlan) error {
	if p.timestamp != nil {
		return helenus.Invalid("Cannot provide custom timestamp for conditional updates")
	}
	plural := map[verb]string{verbUpdate: "updates", verbDelete: "deletions", verbInsert: "inserts"}[p.verb]
	if slices.ContainsFunc(p.where.key, func(ch choice) bool { return ch.in }) {
		return helenus.Invalid("IN on the partition key is not supported with conditional %s", plural)
	}
	if slices.ContainsFunc(p.where.clustering, func(ch choice) bool { return ch.in }) ||
		slices.ContainsFunc(p.where.tupleEqualities, func(r *tupleRelation) bool { return r != nil }) {
		return helenus.Invalid("IN on the clustering key columns is not supported with conditional %s", plural)
	}
	if p.verb == verbDelete && p.where.prefix < len(p.where.clustering) {
		const all = "DELETE statements must restrict all PRIMARY KEY columns with equality relations in order to "
		switch {
		case p.removesRows || len(p.rowOperations) > 0:
			return helenus.Invalid(all + "delete non static columns")
		case p.conditionsOnRows():
			return helenus.Invalid(all + "use IF condition on non static columns")
		}
	}
	if _, inBatch := c.tree.(*parse.Batch); inBatch { // the batch has one plan for all its statements
		return nil
	}
	var err error
	p.cas, err = newCASPlan(&c.Env.Meter, []*modifyPlan{p}, false /* batch */)
	if err != nil {
		return err
	}
	return c.CheckMetadata(p.cas.refused.Columns)
}

// newCASPlan plans the combined read and the result columns for the statements of one conditional request,
// which must all be on one table.
func newCASPlan(meter *expr.Meter, plans []*modifyPlan, batch bool) (*casPlan, error) {
	t := plans[0].table
	p := &casPlan{view: &expr.Selection{Table: t}}
	show := func(col *schema.Column) {
		if !p.view.Has(col) {
			p.shown = append(p.shown, p.view.Slot(col))
		}
	}

	all := false
	rows := false
	statics := false
	var looked []*schema.Column
	isLooked := make(map[*schema.Column]bool)
	p.selected.Statics, p.selected.Regulars = row.NoColumns(t)
	for _, m := range plans {
		if err := meter.Steps(len(m.conditions) + len(m.rowOperations) + len(m.staticOperations)); err != nil {
			return nil, err
		}
		p.selectOperands(m)
		all = all || m.ifExists || m.ifNotExists
		rows = rows || m.makesRow || m.removesRows || len(m.rowOperations) > 0
		statics = statics || len(m.staticOperations) > 0
		for _, kind := range []schema.ColumnKind{schema.Regular, schema.Static} {
			for i := range m.conditions {
				if col := m.conditions[i].column; col.Kind == kind && !isLooked[col] {
					looked = append(looked, col)
					isLooked[col] = true
				}
			}
		}
	}

	switch {
	case all:
		for _, col := range t.AllColumns() {
			show(col)
		}
	case batch:
		for _, col := range slices.Concat(t.PartitionKey, t.Clustering) {
			show(col)
		}
		fallthrough
	default:
		for _, col := range looked {
			show(col)
		}
	}

	p.writesStatics = statics
	for _, col := range t.Statics {
		if isLooked[col] {
			p.testedStatics = append(p.testedStatics, col)
		}
	}

	p.applied = appliedMetadata(t, nil)
	var columns []*schema.Column
	for _, slot := range p.shown {
		col := p.view.Columns[slot]
		columns = append(columns, col)
		unread := (col.Kind == schema.Regular && !rows) || (col.Kind == schema.Static && !statics)
		p.hidden = append(p.hidden, unread && !isLooked[col])
	}
	p.refused = appliedMetadata(t, columns)

	p.selectColumns(plans, looked)
	return p, nil
}

// selectOperands selects the columns whose new values depend on their old ones.
func (p *casPlan) selectOperands(m *modifyPlan) {
	for _, col := range m.readsColumns {
		p.selected.Select(col)
	}
	for col, op := range m.combined {
		if _, adds := op.(*addToColumn); adds {
			p.selected.Select(col)
		}
	}
}

// selectColumns selects the columns that the result shows, and looked, which are those that conditions test.
func (p *casPlan) selectColumns(plans []*modifyPlan, looked []*schema.Column) {
	f := &p.selected
	// A single IF EXISTS fails only if the row or static row that it tests is absent, so it never shows its values.
	onlyExists := len(plans) == 1 && plans[0].ifExists
	tested := schema.Static
	if plans[0].namesRow() {
		tested = schema.Regular
	}
	for i, slot := range p.shown {
		if col := p.view.Columns[slot]; !p.hidden[i] && (!onlyExists || col.Kind != tested) {
			f.Select(col)
		}
	}
	for _, col := range looked {
		f.Select(col)
	}
}

// appliedMetadata returns the metadata of a result that has the column [applied] followed by the given columns.
func appliedMetadata(t *schema.Table, columns []*schema.Column) *ResultMetadata {
	specs := []ColumnSpec{{Keyspace: t.Keyspace, Table: t.Name, Name: "[applied]", Type: types.Native(types.Boolean)}}
	for _, col := range columns {
		specs = append(specs, expr.SpecOf(t, col))
	}
	return newResultMetadata(specs)
}
