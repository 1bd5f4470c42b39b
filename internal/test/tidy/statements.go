package tidy

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
)

// valuesMax is the number of expressions that one assignment may have on its right side.
const valuesMax = 2

// Statements reports code that hides an effect from a reader who skims it: an initializer that its condition does not
// test, an assignment of many values, and a condition that mixes && and || without parentheses.
func Statements(src *Source) []Finding {
	var findings []Finding
	report := func(n ast.Node, text string) {
		findings = append(findings, src.at("statements", n.Pos(), "%s", text))
	}
	src.Files(func(_ *Package, f *File) {
		ast.Inspect(f.AST, func(n ast.Node) bool {
			if init, conditions := header(n); init != nil && !tested(init, conditions) {
				report(init, "the condition does not use this initializer; give it its own line")
			}
			if assignedValues(n) > valuesMax {
				report(n, "three or more values in one assignment; write one per line")
			}
			if or, ok := n.(*ast.BinaryExpr); ok && or.Op == token.LOR && (isAnd(or.X) || isAnd(or.Y)) {
				report(n, "&& and || are mixed; name a part of the condition, or add parentheses")
			}
			return true
		})
	})
	return findings
}

// header returns the initializer of an if or switch statement, and the expressions that select its branch.
func header(n ast.Node) (init ast.Stmt, conditions []ast.Node) {
	switch n := n.(type) {
	case *ast.IfStmt:
		return n.Init, []ast.Node{n.Cond}
	case *ast.TypeSwitchStmt:
		return n.Init, []ast.Node{n.Assign}
	case *ast.SwitchStmt:
		if n.Tag != nil {
			conditions = append(conditions, n.Tag)
		}
		for _, clause := range n.Body.List {
			for _, e := range clause.(*ast.CaseClause).List {
				conditions = append(conditions, e)
			}
		}
		return n.Init, conditions
	}
	return nil, nil
}

// tested reports whether an initializer only computes what the conditions test.
func tested(init ast.Stmt, conditions []ast.Node) bool {
	used := func(target ast.Expr) bool {
		return slices.ContainsFunc(conditions, func(c ast.Node) bool { return mentions(c, types.ExprString(target)) })
	}
	switch init := init.(type) {
	case *ast.IncDecStmt:
		return used(init.X)
	case *ast.AssignStmt:
		// The other results of a call come with the one that is tested, and new variables end with the statement.
		if len(init.Rhs) == 1 || init.Tok == token.DEFINE {
			return slices.ContainsFunc(init.Lhs, used)
		}
		return !slices.ContainsFunc(init.Lhs, func(target ast.Expr) bool { return !used(target) })
	}
	return false
}

// mentions reports whether n contains an expression with the given text.
func mentions(n ast.Node, text string) (found bool) {
	ast.Inspect(n, func(n ast.Node) bool {
		if e, ok := n.(ast.Expr); ok && types.ExprString(e) == text {
			found = true
		}
		if selector, ok := n.(*ast.SelectorExpr); ok {
			found = found || mentions(selector.X, text)
			return false // a field is not the variable of the same name
		}
		return !found
	})
	return found
}

// assignedValues returns the number of expressions that n assigns to variables. A call counts as one, however many
// results it has.
func assignedValues(n ast.Node) int {
	switch n := n.(type) {
	case *ast.AssignStmt:
		return len(n.Rhs)
	case *ast.ValueSpec:
		return len(n.Values)
	}
	return 0
}

func isAnd(e ast.Expr) bool {
	and, ok := e.(*ast.BinaryExpr)
	return ok && and.Op == token.LAND
}
