package query

import (
	"slices"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/fold"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// filter is a restriction that is evaluated on each row that is read.
type filter struct {
	column  *schema.Column
	op      parse.Operator // = is represented as In with one value
	element expr.Expr      // the key of m[k] = v
	choice  choice
}

// operators maps parsed operators to predicate operators.
var operators = map[parse.Operator]row.Operator{
	parse.Eq:             row.Equal,
	parse.In:             row.Equal,
	parse.Neq:            row.NotEqual,
	parse.Lt:             row.Less,
	parse.Le:             row.LessOrEqual,
	parse.Gt:             row.Greater,
	parse.Ge:             row.GreaterOrEqual,
	parse.Contains:       row.Contains,
	parse.ContainsKey:    row.ContainsKey,
	parse.NotIn:          row.NotIn,
	parse.NotContains:    row.NotContains,
	parse.NotContainsKey: row.NotContainsKey,
	parse.Like:           row.Like,
}

// bindFilters evaluates the filters' operands and appends the predicates to out, with the leading one first.
func (p *selectPlan) bindFilters(x *execution, out []row.Predicate) ([]row.Predicate, error) {
	for i := range p.where.filters {
		f := &p.where.filters[i]
		b := row.Predicate{Column: f.column, Op: operators[f.op]}
		if f.element != nil {
			k, err := f.element.Eval(&x.Env, nil)
			if err != nil {
				return nil, err
			}
			if err := f.refuse(k, "map key"); err != nil {
				return nil, err
			}
			b.Element = k.Bytes
		}

		var err error
		b.Values, err = f.wanted(x)
		if err != nil {
			return nil, err
		}
		if f.op == parse.Like {
			if err := p.checkPattern(f, fold.ParsePattern(b.Values[0])); err != nil {
				return nil, err
			}
		}
		b.SortValues()
		out = append(out, b)
	}

	if len(out) > 0 {
		lead := p.leadingFilter
		out[0], out[lead] = out[lead], out[0]
	}
	return out, nil
}

// checkPattern rejects a LIKE pattern that is empty or has a wildcard inside, and, without ALLOW FILTERING, one that no
// index supports.
func (p *selectPlan) checkPattern(f *filter, pattern fold.Pattern) error {
	if len(pattern.Text) == 0 {
		return helenus.Invalid("LIKE value can't be empty.")
	}
	if slices.Contains(pattern.Text, '%') {
		return helenus.Invalid("LIKE value can't contain a %% other than at the start and/or end")
	}
	if p.allowFiltering || slices.ContainsFunc(p.Table.Indexes, func(x schema.Index) bool {
		sasi := x.SASI(f.column.Type)
		return x.Column == f.column.Name && x.IsSASI() && sasi.Supports(pattern)
	}) {
		return nil
	}
	return helenus.Invalid("%s %s is only supported on properly indexed columns", f.column.Name, pattern)
}

// leading returns the position of the filter that is likely to be the most selective, judging by its operator. If
// several are indexed, the coordinator and the store choose among those by the data.
func (w *where) leading() (lead int) {
	best := -1
	for i := range w.filters {
		if n := w.selectivityOf(&w.filters[i]); n > best {
			lead, best = i, n
		}
	}
	return lead
}

// selectivityOf ranks a filter by its likely selectivity and by whether it is indexed. Higher is better.
func (w *where) selectivityOf(f *filter) (n int) {
	switch {
	case f.column.Kind == schema.Static:
		n = 1
	case f.column.Kind != schema.Regular || f.column.Type.Kind == types.Counter:
		return 0
	case operators[f.op].Late():
		return 0
	case f.op == parse.NotIn || f.op == parse.Neq:
		return 1
	case isSlice(f.op) || f.op == parse.Like:
		n = 2
	case isContains(f.op):
		n = 3
	default:
		n = 4
	}
	if f.isIndexed(w.table) {
		n += 4
	}
	return n
}

func (f *filter) refuse(v Value, what string) error {
	switch {
	case v.Unset:
		return helenus.Invalid("Unsupported unset %s for column %s", what, f.column.Name)
	case v.Bytes == nil:
		return helenus.Invalid("Unsupported null %s for column %s", what, f.column.Name)
	}
	return nil
}

// wanted evaluates the operands of a filter. Nulls in an IN list are ignored.
func (f *filter) wanted(x *execution) ([][]byte, error) {
	if f.choice.list != nil {
		values, err := f.choice.elements(x, f.column)
		return slices.DeleteFunc(values, func(v []byte) bool { return v == nil }), err // or they equal empty values
	}
	var out [][]byte
	what := "value"
	if f.element != nil {
		what = "map value"
	}
	for _, e := range f.choice.values {
		v, err := e.Eval(&x.Env, nil)
		if err != nil {
			return nil, err
		}
		if v.Bytes == nil && !v.Unset && f.choice.in {
			continue
		}
		if err := f.refuse(v, what); err != nil {
			return nil, err
		}
		out = append(out, v.Bytes)
	}
	return out, nil
}
