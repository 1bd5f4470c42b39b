package index

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// textIndexes returns indexes that compare text in different ways. A table may have all of them at once.
func textIndexes(r *rand.Rand) (out []schema.Index) {
	folding := []map[string]string{nil, {"case_sensitive": "false"}, {"ascii": "true"}}
	for _, on := range [][2]string{{"v", ""}, {"m", "keys"}, {"m", "values"}} {
		out = append(out, schema.Index{Column: on[0], Part: on[1]},
			schema.Index{Column: on[0], Part: on[1], Custom: true, Options: folding[r.IntN(len(folding))]})
	}
	for _, options := range []map[string]string{
		nil,
		{"analyzer_class": schema.SASIAnalyzers + "NonTokenizingAnalyzer", "case_sensitive": "false"},
		{"analyzer_class": schema.SASIAnalyzers + "StandardAnalyzer", "mode": "CONTAINS"},
	} {
		out = append(out, schema.Index{Column: "v", Custom: true, Using: schema.SASIClass, Options: options})
	}
	return out
}

// Whichever other indexes a column has, an index that serves a predicate has an entry for each row that satisfies it.
func TestServingIndexMissesNothing(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 3))
	text := types.Native(types.Text)
	word := func() string { return []string{"e", "E", "é", "É", "f"}[r.IntN(5)] }
	served := 0
	for range 200 {
		indexes := textIndexes(r)
		r.Shuffle(len(indexes), func(i, j int) { indexes[i], indexes[j] = indexes[j], indexes[i] })
		table := (&schema.Table{Keyspace: "ks", Name: "t", NextColumnID: 3, Indexes: indexes[r.IntN(len(indexes)):],
			PartitionKey: []*schema.Column{{Name: "k", Kind: schema.PartitionKey, Type: types.Native(types.Int)}},
			Regulars: []*schema.Column{{ID: 1, Name: "v", Kind: schema.Regular, Type: text},
				{ID: 2, Name: "m", Kind: schema.Regular, Type: types.MapOf(text, text, false)}}}).Finish()
		for range 20 {
			op := []row.Operator{row.Equal, row.Less, row.Like, row.Contains, row.ContainsKey}[r.IntN(5)]
			p := row.Predicate{Column: table.Column("v"), Op: op, Values: [][]byte{[]byte(word())}}
			if op == row.Contains || op == row.ContainsKey {
				p.Column = table.Column("m")
			}
			served += checkEntries(t, table, p, fmt.Sprintf("row v=%s@1 m[%s]=%s@1", word(), word(), word()))
		}
	}
	if served < 500 {
		t.Errorf("indexes served only %d matching rows", served)
	}
}

// checkEntries checks each index that serves p, if the given row satisfies p. It returns the number of those indexes.
func checkEntries(t *testing.T, table *schema.Table, p row.Predicate, line string) (served int) {
	parsed, err := rowtest.Parse(table, token.Murmur3Partitioner{}, "partition 1\n"+line)
	if err != nil {
		t.Fatal(err)
	}
	c := &row.Command{Table: table, Filter: row.Filter{Slices: row.AllRows()}, Predicates: []row.Predicate{p}}
	match, err := row.Visible(row.BufferedPartitions(false, parsed...), c, false, nil).Next()
	if err != nil {
		t.Fatal(err)
	}
	if match == nil {
		return 0
	}
	u, err := match.Next()
	if err != nil {
		t.Fatal(err)
	}
	for i := range table.Indexes {
		x := New(table, &table.Indexes[i])
		if !x.Serves(&p) {
			continue
		}
		served++
		spans, found := x.Spans(c.Predicates, 0), false
		if _, err := x.Each(table, u.Row, nil, func(term []byte) error {
			found = found || slices.ContainsFunc(spans, func(s Span) bool { return s.Contains(term) })
			return nil
		}); err != nil || !found {
			t.Fatalf(
				"index %d of %v misses %q for operator %d and %q (%v)",
				i,
				table.Indexes,
				line,
				p.Op,
				p.Values,
				err,
			)
		}
	}
	return served
}
