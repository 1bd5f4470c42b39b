package java

import (
	"cmp"
	"helenus/internal/cql/types"
	"maps"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"gopkg.in/inf.v0"
)

// class is what a body can name of a class.
type class struct {
	constants map[string]any
	functions map[string]func(f *frame, v []any) (any, error)
}

func (c *class) names() string { return strings.Join(slices.Sorted(maps.Keys(c.functions)), ", ") }

// static makes a function of a class.
func static(call func(a *args) any) func(f *frame, v []any) (any, error) {
	return func(f *frame, v []any) (any, error) {
		a := &args{f: f, list: v}
		out := call(a)
		return out, a.err
	}
}

func ofFloat(call func(x float64) float64) func(f *frame, v []any) (any, error) {
	return static(func(a *args) any { return call(a.float(0)) })
}

func ofFloats(call func(x, y float64) float64) func(f *frame, v []any) (any, error) {
	return static(func(a *args) any { return call(a.float(0), a.float(1)) })
}

// pick is Math.max or Math.min.
func pick(sign int) func(f *frame, v []any) (any, error) {
	return static(func(a *args) any {
		x, y := a.any(0), a.any(1)
		if a.err == nil && (rank(x) == 0 || rank(y) == 0) {
			a.err = wrongType(map[bool]any{true: x, false: y}[rank(x) == 0], "number")
		}
		if a.err != nil {
			return nil
		}
		// The result has the wider type, and is no number if one is none.
		sum, _ := calculate(a.f, "+", x, y)
		c := compareNumbers(x, y)
		switch {
		case c == 2:
			return likeBefore(math.NaN(), sum)
		case c == sign || c == 0:
			return likeBefore(x, sum)
		}
		return likeBefore(y, sum)
	})
}

var mathClass = &class{
	constants: map[string]any{"PI": math.Pi, "E": math.E},
	functions: map[string]func(f *frame, v []any) (any, error){
		"max": pick(1), "min": pick(-1),
		"abs": static(func(a *args) any {
			v := a.any(0)
			if rank(v) == 0 {
				a.err = cmp.Or(a.err, wrongType(v, "number"))
				return nil
			}
			if floating(v) < 0 || 1/floating(v) < 0 {
				v, _ = negated(a.f, "-", v)
			}
			return v
		}),
		"round": static(func(a *args) any {
			n := types.Saturated(math.Floor(a.float(0)+0.5), math.MinInt64, math.MaxInt64)
			if _, ok := a.any(0).(float32); ok {
				return int32(types.Saturated(float64(n), math.MinInt32, math.MaxInt32))
			}
			return n
		}),
		"sqrt": ofFloat(math.Sqrt), "cbrt": ofFloat(math.Cbrt), "floor": ofFloat(math.Floor), "ceil": ofFloat(math.Ceil), "rint": ofFloat(math.RoundToEven),
		"sin": ofFloat(math.Sin), "cos": ofFloat(math.Cos), "tan": ofFloat(math.Tan), "asin": ofFloat(math.Asin), "acos": ofFloat(math.Acos),
		"atan": ofFloat(math.Atan), "sinh": ofFloat(math.Sinh), "cosh": ofFloat(math.Cosh), "tanh": ofFloat(math.Tanh),
		"exp": ofFloat(math.Exp), "log": ofFloat(math.Log), "log10": ofFloat(math.Log10), "log1p": ofFloat(math.Log1p), "expm1": ofFloat(math.Expm1),
		"toRadians": ofFloat(func(x float64) float64 { return x / 180 * math.Pi }), "toDegrees": ofFloat(func(x float64) float64 { return x * 180 / math.Pi }),
		"signum": ofFloat(func(x float64) float64 {
			if x == 0 || x != x {
				return x
			}
			return math.Copysign(1, x)
		}),
		"pow": ofFloats(math.Pow), "atan2": ofFloats(math.Atan2), "hypot": ofFloats(math.Hypot), "copySign": ofFloats(math.Copysign),
		"floorMod": static(func(a *args) any { return floorMod(a) }),
		"floorDiv": static(func(a *args) any {
			m := floorMod(a)
			if a.err != nil {
				return nil
			}
			d, err := calculate(a.f, "-", a.any(0), m)
			if err == nil {
				d, err = calculate(a.f, "/", d, a.any(1))
			}
			a.err = err
			return d
		}),
	},
}

func floorMod(a *args) any {
	m, err := calculate(a.f, "%", a.any(0), a.any(1))
	if err == nil && floating(m) != 0 && (floating(m) < 0) != (floating(a.any(1)) < 0) {
		m, err = calculate(a.f, "+", m, a.any(1))
	}
	a.err = cmp.Or(a.err, err)
	return m
}

// numberClass is Integer, Long and their like.
func numberClass(primitive, parse string, low, high any) *class {
	read := static(func(a *args) any {
		v := a.any(0)
		if s, ok := v.(string); ok {
			return parseNumber(a, s, primitive)
		}
		if _, ok := v.(char); rank(v) == 0 || ok {
			a.err = cmp.Or(a.err, wrongType(v, primitive))
			return nil
		}
		out, err := assigned(v, primitive)
		a.err = cmp.Or(a.err, err)
		return out
	})
	operation := func(op string) func(f *frame, v []any) (any, error) {
		return static(func(a *args) any {
			v, err := calculate(a.f, op, a.any(0), a.any(1))
			a.err = cmp.Or(a.err, err)
			return v
		})
	}
	return &class{
		constants: map[string]any{"MAX_VALUE": high, "MIN_VALUE": low},
		functions: map[string]func(f *frame, v []any) (any, error){"valueOf": read, parse: read, "max": pick(1), "min": pick(-1), "sum": operation("+"),
			"toString": static(func(a *args) any { return text(a.any(0)) }),
			"compare": static(func(a *args) any {
				n, err := compare(a.any(0), a.any(1))
				a.err = cmp.Or(a.err, err)
				return n
			}),
			"isNaN": static(func(a *args) any { x := a.float(0); return x != x }),
			"toHexString": static(func(a *args) any {
				if n, ok := a.any(0).(int64); ok {
					return strconv.FormatUint(uint64(n), 16)
				}
				return strconv.FormatUint(uint64(uint32(integer(a.any(0)))), 16)
			}),
		},
	}
}

func parseNumber(a *args, s, primitive string) any {
	radix := 10
	if len(a.list) > 1 {
		radix = min(max(a.int(1), 2), 36)
	}
	bits := map[string]int{"byte": 8, "short": 16, "int": 32, "long": 64}[primitive]
	if bits > 0 {
		n, err := strconv.ParseInt(s, radix, bits)
		if err != nil {
			a.err = throw("NumberFormatException", "For input string: %q", s)
		}
		v, _ := converted(n, primitive)
		return v
	}
	x, err := strconv.ParseFloat(strings.TrimSpace(s), 64)
	if err != nil && !math.IsInf(x, 0) {
		a.err = throw("NumberFormatException", "For input string: %q", s)
	}
	v, _ := converted(x, primitive)
	return v
}

func ofRune(call func(r rune) bool) func(f *frame, v []any) (any, error) {
	return static(func(a *args) any { return call(rune(integer(a.any(0)))) })
}

func toRune(call func(r rune) rune) func(f *frame, v []any) (any, error) {
	return static(func(a *args) any { return char(call(rune(integer(a.any(0))))) })
}

var classes = func() map[string]*class {
	all := map[string]*class{
		"Math": mathClass, "StrictMath": mathClass,
		"Byte":    numberClass("byte", "parseByte", int8(math.MinInt8), int8(math.MaxInt8)),
		"Short":   numberClass("short", "parseShort", int16(math.MinInt16), int16(math.MaxInt16)),
		"Integer": numberClass("int", "parseInt", int32(math.MinInt32), int32(math.MaxInt32)),
		"Long":    numberClass("long", "parseLong", int64(math.MinInt64), int64(math.MaxInt64)),
		"Float":   numberClass("float", "parseFloat", float32(math.SmallestNonzeroFloat32), float32(math.MaxFloat32)),
		"Double":  numberClass("double", "parseDouble", math.SmallestNonzeroFloat64, math.MaxFloat64),
		"Boolean": {constants: map[string]any{"TRUE": true, "FALSE": false}, functions: map[string]func(*frame, []any) (any, error){
			"valueOf": static(boolean), "parseBoolean": static(boolean), "toString": static(func(a *args) any { return text(a.any(0)) }),
		}},
		"String": {functions: map[string]func(*frame, []any) (any, error){
			"valueOf": static(func(a *args) any { a.room(size(a.any(0))); return text(a.any(0)) }),
			"join":    static(joinStrings), "format": static(format),
		}},
		"Character": {functions: map[string]func(*frame, []any) (any, error){
			"isDigit": ofRune(unicode.IsDigit), "isLetter": ofRune(unicode.IsLetter), "isWhitespace": ofRune(unicode.IsSpace),
			"isUpperCase": ofRune(unicode.IsUpper), "isLowerCase": ofRune(unicode.IsLower),
			"isLetterOrDigit": ofRune(func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }),
			"toUpperCase":     toRune(unicode.ToUpper), "toLowerCase": toRune(unicode.ToLower),
			"toString": static(func(a *args) any { return text(a.any(0)) }), "valueOf": static(func(a *args) any { return a.any(0) }),
			"getNumericValue": static(func(a *args) any {
				n, err := strconv.ParseInt(text(a.any(0)), 36, 32)
				if err != nil {
					n = -1
				}
				return int32(n)
			}),
		}},
		"BigInteger": {constants: map[string]any{"ZERO": big.NewInt(0), "ONE": big.NewInt(1), "TEN": big.NewInt(10)},
			functions: map[string]func(*frame, []any) (any, error){"valueOf": static(func(a *args) any { return big.NewInt(integer(a.any(0))) })}},
		"BigDecimal": {constants: map[string]any{"ZERO": inf.NewDec(0, 0), "ONE": inf.NewDec(1, 0), "TEN": inf.NewDec(10, 0)},
			functions: map[string]func(*frame, []any) (any, error){"valueOf": static(decimalOf)}},
		"ByteBuffer":       {functions: map[string]func(*frame, []any) (any, error){"allocate": static(allocate), "wrap": static(wrap)}},
		"StandardCharsets": {constants: map[string]any{"UTF_8": "UTF-8"}},
		"RoundingMode":     {constants: make(map[string]any)},
		"Objects": {functions: map[string]func(*frame, []any) (any, error){
			"equals": static(func(a *args) any { return equal(a.any(0), a.any(1)) }),
			"isNull": static(func(a *args) any { return a.any(0) == nil }), "nonNull": static(func(a *args) any { return a.any(0) != nil }),
		}},
		"Arrays":      {functions: map[string]func(*frame, []any) (any, error){"asList": static(listOf), "sort": static(sorted)}},
		"Collections": {functions: map[string]func(*frame, []any) (any, error){"sort": static(sorted), "emptyList": static(listOf), "singletonList": static(listOf)}},
		"List":        {functions: map[string]func(*frame, []any) (any, error){"of": static(listOf)}},
	}
	for name := range roundings {
		all["RoundingMode"].constants[name] = name
	}
	for name, x := range map[string]float64{"NaN": math.NaN(), "POSITIVE_INFINITY": math.Inf(1), "NEGATIVE_INFINITY": math.Inf(-1)} {
		all["Double"].constants[name], all["Float"].constants[name] = x, float32(x)
	}
	return all
}()

func allocate(a *args) any {
	n := a.int(0)
	if a.room(max(n, 0)); n < 0 || a.err != nil {
		a.err = cmp.Or(a.err, throw("IllegalArgumentException", "capacity < 0: (%d < 0)", n))
		return nil
	}
	return make(buffer, n)
}

func wrap(a *args) any {
	out := buffer{}
	for _, v := range a.all(0) {
		out = append(out, byte(integer(v)))
	}
	return out
}

func boolean(a *args) any {
	if b, ok := a.any(0).(bool); ok {
		return b
	}
	return a.any(0) != nil && strings.EqualFold(a.text(0), "true")
}

func joinStrings(a *args) any {
	by, items := a.text(0), a.list[min(1, len(a.list)):]
	if len(items) == 1 {
		if _, ok := items[0].(string); !ok {
			items = a.all(1)
		}
	}
	total := 0
	for _, v := range items {
		total += len(by) + size(v)
	}
	if a.room(total); a.err != nil {
		return nil
	}
	return joined(items, by)
}

func listOf(a *args) any {
	a.room(16 * len(a.list))
	if len(a.list) == 1 {
		if l, ok := a.list[0].(*list); ok && l.array {
			return &list{items: l.items}
		}
	}
	return &list{items: slices.Clone(a.list)}
}

func sorted(a *args) any {
	l, ok := a.any(0).(*list)
	if !ok {
		a.err = cmp.Or(a.err, wrongType(a.any(0), "List"))
		return nil
	}
	a.room(16 * len(l.items))
	slices.SortStableFunc(l.items, func(x, y any) int {
		n, err := compare(x, y)
		a.err = cmp.Or(a.err, err, a.f.step(1))
		return int(n)
	})
	return nil
}

func decimalOf(a *args) any {
	switch v := a.any(0).(type) {
	case *inf.Dec:
		return v
	case *big.Int:
		return inf.NewDecBig(v, 0)
	case string:
		return parseDecimal(a, v)
	default:
		if rank(v) > 2 {
			return parseDecimal(a, text(v))
		}
		return inf.NewDec(integer(v), 0)
	}
}

func parseDecimal(a *args, s string) any {
	mantissa, exponent, _ := strings.Cut(strings.ToUpper(s), "E")
	a.room(len(s) * 4)
	d, ok := new(inf.Dec).SetString(mantissa)
	n, err := strconv.ParseInt(cmp.Or(strings.TrimPrefix(exponent, "+"), "0"), 10, 32)
	if !ok || err != nil {
		a.err = cmp.Or(a.err, throw("NumberFormatException", "For input string: %q", s))
		return nil
	}
	return d.SetScale(d.Scale() - inf.Scale(n))
}

// constructors are what may stand behind new.
var constructors = map[string]func(f *frame, v []any) (any, error){
	"ArrayList": static(newList), "LinkedList": static(newList),
	"HashMap": static(newMap), "LinkedHashMap": static(newMap), "HashSet": static(newSet), "LinkedHashSet": static(newSet),
	"TreeMap": nil, "TreeSet": nil,
	"StringBuilder": static(newBuilder), "StringBuffer": static(newBuilder),
	"String": static(func(a *args) any {
		if len(a.list) == 0 {
			return ""
		}
		if l, ok := a.list[0].(*list); ok {
			a.room(len(l.items))
			return joined(l.items, "")
		}
		return a.text(0)
	}),
	"Date": static(func(a *args) any { return date(integer(a.any(0))) }),
	"BigInteger": static(func(a *args) any {
		s := a.text(0)
		a.room(len(s) * len(s) / 16)
		n, ok := new(big.Int).SetString(s, 10)
		if !ok {
			a.err = cmp.Or(a.err, throw("NumberFormatException", "For input string: %q", s))
		}
		return n
	}),
	"BigDecimal": static(decimalOf),
	"Integer":    static(func(a *args) any { return a.any(0) }), "Long": static(func(a *args) any { return integer(a.any(0)) }),
	"Double": static(func(a *args) any { return a.float(0) }),
}

func newList(a *args) any {
	l := &list{}
	if len(a.list) > 0 && rank(a.list[0]) == 0 {
		l.items = a.all(0)
	}
	return l
}

func newMap(a *args) any {
	d := newDict(false)
	if from, ok := append(a.list, nil)[0].(*dict); ok && from.values != nil {
		a.room(96*len(from.keys) + size(from))
		d.putAll(from.keys, from.values)
	}
	return d
}

func newSet(a *args) any {
	d := newDict(true)
	if len(a.list) > 0 && rank(a.list[0]) == 0 {
		items := a.all(0)
		a.room(64*len(items) + size(a.any(0)))
		d.putAll(items, nil)
	}
	return d
}

func newBuilder(a *args) any {
	b := &builder{}
	if len(a.list) > 0 && rank(a.list[0]) == 0 {
		b.b = []byte(a.text(0))
		a.room(len(b.b))
	}
	return b
}
