package parse

var operatorNames = [...]string{Eq: "=", Neq: "!=", Lt: "<", Le: "<=", Gt: ">", Ge: ">=", In: "IN",
	Contains: "CONTAINS", ContainsKey: "CONTAINS KEY", Like: "LIKE", IsNotNull: "IS NOT NULL",
	NotIn: "NOT IN", NotContains: "NOT CONTAINS", NotContainsKey: "NOT CONTAINS KEY", Between: "BETWEEN"}

// String returns the operator in CQL.
func (o Operator) String() string { return operatorNames[o] }

// optional writes a prefix and an expression if there is one.
func (p *printer) optional(prefix string, e Expr) {
	if e != nil {
		p.str(prefix)
		e.print(p)
	}
}

func (p *printer) relations(list []Relation) {
	p.each(len(list), " AND ", func(i int) { list[i].print(p) })
}

func (r *Relation) print(w *printer) {
	switch r.Kind {
	case CustomRelation:
		w.str("expr(")
		r.Index.print(w)
		w.str(", ")
		r.Value.print(w)
		w.str(")")
		return
	case TokenRelation, TupleRelation:
		w.when(r.Kind == TokenRelation, "token")
		w.str("(")
		w.names(r.Columns)
		w.str(")")
	default:
		w.name(r.Columns[0])
		if r.Kind == ElementRelation {
			w.str("[")
			r.Key.print(w)
			w.str("]")
		}
	}
	w.comparison(r.Op, r.Value, r.Values)
}

// comparison writes an operator and its right side.
func (p *printer) comparison(op Operator, value Expr, values []Expr) {
	p.str(" ")
	p.str(op.String())
	switch {
	case value != nil:
		p.str(" ")
		value.print(p)
	case op == In || op == NotIn:
		p.str(" (")
		p.exprs(values)
		p.str(")")
	case op == Between:
		p.str(" ")
		values[0].print(p)
		p.str(" AND ")
		values[1].print(p)
	}
}

func (u Using) print(w *printer) {
	if u.TTLFirst {
		w.optional(" USING TTL ", u.TTL)
		w.optional(" AND TIMESTAMP ", u.Timestamp)
		return
	}
	w.optional(" USING TIMESTAMP ", u.Timestamp)
	w.optional(" AND TTL ", u.TTL)
}

func (insert *Insert) print(w *printer) {
	w.str("INSERT INTO ")
	insert.Into.print(w)
	if insert.JSON != nil {
		w.str(" JSON ")
		insert.JSON.print(w)
		w.when(insert.JSONDefaultUnset, " DEFAULT UNSET")
	} else {
		w.str(" (")
		w.names(insert.Columns)
		w.str(") VALUES (")
		w.exprs(insert.Values)
		w.str(")")
	}
	w.when(insert.IfNotExists, " IF NOT EXISTS")
	insert.Using.print(w)
}

func (u *Update) print(w *printer) {
	w.str("UPDATE ")
	u.Table.print(w)
	u.Using.print(w)
	w.str(" SET ")
	w.each(len(u.Assignments), ", ", func(i int) { u.Assignments[i].print(w) })
	w.str(" WHERE ")
	w.relations(u.Where)
	w.conditions(u.IfExists, u.Conditions)
}

func (a *Assignment) print(w *printer) {
	w.name(a.Column)
	switch a.Op {
	case Set, Prepend:
		w.str(" = ")
	case Add:
		w.str(" += ")
	case Subtract:
		w.str(" -= ")
	case SetElement:
		w.str("[")
		a.Key.print(w)
		w.str("] = ")
	case SetField:
		w.str(".")
		w.name(a.Field)
		w.str(" = ")
	}
	a.Value.print(w)
	if a.Op == Prepend {
		w.str(" + ")
		w.name(a.Column)
	}
}

func (p *printer) conditions(exists bool, list []Condition) {
	if exists {
		p.str(" IF EXISTS")
		return
	}
	p.when(len(list) > 0, " IF ")
	p.each(len(list), " AND ", func(i int) { list[i].print(p) })
}

func (c *Condition) print(w *printer) {
	w.name(c.Column)
	if c.Key != nil {
		w.str("[")
		c.Key.print(w)
		w.str("]")
	} else if c.Field != "" {
		w.str(".")
		w.name(c.Field)
	}
	w.comparison(c.Op, c.Value, c.Values)
}

func (de *Delete) print(w *printer) {
	w.str("DELETE ")
	w.each(len(de.Columns), ", ", func(i int) {
		d := de.Columns[i]
		w.name(d.Column)
		if d.Key != nil {
			w.str("[")
			d.Key.print(w)
			w.str("]")
		} else if d.Field != "" {
			w.str(".")
			w.name(d.Field)
		}
	})
	w.when(len(de.Columns) > 0, " ")
	w.str("FROM ")
	de.From.print(w)
	de.Using.print(w)
	w.str(" WHERE ")
	w.relations(de.Where)
	w.conditions(de.IfExists, de.Conditions)
}
