package java

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// generator writes random bodies from the documented subset. It draws methods from the library, so a new one is
// compared with the JVM without further work. javac checks that the bodies are valid Java.
type generator struct {
	*rand.Rand
	scope []variable
	names int
}

var (
	numericTypes = primitives[:7]
	scalarTypes  = append([]typ{tString, tString, "BigInteger", "BigDecimal"}, boxes...)
	// notGenerated matches the methods that need Cassandra's classes, a UUID argument or the current time.
	notGenerated = regexp.MustCompile(
		`TupleValue|UDTValue|LocalDate|Duration|UUID|Exception|Entry\.|currentTime|now\(|Date.new\(\)|getInstance`)
	// literalsOnly matches the methods that are unsupported, or too expensive, for some values.
	literalsOnly = regexp.MustCompile(
		`Regex|Case|Character.is|\.parse|valueOf\(String|Big\w+\.new\(String|pow|repeat|sort|` +
			`setLength|allocate|Scale|RoundingMode|Instant|Calendar|Date|List.new\(int|copySign`)

	generatedMethods = sync.OnceValue(func() (out []*method) {
		for _, name := range slices.Sorted(maps.Keys(library)) {
			for _, m := range library[name] {
				if !notGenerated.MatchString(m.signature) {
					out = append(out, m)
				}
			}
		}
		return out
	})
	fieldNames = slices.Sorted(maps.Keys(fields))
)

func pick[T any](g *generator, from ...T) T { return from[g.IntN(len(from))] }

func (g *generator) word(words string) string { return pick(g, strings.Fields(words)...) }

func generateBody(seed uint64) string {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0))}
	g.scope = []variable{{name: "a", typ: "Integer"}, {name: "b", typ: "Integer"}, {name: "s", typ: tString},
		{name: "l", typ: "List<Integer>"}, {name: "m", typ: "Map<String,Integer>"}}
	return "StringBuilder out = new StringBuilder();\n" + g.statements(4, 2,
		false) + `return out + "|" + a + b + s + l + m;`
}

func source(t typ) string { return strings.ReplaceAll(string(t), "Entry", "Map.Entry") }

func (g *generator) declare(t typ) string {
	g.names++
	g.scope = append(g.scope, variable{name: "v" + strconv.Itoa(g.names), typ: t})
	return g.scope[len(g.scope)-1].name
}

func (g *generator) statements(n, depth int, inLoop bool) (out string) {
	defer func(outer int) { g.scope = g.scope[:outer] }(len(g.scope))
	for range n {
		out += g.statement(depth, inLoop) + "\n"
	}
	return out
}

func (g *generator) statement(depth int, inLoop bool) string {
	block := func(inLoop bool) string { return "{ " + g.statements(1+g.IntN(2), depth-1, inLoop) + "}" }
	switch n := g.IntN(20); {
	case n < 3:
		t := pick(g, pick(g, primitives...), pick(g, scalarTypes...))
		value := g.expr(g.narrower(t), 1)
		return fmt.Sprintf("%s %s = %s;", t, g.declare(t), value)
	case n < 5:
		return g.assignment()
	case n < 8:
		return g.guarded(g.show(tString, `"" + `+g.mixed(2)))
	case n < 15 || depth == 0:
		return g.guarded(g.exercise(pick(g, generatedMethods()...)))
	case n == 15:
		return fmt.Sprintf("if (%s) %s else %s", g.expr(tBoolean, 2), block(inLoop), block(inLoop))
	case n == 16:
		jump := pick(g, "return out.toString()", "throw new IllegalStateException()")
		if inLoop {
			jump = g.word("break continue")
		}
		return fmt.Sprintf("if (%s) %s;", g.expr(tBoolean, 1), jump)
	case n == 17:
		return fmt.Sprintf("try %s catch (%s e%d) %s finally %s", block(inLoop),
			g.word("Exception ArithmeticException IllegalArgumentException|NullPointerException"), depth, block(inLoop),
			block(inLoop))
	case n == 18:
		return fmt.Sprintf(pick(g, "for (int %s = 0; %[1]s < 3; %[1]s++) %s", "{ int %s = 0; while (%[1]s++ < 2) %s }",
			"{ int %s = 2; do %s while (--%[1]s > 0); }"), "i"+strconv.Itoa(depth), block(true))
	}
	defer func(outer int) { g.scope = g.scope[:outer] }(len(g.scope))
	elem := pick(g, scalarTypes...)
	of := g.expr(generic(pick[typ](g, "[]", "List", "Set", "Collection"), elem), 1)
	return fmt.Sprintf("for (%s %s : %s) %s", elem, g.declare(elem), of, block(true))
}

// guarded usually catches exceptions, so that the rest of the body runs.
func (g *generator) guarded(s string) string {
	if g.IntN(6) == 0 {
		return "{ " + s + " }"
	}
	return "try { " + s + ` } catch (NullPointerException x) { out.append("null!"); }` +
		` catch (IndexOutOfBoundsException x) { out.append("index!"); } catch (RuntimeException x) { out.append('!'); }`
}

func (g *generator) assignment() string {
	v := pick(g, g.scope...)
	s := v.name + " = " + g.expr(g.narrower(v.typ), 2)
	switch n := g.IntN(4); {
	case n == 0 && v.typ.unboxed().numeric():
		s = fmt.Sprintf(g.word("%s++ %s-- ++%s --%s"), v.name)
	case n == 1 && v.typ.integral():
		s = v.name + " " + pick(g, assignments[1:]...) + " " + g.expr(pick(g, primitives[:5]...), 1)
	case n == 2 && v.typ.numeric():
		s = v.name + " " + g.word("+= -= *= /= %=") + " " + g.expr(pick(g, numericTypes...), 1)
	case n < 3 && v.typ == tString:
		s = v.name + " += " + g.mixed(1)
	}
	return g.show(v.typ, s)
}

// show returns statements that log the value of an expression.
func (g *generator) show(t typ, x string) string {
	switch class, args := t.split(); {
	case class == "[]":
		return fmt.Sprintf("for (%s item : %s) out.append(item).append(',');", args[0], x)
	case t == "void":
		return x + ";"
	case strings.Contains(string(t), "Entry"):
		_, kv := args[0].split()
		return fmt.Sprintf("for (Map.Entry<%s, %s> item : %s) out.append(item.getKey()).append(item.getValue());",
			kv[0], kv[1], x)
	case !t.printable():
		x = "(" + x + ")." +
			map[typ]string{"Date": "getTime()", "Instant": "toEpochMilli()", "Calendar": "getTimeInMillis()",
				"ByteBuffer": "remaining()",
				"ChronoUnit": "between(Instant.ofEpochMilli(0), Instant.ofEpochMilli(1L << 40))"}[t]
	}
	return "out.append(" + x + ").append(';');"
}

// narrower returns a type that converts to t.
func (g *generator) narrower(t typ) typ {
	for range 3 {
		if u := pick(g, pick(g, primitives...), pick(g, boxes...)); u.convertible(t) {
			return u
		}
	}
	return t
}

// instantiate returns the receiver's type and the variables' values for a call of m.
func (g *generator) instantiate(m *method) (typ, string, bindings) {
	b := bindings{"E": pick(g, scalarTypes...), "V": pick(g, scalarTypes...)}
	class, name, _ := strings.Cut(signaturePattern.FindStringSubmatch(m.signature)[3], ".")
	return generic(typ(class), []typ{b["E"], b["V"]}[:typ(class).arity()]...), name, b
}

// exercise calls m with arguments that may select another overload, and logs the result and the mutable inputs.
func (g *generator) exercise(m *method) string {
	defer func(outer int) { g.scope = g.scope[:outer] }(len(g.scope))
	owner, name, b := g.instantiate(m)
	var before, after string
	call := g.call(m, owner, name, b, 1, func(t typ, x string) string {
		if t.scalar() || t == "RoundingMode" || t == "Charset" || t == "Regex" {
			return x
		}
		v := g.declare(t)
		g.scope = g.scope[:len(g.scope)-1]
		before, after = before+fmt.Sprintf("%s %s = %s; ", source(t), v, x), after+g.show(t, v)
		if class, kv := t.split(); class == "Map" {
			for range g.IntN(15) {
				before += fmt.Sprintf("%s.put(%s, %s); ", v, g.literal(kv[0]), g.literal(kv[1]))
			}
		} else if t == "Calendar" {
			before += fmt.Sprintf("%s.setTimeInMillis(%d000L); %[1]s.set(Calendar.MONTH, %[3]d); ", v, g.Int32(),
				g.IntN(14))
		}
		return v
	})
	result, _ := b.apply(m.result)
	return before + g.show(result, call) + after
}

// call writes a call of m. Without bind, the arguments have exactly the parameters' types.
func (g *generator) call(
	m *method, owner typ, name string, b bindings, depth int, bind func(typ, string) string,
) string {
	literals := literalsOnly.MatchString(m.signature)
	operand := func(t typ, receiver bool) (x string) {
		if t == "Object" {
			t = pick(g, pick(g, primitives...), pick(g, scalarTypes...), "Set<String>")
		} else if bind != nil && !receiver && !literals && t.primitive() {
			t = g.narrower(t)
			if name == "remove" {
				t = t.unboxed()
			}
		}
		if literals {
			x = g.safeLiteral(m, t)
		} else {
			x = g.expr(t, depth)
		}
		if bind != nil {
			x = bind(t, x)
		}
		return x
	}
	class, _ := owner.split()
	head := string(class) + "." + name
	if name == "new" {
		head = "new " + string(owner)
	} else if !m.static {
		head = "(" + operand(owner, true) + ")." + name
	}
	var args []string
	for i, p := range m.params {
		t, _ := b.apply(p)
		switch {
		case t == "Format":
			return head + "(" + g.format(depth) + ")"
		case owner == "Calendar" && t == tInt && i == 0:
			args = append(args, "Calendar."+g.word("MONTH DATE HOUR_OF_DAY MINUTE SECOND MILLISECOND"))
			if name != "set" && g.IntN(3) == 0 {
				args[0] = "Calendar." + g.word("YEAR DAY_OF_YEAR DAY_OF_WEEK")
			}
		case m.params[0] == "Regex" && t == tString:
			args = append(args, g.word(`"" "-" "<$0>" "\\$\\\\"`))
		case m.variadic && i == len(m.params)-1:
			args = append(args, operand(t, false), operand(t, false))
		default:
			args = append(args, operand(t, false))
		}
	}
	return head + "(" + strings.Join(args, ", ") + ")"
}

// safeLiteral returns an argument within the documented limits of m.
func (g *generator) safeLiteral(m *method, t typ) string {
	switch {
	case t == "Regex":
		return strconv.Quote(g.word(`a ^a , \s \d [a-c] (a|ab) \.`) + g.regex(2) + pick(g, "", "", "", "$", "|b"))
	case t == tInt:
		return strconv.Itoa(g.IntN(20) - 3)
	case t == tLong:
		return strconv.Itoa(g.IntN(2e6)-1e6) + "L"
	case t == tDouble && strings.Contains(m.signature, "pow"):
		return g.word("0.0 1.0 2.0 3.0 7.0 10.0")
	case t == tString && strings.Contains(m.signature, "Regex"):
		return g.text("a a b c ab , . 1 23 \t é 😀 - :", 8)
	case t == tString && m.static && g.IntN(4) > 0:
		return g.text("1 1 0 7 25 9 - . e f +", 3)
	}
	return g.literal(t)
}

func (g *generator) regex(depth int) (out string) {
	for range g.IntN(3) {
		atom := g.word(`a b . \d \w \W \s \S , \. [ab] [^a] [\s,:] [^\d-] [\S] é`)
		if depth > 0 && g.IntN(4) == 0 {
			atom = g.word("( (?:") + g.word("a b .") + g.regex(depth-1) + "|" + g.word(`a c \d`) + ")"
		}
		out += atom + pick(g, "", "", "*", "+", "?", "*?", "+?", "??", "{2}", "{0,2}", "{1,}")
	}
	return out
}

func (g *generator) format(depth int) string {
	verb, t := "s", pick(g, scalarTypes...)
	flags := pick(g, "", "7", "-7", ".2", "6.3")
	switch g.IntN(5) {
	case 0:
		verb = "d"
		t = pick(g, tByte, tInt, tLong, "Integer", "BigInteger")
		flags = pick(g, "", "+", ",", "08", "-+9", ",012")
	case 1:
		verb = g.word("x X")
		t = pick(g, tByte, tShort, tInt, "Long")
		flags = pick(g, "", "08", "-5", "5")
	case 2, 3:
		verb, t = "f", pick(g, tFloat, tDouble, "Double", "BigDecimal")
		flags = pick(g, "", "+", ",", "012", "-9") + pick(g, "", ".0", ".1", ".2", ".17", ".30")
	}
	return fmt.Sprintf(`"%%%%<%%%s%s>%%n", %s`, flags, verb, g.expr(t, depth))
}

func (g *generator) text(pieces string, n int) (out string) {
	for range g.IntN(n + 1) {
		out += pick(g, strings.Split(pieces, " ")...)
	}
	return strconv.Quote(out + pick(g, "", "", "", " "))
}

// mixed returns an expression whose type only the compilers know.
func (g *generator) mixed(depth int) string {
	if depth == 0 {
		t := pick(g, numericTypes...)
		return g.expr(pick(g, t, t, t.boxed()), g.IntN(2))
	}
	x, y := g.mixed(depth-1), g.mixed(g.IntN(depth))
	switch g.IntN(4) {
	case 0:
		return fmt.Sprintf("(%s %s %s %s %s)", x, g.word("+ - * / %"), y, g.word("+ - * / %"), g.mixed(0))
	case 1:
		return fmt.Sprintf("Math.%s(%s, %s)", g.word("max min"), x, y)
	}
	return fmt.Sprintf("(%s ? %s : %s)", g.expr(tBoolean, 0), x, y)
}

// expr returns an expression of exactly the type t.
func (g *generator) expr(t typ, depth int) string {
	if g.IntN(3) == 0 {
		for _, i := range g.Perm(len(g.scope)) {
			if g.scope[i].typ == t {
				return g.scope[i].name
			}
		}
	}
	if depth == 0 {
		if t.scalar() && !t.primitive() && g.IntN(25) == 0 {
			return "((" + string(t) + ") null)"
		}
		return g.literal(t)
	}
	depth--
	switch n := g.IntN(6); {
	case n == 0:
		return fmt.Sprintf("(%s ? %s : %s)", g.expr(tBoolean, depth), g.expr(t, depth), g.expr(t, depth))
	case n < 3:
		for range 60 {
			m := pick(g, generatedMethods()...)
			if class, _ := t.split(); len(m.result) > 1 && !strings.HasPrefix(string(m.result), string(class)) {
				continue
			}
			owner, name, b := g.instantiate(m)
			if result, _ := b.apply(m.result); result == t && owner != "Calendar" {
				return g.call(m, owner, name, b, depth, nil)
			}
		}
	case n < 5:
		return g.operation(t, depth)
	}
	return g.expr(t, 0)
}

func (g *generator) operation(t typ, depth int) string {
	op := ""
	x := t
	y := g.narrower(t)
	switch {
	case t == tString:
		op, y = "+", pick(g, scalarTypes...)
	case t == tBoolean && g.IntN(2) == 0:
		op = g.word("< <= > >= == !=")
		x = pick(g, numericTypes...)
		y = g.narrower(tDouble)
	case t == tBoolean:
		op = g.word("&& || & | ^ == != &&!")
	case !t.numeric():
		return g.expr(t, 0)
	case promoted(t, t) != t || g.IntN(4) == 0:
		return fmt.Sprintf("((%s) %s%s)", t, pick(g, "", "-", "+"), g.expr(pick(g, numericTypes...), depth))
	case t.integral():
		op = g.word("+ - * / % & | ^ << >> >>> &~")
	default:
		op = g.word("+ - * / %")
	}
	return fmt.Sprintf("(%s %s %s)", g.expr(x, depth), op, g.expr(y, depth))
}

func (g *generator) literal(t typ) string {
	if name := pick(g, fieldNames...); fields[name].typ == t {
		return name
	}
	n := pick(g, g.Int64N(4), g.Int64N(4), g.Int64N(300)-40, int64(g.Uint64())>>g.IntN(64))
	switch t {
	case tBoolean:
		return g.word("true false")
	case tChar:
		return g.word(`'a' 'b' 'Z' '7' '-' '\t' '\0' 'é' 'Я' '\u4e2d' '\''`)
	case tByte, tShort:
		return fmt.Sprintf("((%s) %d)", t, int32(n))
	case tInt:
		return pick(g, fmt.Sprintf("(%d)", int32(n)), fmt.Sprintf("%#x", uint32(n)))
	case tLong:
		return fmt.Sprintf("(%dL)", n)
	case tFloat, tDouble:
		return g.float(t, n)
	case tString:
		return g.text("a a b ab B - , 1 ß é Я 😀 \t", 4)
	case "BigInteger":
		return fmt.Sprintf(`new BigInteger("%d%s")`, n, pick(g, "", "", "12345678901234567890"))
	case "BigDecimal":
		return fmt.Sprintf(`new BigDecimal("%d%s")`, n, pick(g, "", ".5", ".00", ".125", "e3", "e-9"))
	case "Date":
		return fmt.Sprintf("new Date(%dL)", n>>21)
	case "Instant":
		return fmt.Sprintf("Instant.ofEpochMilli(%dL)", n>>21)
	case "Calendar":
		return "Calendar.getInstance()"
	case "StringBuilder":
		return "new StringBuilder(" + g.literal(tString) + ")"
	case "ByteBuffer":
		return "ByteBuffer.wrap(" + g.literal("byte[]") + ")"
	case "RoundingMode", "ChronoUnit", "Charset":
		return pick(g, slices.DeleteFunc(slices.Clone(fieldNames),
			func(name string) bool { return fields[name].typ != t })...)
	}
	if t.unboxed() != t {
		return fmt.Sprintf("%s.valueOf(%s)", t, g.literal(t.unboxed()))
	}
	return g.container(t)
}

func (g *generator) float(t typ, n int64) string {
	x := pick(g, float64(n), float64(n)/8, float64(n)/1000, math.Ldexp(1, g.IntN(200)-100), g.NormFloat64(),
		float64(math.Float32frombits(g.Uint32N(0x7f800000))))
	if t == tFloat {
		return "(" + strconv.FormatFloat(float64(float32(x)), 'e', -1, 32) + "f)"
	}
	return "(" + strconv.FormatFloat(pick(g, x, x, x, x, math.Float64frombits(g.Uint64N(0x7ff<<52))), 'e', -1, 64) + ")"
}

func (g *generator) container(t typ) string {
	class, args := t.split()
	if class == "Map" {
		empty := "new " + g.word("HashMap LinkedHashMap") + string(t[3:]) + "()"
		return "((" + string(t) + ") " + empty + ")"
	}
	var items []string
	for range 1 + g.IntN(5) {
		items = append(items, g.literal(args[0]))
	}
	x := strings.Join(items, ", ")
	if class == "[]" {
		return fmt.Sprintf("(new %s {%s})", t, x)
	}
	x = "Arrays.asList(" + x + ")"
	concrete := map[typ]string{"List": "ArrayList", "Set": "HashSet LinkedHashSet",
		"Collection": "ArrayList HashSet"}[class]
	if class == "Set" || g.IntN(5) > 0 {
		x = fmt.Sprintf("new %s<%s>(%s)", g.word(concrete), args[0], x)
	}
	return "((" + string(t) + ") " + x + ")"
}
