package parse

// This file extends StatementString to all statements, so that tests can show any tree and check that it
// parses back to itself.

func (s *CreateKeyspace) print(w *printer) {
	w.str("CREATE KEYSPACE ")
	w.when(s.IfNotExists, ifNotExistsText)
	w.name(s.Name)
	w.with(0, s.Properties)
}

func (s *AlterKeyspace) print(w *printer) {
	w.str("ALTER KEYSPACE ")
	w.when(s.IfExists, ifExistsText)
	w.name(s.Name)
	w.with(0, s.Properties)
}

func (s *DropKeyspace) print(w *printer) {
	w.str("DROP KEYSPACE ")
	w.when(s.IfExists, ifExistsText)
	w.name(s.Name)
}

// with writes properties as terms of a WITH clause. n is the number of terms that the clause already has.
func (p *printer) with(n int, list []Property) {
	for i := range list {
		p.term(n + i)
		p.name(list[i].Name)
		p.str(" = ")
		if list[i].IsMap {
			p.entries(list[i].Map)
		} else {
			list[i].Value.print(p)
		}
	}
}

func (s *CreateTable) print(w *printer) {
	w.str("CREATE TABLE ")
	w.when(s.IfNotExists, ifNotExistsText)
	s.Table.print(w)
	if s.Like != nil {
		s.printLike(w)
		return
	}
	w.str(" (")
	// A statement with several PRIMARY KEY clauses is invalid. Print all of them, so that the output is invalid in the
	// same way.
	clauses := s.KeyClauses
	w.each(len(s.Columns), ", ", func(i int) {
		s.Columns[i].print(w)
		if s.Columns[i].PrimaryKey {
			w.str(" PRIMARY KEY")
			clauses--
		}
	})
	w.when(len(s.Columns) > 0 && clauses > 0, ", ")
	w.each(clauses, ", ", func(int) { s.printKey(w) })
	w.str(")")
	s.printWith(w)
}

func (s *CreateTable) printKey(w *printer) {
	w.str("PRIMARY KEY ((")
	w.names(s.PartitionKey)
	w.str(")")
	w.when(len(s.Clustering) > 0, ", ")
	w.names(s.Clustering)
	w.str(")")
}

func (s *CreateTable) printWith(w *printer) {
	n := 0
	if s.CompactStorage {
		w.term(n)
		w.str("COMPACT STORAGE")
		n++
	}
	if len(s.ClusteringOrder) > 0 {
		w.term(n)
		n++
		w.str("CLUSTERING ORDER BY (")
		w.each(len(s.ClusteringOrder), ", ", func(i int) {
			w.name(s.ClusteringOrder[i].Column)
			if s.ClusteringOrder[i].Descending {
				w.str(" DESC")
			} else {
				w.str(" ASC")
			}
		})
		w.str(")")
	}
	w.with(n, s.Properties)
}

func (s *CreateTable) printLike(w *printer) {
	w.str(" LIKE ")
	s.Like.print(w)
	n := 0
	for _, copied := range []struct {
		given bool
		text  string
	}{{s.Copies.Indexes, "INDEXES"}, {s.Copies.Comments, "COMMENTS"}, {s.Copies.SecurityLabels, "SECURITY LABELS"}} {
		if copied.given {
			w.term(n)
			w.str(copied.text)
			n++
		}
	}
	w.with(n, s.Properties)
}

func (c *ColumnDef) print(w *printer) {
	w.name(c.Name)
	w.str(" ")
	c.Type.print(w)
	w.when(c.Static, " STATIC")
	w.mask(c)
	w.checks(c.Checks)
}

func (p *printer) mask(c *ColumnDef) {
	switch {
	case c.Mask != nil:
		p.str(" MASKED WITH ")
		c.Mask.print(p)
	case c.Masked:
		p.str(" MASKED WITH DEFAULT")
	}
}

func (s *AlterTable) print(w *printer) {
	w.str("ALTER TABLE ")
	w.when(s.IfExists, ifExistsText)
	s.Table.print(w)
	w.str(" ")
	switch s.Op {
	case AlterColumnType:
		w.str("ALTER ")
		w.name(s.Columns[0].Name)
		w.str(" TYPE ")
		s.Columns[0].Type.print(w)
	case AlterColumnMask:
		w.str("ALTER ")
		w.when(s.IfColumn, ifExistsText)
		w.name(s.Columns[0].Name)
		w.mask(&s.Columns[0])
		w.when(!s.Columns[0].Masked, " DROP MASKED")
	case AlterColumnChecks:
		w.str("ALTER ")
		w.when(s.IfColumn, ifExistsText)
		w.name(s.Columns[0].Name)
		w.checks(s.Columns[0].Checks)
		w.when(len(s.Columns[0].Checks) == 0, " DROP CHECK")
	case AddColumns:
		w.str("ADD ")
		w.when(s.IfColumn, ifNotExistsText)
		w.str("(")
		w.each(len(s.Columns), ", ", func(i int) { s.Columns[i].print(w) })
		w.str(")")
	case DropColumns:
		w.str("DROP ")
		w.when(s.IfColumn, ifExistsText)
		w.str("(")
		w.names(s.Names)
		w.str(")")
		if s.Timestamp != nil {
			w.str(" USING TIMESTAMP ")
			s.Timestamp.print(w)
		}
	case RenameColumns:
		w.str("RENAME ")
		w.when(s.IfColumn, ifExistsText)
		w.renames(s.Renames)
	case DropCompactStorage:
		w.str("DROP COMPACT STORAGE")
	case AlterTableProperties:
		w.buf = w.buf[:len(w.buf)-1]
		w.with(0, s.Properties)
	}
}

func (p *printer) renames(list []Rename) {
	p.each(len(list), " AND ", func(i int) {
		p.name(list[i].From)
		p.str(" TO ")
		p.name(list[i].To)
	})
}

func (s *DropTable) print(w *printer) {
	w.str("DROP TABLE ")
	w.when(s.IfExists, ifExistsText)
	s.Table.print(w)
}

func (s *CreateType) print(w *printer) {
	w.str("CREATE TYPE ")
	w.when(s.IfNotExists, ifNotExistsText)
	w.userType(s.Name)
	w.str(" (")
	w.each(len(s.Fields), ", ", func(i int) { s.Fields[i].print(w) })
	w.str(")")
}

func (f *FieldDef) print(w *printer) {
	w.name(f.Name)
	w.str(" ")
	f.Type.print(w)
}

func (s *AlterType) print(w *printer) {
	w.str("ALTER TYPE ")
	w.when(s.IfExists, ifExistsText)
	w.userType(s.Name)
	switch s.Op {
	case AlterFieldType:
		w.str(" ALTER ")
		w.name(s.Field.Name)
		w.str(" TYPE ")
		s.Field.Type.print(w)
	case AddField:
		w.str(" ADD ")
		w.when(s.IfField, ifNotExistsText)
		s.Field.print(w)
	case RenameFields:
		w.str(" RENAME ")
		w.when(s.IfField, ifExistsText)
		w.renames(s.Renames)
	}
}

func (s *DropType) print(w *printer) {
	w.str("DROP TYPE ")
	w.when(s.IfExists, ifExistsText)
	w.userType(s.Name)
}

var indexTargetNames = [...]string{IndexSimple: "", IndexValues: "values", IndexKeys: "keys",
	IndexEntries: "entries", IndexFull: "full"}

func (s *CreateIndex) print(w *printer) {
	w.str("CREATE ")
	w.when(s.Custom, "CUSTOM ")
	w.str("INDEX ")
	w.when(s.IfNotExists, ifNotExistsText)
	if s.Name != "" {
		w.name(s.Name)
		w.str(" ")
	}
	w.str("ON ")
	s.Table.print(w)
	w.str(" (")
	w.each(len(s.Targets), ", ", func(i int) {
		t := s.Targets[i]
		w.str(indexTargetNames[t.Kind])
		w.when(t.Kind != IndexSimple, "(")
		w.name(t.Column)
		w.when(t.Kind != IndexSimple, ")")
	})
	w.str(")")
	if s.Using != "" {
		w.str(" USING ")
		w.string(s.Using)
	}
	w.with(0, s.Properties)
}

func (s *DropIndex) print(w *printer) {
	w.str("DROP INDEX ")
	w.when(s.IfExists, ifExistsText)
	s.Name.print(w)
}

func (s *DropObject) print(w *printer) {
	w.str("DROP " + s.Kind + " ")
	w.when(s.IfExists, ifExistsText)
	s.Name.print(w)
	if s.HasArgs {
		w.str("(")
		w.each(len(s.Args), ", ", func(i int) { s.Args[i].print(w) })
		w.str(")")
	}
	if s.On.Name != "" {
		w.str(" ON ")
		s.On.print(w)
	}
}

func (s *Unsupported) print(w *printer) { w.str(s.Text) }

func (s *Use) print(w *printer) {
	w.str("USE ")
	w.name(s.Keyspace)
}

func (s *Select) print(w *printer) {
	w.str("SELECT ")
	w.when(s.JSON, "JSON ")
	w.when(s.Distinct, "DISTINCT ")
	w.when(s.Columns == nil, "*")
	w.each(len(s.Columns), ", ", func(i int) {
		s.Columns[i].Expr.print(w)
		if s.Columns[i].Alias != "" {
			w.str(" AS ")
			w.name(s.Columns[i].Alias)
		}
	})
	w.str(" FROM ")
	s.From.print(w)
	if len(s.Where) > 0 {
		w.str(" WHERE ")
		w.relations(s.Where)
	}
	if len(s.GroupBy) > 0 {
		w.str(" GROUP BY ")
		w.exprs(s.GroupBy)
	}
	if len(s.OrderBy) > 0 {
		w.str(" ORDER BY ")
		w.each(len(s.OrderBy), ", ", func(i int) { s.OrderBy[i].print(w) })
	}
	w.optional(" PER PARTITION LIMIT ", s.PerPartitionLimit)
	w.optional(" LIMIT ", s.Limit)
	w.when(s.AllowFiltering, " ALLOW FILTERING")
	w.indexHints(" WITH ", "included_indexes", s.IncludedIndexes)
	if len(s.IncludedIndexes) > 0 {
		w.indexHints(" AND ", "excluded_indexes", s.ExcludedIndexes)
	} else {
		w.indexHints(" WITH ", "excluded_indexes", s.ExcludedIndexes)
	}
}

func (p *printer) indexHints(prefix, name string, list []QualifiedName) {
	if len(list) > 0 {
		p.str(prefix + name + " = {")
		p.each(len(list), ", ", func(i int) { list[i].print(p) })
		p.str("}")
	}
}

func (o Ordering) print(w *printer) {
	w.name(o.Column)
	w.optional(" ANN OF ", o.ANN)
	w.when(o.Descending, " DESC")
}

func (s *Batch) print(w *printer) {
	w.str("BEGIN ")
	w.when(s.Kind == Unlogged, "UNLOGGED ")
	w.when(s.Kind == CounterBatch, "COUNTER ")
	w.str("BATCH")
	s.Using.print(w)
	for _, child := range s.Statements {
		w.str(" ")
		child.(printable).print(w)
		w.str(";")
	}
	w.str(" APPLY BATCH")
}

func (s *Truncate) print(w *printer) {
	w.str("TRUNCATE TABLE ")
	s.Table.print(w)
}

func (s *Describe) print(w *printer) {
	w.str("DESCRIBE ")
	w.when(s.Full, "FULL ")
	w.when(s.Only, "ONLY ")
	w.str(describeNames[s.What])
	switch s.What {
	case DescribeKeyspace:
		if s.Name.Name != "" {
			w.str(" ")
			w.name(s.Name.Name)
		}
	case DescribeGeneric:
		if s.Name.Keyspace != "" {
			w.anyKeywordName(s.Name.Keyspace)
			w.str(".")
		}
		w.anyKeywordName(s.Name.Name)
	case DescribeType:
		w.str(" ")
		w.userType(s.Name)
	case DescribeFunction, DescribeAggregate:
		w.str(" ")
		w.function(s.Name)
	case DescribeTable, DescribeIndex, DescribeView:
		w.str(" ")
		s.Name.print(w)
	}
	w.when(s.Internals, " WITH INTERNALS")
}

func (p *printer) userType(n QualifiedName) {
	t := TypeExpr{Kind: NamedType, Name: n}
	t.print(p)
}

func (s *CreateFunction) print(w *printer) {
	w.str("CREATE ")
	w.when(s.OrReplace, "OR REPLACE ")
	w.str("FUNCTION ")
	w.when(s.IfNotExists, ifNotExistsText)
	s.Name.print(w)
	w.str(" (")
	w.each(len(s.Args), ", ", func(i int) { s.Args[i].print(w) })
	w.str(")")
	if s.CalledOnNullInput {
		w.str(" CALLED")
	} else {
		w.str(" RETURNS NULL")
	}
	w.str(" ON NULL INPUT RETURNS ")
	s.Returns.print(w)
	w.str(" LANGUAGE " + s.Language + " AS ")
	w.string(s.Body)
}

func (s *CreateAggregate) print(w *printer) {
	w.str("CREATE ")
	w.when(s.OrReplace, "OR REPLACE ")
	w.str("AGGREGATE ")
	w.when(s.IfNotExists, ifNotExistsText)
	s.Name.print(w)
	w.str(" (")
	w.each(len(s.Args), ", ", func(i int) { s.Args[i].print(w) })
	w.str(") SFUNC ")
	w.name(s.StateFunc)
	w.str(" STYPE ")
	s.StateType.print(w)
	if s.FinalFunc != "" {
		w.str(" FINALFUNC ")
		w.name(s.FinalFunc)
	}
	w.optional(" INITCOND ", s.InitCond)
}

func (s *Annotation) print(w *printer) {
	if s.Label {
		w.str("SECURITY LABEL ")
		if s.Provider != "" {
			w.str("FOR ")
			w.name(s.Provider)
			w.str(" ")
		}
	} else {
		w.str("COMMENT ")
	}
	w.str("ON " + s.On + " ")
	if s.On == "KEYSPACE" {
		w.name(s.Name.Keyspace)
	} else {
		s.Name.print(w)
	}
	if s.Part != "" {
		w.str(".")
		w.name(s.Part)
	}
	w.str(" IS ")
	if s.Null {
		w.str("NULL")
		return
	}
	w.string(s.Text)
}

func (p *printer) checks(list []Check) {
	p.when(len(list) > 0, " CHECK ")
	p.each(len(list), " AND ", func(i int) { list[i].print(p) })
}

func (s *CreateView) print(w *printer) {
	w.str("CREATE MATERIALIZED VIEW ")
	w.when(s.View.IfNotExists, ifNotExistsText)
	s.View.Table.print(w)
	w.str(" AS ")
	s.Select.print(w)
	w.str(" ")
	s.View.printKey(w)
	s.View.printWith(w)
}

func (s *AlterView) print(w *printer) {
	w.str("ALTER MATERIALIZED VIEW ")
	w.when(s.IfExists, ifExistsText)
	s.Name.print(w)
	w.with(0, s.Properties)
}

var describeNames = [...]string{DescribeCluster: "CLUSTER", DescribeSchema: "SCHEMA",
	DescribeKeyspaces: "KEYSPACES", DescribeKeyspace: "KEYSPACE", DescribeTables: "TABLES",
	DescribeTable: "TABLE", DescribeIndex: "INDEX", DescribeView: "MATERIALIZED VIEW", DescribeTypes: "TYPES",
	DescribeType: "TYPE", DescribeFunctions: "FUNCTIONS", DescribeFunction: "FUNCTION",
	DescribeAggregates: "AGGREGATES", DescribeAggregate: "AGGREGATE", DescribeGeneric: ""}
