package java

import (
	"slices"
	"strings"
)

// operand is a compiled expression.
type operand struct {
	typ      typ
	eval     expression
	constant any  // its value, if it is a constant expression (JLS 15.29)
	effect   bool // it is allowed as a statement, like an assignment or a call
	poly     bool // it is a conditional like `c ? 1 : null`, whose one branch is boxed
	// place is set if the operand can be assigned to, that is, if it is a variable or an array element. It works in two
	// steps, to follow Java's order of evaluation for a[i] = x. Calling place evaluates a and i. Calling the function
	// that it returns checks for a null array and an index out of bounds, and yields the address. Java evaluates x
	// between the two steps.
	place func(f *frame) func() *any
}

// levels are the binary operators by increasing precedence.
var levels = [][]string{{"||"}, {"&&"}, {"|"}, {"^"}, {"&"}, {"==", "!="}, {"<", ">", "<=", ">="},
	{"<<", ">>", ">>>"}, {"+", "-"}, {"*", "/", "%"}}

var assignments = strings.Fields("= += -= *= /= %= &= |= ^= <<= >>= >>>=")

func constant(t typ, v any) operand {
	return operand{typ: t, constant: v, eval: func(*frame) any { return v }}
}

// folded returns an operand that computes eval. If all inputs are constants, it evaluates eval at compile time and
// returns a constant, unless the evaluation throws.
func folded(t typ, eval expression, inputs ...operand) operand {
	x := operand{typ: t, eval: eval}
	if (t.primitive() || t == tString) && !slices.ContainsFunc(inputs,
		func(in operand) bool { return in.constant == nil }) {
		_ = attempt(func() { x = constant(t, eval(&frame{Env: Env{Steps: bodyMax, Bytes: 4 << 10}})) })
	}
	return x
}

// converted converts x to type t. The caller must have checked that the conversion is legal. Boxing needs no work at
// run time, because boxed and primitive values have the same representation.
func converted(x operand, t typ) operand {
	if !t.primitive() || t == x.typ {
		out := operand{typ: t, eval: x.eval}
		if t == x.typ {
			out.constant = x.constant
		}
		return out
	}
	return folded(t, func(f *frame) any { f.step(1); return cast(notNull(x.eval(f)), t) }, x)
}

// assigned applies assignment conversion (JLS 5.2).
func (c *compiler) assigned(x operand, t typ) operand {
	if to := t.unboxed(); x.constant != nil && x.typ.subtype(tInt) && to.subtype(tInt) && to != tInt &&
		integer(cast(x.constant, to)) == integer(x.constant) {
		x = converted(x, to)
	}
	if !x.typ.convertible(t) {
		c.fail("incompatible types: %s cannot be converted to %s", x.typ, t)
	}
	return converted(x, t)
}

func (c *compiler) expression() operand {
	defer c.nest()()
	if v := c.find(c.peek(0).text); v != nil && !v.final && c.peek(1).text == "=" {
		c.at += 2
		x := c.assigned(c.expression(), v.typ)
		slot := v.slot
		c.path.unassigned &^= v.blank
		return operand{typ: v.typ, effect: true, eval: func(f *frame) any {
			f.step(1)
			f.vars[slot] = x.eval(f)
			return f.vars[slot]
		}}
	}
	to := c.conditional()
	if !slices.Contains(assignments, c.peek(0).text) {
		return to
	}
	if op := c.next().text; op != "=" {
		return c.compound(to, strings.TrimSuffix(op, "="), c.expression(), false)
	}
	c.assignable(to)
	x := c.assigned(c.expression(), to.typ)
	return operand{typ: to.typ, effect: true, eval: func(f *frame) any {
		at := to.place(f)
		v := x.eval(f)
		*at() = v
		return v
	}}
}

func (c *compiler) assignable(x operand) {
	if x.place == nil {
		c.fail("only an array element or a variable that is not final can be assigned")
	}
}

// compound compiles `to op= by`. With postfix, the result is the old value.
func (c *compiler) compound(to operand, op string, by operand, postfix bool) operand {
	c.assignable(to)
	old := c.vars // Allocate a slot for the old value. One slot is enough, because functions cannot recurse.
	c.vars++
	x := c.operator(op, operand{typ: to.typ, eval: func(f *frame) any { return f.vars[old] }}, by)
	if to.typ.numeric() && x.typ.numeric() {
		x = converted(x, to.typ)
	}
	x = c.assigned(x, to.typ)
	return operand{typ: to.typ, effect: true, eval: func(f *frame) any {
		at := to.place(f)()
		f.vars[old] = *at
		*at = x.eval(f)
		if postfix {
			return f.vars[old]
		}
		return *at
	}}
}

// increment compiles ++ and --. Unlike += 1, these operators also work on a boxed Byte, Short or Character.
func (c *compiler) increment(to operand, op string, postfix bool) operand {
	t := to.typ
	if !t.unboxed().numeric() {
		c.fail("bad operand type %s for operator %s", t, op)
	}
	one := constant(tInt, int32(1))
	to.typ = t.unboxed()
	if t != to.typ && to.place != nil {
		place := to.place
		to.place = func(f *frame) func() *any { at := place(f); notNull(*at()); return at }
	}
	x := c.compound(to, op[:1], one, postfix)
	x.typ = t
	return x
}

func (c *compiler) conditional() operand {
	test := c.binary(0)
	if !c.accept("?") {
		return test
	}
	defer c.nest()()
	test = c.assigned(test, tBoolean)
	before := c.path
	x := c.expression()
	c.expect(":")
	after := c.path
	c.path = before
	y := c.conditional()
	c.path = c.path.join(after)
	t := c.conditionalType(x, y)
	boxedWithNull := t != t.unboxed() && (x.typ == tNull || y.typ == tNull)
	poly := x.poly || y.poly || boxedWithNull
	x, y = converted(x, t), converted(y, t)
	out := folded(t, func(f *frame) any {
		f.step(1)
		if test.eval(f).(bool) {
			return x.eval(f)
		}
		return y.eval(f)
	}, test, x, y)
	out.poly = poly
	return out
}

// conditionalType returns the type of `c ? x : y` (JLS 15.25).
func (c *compiler) conditionalType(x, y operand) typ {
	a, b := x.typ.unboxed(), y.typ.unboxed()
	fits := func(k operand, t typ) bool {
		return k.typ == tInt && k.constant != nil && t.subtype(tInt) && integer(cast(k.constant,
			t)) == integer(k.constant)
	}

	switch {
	case x.typ == y.typ && a != "void":
		return x.typ
	case a == tNull && b != "void":
		return b.boxed()
	case b == tNull && a != "void":
		return a.boxed()
	case x.poly || y.poly:
		// Whether null is unboxed here depends on the context of the expression.
		c.fail("a nested conditional that mixes null, %s and %s is not supported: use if", x.typ, y.typ)
	case a == b && a != "void", a.numeric() && fits(y, a), a == tShort && b == tByte:
		return a
	case b.numeric() && fits(x, b), a == tByte && b == tShort:
		return b
	case a.numeric() && b.numeric():
		return promoted(a, b)
	case a != b && a.subtype(b):
		return b
	case a != b && b.subtype(a):
		return a
	}

	c.fail("a conditional with the types %s and %s is not supported", x.typ, y.typ)
	return ""
}

func (c *compiler) binary(level int) operand {
	if level == len(levels) {
		return c.unary()
	}
	x := c.binary(level + 1)
	for slices.Contains(levels[level], c.peek(0).text) {
		op := c.next().text
		before := c.path
		x = c.operator(op, x, c.binary(level+1))
		if op == "&&" || op == "||" {
			c.path = before
		}
	}
	return x
}

func (c *compiler) operator(op string, x, y operand) operand {
	a, b := x.typ.unboxed(), y.typ.unboxed()
	equality := op == "==" || op == "!="
	apply := func(result, left, right typ, do func(f *frame, a, b any) any) operand {
		x, y := converted(x, left), converted(y, right)
		return folded(result, func(f *frame) any { f.step(1); return do(f, x.eval(f), y.eval(f)) }, x, y)
	}
	calculated := func(_ *frame, a, b any) any { return calculate(op, a, b) }

	switch {
	case op == "+" && (a == tString || b == tString):
		for _, t := range []typ{a, b} {
			if !t.printable() && t != tNull {
				c.fail("%s.toString() is not supported", t)
			}
		}
		return c.concatenation(x, y)
	case equality && !x.typ.primitive() && !y.typ.primitive() && a != "void" && b != "void":
		if a != tNull && b != tNull {
			c.fail("%s between %s and %s compares identity, which is not supported: use equals", op, x.typ, y.typ)
		}
		return apply(tBoolean, x.typ, y.typ, func(_ *frame, a, b any) any {
			return (a == nil && b == nil) == (op == "==")
		})
	case a == tBoolean && b == tBoolean && (op == "&&" || op == "||"):
		x, y := converted(x, a), converted(y, b)
		return folded(a, func(f *frame) any {
			f.step(1)
			if x.eval(f) == (op == "||") {
				return op == "||"
			}
			return y.eval(f)
		}, x, y)
	case a == tBoolean && b == tBoolean && (equality || op == "&" || op == "|" || op == "^"):
		return apply(a, a, b, calculated)
	case !a.numeric() || !b.numeric() || op == "&&" || op == "||":
	case equality || slices.Contains(levels[6], op):
		return apply(tBoolean, promoted(a, b), promoted(a, b), calculated)
	case slices.Contains(levels[7], op):
		t := promoted(a, a)
		if a.integral() && b.integral() {
			return apply(t, t, t, calculated)
		}
	case (a.integral() && b.integral()) || strings.Contains("+-*/%", op):
		t := promoted(a, b)
		return apply(t, t, t, calculated)
	}

	c.fail("bad operand types %s and %s for operator %s", x.typ, y.typ, op)
	return operand{}
}

// foldedCharsPerByte keeps the constants of a compiled body in proportion to its source.
const foldedCharsPerByte = 16

func (c *compiler) concatenation(x, y operand) operand {
	// Convert the left operand to a string before evaluating the right one, which may modify it.
	eval := func(f *frame) any { f.step(1); return f.print(f.text(x.eval(f)), y.eval(f)) }
	if c.foldedChars > foldedCharsPerByte*len(c.src) {
		return operand{typ: tString, eval: eval}
	}
	out := folded(tString, eval, x, y)
	s, _ := out.constant.(str)
	c.foldedChars += len(s)
	return out
}

func (c *compiler) unary() operand {
	defer c.nest()()
	switch op := c.peek(0).text; op {
	case "++", "--":
		c.at++
		return c.increment(c.unary(), op, false)
	case "!":
		c.at++
		return c.operator("^", c.assigned(c.unary(), tBoolean), constant(tBoolean, true))
	case "~":
		c.at++
		return c.operator("^", c.unary(), constant(tInt, int32(-1)))
	case "+":
		c.at++
		return c.operator("*", c.unary(), constant(tInt, int32(1)))
	case "-":
		c.at++
		if c.peek(0).kind == number {
			return c.operator("*", c.number(true), constant(tInt, int32(-1)))
		}
		return c.operator("*", c.unary(), constant(tInt, int32(-1)))
	case "(":
		c.at++
		if c.atType() {
			return c.cast()
		}
		c.at--
	}

	return c.postfix(c.primary())
}

func (c *compiler) cast() operand {
	t := c.typ()
	c.expect(")")
	x := c.unary()
	if !x.typ.convertible(t) && (!x.typ.numeric() || !t.numeric()) {
		c.fail("a cast from %s to %s is not supported", x.typ, t)
	}
	return converted(x, t)
}

func (c *compiler) number(negated bool) operand {
	v := numberLiteral(c.peek(0).text, negated)
	if v == nil {
		c.fail("the number %s is wrong or too large", c.peek(0).text)
	}
	c.at++
	return constant(primitiveOf(v), v)
}

func (c *compiler) primary() operand {
	t := c.peek(0)
	switch {
	case t.kind == number:
		return c.number(false)
	case t.kind == quoted:
		return constant(tString, c.next().value)
	case t.kind == character:
		return constant(tChar, c.next().value[0])
	case c.accept("null"):
		return constant(tNull, nil)
	case c.accept("true") || c.accept("false"):
		return constant(tBoolean, t.text == "true")
	case c.accept("new"):
		return c.creation()
	case c.accept("("):
		x := c.expression()
		c.expect(")")
		x.effect = false
		return x
	case t.kind != word:
		c.fail("illegal start of an expression: '%s'", t.text)
	case c.find(t.text) != nil:
		return c.variable(*c.find(c.next().text))
	case c.accept("udfContext"):
		return operand{typ: "UDFContext", eval: constant("", c.signature).eval}
	}

	class := c.class()
	if class == "" {
		c.unknown()
	}
	c.expect(".")
	if c.accept("class") {
		return operand{typ: generic("Class", class.boxed()), eval: constant("", class).eval}
	}

	name := c.name()
	if c.is("(") {
		return c.call(class, name, nil)
	}
	field, ok := fields[string(class)+"."+name]
	if !ok {
		c.fail("the field %s.%s is not supported", class, name)
	}
	return field
}

func (c *compiler) variable(v variable) operand {
	if c.path.unassigned&v.blank != 0 {
		c.fail("variable %s might not have been initialized", v.name)
	}
	if v.constant != nil {
		return constant(v.typ, v.constant)
	}
	x := operand{typ: v.typ, eval: func(f *frame) any { return f.vars[v.slot] }}
	if !v.final {
		x.place = func(f *frame) func() *any { return func() *any { return &f.vars[v.slot] } }
	}
	return x
}

func (c *compiler) creation() operand {
	t := c.class()
	switch {
	case t == "":
		c.unknown()
	case t.arity() > 0 && c.is("(") && c.peek(1).text == ")":
		t += "<>" // treat new ArrayList() like new ArrayList<>(); it is empty, so that is safe
	case t.arity() > 0 && c.is("("):
		c.fail("the raw type %s is not supported: add type arguments", t)
	case t.arity() > 0 && c.is("<") && c.peek(1).text == ">":
		t, c.at = t+"<>", c.at+2
	default:
		t = c.typeArguments(t)
	}

	if !c.is("[") {
		return c.call(t, "new", nil)
	}
	if c.peek(1).text == "]" {
		t = c.dimensions(t)
		c.expect("{")
		c.at--
		return c.initializer(t)
	}

	c.at++
	length := c.assigned(c.expression(), tInt)
	c.expect("]")
	if c.is("[") || strings.Contains(string(t), "<") {
		c.fail("creating a multidimensional or generic array is not supported")
	}

	return operand{typ: t + "[]", eval: func(f *frame) any {
		n := int(length.eval(f).(int32))
		if n < 0 {
			throw("NegativeArraySizeException", "%d", n)
		}
		f.allocate(16 * n)
		return &list{items: slices.Repeat([]any{zero(t)}, n)}
	}}
}

// initializer compiles the initial value of a variable or array element.
func (c *compiler) initializer(t typ) operand {
	defer c.nest()()
	class, elem := t.split()
	if class != "[]" || !c.accept("{") {
		return c.assigned(c.expression(), t)
	}
	var items []operand
	for more := true; more && !c.is("}"); more = c.accept(",") {
		items = append(items, c.initializer(elem[0]))
	}
	c.expect("}")
	return arrayOf(t, items)
}

func arrayOf(t typ, items []operand) operand {
	return operand{typ: t, eval: func(f *frame) any {
		f.allocate(48 + 16*len(items))
		l := &list{items: make([]any, len(items))}
		for i, x := range items {
			l.items[i] = x.eval(f)
		}
		return l
	}}
}

func (c *compiler) postfix(x operand) operand {
	for {
		class, args := x.typ.split()
		switch {
		case c.accept("."):
			name := c.name()
			of := x
			if c.is("(") {
				x = c.call(x.typ, name, &of)
			} else if class == "[]" && name == "length" {
				x = operand{typ: tInt, eval: func(f *frame) any { return int32(notNull(of.eval(f)).(*list).size()) }}
			} else {
				c.fail("the field %s.%s is not supported", x.typ, name)
			}
		case class == "[]" && c.accept("["):
			x = element(args[0], x, c.assigned(c.expression(), tInt))
			c.expect("]")
		case c.is("++") || c.is("--"):
			return c.increment(x, c.next().text, true)
		default:
			return x
		}
	}
}

func element(t typ, array, index operand) operand {
	place := func(f *frame) func() *any {
		f.step(1)
		v := array.eval(f)
		i := index.eval(f).(int32)
		return func() *any {
			l := notNull(v).(*list)
			checkIndex("ArrayIndexOutOfBoundsException", i, len(l.items))
			return &l.items[i]
		}
	}
	return operand{typ: t, place: place, eval: func(f *frame) any { return *place(f)() }}
}
