package ddlplan

import (
	"slices"
	"strings"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
)

// planCreateView plans CREATE MATERIALIZED VIEW.
func (pl *Planner) planCreateView(s *parse.CreateView) (*Definition, error) {
	if pl.NoViews {
		return nil, helenus.Invalid("Materialized views are disabled. Enable in cassandra.yaml to use.")
	}
	if len(s.Markers()) > 0 {
		return nil, helenus.Invalid("Bind variables are not allowed in CREATE MATERIALIZED VIEW statements")
	}

	ks, err := pl.KeyspaceOf(s.View.Table)
	if err != nil {
		return nil, err
	}
	// An unqualified base table is in the keyspace of the view, whatever the session's keyspace is.
	switch of := s.Select.From.Keyspace; {
	case of != "" && of != ks:
		return nil, helenus.Invalid("Cannot create a materialized view on a table in a different keyspace")
	case s.View.CompactStorage:
		return nil, helenus.Invalid("Cannot use 'COMPACT STORAGE' when defining a materialized view")
	}

	m := ddl.CreateView{
		Keyspace:     ks,
		Name:         s.View.Table.Name,
		IfNotExists:  s.View.IfNotExists,
		Base:         s.Select.From.Name,
		AllColumns:   s.Select.Columns == nil,
		PartitionKey: s.View.PartitionKey,
		Clustering:   s.View.Clustering,
		Properties:   pl.tableProperties(s.View.Properties),
	}

	for _, sel := range s.Select.Columns {
		col, ok := sel.Expr.(*parse.Column)
		switch {
		case sel.Alias != "":
			return nil, helenus.Invalid("Cannot use aliases when defining a materialized view (got %s AS %s)",
				parse.ExprString(sel.Expr), sel.Alias)
		case !ok:
			return nil, helenus.Invalid("Can only select columns by name when defining a materialized view (got %s)",
				parse.ExprString(sel.Expr))
		}
		m.Columns = append(m.Columns, col.Name)
	}

	if base := pl.Schema.Find(ks, m.Base); base != nil { // otherwise the commit reports the missing table
		m.Where, err = pl.viewConditions(base, s.Select.Where)
		if err != nil {
			return nil, err
		}
		m.Order, err = viewOrder(base, &s.View)
		if err != nil {
			return nil, err
		}
	}

	return &Definition{
		Change: func(x Generator) meta.Change {
			withID := m
			withID.ID = x.NewTableID()
			return withID
		},
		Defaults: pl.Settings.addDefaults,
		Event:    SchemaChange{Change: "CREATED", Target: "TABLE", Keyspace: ks, Name: m.Name},
		base:     m.Base,
	}, nil
}

var errViewOrder = helenus.Invalid("Clustering key columns must exactly match columns in CLUSTERING ORDER BY directive")

// viewOrder returns the sort order of a view's clustering columns. A CLUSTERING ORDER BY clause must list every
// clustering column. Without that clause, the view uses the order of the base table.
func viewOrder(base *schema.Table, s *parse.CreateTable) (out []ddl.Order, err error) {
	for _, name := range s.Clustering {
		col := base.Column(name)
		if col == nil {
			return nil, nil // the commit reports the missing column
		}
		out = append(out, ddl.Order{Column: name, Descending: col.Reversed})
	}
	if len(s.ClusteringOrder) == 0 {
		return out, nil
	}
	if len(s.ClusteringOrder) != len(out) {
		return nil, errViewOrder
	}
	for i, o := range s.ClusteringOrder {
		if o.Column != out[i].Column {
			return nil, errViewOrder
		}
		out[i].Descending = o.Descending
	}
	return out, nil
}

// viewConditions evaluates the values of a view's WHERE clause.
func (pl *Planner) viewConditions(base *schema.Table, relations []parse.Relation) (out []schema.Condition, err error) {
	pl.Target = base
	for i := range relations {
		r := &relations[i]
		switch {
		case r.Kind == parse.TokenRelation:
			return nil, helenus.Invalid("Cannot use token relation when defining a materialized view")
		case r.Kind != parse.ColumnRelation && r.Kind != parse.TupleRelation:
			return nil, helenus.Invalid("Relations of a materialized view must be on whole columns (got %s)",
				parse.RelationsString(relations[i:i+1]))
		case !slices.Contains([]parse.Operator{parse.IsNotNull, parse.Eq, parse.Lt, parse.Le, parse.Gt, parse.Ge,
			parse.In}, r.Op):
			return nil, helenus.Invalid("%s is not supported in the WHERE clause of a materialized view", r.Op.String())
		case r.Kind == parse.TupleRelation:
			if err := pl.CheckTuple(base, r); err != nil {
				return nil, err
			}
		}
		for at := range r.Columns {
			cond, err := pl.viewCondition(base, r, at)
			if err != nil {
				return nil, err
			}
			out = append(out, cond)
		}
	}
	return out, nil
}

// viewCondition converts a relation to the condition on one of its columns. at is the column's index in the relation.
func (pl *Planner) viewCondition(base *schema.Table, r *parse.Relation, at int) (schema.Condition, error) {
	col, err := pl.Column(base, r.Columns[at])
	if err != nil {
		return schema.Condition{}, err
	}

	cond := schema.Condition{Column: col.Name, Operator: schema.IsNotNull}
	if r.Op != parse.IsNotNull {
		cond.Operator = r.Op.String()
	}

	for _, e := range append(r.Values, r.Value) {
		if e == nil {
			continue
		}
		if r.Kind == parse.TupleRelation {
			e = e.(*parse.TupleLit).Elems[at] // CheckTuple has checked it, and views have no markers
		}
		constant, err := pl.viewConstant(e, expr.SpecOf(base, col))
		if err != nil {
			return cond, err
		}
		cond.Values = append(cond.Values, string(constant))
	}

	if at < len(r.Columns)-1 {
		cond.Text = schema.TupleGoesOn
		return cond, nil
	}
	alone := parse.Relation{
		Kind:    parse.ColumnRelation,
		Columns: []string{"x"},
		Op:      r.Op,
		Value:   r.Value,
		Values:  r.Values,
	}
	cond.Text = strings.TrimPrefix(parse.RelationsString([]parse.Relation{alone}), "x ")
	if r.Kind == parse.TupleRelation {
		cond.Text = schema.TupleEnds + " " + cond.Text
	}
	return cond, nil
}

// viewConstant evaluates a value in a view's WHERE clause. The value is computed once, when the view is created, so
// that all nodes use the same one. User-defined functions are rejected, because they could later be changed or dropped.
func (pl *Planner) viewConstant(e parse.Expr, to expr.ColumnSpec) ([]byte, error) {
	value, err := pl.Term(e, to)
	if err != nil {
		return nil, err
	}
	if len(pl.Used) == 0 {
		if v, err := value.Eval(pl.Env, nil); err != nil || v.Bytes != nil {
			return v.Bytes, err
		}
	}
	return nil, helenus.Invalid("The WHERE clause of a materialized view takes only constants (got %s)",
		parse.ExprString(e))
}

func (pl *Planner) planAlterView(s *parse.AlterView) (*Definition, error) {
	ks, err := pl.KeyspaceOf(s.Name)
	d := define("UPDATED", "TABLE", ks, s.Name.Name, ddl.AlterView{Keyspace: ks, Name: s.Name.Name,
		IfExists: s.IfExists, Properties: pl.tableProperties(s.Properties)})
	d.view = true
	return d, err
}

func (pl *Planner) planDropView(s *parse.DropObject) (*Definition, error) {
	ks, err := pl.KeyspaceOf(s.Name)
	if meta.IsSystemKeyspace(ks) {
		return nil, helenus.Invalid("System keyspace '%s' is not user-modifiable", ks)
	}
	d := defineDrop("TABLE", ks, s.Name.Name, func(millis int64) meta.Change {
		return ddl.DropView{Keyspace: ks, Name: s.Name.Name, IfExists: s.IfExists, Millis: millis}
	})
	d.view = true
	return d, err
}
