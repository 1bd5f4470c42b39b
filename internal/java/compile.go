package java

import (
	"fmt"
	"slices"
	"strings"
)

// variable is a local variable or an argument.
type variable struct {
	name string
	slot int
	typ  string // simple name of its type; "": any
}

// compiler reads a body and makes functions of it. The first error sticks.
type compiler struct {
	src    string
	tokens []token
	at     int
	scope  []variable
	vars   int
	depth  int
	loops  int
	err    error
	udf    *context
}

// depthMax bounds how deep a body nests.
const depthMax = 100

func (c *compiler) fail(format string, args ...any) {
	if c.err == nil {
		c.err = &SyntaxError{Line: lineOf(c.src, min(c.tokens[c.at].start, len(c.src))), Text: fmt.Sprintf(format, args...)}
		c.at = len(c.tokens) - 1
	}
}

func (c *compiler) tok() token { return c.tokens[c.at] }

func (c *compiler) peek(n int) token { return c.tokens[min(c.at+n, len(c.tokens)-1)] }

func (c *compiler) next() token {
	t := c.tok()
	if c.at < len(c.tokens)-1 {
		c.at++
	}
	return t
}

// is tells whether the token in hand is a sign or a word.
func (c *compiler) is(text string) bool {
	t := c.tok()
	return (t.kind == sign || t.kind == word) && t.text == text
}

func (c *compiler) accept(text string) bool {
	if !c.is(text) {
		return false
	}
	c.next()
	return true
}

func (c *compiler) expect(text string) {
	if !c.accept(text) {
		c.fail("'%s' expected, not '%s'", text, c.tok().text)
	}
}

func (c *compiler) name() string {
	if t := c.tok(); t.kind != word || slices.Contains(reserved, t.text) {
		c.fail("a name expected, not '%s'", t.text)
		return ""
	}
	return c.next().text
}

var reserved = strings.Fields("if else for while do return break continue new throw null true false int long short byte char float double boolean " +
	"final try catch finally switch case default class interface static void this super instanceof synchronized assert import package goto enum")

// refusals are statements of Java that bodies cannot have here, and what to write instead.
var refusals = map[string]string{
	"try": "let the exception end the query, or test the value before", "switch": "write if and else", "synchronized": "there are no threads",
	"class": "write the code where it is used", "interface": "write the code where it is used", "assert": "write if and throw", "import": "write the whole name of the class",
}

func (c *compiler) declare(name, typ string) int {
	for _, v := range c.scope {
		if v.name == name {
			c.fail("variable %s is already defined", name)
		}
	}
	c.scope = append(c.scope, variable{name, c.vars, typ})
	c.vars++
	return c.vars - 1
}

func (c *compiler) find(name string) *variable {
	for i := range c.scope {
		if c.scope[i].name == name {
			return &c.scope[i]
		}
	}
	return nil
}

func (c *compiler) enter() bool {
	if c.depth++; c.depth > depthMax {
		c.fail("nests deeper than %d levels", depthMax)
	}
	return c.err == nil
}

// block takes statements up to a closing brace, or to the end of the body.
func (c *compiler) block(last string) statement {
	defer func(outer int) { c.scope, c.depth = c.scope[:outer], c.depth-1 }(len(c.scope))
	var list []statement
	for c.enter(); c.err == nil && !c.is(last) && c.tok().kind != end; {
		list = append(list, c.statement())
	}
	if last != "" {
		c.expect(last)
	}
	return func(f *frame) (flow, error) {
		for _, s := range list {
			if how, err := s(f); err != nil || how != onward {
				return how, err
			}
		}
		return onward, nil
	}
}

func (c *compiler) statement() statement {
	t := c.tok()
	if instead, ok := refusals[t.text]; ok && t.kind == word {
		c.fail("'%s' is not supported here: %s", t.text, instead)
		return nil
	}
	switch {
	case c.accept("{"):
		return c.block("}")
	case c.accept(";"):
		return func(*frame) (flow, error) { return onward, nil }
	case c.accept("if"):
		return c.branch()
	case c.accept("while"):
		test := c.condition()
		return c.loop(nil, test, nil, c.inLoop())
	case c.accept("do"):
		return c.doWhile()
	case c.accept("for"):
		return c.forLoop()
	case c.accept("return"):
		return c.returns()
	case c.is("break") || c.is("continue"):
		how := broken
		if c.next().text == "continue" {
			how = continued
		}
		if c.loops == 0 {
			c.fail("%s outside of a loop", t.text)
		}
		c.expect(";")
		return func(*frame) (flow, error) { return how, nil }
	case c.accept("throw"):
		return c.throws()
	}
	s := c.simple()
	c.expect(";")
	return s
}

func (c *compiler) condition() expression {
	c.expect("(")
	e := c.expression()
	c.expect(")")
	return e
}

func (c *compiler) inLoop() statement {
	c.loops++
	defer func() { c.loops-- }()
	return c.alone()
}

// alone takes a statement with a scope of its own.
func (c *compiler) alone() statement {
	defer func(outer int) { c.scope, c.depth = c.scope[:outer], c.depth-1 }(len(c.scope))
	if !c.enter() {
		return nil
	}
	return c.statement()
}

func truth(f *frame, e expression) (bool, error) {
	v, err := e(f)
	if err != nil {
		return false, err
	}
	b, ok := v.(bool)
	if !ok {
		return false, wrongType(v, "boolean")
	}
	return b, nil
}

func (c *compiler) branch() statement {
	test, then := c.condition(), c.alone()
	var otherwise statement
	if c.accept("else") {
		otherwise = c.alone()
	}
	return func(f *frame) (flow, error) {
		yes, err := truth(f, test)
		switch {
		case err != nil:
			return onward, err
		case yes:
			return then(f)
		case otherwise != nil:
			return otherwise(f)
		}
		return onward, nil
	}
}

// loop runs body while test holds; test and what is behind each round may be nil.
func (c *compiler) loop(first statement, test expression, after []expression, body statement) statement {
	return func(f *frame) (flow, error) {
		if first != nil {
			if _, err := first(f); err != nil {
				return onward, err
			}
		}
		for {
			if err := f.step(1); err != nil {
				return onward, err
			}
			if test != nil {
				if yes, err := truth(f, test); err != nil || !yes {
					return onward, err
				}
			}
			how, err := body(f)
			if err != nil || how == returned {
				return how, err
			}
			if how == broken {
				return onward, nil
			}
			for _, e := range after {
				if _, err := e(f); err != nil {
					return onward, err
				}
			}
		}
	}
}

func (c *compiler) doWhile() statement {
	body := c.inLoop()
	c.expect("while")
	test := c.condition()
	c.expect(";")
	begun := c.vars
	c.vars++
	// The first round does not ask.
	asked := func(f *frame) (any, error) {
		if f.vars[begun] == nil {
			f.vars[begun] = true
			return true, nil
		}
		return test(f)
	}
	run := c.loop(nil, asked, nil, body)
	return func(f *frame) (flow, error) {
		f.vars[begun] = nil
		return run(f)
	}
}

func (c *compiler) forLoop() statement {
	defer func(outer int) { c.scope = c.scope[:outer] }(len(c.scope))
	c.expect("(")
	if typ, name, ok := c.each(); ok {
		slot := c.declare(name, typ)
		of := c.expression()
		c.expect(")")
		return eachOf(slot, of, c.inLoop())
	}
	var first statement
	var test expression
	var after []expression
	if !c.is(";") {
		first = c.simple()
	}
	c.expect(";")
	if !c.is(";") {
		test = c.expression()
	}
	c.expect(";")
	for !c.is(")") && c.err == nil {
		after = append(after, c.expression())
		if !c.accept(",") {
			break
		}
	}
	c.expect(")")
	return c.loop(first, test, after, c.inLoop())
}

// each takes `Type name :`, if that is there.
func (c *compiler) each() (typ, name string, ok bool) {
	start := c.at
	c.accept("final")
	if typ, ok = c.typeName(); ok && c.tok().kind == word && c.peek(1).text == ":" {
		name = c.next().text
		c.next()
		return typ, name, true
	}
	c.at = start
	return "", "", false
}

func eachOf(slot int, of expression, body statement) statement {
	return func(f *frame) (flow, error) {
		v, err := of(f)
		if err != nil {
			return onward, err
		}
		items, err := iterate(f, v)
		if err != nil {
			return onward, err
		}
		for _, item := range items {
			if err := f.step(1); err != nil {
				return onward, err
			}
			f.vars[slot] = item
			how, err := body(f)
			if err != nil || how == returned {
				return how, err
			}
			if how == broken {
				break
			}
		}
		return onward, nil
	}
}

func (c *compiler) returns() statement {
	if c.is(";") {
		c.fail("return needs a value")
		return nil
	}
	e := c.expression()
	c.expect(";")
	return func(f *frame) (flow, error) {
		v, err := e(f)
		f.result = v
		return returned, err
	}
}

func (c *compiler) throws() statement {
	c.expect("new")
	class, _ := c.typeName()
	if !strings.HasSuffix(class, "Exception") && !strings.HasSuffix(class, "Error") {
		c.fail("'%s' cannot be thrown", class)
	}
	c.expect("(")
	args := c.arguments()
	c.expect(";")
	return func(f *frame) (flow, error) {
		message := ""
		if len(args) > 0 {
			v, err := evaluate(f, args[:1])
			if err != nil {
				return onward, err
			}
			message = text(v[0])
		}
		return onward, throw(class, "%s", message)
	}
}

// simple takes the declaration of variables, or an expression.
func (c *compiler) simple() statement {
	start := c.at
	final := c.accept("final")
	if typ, ok := c.typeName(); ok && c.tok().kind == word && !slices.Contains(reserved, c.tok().text) {
		return c.declaration(typ)
	}
	if c.at = start; final {
		c.fail("a type expected behind final")
	}
	e := c.expression()
	return func(f *frame) (flow, error) {
		_, err := e(f)
		return onward, err
	}
}

func (c *compiler) declaration(typ string) statement {
	var list []statement
	for {
		name := c.name()
		var value expression
		if c.accept("=") {
			value = c.expression()
		}
		slot := c.declare(name, typ)
		list = append(list, func(f *frame) (flow, error) {
			f.vars[slot] = nil
			if value == nil {
				return onward, nil
			}
			v, err := value(f)
			if err == nil {
				f.vars[slot], err = assigned(v, typ)
			}
			return onward, err
		})
		if !c.accept(",") {
			break
		}
	}
	return func(f *frame) (flow, error) {
		for _, s := range list {
			if _, err := s(f); err != nil {
				return onward, err
			}
		}
		return onward, nil
	}
}

// typeName takes a type and gives its simple name, with [] for an array. Without success
// nothing is taken.
func (c *compiler) typeName() (string, bool) {
	start := c.at
	t := c.tok()
	if t.kind != word || slices.Contains(reserved, t.text) && !isPrimitive(t.text) {
		return "", false
	}
	name := c.next().text
	for c.is(".") && c.peek(1).kind == word {
		c.next()
		name = c.next().text
	}
	if c.is("<") && !c.typeArguments() {
		c.at = start
		return "", false
	}
	for c.is("[") && c.peek(1).text == "]" {
		c.next()
		c.next()
		name += "[]"
	}
	return name, true
}

func isPrimitive(name string) bool {
	switch name {
	case "int", "long", "short", "byte", "char", "float", "double", "boolean":
		return true
	}
	return false
}

// typeArguments passes over <A, B<C>>.
func (c *compiler) typeArguments() bool {
	depth := 0
	for {
		t := c.next()
		switch {
		case t.kind == word || t.text == "," || t.text == "." || t.text == "?" || t.text == "[" || t.text == "]":
		case t.kind == sign && strings.Trim(t.text, "<") == "":
			depth += len(t.text)
		case t.kind == sign && strings.Trim(t.text, ">") == "":
			depth -= len(t.text)
		default:
			return false
		}
		if depth <= 0 {
			return depth == 0
		}
	}
}
