package java

import (
	"slices"
	"strings"
)

// typ is a static Java type in canonical form, such as "int", "String[]" or "Map<String,Integer>". "ArrayList<>" is the
// type of a constructor call whose type arguments are inferred from the assignment.
//
// A function body cannot use Object or raw types. This has three useful consequences: the static type of an expression
// determines the Go type of its value, no cast can fail at run time, and no collection can contain itself.
type typ string

const (
	tBoolean typ = "boolean"
	tByte    typ = "byte"
	tShort   typ = "short"
	tChar    typ = "char"
	tInt     typ = "int"
	tLong    typ = "long"
	tFloat   typ = "float"
	tDouble  typ = "double"
	tString  typ = "String"
	tNull    typ = "null"
)

var (
	// primitives starts with the numeric types in widening order; boxes has the same order.
	primitives = []typ{tByte, tShort, tChar, tInt, tLong, tFloat, tDouble, tBoolean}
	boxes      = []typ{"Byte", "Short", "Character", "Integer", "Long", "Float", "Double", "Boolean"}

	// supertypes maps a class to its direct supertype, which has the same type arguments.
	supertypes = map[typ]typ{
		"ArrayList": "List", "List": "Collection", "LinkedHashSet": "HashSet", "HashSet": "Set", "Set": "Collection",
		"LinkedHashMap": "HashMap", "HashMap": "Map",
		"Exception": "Throwable", "RuntimeException": "Exception", "ArithmeticException": "RuntimeException",
		"IllegalArgumentException": "RuntimeException", "NumberFormatException": "IllegalArgumentException",
		"IllegalStateException": "RuntimeException", "NullPointerException": "RuntimeException",
		"IndexOutOfBoundsException": "RuntimeException", "ArrayIndexOutOfBoundsException": "IndexOutOfBoundsException",
		"StringIndexOutOfBoundsException": "IndexOutOfBoundsException",
		"NegativeArraySizeException":      "RuntimeException",
		"UnsupportedOperationException":   "RuntimeException", "ConcurrentModificationException": "RuntimeException",
	}

	// classes maps the simple and the qualified name of each class that a body can name to its type.
	classes = func() map[string]typ {
		all := map[string]typ{"Map.Entry": "Entry", "java.util.Map.Entry": "Entry"}
		for pkg, names := range map[string]string{
			"java.lang": "Byte Short Character Integer Long Float Double Boolean String StringBuilder Math System",
			"java.util": "Collection List ArrayList Set HashSet LinkedHashSet Map HashMap LinkedHashMap Arrays " +
				"Collections Objects Date Calendar UUID",
			"java.math": "BigInteger BigDecimal RoundingMode", "java.net": "InetAddress",
			"java.nio": "ByteBuffer", "java.nio.charset": "StandardCharsets",
			"java.time": "Instant", "java.time.temporal": "ChronoUnit",
			"org.apache.cassandra.cql3.functions.types": "TupleValue UDTValue LocalDate Duration",
			"com.datastax.driver.core":                  "TupleValue UDTValue LocalDate Duration",
		} {
			for name := range strings.FieldsSeq(names) {
				all[name], all[pkg+"."+name] = typ(name), typ(name)
			}
		}
		for t := range supertypes {
			for ; t != "" && t.extends("Throwable"); t = supertypes[t] {
				all[string(t)], all[exceptionName(t)] = t, t
			}
		}
		return all
	}()
)

func exceptionName(t typ) string {
	if t == "ConcurrentModificationException" {
		return "java.util." + string(t)
	}
	return "java.lang." + string(t)
}

func (t typ) primitive() bool { return slices.Contains(primitives, t) }
func (t typ) numeric() bool   { return t.primitive() && t != tBoolean }
func (t typ) integral() bool  { return t.numeric() && t != tFloat && t != tDouble }

func (t typ) boxed() typ {
	if i := slices.Index(primitives, t); i >= 0 {
		return boxes[i]
	}
	return t
}

func (t typ) unboxed() typ {
	if i := slices.Index(boxes, t); i >= 0 {
		return primitives[i]
	}
	return t
}

// split returns the class and its type arguments. An array is the class "[]" with one argument.
func (t typ) split() (typ, []typ) {
	if elem, ok := strings.CutSuffix(string(t), "[]"); ok {
		return "[]", []typ{typ(elem)}
	}
	class, args, _ := strings.Cut(string(t), "<")
	return typ(class), typeList(strings.TrimSuffix(args, ">"))
}

// typeList splits at the commas that are outside angle brackets.
func typeList(s string) (out []typ) {
	depth, start := 0, 0
	for i, c := range s + "," {
		switch {
		case c == '<':
			depth++
		case c == '>':
			depth--
		case c == ',' && depth == 0 && i > start:
			out = append(out, typ(strings.TrimSpace(s[start:i])))
			start = i + 1
		}
	}
	return out
}

func generic(class typ, args ...typ) typ {
	switch {
	case len(args) == 0:
		return class
	case class == "[]":
		return args[0] + "[]"
	case len(args) == 1:
		return class + "<" + args[0] + ">"
	}
	return class + "<" + args[0] + "," + args[1] + ">"
}

// arity returns the number of type parameters of a class.
func (t typ) arity() int {
	switch {
	case t.extends("Map") || t == "Entry":
		return 2
	case t.extends("Collection"):
		return 1
	}
	return 0
}

func (t typ) extends(class typ) bool {
	for t != "" && t != class {
		t = supertypes[t]
	}
	return t != ""
}

// subtype reports whether t converts to u without boxing or unboxing (JLS 4.10).
func (t typ) subtype(u typ) bool {
	switch {
	case t == u:
		return true
	case t.primitive() || u.primitive():
		return t.numeric() && u.numeric() && u != tChar && slices.Index(primitives, t) < slices.Index(primitives, u)
	case t == tNull:
		return true
	}
	class, args := t.split()
	super, want := u.split()
	return class.extends(super) && (slices.Equal(args, want) || t == class+"<>")
}

// convertible reports whether t converts to u in a loose invocation context (JLS 5.3).
func (t typ) convertible(u typ) bool {
	return t.subtype(u) || t.boxed() == u || (u.primitive() && t.unboxed().subtype(u))
}

// scalar reports whether values of t are immutable and have equals implemented, so that they can be keys.
func (t typ) scalar() bool {
	return t.unboxed().primitive() || slices.Contains([]typ{tString, "BigInteger", "BigDecimal", "UUID", "Date"}, t)
}

// printable reports whether toString is implemented for t.
func (t typ) printable() bool {
	class, args := t.split()
	if class.arity() > 0 {
		return len(args) > 0 && args[0].printable() && args[len(args)-1].printable()
	}
	return (t.scalar() && t != "Date") || t == "StringBuilder" || t == "TupleValue" || t == "UDTValue"
}

// promoted returns the type in which a binary operator computes on operands of types a and b (JLS 5.6).
func promoted(a, b typ) typ {
	return primitives[max(slices.Index(primitives, a), slices.Index(primitives, b), slices.Index(primitives, tInt))]
}
