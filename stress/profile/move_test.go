package profile

import "testing"

func TestMoveTo(t *testing.T) {
	for cql, want := range map[string]string{
		`UPDATE Shop.t SET a.b = 'shop.t'`:   `UPDATE tmp.t SET a.b = 'shop.t'`,
		`DELETE FROM "shop" /* it's */ . t`:  `DELETE FROM tmp. t`,
		"DELETE -- it's\nFROM other.t -- '":  "",
		`CREATE INDEX ON "other".t (a)`:      "",
		`ALTER KEYSPACE shop WITH something`: "",
		`USE shop`:                           "",
	} {
		p := &Profile{Keyspace: "shop", TableCQL: Statement{Text: "CREATE TABLE t ()"}, Queries: []Query{{CQL: cql}}}
		err := p.MoveTo("tmp", []string{"shop", "other"})
		if (err != nil) != (want == "") || (err == nil && p.Queries[0].CQL != want) {
			t.Errorf("%s: %s, %v", cql, p.Queries[0].CQL, err)
		}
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
