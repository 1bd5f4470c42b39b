package index

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// TestLikeMissesNothing: where LIKE or = finds a text, the entries of that text are among those
// that are read.
func TestLikeMissesNothing(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	signs := []rune("aab%B é\x00東/")
	text := func(max int) string {
		var b strings.Builder
		for range r.IntN(max) {
			b.WriteRune(signs[r.IntN(len(signs))])
		}
		return b.String()
	}
	class := schema.SASIAnalyzers
	for _, options := range []map[string]string{
		nil, {"mode": "CONTAINS"},
		{"mode": "CONTAINS", "analyzer_class": class + "NonTokenizingAnalyzer", "case_sensitive": "false"},
		{"analyzer_class": class + "DelimiterAnalyzer", "delimiter": "/"},
		{"mode": "CONTAINS", "analyzer_class": class + "StandardAnalyzer"},
	} {
		table := (&schema.Table{Keyspace: "ks", Name: "t", NextColumnID: 2,
			PartitionKey: []*schema.Column{{Name: "k", Kind: schema.PartitionKey, Type: types.Native(types.Int)}},
			Regulars:     []*schema.Column{{ID: 1, Name: "v", Kind: schema.Regular, Type: types.Native(types.Text)}},
			Indexes: []schema.Index{{Name: "i", Column: "v", Using: schema.SASIClass, Custom: true,
				Options: options}}}).Finish()
		x := New(table, &table.Indexes[0])
		found := 0
		missed := 0
		for range 20_000 {
			value, p := text(40), row.Predicate{Column: table.Column("v"), Op: row.Like,
				Values: [][]byte{[]byte(text(6))}}
			all := []rune(value)
			switch r.IntN(4) {
			case 0:
				p.Op, p.Values[0] = row.Equal, []byte(value)
			case 1: // a part of the text, so that much is found
				from := r.IntN(len(all) + 1)
				p.Values[0] = []byte("%" + string(all[from:from+r.IntN(len(all)-from+1)]) + "%")
			case 2:
				p.Values[0] = []byte(string(all[:r.IntN(len(all)+1)]) + "%")
			}
			fits := p.Op == row.Equal || table.Column("v").Analysis().Like([]byte(value), p.Values[0])
			if !fits || !x.Serves(&p) {
				continue
			}
			found++
			spans, some := x.Spans([]row.Predicate{p}, 0), false
			cells := []row.Cell{{Column: 0, Value: []byte(value)}}
			if _, err := x.Each(table, &row.Row{Cells: cells}, nil, func(term []byte) error {
				some = some || slices.ContainsFunc(spans, func(s Span) bool { return s.Contains(term) })
				return nil
			}); err != nil {
				t.Fatal(err)
			}
			if !some && missed < 5 {
				missed++
				t.Errorf("%v: %q by %d %q has no entry", options, value, p.Op, p.Values[0])
			}
		}
		if found < 1000 {
			t.Errorf("%v: only %d texts were found", options, found)
		}
	}
}

// TestLongTexts: texts with too many parts are found by one entry.
func TestLongTexts(t *testing.T) {
	x := &Index{types: []*types.Type{types.Native(types.Text)},
		likes: &likes{SASI: schema.SASI{Mode: "CONTAINS", Texts: true}, indexSuffixes: true}}
	for n, want := range map[int]int{3: 3, suffixedTextBytesMax: suffixedTextBytesMax, suffixedTextBytesMax + 1: 1} {
		terms := 0
		if _, err := x.eachOfText([]byte(strings.Repeat("a", n)), nil,
			func([]byte) error { terms++; return nil }); err != nil || terms != want {
			t.Errorf("a text of %d bytes has %d terms, want %d (%v)", n, terms, want, err)
		}
	}
}
