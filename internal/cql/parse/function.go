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
	if p.at(tokIdent) || (isName(p.tok.kind) && !p.at(tokQuoted)) {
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
	s.Null = p.accept(kwNull)
	if !s.Null {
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
		c.Left = strings.ToUpper(c.Left)
		c.Function = true
	}
	c.Op = p.comparison()
	c.Value = p.literal()
	if c.Value == nil {
		p.noViable()
	}
	return c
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
