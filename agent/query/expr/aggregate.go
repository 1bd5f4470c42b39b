package expr

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math/big"

	"gopkg.in/inf.v0"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/types"
	"helenus/internal/java"
)

// aggregateSpec describes one aggregate in a SELECT: its function and its argument. The argument is nil for count(*).
type aggregateSpec struct {
	name string
	arg  Expr
	typ  *types.Type // type of the argument
	user *userAggregate
	args []Expr // arguments of a user-defined aggregate
}

// aggregateState is the running state of an aggregate.
type aggregateState struct {
	spec  *aggregateSpec
	count int64
	value []byte      // current result of min or max
	sum   *big.Int    // sum of integers, for sum and avg
	dec   *inf.Dec    // sum of decimals, or their running average
	float floatSum    // sum of floating-point numbers
	state *java.Value // state of a user-defined aggregate
	final bool        // the final function has run, and state holds its result

	retainedBytes int // what the Meter counts for value or state
}

// countRows is the function name of count(*).
const countRows = "countrows"

// IsAggregate reports whether name refers to a built-in aggregate, such as sum.
func IsAggregate(name string) bool {
	switch name {
	case countRows, "count", "min", "max", "sum", "avg":
		return true
	}
	return false
}

// aggregateExpr is an aggregate's result, known when all rows of a group have
// been seen.
type aggregateExpr int

func (e aggregateExpr) Eval(x *Env, _ *Row) (Value, error) {
	a := &x.Group.Aggregates[e]
	if a.spec.user != nil {
		b, err := a.userResult(x)
		return Value{Bytes: b}, err
	}
	return Value{Bytes: a.result()}, nil
}

func (c *Compiler) aggregate(e parse.Expr, f *Function, s *Scope) (Expr, *types.Type, error) {
	switch {
	case s == nil:
		return nil, nil, helenus.Invalid("Aggregation function are not supported in the where clause")
	case s.inside:
		return nil, nil, helenus.Invalid("aggregate functions cannot be used as arguments of aggregate functions")
	}
	args, err := c.Arguments(e, f, &Scope{Table: s.Table, Of: s.Of, inside: true})
	if err != nil {
		return nil, nil, err
	}
	spec := aggregateSpec{name: f.name, user: f.user, args: args}
	if len(args) > 0 {
		spec.arg, spec.typ = args[0], f.Args[0]
	}
	s.Of.Aggregates = append(s.Of.Aggregates, spec)
	return aggregateExpr(len(s.Of.Aggregates) - 1), f.Ret, nil
}

// NewAggregates returns the initial aggregate states for a new group.
func NewAggregates(specs []aggregateSpec) []aggregateState {
	if specs == nil {
		return nil
	}
	out := make([]aggregateState, len(specs))
	for i := range out {
		out[i] = aggregateState{spec: &specs[i], sum: new(big.Int), dec: new(inf.Dec)}
	}
	return out
}

// Row adds the current row to the aggregate.
func (a *aggregateState) Row(x *Env, view *Row) error {
	defer x.Release(x.ChargedBytes())
	if a.spec.user != nil {
		return a.addUser(x, view)
	}
	if a.spec.arg == nil {
		a.count++
		return nil
	}
	v, err := a.spec.arg.Eval(x, view)
	if err != nil || v.Bytes == nil {
		return err
	}
	if err := cmp.Or(x.Step(len(v.Bytes)), a.add(v.Bytes)); err != nil {
		return err
	}
	return a.retain(x, len(a.value))
}

// retain tells the Meter the size of what the aggregate keeps from row to row.
func (a *aggregateState) retain(x *Env, sizeBytes int) error {
	grown := sizeBytes - a.retainedBytes
	a.retainedBytes = sizeBytes
	if grown == 0 {
		return nil
	}
	return x.Retain(grown)
}

func (a *aggregateState) add(v []byte) error {
	a.count++
	spec := a.spec
	switch spec.name {
	case "min", "max":
		if a.value != nil {
			if c := spec.typ.Compare(v, a.value); c == 0 || (c < 0) != (spec.name == "min") {
				return nil
			}
		}
		a.value = bytes.Clone(v)
	case "sum", "avg":
		switch n, _ := types.Decode(spec.typ, v); n := n.(type) {
		case *big.Int:
			a.sum.Add(a.sum, n)
		case *inf.Dec:
			if err := types.ComparableScales(n, a.dec); err != nil {
				return functionFailed(spec.name, err.Error())
			}
			if spec.name == "avg" {
				// Like Cassandra, keep a running average and round each step to the scale of its operand.
				n = new(inf.Dec).Sub(n, a.dec)
				n.QuoRound(n, inf.NewDec(a.count, 0), n.Scale(), inf.RoundHalfEven)
			}
			a.dec.Add(a.dec, n)
		case float32:
			a.float.add(float64(n))
		case float64:
			a.float.add(n)
		default:
			a.sum.Add(a.sum, big.NewInt(Signed(v)))
		}
	}
	return nil
}

// Signed reads a big-endian two's complement number of up to 8 bytes.
func Signed(v []byte) int64 {
	if len(v) == 0 || len(v) > 8 {
		return 0
	}
	var b [8]byte
	if v[0]&0x80 != 0 {
		b = [8]byte{255, 255, 255, 255, 255, 255, 255, 255}
	}
	copy(b[8-len(v):], v)
	return int64(binary.BigEndian.Uint64(b[:]))
}

// result returns the aggregate's value. Without rows it is 0 for count, sum and avg, and otherwise null.
func (a *aggregateState) result() []byte {
	spec := a.spec
	switch spec.name {
	case "count", countRows:
		return binary.BigEndian.AppendUint64(nil, uint64(a.count))
	case "min", "max":
		return a.value
	}
	divide := spec.name == "avg" && a.count > 0
	switch spec.typ.Kind {
	case types.Float, types.Double:
		if divide {
			return encodeFloat(spec.typ, a.float.average(a.count))
		}
		return encodeFloat(spec.typ, a.float.total())
	case types.Decimal:
		b, _ := types.Encode(spec.typ, a.dec)
		return b
	}
	n := a.sum
	if divide {
		n = new(big.Int).Quo(n, big.NewInt(a.count))
	}
	if spec.typ.Kind == types.VarInt {
		b, _ := types.Encode(spec.typ, n)
		return b
	}
	return wrapped(spec.typ, n)
}

// wrapped truncates a sum to the width of its type, so that it overflows as in Cassandra.
func wrapped(t *types.Type, n *big.Int) []byte {
	low := new(big.Int).And(n, new(big.Int).SetUint64(1<<64-1)).Uint64()
	b := binary.BigEndian.AppendUint64(nil, low)
	switch t.Kind {
	case types.TinyInt:
		return b[7:]
	case types.SmallInt:
		return b[6:]
	case types.Int:
		return b[4:]
	}
	return b
}

func encodeFloat(t *types.Type, f float64) []byte {
	if t.Kind == types.Float {
		return types.ComputedFloat(float32(f))
	}
	return types.ComputedDouble(f)
}
