package query

import (
	"slices"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// addToColumn implements `a = a + 1` in a conditional statement, where the column's current value has been read. A null
// column stays null.
type addToColumn struct {
	col   *schema.Column
	terms []addedTerm
}

type addedTerm struct {
	value expr.Expr
	sign  byte // + or -
}

// addToColumn plans an assignment that adds to a number or a text.
func (c *compiler) addToColumn(p *modifyPlan, col *schema.Column, a *parse.Assignment, to ColumnSpec) error {
	if !slices.Contains(expr.NumberKinds, col.Type.Kind) && col.Type.Kind != types.Text &&
		col.Type.Kind != types.ASCII {
		return helenus.Invalid("Invalid operation (%s = %s %s %s) for non-numeric and non-text type %s", col.Name,
			col.Name, sign(a.Op), c.Text(a.Value), col.Name)
	}
	v, err := c.Term(a.Value, to)
	if err != nil {
		return err
	}
	add := combine(p, col, &addToColumn{col: col})
	add.terms = append(add.terms, addedTerm{v, sign(a.Op)[0]})
	return nil
}

func (c *addToColumn) apply(x *execution, m *modifyRun) error {
	cs := m.foundCells(c.col)
	if len(cs) == 0 || !cs[0].IsLive(m.now) {
		return nil
	}
	sum := slices.Clip(cs[0].Value) // so that appending to it copies it
	for _, term := range c.terms {
		v, err := term.value.Eval(&x.Env, nil)
		switch {
		case err != nil:
			return err
		case v.Unset:
			continue
		case v.Bytes == nil:
			return helenus.Invalid("Invalid null value to be added to column %s", c.col.Name)
		case c.col.Type.Kind == types.Text || c.col.Type.Kind == types.ASCII:
			if err := x.Reserve(len(sum) + len(v.Bytes)); err != nil {
				return err
			}
			sum = append(sum, v.Bytes...)
			continue
		}
		if sum, err = types.Calculate(term.sign, c.col.Type, c.col.Type, sum, v.Bytes); err != nil {
			return expr.OperationFailed(term.sign, c.col.Type, c.col.Type, err)
		}
	}
	if err := m.plan.checks.set(&m.exec.Meter, c.col, sum, false); err != nil {
		return err
	}
	m.cell(c.col, nil, sum)
	return nil
}
