package java

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/cql/types"
	"helenus/internal/test/testenv"
)

func typeOf(t testing.TB, text string) *types.Type {
	t.Helper()
	out, err := types.ParseName(text, func(ks, name string) (*types.Type, error) {
		return &types.Type{Kind: types.UDT, Keyspace: "k", Name: name, FieldNames: []string{"a", "b"},
			Elems: []*types.Type{types.Native(types.Int), types.Native(types.Text)}}, nil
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
	s := Signature{Returns: typeOf(t, returns), CalledOnNull: true}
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
	result, err := f.Call(testEnv(), nil, in)
	if err != nil {
		return "", err
	}
	out, err := result.Bytes()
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

func testEnv() Env {
	return NewEnv(func() time.Time { return time.UnixMilli(1_700_000_000_123) }, time.UTC)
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

// TestBodies runs function bodies like those in documentation and in the tests of drivers and tools.
func TestBodies(t *testing.T) {
	average := `if (val != null) { state.setInt(0, state.getInt(0)+1); state.setLong(1, state.getLong(1)+val.intValue()); } return state;`
	for _, c := range []struct {
		signature, body string
		args            []string
		want            string
	}{
		{"i int -> int", "return i;", []string{"7"}, "7"},
		{"a int; b int -> int", "return a == null || b == null ? null : a + b;", []string{"7", "null"}, "null"},
		{"a int; b int -> int", "return Integer.valueOf(a.intValue() + b.intValue());", []string{"2147483647", "1"},
			"-2147483648"},
		{"x double -> double", "return Double.valueOf(Math.sqrt(x.doubleValue()));", []string{"4"}, "2.0"},
		{"a text -> int", `return a.contains("you")?1:0;`, []string{"are you"}, "1"},
		{"s double; c double -> double", "if(s == null) return c; return s + c;", []string{"null", "1.5"}, "1.5"},
		{"state tuple<int, bigint>; val int -> tuple<int, bigint>", average, []string{"2,10", "5"}, "(3, 15)"},
		{"state tuple<int, bigint>; val int -> tuple<int, bigint>", average, []string{"2,10", "null"}, "(2, 10)"},
		{"state tuple<int, bigint> -> double",
			"double r = 0; if (state.getInt(0) == 0) return null; r = state.getLong(1); r/= state.getInt(0); return " +
				"Double.valueOf(r);",
			[]string{"4,10"}, "2.5"},
		{"m map<text, int>; host text -> map<text, int>",
			"Integer n = m.get(host); if(n == null) { n = 1; } else { n++; } m.put(host,n); return m;",
			[]string{"a:1,b:2", "b"}, "{'a': 1, 'b': 3}"},
		{"m map<text, int>; host text -> map<text, int>",
			"Integer count = (Integer) m.get(host); if (count == null) count = 1; else count++; m.put(host, " +
				"count); return m;",
			[]string{"a:1", "c"}, "{'a': 1, 'c': 1}"},
		{"a list<int> -> int", "int sum = 0; for (int i = 0; i < a.size(); i++) { if (a.get(i) % 2 == 0) continue; " +
			"sum += a.get(i); } return sum;", []string{"1,2,3"}, "4"},
		{"a list<int> -> text",
			`StringBuilder b = new StringBuilder(); for (Integer i : a) { b.append(i).append('-'); } return b.toString();`,
			[]string{"1,2"}, "'1-2-'"},
		{"a text -> list<text>",
			`List<String> l = new ArrayList<>(); for (String s : a.split(",")) l.add(s.trim().toUpperCase()); return l;`,
			[]string{"x, y"}, "['X', 'Y']"},
		{"a varint; b varint -> varint", "return a.multiply(b).mod(java.math.BigInteger.TEN);", []string{"7", "9"},
			"3"},
		{"a decimal -> decimal", "return a.setScale(1, java.math.RoundingMode.HALF_UP);", []string{"2.25"}, "2.3"},
		{"a u -> text", `return a.getString("b") + a.getInt("a");`, []string{"null"},
			"java.lang.NullPointerException: null in a call of String UDTValue.getString(String)"},
		{"a int -> u",
			`com.datastax.driver.core.UDTValue v = udfContext.newReturnUDTValue(); v.setInt("a", a); v.setString("b", "x"); return v;`,
			[]string{"3"}, "{a: 3, b: 'x'}"},
		{"a int -> int", "throw new RuntimeException(\"oh \" + a);", []string{"3"}, "java.lang.RuntimeException: oh 3"},
		{"a int -> int", "return 1 / (a - 3);", []string{"3"}, "java.lang.ArithmeticException: / by zero"},
		{"a int -> bigint", "long r = 1; while (a > 0) { r *= a--; } return r;", []string{"20"}, "2432902008176640000"},
		{"a int -> int", "int n = 0; do { n++; } while (n < a); return n;", []string{"5"}, "5"},
		{"a int -> text", "return String.format(\"%05d %.2f %s\", a, 1.005, \"x\");", []string{"42"}, "'00042 1.01 x'"},
		{"a float -> text", "return \"\" + a + ' ' + 1e10 + ' ' + (1.0 / 3) + ' ' + 100.0;", []string{"1.5"},
			"'1.5 1.0E10 0.3333333333333333 100.0'"},
		{"a int -> int", "return (int) (a * 1.9) + (byte) 300 + (5 >>> 1) + (-5 >> 1);", []string{"2"}, "46"},
		{"a timestamp -> bigint", "return a.getTime();", []string{"1970-01-02"}, "86400000"},
		{"a int -> boolean", "return !(a > 3) && a != 2;", []string{"3"}, "true"},
		{"a int -> int", "final int[] x = new int[] {1, 2, 3}; x[1] += a; return x[1] + x.length;", []string{"5"},
			"10"},
		{"a text -> int", "return a.getBytes(java.nio.charset.StandardCharsets.UTF_8).length;", []string{"né"}, "3"},
		{"a int -> bigint", "return System.currentTimeMillis() + new Date().getTime();", []string{"0"},
			"3400000000246"},
		{"a int -> bigint", "return Instant.now().toEpochMilli() - Calendar.getInstance().getTimeInMillis();",
			[]string{"0"}, "0"},
		{"a date -> date", "return LocalDate.fromDaysSinceEpoch(a.getDaysSinceEpoch() + a.getDay());",
			[]string{"2024-02-28"}, "'2024-03-27'"},
		{"a uuid -> bigint", "return a.timestamp();", []string{"00000007-0002-1001-8000-000000000000"},
			"281483566645255"},
		{"a int -> tuple<list<int>, text>",
			`TupleValue v = udfContext.newReturnTupleValue(); List<Integer> l = v.getList(0, Integer.class);
			l.add(a); v.setList(0, l).setString(1, null); l.add(2); v.getList(0, Integer.class).clear(); return v;`,
			[]string{"1"}, "([1], null)"},
		{"a text -> blob", "byte[] b = a.getBytes(); ByteBuffer w = ByteBuffer.wrap(b); b[0]++; return w;",
			[]string{"ab"}, "0x6262"},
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

// A body outside the subset is rejected at compile time, and the error names what is unsupported.
func TestUnsupportedSyntax(t *testing.T) {
	for body, want := range map[string]string{
		"return x;":                               "Line 1: cannot find symbol x",
		"a + 1":                                   "Line 1: ';' expected, not 'the end'",
		"int b = a;":                              "Line 1: a body needs a return statement: write `return …;`",
		"if (a > 0) return 1;":                    "a body needs a return statement",
		"return\n a.foo();":                       "Line 2: the method Integer.foo() is not supported",
		"return System.exit(1);":                  "System.exit(int) is not supported",
		"return Math.random();":                   "Math.random() is not supported",
		"return (int) Math.log(a);":               "Math.log(Integer) is not supported",
		"return new Thread();":                    "cannot find symbol Thread",
		"return new java.sql.Date(1);":            "java.sql.Date",
		"java.time.LocalDate d = null; return 1;": "java.time.LocalDate",
		"Map<String, Long> m = new TreeMap<>(); return 1;": "TreeMap",
		"Object o = a; return 1;":                          "Object",
		"List l = new ArrayList(); l.add(l); return 1;":    "the raw type List",
		"return new Date(1, 2, 3).getYear();":              "the constructor Date(int, int, int) is not supported",
		"return new BigDecimal(0.1).scale();":              "the constructor BigDecimal(double)",
		`return "a".lastIndexOf("a", 1);`: "String.lastIndexOf(String, " +
			"int) is not supported; supported: int String.lastIndexOf(String)",
		`return ("" + new Date()).length();`:                                        "Date.toString()",
		`return ("" + new int[1]).length();`:                                        "int[].toString()",
		`return String.valueOf(new char[1]).length();`:                              "String.valueOf(char[])",
		`return String.format("%e", 1.0).length();`:                                 `String.format: the format "%e"`,
		`return String.format("%d", 1.0).length();`:                                 "%d for an argument of type Double",
		`return "a".split("(?=a)").length;`:                                         `String.split: the pattern "(?=a)"`,
		`return "a".split("a*").length;`:                                            "matches the empty string",
		`return "a".matches("a++") ? 1 : 0;`:                                        `the pattern "a++"`,
		`return "a".matches("[a&&b]") ? 1 : 0;`:                                     `the pattern "[a&&b]"`,
		`return "a".replaceAll("a", "$1").length();`:                                `"$1" in the replacement`,
		"return Calendar.getInstance().get(Calendar.WEEK_OF_YEAR);":                 "Calendar.WEEK_OF_YEAR",
		"return Calendar.getInstance().get(3);":                                     "the Calendar field 3",
		"try { return a; } catch (Exception e) { return e.getMessage().length(); }": "Exception.getMessage()",
		"return a == a ? 1 : 0;":                                                    "== between Integer and Integer compares identity",
		"return a > 0 ? 1 : a < 0 ? 2 : null;":                                      "nested conditional",
		"return a instanceof Integer;":                                              "'instanceof' is not supported",
		"switch (a) {} return 1;":                                                   "'switch' is not supported",
		"return Arrays.asList(1L).remove(a) ? 1 : 0;":                               "List<Long>.remove(Integer) is not supported",
		"return true;":                               "boolean cannot be converted to int",
		"return 1L;":                                 "long cannot be converted to int",
		"int x; if (a > 0) x = 1; return x;":         "might not have been initialized",
		"final int x = 1; x++; return x;":            "not final",
		"while (true) {} return a;":                  "unreachable statement",
		"java.util.List<Integer> l = x -> 1;":        "cannot find symbol x",
		"if (a > 0) return a;;}":                     "illegal start of an expression: '}'",
		"return " + strings.Repeat("(", 5000) + "a;": "nests deeper than 100 levels",
		"return 99999999999;":                        "the number 99999999999 is wrong or too large",
		"return \"a;":                                "unclosed literal",
		"// \\u000a return 2;\nreturn 1;":            `the escape \u000a`,
	} {
		var syntax *SyntaxError
		if _, err := call(t, "a int -> int", body, "1"); !errors.As(err, &syntax) ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%.60s: %v, want %s", body, err, want)
		}
	}
}

// An operation that is unsupported only for some values fails the call, and the body cannot catch that.
func TestUnsupportedValues(t *testing.T) {
	for _, c := range [][3]string{
		{`"a".split(s);`, `(a)\1`, "the pattern"},
		{`s.matches("a$");`, "a\n", "line terminator"},
		{`String.format(s, 1.0);`, "%g", "the format"},
		{`s.toLowerCase();`, "ΟΔΟΣ", "U+03A3"},
		{`Integer.parseInt(s);`, "٣", "U+0663"},
		{`Math.pow(2, Double.parseDouble(s));`, "0.3", "Math.pow(2, 0.3)"},
		{`new BigDecimal(s);`, "1e2000000000", "scale"},
		{`Calendar c = Calendar.getInstance(); c.add(Calendar.YEAR, -1000);`, "", "year 1023"},
		{`Set<Integer> h = new HashSet<>(); for (int i = 0; i < 12; i++) h.add(i << 8); s += h;`, "", "LinkedHashSet"},
		{`udfContext.newReturnTupleValue().getLong(0);`, "", "field of type int as long"},
	} {
		_, err := call(t, "s text -> tuple<int>", "try { "+c[0]+" } catch (Throwable e) {} finally { return null; }",
			c[1])
		if !errors.Is(err, ErrUnsupported) || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%s with %q: %v, want an error about %s", c[0], c[1], err, c[2])
		}
	}
}

// A body that loops forever or allocates without bound is terminated.
func TestResourceLimits(t *testing.T) {
	testenv.Slow(t)
	for _, body := range []string{
		"while (true) {}",
		"for (;;) a++;",
		"int n = 0; do n = n; while (n == 0); return a;",
		"while (true) try { while (true) a = 1 / 0; } catch (Throwable e) {} finally { continue; }",
		`String s = "ab"; while (true) s = s + s;`,
		"List<Integer> l = new ArrayList<>(); while (true) l.add(l.size());",
		`StringBuilder b = new StringBuilder("x"); while (true) b.append(b);`,
		`return "x".repeat(2000000000).length();`,
		`return "a".repeat(1000000).split("a.*z|a").length;`,
		"int[] x = new int[2000000000]; return 1;",
		"return java.math.BigInteger.TEN.pow(2000000000).intValue();",
		"java.math.BigInteger x = java.math.BigInteger.TEN; while (true) x = x.multiply(x);",
	} {
		if _, err := call(t, "a int -> int", body, "1"); !errors.Is(err, ErrSteps) && !errors.Is(err, ErrBytes) {
			t.Errorf("%s: %v, want a limit", body, err)
		}
	}
}

// A value that references another one many times counts with its full size.
func TestSharedValuesCountInFull(t *testing.T) {
	const value = `String s = "x".repeat(100000); List<String> row = new ArrayList<>(); List<List<String>> l = new ArrayList<>();
		for (int i = 0; i < 10000; i++) { row.add(s); l.add(row); }`
	for _, use := range []string{"l.toString();", `s = "" + l;`, "String.valueOf(l);", "new StringBuilder().append(l);",
		`String.join("", row);`, "new HashSet<>(row);", "if (a > 0) return l;"} {
		_, err := call(t, "a int -> list<frozen<list<text>>>", value+use+" return null;", "1")
		if !errors.Is(err, ErrBytes) && !errors.Is(err, ErrSteps) {
			t.Errorf("%s: %v, want a limit", use, err)
		}
	}
}

// The state of an aggregate is bounded although no single call exceeds its limits.
func TestStateIsBounded(t *testing.T) {
	state := typeOf(t, "list<text>")
	f, err := Compile("for (int i = 0; i < 100; i++) l.add(s); return l;",
		Signature{Names: []string{"l", "s"}, Args: []*types.Type{state, typeOf(t, "text")}, Returns: state})
	if err != nil {
		t.Fatal(err)
	}
	v := NewValue(state, types.EncodeCollection(state, nil))
	for i := 0; i < 200 && err == nil; i++ {
		*v, err = f.Call(testEnv(), v, [][]byte{make([]byte, 500_000)})
	}
	if !errors.Is(err, ErrBytes) {
		t.Errorf("got %v, want %v", err, ErrBytes)
	}
}

// Reading a large value costs steps in proportion to its size, even if nothing is allocated.
func TestReadingTakesSteps(t *testing.T) {
	for _, use := range []string{`s.contains("y")`, `s.equals(s)`, `m.get(s)`, `s.matches("y")`, `b.reverse()`,
		`l.contains("y")`} {
		body := `String s = "x".repeat(10000); Map<String, Long> m = new HashMap(); StringBuilder b = new StringBuilder(s); List<String> l = Arrays.asList(s, s);
			for (int i = 0; i < 400; i++) ` + use + "; return 1;"
		f, err := Compile(body, Signature{Returns: types.Native(types.Int)})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Call(Env{Steps: 20_000, Bytes: 1 << 20}, nil, nil); !errors.Is(err, ErrSteps) {
			t.Errorf("%s: %v, want %v", use, err, ErrSteps)
		}
	}
}

func FuzzCompile(f *testing.F) {
	f.Add("int b = a; for (Integer x : new int[]{1}) { b += x; } return b + \"x\".length();")
	f.Add("return ((Map<String, List<Integer>>) a).get(1)[2]++ ? -a.b(c) : d -> e;")
	for seed := range uint64(20) {
		f.Add(generateBody(seed))
	}
	f.Fuzz(func(_ *testing.T, body string) {
		p, err := Compile(body,
			Signature{Names: []string{"a"}, Args: []*types.Type{types.Native(types.Int)},
				Returns: types.Native(types.Text)})
		if err == nil {
			_, _ = p.Call(Env{Now: testEnv().Now, Steps: 10000, Bytes: 1 << 16}, nil, [][]byte{{0, 0, 0, 1}})
		}
	})
}

// limitedMemory is a Memory with a fixed number of bytes.
type limitedMemory int

func (m limitedMemory) Reserve(sizeBytes int) error {
	if sizeBytes > int(m) {
		return ErrBytes
	}
	return nil
}

// Each of these calls holds several megabytes.
func TestRequestPaysForMemory(t *testing.T) {
	wide := typeOf(t, "list<frozen<tuple<int"+strings.Repeat(", int", 999)+">>>")
	const keep = `String s = "x".repeat(50000); List<Exception> l = new ArrayList<>(); for (int i = 0; i < 99; i++) `
	long := `final String s = "` + strings.Repeat("x", 900) + `";`
	signature := Signature{Names: []string{"a"}, Args: []*types.Type{wide}, Returns: wide}
	for body, tuples := range map[string]int{
		"": 300,
		long + "String[] l = {" + strings.Repeat("s+s,", 2000) + "};":         0,
		keep + "l.add(new RuntimeException(s));":                              0,
		keep + "l.add(new RuntimeException(s, null));":                        0,
		keep + "try { Long.parseLong(s); } catch (Exception e) { l.add(e); }": 0,
		`"".matches("a{1000}".repeat(50));`:                                   0,
	} {
		f, err := Compile(body+"return null;", signature)
		if err != nil {
			t.Fatal(err)
		}
		env := testEnv()
		env.Memory = limitedMemory(1 << 20)
		arg := types.EncodeCollection(wide, slices.Repeat([][]byte{{}}, tuples))
		if _, err := f.Call(env, nil, [][]byte{arg}); !errors.Is(err, ErrBytes) {
			t.Errorf("%.200q with %d tuples: %v, want %v", body, tuples, err, ErrBytes)
		}
	}
}
