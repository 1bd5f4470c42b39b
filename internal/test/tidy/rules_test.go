package tidy

import (
	"fmt"
	"go/token"
	"strings"
	"testing"
)

const doc = "// Package p is an example for the tests of the rules. Its package comment has enough words to pass the " +
	"check for length.\n"

// source parses files, which are keyed by path.
func source(t *testing.T, files map[string]string) *Source {
	t.Helper()
	src := &Source{Fset: token.NewFileSet()}
	texts := map[string][]byte{}
	for name, text := range files {
		texts[name] = []byte(text)
	}
	if broken := src.parse(texts); len(broken) > 0 {
		t.Fatalf("parsing the test sources: %v", broken)
	}
	return src
}

// TestRules gives each rule examples that it must report and examples that it must accept.
func TestRules(t *testing.T) {
	tests := []struct {
		name, path, text, want string
		rule                   func(*Source) []Finding
	}{
		{"assignment", "p/a.go", "var x int\nfunc f() { x = 1 }", "x is written", Variables},
		{"increment", "p/a.go", "var x int\nfunc f() { x++ }", "x is written", Variables},
		{"element", "p/a.go", "var m = map[int]int{}\nfunc f() { m[1] = 2 }", "m is written", Variables},
		{"field", "p/a.go", "var s struct{ a int }\nfunc f() { s.a = 2 }", "s is written", Variables},
		{"delete", "p/a.go", "var m = map[int]int{}\nfunc f() { delete(m, 1) }", "changed by delete", Variables},
		{"address", "p/a.go", "var x int\nfunc f() *int { return &x }", "by address", Variables},
		{"shadowed", "p/a.go", "var x int\nfunc f() { x := 0; x = 1; _ = x }", "", Variables},
		{"table", "p/a.go", "var x = []int{1}\nfunc f() *int { return &x[0] }", "", Variables},
		{"lock", "p/a.go", "import \"sync\"\nvar mu sync.Mutex", "is a sync.Mutex", Variables},
		{"pointer", "p/a.go", "import \"sync/atomic\"\nvar v atomic.Pointer[int]", "is a atomic.Pointer", Variables},
		{"unchecked", "agent/a.go", "import \"sync\"\ntype t struct{ p sync.Pool }", "use checked.Pool", Checked},
		{"joined", "store/a.go", "import \"path\"\nvar p = path.Join(\"a\")", "use vfs.Join", Checked},
		{"init", "p/a.go", "func init() {}", "init()", Variables},
		{"init method", "p/a.go", "type t int\nfunc (t) init() {}", "", Variables},
		{"test variable", "p/a_test.go", "var x int\nfunc f() { x = 1 }", "", Variables},
		{"reasonless", "p/a.go", "// TO" + "DO: later", "needs its reason", Comments},
		{"reason", "p/a.go", "// TO" + "DO: until ring knows racks", "", Comments},
		{"fix me", "p/a.go", "// FIX" + "ME: until ring knows racks", "fix it", Comments},
		{"type name", "p/a.go", "type NodeManager int", "\"manager\"", Names},
		{"function name", "p/a.go", "func newHTTPImpl() {}", "\"impl\"", Names},
		{"field name", "p/a.go", "type t struct { util int }", "\"util\"", Names},
		{"harmless name", "p/a.go", "func utilization(implicit int) {}", "", Names},
		{"exported function", "p/a.go", "func F() {}", "F needs a comment", Exported},
		{"exported method", "p/a.go", "// T is one.\ntype T[V any] int\nfunc (*T[V]) F() {}", "F needs a comment",
			Exported},
		{"hidden method", "p/a.go", "type t int\nfunc (t) F() {}", "", Exported},
		{"plain method", "p/a.go", "// T is one.\ntype T int\nfunc (T) String() string { return \"\" }", "", Exported},
		{"implements nothing", "p/a.go", "type T int\n// Run implements Runner.\nfunc (T) Run() {}",
			"p has no type Runner", Implements},
		{"implements", "p/a.go",
			"type Runner interface{ Run() }\ntype T int\n// Run implements Runner.\nfunc (T) Run() {}", "", Implements},
		{"implements another's", "p/a.go", "type T int\n// Read implements io.Reader.\nfunc (T) Read() {}", "",
			Implements},
		{"method renamed", "p/a.go", "type Runner int\n// Walk implements Runner.\nfunc (Runner) Run() {}",
			"the comment of Run begins with Walk", Implements},
		{"callback renamed", "p/a.go", "type Owner interface {\n// Done is called once.\nWriteDone()\n}",
			"the comment of WriteDone begins with Done", Implements},
		{"package name", "p/common/a.go", "", "a package is a noun", Names},
		{"sleep", "p/a_test.go", "import \"time\"\nfunc f() { time.Sleep(1) }", "time.Sleep", Tests},
		{"bubble", "p/a_test.go", "import (\"time\"; _ \"testing/synctest\")\nfunc f() { time.Sleep(1) }", "", Tests},
		{"port", "p/a_test.go", "const a = \":9042\"", "fixed port", Tests},
		{"listen", "p/a_test.go", "import \"net\"\nfunc f() { net.Listen(\"tcp\", \"127.0.0.1:9042\") }", "fixed port",
			Tests},
		{"any port", "p/a_test.go", "import \"net\"\nfunc f() { net.Listen(\"tcp\", \"127.0.0.1:0\") }", "", Tests},
		{"text with a port", "p/a_test.go", "const a = \"127.0.0.1:9042\"", "", Tests},
		{"unrelated assignment", "p/a.go", "func f() { if c.hole = true; c.last > 0 {} }", "its own line", Statements},
		{"unrelated call", "p/a.go", "func f() { if g(x); x > 0 {} }", "its own line", Statements},
		{"unrelated definition", "p/a.go", "func f() { if x := g(); c.x > 0 { h(x) } }", "its own line", Statements},
		{"unrelated half", "p/a.go", "func f() { if x, y = 1, g(); y > 0 {} }", "its own line", Statements},
		{"unrelated in switch", "p/a.go", "func f() { switch n++; { case ok: g(n) } }", "its own line", Statements},
		{"unrelated in type switch", "p/a.go", "func f() { switch n++; x.(type) {} }", "its own line", Statements},
		{"tested result", "p/a.go", "func f() { if n, err = g(); err != nil {} }", "", Statements},
		{"tested field", "p/a.go", "func f() { if c.n++; g(c.n).ok {} }", "", Statements},
		{"tested in case", "p/a.go", "func f() { switch x := g(); { case ok: ; case x > 0: } }", "", Statements},
		{"three values", "p/a.go", "func f() { a, b, c = 1, 2, 3 }", "one per line", Statements},
		{"three constants", "p/a.go", "const a, b, c = 1, 2, 3", "one per line", Statements},
		{"three results", "p/a.go", "func f() { a, b, c := g(); a, b = b, a }", "", Statements},
		{"mixed on the left", "p/a.go", "var x = a && b || c", "are mixed", Statements},
		{"mixed on the right", "p/a_test.go", "var x = a || b && c", "are mixed", Statements},
		{"parentheses", "p/a.go", "var x = (a || b) && c && (d || (e && f))", "", Statements},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			expect(t, tt.rule(source(t, map[string]string{tt.path: doc + "package p\n" + tt.text})), tt.want)
		})
	}
}

func expect(t *testing.T, findings []Finding, want string) {
	t.Helper()
	got := fmt.Sprint(findings)
	if want == "" && len(findings) > 0 {
		t.Errorf("found %s, want nothing", got)
	}
	if want != "" && !strings.Contains(got, want) {
		t.Errorf("found %s, want %q", got, want)
	}
}

func TestPackageComments(t *testing.T) {
	expect(t, Comments(source(t, map[string]string{"p/a.go": "package p"})), "no package comment")
	expect(t, Comments(source(t, map[string]string{"p/a.go": "// Package p is short.\npackage p"})), "too short")
	expect(t, Comments(source(t, map[string]string{"p/a.go": strings.Replace(doc, " p ", " q ", 1) + "package p"})),
		"does not begin")
	expect(t, Comments(source(t, map[string]string{"p/a.go": "package p", "p/doc.go": doc + "package p"})), "")
}

func TestLayers(t *testing.T) {
	files := map[string]string{
		"a/a.go":      "package a",
		"b/b.go":      "package b\nimport _ \"helenus/a\"\nimport _ \"helenus\"",
		"b/b_test.go": "package b_test\nimport _ \"helenus/c\"",
		"helenus.go":  "package helenus",
	}
	const base = "0 helenus:\n1 a: # why\n"
	tests := []struct{ name, layers, want string }{
		{"listed", base + "2 b: a", ""},
		{"not listed", base, "b: layers: is not listed in docs/layers.txt; use the line: 2 b: a"},
		{"planned", base + "~ 5 b: a", "use the line: 5 b: a]"},
		{"planned otherwise", base + "~ 5 b:", "use the line: 5 b: a   (not in the plan: a)"},
		{"new import", base + "2 b:", "imports a, which docs/layers.txt does not list; use the line: 2 b: a"},
		{"unused import", base + "2 b: a x", "no longer imports x, which docs/layers.txt lists; use the line: 2 b: a"},
		{"dead package", base + "2 b: a\n3 d: b", "package d does not exist; use the line: ~ 3 d: b"},
		{"upwards", base + "1 b: a", "only lower layers may be imported"},
		{"free too low", base + "0 b: a", "imports helenus"},
		{"test upwards", base + "2 b: a\n~ 2 c:", "its tests import c"},
		{"garbage", base + "2 b: a\nx", "docs/layers.txt:4: layers: want"},
		{"twice", base + "2 b: a\n2 b: a", "listed twice"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			src := source(t, files)
			expect(t, Layers(src, tt.layers), tt.want)
			if strings.Contains(tt.want, "use the line") {
				expect(t, Layers(src, Rewrite(src, tt.layers)), "")
			}
		})
	}
}
