package campaign

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"

	"helenus/stress/capacity"
	"helenus/stress/classic"
	"helenus/stress/profile"
)

// quotedNames is a profile whose names need quotes in CQL.
const quotedNames = `keyspace: '"Shop"'
keyspace_definition: |
  CREATE KEYSPACE "Shop" WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}
table: '"Orders"'
table_definition: |
  CREATE TABLE "Orders" ("Id" uuid, at timestamp, "Größe" int, place frozen<"Place">, PRIMARY KEY ("Id", at))
extra_definitions:
  - CREATE TYPE "Street" (name text, "No" int)
  - CREATE TYPE "Place" (street frozen<"Street">, town text)
columnspec:
  - {name: '"Id"', population: uniform(1..9)}
  - {name: Größe, population: fixed(7)}
queries:
  insert: SELECT * FROM "Orders" WHERE "Id" = ?
`

// TestQuotedNames checks that profiles can quote names as in CQL, and that a profile generated from such a table is
// self-contained.
func TestQuotedNames(t *testing.T) {
	withNode(t, func(b *bench) {
		b.files["shop.yaml"] = bytes.NewBufferString(quotedNames)
		out, err := b.run("user profile=shop.yaml ops(insert=1) n=20 -rate threads=1")
		if err != nil || strings.Count(out, "shop.yaml:") != 1 ||
			!strings.Contains(out, "shop.yaml:14:3: the query insert never runs") {
			t.Errorf("run of shop.yaml = %v, want success and one warning, that the query insert at 14:3 never runs:\n"+
				"%s", err, out)
		}
		// cassandra-stress finds "Orders" by this, too.
		b.files["bare.yaml"] = bytes.NewBufferString("keyspace: '\"Shop\"'\ntable: Orders\n")
		b.good("user profile=bare.yaml ops(insert=1) n=20 -rate threads=1")

		b.files["pair.yaml"] = bytes.NewBufferString(strings.NewReplacer(`"Orders"`, "pairs", "town text)",
			"town text)\n  - ALTER TABLE pairs ADD pair tuple<int, int>").Replace(quotedNames))
		b.bad("user profile=pair.yaml ops(insert=1) n=20 --driver gocql", "column pair is a tuple")

		s, err := classic.Parse(strings.Fields("read n=1 -node file=nodes -log no-settings"))
		if err != nil {
			t.Fatal(err)
		}
		b.out.Reset()
		if err := Profile(b.t.Context(), s, b.env, "Shop", "Orders"); err != nil {
			t.Fatal(err)
		}
		b.files["made.yaml"] = bytes.NewBufferString(b.out.String())
		if s, err = classic.Parse(strings.Fields("user profile=made.yaml ops(insert=1,row=1)")); err != nil {
			t.Fatal(err)
		}
		if err := Explain(b.t.Context(), s, Env{Out: io.Discard, Read: b.read}); err != nil {
			t.Errorf("explaining the generated profile: %v\n%s", err, b.files["made.yaml"])
		}
		if out, err := b.run("user profile=made.yaml ops(insert=1,row=1) n=20 -rate threads=1"); err != nil ||
			strings.Contains(out, "made.yaml:") {
			t.Errorf("run of the generated profile = %v, want success without warnings:\n%s", err, out)
		}
	})
}

// TestProfileOfHostileTable checks that names and comments cannot change the structure of a generated profile, and that
// it has the table's index.
func TestProfileOfHostileTable(t *testing.T) {
	withNode(t, func(b *bench) {
		t := b.t
		b.files["t.yaml"] = bytes.NewBufferString(`keyspace: ks
replicas: 1
table: t
table_definition: "CREATE TABLE t (\"a: b #c\" int, \"d\ne\" int, v int, PRIMARY KEY (\"a: b #c\", \"d\ne\"))
  WITH comment = 'x\rspecname: injected'"
extra_definitions: ['CREATE INDEX by_v ON t (v)']
`)
		b.good("user profile=t.yaml ops(insert=1) n=5 -rate threads=1")
		s, err := classic.Parse(strings.Fields("read n=1 -node file=nodes -log no-settings"))
		if err != nil {
			t.Fatal(err)
		}
		b.out.Reset()
		if err := Profile(b.t.Context(), s, b.env, "ks", "t"); err != nil {
			t.Fatal(err)
		}
		text := b.out.String()
		p, err := profile.Parse("made.yaml", []byte(text))
		if err != nil || p.Name != "ks.t" || len(p.ExtraCQL) != 1 || !strings.Contains(p.ExtraCQL[0].Text, "by_v") {
			t.Fatalf("parsed %+v, %v, from:\n%s", p, err, text)
		}
		b.files["made.yaml"] = bytes.NewBufferString(text)
		b.good("user profile=made.yaml ops(insert=1,partition=1,row=1) n=20 -rate threads=1")
	})
}

// TestCapacityFailsFast checks that a search that cannot succeed ends immediately.
func TestCapacityFailsFast(t *testing.T) {
	withNode(t, func(b *bench) {
		b.good("write n=20")
		search := func(goal, line, want string) {
			t.Helper()
			s, err := classic.Parse(strings.Fields(line + " -node file=nodes"))
			if err != nil {
				t.Fatal(err)
			}
			goals, err := capacity.ParseGoals(goal)
			if err != nil {
				t.Fatal(err)
			}
			b.out.Reset()
			err = Capacity(context.Background(), s, b.env, CapacityOptions{Goals: goals, Trial: 1e9, First: 10})
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(b.out.String(), "Warming up") ||
				strings.Count(b.out.String(), "failed: ") > 1 {
				t.Errorf("%s %s: %v\n%s", goal, line, err, b.out.String())
			}
		}
		search("write.p99<5ms", "read -pop seq=1..20", "no operation write")
		search("p99<5ms", "read no-warmup cl=ANY -pop seq=1..20", "ANY")
	})
}
