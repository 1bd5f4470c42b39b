package types

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
)

// FuzzJSON checks that any JSON input gives a valid value or an error, and that valid values round-trip through JSON.
func FuzzJSON(f *testing.F) {
	for _, s := range []struct{ typ, text string }{
		{"int", "5"}, {"int", `"5"`}, {"text", `"é\n"`}, {"decimal", "1.50"}, {"varint", "123456789012345678901"},
		{"blob", `"0x01ff"`},
		{"list<int>", "[1, 2]"}, {"set<text>", `["b", "a", "b"]`}, {"map<int, text>", `{"2": "x", "1": "y"}`},
		{"tuple<int, text>", `[1, null]`}, {"frozen<addr>", `{"street": "x"}`}, {"vector<float, 2>", "[1, 2.5]"},
		{"double", "1e400"},
		{"timestamp", `"2020-01-02"`}, {"duration", `"1mo2d"`}, {"inet", `"::1"`}, {"boolean", "true"},
		{"map<text, frozen<list<int>>>", `{"a": [1]}`},
	} {
		f.Add(s.typ, s.text)
	}
	f.Fuzz(func(t *testing.T, name, text string) {
		typ, err := ParseName(name, testUDT)
		if err != nil {
			return
		}
		decoded, err := DecodeJSON([]byte(text))
		if err != nil {
			return
		}
		v, err := typ.FromJSON(time.UTC, decoded)
		if err != nil {
			return
		}
		if err := typ.Validate(v); err != nil {
			t.Fatalf("%s as %s: %x: %v", text, typ, v, err)
		}
		shown := typ.AppendJSON(nil, v)
		if !json.Valid(shown) {
			t.Fatalf("%s as %s: shown as %s", text, typ, shown)
		}
		again, err := DecodeJSON(shown)
		if err != nil {
			t.Fatal(err)
		}
		if second, err := typ.FromJSON(time.UTC, again); err == nil &&
			string(typ.AppendJSON(nil, second)) != string(shown) {
			t.Fatalf("%s as %s: shown as %s, then as %s", text, typ, shown, typ.AppendJSON(nil, second))
		}
	})
}

// TestWideJSONObject decodes an object for which comparing each name with all earlier ones would take minutes.
func TestWideJSONObject(t *testing.T) {
	const members = 200_000
	var text strings.Builder
	for i := range members {
		fmt.Fprintf(&text, `"k%06d":1,`, i)
	}
	v, err := DecodeJSON([]byte(`{` + text.String() + `"k000000":2,"K000001":3}`))
	if err != nil {
		t.Fatal(err)
	}
	o := v.(JSONObject).Names()
	if got := fmt.Sprint(len(o), o[:3]); got != "200000 [{k000000 2} {k000001 3} {k000002 1}]" {
		t.Errorf("field count and first fields = %s, want 200000 [{k000000 2} {k000001 3} {k000002 1}]", got)
	}
}

func TestDecodeJSON(t *testing.T) {
	for text, want := range map[string]string{
		`{"a": 1, "b\u0041": [true, null, -1.5e3], "a": "x"} rest`: "{a=x, bA=[true, null, -1500.0]}",
		`["", "\"", "\\", "a\nb", "\ud83d\ude00"]`:                 "[, \", \\, a\nb, \U0001F600]",
		"[\"\xff\", \"\\ud800\"]":                                  "[\ufffd, \ufffd]",
		``:                                                         "unexpected end of JSON input",
		`{"a": "b`:                                                 "unexpected end of JSON input",
		`[1,]`:                                                     "invalid character ',' at start of value",
		`{1: 2}`:                                                   "object member name must be a string",
		strings.Repeat("[", 1000):                                  "nested too deep",
	} {
		input := []byte(text)
		v, err := DecodeJSON(input)
		got := javaText(v)
		if err != nil {
			got = err.Error()
		}
		if got != want || string(input) != text {
			t.Errorf("%.40q: got %q, want %q; the input is now %.40q", text, got, want, input)
		}
	}
}

// TestPlainJSONPrefix puts every byte at every place of a word, and behind the last whole word.
func TestPlainJSONPrefix(t *testing.T) {
	const length = 19
	for c := range 256 {
		for at := range length {
			text := []byte(strings.Repeat("!", length))
			text[at] = byte(c)
			want := length
			if c < ' ' || c > 0x7f || c == '"' || c == '\\' {
				want = at
			}
			if got := PlainJSONPrefix(text); got != want {
				t.Fatalf("%q: got %d, want %d", text, got, want)
			}
		}
	}
}

// The expected texts are those of Java 17.
func TestLargeWholeFloats(t *testing.T) {
	for _, tt := range []struct {
		value float64
		size  int
		want  string
	}{
		{98712312, 32, "9.8712312E7"}, {-1e7, 32, "-1.0E7"}, {0x1p31, 32, "2.14748365E9"},
		{float64(float32(1e11)), 32, "9.9999998E10"}, {0x1p62, 64, "4.6116860184273879E18"}, {1e18, 64, "1.0E18"},
	} {
		if got := string(appendJavaFloat(nil, tt.value, tt.size)); got != tt.want {
			t.Errorf("got %s, want %s", got, tt.want)
		}
	}
}
