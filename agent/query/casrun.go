package query

import (
	"bytes"
	"slices"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/ring"
	"helenus/store/row"
)

// casRun holds the state of a running conditional statement or conditional batch. It reads the partition and evaluates
// the conditions. If they hold, its modifyRun builds the mutation.
type casRun struct {
	exec   *execution // the enclosing execution
	modify *modifyRun // the statements
	plan   *casPlan

	command         row.Command  // what the coordinator reads
	keys            []row.Key    // buffer for the command's keys
	slices          []row.Slice  // buffer for the command's slices
	conditionSlices []row.Slice  // the rows that conditions look at
	unreadSlices    []row.Slice  // the rows that are written but that the command does not select
	found           row.Buffered // the result of the command
	view            expr.Row     // the row whose conditions are evaluated
	listElements    int          // number of list elements added so far
}

// startConditional starts a conditional statement or a conditional batch.
func (m *modifyRun) startConditional(batch bool) error {
	r := &m.exec.casRun
	m.conditional = r
	r.exec = m.exec
	r.modify = m
	r.plan = m.items[0].plan.cas
	if batch {
		var plans []*modifyPlan
		for i := range m.items {
			if p := m.items[i].plan; p.table == m.items[0].plan.table { // planCommand refuses the others
				plans = append(plans, p)
			}
		}
		var err error
		r.plan, err = newCASPlan(&m.exec.Meter, plans, true /* batch */)
		if err != nil {
			return err
		}
	}
	return r.start()
}

// start sends the statement to the coordinator, which calls Decide and Mutation.
func (r *casRun) start() error {
	x := r.exec
	if !x.req.Memory.Cover(r.plan.refused.sizeBytes) {
		return budget.ErrNoMemory
	}
	if err := r.planCommand(); err != nil {
		return err
	}

	p := &x.req.Params
	// Check the commit level only if the serial level is valid. Otherwise the coordinator rejects the serial level, and
	// that error takes precedence.
	if p.SerialConsistency.IsSerial() {
		if err := checkCommitLevel(p.Consistency, x.state.Schema.Keyspaces[r.command.Table.Keyspace]); err != nil {
			return err
		}
	}
	if err := x.admitCommand(accessCAS, &r.command); err != nil {
		return err
	}

	x.cas = CAS{
		Command:     &r.command,
		Written:     r.writtenCommand(),
		State:       x.state,
		Serial:      p.SerialConsistency,
		Consistency: p.Consistency,
		Trace:       x.req.Trace,
		Done:        r,
		Ticket:      x.ticket(r.command.Table.Keyspace),
	}
	x.engine.opts.Coordinator.CAS(&x.cas)
	return nil
}

// checkCommitLevel refuses consistency levels that have no meaning for the write of
// a conditional statement.
func checkCommitLevel(level helenus.Consistency, ks *schema.Keyspace) error {
	switch {
	case level.IsSerial():
		return helenus.Invalid(
			`%s is not supported as conditional update commit consistency. Use ANY if you mean "make sure it is accepted but I don't care how many replicas commit it for non-SERIAL reads"`,
			level,
		)
	case level == helenus.EachQuorum && ks.Replication.Class != ring.NetworkName:
		return helenus.Invalid("consistency level EACH_QUORUM not compatible with replication strategy "+
			"(org.apache.cassandra.locator.%s)", ks.Replication.Class)
	}
	return nil
}

// planCommand builds the read command. It selects the rows that conditions test, and the rows whose lists are modified.
// The statements may also write rows that the command does not select. Those rows are listed in unreadSlices; see
// writtenCommand.
//
// If the conditions test only static columns, the command also selects the partition's first row. That row shows
// whether the partition exists, even if it has no static values.
func (r *casRun) planCommand() error {
	x, items := r.exec, r.modify.items
	t := items[0].plan.table
	var mixed mixedConditions
	if len(items) > 1 {
		mixed = make(mixedConditions)
	}

	r.keys = r.keys[:0]
	r.slices = r.slices[:0]
	r.conditionSlices = r.conditionSlices[:0]
	r.unreadSlices = r.unreadSlices[:0]

	for i := range items {
		p := r.modify.bind(i)
		if err := x.Steps(len(p.conditions)); err != nil {
			return err
		}
		keys, err := p.where.keys(x)
		switch {
		case err != nil:
			return err
		case p.table != t:
			return helenus.Invalid("Batch with conditions cannot span multiple tables")
		case len(keys) != 1 || (i > 0 && !bytes.Equal(keys[0].Bytes, r.keys[0].Bytes)):
			return helenus.Invalid("Batch with conditions cannot span multiple partitions")
		case i == 0:
			r.keys = append(r.keys, keys[0])
		}

		looks := p.namesRow() && (p.ifExists || p.ifNotExists || p.conditionsOnRows())
		if !looks {
			if err := mixed.add(p, nil); err != nil {
				return err
			}
		}
		if !looks && len(p.readsColumns) == 0 {
			if len(p.rowOperations) == 0 && !p.makesRow && !p.removesRows {
				continue
			}
			r.unreadSlices, err = p.where.rowSlices(x, r.unreadSlices)
			if err != nil {
				return err
			}
			continue
		}

		from := len(r.slices)
		r.slices, err = p.where.rowSlices(x, r.slices)
		if err != nil {
			return err
		}
		if looks {
			r.conditionSlices = append(r.conditionSlices, r.slices[from:]...)
			if err := mixed.add(p, r.slices[from].Start); err != nil {
				return err
			}
		}
	}

	r.conditionSlices = UnitedSlices(r.conditionSlices)
	r.command = row.Command{Table: t, Now: x.nowSeconds, Keys: r.keys, Memory: x.req.Memory}
	if len(r.conditionSlices) == 0 && len(r.slices) == 0 {
		r.slices = append(r.slices, row.Slice{})
		r.command.Limits.Rows = 1
	}
	// The slices may overlap, because a statement that reads a static list selects all rows.
	r.command.Filter.Slices = UnitedSlices(r.slices)
	r.command.Filter.Statics, r.command.Filter.Regulars = r.plan.selected.Statics, r.plan.selected.Regulars
	return nil
}

// mixedConditions detects rows for which a batch mixes IF EXISTS or IF NOT EXISTS with other conditions, which
// Cassandra rejects. It maps each row to "IF EXISTS", "IF NOT EXISTS", or "" for column conditions.
type mixedConditions map[string]string

// add records the conditions of a statement. row is nil if the conditions test only the static row.
func (m mixedConditions) add(p *modifyPlan, row []byte) error {
	if m == nil { // it is not a batch
		return nil
	}

	asks := ""
	switch {
	case p.ifExists:
		asks = "IF EXISTS"
	case p.ifNotExists:
		asks = "IF NOT EXISTS"
	case len(p.conditions) == 0:
		return nil
	}

	on := []string{string(row)}
	if row != nil && asks == "" &&
		slices.ContainsFunc(p.conditions, func(c condition) bool { return c.column.Kind == schema.Static }) {
		on = append(on, "")
	}
	for _, r := range on {
		before, ok := m[r]
		switch {
		case ok && before != asks && before != "" && asks != "":
			return helenus.Invalid("Cannot mix IF EXISTS and IF NOT EXISTS conditions for the same row")
		case ok && before != asks && asks != "":
			return helenus.Invalid("Cannot mix IF conditions and %s for the same row", asks)
		case ok && before != asks:
			return helenus.Invalid("Cannot mix IF conditions and IF NOT EXISTS for the same row")
		}
		m[r] = asks
	}
	return nil
}

// writtenCommand returns a second read command, for the rows that the statements write but that no condition or list
// operation needs. Replicas report only the timestamps of these rows, so that the write can get a later one. It returns
// nil if there are no such rows.
func (r *casRun) writtenCommand() *row.Command {
	if len(r.unreadSlices) == 0 {
		return nil
	}
	c := &row.Command{Table: r.command.Table, Now: r.exec.nowSeconds, Keys: r.keys}
	c.Filter.Slices = UnitedSlices(r.unreadSlices)
	c.Filter.Statics, c.Filter.Regulars = row.NoColumns(c.Table)
	return c
}

// UnitedSlices sorts slices, and joins those that touch.
func UnitedSlices(in []row.Slice) []row.Slice {
	slices.SortFunc(in, func(a, b row.Slice) int { return bytes.Compare(a.Start, b.Start) })
	out := in[:0]
	for _, s := range in {
		if n := len(out); n > 0 && (out[n-1].End == nil || bytes.Compare(s.Start, out[n-1].End) <= 0) {
			if s.End == nil || (out[n-1].End != nil && bytes.Compare(s.End, out[n-1].End) > 0) {
				out[n-1].End = s.End
				out[n-1].EndValues = s.EndValues
				out[n-1].EndSize = s.EndSize
			}
			continue
		}
		out = append(out, s)
	}
	return out
}

// sortedSlices sorts slices and removes duplicates. Slices that are not identical must not overlap.
func sortedSlices(in []row.Slice) []row.Slice {
	slices.SortFunc(in, func(a, b row.Slice) int { return bytes.Compare(a.Start, b.Start) })
	return slices.CompactFunc(in, func(a, b row.Slice) bool { return bytes.Equal(a.Start, b.Start) })
}

// Decide implements coord.CASOwner. It evaluates the conditions, and writes the response.
func (r *casRun) Decide(ps row.Partitions) (bool, error) {
	x, m := r.exec, r.modify
	r.found = row.Buffered{PartitionKey: r.keys[0]}
	p, err := row.Visible(ps, &r.command, true, nil).Next()
	if err != nil {
		return false, err
	}
	if p != nil {
		kept, err := row.Buffer(p)
		if err != nil {
			return false, err
		}
		r.found = *kept
	}
	r.view = expr.Row{Of: r.plan.view, Now: x.nowSeconds, Key: r.found.PartitionKey, Static: r.found.Static}
	applied := true
	for i := 0; i < len(m.items) && applied; i++ {
		if applied, err = r.holds(m.bind(i)); err != nil {
			return false, err
		}
	}
	return applied, r.writeResult(applied)
}

// Mutation implements coord.CASOwner.
func (r *casRun) Mutation(ballotMicros int64) ([]byte, error) {
	m := r.modify
	m.timestamp, r.listElements = ballotMicros, 0
	mutation, err := m.build(r.exec)
	r.exec.usage.Counts.Bytes = int64(len(mutation))
	return mutation, err
}

// holds evaluates the conditions of a statement. It returns true if there are none.
func (r *casRun) holds(p *modifyPlan) (bool, error) {
	x, view := r.exec, &r.view
	view.Row = nil
	exists := view.Static != nil
	if p.namesRow() && p.conditional() {
		rows, err := p.where.combinations(x, p.where.prefix)
		if err != nil {
			return false, err
		}
		if len(rows[0]) == len(p.table.Clustering) {
			_, c := row.AppendClustering(nil, p.table, rows[0])
			view.Row = r.foundRow(c.Order)
		}
		exists = view.Row != nil
	}
	switch {
	case p.ifNotExists:
		return !exists, nil
	case p.ifExists:
		return exists, nil
	}
	for i := range p.conditions {
		if ok, err := p.conditions[i].holds(x, view); err != nil || !ok {
			return false, err
		}
	}
	return true, nil
}

// foundRow returns a row that was read, or nil if it does not exist.
func (r *casRun) foundRow(order []byte) *row.Row {
	i, found := slices.BinarySearchFunc(r.found.Rows, order, func(u row.Unfiltered, order []byte) int {
		return bytes.Compare(u.Row.Clustering.Order, order)
	})
	if !found {
		return nil
	}
	return r.found.Rows[i].Row
}

// writeResult writes the result: the column [applied] and, if that is false, the current values.
func (r *casRun) writeResult(applied bool) error {
	out := r.exec.req.Out
	rows := r.shownRows(applied)
	if len(rows) == 0 {
		out.Begin(r.plan.applied, false, false)
		out.Cell([]byte{byte(boolIndex(applied))})
		out.EndRow()
		out.End(nil)
		return nil
	}

	out.Begin(r.plan.refused, false, false)
	for _, found := range rows {
		out.Cell([]byte{0})
		r.view.Row = found
		r.view.Load()
		if err := r.exec.Steps(len(r.plan.shown)); err != nil {
			return err
		}
		for i, slot := range r.plan.shown {
			if r.plan.hidden[i] {
				out.Cell(nil)
				continue
			}
			v, err := r.maskedValue(slot)
			if err != nil {
				return err
			}
			out.Cell(v)
		}
		out.EndRow()
	}
	out.End(nil)
	return nil
}

// shownRows returns the rows whose values the result contains. A nil element stands for a partition with only a static
// row.
func (r *casRun) shownRows(applied bool) (rows []*row.Row) {
	if applied || len(r.plan.shown) == 0 {
		return nil
	}
	for _, u := range r.found.Rows {
		if len(r.conditionSlices) == 0 || row.SlicesContain(r.conditionSlices, u.Row.Clustering.Order) {
			rows = append(rows, u.Row)
		}
	}
	hasStatic := func(col *schema.Column) bool { return len(r.found.Static.CellsOf(col)) > 0 }
	foundOnlyStatic := len(rows) == 0 && r.found.Static != nil
	if foundOnlyStatic && (r.plan.writesStatics || slices.ContainsFunc(r.plan.testedStatics, hasStatic)) {
		rows = append(rows, nil)
	}
	return rows
}

// maskedValue returns a value of the current row as the session's role may see it.
func (r *casRun) maskedValue(slot int) ([]byte, error) {
	mask := r.modify.items[0].plan.masks[r.view.Of.Columns[slot]]
	if !r.exec.Masked || mask == nil {
		return r.view.Values[slot], nil
	}
	v, err := mask.Eval(&r.exec.Env, &expr.Row{Values: r.view.Values[slot : slot+1]})
	return v.Bytes, err
}

// CASDone implements coord.CASOwner.
func (r *casRun) CASDone(c *CAS) {
	x := r.exec
	defer x.engine.rescue(x, x.generation)
	x.took = 0 // the duration was not measured
	x.usage.countConditional(c)
	if c.Err != nil {
		x.fail(c.Err)
		return
	}
	x.req.Result.Kind = ResultRows
	x.finish()
}
