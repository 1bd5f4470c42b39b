package query

import (
	"math"
	"slices"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// addToCounter adds to a counter. The mutation contains only the delta; the leader replica reads the current value.
type addToCounter struct {
	col   *schema.Column
	terms []counterTerm
}

type counterTerm struct {
	value expr.Expr
	minus bool
}

func (c *addToCounter) apply(x *execution, m *modifyRun) error {
	sum := int64(0)
	some := false
	for _, t := range c.terms {
		v, err := t.value.Eval(&x.Env, nil)
		if err != nil {
			return err
		}
		if v.Unset {
			continue
		}

		n, ok := types.ReadBigInt(v.Bytes)
		if !ok {
			return helenus.Invalid("Invalid null value for counter increment")
		}
		if t.minus && n == math.MinInt64 {
			return helenus.Invalid("The negation of %d overflows supported counter precision (signed 8 bytes integer)",
				n)
		}
		if t.minus {
			n = -n
		}
		sum, some = sum+n, true
	}

	if !some {
		return nil
	}
	m.builder.Cell(c.col, row.Cell{
		Timestamp: m.timestamp,
		LocalTime: row.NoDeletionTime,
		Value:     row.AppendCounterDelta(nil, sum),
	})
	return nil
}

func hasCounters(t *schema.Table) bool {
	isCounter := func(c *schema.Column) bool { return c.Type.Kind == types.Counter }
	return slices.ContainsFunc(t.Regulars, isCounter) || slices.ContainsFunc(t.Statics, isCounter)
}

// counterOperation plans an assignment to a counter. A statement may increment the same counter more than once.
func (c *compiler) counterOperation(p *modifyPlan, col *schema.Column, a *parse.Assignment) error {
	if a.Op == parse.Prepend {
		return helenus.Invalid("Invalid operation (%s = %s - %s) for non list column %s", col.Name, c.Text(a.Value),
			col.Name, col.Name)
	}
	v, err := c.Term(a.Value, expr.SpecOf(p.table, col))
	if err != nil {
		return err
	}
	if a.Op != parse.Add && a.Op != parse.Subtract {
		return helenus.Invalid("Cannot set the value of counter column %s (counters can only be "+
			"incremented/decremented, not set)", col.Name)
	}
	add := combine(p, col, &addToCounter{col: col})
	add.terms = append(add.terms, counterTerm{value: v, minus: a.Op == parse.Subtract})
	return nil
}

// checkCounterUsing refuses USING TIMESTAMP and USING TTL for counters.
func (p *modifyPlan) checkCounterUsing() error {
	switch {
	case !p.counters:
		return nil
	case p.timestamp != nil:
		return helenus.Invalid("Cannot provide custom timestamp for counter updates")
	case p.ttl != nil:
		return helenus.Invalid("Cannot provide custom TTL for counter updates")
	}
	return nil
}

// counterLevel refuses consistency levels that counters do not support.
func (p *modifyPlan) counterLevel(level helenus.Consistency) error {
	switch {
	case !p.counters:
		return nil
	case level == helenus.Any:
		return helenus.Invalid("Consistency level ANY is not yet supported for counter table %s", p.table.Name)
	case level.IsSerial():
		return helenus.Invalid("Counter operations are inherently non-serializable")
	}
	return nil
}
