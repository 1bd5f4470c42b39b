package java

import (
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"gopkg.in/inf.v0"

	"helenus/internal/cql/types"
)

// fields are the supported static fields.
var fields = func() map[string]operand {
	all := make(map[string]operand)
	for name, v := range map[string]any{
		"Math.PI": math.Pi, "Math.E": math.E, "Byte.MIN_VALUE": int8(math.MinInt8),
		"Byte.MAX_VALUE":  int8(math.MaxInt8),
		"Short.MIN_VALUE": int16(math.MinInt16), "Short.MAX_VALUE": int16(math.MaxInt16),
		"Integer.MIN_VALUE": int32(math.MinInt32), "Integer.MAX_VALUE": int32(math.MaxInt32),
		"Long.MIN_VALUE": int64(math.MinInt64), "Long.MAX_VALUE": int64(math.MaxInt64),
		"Float.MIN_VALUE": float32(math.SmallestNonzeroFloat32), "Float.MAX_VALUE": float32(math.MaxFloat32),
		"Double.MIN_VALUE": math.SmallestNonzeroFloat64, "Double.MAX_VALUE": math.MaxFloat64,
	} {
		all[name] = constant(primitiveOf(v), v)
	}
	for name, x := range map[string]float64{"NaN": math.NaN(), "POSITIVE_INFINITY": math.Inf(1),
		"NEGATIVE_INFINITY": math.Inf(-1)} {
		all["Double."+name], all["Float."+name] = constant(tDouble, x), constant(tFloat, float32(x))
	}
	for name, n := range calendarFields {
		all["Calendar."+name] = constant(tInt, n)
	}
	object := func(t typ, name string, v any) { all[string(t)+"."+name] = operand{typ: t, eval: constant(t, v).eval} }
	object("Boolean", "TRUE", true)
	object("Boolean", "FALSE", false)
	for name, n := range map[string]int64{"ZERO": 0, "ONE": 1, "TEN": 10} {
		object("BigInteger", name, big.NewInt(n))
		object("BigDecimal", name, inf.NewDec(n, 0))
	}
	for name, r := range map[string]inf.Rounder{"UP": inf.RoundUp, "DOWN": inf.RoundDown, "CEILING": inf.RoundCeil,
		"FLOOR": inf.RoundFloor, "HALF_UP": inf.RoundHalfUp, "HALF_DOWN": inf.RoundHalfDown,
		"HALF_EVEN": inf.RoundHalfEven} {
		object("RoundingMode", name, r)
	}
	for name, millis := range map[string]int64{"MILLIS": 1, "SECONDS": 1000, "MINUTES": 60_000, "HOURS": 3_600_000,
		"DAYS": dayMillis} {
		object("ChronoUnit", name, millis)
	}
	all["StandardCharsets.UTF_8"] = operand{typ: "Charset", eval: constant("", true).eval}
	return all
}()

// primitiveOf returns the type of a number.
func primitiveOf(v any) typ {
	switch v.(type) {
	case int8:
		return tByte
	case int16:
		return tShort
	case int32:
		return tInt
	case int64:
		return tLong
	case float32:
		return tFloat
	}
	return tDouble
}

// integer converts a primitive value to long. True is 1.
func integer(v any) int64 {
	switch v := v.(type) {
	case bool:
		if v {
			return 1
		}
		return 0
	case int8:
		return int64(v)
	case int16:
		return int64(v)
	case char:
		return int64(v)
	case int32:
		return int64(v)
	case int64:
		return v
	}
	return types.Saturated(floating(v), math.MinInt64, math.MaxInt64)
}

func floating(v any) float64 {
	switch v := v.(type) {
	case float32:
		return float64(v)
	case float64:
		return v
	}
	return float64(integer(v))
}

// cast converts between primitive types (JLS 5.1.2, 5.1.3).
func cast(v any, t typ) any {
	if t == tBoolean {
		return v
	}
	n := integer(v)
	switch v.(type) {
	case float32, float64:
		if t == tFloat {
			return float32(floating(v))
		} else if t != tLong {
			n = min(max(n, math.MinInt32), math.MaxInt32)
		}
	}
	switch t {
	case tByte:
		return int8(n)
	case tShort:
		return int16(n)
	case tChar:
		return char(n)
	case tInt:
		return int32(n)
	case tLong:
		return n
	case tFloat:
		return float32(n)
	}
	return floating(v)
}

// zero returns the default value of t.
func zero(t typ) any {
	if t == tBoolean {
		return false
	} else if t.primitive() {
		return cast(int32(0), t)
	}
	return nil
}

// calculate applies a binary operator to two values of the same promoted type.
func calculate(op string, a, b any) any {
	switch x := a.(type) {
	case int32:
		return integerOp(op, x, b.(int32), 31)
	case int64:
		return integerOp(op, x, b.(int64), 63)
	case bool:
		if op == "==" || op == "!=" {
			return (a == b) == (op == "==")
		}
		return integerOp(op, integer(a), integer(b), 63) == int64(1)
	}
	if op == "%" {
		return cast(math.Mod(floating(a), floating(b)), primitiveOf(a))
	} else if x, ok := a.(float32); ok {
		return numberOp(op, x, b.(float32))
	}
	return numberOp(op, a.(float64), b.(float64))
}

func integerOp[T int32 | int64](op string, a, b, shiftMask T) any {
	if b == 0 && (op == "/" || op == "%") {
		throw("ArithmeticException", "/ by zero")
	}
	switch op {
	case "%":
		return a % b
	case "&":
		return a & b
	case "|":
		return a | b
	case "^":
		return a ^ b
	case "<<":
		return a << (b & shiftMask)
	case ">>":
		return a >> (b & shiftMask)
	case ">>>":
		return T(uint64(a) & (math.MaxUint64 >> (63 - shiftMask)) >> (b & shiftMask))
	}
	return numberOp(op, a, b)
}

func numberOp[T int32 | int64 | float32 | float64](op string, a, b T) any {
	switch op {
	case "+":
		return a + b
	case "-":
		return a - b
	case "*":
		return a * b
	case "/":
		return a / b
	case "<":
		return a < b
	case "<=":
		return a <= b
	case ">":
		return a > b
	case ">=":
		return a >= b
	}
	return (a == b) == (op == "==")
}

func numberMethods() table {
	t := table{
		"static double Math.sqrt(double)": math.Sqrt, "static double Math.floor(double)": math.Floor,
		"static double Math.ceil(double)": math.Ceil, "static double Math.rint(double)": math.RoundToEven,
		"static double Math.pow(double, double)":       power,
		"static long Math.round(double)":               func(x float64) any { return cast(round(x), tLong) },
		"static int Math.round(float)":                 func(x float32) any { return cast(round(float64(x)), tInt) },
		"static boolean Boolean.parseBoolean(String?)": parseBoolean,
		"static Boolean Boolean.valueOf(String?)":      parseBoolean,
	}
	for _, p := range primitives {
		// add registers a signature in which # stands for the primitive type and @ for its box.
		add := func(signature string, body any) {
			t[strings.NewReplacer("#", string(p), "@", string(p.boxed())).Replace(signature)] = body
		}
		add("static @ @.valueOf(#)", func(v any) any { return v })
		add("static @ @.new(#)", func(v any) any { return v })
		add("static String @.toString(#)", (*frame).text)
		add("static int @.compare(#, #)", compare)
		add("# @.#Value()", func(v any) any { return v })
		if p.numeric() && p != tChar {
			addNumberMethods(p, add)
		}
	}
	return t
}

func addNumberMethods(p typ, add func(string, any)) {
	for _, to := range []typ{tByte, tShort, tInt, tLong, tFloat, tDouble} {
		add(string(to+" @."+to+"Value()"), func(v any) any { return cast(v, to) })
	}

	parse := func(s any) any { return parseNumber(s, 10, p) }
	name := "parse" + strings.ToUpper(string(p[:1])) + string(p[1:])
	add("static # @."+name+"(String?)", parse)
	add("static @ @.valueOf(String?)", parse)

	switch p {
	case tInt, tLong:
		add("static # @."+name+"(String?, int)", func(s any, radix int32) any { return parseNumber(s, radix, p) })
		add("static String @.toString(#, int)", func(v any, radix int32) str {
			if radix < 2 || radix > 36 {
				radix = 10
			}
			return newStr(strconv.FormatInt(integer(v), int(radix)))
		})
		add("static String @.toHexString(#)", func(v any) str { return newStr(unsigned(v, 16)) })
		add("static String @.toBinaryString(#)", func(v any) str { return newStr(unsigned(v, 2)) })
		add("static # Math.abs(#)", func(v any) any { return cast(max(integer(v), -integer(v)), p) })
		add("static # Math.max(#, #)", func(a, b any) any { return cast(max(integer(a), integer(b)), p) })
		add("static # Math.min(#, #)", func(a, b any) any { return cast(min(integer(a), integer(b)), p) })
		add("static # Math.floorDiv(#, #)", func(a, b any) any { return cast(floorDiv(integer(a), integer(b)), p) })
		floorMod := func(a, b any) any {
			return cast(integer(a)-integer(b)*floorDiv(integer(a), integer(b)), primitiveOf(b))
		}
		add("static # Math.floorMod(#, #)", floorMod)
		add("static int Math.floorMod(#, int)", floorMod)
	case tFloat, tDouble:
		for name, test := range map[string]func(any) bool{
			"isNaN":      func(v any) bool { return math.IsNaN(floating(v)) },
			"isInfinite": func(v any) bool { return math.IsInf(floating(v), 0) },
		} {
			add("static boolean @."+name+"(#)", test)
			add("boolean @."+name+"()", test)
		}
		add("static # Math.abs(#)", func(v any) any { return cast(math.Abs(floating(v)), p) })
		add("static # Math.max(#, #)", func(a, b any) any { return cast(max(floating(a), floating(b)), p) })
		add("static # Math.min(#, #)", func(a, b any) any { return cast(min(floating(a), floating(b)), p) })
		add("static # Math.copySign(#, #)", func(a, b any) any {
			if math.IsNaN(floating(b)) {
				b = 1.0 // Java leaves the sign of NaN to the platform; this is StrictMath's choice
			}
			return cast(math.Copysign(floating(a), floating(b)), p)
		})
	}
}

func parseBoolean(s str) bool { return strings.ToLower(s.String()) == "true" }

func floorDiv(a, b int64) int64 {
	q := integerOp("/", a, b, 63).(int64)
	if (a < 0) != (b < 0) && q*b != a {
		q--
	}
	return q
}

// round rounds half up without the error of adding 0.5 first.
func round(x float64) float64 {
	if math.Abs(x-math.Trunc(x)) == 0.5 {
		return math.Ceil(x)
	}
	return math.Round(x)
}

// power implements Math.pow for squares and for integer powers with an exact result. For other arguments the last bit
// of the result differs between JVMs, so the call fails as unsupported.
func power(x, y float64) float64 {
	if y == 2 {
		return x * x
	}
	if x == math.Trunc(x) && y == math.Trunc(y) && y >= 0 && y < 1024 && math.Abs(x) < 1<<53 {
		exact := new(big.Int).Exp(big.NewInt(int64(x)), big.NewInt(int64(y)), nil)
		if z, accuracy := exact.Float64(); accuracy == big.Exact {
			return math.Copysign(z, math.Pow(x, y))
		}
	}
	unsupported("Math.pow(%v, %v), which is neither a square nor an exact integer power,", x, y)
	return 0
}

func unsigned(v any, base int) string {
	bits := map[typ]int{tByte: 8, tShort: 16, tInt: 32, tLong: 64}[primitiveOf(v)]
	return strconv.FormatUint(uint64(integer(v))&(math.MaxUint64>>(64-bits)), base)
}

var (
	floatSyntax = regexp.MustCompile(`^[-+]?(NaN|Infinity|(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?[fFdD]?)$`)
	hexFloat    = regexp.MustCompile(`^[-+]?0[xX].*[pP]`)
)

// numberText converts s to a Go string for parsing as a number. Java also parses the digits of other scripts, such as
// Arabic ones. We do not implement that, so such input fails as unsupported.
func numberText(s str) string {
	for _, c := range s {
		if (c >= 0x660 && isDigit(c)) || (c >= 0xff21 && c <= 0xff5a) {
			unsupported("parsing a number with the character U+%04X", c)
		}
	}
	return s.String()
}

func parseNumber(v any, radix int32, t typ) any {
	if t.integral() {
		s, _ := v.(str)
		n, err := strconv.ParseInt(numberText(s), int(radix), 64)
		if err != nil || radix == 0 || integer(cast(n, t)) != n {
			throw("NumberFormatException", "For input string: \"%s\"", s)
		}
		return cast(n, t)
	}
	s := trim(notNull(v).(str)).String()
	if hexFloat.MatchString(s) {
		unsupported("parsing a hexadecimal floating-point number")
	} else if !floatSyntax.MatchString(s) {
		throw("NumberFormatException", "For input string: \"%s\"", s)
	} else if strings.HasSuffix(s, "NaN") {
		s = "NaN"
	}
	x, _ := strconv.ParseFloat(strings.TrimRight(s, "fFdD"), map[typ]int{tFloat: 32, tDouble: 64}[t])
	return cast(x, t)
}
