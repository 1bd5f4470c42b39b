package expr

import (
	"slices"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/types"
)

// NumberKinds lists the numeric types, in the order in which overloads are tried.
var NumberKinds = []types.Kind{types.TinyInt, types.SmallInt, types.Int, types.BigInt, types.Float, types.Double,
	types.Decimal, types.VarInt, types.Counter}

// numbers adds operators and mathematical functions.
func (t table) numbers() {
	for _, a := range NumberKinds {
		left := types.Native(a)
		for op, name := range operatorNames {
			for _, b := range NumberKinds {
				right := types.Native(b)
				t.add(name, types.ArithmeticType(left, right).Kind, func(_ *Env, v [][]byte) ([]byte, error) {
					out, err := types.Calculate(op, left, right, v[0], v[1])
					return out, OperationFailed(op, left, right, err)
				}, a, b)
			}
		}
		t.add(negation, a, func(_ *Env, v [][]byte) ([]byte, error) { return types.Negated(left, v[0]) }, a)
		for name, f := range map[string]types.Function{
			"abs":   types.Abs,
			"exp":   types.Exp,
			"log":   types.Log,
			"log10": types.Log10,
			"round": types.Round,
		} {
			t.add(name, a, func(_ *Env, v [][]byte) ([]byte, error) { return f.Apply(left, v[0]) }, a)
		}
	}

	for _, a := range []types.Kind{types.Timestamp, types.Date} {
		for _, op := range []byte{'+', '-'} {
			typ := types.Native(a)
			t.add(operatorNames[op], a, func(_ *Env, v [][]byte) ([]byte, error) {
				out, err := addDuration(typ, v[0], v[1], op == '-')
				return out, OperationFailed(op, typ, types.Native(types.Duration), err)
			}, a, types.Duration)
		}
	}
}

// OperationFailed returns the client's error for an operation such as 1/0, or nil if err is nil.
func OperationFailed(op byte, left, right *types.Type, err error) error {
	if err == nil {
		return nil
	}
	return helenus.Errorf(helenus.CodeFunctionFailure, "the operation '%s %c %s' failed: %s", left, op, right,
		err.Error())
}

// aggregates adds the aggregates that have one overload per type. min and max accept any type, so they are defined as
// generic functions (see families).
func (t table) aggregates() {
	add := func(name string, ret types.Kind, args ...types.Kind) {
		t.add(name, ret, nil, args...)
		all := t[name]
		all[len(all)-1].aggregate = true
	}
	add(countRows, types.BigInt)
	add("count", types.BigInt, types.Blob)
	for _, k := range NumberKinds {
		add("sum", k, k)
		add("avg", k, k)
	}
}

// texts adds string concatenation.
func (t table) texts() {
	for _, a := range []types.Kind{types.Text, types.ASCII} {
		for _, b := range []types.Kind{types.Text, types.ASCII} {
			ret := types.Text
			if a == b {
				ret = a
			}
			t.add(operatorNames['+'], ret, func(_ *Env, v [][]byte) ([]byte, error) {
				if len(v[0]) == 0 || len(v[1]) == 0 {
					return nil, nil
				}
				return slices.Concat(v[0], v[1]), nil
			}, a, b)
		}
	}
}

// casts adds the conversions of CAST, as functions named after the target type.
func (t table) casts() {
	for _, a := range NumberKinds {
		from := types.Native(a)
		for _, b := range NumberKinds {
			to := types.Native(b)
			if a != b && b != types.Counter {
				t.add(castName(b), b, func(_ *Env, v [][]byte) ([]byte, error) { return types.Convert(from, to, v[0]) },
					a)
			}
		}
	}
	for _, a := range append([]types.Kind{types.Inet, types.Boolean, types.TimeUUID, types.Timestamp, types.Date,
		types.Time, types.UUID}, NumberKinds...) {
		from := types.Native(a)
		for _, b := range []types.Kind{types.ASCII, types.Text} {
			t.add(castName(b), b, func(_ *Env, v [][]byte) ([]byte, error) { return from.Text(v[0]), nil }, a)
		}
	}
	t.add(castName(types.Text), types.Text, func(_ *Env, v [][]byte) ([]byte, error) { return v[0], nil }, types.ASCII)
	for _, a := range []types.Kind{types.TimeUUID, types.Timestamp} {
		t.add(castName(types.Date), types.Date, onMillis(millisOf(a), millisToDate), a)
	}
	for _, a := range []types.Kind{types.TimeUUID, types.Date} {
		t.add(castName(types.Timestamp), types.Timestamp, onMillis(millisOf(a), appendMillis), a)
	}
}

func castName(to types.Kind) string { return "cast_as_" + to.String() }

// cast compiles CAST(x AS type) in a selection. A value that already has the type is unchanged.
func (c *Compiler) cast(e *parse.Cast, s *Scope) (Expr, *types.Type, error) {
	x, from, err := c.Typed(e.X, nil, s)
	if err != nil {
		return nil, nil, err
	}
	to := types.Native(e.Type.Native)
	if from.Equal(to) && !isReversed(e.X, s) {
		return x, to, nil
	}
	f, err := c.Resolve(e, nil, s)
	if f == nil && err == nil {
		name := c.show(e.X, s)
		if len(s.Of.Columns) > 0 {
			name = s.Of.Columns[0].Name // Cassandra names the first selected column, whatever is being cast
		}
		err = helenus.Invalid("%s cannot be cast to %s", name, to)
	}
	if err != nil {
		return nil, nil, err
	}
	return &CallExpr{Fn: f, Args: []Expr{x}}, to, nil
}
