package java

import (
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// table maps the signatures of Java methods to the Go functions that implement them.
//
// A signature has the form "[static] result Class.name(parameters)". A constructor is written as a static method named
// new. Some parameter types have a special meaning:
//   - E and V are type variables. They are the type arguments of the class, or are inferred from the arguments.
//   - K is the same variable as E, but must be a scalar type; see typ.scalar.
//   - Object accepts any printable type; see typ.printable.
//   - Regex and Format are Strings that are checked at compile time if they are constant.
//
// A null argument throws NullPointerException, unless the parameter is a type variable, is Object, or is marked with
// "?".
//
// The Go function takes an optional *frame, an optional *resolved, the receiver and the arguments, in this order.
//
// When adding a method, also add every overload that Java might choose for the same arguments, unless it behaves the
// same. Otherwise a call could silently resolve to a different method than in Java.
type table map[string]any

// method is a parsed entry of a table.
type method struct {
	signature string
	static    bool
	result    typ
	params    []typ
	nullable  []bool
	variadic  bool // the last of params is the element type
	body      reflect.Value
}

// resolved is a method together with the types that its result and parameters have in one particular call.
type resolved struct {
	*method
	result typ
	params []typ // one per argument
}

var signaturePattern = regexp.MustCompile(`^(static )?(\S+) (\w+\.\w+)\((.*?)(\.\.\.)?\)$`)

// library holds the overloads of each "Class.name".
var library = func() map[string][]*method {
	all := make(map[string][]*method)
	for _, t := range []table{numberMethods(), bigMethods(), stringMethods(), characterMethods(), collectionMethods(),
		builderMethods(), mapMethods(), timeMethods(), recordMethods(), otherMethods()} {
		for _, signature := range slices.Sorted(maps.Keys(t)) {
			p := signaturePattern.FindStringSubmatch(signature)
			m := &method{signature: signature, static: p[1] != "", result: typ(p[2]), variadic: p[5] != "",
				body: reflect.ValueOf(t[signature])}
			for _, param := range typeList(p[4]) {
				name, nullable := strings.CutSuffix(string(param), "?")
				m.params = append(m.params, typ(name))
				m.nullable = append(m.nullable, nullable || len(name) == 1 || name == "Object")
			}
			all[p[3]] = append(all[p[3]], m)
		}
	}
	return all
}()

// bindings are the values of type variables.
type bindings map[typ]typ

func typeVariable(t typ) typ {
	switch t {
	case "E", "K":
		return "E"
	case "V":
		return t
	}
	return ""
}

// infer binds the unbound variables of param from the type of an argument.
func (b bindings) infer(param, arg typ) {
	if v := typeVariable(param); v != "" && b[v] == "" && arg != tNull && !arg.primitive() && arg != "void" {
		b[v] = arg
	}
	_, params := param.split()
	if _, args := arg.split(); len(args) == len(params) {
		for i := range params {
			b.infer(params[i], args[i])
		}
	}
}

// apply substitutes the variables in t. It reports false if one is unbound or violates its constraint.
func (b bindings) apply(t typ) (typ, bool) {
	if v := typeVariable(t); v != "" {
		isBound := b[v] != "" && !strings.HasSuffix(string(b[v]), "<>")
		return b[v], isBound && (t != "K" || b[v].scalar())
	}
	class, args := t.split()
	for i := range args {
		var ok bool
		args[i], ok = b.apply(args[i])
		if !ok {
			return "", false
		}
	}
	return generic(class, args...), true
}

// The phases of overload resolution (JLS 15.12.2).
const (
	strictPhase = iota
	loosePhase
	variadicPhase
)

// applicable returns m with its types resolved for a call, or nil if m does not accept the arguments in this phase.
func (m *method) applicable(owner typ, args []operand, phase int) *resolved {
	arityFits := len(args) == len(m.params) || (m.variadic && len(args) >= len(m.params)-1)
	if m.variadic != (phase == variadicPhase) || !arityFits {
		return nil
	}
	if phase == loosePhase && m.signature == "E List.remove(int)" {
		// For a boxed argument such as an Integer, Java chooses remove(Object) and not remove(int). Our table has
		// remove(Object) only for the element type, so any other boxed argument must fail instead of being unboxed.
		return nil
	}

	b := bindings{}
	_, given := owner.split()
	for i, t := range given {
		b[typ("EV"[i:i+1])] = t
	}

	r := &resolved{method: m}
	for i, x := range args {
		param := m.params[min(i, len(m.params)-1)]
		b.infer(param, x.typ.boxed())
		t, ok := b.apply(param)
		if t == "Regex" || t == "Format" {
			t = tString
		} else if t == "Object" && x.typ.printable() {
			t = x.typ.boxed()
		}
		if !ok || t == "Object" {
			return nil
		}
		accepts := x.typ.subtype(t) || (phase != strictPhase && x.typ.convertible(t))
		if !accepts {
			return nil
		}
		r.params = append(r.params, t)
	}

	var ok bool
	r.result, ok = b.apply(m.result)
	if !ok {
		if !strings.Contains(m.signature, ".new(") {
			return nil
		}
		r.result = owner
	}
	return r
}

// resolve returns the most specific applicable method.
func (c *compiler) resolve(owner typ, name string, static bool, args []operand) *resolved {
	var overloads []*method
	for class, _ := owner.split(); class != "" && !owner.primitive(); class = supertypes[class] {
		overloads = append(overloads, library[string(class)+"."+name]...)
		if static {
			break
		}
	}

	for phase := strictPhase; phase <= variadicPhase; phase++ {
		var found []*resolved
		for _, m := range overloads {
			if r := m.applicable(owner, args, phase); r != nil && m.static == static {
				found = append(found, r)
			}
		}
		for _, r := range found {
			lessSpecific := func(o *resolved) bool { return !slices.EqualFunc(r.params, o.params, typ.subtype) }
			if !slices.ContainsFunc(found, lessSpecific) {
				return r
			}
		}
		if found != nil {
			break
		}
	}

	var given, known []string
	for _, x := range args {
		given = append(given, string(x.typ))
	}
	for _, m := range overloads {
		known = append(known, m.signature)
	}

	what := "the method " + string(owner) + "." + name
	hint := ""
	if name == "new" {
		what = "the constructor " + string(owner)
	}
	if known != nil {
		hint = "; supported: " + strings.Join(known, "; ")
	}
	c.fail("%s(%s) is not supported%s", what, strings.Join(given, ", "), hint)
	return nil
}

// call compiles the arguments and the invocation of a method. receiver is nil for a static method.
func (c *compiler) call(owner typ, name string, receiver *operand) operand {
	var args []operand
	c.expect("(")
	for more := !c.is(")"); more; more = c.accept(",") {
		args = append(args, c.expression())
	}
	c.expect(")")

	if name == "toString" && receiver != nil && args == nil && owner.printable() && !owner.primitive() {
		return operand{typ: tString, effect: true, eval: func(f *frame) any {
			f.step(1)
			return f.text(notNull(receiver.eval(f)))
		}}
	}

	r := c.resolve(owner, name, receiver == nil, args)
	if err := attempt(func() { checkConstants(r, args) }); err != nil {
		c.fail("%s.%s: %v", owner, name, err)
	}

	for i := range args {
		args[i] = converted(args[i], r.params[i])
	}
	nullable := r.nullable
	if r.variadic {
		n := len(r.method.params) - 1
		args = append(args[:n:n], arrayOf("", args[n:]))
	}
	if receiver != nil {
		args, nullable = append([]operand{*receiver}, args...), append([]bool{false}, nullable...)
	}
	return operand{typ: r.result, effect: true, eval: r.invocation(args, nullable)}
}

// checkConstants checks constant arguments, such as a regular expression or a format string. If one is unsupported,
// every call would fail, so it is better to reject the function when it is compiled.
func checkConstants(r *resolved, args []operand) {
	if len(args) == 0 || args[0].constant == nil {
		return
	}
	first := args[0].constant
	switch {
	case r.method.params[0] == "Regex":
		checkRegex(r.signature, first.(str), args[len(args)-1].constant)
	case r.method.params[0] == "Format":
		parseFormat(first.(str), r.params[1:])
	case strings.Contains(r.signature, " Calendar.get("), strings.Contains(r.signature, " Calendar.set("),
		strings.Contains(r.signature, " Calendar.add("):
		checkCalendarField(first.(int32))
	}
}

func (r *resolved) invocation(args []operand, nullable []bool) expression {
	goType := r.body.Type()
	extra := goType.NumIn() - len(args)
	return func(f *frame) any {
		f.step(4 + len(args))
		in := make([]reflect.Value, goType.NumIn())
		copy(in[:extra], []reflect.Value{reflect.ValueOf(f), reflect.ValueOf(r)})

		values := make([]any, len(args))
		for i, x := range args {
			values[i] = x.eval(f)
		}

		for i, v := range values {
			switch v.(type) {
			case nil:
				if !nullable[i] {
					throw("NullPointerException", "null in a call of %s", r.signature)
				}
				in[extra+i] = reflect.Zero(goType.In(extra + i))
				continue
			case *list, *dict, view, *entry, *builder, *record, *buffer:
				// Do not charge for the size of a mutable value here, or a Map.put would cost as much as reading the
				// whole map. The methods of these types charge for what they actually traverse.
			default:
				f.read(v)
			}
			in[extra+i] = reflect.ValueOf(v)
		}

		if out := r.body.Call(in); len(out) > 0 {
			return out[0].Interface()
		}
		return nil
	}
}
