package parse

var operatorNames = [...]string{Eq: "=", Neq: "!=", Lt: "<", Le: "<=", Gt: ">", Ge: ">=", In: "IN",
	Contains: "CONTAINS", ContainsKey: "CONTAINS KEY", Like: "LIKE", IsNotNull: "IS NOT NULL",
	NotIn: "NOT IN", NotContains: "NOT CONTAINS", NotContainsKey: "NOT CONTAINS KEY", Between: "BETWEEN"}

// String returns the operator in CQL.
func (o Operator) String() string { return operatorNames[o] }

// optional writes a prefix and an expression if there is one.
func (w *printer) optional(prefix string, e Expr) {
	if e != nil {
		w.str(prefix)
		e.print(w)
	}
}

func (w *printer) relations(list []Relation) {
	w.each(len(list), " AND ", func(i int) { list[i].print(w) })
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
func (w *printer) comparison(op Operator, value Expr, values []Expr) {
	w.str(" ")
	w.str(op.String())
	switch {
	case value != nil:
		w.str(" ")
		value.print(w)
	case op == In || op == NotIn:
		w.str(" (")
		w.exprs(values)
		w.str(")")
	case op == Between:
		w.str(" ")
		values[0].print(w)
		w.str(" AND ")
		values[1].print(w)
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

func (s *Insert) print(w *printer) {
	w.str("INSERT INTO ")
	s.Into.print(w)
	if s.JSON != nil {
		w.str(" JSON ")
		s.JSON.print(w)
		w.when(s.JSONDefaultUnset, " DEFAULT UNSET")
	} else {
		w.str(" (")
		w.names(s.Columns)
		w.str(") VALUES (")
		w.exprs(s.Values)
		w.str(")")
	}
	w.when(s.IfNotExists, " IF NOT EXISTS")
	s.Using.print(w)
}

func (s *Update) print(w *printer) {
	w.str("UPDATE ")
	s.Table.print(w)
	s.Using.print(w)
	w.str(" SET ")
	w.each(len(s.Assignments), ", ", func(i int) { s.Assignments[i].print(w) })
	w.str(" WHERE ")
	w.relations(s.Where)
	w.conditions(s.IfExists, s.Conditions)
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

func (w *printer) conditions(exists bool, list []Condition) {
	if exists {
		w.str(" IF EXISTS")
		return
	}
	w.when(len(list) > 0, " IF ")
	w.each(len(list), " AND ", func(i int) { list[i].print(w) })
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

func (s *Delete) print(w *printer) {
	w.str("DELETE ")
	w.each(len(s.Columns), ", ", func(i int) {
		d := s.Columns[i]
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
	w.when(len(s.Columns) > 0, " ")
	w.str("FROM ")
	s.From.print(w)
	s.Using.print(w)
	w.str(" WHERE ")
	w.relations(s.Where)
	w.conditions(s.IfExists, s.Conditions)
}
