package parse

// CreateView is CREATE MATERIALIZED VIEW.
type CreateView struct {
	markers // a view must not have bind markers, but the planner reports that error
	// Select is the view's query. Only its Columns, From and Where are set.
	Select *Select
	// View holds the view's name, primary key, clustering order and properties. Its Columns are not set.
	View CreateTable
}

// AlterView is ALTER MATERIALIZED VIEW.
type AlterView struct {
	noMarkers
	Name       QualifiedName
	IfExists   bool
	Properties []Property
}

// createView parses what follows CREATE MATERIALIZED VIEW.
func (p *parser) createView() Statement {
	s := &CreateView{Select: &Select{}}
	s.View.IfNotExists = p.ifNotExists()
	s.View.Table = p.table()
	p.expect(kwAs)
	p.expect(kwSelect)
	if !p.accept(tokStar) {
		s.Select.Columns = p.selectors()
	}
	p.expect(kwFrom)
	s.Select.From = p.table()
	if p.accept(kwWhere) {
		s.Select.Where = p.where()
	}
	if !p.at(kwPrimary) {
		p.expect(kwPrimary)
		return s
	}
	p.tableColumn(&s.View)
	if p.accept(kwWith) {
		p.tableProperty(&s.View)
		for p.accept(kwAnd) {
			p.tableProperty(&s.View)
		}
	}
	s.list = p.marks
	return s
}

func (p *parser) alterView() Statement {
	s := &AlterView{IfExists: p.ifExists(), Name: p.table()}
	p.expect(kwWith)
	s.Properties = p.properties()
	return s
}

// RelationsString renders a WHERE clause without its first word.
func RelationsString(list []Relation) string {
	var w printer
	w.relations(list)
	return string(w.buf)
}
