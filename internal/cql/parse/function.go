package parse

import "strings"

// createFunction parses what follows CREATE [OR REPLACE] FUNCTION.
func (p *parser) createFunction(replace bool) Statement {
	s := &CreateFunction{OrReplace: replace, IfNotExists: p.ifNotExists()}
	s.Name = p.newFunctionName()
	p.expect(tokLParen)
	if !p.accept(tokRParen) {
		s.Args = append(s.Args, p.field())
		for p.accept(tokComma) {
			s.Args = append(s.Args, p.field())
		}
		p.expect(tokRParen)
	}
	switch {
	case p.acceptAll(kwReturns, kwNull):
	case p.accept(kwCalled):
		s.CalledOnNullInput = true
	default:
		p.noViable()
	}
	p.expect(kwOn)
	p.expect(kwNull)
	p.expect(kwInput)
	p.expect(kwReturns)
	s.Returns = p.typeExpr()
	p.expect(kwLanguage)
	if p.at(tokIdent) || isName(p.tok.kind) && !p.at(tokQuoted) {
		s.Language = p.text(p.tok)
		p.advance()
	} else {
		p.mismatch(tokIdent)
	}
	p.expect(kwAs)
	s.Body = p.expectText(tokString)
	return s
}

func (p *parser) newFunctionName() QualifiedName {
	if !isName(p.tok.kind) && !p.at(kwToken) {
		p.noViable()
		return QualifiedName{}
	}
	n, ok := p.functionName()
	if !ok {
		p.noViable()
	}
	return n
}

// createAggregate parses what follows CREATE [OR REPLACE] AGGREGATE.
func (p *parser) createAggregate(replace bool) Statement {
	s := &CreateAggregate{OrReplace: replace, IfNotExists: p.ifNotExists()}
	s.Name = p.newFunctionName()
	p.expect(tokLParen)
	if !p.accept(tokRParen) {
		s.Args = append(s.Args, p.typeExpr())
		for p.accept(tokComma) {
			s.Args = append(s.Args, p.typeExpr())
		}
		p.expect(tokRParen)
	}
	p.expect(kwSfunc)
	s.StateFunc = p.newFunctionName().Name
	p.expect(kwStype)
	s.StateType = p.typeExpr()
	if p.accept(kwFinalfunc) {
		s.FinalFunc = p.newFunctionName().Name
	}
	if p.accept(kwInitcond) {
		s.InitCond = p.term()
		if len(p.marks) > 0 {
			p.plain("Invalid INITCOND" + inDDL)
		}
	}
	return s
}

func (s *CreateFunction) String() string  { return printed(s) }
func (s *CreateAggregate) String() string { return printed(s) }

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

// annotation parses a COMMENT ON or SECURITY LABEL statement. It returns nil if the statement is neither.
func (p *parser) annotation() Statement {
	s := &Annotation{}
	switch {
	case p.atWord("comment") && p.peek() == kwOn:
		p.advance()
	case p.atWord("security") && p.aheadIsWord("label"):
		p.advance()
		p.advance()
		s.Label = true
		if p.acceptWord("for") {
			s.Provider = p.name()
		}
	default:
		return nil
	}
	p.expect(kwOn)
	switch {
	case p.accept(kwKeyspace):
		s.On, s.Name.Keyspace = "KEYSPACE", p.keyspaceName()
	case p.accept(kwTable):
		s.On, s.Name = "TABLE", p.genericName()
	case p.accept(kwType):
		s.On, s.Name = "TYPE", p.genericName()
	case p.acceptWord("column"):
		s.On = "COLUMN"
		p.partOf(s)
	case p.acceptWord("field"):
		s.On = "FIELD"
		p.partOf(s)
	default:
		p.noViable()
	}
	p.expect(kwIs)
	if s.Null = p.accept(kwNull); !s.Null {
		s.Text = p.expectText(tokString)
	}
	return s
}

// partOf parses [keyspace.]name.part.
func (p *parser) partOf(s *Annotation) {
	s.Name = p.genericName()
	if s.Name.Keyspace == "" {
		p.noViable()
		return
	}
	if p.accept(tokDot) {
		s.Part = p.name()
		return
	}
	s.Name, s.Part = QualifiedName{Name: s.Name.Keyspace}, s.Name.Name
}

func (s *Annotation) String() string { return printed(s) }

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

// createTableLike parses what follows CREATE TABLE name LIKE.
func (p *parser) createTableLike(s *CreateTable) Statement {
	from := p.table()
	s.Like = &from
	if !p.accept(kwWith) {
		return s
	}
	for {
		switch {
		case p.acceptWord("indexes"):
			s.Copies.Indexes = true
		case p.acceptWord("comments"):
			s.Copies.Comments = true
		case p.atWord("security") && p.aheadIsWord("labels"):
			p.advance()
			p.advance()
			s.Copies.SecurityLabels = true
		default:
			s.Properties = p.property(s.Properties)
		}
		if !p.accept(kwAnd) {
			return s
		}
	}
}

// checks parses CHECK condition {AND condition}, if it is present.
func (p *parser) checks(c *ColumnDef) {
	if !p.acceptWord("check") {
		return
	}
	c.Checks = append(c.Checks, p.check())
	for p.accept(kwAnd) {
		c.Checks = append(c.Checks, p.check())
	}
}

func (p *parser) check() Check {
	if p.acceptAll(kwNot, kwNull) {
		return Check{Left: "NOT NULL", Function: true}
	}
	if p.accept(kwJson) {
		if p.accept(tokLParen) {
			p.expect(tokRParen)
		}
		return Check{Left: "JSON", Function: true}
	}
	c := Check{Left: p.name()}
	if p.accept(tokLParen) {
		p.expect(tokRParen)
		c.Left, c.Function = strings.ToUpper(c.Left), true
	}
	c.Op = p.comparison()
	if c.Value = p.literal(); c.Value == nil {
		p.noViable()
	}
	return c
}

func (w *printer) checks(list []Check) {
	w.when(len(list) > 0, " CHECK ")
	w.each(len(list), " AND ", func(i int) { list[i].print(w) })
}

// String formats the condition as it is written in a CHECK clause.
func (c Check) String() string { return printed(&c) }

func (c *Check) print(w *printer) {
	if c.Function {
		w.str(c.Left)
		w.when(c.Value != nil, "()")
	} else {
		w.name(c.Left)
	}
	if c.Value != nil {
		w.str(" " + c.Op.String() + " ")
		c.Value.print(w)
	}
}
