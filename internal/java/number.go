package java

import (
	"cmp"
	"helenus/internal/cql/types"
	"math"
	"math/big"
	"strconv"

	"gopkg.in/inf.v0"
)

// rank orders the types of numbers by which of two a result has; 0 is no number.
func rank(v any) int {
	switch v.(type) {
	case int8, int16, int32, char:
		return 1
	case int64:
		return 2
	case float32:
		return 3
	case float64:
		return 4
	}
	return 0
}

// integer is a number without its fraction, as a cast to long gives it.
func integer(v any) int64 {
	switch v := v.(type) {
	case int8:
		return int64(v)
	case int16:
		return int64(v)
	case int32:
		return int64(v)
	case int64:
		return v
	case char:
		return int64(v)
	case float32:
		return types.Saturated(float64(v), math.MinInt64, math.MaxInt64)
	case float64:
		return types.Saturated(v, math.MinInt64, math.MaxInt64)
	case *big.Int:
		low := new(big.Int).And(v, new(big.Int).SetUint64(math.MaxUint64))
		return int64(low.Uint64())
	case *inf.Dec:
		return integer(new(inf.Dec).Round(v, 0, inf.RoundDown).UnscaledBig())
	}
	return 0
}

func floating(v any) float64 {
	switch v := v.(type) {
	case float32:
		return float64(v)
	case float64:
		return v
	case *big.Int:
		f, _ := new(big.Float).SetInt(v).Float64()
		return f
	case *inf.Dec:
		f, _ := strconv.ParseFloat(v.String(), 64)
		return f
	}
	return float64(integer(v))
}

// whole is an index or a count.
func whole(v any) (int32, error) {
	if rank(v) != 1 {
		return 0, wrongType(v, "int")
	}
	return int32(integer(v)), nil
}

// likeBefore makes a number of the type of another.
func likeBefore(now, before any) any {
	if rank(now) == 0 || rank(before) == 0 {
		return now
	}
	v, _ := converted(now, primitiveOf[className(before)])
	return v
}

// converted is (typ) v.
func converted(v any, typ string) (any, error) {
	if typ == "boolean" {
		if _, ok := v.(bool); !ok {
			return nil, wrongType(v, typ)
		}
		return v, nil
	}
	if !isPrimitive(typ) {
		if v == nil || accepts(typ, v) {
			return v, nil
		}
		return nil, throw("ClassCastException", "%s cannot be cast to %s", className(v), typ)
	}
	if rank(v) == 0 {
		return nil, wrongType(v, typ)
	}
	n := integer(v)
	if rank(v) > 2 && typ != "long" {
		n = types.Saturated(floating(v), math.MinInt32, math.MaxInt32)
	}
	switch typ {
	case "byte":
		return int8(n), nil
	case "short":
		return int16(n), nil
	case "int":
		return int32(n), nil
	case "char":
		return char(n), nil
	case "float":
		return float32(floating(v)), nil
	case "double":
		return floating(v), nil
	}
	return n, nil
}

// accepts tells whether a value may be called by the name of a class. Names that are not
// known stand for anything: bodies use many interfaces.
func accepts(class string, v any) bool {
	switch class {
	case "Byte", "Short", "Integer", "Long", "Float", "Double", "Character", "String", "Boolean", "BigInteger", "BigDecimal", "UUID", "Date":
		return className(v) == class
	case "Number":
		_, text := v.(string)
		_, truth := v.(bool)
		return !text && !truth
	}
	return true
}

var primitiveOf = map[string]string{"Byte": "byte", "Short": "short", "Integer": "int", "Long": "long", "Float": "float", "Double": "double", "Character": "char"}

// assigned is v in a variable of a type: numbers become wider ones, never narrower.
func assigned(v any, typ string) (any, error) {
	to := typ
	if p := primitiveOf[typ]; p != "" {
		if v == nil {
			return nil, nil
		}
		to = p
	}
	if !isPrimitive(to) || to == "boolean" {
		return converted(v, to)
	}
	out, err := converted(v, to)
	if err != nil {
		return nil, err
	}
	if _, constant := v.(int32); rank(out) < rank(v) || rank(out) == 1 && rank(v) == 1 && integer(out) != integer(v) && constant {
		return nil, throw("ClassCastException", "incompatible types: possible lossy conversion from %s to %s", className(v), typ)
	}
	return out, nil
}

// calculate applies a binary operator.
func calculate(f *frame, op string, a, b any) (any, error) {
	_, left := a.(string)
	_, right := b.(string)
	if op == "+" && (left || right) {
		if err := f.room(size(a) + size(b)); err != nil {
			return nil, err
		}
		return text(a) + text(b), nil
	}
	if err := f.step(1); err != nil {
		return nil, err
	}
	ra, rb := rank(a), rank(b)
	if op == "==" || op == "!=" {
		same, err := identical(f, a, b)
		return same == (op == "=="), err
	}
	if x, ok := a.(bool); ok {
		if y, ok := b.(bool); ok {
			switch op {
			case "&":
				return x && y, nil
			case "|":
				return x || y, nil
			case "^":
				return x != y, nil
			}
		}
	}
	switch {
	case a == nil || b == nil:
		return nil, throw("NullPointerException", "null in %s", op)
	case ra == 0 || rb == 0:
		return nil, throw("ClassCastException", "bad operand types %s and %s for operator %s", className(a), className(b), op)
	}
	switch op {
	case "<":
		return compareNumbers(a, b) == -1, nil
	case "<=":
		c := compareNumbers(a, b)
		return c == -1 || c == 0, nil
	case ">":
		return compareNumbers(a, b) == 1, nil
	case ">=":
		c := compareNumbers(a, b)
		return c == 1 || c == 0, nil
	case "<<", ">>", ">>>":
		return shifted(op, a, integer(b)), nil
	}
	switch max(ra, rb) {
	case 4:
		return float64Result(op, floating(a), floating(b))
	case 3:
		v, err := float64Result(op, floating(a), floating(b))
		if err != nil {
			return nil, err
		}
		return float32(floating(v)), nil
	}
	n, err := integerResult(op, integer(a), integer(b))
	if max(ra, rb) == 1 {
		return int32(n), err
	}
	return n, err
}

// identical is a == b.
func identical(f *frame, a, b any) (bool, error) {
	switch {
	case a == nil || b == nil:
		return a == nil && b == nil, nil
	case rank(a) > 0 && rank(b) > 0:
		return compareNumbers(a, b) == 0, nil
	}
	if err := f.read(a, b); err != nil {
		return false, err
	}
	return equal(a, b), nil
}

// compareNumbers is -1, 0 or 1; 2 when one is no number.
func compareNumbers(a, b any) int {
	if max(rank(a), rank(b)) <= 2 {
		return cmp.Compare(integer(a), integer(b))
	}
	x, y := floating(a), floating(b)
	if x != x || y != y {
		return 2
	}
	return cmp.Compare(x, y)
}

func shifted(op string, a any, by int64) any {
	n := integer(a)
	if rank(a) == 2 {
		switch by &= 63; op {
		case "<<":
			return n << by
		case ">>":
			return n >> by
		}
		return int64(uint64(n) >> by)
	}
	switch by &= 31; op {
	case "<<":
		return int32(n) << by
	case ">>":
		return int32(n) >> by
	}
	return int32(uint32(n) >> by)
}

func float64Result(op string, a, b float64) (any, error) {
	switch op {
	case "+":
		return a + b, nil
	case "-":
		return a - b, nil
	case "*":
		return a * b, nil
	case "/":
		return a / b, nil
	case "%":
		return math.Mod(a, b), nil
	}
	return nil, throw("ClassCastException", "operator %s needs whole numbers", op)
}

func integerResult(op string, a, b int64) (int64, error) {
	switch op {
	case "+":
		return a + b, nil
	case "-":
		return a - b, nil
	case "*":
		return a * b, nil
	case "&":
		return a & b, nil
	case "|":
		return a | b, nil
	case "^":
		return a ^ b, nil
	}
	switch {
	case b == 0:
		return 0, throw("ArithmeticException", "/ by zero")
	case b == -1 && op == "/":
		return -a, nil
	case b == -1:
		return 0, nil
	case op == "/":
		return a / b, nil
	}
	return a % b, nil
}

func negated(f *frame, op string, v any) (any, error) {
	if b, ok := v.(bool); ok && op == "!" {
		return !b, f.step(1)
	}
	switch {
	case rank(v) == 0 || op == "!" || op == "~" && rank(v) > 2:
		return nil, wrongType(v, map[bool]string{true: "boolean", false: "number"}[op == "!"])
	case op == "~":
		return calculate(f, "^", v, int32(-1))
	case op == "+":
		return calculate(f, "+", v, int32(0))
	case rank(v) > 2:
		return calculate(f, "*", v, int32(-1))
	}
	return calculate(f, "-", int32(0), v)
}
