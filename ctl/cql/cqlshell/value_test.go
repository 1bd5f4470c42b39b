package cqlshell

import (
	"bytes"
	"encoding/binary"
	"math"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/types"
)

func TestFormatFloat(t *testing.T) {
	for _, tt := range []struct {
		f      float64
		digits int
		want   string
	}{
		{0, 5, "0"}, {1, 5, "1"}, {-0.1, 5, "-0.1"}, {1.5e300, 12, "1.5e+300"}, {123456.789, 5, "1.2346e+05"},
		{1234.56789, 5, "1234.56789"},
		{1e-7, 12, "1e-07"}, {0.0001, 5, "0.0001"}, {math.Inf(-1), 5, "-Infinity"}, {math.NaN(), 5, "NaN"},
		{2.25, 12, "2.25"},
	} {
		if got := formatFloat(tt.f, tt.digits); got != tt.want {
			t.Errorf("%v with %d digits: %s, want %s", tt.f, tt.digits, got, tt.want)
		}
	}
}

func TestFormatValue(t *testing.T) {
	text, num := types.Native(types.Text), types.Native(types.Int)
	user := &types.Type{Kind: types.UDT, Elems: []*types.Type{text, num}, FieldNames: []string{"a", "b"}, Name: "u",
		Keyspace: "ks", Frozen: true}
	one := binary.BigEndian.AppendUint32(nil, 1)
	field := func(v []byte) []byte { return append(binary.BigEndian.AppendUint32(nil, uint32(len(v))), v...) }
	for _, tt := range []struct {
		t    *types.Type
		v    []byte
		want string
	}{
		{text, nil, "null"}, {text, []byte("a'b\\\n\x01"), `a'b\\\n\x01`}, {num, one, "1"}, {num, []byte{1}, "0x01"},
		{types.Native(types.Timestamp), make([]byte, 8), "1970-01-01 00:00:00.000000+0000"},
		{types.Native(types.Inet), []byte{127, 0, 0, 1}, "127.0.0.1"},
		{user, append(field([]byte("it's")), field(one)...), "{a: 'it''s', b: 1}"},
		{user, field([]byte("x")), "{a: 'x'}"},
	} {
		if got := formatValue(tt.t, tt.v); got != tt.want {
			t.Errorf("%v of %x: %s, want %s", tt.t, tt.v, got, tt.want)
		}
	}
}

// TestTable checks that names are left-aligned, values right-aligned, and wide characters count as two columns.
func TestTable(t *testing.T) {
	var out bytes.Buffer
	table := table{w: &out, names: []string{"k", "value"},
		rows: [][]cell{{{text: "10"}, {text: "日本"}}, {{text: "1"}, {text: "null"}}}}
	table.write()
	if want := " k  | value\n----+-------\n 10 |  日本\n  1 |  null\n\n"; out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
}

func TestColumnize(t *testing.T) {
	var out bytes.Buffer
	columnize(&out, []string{"a", "bb", "c"})
	if out.String() != "a  bb  c\n" {
		t.Errorf("columnize wrote %q, want %q", out.String(), "a  bb  c\n")
	}
	out.Reset()
	columnize(&out, []string{strings.Repeat("x", 50), "b", strings.Repeat("y", 40), "d"})
	if want := strings.Repeat("x", 50) + "  " + strings.Repeat("y", 40); strings.Contains(out.String(), want) {
		t.Errorf("%d columns are too many:\n%s", len(want), out.String())
	}
}

func TestErrorText(t *testing.T) {
	for want, err := range map[string]error{
		`InvalidRequest: Error from server: code=2200 [Invalid query] message="no"`: helenus.Invalid("no"),
		`SyntaxException: a\u000ab`: helenus.Errorf(helenus.CodeSyntax, "a\nb"),
		"SyntaxException: line 1:0": helenus.Errorf(helenus.CodeSyntax, "line 1:0"),
		"AlreadyExists: Table 'ks.t' already exists": &helenus.Error{Code: helenus.CodeAlreadyExists, Keyspace: "ks",
			Table: "t"},
		`Unavailable: Error from server: code=1000 [Unavailable exception] message="Cannot achieve consistency level QUORUM" ` +
			`info={'consistency': 'QUORUM', 'required_replicas': 2, 'alive_replicas': 1}`: helenus.Unavailable(
			helenus.Quorum, 2, 1),
	} {
		if got := errorText(err); got != want {
			t.Errorf("%s\nwant\n%s", got, want)
		}
	}
}

func TestComplete(t *testing.T) {
	s := &Shell{keyspace: "ks",
		names: names{known: true, tables: map[string][]string{"ks": {"users", "posts"}, "other": {"things"}},
			columns: map[string][]string{"users": {"name", "\"Nick\""}}}}
	for _, tt := range []struct{ typed, line, want string }{
		{"", "sel", "select"}, {"", "SEL", "SELECT"}, {"", "consis", "consistency"},
		{"", "SELECT * FROM us", "users"}, {"", "SELECT * FROM oth", "other."},
		{"", "SELECT * FROM other.t", "other.things"},
		{"", "USE k", "ks"}, {"SELECT * FROM users\n", "WHERE nam", "name"}, {"", "UPDATE users SET \"N", "\"Nick\""},
		{"", "SELECT * FROM users WHE", "WHERE"}, {"", "zzz", ""},
	} {
		s.typed = tt.typed
		head, words, _ := s.Complete(tt.line, len(tt.line))
		if got := strings.Join(words, " "); got != tt.want {
			t.Errorf("%q: %q behind %q, want %q", tt.line, got, head, tt.want)
		}
	}
}
