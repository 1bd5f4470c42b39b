package java

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// compiler parses and type-checks a body in one pass.
type compiler struct {
	src         string
	tokens      []token
	at          int
	signature   *Signature
	scope       []variable
	inScope     map[string]int // the positions in scope, by name
	vars        int
	depth       int
	path        path
	blanks      int        // number of variables declared without an initializer so far
	foldedChars int        // the total length of the strings that were concatenated at compile time
	loop        *loopExits // the exits of the innermost loop
}

// variable is a local variable or an argument.
type variable struct {
	name     string
	typ      typ
	slot     int
	final    bool
	constant any    // the value, if this is a final variable with a constant initializer (JLS 4.12.4)
	blank    uint64 // the variable's bit in path.unassigned; 0 if it has an initializer
}

// path is what the compiler knows about control flow at one point of the body. reachable says whether execution can get
// there (JLS 14.22). unassigned has a bit for each variable that may not have been assigned yet (JLS 16).
type path struct {
	reachable  bool
	unassigned uint64
}

func (p path) join(q path) path { return path{p.reachable || q.reachable, p.unassigned | q.unassigned} }

type loopExits struct{ breaks, continues path }

// depthMax limits the nesting of statements and expressions in a function body.
const depthMax = 100

var reserved = strings.Fields("if else for while do return break continue new throw null true false int long short " +
	"byte char float double boolean final try catch finally switch case default class interface static void this " +
	"super instanceof synchronized assert import package goto enum")

func (c *compiler) fail(format string, args ...any) {
	raise(&SyntaxError{Line: lineOf(c.src, c.peek(0).start), Text: fmt.Sprintf(format, args...)})
}

func (c *compiler) peek(n int) token { return c.tokens[min(c.at+n, len(c.tokens)-1)] }

func (c *compiler) next() token { c.at++; return c.peek(-1) }

func (c *compiler) is(text string) bool { return c.peek(0).text == text }

func (c *compiler) accept(text string) bool {
	if !c.is(text) {
		return false
	}
	c.at++
	return true
}

func (c *compiler) expect(text string) {
	switch {
	case c.accept(text):
	case c.is("->") || c.is("::"):
		c.fail("lambdas and method references are not supported: write a loop")
	case c.is("instanceof"):
		c.fail("'instanceof' is not supported")
	default:
		c.fail("'%s' expected, not '%s'", text, c.peek(0).text)
	}
}

func (c *compiler) name() string {
	if t := c.peek(0); slices.Contains(reserved, t.text) {
		c.fail("'%s' is not supported here", t.text)
	} else if t.kind != word {
		c.fail("a name expected, not '%s'", t.text)
	}
	return c.next().text
}

// declare adds a variable to the current scope and returns its slot.
func (c *compiler) declare(v variable) int {
	if c.find(v.name) != nil {
		c.fail("variable %s is already defined", v.name)
	}
	v.slot = c.vars
	c.inScope[v.name] = len(c.scope)
	c.scope = append(c.scope, v)
	c.vars = c.vars + 1
	return v.slot
}

func (c *compiler) find(name string) *variable {
	if i, ok := c.inScope[name]; ok {
		return &c.scope[i]
	}
	return nil
}

// nest opens a scope and returns the function that closes it.
func (c *compiler) nest() func() {
	c.depth++
	if c.depth > depthMax {
		c.fail("nests deeper than %d levels", depthMax)
	}
	outer := len(c.scope)
	return func() {
		for _, v := range c.scope[outer:] {
			delete(c.inScope, v.name)
		}
		c.scope = c.scope[:outer]
		c.depth--
	}
}

// class consumes the name of a primitive type or a supported class. It returns "" if there is none.
func (c *compiler) class() (found typ) {
	name := c.peek(0).text
	if typ(name).primitive() {
		return typ(c.next().text)
	}
	length := 0
	for n := 0; c.peek(n).kind == word && c.find(c.peek(0).text) == nil && n < 16; n += 2 {
		if t, ok := classes[name]; ok {
			found, length = t, n+1
		}
		if c.peek(n+1).text != "." {
			break
		}
		name += "." + c.peek(n+2).text
	}
	c.at += length
	return found
}

// unknown fails with a "cannot find symbol" error for the possibly qualified name at the current token.
func (c *compiler) unknown() {
	name := c.name()
	for c.accept(".") {
		name += "." + c.next().text
	}
	c.fail("cannot find symbol %s: it is not a variable or a supported class", name)
}

// atType reports whether a type starts here, as opposed to an expression such as Math.PI.
func (c *compiler) atType() bool {
	defer func(at int) { c.at = at }(c.at)
	return c.class() != "" && !c.is(".")
}

func (c *compiler) typ() typ {
	defer c.nest()()
	t := c.class()
	if t == "" {
		c.unknown()
	}
	if t.arity() > 0 && !c.is("<") {
		c.fail("the raw type %s is not supported: add type arguments", t)
	}
	return c.dimensions(c.typeArguments(t))
}

func (c *compiler) dimensions(t typ) typ {
	for ; c.is("[") && c.peek(1).text == "]"; c.at += 2 {
		t += "[]"
		if strings.Count(string(t), "[") > depthMax {
			c.fail("nests deeper than %d levels", depthMax)
		}
	}
	return t
}

func (c *compiler) typeArguments(class typ) typ {
	args := make([]typ, class.arity())
	for i := range args {
		c.expect("<,"[i : i+1])
		args[i] = c.typ()
		if args[i].primitive() {
			c.fail("%s cannot be a type argument: write %s", args[i], args[i].boxed())
		}
	}
	if len(args) > 0 && strings.HasPrefix(c.peek(0).text, ">>") {
		c.tokens[c.at].text = c.tokens[c.at].text[1:]
	} else if len(args) > 0 {
		c.expect(">")
	}
	return generic(class, args...)
}

func sequence(list []statement) statement {
	return func(f *frame) flow {
		for _, s := range list {
			f.step(1)
			if how := s(f); how != completed {
				return how
			}
		}
		return completed
	}
}

// statements compiles up to the closing token.
func (c *compiler) statements(closing string) statement {
	defer c.nest()()
	var list []statement
	for !c.accept(closing) {
		if !c.path.reachable {
			c.fail("unreachable statement")
		}
		if c.is("final") || c.atType() {
			list = append(list, c.declaration(c.accept("final"), c.typ()))
			c.expect(";")
		} else {
			list = append(list, c.statement())
		}
	}
	return sequence(list)
}

func (c *compiler) block() statement {
	c.expect("{")
	return c.statements("}")
}

func (c *compiler) statement() statement {
	defer c.nest()()
	var s statement
	switch {
	case c.is("{"):
		return c.block()
	case c.accept("if"):
		return c.branch()
	case c.accept("while"):
		return c.whileLoop(c.condition(), sequence(nil))
	case c.accept("for"):
		return c.forLoop()
	case c.accept("try"):
		return c.try()
	case c.is(";"):
		s = sequence(nil)
	case c.accept("do"):
		s = c.doLoop()
	case c.is("return") || c.is("throw") || c.is("break") || c.is("continue"):
		s = c.jump(c.next().text)
		c.path = path{}
	default:
		s = c.effect()
	}
	c.expect(";")
	return s
}

// effect compiles an expression statement.
func (c *compiler) effect() statement {
	x := c.expression()
	if !x.effect {
		c.expect(";")
		c.fail("not a statement")
	}
	return func(f *frame) flow { x.eval(f); return completed }
}

func (c *compiler) effects() statement {
	list := []statement{c.effect()}
	for c.accept(",") {
		list = append(list, c.effect())
	}
	return sequence(list)
}

func (c *compiler) jump(keyword string) statement {
	switch {
	case keyword == "return":
		x := c.expression()
		t := javaType(c.signature.Returns)
		if x.typ.primitive() {
			t = t.unboxed() // unbox the result type, so that `return 0` can widen to a bigint
		}
		x = c.assigned(x, t)
		return func(f *frame) flow { f.result = x.eval(f); return returned }
	case keyword == "throw":
		x := c.assigned(c.expression(), "RuntimeException")
		return func(f *frame) flow { raise(notNull(x.eval(f)).(*Exception)); return completed }
	case c.loop == nil:
		c.fail("%s outside of a loop", keyword)
	case keyword == "break":
		c.loop.breaks = c.loop.breaks.join(c.path)
		return func(*frame) flow { return broken }
	}
	c.loop.continues = c.loop.continues.join(c.path)
	return func(*frame) flow { return continued }
}

func (c *compiler) declaration(final bool, t typ) statement {
	var list []statement
	for more := true; more; more = c.accept(",") {
		v := variable{name: c.name(), typ: c.dimensions(t), final: final}
		if !c.accept("=") {
			c.blanks++
			if final || c.blanks > 64 {
				c.fail("variable %s needs an initial value", v.name)
			}
			v.blank = 1 << (c.blanks - 1)
			c.path.unassigned |= v.blank
			c.declare(v)
			continue
		}
		x := c.initializer(v.typ)
		if final && (v.typ.primitive() || v.typ == tString) {
			v.constant = x.constant
		}
		slot := c.declare(v)
		list = append(list, func(f *frame) flow { f.vars[slot] = x.eval(f); return completed })
	}
	return sequence(list)
}

func (c *compiler) condition() operand {
	c.expect("(")
	x := c.assigned(c.expression(), tBoolean)
	c.expect(")")
	return x
}

func (c *compiler) branch() statement {
	test := c.condition()
	before := c.path
	then := c.statement()
	otherwise := sequence(nil)
	after := c.path
	c.path = before
	if c.accept("else") {
		otherwise = c.statement()
	}
	c.path = c.path.join(after)
	return func(f *frame) flow {
		if test.eval(f).(bool) {
			return then(f)
		}
		return otherwise(f)
	}
}

// loopBody compiles the body of a loop. It also returns the flow state after the loop as reached through break
// statements.
func (c *compiler) loopBody() (statement, path) {
	defer func(outer *loopExits) { c.loop = outer }(c.loop)
	c.loop = &loopExits{}
	body := c.statement()
	c.path = c.path.join(c.loop.continues)
	return body, c.loop.breaks
}

// repeat runs body for as long as more returns true.
func repeat(f *frame, body statement, more func(first bool) bool) flow {
	for first := true; more(first); first = false {
		f.step(1)
		switch body(f) {
		case returned:
			return returned
		case broken:
			return completed
		}
	}
	return completed
}

func (c *compiler) whileLoop(test operand, update statement) statement {
	if test.constant == false {
		c.fail("unreachable statement")
	}
	before := c.path
	body, breaks := c.loopBody()
	c.path = breaks
	if test.constant != true {
		c.path = breaks.join(before)
	}
	return func(f *frame) flow {
		return repeat(f, body, func(first bool) bool {
			if !first {
				update(f)
			}
			return test.eval(f).(bool)
		})
	}
}

func (c *compiler) doLoop() statement {
	body, breaks := c.loopBody()
	c.expect("while")
	test := c.condition()
	if test.constant == true {
		c.path = path{}
	}
	c.path = c.path.join(breaks)
	return func(f *frame) flow {
		return repeat(f, body, func(first bool) bool { return first || test.eval(f).(bool) })
	}
}

func (c *compiler) forLoop() statement {
	c.expect("(")
	first := sequence(nil)
	test := constant(tBoolean, true)
	update := sequence(nil)
	if c.is("final") || c.atType() {
		final := c.accept("final")
		t := c.typ()
		if c.peek(1).text == ":" {
			return c.forEach(variable{name: c.name(), typ: t, final: final})
		}
		first = c.declaration(final, t)
	} else if !c.is(";") {
		first = c.effects()
	}
	c.expect(";")
	if !c.is(";") {
		test = c.assigned(c.expression(), tBoolean)
	}
	before := c.path
	c.expect(";")
	if !c.is(")") {
		update = c.effects()
	}
	c.expect(")")
	c.path = before
	return sequence([]statement{first, c.whileLoop(test, update)})
}

func (c *compiler) forEach(v variable) statement {
	c.expect(":")
	of := c.expression()
	c.expect(")")
	class, args := of.typ.split()
	if (class != "[]" && !class.extends("Collection")) || len(args) == 0 {
		c.fail("for-each is not applicable to %s", of.typ)
	}
	slot := c.declare(v)
	before := c.path
	item := c.assigned(operand{typ: args[0], eval: func(f *frame) any { return f.vars[slot] }}, v.typ)
	body, _ := c.loopBody()
	c.path = before
	return func(f *frame) flow {
		next := notNull(of.eval(f)).(collection).iterator(f)
		return repeat(f, body, func(bool) (more bool) {
			f.vars[slot], more = next()
			if more {
				f.vars[slot] = item.eval(f)
			}
			return more
		})
	}
}

// catching runs s and returns the exception that it threw, if any.
func catching(f *frame, s statement) (how flow, e *Exception) {
	if err := attempt(func() { how = s(f) }); err != nil && !errors.As(err, &e) {
		raise(err)
	} else if e != nil {
		f.step(100)
		f.allocate(len(e.message))
	}
	return how, e
}

func (c *compiler) try() statement {
	if c.is("(") {
		c.fail("try-with-resources is not supported")
	}

	before := c.path
	s := c.block()
	if !c.is("finally") {
		c.expect("catch")
		c.at--
	}
	s = c.catches(s, before)

	if !c.accept("finally") {
		return s
	}

	// The finally block can be entered from anywhere in the try block, so it is compiled with the path from before the
	// try.
	after := c.path
	c.path = before
	finally := c.block()
	c.path = path{after.reachable && c.path.reachable, after.unassigned & c.path.unassigned}

	return func(f *frame) flow {
		how, e := catching(f, s)
		result := f.result
		if override := finally(f); override != completed {
			return override
		}
		f.result = result
		if e != nil {
			raise(e)
		}
		return how
	}
}

func (c *compiler) catches(body statement, before path) statement {
	var caught []typ
	var handlers []func(*frame, *Exception) flow // one per element of caught
	for c.accept("catch") {
		leave := c.nest()
		after := c.path

		c.expect("(")
		v := variable{final: c.accept("final")}
		first := len(caught)
		for more := true; more; more = c.accept("|") {
			v.typ = c.typ()
			if !v.typ.extends("Throwable") || slices.ContainsFunc(caught, v.typ.extends) {
				c.fail("%s is not an exception or has already been caught", v.typ)
			}
			caught = append(caught, v.typ)
		}
		v.name = c.name()
		if len(caught) > first+1 {
			v.typ, v.final = "RuntimeException", true
		}
		c.expect(")")

		c.path = before
		slot := c.declare(v)
		handler := c.block()
		for len(handlers) < len(caught) {
			handlers = append(handlers, func(f *frame, e *Exception) flow { f.vars[slot] = e; return handler(f) })
		}
		c.path = c.path.join(after)
		leave()
	}

	return func(f *frame) flow {
		how, e := catching(f, body)
		if e == nil {
			return how
		}
		i := slices.IndexFunc(caught, e.class.extends)
		if i < 0 {
			raise(e)
		}
		return handlers[i](f, e)
	}
}
