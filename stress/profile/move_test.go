package profile

import "testing"

func TestMovedTo(t *testing.T) {
	for cql, want := range map[string]string{
		`UPDATE Shop.t SET a.b = 'shop.t'`:   `UPDATE tmp.t SET a.b = 'shop.t'`,
		`DELETE FROM "shop" /* it's */ . t`:  `DELETE FROM tmp. t`,
		"DELETE -- it's\nFROM other.t -- '":  "",
		`CREATE INDEX ON "other".t (a)`:      "",
		`ALTER KEYSPACE shop WITH something`: "",
		`USE shop`:                           "",
	} {
		p := &Profile{Keyspace: "shop", TableCQL: Statement{Text: "CREATE TABLE t ()"}, Queries: []Query{{CQL: cql}}}
		moved, err := p.MovedTo("tmp", []string{"shop", "other"})
		if (err != nil) != (want == "") || (err == nil && moved.Queries[0].CQL != want) {
			t.Errorf("%s: %+v, %v", cql, moved, err)
		}
		if p.Keyspace != "shop" || p.Queries[0].CQL != cql {
			t.Errorf("%s: the original has become %+v", cql, p)
		}
	}
}

func TestSampleHasUniformKeys(t *testing.T) {
	p, err := Parse("", []byte(`
keyspace: ks
table: t
table_definition: CREATE TABLE t (a int, b int, "C" int, v int, PRIMARY KEY ((a, b, "C")))
columnspec:
  - {name: a, population: uniform(1..10)}
  - {name: b, population: zipf(1..20)}
  - {name: '"C"', population: gaussian(1..30)}
  - {name: v, population: zipf(1..40)}
`))
	if err != nil {
		t.Fatal(err)
	}

	sample := p.AsSample()
	for name, want := range map[string]string{
		"a": "uniform(1..10)", "b": "uniform(1..20)", "c": "uniform(1..30)", "v": "zipf(1..40)",
	} {
		if got := sample.Columns[name].Population.String(); got != want {
			t.Errorf("%s has the population %s, want %s", name, got, want)
		}
	}
	if skew := p.KeySkew().String(); skew != "zipf(1..20)" || p.Varied || !sample.Varied {
		t.Errorf("the original has the skew %q and Varied %t; the sample has Varied %t", skew, p.Varied, sample.Varied)
	}
}

func TestVaried(t *testing.T) {
	p, err := Parse("", Example("keyvalue"))
	schema, err2 := p.Schema()
	if err != nil || err2 != nil {
		t.Fatal(err, err2)
	}
	rows, _ := schema.NewTable(p.Columns, 0)
	rows.Varied = p.Varied
	values := map[string]bool{}
	for seed := range int64(100) {
		rows.Partition(seed)
		values[string(rows.Row(0, 1)[1])] = true
	}
	if len(values) != 100 {
		t.Errorf("%d different values", len(values))
	}
}
