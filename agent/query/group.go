package query

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// grouping describes how a SELECT combines rows. Either all rows form one group, or rows are grouped by a prefix of the
// primary key.
type grouping struct {
	all    bool // aggregates without GROUP BY: the result is always one row
	prefix int  // how many clustering columns the rows of a group have in common
	// by is the function in the last term of GROUP BY, such as floor(time, 1h), or nil if there is none. The rows of a
	// group have the same value for it.
	by expr.Expr
}

// groupBy plans GROUP BY. It accepts primary key columns in order. The last column may be wrapped in a function, and
// columns that are restricted to one value may be omitted.
func (c *compiler) groupBy(p *selectPlan, s *parse.Select) error {
	if len(s.GroupBy) == 0 {
		return nil
	}

	key := slices.Concat(p.Table.PartitionKey, p.Table.Clustering)
	next := 0
	for _, e := range s.GroupBy {
		if p.group.by != nil {
			return helenus.Invalid("Functions are only supported on the last element of the GROUP BY clause")
		}
		col, err := c.groupColumn(p, e)
		if err != nil {
			return err
		}

		for ; next < len(key) && key[next] != col; next++ {
			if !p.where.pinned(key[next]) {
				return errGroupOrder()
			}
		}
		if next == len(key) {
			return errGroupOrder()
		}
		next++
	}

	if next < len(p.Table.PartitionKey) {
		return helenus.Invalid("Group by is not supported on only a part of the partition key")
	}
	p.group.prefix = next - len(p.Table.PartitionKey)
	if p.group.prefix > 0 && s.Distinct {
		return helenus.Invalid("Grouping on clustering columns is not allowed for SELECT DISTINCT queries")
	}
	if p.group.by != nil {
		p.group.prefix--
	}
	return nil
}

func errGroupOrder() error {
	return helenus.Invalid("Group by currently only support groups of columns following their declared order in " +
		"the PRIMARY KEY")
}

// pinned reports whether a column of the primary key is restricted to one value.
func (w *where) pinned(col *schema.Column) bool {
	one := func(ch choice) bool { return !ch.empty() && !ch.in }
	of := w.clustering
	if col.Kind == schema.PartitionKey {
		of = w.key
	}
	return one(of[col.Position]) || slices.ContainsFunc(w.filters, func(f filter) bool {
		return f.column == col && f.op == parse.In && one(f.choice)
	})
}

// groupColumn returns the column in a term of GROUP BY.
func (c *compiler) groupColumn(p *selectPlan, e parse.Expr) (*schema.Column, error) {
	if ref, ok := e.(*parse.Column); ok {
		col, err := c.Column(p.Table, ref.Name)
		if err == nil && col.Kind != schema.PartitionKey && col.Kind != schema.Clustering {
			err = helenus.Invalid("Group by is currently only supported on the columns of the PRIMARY KEY, got %s",
				col.Name)
		}
		return col, err
	}

	name, args := expr.Calls(e)
	if _, isCast := e.(*parse.Cast); name == "" || isCast {
		return nil, helenus.Invalid("Group by is currently only supported on the columns of the PRIMARY KEY, got %s",
			c.SelectorName(e, &expr.Scope{Table: p.Table}))
	}
	if expr.IsAggregate(name) {
		return nil, helenus.Invalid("Aggregate functions are not supported within the GROUP BY clause, got: %s",
			expr.FunctionText(name))
	}

	alone := &expr.Selection{Table: p.Table}
	in := &expr.Scope{Table: p.Table, Of: alone}
	by, _, err := c.Typed(e, nil, in)
	if err != nil {
		return nil, err
	}

	f, _ := c.Resolve(e, nil, in)
	switch {
	case len(alone.Columns) == 0:
		return nil, helenus.Invalid("GROUP BY functions must have one clustering column name as parameter")
	case len(alone.Columns) > 1:
		var names []string
		for _, col := range alone.Columns {
			names = append(names, types.QuoteName(col.Name))
		}
		return nil, helenus.Invalid("GROUP BY functions accept only one clustering column as parameter, got: %s",
			strings.Join(names, ","))
	case alone.Columns[0].Kind != schema.Clustering:
		return nil, helenus.Invalid("Group by functions are only supported on clustering columns, got %s",
			alone.Columns[0].Name)
	case !c.monotonic(e, in):
		return nil, helenus.Invalid("Only monotonic functions are supported in the GROUP BY clause. Got: %s ",
			partlyApplied(f, name, args))
	}

	p.group.by = &groupFunction{by: by, slot: p.Slot(alone.Columns[0])}
	return alone.Columns[0], nil
}

// monotonic reports whether an expression preserves the order of its column: it is the column itself, or a monotonic
// function of such an expression whose other arguments are constants.
func (c *compiler) monotonic(e parse.Expr, in *expr.Scope) bool {
	if _, ok := e.(*parse.Column); ok {
		return true
	}
	_, args := expr.Calls(e)
	if len(args) == 0 || slices.ContainsFunc(args[1:], hasColumn) {
		return false
	}
	f, _ := c.Resolve(e, nil, in)
	return f != nil && f.Monotonic && c.monotonic(args[0], in)
}

func hasColumn(e parse.Expr) bool {
	return expr.Anywhere(e, func(e parse.Expr) bool { _, ok := e.(*parse.Column); return ok })
}

// partlyApplied returns a function's signature, with constant arguments marked.
func partlyApplied(f *expr.Function, name string, args []parse.Expr) string {
	var params []string
	for i, t := range f.Args {
		text := t.String()
		if !hasColumn(args[i]) {
			text += "(constant)"
		}
		params = append(params, text)
	}
	return "system." + types.QuoteName(name) + " : (" + strings.Join(params, ", ") + ") -> " + f.Ret.String()
}

// groupFunction evaluates a function that was compiled to read its only column from slot 0. slot is where that column
// actually is in the selected row.
type groupFunction struct {
	by   expr.Expr
	slot int
}

func (f *groupFunction) Eval(x *expr.Env, r *expr.Row) (Value, error) {
	return f.by.Eval(x, &expr.Row{Values: r.Values[f.slot : f.slot+1]})
}

// groupRun is the current group of rows.
type groupRun struct {
	expr.Group

	open      bool // the group has rows and has not been written to the result
	key, next []byte
	order     []byte // sort key, taken from the group's first row
	// over is set once the partition has produced as many groups as PER PARTITION LIMIT allows.
	over bool
}

// addToGroup adds the current row to its group. If the row begins a new group, the previous group is written first. A
// page can end only between groups.
func (r *selectRun) addToGroup(x *execution) error {
	g := &r.group
	begins, err := r.beginsGroup(x)
	if err != nil {
		return err
	}

	if begins {
		if err := r.writeGroup(x); err != nil || r.isFull() {
			return err
		}
		if r.inPartition >= r.perPartition {
			g.over = true
			return nil
		}
		// The page ends before the position moves to this row, so the next page starts with it. Otherwise, the new
		// group would lose its first row.
		if r.pageFull(x) {
			r.hasNextPage = true
			return nil
		}
		if err := r.openGroup(x); err != nil {
			return err
		}
	}

	for i := range g.Aggregates {
		if err := g.Aggregates[i].Row(&x.Env, &r.view); err != nil {
			return err
		}
	}

	if r.pageRows > 0 {
		r.notePagePosition()
	}
	return nil
}

// beginsGroup reports whether the current row belongs to a different group than the previous row.
func (r *selectRun) beginsGroup(x *execution) (bool, error) {
	g, plan := &r.group, r.plan.group
	if plan.all {
		return !g.open, nil
	}
	g.next = binary.BigEndian.AppendUint32(g.next[:0], uint32(len(r.view.Key.Bytes)))
	g.next = append(g.next, r.view.Key.Bytes...)
	if r.view.Row != nil {
		g.next = r.orderOf(g.next, plan.prefix)
		if plan.by != nil {
			v, err := plan.by.Eval(&x.Env, &r.view)
			if err != nil {
				return false, err
			}
			g.next = types.AppendElement(g.next, v.Bytes)
		}
	}
	if bytes.Equal(g.next, g.key) {
		return false, nil
	}
	g.key, g.next = g.next, g.key
	return true, nil
}

// orderOf appends the first n clustering columns of the current row, in a form whose bytes
// sort like the columns.
func (r *selectRun) orderOf(dst []byte, n int) []byte {
	t := r.plan.Table
	return types.AppendClustering(dst, t.ClusteringTypes()[:n], t.ClusteringReversed()[:n], r.view.Clustering(t)[:n])
}

func (r *selectRun) openGroup(x *execution) error {
	g := &r.group
	g.open = true
	r.inPartition++
	x.ReleaseGroup()
	g.Aggregates = expr.NewAggregates(r.plan.Aggregates)
	g.Firsts = make([][]byte, len(r.plan.Firsts))
	for i, e := range r.plan.Firsts {
		held := x.ChargedBytes()
		v, err := e.Eval(&x.Env, &r.view)
		x.Release(held)
		if err == nil {
			err = x.Retain(len(v.Bytes))
		}
		if err != nil {
			return err
		}
		g.Firsts[i] = bytes.Clone(v.Bytes)
	}
	g.order = nil // a group without rows sorts first
	if r.plan.sortBy > 0 && r.view.Row != nil {
		g.order = r.orderOf(nil, r.plan.sortBy)
	}
	return nil
}

// writeGroup writes the result row of the group that has ended, if there is one.
func (r *selectRun) writeGroup(x *execution) error {
	if !r.group.open {
		return nil
	}
	r.group.open = false
	if r.plan.sortBy > 0 {
		return r.keepForSorting(x, r.group.order)
	}
	r.rows++
	if err := r.writeRow(x); err != nil || r.pageRows > 0 {
		return err
	}
	return x.checkResultSize(r.sizeBytes)
}

// endGroups writes the last group. Without GROUP BY, a group is written even if there were no rows.
func (r *selectRun) endGroups(x *execution) error {
	g := &r.group
	if r.plan.group.all && !g.open {
		g.open = true
		g.Aggregates = expr.NewAggregates(r.plan.Aggregates)
		g.Firsts = make([][]byte, len(r.plan.Firsts))
	}
	// The iterators have been closed, so the rows that r.view points to are no longer valid.
	r.view.Row, r.view.Static = nil, nil
	if err := r.writeGroup(x); err != nil {
		return err
	}
	x.read.Slow = false // it has ended in time
	if !r.hasNextPage && r.pageFull(x) {
		r.hasNextPage = r.mayHaveMore()
	}
	switch w := r.plan.where; {
	case r.plan.hasKeyIn:
		x.warn("Aggregation query used on multiple partition keys (IN restriction)")
	case w.keySet == 0 && w.token == nil && !slices.ContainsFunc(w.filters, func(f filter) bool {
		return f.column.Kind == schema.PartitionKey
	}):
		x.warn("Aggregation query used without partition key")
	}
	return nil
}
