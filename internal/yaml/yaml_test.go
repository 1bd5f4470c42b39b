package yaml

import (
	"fmt"
	"strings"
	"testing"

	"helenus/internal/textfile"
)

// render writes a node back in one line, with the lines of its keys.
func render(n Node) string {
	if s, ok := n.Scalar(); ok {
		return fmt.Sprintf("%q", s)
	}
	var parts []string
	if n.IsMapping() {
		entries, err := n.Entries()
		if err != nil {
			return err.Error()
		}
		for _, e := range entries {
			parts = append(parts, fmt.Sprintf("%s@%d=%s", e.Key, e.Line, render(e.Value)))
		}
		return "{" + strings.Join(parts, " ") + "}"
	}
	if !n.IsSequence() {
		return "?" // a value with a tag
	}
	for _, i := range n.Items() {
		parts = append(parts, render(i))
	}
	return "[" + strings.Join(parts, " ") + "]"
}

func TestParse(t *testing.T) {
	tests := []struct{ name, text, want string }{
		{"empty", "", `""`},
		{"comments only", "# nothing\n", `""`},
		{"one key", "a: 1", `{a@1="1"}`},
		{"units and quotes", "# x\na: 10000ms\nb: 'Test Cluster'\nc: \"q\"\nd:\n",
			`{a@2="10000ms" b@3="Test Cluster" c@4="q" d@5=""}`},
		{"booleans keep their text", "a: true\nb: 0.1\nc: -1", `{a@1="true" b@2="0.1" c@3="-1"}`},
		{"list", "a:\n  - x\n  - y\n", `{a@1=["x" "y"]}`},
		{"flow", "a: [x, {b: 1}]", `{a@1=["x" {b@1="1"}]}`},
		{"nested", "s:\n  - class_name: X\n    parameters:\n      - seeds: \"h:1\"\n",
			`{s@1=[{class_name@2="X" parameters@3=[{seeds@4="h:1"}]}]}`},
		{"null", "a: null\nb: ~", `{a@1="" b@2=""}`},
		{"a byte order mark", "\ufeffa: 1", `{a@1="1"}`},
		{"UTF-16, as PowerShell writes it", "\xff\xfea\x00:\x00 \x00\xfc\x00\n\x00", `{a@1="ü"}`},
		{"UTF-16, the other way round", "\xfe\xff\x00a\x00:\x00 \x001", `{a@1="1"}`},
		{"aliases", "a: &x 1\nb: *x\nc: &x\n  - &y {d: 2}\ne: [*x, *y]",
			`{a@1="1" b@2="1" c@3=[{d@4="2"}] e@5=[[{d@4="2"}] {d@4="2"}]}`},
		{"merge keys", "a: &x {k: 1, l: 1}\nb: &y {l: 2, m: 2}\nc:\n  <<: [*x, *y]\n  k: 3",
			`{a@1={k@1="1" l@1="1"} b@2={l@2="2" m@2="2"} c@3={k@5="3" l@1="1" m@2="2"}}`},
		{"a directive", "%YAML 1.1\n---\na: 1\n", `{a@3="1"}`},
		{"brackets in a text", "a: '" + strings.Repeat("[", 100) + "'", `{a@1="` + strings.Repeat("[", 100) + `"}`},
		{"dots are ordinary", "a.b: 1", `{a.b@1="1"}`},
		{"block text", "a: |\n  x\n  y\n", `{a@1="x\ny\n"}`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			text, err := textfile.ReadAll(strings.NewReader(tt.text), "file", documentBytesMax)
			if err != nil {
				t.Fatal(err)
			}
			n, err := Parse(text)
			if err != nil {
				t.Fatal(err)
			}
			if got := render(n); got != tt.want {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
		})
	}
}

func repeatNumbered(format string, n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format, i)
	}
	return b.String()
}

// indented returns mappings that are nested to the given depth.
func indented(depth int) string {
	var b strings.Builder
	for i := range depth {
		b.WriteString(strings.Repeat(" ", i) + "k:\n")
	}
	return b.String()
}

func TestLimitsAllowLargeFiles(t *testing.T) {
	for _, text := range []string{
		indented(depthMax),
		"machines:\n" + repeatNumbered("- name: m%d\n  cores: 2\n  disks: [{size: 1}]\n", 3000),
		repeatNumbered("k%d: {a: [1]}\n", 1000),
	} {
		if _, err := Parse([]byte(text)); err != nil {
			t.Errorf("%.40q: %v", text, err)
		}
	}
	if _, err := Apply([]byte(indented(depthMax+1)), nil); err == nil {
		t.Error("Apply ignores the limits")
	}
}

func TestParseConfig(t *testing.T) {
	for text, want := range map[string]string{
		"a: 1\nb: 2\na: 3":                    `{a@3="3" b@2="2"} [line 3: a overrides the value on line 1]`,
		"a.b.c: 1\na.b.d: 2\na.e: {f.g: 3}":   `{a@1={b@1={c@1="1" d@2="2"} e@3={f.g@3="3"}}} []`,
		"a: [{b: 1}]\na.c: 2":                 `{a@1={b@1="1" c@2="2"}} []`,
		"a: &x {k: 1}\nb: *x\nb.l: 2\na.m: 3": `{a@1={k@1="1" m@4="3"} b@2={k@1="1" l@3="2"}} []`,
		"a: 1\na.b: 2":                        "line 2: cannot set a.b, because a on line 1 is not a mapping",
	} {
		root, warnings, err := ParseConfig([]byte(text))
		got := fmt.Sprint(render(root), " ", warnings)
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%q:\ngot  %s\nwant %s", text, got, want)
		}
	}
}

func TestParseErrors(t *testing.T) {
	tests := []struct{ name, text, want string }{
		{"tab", "a: 1\n\tb: 2\n", "line 2"},
		{"unclosed", "a: [1", "line 1"},
		{"twice", "a: 1\nb: 1\na: 2\n", "line 3"},
		{"unknown alias", "a: *x", "line 1: this alias follows no value with its anchor"},
		{"a value within itself", "a: &x [*x]", "line 1: this alias follows no value with its anchor"},
		{"merge of a text", "<<: a", "needs a mapping"},
		{"exponential aliases", "a: &x 1\n" + repeatNumbered("k%d: &x [*x, *x, *x, *x]\n", 40), "aliases expand"},
		{"quadratic merges", "a: &x\n" + repeatNumbered("  k%d: 1\n", 300) + repeatNumbered("k%d: {<<: *x}\n", 300),
			"aliases expand"},
		{"two documents", "a: 1\n---\nb: 2\n", "line 3: file contains more than one YAML document"},
		{"too long", strings.Repeat("#", documentBytesMax+1), "exceeding the limit"},
		{"nested lists", strings.Repeat("[", 10_000), "line 1: values are nested more than 64 deep"},
		{"nested mappings", strings.Repeat("{a: ", 10_000), "nested more than 64 deep"},
		{"nested dashes", strings.Repeat("- ", 10_000), "nested more than 64 deep"},
		{"dashes in brackets", "[" + strings.Repeat("- ", 10_000), "nested more than 64 deep"},
		{"nested keys", strings.Repeat("? ", 10_000), "nested more than 64 deep"},
		{"indentation", indented(100), "line 65: values are nested more than 64 deep"},
		{"a long key", strings.Repeat("k", 2000) + ": [1, 2]", "more than 1024 bytes"},
		{"many keys", repeatNumbered("k%d: 1\n", keysMax+1), "more than 5000 keys"},
		{"many values", "[" + strings.Repeat("1,", indicatorsMax) + "]", "punctuation marks"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			n, err := Parse([]byte(tt.text))
			if err == nil {
				_, err = n.Entries()
			}
			if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "\n") {
				t.Errorf("error %v, want one line with %q", err, tt.want)
			}
		})
	}
}

// Errors are logged, and a password can start with a character that has a meaning in YAML.
func TestErrorsDoNotRepeatValues(t *testing.T) {
	const secret = "hunter2hunter2"
	if _, _, err := ParseConfig([]byte("password: *" + secret)); err == nil {
		t.Error("an unknown alias was accepted")
	}
	for _, first := range "*|>&!@`%[]{},?-:#'\"" {
		_, warnings, err := ParseConfig([]byte("password: " + string(first) + secret + "\n"))
		if text := fmt.Sprint(err, warnings); strings.Contains(text, secret) {
			t.Errorf("a value that starts with %c is repeated: %s", first, text)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, s := range []string{"", "a: 1", "a: [x, {b: 1}]", "s:\n  - c: X\n", "- |\n x\n", "a: &x 1\nb: *x\n",
		"? a\n: b\n"} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(_ *testing.T, data []byte) {
		if len(data) > 512 {
			return // the library takes quadratic time on some long inputs
		}
		if n, err := Parse(data); err == nil {
			render(n)
		}
		if n, _, err := ParseConfig(data); err == nil {
			render(n)
		}
	})
}
