package java

import (
	"slices"
	"strconv"
	"strings"
)

// place is something that can be assigned to.
type place struct {
	get expression
	set func(f *frame, v any) error
}

// levels are the binary operators, from the loosest on.
var levels = [][]string{{"||"}, {"&&"}, {"|"}, {"^"}, {"&"}, {"==", "!="}, {"<", ">", "<=", ">=", "instanceof"}, {"<<", ">>", ">>>"}, {"+", "-"}, {"*", "/", "%"}}

var assignments = []string{"=", "+=", "-=", "*=", "/=", "%=", "&=", "|=", "^=", "<<=", ">>=", ">>>="}

func (c *compiler) expression() expression {
	defer func() { c.depth-- }()
	if !c.enter() {
		return nil
	}
	start := c.at
	e, to := c.ternary()
	t := c.tok()
	if t.kind != sign || !slices.Contains(assignments, t.text) {
		if t.text == "->" || t.text == "::" {
			c.fail("lambdas are not supported here: write a loop")
		}
		return e
	}
	if to == nil {
		c.at = start
		c.fail("this cannot be assigned to")
		return nil
	}
	c.next()
	value := c.expression()
	if t.text == "=" {
		return func(f *frame) (any, error) {
			v, err := value(f)
			if err == nil {
				err = to.set(f, v)
			}
			if err != nil {
				return nil, err
			}
			return v, nil
		}
	}
	return changed(to, strings.TrimSuffix(t.text, "="), value, false)
}

// changed is a += b and its like, and ++ and --; before gives the old value.
func changed(to *place, op string, by expression, before bool) expression {
	return func(f *frame) (any, error) {
		old, err := to.get(f)
		if err != nil {
			return nil, err
		}
		v, err := by(f)
		if err != nil {
			return nil, err
		}
		now, err := calculate(f, op, old, v)
		if err == nil {
			now = likeBefore(now, old)
			err = to.set(f, now)
		}
		if before {
			return old, err
		}
		return now, err
	}
}

func (c *compiler) ternary() (expression, *place) {
	test, to := c.binary(0)
	if !c.accept("?") {
		return test, to
	}
	then := c.expression()
	c.expect(":")
	otherwise := c.expression()
	return func(f *frame) (any, error) {
		yes, err := truth(f, test)
		switch {
		case err != nil:
			return nil, err
		case yes:
			return then(f)
		}
		return otherwise(f)
	}, nil
}

func (c *compiler) binary(level int) (expression, *place) {
	if level == len(levels) {
		return c.unary()
	}
	x, to := c.binary(level + 1)
	for n := 0; c.err == nil && slices.Contains(levels[level], c.tok().text) && c.tok().kind != quoted; n++ {
		op := c.next().text
		if n > 1000 {
			c.fail("too many operators in a row")
		}
		if op == "instanceof" {
			x, to = c.instanceOf(x), nil
			continue
		}
		y, _ := c.binary(level + 1)
		x, to = operator(op, x, y), nil
	}
	return x, to
}

func (c *compiler) instanceOf(x expression) expression {
	class, ok := c.typeName()
	if !ok {
		c.fail("a type expected")
	}
	return func(f *frame) (any, error) {
		v, err := x(f)
		return v != nil && (class == "Object" || className(v) == class), err
	}
}

func operator(op string, x, y expression) expression {
	if op == "&&" || op == "||" {
		return func(f *frame) (any, error) {
			a, err := truth(f, x)
			if err != nil || a == (op == "||") {
				return a, err
			}
			return truth(f, y)
		}
	}
	return func(f *frame) (any, error) {
		a, err := x(f)
		if err != nil {
			return nil, err
		}
		b, err := y(f)
		if err != nil {
			return nil, err
		}
		return calculate(f, op, a, b)
	}
}

func constant(v any) expression { return func(*frame) (any, error) { return v, nil } }

func (c *compiler) unary() (expression, *place) {
	defer func() { c.depth-- }()
	if !c.enter() {
		return nil, nil
	}
	t := c.tok()
	if t.kind == sign {
		switch t.text {
		case "++", "--":
			c.next()
			_, to := c.unary()
			if to == nil {
				c.fail("%s needs a variable", t.text)
				return nil, nil
			}
			return changed(to, t.text[:1], constant(int32(1)), false), nil
		case "-", "+", "!", "~":
			c.next()
			if n := c.tok(); t.text == "-" && n.kind == number {
				c.next()
				return c.postfix(c.number("-"+n.text), nil)
			}
			x, _ := c.unary()
			return func(f *frame) (any, error) {
				v, err := x(f)
				if err != nil {
					return nil, err
				}
				return negated(f, t.text, v)
			}, nil
		case "(":
			if e := c.cast(); e != nil {
				return e, nil
			}
		}
	}
	x, to := c.primary()
	return c.postfix(x, to)
}

// cast takes (type) operand; nil if it is something else in parentheses.
func (c *compiler) cast() expression {
	start := c.at
	c.next()
	typ, ok := c.typeName()
	if ok && c.accept(")") {
		t := c.tok()
		operand := t.kind == word && t.text != "instanceof" || t.kind == number || t.kind == quoted || t.kind == character || t.text == "(" || t.text == "!" || t.text == "~"
		if operand || isPrimitive(typ) && (t.text == "-" || t.text == "+") {
			x, _ := c.unary()
			return func(f *frame) (any, error) {
				v, err := x(f)
				if err != nil {
					return nil, err
				}
				return converted(v, typ)
			}
		}
	}
	c.at = start
	return nil
}

func (c *compiler) primary() (expression, *place) {
	t := c.tok()
	switch t.kind {
	case number:
		c.next()
		return c.number(t.text), nil
	case quoted:
		c.next()
		return constant(t.text), nil
	case character:
		c.next()
		return constant(char([]rune(t.text)[0])), nil
	case word:
		return c.word()
	}
	if c.accept("(") {
		e := c.expression()
		c.expect(")")
		return e, nil
	}
	c.fail("illegal start of an expression: '%s'", t.text)
	return nil, nil
}

func (c *compiler) number(s string) expression {
	lower := strings.ToLower(s)
	hex := strings.HasPrefix(strings.TrimPrefix(lower, "-"), "0x")
	switch {
	case strings.HasSuffix(lower, "l"):
		n, err := strconv.ParseInt(lower[:len(lower)-1], 0, 64)
		if err == nil {
			return constant(n)
		}
	case hex:
		n, err := strconv.ParseUint(lower, 0, 32)
		if err == nil {
			return constant(int32(uint32(n)))
		}
	case strings.HasSuffix(lower, "f"):
		x, err := strconv.ParseFloat(lower[:len(lower)-1], 32)
		if err == nil {
			return constant(float32(x))
		}
	case strings.ContainsAny(lower, ".ed"):
		x, err := strconv.ParseFloat(strings.TrimSuffix(lower, "d"), 64)
		if err == nil {
			return constant(x)
		}
	default:
		n, err := strconv.ParseInt(lower, 0, 32)
		if err == nil {
			return constant(int32(n))
		}
	}
	c.fail("the number %s is wrong or too large", s)
	return nil
}

// word takes what begins with a name: a variable, a class with one of its constants or
// functions, new, or a literal.
func (c *compiler) word() (expression, *place) {
	switch {
	case c.accept("null"):
		return constant(nil), nil
	case c.accept("true"):
		return constant(true), nil
	case c.accept("false"):
		return constant(false), nil
	case c.accept("new"):
		return c.creation(), nil
	}
	start := c.at
	if name, ok := c.classLiteral(); ok {
		return constant(name), nil
	}
	name := c.name()
	if v := c.find(name); v != nil {
		slot, typ := v.slot, v.typ
		get := func(f *frame) (any, error) { return f.vars[slot], f.step(1) }
		return get, &place{get, func(f *frame, v any) (err error) {
			f.vars[slot], err = assigned(v, typ)
			return err
		}}
	}
	if name == "udfContext" && c.udf != nil {
		return constant(c.udf), nil
	}
	for classes[name] == nil && c.is(".") && c.peek(1).kind == word {
		c.next()
		name = c.next().text
	}
	class := classes[name]
	if class == nil {
		c.at = start
		if c.peek(1).text == "(" {
			c.fail("there is no function %s here", c.tok().text)
		}
		c.fail("cannot find symbol %s", c.tok().text)
		return nil, nil
	}
	c.expect(".")
	member := c.name()
	if !c.accept("(") {
		v, ok := class.constants[member]
		if !ok {
			c.fail("%s has no %s here", name, member)
		}
		return constant(v), nil
	}
	args := c.arguments()
	call := class.functions[member]
	if call == nil {
		c.fail("%s.%s is not supported here; there are %s", name, member, class.names())
		return nil, nil
	}
	return calls(args, call), nil
}

// classLiteral takes String.class and its like, which the getters of tuples and user types want.
// They need no more than a name here. Without success nothing is taken.
func (c *compiler) classLiteral() (string, bool) {
	for n := 0; c.peek(n).kind == word && c.peek(n+1).text == "."; n += 2 {
		if t := c.peek(n + 2); t.kind == word && t.text == "class" {
			name := c.peek(n).text
			c.at += n + 3
			return name, true
		}
	}
	return "", false
}

// arguments takes what is left of (a, b).
func (c *compiler) arguments() []expression {
	var list []expression
	for !c.is(")") && c.err == nil {
		list = append(list, c.expression())
		if !c.accept(",") {
			break
		}
	}
	c.expect(")")
	return list
}

func calls(args []expression, call func(f *frame, v []any) (any, error)) expression {
	return func(f *frame) (any, error) {
		values, err := evaluate(f, args)
		if err != nil {
			return nil, err
		}
		return call(f, values)
	}
}

func evaluate(f *frame, args []expression) ([]any, error) {
	if err := f.step(1); err != nil {
		return nil, err
	}
	values := make([]any, len(args))
	for i, a := range args {
		v, err := a(f)
		if err != nil {
			return nil, err
		}
		values[i] = v
	}
	return values, f.read(values...)
}

func (c *compiler) creation() expression {
	class, ok := c.typeName()
	if c.is("[") || strings.HasSuffix(class, "[]") {
		return c.array(class)
	}
	if !ok {
		c.fail("a class expected behind new")
		return nil
	}
	c.expect("(")
	args := c.arguments()
	make := constructors[class]
	if make == nil {
		c.fail("new %s is not supported here; there are collections, StringBuilder, String, BigInteger, BigDecimal and Date", class)
		return nil
	}
	return calls(args, make)
}

// array takes new T[n] and new T[] {a, b}, behind T or T[].
func (c *compiler) array(class string) expression {
	elem := strings.TrimSuffix(class, "[]")
	if elem != class {
		c.expect("{")
		var items []expression
		for !c.is("}") && c.err == nil {
			items = append(items, c.expression())
			if !c.accept(",") {
				break
			}
		}
		c.expect("}")
		return calls(items, func(f *frame, v []any) (any, error) {
			for i := range v {
				var err error
				if v[i], err = assigned(v[i], elem); err != nil {
					return nil, err
				}
			}
			return &list{items: v, array: true}, f.room(16 * len(v))
		})
	}
	c.expect("[")
	size := c.expression()
	c.expect("]")
	return func(f *frame) (any, error) {
		v, err := size(f)
		if err != nil {
			return nil, err
		}
		n, ok := v.(int32)
		if !ok || n < 0 {
			return nil, throw("NegativeArraySizeException", "%s", text(v))
		}
		if err := f.room(16 * int(n)); err != nil {
			return nil, err
		}
		l := &list{items: make([]any, n), array: true}
		for i := range l.items {
			l.items[i] = zero(elem)
		}
		return l, nil
	}
}

// postfix takes calls of methods, indexes, ++ and -- behind an operand.
func (c *compiler) postfix(x expression, to *place) (expression, *place) {
	for c.err == nil {
		switch {
		case c.accept("."):
			x, to = c.member(x), nil
		case c.accept("["):
			index := c.expression()
			c.expect("]")
			to = element(x, index)
			x = to.get
		case (c.is("++") || c.is("--")) && to != nil:
			return changed(to, c.next().text[:1], constant(int32(1)), true), nil
		default:
			return x, to
		}
	}
	return x, to
}

func element(of, index expression) *place {
	find := func(f *frame) (*list, int, error) {
		v, err := of(f)
		if err != nil {
			return nil, 0, err
		}
		at, err := index(f)
		if err != nil {
			return nil, 0, err
		}
		l, ok := v.(*list)
		if !ok {
			return nil, 0, wrongType(v, "array")
		}
		i, err := whole(at)
		if err != nil || i < 0 || int(i) >= len(l.items) {
			return nil, 0, throw("ArrayIndexOutOfBoundsException", "Index %s out of bounds for length %d", text(at), len(l.items))
		}
		return l, int(i), nil
	}
	return &place{
		get: func(f *frame) (any, error) {
			l, i, err := find(f)
			if err != nil {
				return nil, err
			}
			return l.items[i], f.step(1)
		},
		set: func(f *frame, v any) error {
			l, i, err := find(f)
			if err == nil {
				l.items[i] = v
			}
			return err
		},
	}
}

func (c *compiler) member(x expression) expression {
	name := c.name()
	if !c.accept("(") {
		if name != "length" {
			c.fail("there is no field %s here", name)
		}
		return func(f *frame) (any, error) {
			v, err := x(f)
			if err != nil {
				return nil, err
			}
			l, ok := v.(*list)
			if !ok {
				return nil, wrongType(v, "array")
			}
			return int32(len(l.items)), nil
		}
	}
	args := c.arguments()
	if !methodNames[name] {
		c.fail("the method %s is not supported here", name)
		return nil
	}
	return func(f *frame) (any, error) {
		on, err := x(f)
		if err != nil {
			return nil, err
		}
		given, err := evaluate(f, args)
		if err != nil {
			return nil, err
		}
		if on == nil {
			return nil, throw("NullPointerException", "Cannot invoke \"%s\" because the value is null", name)
		}
		return invoke(f, on, name, given)
	}
}
