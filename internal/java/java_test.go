package java

import (
	"errors"
	"strings"
	"testing"

	"helenus/internal/cql/types"
)

func typeOf(t testing.TB, text string) *types.Type {
	t.Helper()
	out, err := types.ParseName(text, func(ks, name string) (*types.Type, error) {
		return &types.Type{Kind: types.UDT, Keyspace: "k", Name: name, FieldNames: []string{"a", "b"}, Elems: []*types.Type{types.Native(types.Int), types.Native(types.Text)}}, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// call compiles a function `names types -> returns` and calls it with CQL literals.
func call(t testing.TB, signature, body string, args ...string) (string, error) {
	t.Helper()
	params, returns, _ := strings.Cut(signature, " -> ")
	s := Signature{Returns: typeOf(t, returns)}
	for p := range strings.SplitSeq(params, "; ") {
		if name, of, ok := strings.Cut(p, " "); ok {
			s.Names, s.Args = append(s.Names, name), append(s.Args, typeOf(t, of))
		}
	}
	f, err := Compile(body, s)
	if err != nil {
		return "", err
	}
	var in [][]byte
	for i, a := range args {
		in = append(in, valueOf(t, s.Args[i], a))
	}
	out, err := f.Call(in, DefaultLimits())
	if err != nil {
		return "", err
	}
	if err := s.Returns.Validate(out); err != nil {
		t.Fatalf("%s gives a bad %s: %v", body, s.Returns, err)
	}
	if out == nil {
		return "null", nil
	}
	return s.Returns.FormatLiteral(out), nil
}

func valueOf(t testing.TB, typ *types.Type, text string) []byte {
	t.Helper()
	if text == "null" {
		return nil
	}
	var v any = text
	switch typ.Kind {
	case types.Map:
		m := map[string]string{}
		for p := range strings.SplitSeq(text, ",") {
			if k, v, ok := strings.Cut(p, ":"); ok {
				m[k] = v
			}
		}
		v = m
	case types.List, types.Set, types.Tuple:
		v = strings.Split(text, ",")
	}
	b, err := types.Encode(typ, v)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// Bodies as they stand in documentation and in tests of drivers and tools.
func TestBodies(t *testing.T) {
	average := `if (val != null) { state.setInt(0, state.getInt(0)+1); state.setLong(1, state.getLong(1)+val.intValue()); } return state;`
	for _, c := range []struct {
		signature, body string
		args            []string
		want            string
	}{
		{"i int -> int", "return i;", []string{"7"}, "7"},
		{"a int; b int -> int", "return a == null || b == null ? null : a + b;", []string{"7", "null"}, "null"},
		{"a int; b int -> int", "return Integer.valueOf(a.intValue() + b.intValue());", []string{"2147483647", "1"}, "-2147483648"},
		{"x double -> double", "return Double.valueOf(Math.log(x.doubleValue()));", []string{"1"}, "0.0"},
		{"a text -> int", `return a.contains("you")?1:0;`, []string{"are you"}, "1"},
		{"s double; c double -> double", "if(s == null) return c; return s + c;", []string{"null", "1.5"}, "1.5"},
		{"state tuple<int, bigint>; val int -> tuple<int, bigint>", average, []string{"2,10", "5"}, "(3, 15)"},
		{"state tuple<int, bigint>; val int -> tuple<int, bigint>", average, []string{"2,10", "null"}, "(2, 10)"},
		{"state tuple<int, bigint> -> double", "double r = 0; if (state.getInt(0) == 0) return null; r = state.getLong(1); r/= state.getInt(0); return Double.valueOf(r);",
			[]string{"4,10"}, "2.5"},
		{"m map<text, int>; host text -> map<text, int>", "Integer n = m.get(host); if(n == null) { n = 1; } else { n++; } m.put(host,n); return m;",
			[]string{"a:1,b:2", "b"}, "{'a': 1, 'b': 3}"},
		{"m map<text, int>; host text -> map<text, int>", "Integer count = (Integer) m.get(host); if (count == null) count = 1; else count++; m.put(host, count); return m;",
			[]string{"a:1", "c"}, "{'a': 1, 'c': 1}"},
		{"a list<int> -> int", "int sum = 0; for (int i = 0; i < a.size(); i++) { if (a.get(i) % 2 == 0) continue; sum += a.get(i); } return sum;", []string{"1,2,3"}, "4"},
		{"a list<int> -> text", `StringBuilder b = new StringBuilder(); for (Integer i : a) { b.append(i).append('-'); } return b.toString();`, []string{"1,2"}, "'1-2-'"},
		{"a text -> list<text>", `List<String> l = new ArrayList<>(); for (String s : a.split(",")) l.add(s.trim().toUpperCase()); return l;`, []string{"x, y"}, "['X', 'Y']"},
		{"a varint; b varint -> varint", "return a.multiply(b).mod(java.math.BigInteger.TEN);", []string{"7", "9"}, "3"},
		{"a decimal -> decimal", "return a.setScale(1, java.math.RoundingMode.HALF_UP);", []string{"2.25"}, "2.3"},
		{"a u -> text", `return a.getString("b") + a.getInt("a");`, []string{"null"}, "java.lang.NullPointerException: Cannot invoke \"getString\" because the value is null"},
		{"a int -> u", `com.datastax.driver.core.UDTValue v = udfContext.newReturnUDTValue(); v.setInt("a", a); v.setString("b", "x"); return v;`, []string{"3"}, "{a: 3, b: 'x'}"},
		{"a int -> int", "throw new RuntimeException(\"oh \" + a);", []string{"3"}, "java.lang.RuntimeException: oh 3"},
		{"a int -> int", "return 1 / (a - 3);", []string{"3"}, "java.lang.ArithmeticException: / by zero"},
		{"a int -> bigint", "long r = 1; while (a > 0) { r *= a--; } return r;", []string{"20"}, "2432902008176640000"},
		{"a int -> int", "int n = 0; do { n++; } while (n < a); return n;", []string{"5"}, "5"},
		{"a int -> text", "return String.format(\"%05d %.2f %s\", a, 1.005, \"x\");", []string{"42"}, "'00042 1.00 x'"},
		{"a float -> text", "return \"\" + a + ' ' + 1e10 + ' ' + (1.0 / 3) + ' ' + 100.0;", []string{"1.5"}, "'1.5 1.0E10 0.3333333333333333 100.0'"},
		{"a int -> int", "return (int) (a * 1.9) + (byte) 300 + (5 >>> 1) + (-5 >> 1);", []string{"2"}, "46"},
		{"a timestamp -> bigint", "return a.getTime();", []string{"1970-01-02"}, "86400000"},
		{"a int -> boolean", "return !(a > 3) && a != 2 || a instanceof Long;", []string{"3"}, "true"},
		{"a int -> int", "final int[] x = new int[] {1, 2, 3}; x[1] += a; return x[1] + x.length;", []string{"5"}, "10"},
		{"a text -> int", "return a.getBytes(java.nio.charset.StandardCharsets.UTF_8).length;", []string{"né"}, "3"},
		{"a int -> int", "/* a */ return // b\n a\n;", []string{"5"}, "5"},
	} {
		got, err := call(t, c.signature, c.body, c.args...)
		if err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%s: %s(%v) is %s, want %s", c.signature, c.body, c.args, got, c.want)
		}
	}
}

// What cannot be run is refused when the function is made, with what to write instead.
func TestRefused(t *testing.T) {
	for body, want := range map[string]string{
		"return x;":         "Line 1: cannot find symbol x",
		"a + 1":             "Line 1: ';' expected, not 'the end'",
		"int b = a;":        "Line 1: a body needs a return statement: write `return …;`",
		"return\n a.foo();": "Line 2: the method foo is not supported here",
		"try { return a; } catch (Exception e) {}":   "Line 1: 'try' is not supported here: let the exception end the query, or test the value before",
		"return System.exit(1);":                     "Line 1: cannot find symbol System",
		"return Math.random();":                      "there are abs, acos",
		"return new Thread();":                       "new Thread is not supported here; there are collections",
		"java.util.List<Integer> l = x -> 1;":        "cannot find symbol x",
		"return a;;}":                                "illegal start of an expression: '}'",
		"return " + strings.Repeat("(", 5000) + "a;": "nests deeper than 100 levels",
		"return 99999999999;":                        "the number 99999999999 is wrong or too large",
		"return \"a;":                                "unclosed literal",
	} {
		if _, err := call(t, "a int -> int", body); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40s: %v, want %s", body, err, want)
		}
	}
}

// A body that never ends, or eats memory, ends by itself.
func TestEndsAlone(t *testing.T) {
	for body, want := range map[string]error{
		"while (true) {} return a;":                                                                    ErrSteps,
		"for (;;) a++; return a;":                                                                      ErrSteps,
		"int n = 0; do n = n; while (n == 0); return a;":                                               ErrSteps,
		"String s = \"ab\"; while (true) s = s + s; return a;":                                         ErrBytes,
		"List l = new ArrayList(); while (true) l.add(l.size()); return a;":                            ErrBytes,
		"StringBuilder b = new StringBuilder(\"x\"); while (true) b.append(b);  return a;":             ErrBytes,
		"return \"x\".repeat(2000000000).length();":                                                    ErrBytes,
		"int[] x = new int[2000000000]; return 1;":                                                     ErrBytes,
		"return java.math.BigInteger.TEN.pow(2000000000).intValue();":                                  ErrBytes,
		"java.math.BigInteger x = java.math.BigInteger.TEN; while (true) x = x.multiply(x); return 1;": ErrSteps,
	} {
		if _, err := call(t, "a int -> int", body, "1"); !errors.Is(err, want) && !errors.Is(err, ErrSteps) && !errors.Is(err, ErrBytes) {
			t.Errorf("%s: %v, want %v", body, err, want)
		}
	}
}

// A value that holds itself, or holds another one many times, is larger than any limit.
func TestValuesWithoutEnd(t *testing.T) {
	values := []string{
		"List l = new ArrayList(); l.add(l);",
		"Map m = new HashMap(); List l = new ArrayList(); l.add(m); m.put(1, l);",
		"List l = Arrays.asList(\"x\".repeat(100000)); for (int i = 0; i < 60; i++) { Object[] x = new Object[2]; x[0] = l; x[1] = l; l = new ArrayList(); l.add(x); }",
		"Object l = new BigDecimal(\"1e2000000000\");",
	}
	uses := []string{"l.toString();", "l.hashCode();", "l.equals(l);", "boolean b = l == l;", "String s = \"\" + l;", "String.valueOf(l);",
		"new HashSet().add(l);", "new StringBuilder().append(l);", "if (a > 0) throw new RuntimeException(l);", "if (a > 0) return l;"}
	for _, value := range values {
		for _, use := range uses {
			if _, err := call(t, "a int -> int", value+use+" return a;", "1"); !errors.Is(err, ErrBytes) && !errors.Is(err, ErrSteps) {
				t.Errorf("%s %s: %v, want a limit", value, use, err)
			}
		}
	}
	const grows = "Set s = new HashSet(); s.addAll(Arrays.asList(s, Arrays.asList(s))); return s.size();"
	if got, err := call(t, "a int -> int", grows, "1"); got != "2" {
		t.Errorf("a set that takes itself has the size %s, %v", got, err)
	}
}

// Reading a large value takes steps by its size, also where nothing is made.
func TestReadingTakesSteps(t *testing.T) {
	for _, use := range []string{`s.contains("y")`, `s.equals(s)`, `m.get(s)`, `s.matches("y")`, `b.length()`, `l.contains("y")`} {
		body := `String s = "x".repeat(10000); Map m = new HashMap(); StringBuilder b = new StringBuilder(s); List l = Arrays.asList(s, s);
			for (int i = 0; i < 400; i++) ` + use + "; return 1;"
		f, err := Compile(body, Signature{Returns: types.Native(types.Int)})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Call(nil, Limits{Steps: 20_000, Bytes: 1 << 20}); !errors.Is(err, ErrSteps) {
			t.Errorf("%s: %v, want %v", use, err, ErrSteps)
		}
	}
}

func FuzzCompile(f *testing.F) {
	f.Add("int b = a; for (Integer x : new int[]{1}) { b += x; } return b + \"x\".length();")
	f.Add("return ((Map<String, List<Integer>>) a).get(1)[2]++ ? -a.b(c) : d -> e;")
	f.Fuzz(func(_ *testing.T, body string) {
		p, err := Compile(body, Signature{Names: []string{"a"}, Args: []*types.Type{types.Native(types.Int)}, Returns: types.Native(types.Int)})
		if err == nil {
			_, _ = p.Call([][]byte{{0, 0, 0, 1}}, Limits{Steps: 10000, Bytes: 1 << 16})
		}
	})
}
