package cqlshell

import (
	"strings"
	"testing"

	"helenus/internal/cql/types"
)

func parseType(t testing.TB, name string) *types.Type {
	t.Helper()
	of, err := types.ParseName(name, func(_, name string) (*types.Type, error) {
		return &types.Type{Kind: types.UDT, Keyspace: "k", Name: name, FieldNames: []string{"street", "Zip"},
			Elems: []*types.Type{types.Native(types.Text), types.Native(types.Int)}}, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return of
}

func TestParseField(t *testing.T) {
	for _, tt := range []struct{ of, field, want string }{
		{"int", " 5 ", "5"},
		{"int", " ", "null"},
		{"text", " 5 ", "' 5 '"},
		{"tinyint", "1e", "Unable to make byte"},
		{"date", "20240301", "is not a date"},
		{"time", "100000", "is not a time"},
		{"list<date>", "[20240301]", "is not a date"},
		{"timestamp", "1000", "'1970-01-01T00:00:01.000Z'"},
		{"timestamp", "2024-02-30 10:00", "has no such day"},
		{"list<timestamp>", "['2023-04-31']", "has no such day"},
		{"timestamp", "2024-02-29 10:00", "'2024-02-29T10:00:00.000Z'"},
		{"timestamp", "01/02/2024", "see DATETIMEFORMAT"},

		// As cqlsh exports them.
		{"list<date>", "[2024-03-01, 2024-03-02]", "['2024-03-01', '2024-03-02']"},
		{"frozen<address>", "{street: 'Main', Zip: }", `{street: 'Main', "Zip": null}`},
		{"frozen<address>", "('Main', 1)", `{street: 'Main', "Zip": 1}`},
		{"frozen<address>", "{street: NA, Zip: 1}", `{street: null, "Zip": 1}`},
		{"tuple<text, int>", "('a', None)", "('a', null)"},
		{"map<time, boolean>", "{10:00:00.000000000: True}", "{'10:00:00.000000000': true}"},
		{"map<inet, timestamp>", "{'::1': '2024-03-01 10:00:00.000+0100'}", "{'0:0:0:0:0:0:0:1': '2024-03-01T09:00:00.000Z'}"},

		// As people type them.
		{"set<text>", "{red,blue, red}", "{'blue', 'red'}"},
		{"set<int>", "[2, 1]", "{1, 2}"},
		{"map<text, text>", "{a)': 'it''s', b: $$x'$$}", "{'a)''': 'it''s', 'b': 'x'''}"},
		{"frozen<address>", `{"Zip": 1, STREET: 'None'}`, `{street: 'None', "Zip": 1}`},
		{"tuple<frozen<set<int>>>", "({2, 1})", "({1, 2})"},
		{"list<int>", "[] ", "[]"},

		{"list<int>", "[1], 2", "expected the end of the value"},
		{"list<int>", "[1]) USING TTL 1", "expected the end of the value"},
		{"list<int>", "1", "expected brackets"},
		{"list<int>", "]", "expected brackets"},
		{"list<int>", "[1", "expected a comma or ] at the end"},
		{"list<int>", "[1,,2]", "null or missing"},
		{"list<text>", "['", "a quote is not closed"},
		{"list<text>", `["a"]`, "not double quotes"},
		{"tuple<int>", "(1, 2)", "too many elements"},
		{"vector<float, 2>", "[1]", "it has 1 elements"},
		{"frozen<address>", "{city: 'x'}", `no field "city"`},
		{"frozen<address>", "{Zip: 1, Zip: 2}", "given twice"},
	} {
		f, of := fieldFormat{null: "NA"}, parseType(t, tt.of)
		v, err := f.parse(of, tt.field)
		if err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s %q: %v, want %s", tt.of, tt.field, err, tt.want)
		}
		if got := of.FormatLiteral(v); err == nil && got != tt.want {
			t.Errorf("%s %q: %s, want %s", tt.of, tt.field, got, tt.want)
		}
	}
}

func TestTimeFormat(t *testing.T) {
	of := types.Native(types.Timestamp)
	for _, tt := range []struct {
		format, field, want, written string
		assumesUTC                   bool
	}{
		{"%d/%m/%Y", "1/02/2024", "2024-02-01T00:00:00.000Z", "01/02/2024", true},
		{"%Y%m%d", "20240301", "2024-03-01T00:00:00.000Z", "20240301", true},
		{"%m_%d_%y Q1 %I%p", "03_01_24 Q1 2pm", "2024-03-01T14:00:00.000Z", "03_01_24 Q1 02PM", true},
		{"%a %d %b %Y %H:%M:%S,%f%z", "Fri 01 Mar 2024 10:00:01,25+01:00", "2024-03-01T09:00:01.250Z",
			"Fri 01 Mar 2024 09:00:01,250+0000", false},
		{"%d/%m/%Y", "2024-03-01 10:00Z", "2024-03-01T10:00:00.000Z", "01/03/2024", false},
		{"%d/%m/%Y", "2024-03-01 10:00", "2024-03-01T10:00:00.000Z", "01/03/2024", true},
		{"%d/%m/%Y", "02/13/2024", `"02/13/2024" is not a valid time in the format %d/%m/%Y`, "", false},
	} {
		format, err := parseTimeFormat(tt.format)
		if err != nil {
			t.Fatal(err)
		}
		f := fieldFormat{timeFormat: format}
		v, err := f.parse(of, tt.field)
		got, written := string(of.Text(v)), f.format(of, v)
		if err != nil {
			got, written = err.Error(), ""
		}
		if got != tt.want || written != tt.written || f.assumedUTC != tt.assumesUTC {
			t.Errorf("%+v: got %s, written as %s, assumed UTC: %v", tt, got, written, f.assumedUTC)
		}
	}
}

// FuzzField checks that parsing ends, and that it returns only valid values.
func FuzzField(f *testing.F) {
	of := parseType(f, "map<time, frozen<list<tuple<frozen<address>, vector<text, 1>, date>>>>")
	f.Add("{10:00:00: [({street: 'a''b', \"Zip\": }, [$$x$$], None)]}")
	f.Fuzz(func(t *testing.T, field string) {
		if v, err := new(fieldFormat).parse(of, field); err == nil && v != nil && of.Validate(v) != nil {
			t.Fatalf("%q gives an invalid value: %v", field, of.Validate(v))
		}
	})
}
