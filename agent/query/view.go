package query

import (
	"strings"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// planCreateView plans CREATE MATERIALIZED VIEW.
func (c *compiler) planCreateView(s *parse.CreateView) (statement, error) {
	if c.engine.opts.Features.NoViews {
		return nil, helenus.Invalid("Materialized views are disabled. Enable in cassandra.yaml to use.")
	}
	if len(s.Markers()) > 0 {
		return nil, helenus.Invalid("Bind variables are not allowed in CREATE MATERIALIZED VIEW statements")
	}
	ks, err := c.keyspaceOf(s.View.Table)
	if err != nil {
		return nil, err
	}
	switch of, err := c.keyspaceOf(s.Select.From); {
	case err != nil:
		return nil, err
	case of != ks:
		return nil, helenus.Invalid("Cannot create a materialized view on a table in a different keyspace")
	case s.View.CompactStorage:
		return nil, helenus.Invalid("Cannot use 'COMPACT STORAGE' when defining a materialized view")
	}
	m := meta.CreateView{Keyspace: ks, Name: s.View.Table.Name, IfNotExists: s.View.IfNotExists, Base: s.Select.From.Name,
		AllColumns: s.Select.Columns == nil, PartitionKey: s.View.PartitionKey, Clustering: s.View.Clustering, Properties: filterOfLeveled(properties(s.View.Properties))}
	for _, sel := range s.Select.Columns {
		col, ok := sel.Expr.(*parse.Column)
		switch {
		case sel.Alias != "":
			return nil, helenus.Invalid("Cannot use aliases when defining a materialized view (got %s AS %s)", parse.ExprString(sel.Expr), sel.Alias)
		case !ok:
			return nil, helenus.Invalid("Can only select columns by name when defining a materialized view (got %s)", parse.ExprString(sel.Expr))
		}
		m.Columns = append(m.Columns, col.Name)
	}
	if base := c.Schema.Find(ks, m.Base); base != nil { // else the metadata says that it is missing
		if m.Where, err = c.viewConditions(base, s.Select.Where); err != nil {
			return nil, err
		}
		if m.Order, err = viewOrder(base, &s.View); err != nil {
			return nil, err
		}
	}
	return &definition{
		change: func(x *execution) meta.Change {
			withID := m
			withID.ID = schema.TableID(x.TimeUUID())
			return withID
		},
		show: SchemaChange{Change: "CREATED", Target: "TABLE", Keyspace: ks, Name: m.Name},
	}, nil
}

var errViewOrder = helenus.Invalid("Clustering key columns must exactly match columns in CLUSTERING ORDER BY directive")

// viewOrder is the order of a view's clustering columns: what CLUSTERING ORDER BY says of all of
// them, else that of the table.
func viewOrder(base *schema.Table, s *parse.CreateTable) (out []meta.Order, err error) {
	for _, name := range s.Clustering {
		col := base.Column(name)
		if col == nil {
			return nil, nil // the metadata says that it is missing
		}
		out = append(out, meta.Order{Column: name, Descending: col.Reversed})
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
func (c *compiler) viewConditions(base *schema.Table, relations []parse.Relation) (out []schema.Condition, err error) {
	c.Target = base
	relations = splitTuples(relations)
	for i := range relations {
		r := &relations[i]
		if r.Kind == parse.TokenRelation {
			return nil, helenus.Invalid("Cannot use token relation when defining a materialized view")
		}
		if r.Kind != parse.ColumnRelation {
			return nil, helenus.Invalid("Relations of a materialized view must be on single columns (got %s)", parse.RelationsString(relations[i:i+1]))
		}
		col, err := c.Column(base, r.Columns[0])
		if err != nil {
			return nil, err
		}
		cond := schema.Condition{Column: col.Name, Operator: schema.IsNotNull}
		switch r.Op {
		case parse.IsNotNull:
		case parse.Eq, parse.Lt, parse.Le, parse.Gt, parse.Ge, parse.In:
			cond.Operator = operatorText(r.Op)
			for _, e := range append(r.Values, r.Value) {
				if e == nil {
					continue
				}
				constant, err := c.viewConstant(e, expr.SpecOf(base, col))
				if err != nil {
					return nil, err
				}
				cond.Values = append(cond.Values, string(constant))
			}
		default:
			return nil, helenus.Invalid("%s is not supported in the WHERE clause of a materialized view", operatorText(r.Op))
		}
		_, cond.Text, _ = strings.Cut(parse.RelationsString(relations[i:i+1]), parse.ExprString(&parse.Column{Name: col.Name})+" ")
		out = append(out, cond)
	}
	return out, nil
}

// splitTuples makes a relation for each column of (a, b) = (1, 2), and leaves others as they are.
func splitTuples(relations []parse.Relation) (out []parse.Relation) {
	for _, r := range relations {
		tuple, ok := r.Value.(*parse.TupleLit)
		if r.Kind != parse.TupleRelation || r.Op != parse.Eq || !ok || len(tuple.Elems) != len(r.Columns) {
			out = append(out, r)
			continue
		}
		for i, value := range tuple.Elems {
			out = append(out, parse.Relation{Kind: parse.ColumnRelation, Columns: r.Columns[i : i+1], Op: parse.Eq, Value: value})
		}
	}
	return out
}

// viewConstant evaluates a value of a view's WHERE clause, once for all nodes. It refuses functions
// of users, which may change or go.
func (c *compiler) viewConstant(e parse.Expr, to ColumnSpec) ([]byte, error) {
	value, err := c.Term(e, to)
	if err != nil {
		return nil, err
	}
	if len(c.Used) == 0 {
		if v, err := value.Eval(&expr.Env{Node: c.Node}, nil); err != nil || v.Bytes != nil {
			return v.Bytes, err
		}
	}
	return nil, helenus.Invalid("The WHERE clause of a materialized view takes only constants (got %s)", parse.ExprString(e))
}

func (c *compiler) planAlterView(s *parse.AlterView) (statement, error) {
	ks, err := c.keyspaceOf(s.Name)
	return define("UPDATED", "TABLE", ks, s.Name.Name, meta.AlterView{Keyspace: ks, Name: s.Name.Name, IfExists: s.IfExists, Properties: properties(s.Properties)}), err
}

func (c *compiler) planDropView(s *parse.DropObject) (statement, error) {
	ks, err := c.keyspaceOf(s.Name)
	if meta.IsSystemKeyspace(ks) {
		return nil, helenus.Invalid("System keyspace '%s' is not user-modifiable", ks)
	}
	return define("DROPPED", "TABLE", ks, s.Name.Name, meta.DropView{Keyspace: ks, Name: s.Name.Name, IfExists: s.IfExists}), err
}
